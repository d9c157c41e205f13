//! Assigns rows to blocks, for launches in which the assignment depends on the row lengths.
//!
//! In such a launch, each block calls [`list_jobs`] once, and [`next_job`] after each job. A *job* is a
//! block's work on one row.
//!
//! In a *divided* launch, several blocks may share a row that is *long*, which means
//! [long enough to be split](LengthSurvey::is_long). Every block reads all lengths and computes the same
//! assignment:
//!
//! 1. Some blocks are reserved for the short rows.
//! 2. The *quota* is the total length of the long rows, divided by the number of blocks that are not
//!    reserved. It is at least the total length of all rows divided by the number of all blocks.
//! 3. A long row of two quotas or more is *split* into *parts*. It gets one block for each whole quota,
//!    subject to a minimum part length and a maximum number of parts. These blocks get no other work, so no
//!    row has to wait until a split row is finished.
//! 4. The rows that stay whole are dealt out to the remaining blocks, alternately in ascending and descending
//!    block order.
//!
//! In a launch that is not divided, each block reads the lengths of a range of adjacent rows, and selects
//! from those rows itself.
//!
//! In both cases, rows that are shorter than the plan's `min_len` are left to another launch.

use super::extent::RowExtent;
use super::group::ServingGroup;
use super::memory::{JobQueue, LengthSurveyMemory, RowJob, RowReader, SplitRowState};
use super::{lane, split, thread_index};
use crate::arch::float::{multiply_add, reciprocal};
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{Vec16, block, warp};
use crate::primitives::region::SharedRegion;
use crate::primitives::{strided, warp_inclusive_sum};
use cluster_topk_abi::params::{ServingParams, ServingPlan, SmemSpan};
use cluster_topk_abi::policy::ServingMemory;

/// Fills the unused entries of a block's list of rows. As a job index, it means that the block does not work
/// on the row.
const NO_ROW: u32 = u32::MAX;
/// Lengths are summed in *units* of this many keys.
const KEYS_PER_UNIT: u32 = 1024;

impl RowJob {
    /// Returns the job for a launch in which block or cluster `i` selects from row `i`.
    #[inline(always)]
    pub(super) fn for_this_group<const THREADS: u32, const IN_CLUSTER: bool>(extent: RowExtent) -> Self {
        let ServingGroup { rank, size } = ServingGroup::<THREADS, IN_CLUSTER>::whole_cluster();
        let row = ServingGroup::<THREADS, IN_CLUSTER>::cluster_index();
        Self { row, extent, reader: RowReader { rank, block_count: size } }
    }
}

impl JobQueue {
    /// Makes `job` the block's current job. `job_index` is the number of jobs that the block has completed.
    /// One thread calls this, between two barriers.
    #[inline(always)]
    fn set_current(&mut self, job: RowJob, job_index: u32) {
        self.current.store(job);
        self.completed_count.get_mut().store(0, job_index);
    }
}

/// Advances `jobs` to the block's next job. Returns false if there is none.
///
/// # Safety
///
/// All threads of the block must call this together, after [`list_jobs`] has returned true. `params` must
/// describe live device memory.
#[inline(always)]
pub(super) unsafe fn next_job(params: &ServingParams, jobs: &mut JobQueue) -> bool {
    let job_index = jobs.completed_count.get().load(0) + 1;
    // A job index from `MAX_ROWS_PER_BLOCK` on is not loaded, and gives `NO_ROW`.
    let row = jobs.rows.get().load_if_below(job_index, job_index, ServingMemory::MAX_ROWS_PER_BLOCK, NO_ROW);
    if row == NO_ROW {
        return false;
    }
    block::sync();
    if thread_index() == 0 {
        jobs.set_current(
            RowJob { row, extent: RowExtent::for_any_row(params, row), reader: RowReader::SINGLE_BLOCK },
            job_index,
        );
    }
    block::sync();
    true
}

