//! Which rows a block selects from, if that depends on their lengths.
//!
//! In a *divided* launch every block computes the same list of jobs. Some blocks are kept for the short rows,
//! and a *share* is the keys of the long rows divided by the rest. A row of two shares or more is *split*: it
//! gets a block for each whole share, and these blocks get nothing else. The remaining blocks take the other
//! rows in turn, forwards and then backwards. So no row waits behind the selection of a split row.

use super::extent::Extent;
use super::group::Group;
use super::memory::{Job, Jobs, Reader, SplitNotes, SurveyMemory};
use super::{lane, split, thread_index};
use crate::arch::float::{multiply_add, reciprocal};
use crate::arch::thread::{self, WARP};
use crate::arch::{Vec16, block, warp};
use crate::primitives::region::Region;
use crate::primitives::{strided, warp_inclusive_sum};
use cluster_topk_abi::params::{ServingParams, ServingPlan, Span};
use cluster_topk_abi::policy::ServingMemory;

/// Ends a list of rows that is not full.
const END: u32 = u32::MAX;
/// Lengths are added up in units of so many keys.
const UNIT: u32 = 1024;

impl Job {
    /// That of a block or a cluster that has the row of its own number.
    #[inline(always)]
    pub(super) fn own<const THREADS: u32, const IN_CLUSTER: bool>(extent: Extent) -> Self {
        let Group { rank, size } = Group::<THREADS, IN_CLUSTER>::whole();
        let row = Group::<THREADS, IN_CLUSTER>::number();
        Self { row, extent, reader: Reader { rank, size } }
    }
}

impl Jobs {
    /// Makes it the present job, which is the block's `nth`. One thread, between two barriers.
    #[inline(always)]
    fn begin(&mut self, job: Job, nth: u32) {
        self.present.store(job);
        self.done.get_mut().store(0, nth);
    }
}

/// Ends the job of a block whose rows are assigned by length, and stores the next. Returns false if there is
/// none.
///
/// # Safety
///
/// All threads of the block call it together, after [`list_jobs`].
#[inline(always)]
pub(super) unsafe fn next_job(params: &ServingParams, jobs: &mut Jobs) -> bool {
    let nth = jobs.done.get().load(0) + 1;
    let row = jobs.rows.get().load_below(nth, nth, ServingMemory::MAX_ROWS, END);
    if row == END {
        return false;
    }
    block::sync();
    if thread_index() == 0 {
        jobs.begin(Job { row, extent: Extent::of_any_row(params, row), reader: Reader::ALONE }, nth);
    }
    block::sync();
    true
}

/// The lengths of some rows, added up.
#[derive(Clone, Copy, Default)]
struct Totals {
    units: u32,
    /// Those of the rows that are long enough to be split.
    long_units: u32,
    /// The number of the others.
    short_rows: u32,
}

impl Totals {
    /// Those of all lanes.
    ///
    /// # Safety
    ///
    /// They call it together.
    #[inline(always)]
    unsafe fn of_warp(self) -> Self {
        let [units, long_units, short_rows] =
            [self.units, self.long_units, self.short_rows].map(|sum| warp::reduce_add(warp::ALL, sum));
        Self { units, long_units, short_rows }
    }

    /// The blocks that a long row gets for each of its units, if these are the totals of all `rows`. Floats
    /// spare three divisions, which every block would wait for.
    #[inline(always)]
    fn blocks_of_unit(self, rows: u32, blocks: u32) -> f32 {
        // The lists of the blocks that split nothing must hold all rows but one.
        let kept =
            self.short_rows.min(blocks / 2).max(rows.saturating_sub(1).div_ceil(ServingMemory::MAX_ROWS));
        let among_long_rows = blocks.saturating_sub(kept) as f32 * reciprocal(self.long_units as f32);
        let among_all = blocks as f32 * reciprocal(self.units as f32);
        if among_all < among_long_rows { among_all } else { among_long_rows }
    }
}

/// A number of parts of split rows and one of whole rows, in one word, so that one scan adds up both.
#[derive(Clone, Copy)]
struct JobCounts(u32);

