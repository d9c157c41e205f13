//! Estimates the total time of all launches of a [`Choice`].
//!
//! If the lengths are in device memory, the estimate covers two cases. In the first, all rows are *full*:
//! they have the length that the launch is sized for. In the second, the rows have *mixed lengths*: a few
//! *long* rows have at least the full length, and the others are much shorter.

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

/// For mixed lengths, the cost model assumes that one row in this many is *long*, which means that it has at
/// least the length that the launch is sized for.
const ROWS_PER_LONG_ROW: u64 = 10;
/// For mixed lengths, the cost model assumes that a short row has three keys per selected item.
const SHORT_ROW_KEYS_PER_ITEM: u32 = 3;

/// The work of all launches with which a variant runs a call. [`Costs`] converts it into a time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Estimate {
    /// The work of the selection kernel if all rows are *full*, which means that they have the length that
    /// the launch is sized for.
    full_row_work: LaunchWork,
    /// The work of the selection kernel for mixed lengths, or `None` if no row can be much shorter than a
    /// full one.
    mixed_length_work: Option<MixedLengthWork>,
    /// The work of the launch that zeroes the counters of a [divided](crate::plan::LaunchStyle::Divided)
    /// launch. It is `None` if the lengths are in device memory, because such calls are assumed to reuse
    /// their counters. The grid kernel needs a launch that zeroes memory too, but its time is included in
    /// that kernel's coefficients.
    pub zero_fill_work: Option<LaunchWork>,
    /// The work of the warp kernel that runs first, which is [`Choice::short_row_launch`].
    short_row_work: Option<LaunchWork>,
    /// The work of assigning the rows in a divided launch, or of applying options in the grid kernel.
    optional_step_work: Option<LaunchWork>,
    auxiliary_work: AuxiliaryWork,
}

/// The work of one launch that has both long rows and short rows.
#[derive(Clone, Copy, Debug, PartialEq)]
struct MixedLengthWork {
    /// The work for the long rows alone.
    long_rows: LaunchWork,
    /// The work if every row, including the long ones, were short.
    short_rows: LaunchWork,
    /// Whether the launch is a divided launch of the serving kernel.
    is_divided: bool,
    /// The probability that a call has no long row.
    all_short_probability: f64,
}

/// The rows that the cost model assumes for a call with mixed lengths. The fields correspond to those of
/// [`MixedLengthWork`].
#[derive(Clone, Copy)]
pub(super) struct MixedRows {
    pub(super) long_rows: UniformRows,
    pub(super) short_rows: UniformRows,
    pub(super) all_short_probability: f64,
}

impl MixedRows {
    /// Returns the rows to assume for mixed lengths, or `None` if no row can be much shorter than
    /// `full_rows`.
    pub(super) fn new(problem: &Problem, lengths: AssumedLengths, full_rows: UniformRows) -> Option<Self> {
        let short_len = SHORT_ROW_KEYS_PER_ITEM.saturating_mul(full_rows.items);
        if lengths == AssumedLengths::Full || short_len >= full_rows.len {
            return None;
        }
        // A long row has the maximum length, unless a known mean rules that out: even if the long rows held
        // all keys, they would be only `ROWS_PER_LONG_ROW` times as long as the mean. A long row is never
        // shorter than a full row.
        let max_long_len =
            problem.mean_length.map_or(u64::MAX, |mean| mean.saturating_mul(ROWS_PER_LONG_ROW));
        let len = full_rows.len.max(max_long_len.min(problem.max_len().into()) as u32);
        Some(Self {
            long_rows: UniformRows { count: full_rows.count.div_ceil(ROWS_PER_LONG_ROW), len, ..full_rows },
            short_rows: UniformRows { len: short_len, ..full_rows },
            all_short_probability: no_long_row_probability(full_rows.count),
        })
    }
}

impl Estimate {
    /// Collects the work of `choice`, which `planner` must have planned.
    pub fn for_choice(choice: &Choice, lengths: AssumedLengths, planner: &Planner) -> Self {
        let Choice { launch, problem, .. } = choice;
        let limits = &planner.limits;
        let all_rows = UniformRows::new(problem, problem.num_segments, problem.typical_len());
        let work = |rows| family::work(launch, rows, problem, planner);
        let RowsByKernel { warp_rows, block_rows } = RowsByKernel::new(choice, all_rows);

        let is_divided = launch.serving_plan.is_some_and(|plan| plan.assignment == RowAssignment::Divided);
        let mixed_length_work = MixedRows::new(problem, lengths, block_rows).map(|rows| MixedLengthWork {
            long_rows: work(rows.long_rows),
            short_rows: work(rows.short_rows),
            is_divided,
            all_short_probability: rows.all_short_probability,
        });
        let full_row_work = work(block_rows);
        // A call with lengths in device memory is assumed to come from an inference server. Servers reuse the
        // counters from one call to the next, so they need no launch that zeroes them.
        let zero_fill_work = (is_divided && !problem.has_device_lengths)
            .then(|| full_row_work.fixed_cost_launch(Model::ZeroFill));
        Self {
            full_row_work,
            mixed_length_work,
            zero_fill_work,
            short_row_work: choice
                .short_row_launch
                .as_ref()
                .map(|launch| family::work(launch, warp_rows, problem, planner)),
            optional_step_work: family::optional_step_work(launch, all_rows, problem, limits),
            auxiliary_work: AuxiliaryWork::new(problem, choice.sort.as_ref(), all_rows, limits),
        }
    }