/// Sums over the lengths of a set of rows.
#[derive(Clone, Copy, Default)]
struct LengthTotals {
    /// The total length of all rows, in units of [`KEYS_PER_UNIT`] keys.
    length_units: u32,
    /// The total length of the rows that are long enough to be split, in units of [`KEYS_PER_UNIT`] keys.
    long_row_units: u32,
    /// The number of rows that this launch handles, but that are too short to be split.
    short_rows: u32,
}

impl LengthTotals {
    /// Sums the totals of all lanes of the warp.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this together.
    #[inline(always)]
    unsafe fn reduce_in_warp(self) -> Self {
        let [length_units, long_row_units, short_rows] =
            [self.length_units, self.long_row_units, self.short_rows]
                .map(|sum| warp::reduce_add(warp::FULL_MASK, sum));
        Self { length_units, long_row_units, short_rows }
    }

    /// Returns how many of the launch's `blocks` a long row gets per unit of its length. This is the
    /// reciprocal of the [quota](self). `self` must hold the totals of all `rows`.
    ///
    /// Floating-point reciprocals avoid three integer divisions, which every block would have to wait for.
    #[inline(always)]
    fn blocks_per_unit(self, rows: u32, blocks: u32) -> f32 {
        // Reserve a block for each short row, up to half of all blocks. But always reserve enough blocks for
        // their job queues to hold all rows that stay whole. If any row is split, at most `rows - 1` stay
        // whole.
        let reserved_blocks = self
            .short_rows
            .min(blocks / 2)
            .max(rows.saturating_sub(1).div_ceil(ServingMemory::MAX_ROWS_PER_BLOCK));
        let ratio_for_long_rows =
            blocks.saturating_sub(reserved_blocks) as f32 * reciprocal(self.long_row_units as f32);
        let ratio_for_all_rows = blocks as f32 * reciprocal(self.length_units as f32);
        // Take the smaller ratio, so that a long row never gets more than its proportional share of all
        // blocks.
        if ratio_for_all_rows < ratio_for_long_rows { ratio_for_all_rows } else { ratio_for_long_rows }
    }
}

/// A number of jobs: the number of parts of split rows in the low bits, and the number of rows that are not
/// split in the high bits. Both are packed into one word, so that a single scan sums both.
#[derive(Clone, Copy)]
struct JobCounts(u32);

impl JobCounts {
    const PART_COUNT_BITS: u32 = ServingPlan::MAX_DIVIDED_BLOCKS.ilog2() + 1;
    const NONE: Self = Self(0);
    /// The single job of a row that is not split.
    const WHOLE_ROW: Self = Self(1 << Self::PART_COUNT_BITS);

    #[inline(always)]
    fn parts(self) -> u32 {
        self.0 % Self::WHOLE_ROW.0
    }

    #[inline(always)]
    fn whole_rows(self) -> u32 {
        self.0 / Self::WHOLE_ROW.0
    }
}

/// A block's pass over the row lengths, from which it derives its jobs.
///
/// Each thread handles a range of adjacent rows. A warp without rows only takes part in the barriers, which
/// leaves the warp schedulers to the other warps.
#[derive(Clone, Copy)]
struct LengthSurvey<'p, const THREADS: u32, const IS_DIVIDED: bool> {
    params: &'p ServingParams,
    /// The block examines the rows `first_row..end_row`.
    first_row: u32,
    end_row: u32,
    rows_per_thread: u32,
    /// The result of [`LengthTotals::blocks_per_unit`]. It is 0 until [`count_jobs`](Self::count_jobs) has
    /// run, and stays 0 if the launch is not divided.
    blocks_per_unit: f32,
}

impl<'p, const THREADS: u32, const IS_DIVIDED: bool> LengthSurvey<'p, THREADS, IS_DIVIDED> {
    /// The minimum length of one block's part of a split row, in units of [`KEYS_PER_UNIT`] keys.
    const MIN_UNITS_PER_PART: u32 = ServingPlan::MIN_KEYS_PER_THREAD * THREADS / KEYS_PER_UNIT;