impl JobCounts {
    const BITS_OF_PARTS: u32 = ServingPlan::MAX_BLOCKS.ilog2() + 1;
    const NONE: Self = Self(0);
    const WHOLE_ROW: Self = Self(1 << Self::BITS_OF_PARTS);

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
struct Survey<'p, const THREADS: u32, const IS_DIVIDED: bool> {
    params: &'p ServingParams,
    /// The rows that the block looks at, and how many of them each thread does.
    first: u32,
    end: u32,
    of_thread: u32,
    /// See [`Totals::blocks_of_unit`]; 0 until that is known, and unless the launch is divided.
    blocks_of_unit: f32,
}

impl<'p, const THREADS: u32, const IS_DIVIDED: bool> Survey<'p, THREADS, IS_DIVIDED> {
    /// The fewest units for each block of a split row.
    const LEAST_SHARE: u32 = ServingPlan::LEAST_KEYS_OF_THREAD * THREADS / UNIT;

    /// A block of a divided launch looks at all rows, and any other at its own.
    #[inline(always)]
    fn of(params: &'p ServingParams) -> Self {
        let (at_once, rows) = (params.plan.rows_at_once, params.call.num_segments);
        if IS_DIVIDED {
            return Self { params, first: 0, end: rows, of_thread: at_once, blocks_of_unit: 0.0 };
        }
        let first = thread::block_index() * at_once;
        Self { params, first, end: rows.min(first + at_once), of_thread: 1, blocks_of_unit: 0.0 }
    }

    #[inline(always)]
    fn has_rows(&self, warp: u32) -> bool {
        self.first + warp * WARP * self.of_thread < self.end
    }

    /// Calls `each` with this thread's rows, and with the place of each among those of the block.
    #[inline(always)]
    fn each_place(&self, mut each: impl FnMut(u32, u32)) {
        let first = self.first + thread::index() * self.of_thread;
        strided(first, self.end.min(first + self.of_thread), 1).for_each(|row| each(row, row - self.first));
    }

    /// # Safety
    ///
    /// This thread has [loaded the lengths](Self::load_lengths).
    #[inline(always)]
    unsafe fn each_row(&self, extents: &Region<u64>, mut each: impl FnMut(u32, Extent)) {
        self.each_place(|row, place| {
            let word = extents.get().load(place);
            each(row, Extent { start: (word >> 32) as u32, len: word as u32 });
        });
    }

    #[inline(always)]
    fn is_long(&self, len: u32) -> bool {
        IS_DIVIDED && len > self.params.plan.alone_len && len / UNIT >= 2 * Self::LEAST_SHARE
    }

    /// Loads the extents of this thread's rows, and stores the totals of its warp's.
    ///
    /// # Safety
    ///
    /// All lanes of a warp with rows call it together, and a barrier follows.
    #[inline(always)]
    unsafe fn load_lengths(&self, memory: &mut SurveyMemory) {
        let mut totals = Totals::default();
        self.each_place(|row, place| {
            let Extent { start, len } = Extent::of_any_row(self.params, row);
            memory.extents.get_mut().store(place, u64::from(start) << 32 | u64::from(len));
            totals.units += len / UNIT;
            totals.long_units += if self.is_long(len) { len / UNIT } else { 0 };
            totals.short_rows += u32::from(!self.is_long(len) && len >= self.params.plan.least_len);
        });
        let Totals { units, long_units, short_rows } = totals.of_warp();
        if lane() == 0 {
            memory
                .totals
                .get_mut()
                .store16(thread_index() / WARP * 4, Vec16([units, long_units, short_rows, 0]));
        }
    }

    /// Finds how many blocks the long rows get. Returns the jobs of this warp's rows before this thread's,
    /// and stores those of all.
    ///
    /// # Safety
    ///
    /// All lanes of a warp with rows call it together, between two barriers.
    #[inline(always)]
    unsafe fn count_jobs(&mut self, memory: &mut SurveyMemory) -> JobCounts {
        let params = self.params;
        if IS_DIVIDED {
            let of_warps = memory.totals.get();
            let Vec16([units, long_units, short_rows, _]) =
                if self.has_rows(lane()) { of_warps.load16(4 * lane()) } else { Vec16([0; 4]) };
            let totals = Totals { units, long_units, short_rows }.of_warp();
            self.blocks_of_unit = totals.blocks_of_unit(params.call.num_segments, thread::blocks());
        }
        let mut own = 0;
        self.each_row(&memory.extents, |_, extent| own += self.jobs_of(extent.len).0);
        let through = warp_inclusive_sum(own);
        if lane() == WARP - 1 {
            memory.jobs.get_mut().store(thread_index() / WARP, through);
        }
        JobCounts(through - own)
    }

