//! Which rows a block selects from, if that depends on their lengths.
//!
//! In a *divided* launch every block computes the same list of jobs. Some blocks are kept for the short rows,
//! and a *share* is the keys of the long rows divided by the rest. A row of two shares or more is *split*: it
//! gets a block for each whole share, and these blocks get nothing else. The remaining blocks take the other
//! rows in turn, forwards and then backwards. So no row waits behind the selection of a split row.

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

/// Ends a list of rows that is not full.
const NO_ROW: u32 = u32::MAX;
/// Lengths are added up in units of so many keys.
const KEYS_PER_UNIT: u32 = 1024;

impl RowJob {
    /// That of a block or a cluster that has the row of its own number.
    #[inline(always)]
    pub(super) fn for_this_group<const THREADS: u32, const IN_CLUSTER: bool>(extent: RowExtent) -> Self {
        let ServingGroup { rank, size } = ServingGroup::<THREADS, IN_CLUSTER>::whole_cluster();
        let row = ServingGroup::<THREADS, IN_CLUSTER>::cluster_index();
        Self { row, extent, reader: RowReader { rank, size } }
    }
}

impl JobQueue {
    /// Makes it the present job, which is the block's `nth`. One thread, between two barriers.
    #[inline(always)]
    fn set_current(&mut self, job: RowJob, nth: u32) {
        self.current.store(job);
        self.completed_count.get_mut().store(0, nth);
    }
}

/// Ends the job of a block whose rows are assigned by length, and stores the next. Returns false if there is
/// none.
///
/// # Safety
///
/// All threads of the block call it together, after [`list_jobs`].
#[inline(always)]
pub(super) unsafe fn next_job(params: &ServingParams, jobs: &mut JobQueue) -> bool {
    let nth = jobs.completed_count.get().load(0) + 1;
    let row = jobs.rows.get().load_if_below(nth, nth, ServingMemory::MAX_ROWS, NO_ROW);
    if row == NO_ROW {
        return false;
    }
    block::sync();
    if thread_index() == 0 {
        jobs.set_current(
            RowJob { row, extent: RowExtent::for_any_row(params, row), reader: RowReader::SINGLE_BLOCK },
            nth,
        );
    }
    block::sync();
    true
}

/// The lengths of some rows, added up.
#[derive(Clone, Copy, Default)]
struct LengthTotals {
    length_units: u32,
    /// Those of the rows that are long enough to be split.
    long_row_units: u32,
    /// The number of the others.
    short_rows: u32,
}

impl LengthTotals {
    /// Those of all lanes.
    ///
    /// # Safety
    ///
    /// They call it together.
    #[inline(always)]
    unsafe fn reduce_in_warp(self) -> Self {
        let [length_units, long_row_units, short_rows] =
            [self.length_units, self.long_row_units, self.short_rows]
                .map(|sum| warp::reduce_add(warp::FULL_MASK, sum));
        Self { length_units, long_row_units, short_rows }
    }

    /// The blocks that a long row gets for each of its units, if these are the totals of all `rows`. Floats
    /// spare three divisions, which every block would wait for.
    #[inline(always)]
    fn blocks_per_unit(self, rows: u32, blocks: u32) -> f32 {
        // The lists of the blocks that split nothing must hold all rows but one.
        let kept =
            self.short_rows.min(blocks / 2).max(rows.saturating_sub(1).div_ceil(ServingMemory::MAX_ROWS));
        let among_long_rows = blocks.saturating_sub(kept) as f32 * reciprocal(self.long_row_units as f32);
        let among_all = blocks as f32 * reciprocal(self.length_units as f32);
        if among_all < among_long_rows { among_all } else { among_long_rows }
    }
}

/// A number of parts of split rows and one of whole rows, in one word, so that one scan adds up both.
#[derive(Clone, Copy)]
struct JobCounts(u32);

impl JobCounts {
    const PART_COUNT_BITS: u32 = ServingPlan::MAX_DIVIDED_BLOCKS.ilog2() + 1;
    const NONE: Self = Self(0);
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

/// A block's look at the lengths. Each thread takes adjacent rows. Warps without any only pass the barriers,
/// and leave the schedulers to the others.
#[derive(Clone, Copy)]
struct LengthSurvey<'p, const THREADS: u32, const IS_DIVIDED: bool> {
    params: &'p ServingParams,
    /// The rows that the block looks at, and how many of them each thread does.
    first_row: u32,
    end_row: u32,
    rows_per_thread: u32,
    /// See [`LengthTotals::blocks_per_unit`]; 0 until that is known, and unless the launch is divided.
    blocks_per_unit: f32,
}