    /// Chooses the rows that this block examines. In a divided launch, every block examines all rows.
    /// Otherwise each block examines its own range of rows.
    #[inline(always)]
    fn new(params: &'p ServingParams) -> Self {
        // `rows_per_scan` counts the rows of one thread in a divided launch, and of one block otherwise.
        let (rows_per_scan, rows) = (params.plan.rows_per_scan, params.call.num_segments);
        if IS_DIVIDED {
            return Self {
                params,
                first_row: 0,
                end_row: rows,
                rows_per_thread: rows_per_scan,
                blocks_per_unit: 0.0,
            };
        }
        let first_row = thread::block_index() * rows_per_scan;
        Self {
            params,
            first_row,
            end_row: rows.min(first_row + rows_per_scan),
            rows_per_thread: 1,
            blocks_per_unit: 0.0,
        }
    }

    #[inline(always)]
    fn warp_has_rows(&self, warp: u32) -> bool {
        self.first_row + warp * WARP_SIZE * self.rows_per_thread < self.end_row
    }

    /// Calls `visit(row, offset)` for each of this thread's rows, where `offset` is `row - self.first_row`.
    #[inline(always)]
    fn for_each_thread_row(&self, mut visit: impl FnMut(u32, u32)) {
        let first = self.first_row + thread::index() * self.rows_per_thread;
        strided(first, self.end_row.min(first + self.rows_per_thread), 1)
            .for_each(|row| visit(row, row - self.first_row));
    }

    /// Calls `visit(row, extent)` for each of this thread's rows.
    ///
    /// # Safety
    ///
    /// This thread must have filled `extents` by calling [`load_lengths`](Self::load_lengths).
    #[inline(always)]
    unsafe fn for_each_extent(&self, extents: &SharedRegion<u64>, mut visit: impl FnMut(u32, RowExtent)) {
        self.for_each_thread_row(|row, offset| {
            let word = extents.get().load(offset);
            visit(row, RowExtent { start: (word >> 32) as u32, len: word as u32 });
        });
    }

    /// Returns whether a row of `len` keys is long enough to be split.
    #[inline(always)]
    fn is_long(&self, len: u32) -> bool {
        IS_DIVIDED
            && len > self.params.plan.max_single_block_len
            && len / KEYS_PER_UNIT >= 2 * Self::MIN_UNITS_PER_PART
    }

    /// Loads the extents of this thread's rows into `memory`, and stores the warp's [`LengthTotals`] there.
    ///
    /// # Safety
    ///
    /// All lanes of a warp that has rows must call this together, and a barrier must follow.
    #[inline(always)]
    unsafe fn load_lengths(&self, memory: &mut LengthSurveyMemory) {
        let mut totals = LengthTotals::default();
        self.for_each_thread_row(|row, offset| {
            let RowExtent { start, len } = RowExtent::for_any_row(self.params, row);
            memory.extents.get_mut().store(offset, u64::from(start) << 32 | u64::from(len));
            totals.length_units += len / KEYS_PER_UNIT;
            totals.long_row_units += if self.is_long(len) { len / KEYS_PER_UNIT } else { 0 };
            totals.short_rows += u32::from(!self.is_long(len) && len >= self.params.plan.min_len);
        });
        let LengthTotals { length_units, long_row_units, short_rows } = totals.reduce_in_warp();
        if lane() == 0 {
            memory.warp_totals.get_mut().store16(
                thread_index() / WARP_SIZE * 4,
                Vec16([length_units, long_row_units, short_rows, 0]),
            );
        }
    }

