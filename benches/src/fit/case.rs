//! A call, the times of its launches, and what the planner makes of them.

use crate::contract::{Contract, Order};
use crate::lengths::Lengths;
use crate::options::{Extra, Options};
use crate::results::{Name, Row};
use crate::shape::Shape;
use clap::ValueEnum;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{
    AssumedLengths, CallFlags, Choice, Costs, Estimate, Planner, Problem, ProblemSize, Variant,
    with_width_penalty,
};
use cluster_topk_abi::selector::BackendOverride;
use std::collections::HashMap;

/// A launch is *hopeless* if its estimate exceeds both so many nanoseconds, and so many times the least one
/// of its call. Its timing would use up a run, or pass for a hang, and no coefficients would choose it.
const HOPELESS_NANOSECONDS: u64 = 20_000_000;
const HOPELESS_RATIO: u64 = 30;

/// The variant in a row's name, such as `ours-pairs-nondet-warp` or
/// `ours-index-nondet-cluster-radix-w4-half+fill`.
#[must_use]
pub fn variant_of(name: &str) -> Option<Variant> {
    let Name { outputs, contract, .. } = Name::parse(name)?;
    let rest = name.strip_prefix(&format!("ours-{}-{contract}-", outputs.name()))?;
    Variant::from_name(rest.split('+').next()?)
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
    /// Full rows with an option.
    Options,
}

/// Where the times of a call are from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// An H200 has measured them.
    Gpu,
    /// Likewise, but the times of other launches have [expired](super::unexpired). The fastest may have been
    /// among those, so the call judges no choice.
    Remnant,
    /// A model of that GPU has computed them from the machine code.
    Model,
    /// It has none, but one launch: that which an earlier planner chose.
    Incumbent,
}

/// A call, and what was measured of it.
#[derive(Clone, Debug)]
pub struct Case {
    /// What the planner knows of it.
    pub demand: Problem,
    /// Its options.
    pub options: Options,
    /// How long the rows were.
    pub lengths: Lengths,
    /// Whether its engine kept counters, which spare a divided launch its fill.
    pub has_counters: bool,
    /// Where its times are from.
    pub source: Source,
    /// The launches, and how many microseconds each took.
    pub measured: Vec<(Variant, f64)>,
}

impl Case {
    /// The calls in a file. Rows that name no variant of this planner are left out. Of two timings of a
    /// launch the later one counts.
    #[must_use]
    pub fn all(rows: &[Row]) -> Vec<Self> {
        let mut cases: Vec<Self> = Vec::new();
        let mut places = HashMap::new();
        for new in rows.iter().filter_map(Self::of_row) {
            let place = *places.entry((new.lengths, new.options, new.demand)).or_insert(cases.len());
            match cases.get_mut(place) {
                Some(case) => {
                    case.measured.retain(|&(variant, _)| new.time_of(variant).is_none());
                    case.measured.extend(new.measured);
                }
                None => cases.push(new),
            }
        }
        cases
    }

    fn of_row(row: &Row) -> Option<Self> {
        let variant = variant_of(&row.name)?;
        let Name { options, contract, .. } = Name::parse(&row.name)?;
        // Only incumbents are ragged. Their length is the mean.
        let is_ragged = row.lengths == "ragged";
        let lengths =
            if is_ragged { Lengths::Uniform } else { Lengths::from_str(&row.lengths, false).ok()? };
        let mut case =
            Self::untimed(&row.dtype, [row.segments, row.length, row.k], contract, options, lengths);
        if is_ragged {
            case.demand.max_segment_size = (row.segments * row.length).min(1 << 30) as u64;
            case.demand.mean_length = Some(row.length as u64);
        }
        case.measured.push((variant, row.microseconds));
        Some(case)
    }

    /// A call that has no timings yet.
    #[must_use]
    pub fn of_call(shape: Shape, contract: Contract, options: Options, lengths: Lengths) -> Self {
        let Shape { dtype, segments, length, k } = shape;
        Self::untimed(dtype.name(), [segments, length, k], contract, options, lengths)
    }

    /// The same for a row, whose key type may be one that `gpu-bench` lacks.
    fn untimed(
        dtype: &str,
        [segments, length, k]: [usize; 3],
        contract: Contract,
        options: Options,
        lengths: Lengths,
    ) -> Self {
        let (key_width, is_float) = match dtype {
            "u8" => (KeyWidth::W8, false),
            "i16" => (KeyWidth::W16, false),
            "f16" | "bf16" => (KeyWidth::W16, true),
            "f32" => (KeyWidth::W32, true),
            "i32" => (KeyWidth::W32, false),
            "f64" => (KeyWidth::W64, true),
            _ => (KeyWidth::W64, false),
        };
        let flags = [
            (CallFlags::SORTED, contract.order != Order::Unsorted),
            (CallFlags::LENGTHS_ON_DEVICE, lengths != Lengths::Full),
            (CallFlags::PLAIN_FLOAT_ROWS, is_float),
            (CallFlags::BY_INDEX, options.has(Extra::ByIndex)),
            (CallFlags::MASK, options.has(Extra::Mask)),
            (CallFlags::BY_MAGNITUDE, options.has(Extra::Magnitude)),
            (CallFlags::KTH_OUTPUTS, options.has(Extra::Kth)),
            (CallFlags::MAPS_INDICES, options.has(Extra::Pages)),
        ];
        let flags = flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect();
        let size =
            ProblemSize { num_segments: segments as u64, max_segment_size: length as u64, max_k: k as u64 };
        let demand = Problem::new(key_width, size, flags);
        // Random calls are made as from Python, whose engine has counters only for calls with lengths.
        let has_counters = demand.has_device_lengths || !contract.pins_the_set();
        Self { demand, options, lengths, has_counters, source: Source::Gpu, measured: Vec::new() }
    }