    #[inline(always)]
    fn jobs_of(&self, len: u32) -> JobCounts {
        let units = len / UNIT;
        // Rounding errors must not cost a row a block. Together they add less than one.
        let fair =
            multiply_add(units as f32, self.blocks_of_unit, 0.5 / ServingPlan::MAX_BLOCKS as f32) as u32;
        let parts = if self.is_long(len) { fair.min(units / Self::LEAST_SHARE) } else { 0 };
        if len < self.params.plan.least_len {
            JobCounts::NONE
        } else if parts > 1 {
            JobCounts(parts.min(ServingPlan::MAX_PARTS))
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
        memory: &SurveyMemory,
        own: &mut Jobs,
        split: &mut SplitNotes,
    ) {
        let of_warps = memory.jobs.get();
        let of_warp = if self.has_rows(lane()) { of_warps.load(lane()) } else { 0 };
        let all = JobCounts(warp::reduce_add(warp::ALL, of_warp));
        let before_warp =
            warp::reduce_add(warp::ALL, if lane() < thread_index() / WARP { of_warp } else { 0 });
        let mut before = JobCounts(before_warp + before_in_warp.0);
        self.each_row(&memory.extents, |row, extent| {
            let jobs = self.jobs_of(extent.len);
            let mut reader = Reader::ALONE;
            // Which of this block's jobs the row is.
            let nth = if jobs.whole_rows() == 0 {
                reader =
                    Reader { rank: thread::block_index().wrapping_sub(before.parts()), size: jobs.parts() };
                if reader.rank < reader.size { 0 } else { END }
            } else if IS_DIVIDED {
                turn_of(before.whole_rows(), all.parts())
            } else {
                before.whole_rows()
            };
            if (1..ServingMemory::MAX_ROWS).contains(&nth) {
                own.rows.get_mut().store(nth, row);
            }
            // Only if lengths change do two threads claim the first job.
            if nth == 0 && own.claims.get_mut().fetch_add(0, 1) == 0 {
                if IS_DIVIDED {
                    // Both numbers grow from one split row to the next.
                    let slab = row.min(before.parts() / 2).min((thread::blocks() / 2).saturating_sub(1));
                    let first_part = before.parts().min(thread::blocks().saturating_sub(reader.size));
                    let plan = &self.params.plan;
                    split.slab.get_mut().store(0, slab);
                    split.first_entry.get_mut().store(0, slab * plan.slab + first_part * plan.slab_of_part);
                }
                own.begin(Job { row, extent, reader }, 0);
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
    jobs: &mut Jobs,
    split: &mut SplitNotes,
) -> bool {
    let mut survey = Survey::<THREADS, IS_DIVIDED>::of(params);
    let memory = &mut SurveyMemory::new(Span::of_extents(&params.plan, survey.end - survey.first));
    let has_rows = survey.has_rows(thread_index() / WARP);
    if thread_index() >= THREADS - WARP {
        let list = jobs.rows.get_mut();
        strided(4 * lane(), ServingMemory::MAX_ROWS, 4 * WARP)
            .for_each(|at| list.store16(at, Vec16([END; 4])));
        if lane() == 0 {
            jobs.claims.get_mut().store(0, 0);
        }
        if IS_DIVIDED {
            split::choose_tallies(params, split);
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
    jobs.claims.get().load(0) > 0
}

/// Which of this block's jobs whole row `nth` is, or [`END`] if it falls to another. The first `splitting`
/// blocks get no such rows.
#[inline(always)]
fn turn_of(nth: u32, splitting: u32) -> u32 {
    let others = thread::blocks().saturating_sub(splitting).max(1);
    let round = nth / others;
    let place = nth - round * others;
    let block = splitting + if round.is_multiple_of(2) { place } else { others - 1 - place };
    if block == thread::block_index() { round } else { END }
}
