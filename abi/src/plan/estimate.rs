//! The estimated time of all launches of a choice.

use crate::params::{RowAssignment, ServingPlan};
use crate::plan::choice::Choice;
use crate::plan::cost::{BlockWork, Costs, LaunchWork, Model, SmLoad, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::family;
use crate::plan::planner::Planner;
use crate::plan::problem::{AuxiliaryLaunches, Problem};
use crate::plan::rules::AssumedLengths;
use crate::plan::sort::{self, SortLaunch};
use crate::policy::CollectMemory;

/// Of rows with mixed lengths, one in so many is full.
const ROWS_PER_FULL_ROW: u64 = 10;
/// The others count as having so many keys for each item.
const SHORT_ROW_KEYS_PER_ITEM: u32 = 3;

/// The work of all launches with which a variant serves a call.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Estimate {
    /// That of the selecting kernel, if all rows are as long as they may be.
    full_row_work: LaunchWork,
    /// The same if most rows are much shorter. None if they cannot be.
    mixed_length_work: Option<MixedLengthWork>,
    /// The fill in front of a divided launch. That of a cooperative one is in its own coefficients.
    pub zero_fill_work: Option<LaunchWork>,
    /// That of the warps in front of it, and of a step that only some of its launches have.
    optional_work: [Option<LaunchWork>; 2],
    /// That of the [`auxiliary_launch_work`].
    auxiliary_work: [Option<LaunchWork>; 4],
}

/// Full rows and short ones in one launch.
#[derive(Clone, Copy, Debug, PartialEq)]
struct MixedLengthWork {
    /// The full rows alone.
    long_rows: LaunchWork,
    /// All rows, as if they were short.
    short_rows: LaunchWork,
    is_divided: bool,
    /// The chance that a call has no full row.
    all_short_probability: f64,
}

/// The rows that a [`MixedLengthWork`] is estimated for.
#[derive(Clone, Copy)]
pub(super) struct MixedRows {
    pub(super) long_rows: UniformRows,
    pub(super) short_rows: UniformRows,
    pub(super) all_short_probability: f64,
}

impl MixedRows {
    /// In place of these `full` ones. None if they cannot be much shorter.
    pub(super) fn new(demand: &Problem, lengths: AssumedLengths, full: UniformRows) -> Option<Self> {
        let short_len = SHORT_ROW_KEYS_PER_ITEM.saturating_mul(full.items);
        if lengths == AssumedLengths::Full || short_len >= full.len {
            return None;
        }
        // Of ragged rows, the long ones may have all the keys.
        let of_all_keys = demand.mean_length.map_or(u64::MAX, |mean| mean.saturating_mul(ROWS_PER_FULL_ROW));
        let len = full.len.max(of_all_keys.min(demand.max_len().into()) as u32);
        Some(Self {
            long_rows: UniformRows { count: full.count.div_ceil(ROWS_PER_FULL_ROW), len, ..full },
            short_rows: UniformRows { len: short_len, ..full },
            all_short_probability: no_full_row_probability(full.count),
        })
    }
}

impl Estimate {
    /// That of a choice which this planner has made.
    pub fn for_choice(choice: &Choice, lengths: AssumedLengths, planner: &Planner) -> Self {
        let Choice { launch, problem, .. } = choice;
        let limits = &planner.limits;
        let all = UniformRows::new(problem, problem.num_segments, problem.typical_len());
        let work = |rows| family::work(launch, rows, problem, planner);
        let (for_warps, for_blocks) = split_warp_and_block_rows(choice, all);

        let is_divided = launch.serving_plan.is_some_and(|plan| plan.assignment == RowAssignment::Divided);
        let mixed_length_work = MixedRows::new(problem, lengths, for_blocks).map(|rows| MixedLengthWork {
            long_rows: work(rows.long_rows),
            short_rows: work(rows.short_rows),
            is_divided,
            all_short_probability: rows.all_short_probability,
        });
        let full_row_work = work(for_blocks);
        // Servers spare the fill by keeping counters for their calls with lengths.
        let zero_fill_work = (is_divided && !problem.has_device_lengths)
            .then(|| full_row_work.fixed_cost_launch(Model::ZeroFill));
        Self {
            full_row_work,
            mixed_length_work,
            zero_fill_work,
            optional_work: [
                choice
                    .short_row_launch
                    .as_ref()
                    .map(|warps| family::work(warps, for_warps, problem, planner)),
                family::optional_step_work(launch, all, problem, limits),
            ],
            auxiliary_work: auxiliary_launch_work(problem, choice.sort.as_ref(), all, limits),
        }
    }

    /// The models of all its launches, each perhaps several times.
    pub fn models(&self) -> impl Iterator<Item = Model> {
        let mixed = self.mixed_length_work.iter().flat_map(|mixed| [&mixed.long_rows, &mixed.short_rows]);
        self.extra_work().chain(mixed).chain([&self.full_row_work]).map(|work| work.model)
    }

    /// Full rows and mixed lengths weigh alike: a percent of one time counts as much as one of the other.
    pub fn nanoseconds(&self, costs: &Costs) -> f64 {
        let full = self.time_with_full_rows(costs);
        if self.mixed_length_work.is_none() {
            full
        } else {
            geometric_mean(full, self.time_with_mixed_lengths(costs))
        }
    }