    /// Computes `blocks_per_unit`, and stores the number of jobs that this warp's rows need. Returns the
    /// number of jobs that the rows of the lower lanes need.
    ///
    /// # Safety
    ///
    /// All lanes of a warp that has rows must call this together, after [`load_lengths`](Self::load_lengths)
    /// and a barrier. Another barrier must follow.
    #[inline(always)]
    unsafe fn count_jobs(&mut self, memory: &mut LengthSurveyMemory) -> JobCounts {
        let params = self.params;
        if IS_DIVIDED {
            // Lane `i` takes the totals of warp `i`.
            let warp_totals = memory.warp_totals.get();
            let Vec16([length_units, long_row_units, short_rows, _]) =
                if self.warp_has_rows(lane()) { warp_totals.load16(4 * lane()) } else { Vec16([0; 4]) };
            let totals = LengthTotals { length_units, long_row_units, short_rows }.reduce_in_warp();
            self.blocks_per_unit = totals.blocks_per_unit(params.call.num_segments, thread::block_count());
        }
        let mut thread_jobs = 0;
        self.for_each_extent(&memory.extents, |_, extent| thread_jobs += self.jobs_for_length(extent.len).0);
        let inclusive_sum = warp_inclusive_sum(thread_jobs);
        if lane() == WARP_SIZE - 1 {
            memory.warp_job_counts.get_mut().store(thread_index() / WARP_SIZE, inclusive_sum);
        }
        JobCounts(inclusive_sum - thread_jobs)
    }

    /// Returns the jobs for a row of `len` keys: none if another launch handles the row, one per part if the
    /// row is split, and otherwise one for the whole row.
    #[inline(always)]
    fn jobs_for_length(&self, len: u32) -> JobCounts {
        let units = len / KEYS_PER_UNIT;
        // The conversion rounds down, so a rounding error could cost a row a block, for example by giving
        // 2.9999 instead of 3. The small addend prevents that. Over all split rows, the addends total less
        // than one block.
        let proportional_parts =
            multiply_add(units as f32, self.blocks_per_unit, 0.5 / ServingPlan::MAX_DIVIDED_BLOCKS as f32)
                as u32;
        let parts =
            if self.is_long(len) { proportional_parts.min(units / Self::MIN_UNITS_PER_PART) } else { 0 };
        if len < self.params.plan.min_len {
            JobCounts::NONE
        } else if parts > 1 {
            JobCounts(parts.min(ServingPlan::MAX_PARTS_PER_ROW))
        } else {
            JobCounts::WHOLE_ROW
        }
    }

    /// Adds to `queue` each of this thread's rows that is assigned to this block. The block's first job
    /// becomes the current job, and the others go into the queue's list of rows. In a divided launch, this
    /// also stores the location of the first job's slab in `split`.
    ///
    /// # Safety
    ///
    /// All lanes of a warp that has rows must call this together. `earlier_lane_jobs` must be the result of
    /// [`count_jobs`](Self::count_jobs), and a barrier must have followed that call.
    #[inline(always)]
    unsafe fn claim_jobs(
        &self,
        earlier_lane_jobs: JobCounts,
        memory: &LengthSurveyMemory,
        queue: &mut JobQueue,
        split: &mut SplitRowState,
    ) {
        // Lane `i` takes the job counts of warp `i`.
        let warp_job_counts = memory.warp_job_counts.get();
        let warp_jobs = if self.warp_has_rows(lane()) { warp_job_counts.load(lane()) } else { 0 };
        let total = JobCounts(warp::reduce_add(warp::FULL_MASK, warp_jobs));
        let earlier_warp_jobs = warp::reduce_add(
            warp::FULL_MASK,
            if lane() < thread_index() / WARP_SIZE { warp_jobs } else { 0 },
        );
        let mut earlier_jobs = JobCounts(earlier_warp_jobs + earlier_lane_jobs.0);
        self.for_each_extent(&memory.extents, |row, extent| {
            let jobs = self.jobs_for_length(extent.len);
            let mut reader = RowReader::SINGLE_BLOCK;
            // The row's position among this block's jobs, or `NO_ROW` if the block does not work on the row.
            let job_index = if jobs.whole_rows() == 0 {
                // The row is split, or has no job. The parts of all split rows go to consecutive blocks.
                reader = RowReader {
                    rank: thread::block_index().wrapping_sub(earlier_jobs.parts()),
                    block_count: jobs.parts(),
                };
                if reader.rank < reader.block_count { 0 } else { NO_ROW }
            } else if IS_DIVIDED {
                job_index_of_whole_row(earlier_jobs.whole_rows(), total.parts())
            } else {
                earlier_jobs.whole_rows()
            };
            if (1..ServingMemory::MAX_ROWS_PER_BLOCK).contains(&job_index) {
                queue.rows.get_mut().store(job_index, row);
            }
            // Two threads can claim the first job only if the lengths change during the launch.
            if job_index == 0 && queue.first_job_claims.get_mut().fetch_add(0, 1) == 0 {
                if IS_DIVIDED {
                    // Choose the row's slab, the part of the workspace that receives its candidates. A split
                    // row has at least two parts, so `row` and `earlier_jobs.parts() / 2` both increase from
                    // one split row to the next. Each split row therefore gets its own slab.
                    let slab =
                        row.min(earlier_jobs.parts() / 2).min((thread::block_count() / 2).saturating_sub(1));
                    // Each earlier slab takes `slab_capacity` entries, plus `slab_capacity_per_part` for each
                    // of its row's parts. `slab` and `first_part` are clamped by the block count, which keeps
                    // the slab inside the workspace if the lengths change during the launch.
                    let first_part =
                        earlier_jobs.parts().min(thread::block_count().saturating_sub(reader.block_count));
                    let plan = &self.params.plan;
                    split.slab_index.get_mut().store(0, slab);
                    split
                        .slab_offset
                        .get_mut()
                        .store(0, slab * plan.slab_capacity + first_part * plan.slab_capacity_per_part);
                }
                queue.set_current(RowJob { row, extent, reader }, 0);
            }
            earlier_jobs.0 += jobs.0;
        });
    }
}

