//! A call, the times of its launches, and what the planner makes of them.

use crate::contract::Order;
use crate::lengths::Lengths;
use crate::options::{Extra, Options};
use crate::results::{Name, Row};
use clap::ValueEnum;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{CostModel, Demand, DeviceLimits, Family, Planner, RowLengths, Variant};
use cluster_topk_abi::selector::BackendOverride::Automatic;

/// The variant in a row's name, such as `ours-pairs-nondet-warp` or
/// `ours-index-nondet-cluster-radix-w4-half+fill`.
#[must_use]
pub fn variant_of(name: &str) -> Option<Variant> {
    let rest = name
        .strip_prefix("ours-pairs-nondet-sorted-")
        .or(name.strip_prefix("ours-pairs-nondet-"))
        .or(name.strip_prefix("ours-index-nondet-"))?
        .split('+')
        .next()?;
    let of_family = Family::ALL.iter().filter(|family| rest.starts_with(family.words().name));
    of_family.flat_map(|&family| Variant::of(family)).find(|variant| variant.to_string() == rest)
}

/// The kinds of call that are judged apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Full rows without options.
    Plain,
    /// Lengths on the device, and a page table.
    Indexer,
    /// Lengths on the device alone.
    Lengths,
    /// Full rows with sorted output, as Python's `topk` has by default.
    Sorted,
    /// Full rows with an option. The fit does not use these.
    Options,
}

/// A call, and what was measured of it.
#[derive(Clone, Debug)]
pub struct Case {
    /// What the planner knows of it.
    pub demand: Demand,
    /// Its options.
    pub options: Options,
    /// How long the rows were.
    pub lengths: Lengths,
    /// The launches, and how many microseconds each took.
    pub measured: Vec<(Variant, f64)>,
}

impl Case {
    /// The calls in a file. Rows that name no variant of this planner are left out.
    #[must_use]
    pub fn all(rows: &[Row]) -> Vec<Self> {
        let mut cases: Vec<Self> = Vec::new();
        for new in rows.iter().filter_map(Self::of_row) {
            let call = |case: &Self| (case.lengths, case.options, case.demand);
            match cases.iter_mut().rfind(|case| call(case) == call(&new)) {
                Some(case) => case.measured.extend(new.measured),
                None => cases.push(new),
            }
        }
        cases
    }

    fn of_row(row: &Row) -> Option<Self> {
        let variant = variant_of(&row.name)?;
        let Name { options, contract, .. } = Name::parse(&row.name)?;
        let sorts = contract.order != Order::Unsorted;
        let lengths = Lengths::from_str(&row.lengths, false).ok()?;
        let (key_width, is_float) = match &*row.dtype {
            "u8" => (KeyWidth::W8, false),
            "f16" | "bf16" => (KeyWidth::W16, true),
            "f32" => (KeyWidth::W32, true),
            "i32" => (KeyWidth::W32, false),
            _ => (KeyWidth::W64, false),
        };
        let takes_general_path = options.has(Extra::Kth) || options.has(Extra::Mask);
        let demand = Demand {
            sorts,
            is_known: lengths == Lengths::Full,
            lengths_vary: lengths != Lengths::Full,
            has_options: takes_general_path || options.has(Extra::Pages) || options.has(Extra::ByIndex),
            by_index: options.has(Extra::ByIndex),
            has_absent_keys: options.has(Extra::Mask),
            has_fast_rows: is_float && !takes_general_path,
            has_prefill_rows: is_float && !takes_general_path && !sorts,
            ..Demand::rows(key_width, row.segments as u64, row.length as u64, row.k as u64)
        };
        Some(Self { demand, options, lengths, measured: vec![(variant, row.microseconds)] })
    }

    /// Which kind of call it is.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        match (self.demand.lengths_vary, self.demand.has_options) {
            (false, false) if self.demand.sorts => Kind::Sorted,
            (false, false) => Kind::Plain,
            (true, true) => Kind::Indexer,
            (true, false) => Kind::Lengths,
            (false, true) => Kind::Options,
        }
    }

    /// The bits of a key, the length, the rows and k.
    #[must_use]
    pub fn shape(&self) -> [u64; 4] {
        let Demand { key_width, max_segment_size, num_segments, max_k, .. } = self.demand;
        [key_width.bits().into(), max_segment_size, num_segments, max_k]
    }

    /// A plain call as it is for keys that the fast path does not take. None for any other.
    #[must_use]
    pub fn without_serving(&self) -> Option<Self> {
        let mut case = Self {
            demand: Demand { has_fast_rows: false, has_prefill_rows: false, ..self.demand },
            ..self.clone()
        };
        case.measured.retain(|(variant, _)| !variant.family.is_serving() && !variant.family.is_prefill());
        (self.kind() == Kind::Plain && !case.measured.is_empty()).then_some(case)
    }

    /// What the planner chooses on an H200, and how long that took. Families without any timing of this call
    /// do not compete. None if the choice was not measured all the same.
    #[must_use]
    pub fn choice(&self, costs: CostModel) -> Option<(Variant, f64)> {
        let planner = h200(costs);
        let was_timed = |family| self.measured.iter().any(|(variant, _)| variant.family == family);
        let mut chosen = planner.choose(&self.demand, Automatic, u64::MAX).ok()?;
        if !was_timed(chosen.variant.family) {
            let rivals =
                planner.variants(&self.demand, Automatic).filter(|one| was_timed(one.variant.family));
            chosen = rivals.min_by_key(|one| (!one.is_trusted, one.time))?;
        }
        Some((chosen.variant, self.time_of(chosen.variant)?))
    }

    /// How long a launch took, if it was measured.
    #[must_use]
    pub fn time_of(&self, wanted: Variant) -> Option<f64> {
        self.measured.iter().find(|(variant, _)| *variant == wanted).map(|&(_, time)| time)
    }

    /// The launch that took the least time, and that time.
    ///
    /// # Panics
    ///
    /// If nothing was measured.
    #[must_use]
    pub fn fastest(&self) -> (Variant, f64) {
        let fastest = self.measured.iter().min_by(|(_, one), (_, other)| one.total_cmp(other));
        *fastest.expect("a case has a timing")
    }

    /// The time of the planner's [choice](Self::choice) over that of the fastest launch.
    #[must_use]
    pub fn slowdown(&self, costs: CostModel) -> Option<f64> {
        Some(self.choice(costs)?.1 / self.fastest().1)
    }

    /// The microseconds that the planner expects of a launch. None if it has no such launch, or no estimate
    /// for such lengths.
    #[must_use]
    pub fn estimate(&self, variant: Variant, costs: CostModel) -> Option<f64> {
        let offer = h200(costs).offer(variant, &self.demand, RowLengths::Full)?;
        let nanoseconds = match self.lengths {
            Lengths::Full | Lengths::FullOnDevice => offer.time,
            Lengths::Mixed => offer.launch.mixed_time,
            _ => return None,
        };
        Some(nanoseconds as f64 / 1000.0)
    }
}

const fn h200(costs: CostModel) -> Planner {
    Planner { limits: DeviceLimits { costs, ..DeviceLimits::H200 }, ..Planner::H200 }
}