    /// The same in whole nanoseconds.
    pub fn whole_nanoseconds(&self, costs: &Costs) -> u64 {
        self.nanoseconds(costs) as u64
    }

    /// In nanoseconds, if all rows are as long as they may be.
    pub fn time_with_full_rows(&self, costs: &Costs) -> f64 {
        costs.time(&self.full_row_work) + self.extra_time(costs)
    }

    /// The mean of many calls with mixed lengths, likewise.
    pub fn time_with_mixed_lengths(&self, costs: &Costs) -> f64 {
        let selecting =
            self.mixed_length_work.map_or_else(|| costs.time(&self.full_row_work), |mixed| mixed.time(costs));
        selecting + self.extra_time(costs)
    }

    fn extra_work(&self) -> impl Iterator<Item = &LaunchWork> {
        self.optional_work.iter().chain(&self.auxiliary_work).flatten().chain(&self.zero_fill_work)
    }

    fn extra_time(&self, costs: &Costs) -> f64 {
        self.extra_work().map(|work| costs.time(work)).sum()
    }
}

impl MixedLengthWork {
    fn time(&self, costs: &Costs) -> f64 {
        let [share, share_of_later_waves, slowdown] =
            costs.mixed_length_factors[usize::from(self.is_divided)];
        let (launch, of_short_rows) =
            (costs.launch_overhead(self.long_rows.model), costs.time(&self.short_rows));
        // Full rows may begin in a later wave, and they may share a multiprocessor. Each counts up to 1.
        let SmLoad { waves, blocks } = self.short_rows.load;
        let (later, sharing) = (1.0 - 1.0 / waves, 1.0 - 1.0 / blocks);
        let long = (costs.time(&self.long_rows) - launch) * (1.0 + slowdown * (later + sharing));
        let short = of_short_rows - costs.launch_overhead(self.short_rows.model);
        // The two kinds are served side by side, as far as the device has room for both.
        let both = launch + long.max(short) + long.min(short) * (share + share_of_later_waves * later);
        both + self.all_short_probability * (of_short_rows - both)
    }
}

/// By Heron's method, since `core` has no square root. It is within 1 % if one is up to 1,000 times the
/// other.
fn geometric_mean(one: f64, other: f64) -> f64 {
    (0..6).fold(one.midpoint(other), |mean, _| mean.midpoint(one * other / mean))
}

fn no_full_row_probability(rows: u64) -> f64 {
    /// The chance is below 1 % for so many.
    const MIN_ROWS_FOR_CERTAINTY: u64 = 48;
    if rows >= MIN_ROWS_FOR_CERTAINTY {
        return 0.0;
    }
    (0..rows).map(|_| 1.0 - 1.0 / ROWS_PER_FULL_ROW as f64).product()
}

/// The rows of the warps in front of the selecting kernel, and those that they leave to it.
fn split_warp_and_block_rows(choice: &Choice, all: UniformRows) -> (UniformRows, UniformRows) {
    let (Some(mean), Some(_)) = (choice.problem.mean_length, &choice.short_row_launch) else {
        return (all, all);
    };
    // The keys do not suffice for more long rows.
    let long_rows = all.count.saturating_mul(mean) / u64::from(all.len.max(1));
    let short_len = ServingPlan::MAX_WARP_ROW_LEN.min(mean as u32);
    (UniformRows::new(&choice.problem, all.count, short_len), UniformRows { count: long_rows.max(1), ..all })
}

/// The launches that do not depend on the selecting one: they sort its items, collect keys, sort items by
/// index, and write items.
pub(super) fn auxiliary_launch_work(
    demand: &Problem,
    sort: Option<&SortLaunch>,
    rows: UniformRows,
    limits: &DeviceLimits,
) -> [Option<LaunchWork>; 4] {
    let sorting = sort.map(|sort| sort::work(sort, rows, demand, limits));
    let work = |model, blocks: u64, block: BlockWork| {
        let resident = (DeviceLimits::RESIDENT_THREADS_PER_SM / block.threads as u32).max(1);
        LaunchWork::new(model, (block, SmLoad::new(blocks, 1, resident, limits)), rows, demand, limits)
    };
    let writing = || {
        let blocks = rows.count.saturating_mul(rows.items.into()).div_ceil(256);
        let block = BlockWork { threads: 256.0, items: 256.0, ..BlockWork::default() };
        LaunchWork { keys_per_sm: 0.0, ..work(Model::WriteItems, blocks, block) }
    };
    match demand.auxiliary_launches {
        AuxiliaryLaunches::None => [sorting, None, None, None],
        AuxiliaryLaunches::MapIndices => [sorting, None, None, Some(writing())],
        AuxiliaryLaunches::Compaction { collects_keys, sorts_by_index, .. } => {
            let threads = CollectMemory::block_threads(rows.len.into());
            let tile = CollectMemory::keys_per_tile(threads);
            let block = BlockWork {
                threads: threads.into(),
                keys: tile.min(rows.len).into(),
                ..BlockWork::default()
            };
            let blocks = rows.count.saturating_mul(rows.len.div_ceil(tile).into());
            let collecting = collects_keys
                .then(|| LaunchWork { items_per_sm: 0.0, ..work(Model::CollectKeys, blocks, block) });
            let ordering =
                sorts_by_index.then(|| sort::work(&sort::launch(demand, limits), rows, demand, limits));
            [sorting, collecting, ordering, Some(writing())]
        }
    }
}