impl<'p, const THREADS: u32, const IS_DIVIDED: bool> LengthSurvey<'p, THREADS, IS_DIVIDED> {
    /// The fewest units for each block of a split row.
    const MIN_UNITS_PER_PART: u32 = ServingPlan::MIN_KEYS_PER_THREAD * THREADS / KEYS_PER_UNIT;

    /// A block of a divided launch looks at all rows, and any other at its own.
    #[inline(always)]
    fn new(params: &'p ServingParams) -> Self {
        let (at_once, rows) = (params.plan.rows_per_scan, params.call.num_segments);
        if IS_DIVIDED {
            return Self {
                params,
                first_row: 0,
                end_row: rows,
                rows_per_thread: at_once,
                blocks_per_unit: 0.0,
            };
        }
        let first_row = thread::block_index() * at_once;
        Self {
            params,
            first_row,
            end_row: rows.min(first_row + at_once),
            rows_per_thread: 1,
            blocks_per_unit: 0.0,
        }
    }

    #[inline(always)]
    fn warp_has_rows(&self, warp: u32) -> bool {
        self.first_row + warp * WARP_SIZE * self.rows_per_thread < self.end_row
    }

    /// Calls `each` with this thread's rows, and with the place of each among those of the block.
    #[inline(always)]
    fn for_each_thread_row(&self, mut each: impl FnMut(u32, u32)) {
        let first = self.first_row + thread::index() * self.rows_per_thread;
        strided(first, self.end_row.min(first + self.rows_per_thread), 1)
            .for_each(|row| each(row, row - self.first_row));
    }

    /// # Safety
    ///
    /// This thread has [loaded the lengths](Self::load_lengths).
    #[inline(always)]
    unsafe fn for_each_extent(&self, extents: &SharedRegion<u64>, mut each: impl FnMut(u32, RowExtent)) {
        self.for_each_thread_row(|row, place| {
            let word = extents.get().load(place);
            each(row, RowExtent { start: (word >> 32) as u32, len: word as u32 });
        });
    }

    #[inline(always)]
    fn is_long(&self, len: u32) -> bool {
        IS_DIVIDED
            && len > self.params.plan.max_single_block_len
            && len / KEYS_PER_UNIT >= 2 * Self::MIN_UNITS_PER_PART
    }