    /// Returns the models that the estimate depends on. A model may appear more than once.
    pub fn models(&self) -> impl Iterator<Item = Model> {
        let mixed_work = self
            .mixed_length_work
            .iter()
            .flat_map(|mixed_work| [&mixed_work.long_rows, &mixed_work.short_rows]);
        self.extra_work().chain(mixed_work).chain([&self.full_row_work]).map(|work| work.model)
    }

    /// Returns the estimated time in nanoseconds. If the rows may be short, this is the geometric mean of the
    /// times for full rows and for mixed lengths, so that saving 1 % counts the same in both cases.
    pub fn nanoseconds(&self, costs: &Costs) -> f64 {
        let full_time = self.time_with_full_rows(costs);
        if self.mixed_length_work.is_none() {
            full_time
        } else {
            geometric_mean(full_time, self.time_with_mixed_lengths(costs))
        }
    }

    /// Returns [`nanoseconds`](Self::nanoseconds), rounded down.
    pub fn whole_nanoseconds(&self, costs: &Costs) -> u64 {
        self.nanoseconds(costs) as u64
    }

    /// Returns the time in nanoseconds if all rows have the length that the launch is sized for.
    pub fn time_with_full_rows(&self, costs: &Costs) -> f64 {
        costs.time(&self.full_row_work) + self.extra_time(costs)
    }

    /// Returns the mean time in nanoseconds over many calls with mixed lengths. If no row can be much shorter
    /// than the others, this is the [time with full rows](Self::time_with_full_rows).
    pub fn time_with_mixed_lengths(&self, costs: &Costs) -> f64 {
        let selection_time =
            self.mixed_length_work.map_or_else(|| costs.time(&self.full_row_work), |mixed| mixed.time(costs));
        selection_time + self.extra_time(costs)
    }

    /// Returns all work other than the selection in [`Choice::launch`]. This work is the same for full rows
    /// and mixed lengths.
    fn extra_work(&self) -> impl Iterator<Item = &LaunchWork> {
        let selection_extras = self.short_row_work.iter().chain(&self.optional_step_work);
        selection_extras.chain(self.auxiliary_work.launches()).chain(&self.zero_fill_work)
    }

    fn extra_time(&self, costs: &Costs) -> f64 {
        self.extra_work().map(|work| costs.time(work)).sum()
    }
}

impl MixedLengthWork {
    /// Returns the expected time of the launch, in nanoseconds.
    fn time(&self, costs: &Costs) -> f64 {
        let factors = if self.is_divided { &costs.divided_factors } else { &costs.undivided_factors };
        let overhead = costs.launch_overhead(self.long_rows.model);
        let all_short_time = costs.time(&self.short_rows);

        // A long row may start in a later wave, and may share its SM with other rows. `late_start` and
        // `sm_sharing` are 0 if the respective case cannot happen, and approach 1 as the load grows.
        let SmLoad { waves, blocks } = self.short_rows.load;
        let (late_start, sm_sharing) = (1.0 - 1.0 / waves, 1.0 - 1.0 / blocks);
        let slowdown = 1.0 + factors.long_row_slowdown * (late_start + sm_sharing);
        let long_time = (costs.time(&self.long_rows) - overhead) * slowdown;
        let short_time = all_short_time - costs.launch_overhead(self.short_rows.model);

        // Long and short rows run concurrently where the device has capacity for both, so only a fraction of
        // the smaller time is added.
        let serial_fraction = factors.serial_fraction + factors.later_wave_serial_fraction * late_start;
        let mixed_time = overhead + long_time.max(short_time) + long_time.min(short_time) * serial_fraction;
        // Take the weighted mean with the case in which no row is long.
        mixed_time + self.all_short_probability * (all_short_time - mixed_time)
    }
}

/// Approximates √(a·b) by Heron's method, because `core` has no square root. The error is below 1 % if `a`
/// and `b` differ by a factor of up to 1,000.
fn geometric_mean(a: f64, b: f64) -> f64 {
    (0..6).fold(a.midpoint(b), |mean, _| mean.midpoint(a * b / mean))
}

/// Returns the probability that none of `rows` rows with mixed lengths is long.
fn no_long_row_probability(rows: u64) -> f64 {
    /// From this many rows on, the probability is below 1 %, and is treated as 0.
    const MIN_ROWS_FOR_CERTAINTY: u64 = 48;
    if rows >= MIN_ROWS_FOR_CERTAINTY {
        return 0.0;
    }
    (0..rows).map(|_| 1.0 - 1.0 / ROWS_PER_LONG_ROW as f64).product()
}