    /// The launches that the planner of an H200 lists: those that a run times, and the hopeless ones.
    fn timed_and_hopeless(&self) -> (Vec<Choice>, Vec<Choice>) {
        let listed =
            Vec::from_iter(Planner::H200.supported_variants(&self.demand, BackendOverride::Automatic));
        let least = listed.iter().map(|choice| choice.time_ns).min().unwrap_or_default();
        let most = HOPELESS_NANOSECONDS.max(least.saturating_mul(HOPELESS_RATIO));
        listed.into_iter().partition(|choice| choice.time_ns <= most)
    }

    /// The launches that a run does not time, since their estimates are far too long.
    #[must_use]
    pub fn hopeless(&self) -> Vec<Variant> {
        self.timed_and_hopeless().1.iter().map(|choice| choice.variant).collect()
    }

    /// The same call as an H200 would time it if these coefficients were true: with every launch but the
    /// [hopeless](Self::hopeless) ones. It has none if its [lengths have no
    /// estimate](Self::has_estimated_lengths).
    #[must_use]
    pub fn timed_by(&self, costs: &Costs) -> Self {
        let (timed, _) = self.timed_and_hopeless();
        let timing = |variant| Some((variant, self.microseconds(&self.estimate(variant)?, costs)?));
        Self { measured: timed.iter().filter_map(|choice| timing(choice.variant)).collect(), ..self.clone() }
    }

    /// Which kind of call it is.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        match (self.demand.has_device_lengths, self.demand.has_options) {
            (false, false) if self.demand.is_sorted => Kind::Sorted,
            (false, false) => Kind::Plain,
            (true, true) => Kind::Indexer,
            (true, false) => Kind::Lengths,
            (false, true) => Kind::Options,
        }
    }

    /// The bits of a key, the length, the rows and k.
    #[must_use]
    pub fn shape(&self) -> [u64; 4] {
        let Problem { key_width, max_segment_size, num_segments, max_k, .. } = self.demand;
        [key_width.bits().into(), max_segment_size, num_segments, max_k]
    }

    /// Whether a GPU has timed several launches of it, even if a rule bars some.
    #[must_use]
    pub fn compares_launches(&self) -> bool {
        self.source == Source::Gpu && self.measured.len() > 1
    }

    /// Whether a GPU has timed two or more of its [rivals](Self::rivals). Only such a call can judge a
    /// choice.
    #[must_use]
    pub fn is_contest(&self) -> bool {
        self.compares_launches() && self.clone().among_rivals().measured.len() > 1
    }

    /// What the planner of an H200 would choose with these coefficients.
    #[must_use]
    pub fn chosen(&self, costs: &Costs) -> Option<Variant> {
        self.rivals()
            .min_by_key(|(variant, estimate)| {
                with_width_penalty(estimate.whole_nanoseconds(costs), variant.width)
            })
            .map(|(variant, _)| variant)
    }

    /// The launches that it chooses among.
    pub fn rivals(&self) -> impl Iterator<Item = (Variant, Estimate)> {
        let all = Planner::H200.feasible_variants(&self.demand);
        all.map(|choice| (choice.variant, Estimate::for_choice(&choice, self.row_lengths(), &Planner::H200)))
    }

    /// The same without the launches that a rule of the planner bars. No coefficients could choose those.
    #[must_use]
    pub fn among_rivals(mut self) -> Self {
        let rivals =
            Vec::from_iter(Planner::H200.feasible_variants(&self.demand).map(|choice| choice.variant));
        self.measured.retain(|(variant, _)| rivals.contains(variant));
        self
    }

    const fn row_lengths(&self) -> AssumedLengths {
        if self.demand.has_device_lengths { AssumedLengths::MayBeShort } else { AssumedLengths::Full }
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

    /// The time of the [chosen](Self::chosen) launch over that of the fastest. None if it has no timing: the
    /// case is then *unjudged*.
    #[must_use]
    pub fn slowdown(&self, costs: &Costs) -> Option<f64> {
        Some(self.time_of(self.chosen(costs)?)? / self.fastest().1)
    }

    /// The work of a launch as it was timed. None if the planner has no such launch.
    #[must_use]
    pub fn estimate(&self, variant: Variant) -> Option<Estimate> {
        // Clusters that are wider than the default need estimates, too.
        let mut planner = Planner::H200;
        planner.policy.max_cluster_width = Some(planner.limits.max_cluster_width);
        let offer = planner.evaluate(variant, &self.demand, self.row_lengths())?;
        let mut estimate = Estimate::for_choice(&offer, self.row_lengths(), &planner);
        estimate.zero_fill_work.take_if(|_| self.has_counters);
        Some(estimate)
    }

    /// Whether the planner estimates a time for rows of such lengths.
    #[must_use]
    pub const fn has_estimated_lengths(&self) -> bool {
        matches!(self.lengths, Lengths::Full | Lengths::FullOnDevice | Lengths::Mixed)
    }

    /// What it is expected to take. None if the planner has no estimate for such lengths.
    #[must_use]
    pub fn microseconds(&self, estimate: &Estimate, costs: &Costs) -> Option<f64> {
        let nanoseconds = match self.lengths {
            _ if !self.has_estimated_lengths() => return None,
            Lengths::Mixed => estimate.time_with_mixed_lengths(costs),
            _ => estimate.time_with_full_rows(costs),
        };
        Some(nanoseconds / 1000.0)
    }
}