/// Fills `jobs` with the rows that are assigned to this block, and makes the first one the current job.
/// Returns false if the block has no job. In a divided launch, this also initialises `split`.
///
/// # Safety
///
/// All threads of the block must call this together, once. `params` must describe live device memory.
#[inline(always)]
pub(super) unsafe fn list_jobs<const THREADS: u32, const IS_DIVIDED: bool>(
    params: &ServingParams,
    jobs: &mut JobQueue,
    split: &mut SplitRowState,
) -> bool {
    let mut survey = LengthSurvey::<THREADS, IS_DIVIDED>::new(params);
    let memory = &mut LengthSurveyMemory::new(SmemSpan::for_row_extents(
        &params.plan,
        survey.end_row - survey.first_row,
    ));
    let has_rows = survey.warp_has_rows(thread_index() / WARP_SIZE);
    // The last warp, which is the least likely to have rows, empties the queue.
    if thread_index() >= THREADS - WARP_SIZE {
        let list = jobs.rows.get_mut();
        strided(4 * lane(), ServingMemory::MAX_ROWS_PER_BLOCK, 4 * WARP_SIZE)
            .for_each(|offset| list.store16(offset, Vec16([NO_ROW; 4])));
        if lane() == 0 {
            jobs.first_job_claims.get_mut().store(0, 0);
        }
        if IS_DIVIDED {
            split::choose_counter_set(params, split);
        }
    }
    if has_rows {
        survey.load_lengths(memory);
    }
    block::sync();
    let earlier_lane_jobs = if has_rows { survey.count_jobs(memory) } else { JobCounts::NONE };
    block::sync();
    if has_rows {
        survey.claim_jobs(earlier_lane_jobs, memory, jobs, split);
    }
    block::sync();
    jobs.first_job_claims.get().load(0) > 0
}

/// For a row that is not split, returns its position among this block's jobs, or [`NO_ROW`] if another block
/// gets the row.
///
/// `whole_row_index` counts only the rows that are not split. The first `split_blocks` blocks work on split
/// rows, and get no whole rows.
#[inline(always)]
fn job_index_of_whole_row(whole_row_index: u32, split_blocks: u32) -> u32 {
    let other_blocks = thread::block_count().saturating_sub(split_blocks).max(1);
    // Each round deals one row to each of the other blocks. Odd rounds deal in descending block order.
    let round = whole_row_index / other_blocks;
    let position = whole_row_index - round * other_blocks;
    let block = split_blocks + if round.is_multiple_of(2) { position } else { other_blocks - 1 - position };
    if block == thread::block_index() { round } else { NO_ROW }
}