/// The rows that the cost model assumes for [`Choice::short_row_launch`] and for the selection kernel.
struct RowsByKernel {
    /// The rows of the warp kernel that runs first. Unused if the choice has no such launch.
    warp_rows: UniformRows,
    /// The rows that are left for the selection kernel.
    block_rows: UniformRows,
}

impl RowsByKernel {
    fn new(choice: &Choice, all_rows: UniformRows) -> Self {
        let (Some(mean), Some(_)) = (choice.problem.mean_length, &choice.short_row_launch) else {
            return Self { warp_rows: all_rows, block_rows: all_rows };
        };
        // The total number of keys limits how many rows can have the full length.
        let max_long_rows = all_rows.count.saturating_mul(mean) / u64::from(all_rows.len.max(1));
        let short_len = ServingPlan::MAX_WARP_ROW_LEN.min(mean as u32);
        Self {
            warp_rows: UniformRows::new(&choice.problem, all_rows.count, short_len),
            block_rows: UniformRows { count: max_long_rows.max(1), ..all_rows },
        }
    }
}

/// The work of the separate sort and of the auxiliary launches. It is the same for all variants that have the
/// same `FusedStages`. A field is `None` if the call has no such launch.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct AuxiliaryWork {
    sort_by_key: Option<LaunchWork>,
    collect_keys: Option<LaunchWork>,
    sort_by_index: Option<LaunchWork>,
    write_items: Option<LaunchWork>,
}

impl AuxiliaryWork {
    pub(super) fn new(
        problem: &Problem,
        sort: Option<&SortLaunch>,
        rows: UniformRows,
        limits: &DeviceLimits,
    ) -> Self {
        let (collects_keys, sorts_by_index) = match problem.auxiliary_launches {
            AuxiliaryLaunches::Compaction { collects_keys, sorts_by_index, .. } => {
                (collects_keys, sorts_by_index)
            }
            AuxiliaryLaunches::None | AuxiliaryLaunches::MapIndices => (false, false),
        };
        let writes_items = problem.auxiliary_launches != AuxiliaryLaunches::None;
        let sort_work = |launch: &SortLaunch| sort::work(launch, rows, problem, limits);
        Self {
            sort_by_key: sort.map(sort_work),
            collect_keys: collects_keys.then(|| collect_keys_work(rows, problem, limits)),
            sort_by_index: sorts_by_index.then(|| sort_work(&sort::launch(problem, limits))),
            write_items: writes_items.then(|| write_items_work(rows, problem, limits)),
        }
    }

    /// Returns the work of each launch that the call has.
    pub(super) fn launches(&self) -> impl Iterator<Item = &LaunchWork> {
        self.sort_by_key.iter().chain(&self.collect_keys).chain(&self.sort_by_index).chain(&self.write_items)
    }
}

/// Returns the work of the launch that copies the keys that may be selected to the workspace. Each block
/// copies one *tile*, a range of consecutive keys.
fn collect_keys_work(rows: UniformRows, problem: &Problem, limits: &DeviceLimits) -> LaunchWork {
    let threads = CollectMemory::block_threads(rows.len.into());
    let tile_keys = CollectMemory::keys_per_tile(threads);
    let blocks = rows.count.saturating_mul(rows.len.div_ceil(tile_keys).into());
    let block =
        BlockWork { threads: threads.into(), keys: tile_keys.min(rows.len).into(), ..BlockWork::default() };
    let load = auxiliary_sm_load(blocks, threads, limits);
    LaunchWork {
        items_per_sm: 0.0,
        ..LaunchWork::new(Model::CollectKeys, block, load, rows, problem, limits)
    }
}

/// Returns the work of the launch that translates or writes the selected items, with one thread per item.
fn write_items_work(rows: UniformRows, problem: &Problem, limits: &DeviceLimits) -> LaunchWork {
    const THREADS: u32 = 256;
    let blocks = rows.count.saturating_mul(rows.items.into()).div_ceil(THREADS.into());
    let block = BlockWork { threads: THREADS.into(), items: THREADS.into(), ..BlockWork::default() };
    let load = auxiliary_sm_load(blocks, THREADS, limits);
    LaunchWork { keys_per_sm: 0.0, ..LaunchWork::new(Model::WriteItems, block, load, rows, problem, limits) }
}

/// Returns the load on the busiest SM for a launch whose occupancy is limited only by its `threads` per
/// block.
fn auxiliary_sm_load(blocks: u64, threads: u32, limits: &DeviceLimits) -> SmLoad {
    let blocks_per_sm = (DeviceLimits::RESIDENT_THREADS_PER_SM / threads).max(1);
    SmLoad::without_clusters(blocks, blocks_per_sm, limits)
}