    /// Loads the extents of this thread's rows, and stores the totals of its warp's.
    ///
    /// # Safety
    ///
    /// All lanes of a warp with rows call it together, and a barrier follows.
    #[inline(always)]
    unsafe fn load_lengths(&self, memory: &mut LengthSurveyMemory) {
        let mut totals = LengthTotals::default();
        self.for_each_thread_row(|row, place| {
            let RowExtent { start, len } = RowExtent::for_any_row(self.params, row);
            memory.extents.get_mut().store(place, u64::from(start) << 32 | u64::from(len));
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

    /// Finds how many blocks the long rows get. Returns the jobs of this warp's rows before this thread's,
    /// and stores those of all.
    ///
    /// # Safety
    ///
    /// All lanes of a warp with rows call it together, between two barriers.
    #[inline(always)]
    unsafe fn count_jobs(&mut self, memory: &mut LengthSurveyMemory) -> JobCounts {
        let params = self.params;
        if IS_DIVIDED {
            let of_warps = memory.warp_totals.get();
            let Vec16([length_units, long_row_units, short_rows, _]) =
                if self.warp_has_rows(lane()) { of_warps.load16(4 * lane()) } else { Vec16([0; 4]) };
            let totals = LengthTotals { length_units, long_row_units, short_rows }.reduce_in_warp();
            self.blocks_per_unit = totals.blocks_per_unit(params.call.num_segments, thread::block_count());
        }
        let mut own = 0;
        self.for_each_extent(&memory.extents, |_, extent| own += self.jobs_for_length(extent.len).0);
        let through = warp_inclusive_sum(own);
        if lane() == WARP_SIZE - 1 {
            memory.warp_job_counts.get_mut().store(thread_index() / WARP_SIZE, through);
        }
        JobCounts(through - own)
    }

    #[inline(always)]
    fn jobs_for_length(&self, len: u32) -> JobCounts {
        let units = len / KEYS_PER_UNIT;
        // Rounding errors must not cost a row a block. Together they add less than one.
        let fair =
            multiply_add(units as f32, self.blocks_per_unit, 0.5 / ServingPlan::MAX_DIVIDED_BLOCKS as f32)
                as u32;
        let parts = if self.is_long(len) { fair.min(units / Self::MIN_UNITS_PER_PART) } else { 0 };
        if len < self.params.plan.min_len {
            JobCounts::NONE
        } else if parts > 1 {
            JobCounts(parts.min(ServingPlan::MAX_PARTS_PER_ROW))
        } else {
            JobCounts::WHOLE_ROW
        }
    }

    /// Lists those of this thread's rows that fall to the block, and stores its first job.
    ///
    /// # Safety
    ///
    /// All lanes of a warp with rows call it together, with what [`count_jobs`](Self::count_jobs) has
    /// returned before the last barrier.
    #[inline(always)]
    unsafe fn claim_jobs(
        &self,
        before_in_warp: JobCounts,
        memory: &LengthSurveyMemory,
        own: &mut JobQueue,
        split: &mut SplitRowState,
    ) {
        let of_warps = memory.warp_job_counts.get();
        let of_warp = if self.warp_has_rows(lane()) { of_warps.load(lane()) } else { 0 };
        let all = JobCounts(warp::reduce_add(warp::FULL_MASK, of_warp));
        let before_warp =
            warp::reduce_add(warp::FULL_MASK, if lane() < thread_index() / WARP_SIZE { of_warp } else { 0 });
        let mut before = JobCounts(before_warp + before_in_warp.0);
        self.for_each_extent(&memory.extents, |row, extent| {
            let jobs = self.jobs_for_length(extent.len);
            let mut reader = RowReader::SINGLE_BLOCK;
            // Which of this block's jobs the row is.
            let nth = if jobs.whole_rows() == 0 {
                reader = RowReader {
                    rank: thread::block_index().wrapping_sub(before.parts()),
                    size: jobs.parts(),
                };
                if reader.rank < reader.size { 0 } else { NO_ROW }
            } else if IS_DIVIDED {
                job_index_of_whole_row(before.whole_rows(), all.parts())
            } else {
                before.whole_rows()
            };
            if (1..ServingMemory::MAX_ROWS).contains(&nth) {
                own.rows.get_mut().store(nth, row);
            }
            // Only if lengths change do two threads claim the first job.
            if nth == 0 && own.first_job_claims.get_mut().fetch_add(0, 1) == 0 {
                if IS_DIVIDED {
                    // Both numbers grow from one split row to the next.
                    let slab = row.min(before.parts() / 2).min((thread::block_count() / 2).saturating_sub(1));
                    let first_part = before.parts().min(thread::block_count().saturating_sub(reader.size));
                    let plan = &self.params.plan;
                    split.slab_index.get_mut().store(0, slab);
                    split
                        .slab_offset
                        .get_mut()
                        .store(0, slab * plan.slab_capacity + first_part * plan.slab_capacity_per_part);
                }
                own.set_current(RowJob { row, extent, reader }, 0);
            }
            before.0 += jobs.0;
        });
    }
}

/// Lists the rows of this block in shared memory, and stores its first job. Returns false if it has none.
///
/// # Safety
///
/// All threads of the block call it together.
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
    if thread_index() >= THREADS - WARP_SIZE {
        let list = jobs.rows.get_mut();
        strided(4 * lane(), ServingMemory::MAX_ROWS, 4 * WARP_SIZE)
            .for_each(|at| list.store16(at, Vec16([NO_ROW; 4])));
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
    let before_in_warp = if has_rows { survey.count_jobs(memory) } else { JobCounts::NONE };
    block::sync();
    if has_rows {
        survey.claim_jobs(before_in_warp, memory, jobs, split);
    }
    block::sync();
    jobs.first_job_claims.get().load(0) > 0
}

/// Which of this block's jobs whole row `nth` is, or [`NO_ROW`] if it falls to another. The first `splitting`
/// blocks get no such rows.
#[inline(always)]
fn job_index_of_whole_row(nth: u32, splitting: u32) -> u32 {
    let others = thread::block_count().saturating_sub(splitting).max(1);
    let round = nth / others;
    let place = nth - round * others;
    let block = splitting + if round.is_multiple_of(2) { place } else { others - 1 - place };
    if block == thread::block_index() { round } else { NO_ROW }
}
