//! [`Case`]: a call together with the times of its launches, and the planner's estimates and choice for it.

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

/// A launch is *hopeless* if its estimate exceeds both this many nanoseconds and [`HOPELESS_RATIO`] times the
/// best estimate for its call. Timing it would use up the run's time or look like a hang, and no coefficients
/// would make the planner choose it.
const HOPELESS_NANOSECONDS: u64 = 20_000_000;
const HOPELESS_RATIO: u64 = 30;

/// Returns the variant in the name of a result row, such as `ours-pairs-nondet-warp` or
/// `ours-index-nondet-cluster-radix-w4-half+fill`.
#[must_use]
pub fn variant_of(name: &str) -> Option<Variant> {
    let Name { outputs, contract, .. } = Name::parse(name)?;
    let rest = name.strip_prefix(&format!("ours-{}-{contract}-", outputs.name()))?;
    Variant::from_name(rest.split('+').next()?)
}

/// The kinds of call for which the fit reports separate figures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Full rows without options.
    Plain,
    /// Lengths in device memory, with options such as a page table.
    Indexer,
    /// Lengths in device memory, without options.
    Lengths,
    /// Full rows with sorted output, as Python's `topk` has by default.
    Sorted,
    /// Full rows with an option.
    Options,
}

/// The origin of a case's times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The times were measured on an H200.
    Gpu,
    /// The times were measured on an H200, but the times of some of the call's other launches have
    /// [expired](super::unexpired). The fastest launch may have been one of those, so the case cannot judge a
    /// choice.
    Remnant,
    /// The times were computed from the machine code, by a performance model of an H200.
    Model,
    /// The case has no real times. Its only launch is the one that an earlier planner chose.
    Incumbent,
}

/// A call, and the times of its launches.
#[derive(Clone, Debug)]
pub struct Case {
    /// The planner's description of the call.
    pub problem: Problem,
    /// The call's options.
    pub options: Options,
    /// The lengths of the rows that were timed.
    pub lengths: Lengths,
    /// Whether the engine had persistent counters, with which a divided launch needs no zero fill.
    pub has_counters: bool,
    /// The origin of the times in `measured`.
    pub source: Source,
    /// The timed launches, each with its time in microseconds.
    pub measured: Vec<(Variant, f64)>,
}

