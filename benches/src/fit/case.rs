//! A call, the times of its launches, and what the planner makes of them.

use crate::contract::Order;
use crate::lengths::Lengths;
use crate::options::{Extra, Options};
use crate::results::{Name, Row};
use clap::ValueEnum;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{Around, CostModel, Demand, DeviceLimits, Planner, RowLengths, Variant};
use cluster_topk_abi::selector::BackendOverride::Automatic;
use std::collections::HashMap;
use std::sync::LazyLock;

/// The variant in a row's name, such as `ours-pairs-nondet-warp` or
/// `ours-index-nondet-cluster-radix-w4-half+fill`.
#[must_use]
pub fn variant_of(name: &str) -> Option<Variant> {
    static BY_NAME: LazyLock<HashMap<String, Variant>> =
        LazyLock::new(|| Variant::all().map(|variant| (variant.to_string(), variant)).collect());
    let Name { outputs, contract, .. } = Name::parse(name)?;
    let rest = name.strip_prefix(&format!("ours-{}-{contract}-", outputs.name()))?;
    BY_NAME.get(rest.split('+').next()?).copied()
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
            "f64" => (KeyWidth::W64, true),
            _ => (KeyWidth::W64, false),
        };
        let copies_keys = [Extra::Kth, Extra::Mask, Extra::Magnitude].into_iter().any(|one| options.has(one));
        let around = if copies_keys || options.has(Extra::ByIndex) {
            // The fit has any workspace.
            Around::Compaction(0)
        } else if options.has(Extra::Pages) {
            Around::MapIndices
        } else {
            Around::Nothing
        };
        let has_only_orders = (options.has(Extra::ByIndex) || options.has(Extra::Magnitude))
            && ![Extra::Kth, Extra::Mask, Extra::Pages].into_iter().any(|one| options.has(one));
        let demand = Demand {
            sorts,
            is_known: lengths == Lengths::Full,
            lengths_vary: lengths != Lengths::Full,
            has_options: around != Around::Nothing,
            by_index: options.has(Extra::ByIndex),
            has_absent_keys: options.has(Extra::Mask),
            by_magnitude: options.has(Extra::Magnitude),
            has_only_orders,
            has_fast_rows: is_float && !copies_keys,
            has_prefill_rows: is_float && !copies_keys && !sorts,
            around,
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

    /// What the planner chooses on an H200.
    #[must_use]
    pub fn chosen(&self, costs: CostModel) -> Option<Variant> {
        Some(h200(costs).choose(&self.demand, Automatic, u64::MAX).ok()?.variant)
    }

    /// The same, and how long that took. None if it was not measured: the case is then *unjudged*.
    #[must_use]
    pub fn choice(&self, costs: CostModel) -> Option<(Variant, f64)> {
        let chosen = self.chosen(costs)?;
        Some((chosen, self.time_of(chosen)?))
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