impl Case {
    /// Groups result rows into cases, ignoring rows that name no variant of this planner. If a launch was
    /// timed twice, the later time is used.
    #[must_use]
    pub fn from_rows(rows: &[Row]) -> Vec<Self> {
        let mut cases: Vec<Self> = Vec::new();
        let mut places = HashMap::new();
        for new in rows.iter().filter_map(Self::from_row) {
            let place = *places.entry((new.lengths, new.options, new.problem)).or_insert(cases.len());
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

    fn from_row(row: &Row) -> Option<Self> {
        let variant = variant_of(&row.name)?;
        let Name { options, contract, .. } = Name::parse(&row.name)?;
        // Only incumbents are ragged. Their length is the mean.
        let is_ragged = row.lengths == "ragged";
        let lengths =
            if is_ragged { Lengths::Uniform } else { Lengths::from_str(&row.lengths, false).ok()? };
        let mut case =
            Self::untimed(&row.dtype, [row.segments, row.length, row.k], contract, options, lengths);
        if is_ragged {
            case.problem.max_segment_size = (row.segments * row.length).min(1 << 30) as u64;
            case.problem.mean_length = Some(row.length as u64);
        }
        case.measured.push((variant, row.microseconds));
        Some(case)
    }

    /// Creates a case without timings.
    #[must_use]
    pub fn for_call(shape: Shape, contract: Contract, options: Options, lengths: Lengths) -> Self {
        let Shape { dtype, segments, length, k } = shape;
        Self::untimed(dtype.name(), [segments, length, k], contract, options, lengths)
    }

    /// Creates a case without timings from a key type's name, which need not be one that `gpu-bench`
    /// supports.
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
        let problem = Problem::new(key_width, size, flags);
        // Random calls are made as from Python, whose engine has counters only for calls with lengths.
        let has_counters = problem.has_device_lengths || !contract.pins_the_set();
        Self { problem, options, lengths, has_counters, source: Source::Gpu, measured: Vec::new() }
    }

    /// The launches that the planner of an H200 lists: those that a run times, and the hopeless ones.
    fn timed_and_hopeless(&self) -> (Vec<Choice>, Vec<Choice>) {
        let listed =
            Vec::from_iter(Planner::H200.supported_variants(&self.problem, BackendOverride::Automatic));
        let min_ns = listed.iter().map(|choice| choice.time_ns).min().unwrap_or_default();
        let max_ns = HOPELESS_NANOSECONDS.max(min_ns.saturating_mul(HOPELESS_RATIO));
        listed.into_iter().partition(|choice| choice.time_ns <= max_ns)
    }

    /// Returns the launches that a run does not time, because their estimates are far too long.
    #[must_use]
    pub fn hopeless(&self) -> Vec<Variant> {
        self.timed_and_hopeless().1.iter().map(|choice| choice.variant).collect()
    }

    /// Returns this call with simulated timings: the estimates under `costs` for every launch that is not
    /// [hopeless](Self::hopeless). There are no timings unless
    /// [`has_estimated_lengths`](Self::has_estimated_lengths) is true.
    #[must_use]
    pub fn timed_by(&self, costs: &Costs) -> Self {
        let (timed, _) = self.timed_and_hopeless();
        let timing = |variant| Some((variant, self.microseconds(&self.estimate(variant)?, costs)?));
        Self { measured: timed.iter().filter_map(|choice| timing(choice.variant)).collect(), ..self.clone() }
    }

    /// Classifies the call for the fit's report.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        match (self.problem.has_device_lengths, self.problem.has_options) {
            (false, false) if self.problem.is_sorted => Kind::Sorted,
            (false, false) => Kind::Plain,
            (true, true) => Kind::Indexer,
            (true, false) => Kind::Lengths,
            (false, true) => Kind::Options,
        }
    }

    /// Returns the key width in bits, the row length, the number of rows and k.
    #[must_use]
    pub fn shape(&self) -> [u64; 4] {
        let Problem { key_width, max_segment_size, num_segments, max_k, .. } = self.problem;
        [key_width.bits().into(), max_segment_size, num_segments, max_k]
    }

    /// Returns whether several of the call's launches were timed on a GPU, counting those that a rule
    /// excludes.
    #[must_use]
    pub fn compares_launches(&self) -> bool {
        self.source == Source::Gpu && self.measured.len() > 1
    }

    /// Returns whether the call is a *contest*: at least two of its [rivals](Self::rivals) were timed on a
    /// GPU. Only a contest can judge the planner's choice.
    #[must_use]
    pub fn is_contest(&self) -> bool {
        self.compares_launches() && self.clone().among_rivals().measured.len() > 1
    }

    /// Returns the variant that the planner would choose on an H200, with the coefficients `costs`.
    #[must_use]
    pub fn chosen(&self, costs: &Costs) -> Option<Variant> {
        self.rivals()
            .min_by_key(|(variant, estimate)| {
                with_width_penalty(estimate.whole_nanoseconds(costs), variant.width)
            })
            .map(|(variant, _)| variant)
    }

    /// Returns the call's *rivals*: the launches that the planner chooses among, because no rule excludes
    /// them.
    pub fn rivals(&self) -> impl Iterator<Item = (Variant, Estimate)> {
        let all = Planner::H200.feasible_variants(&self.problem);
        all.map(|choice| (choice.variant, Estimate::for_choice(&choice, self.row_lengths(), &Planner::H200)))
    }

    /// Drops the timings of launches that a rule excludes, since no coefficients could make the planner
    /// choose them.
    #[must_use]
    pub fn among_rivals(mut self) -> Self {
        let rivals =
            Vec::from_iter(Planner::H200.feasible_variants(&self.problem).map(|choice| choice.variant));
        self.measured.retain(|(variant, _)| rivals.contains(variant));
        self
    }

    const fn row_lengths(&self) -> AssumedLengths {
        if self.problem.has_device_lengths { AssumedLengths::MayBeShort } else { AssumedLengths::Full }
    }

    /// Returns the time of a launch in microseconds, if it was timed.
    #[must_use]
    pub fn time_of(&self, wanted: Variant) -> Option<f64> {
        self.measured.iter().find(|(variant, _)| *variant == wanted).map(|&(_, time)| time)
    }

    /// Returns the fastest timed launch and its time in microseconds.
    ///
    /// # Panics
    ///
    /// Panics if the case has no timings.
    #[must_use]
    pub fn fastest(&self) -> (Variant, f64) {
        let fastest = self.measured.iter().min_by(|(_, one), (_, other)| one.total_cmp(other));
        *fastest.expect("a case has a timing")
    }

    /// Returns the time of the [chosen](Self::chosen) launch divided by the time of the fastest one. If the
    /// chosen launch has no timing, it returns `None`, and the case is *unjudged*.
    #[must_use]
    pub fn slowdown(&self, costs: &Costs) -> Option<f64> {
        Some(self.time_of(self.chosen(costs)?)? / self.fastest().1)
    }

    /// Returns the cost model's description of a launch's work, under the conditions in which it was timed.
    /// Returns `None` if the variant does not support the call.
    #[must_use]
    pub fn estimate(&self, variant: Variant) -> Option<Estimate> {
        // Clusters that are wider than the default need estimates, too.
        let mut planner = Planner::H200;
        planner.policy.max_cluster_width = Some(planner.limits.max_cluster_width);
        let choice = planner.evaluate(variant, &self.problem, self.row_lengths())?;
        let mut estimate = Estimate::for_choice(&choice, self.row_lengths(), &planner);
        estimate.zero_fill_work.take_if(|_| self.has_counters);
        Some(estimate)
    }

    /// Returns whether the cost model can estimate a time for this case's kind of lengths.
    #[must_use]
    pub const fn has_estimated_lengths(&self) -> bool {
        matches!(self.lengths, Lengths::Full | Lengths::FullOnDevice | Lengths::Mixed)
    }

    /// Converts `estimate` to microseconds with `costs`, or returns `None` if the cost model cannot estimate
    /// this case's kind of lengths.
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
