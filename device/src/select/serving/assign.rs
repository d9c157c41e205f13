//! Which rows a block selects from, if that depends on their lengths.
//!
//! In a *divided* launch every block computes the same list of jobs. Some blocks are kept for the short rows,
//! and a *share* is the keys of the long rows divided by the rest. A row of two shares or more is *split*: it
//! gets a block for each whole share, and these blocks get nothing else. The remaining blocks take the other
//! rows in turn, forwards and then backwards. So no row waits behind the selection of a split row.

use super::group::Group;
use super::place::{self, Method};
use super::{Memory, lane, shared, split, thread_index};
use crate::arch::parameter::Parameter;
use crate::arch::thread::{self, WARP};
use crate::arch::{Vec16, block, warp};
use crate::primitives::segment::{derived_size, read};
use crate::primitives::{block_exclusive_sum, strided};
use cluster_topk_abi::params::{Assignment, SegmentForm, ServingParams, ServingPlan};

/// Ends a list of rows that is not full.
const END: u32 = u32::MAX;
/// Lengths are added up in units of so many keys.
const UNIT: u32 = 1024;

/// A block as one of those that read a row.
#[derive(Clone, Copy)]
pub(super) struct Reader {
    pub(super) rank: u32,
    pub(super) size: u32,
}

impl Reader {
    pub(super) const ALONE: Self = Self { rank: 0, size: 1 };
}

/// What a block does with one row.
#[derive(Clone, Copy)]
pub(super) struct Job {
    pub(super) row: u32,
    /// The row's length as it is given, if that has been loaded.
    pub(super) len: u32,
    pub(super) reader: Reader,
}

impl Job {
    pub(super) const UNKNOWN_LEN: u32 = u32::MAX;
    pub(super) const NONE: Self = Self { row: END, len: Self::UNKNOWN_LEN, reader: Reader::ALONE };

    #[inline(always)]
    pub(super) fn is_some(self) -> bool {
        self.row != END
    }
}

/// The block's first job in one of its threads, and none in the others. If it has none at all, its method is
/// [`Method::NOTHING`].
///
/// # Safety
///
/// All threads of the block call it together.
#[inline(always)]
pub(super) unsafe fn first_job<const THREADS: u32, const IN_CLUSTER: bool>(
    parameter: Parameter<ServingParams>,
) -> Job {
    if !IN_CLUSTER && parameter.get().plan.assignment != Assignment::Own {
        return list_rows::<THREADS>(&parameter.get());
    }
    let Group { rank, size } = Group::<THREADS, IN_CLUSTER>::whole();
    let row = if thread_index() == 0 { Group::<THREADS, IN_CLUSTER>::number() } else { END };
    Job { row, reader: Reader { rank, size }, ..Job::NONE }
}

/// Job `nth` of a block whose rows are assigned by length.
///
/// # Safety
///
/// A barrier has followed [`first_job`].
#[inline(always)]
pub(super) unsafe fn later_job(nth: u32) -> Job {
    let row = shared(Memory::ROWS, Memory::MAX_ROWS).load_below(nth, nth, Memory::MAX_ROWS, END);
    Job { row, ..Job::NONE }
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
    /// Those of all threads.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    #[inline(always)]
    unsafe fn of_block<const THREADS: u32>(self) -> Self {
        let of_warps = shared::<u32>(Memory::SUMS, 4 * THREADS / WARP);
        let of_warp = |sums: [u32; 3]| sums.map(|sum| warp::reduce_add(warp::ALL, sum));
        let [units, long_units, short_rows] = of_warp([self.units, self.long_units, self.short_rows]);
        if lane() == 0 {
            of_warps.store16(thread_index() / WARP * 4, Vec16([units, long_units, short_rows, 0]));
        }
        block::sync();
        let Vec16([units, long_units, short_rows, _]) =
            if lane() < THREADS / WARP { of_warps.load16(4 * lane()) } else { Vec16([0; 4]) };
        let [units, long_units, short_rows] = of_warp([units, long_units, short_rows]);
        Self { units, long_units, short_rows }
    }

    /// The units for which a long row gets a block, if these are the totals of all `rows`.
    #[inline(always)]
    fn share(self, rows: u32, blocks: u32) -> u32 {
        // The lists of the blocks that split nothing must hold all rows but one.
        let kept = self.short_rows.min(blocks / 2).max(rows.saturating_sub(1).div_ceil(Memory::MAX_ROWS));
        let of_long_rows = self.long_units.div_ceil(blocks.saturating_sub(kept).max(1));
        of_long_rows.max(self.units.div_ceil(blocks.max(1)))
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

/// Lists the rows of this block in shared memory. Returns what [`first_job`] does.
///
/// # Safety
///
/// All threads of the block call it together.
#[inline(always)]
unsafe fn list_rows<const THREADS: u32>(params: &ServingParams) -> Job {
    let plan = &params.plan;
    let block = thread::block_index();
    let is_divided = plan.assignment == Assignment::Divided;
    let list = shared::<u32>(Memory::ROWS, Memory::MAX_ROWS);
    let claims = shared::<u32>(Memory::CLAIMS, 1);
    if thread_index() < Memory::MAX_ROWS {
        list.store(thread_index(), END);
    }
    if thread_index() == 0 {
        claims.store(0, 0);
        place::set_method(0, Method::NOTHING, Reader::ALONE);
    }
    let takes_ticket = is_divided && thread_index() >= THREADS - WARP;
    let ticket = if takes_ticket { split::take_ticket(params) } else { 0 };

    let (first, count) = if is_divided {
        (thread_index() * plan.rows_at_once, plan.rows_at_once)
    } else {
        (block * plan.rows_at_once + thread_index(), (thread_index() < plan.rows_at_once).into())
    };
    let rows = || strided(first, (first + count).min(params.call.num_segments), 1);
    let least_share = const { ServingPlan::LEAST_KEYS_OF_THREAD * THREADS / UNIT };
    let is_long = |len: u32| len > plan.alone_len && len / UNIT >= 2 * least_share;
    // Most threads have one row, whose length is loaded once.
    let mut last = END;
    let mut last_len = 0;
    let mut totals = Totals::default();
    for row in rows() {
        (last, last_len) = (row, length(params, row));
        totals.units += last_len / UNIT;
        totals.long_units += if is_long(last_len) { last_len / UNIT } else { 0 };
        totals.short_rows += u32::from(!is_long(last_len) && last_len >= plan.least_len);
    }
    if takes_ticket {
        split::choose_tallies(params, ticket);
    }
    if is_divided {
        totals = totals.of_block::<THREADS>();
    }

    let length_of = |row| if row == last { last_len } else { length(params, row) };
    let jobs_of = |len: u32| {
        let share = || totals.share(params.call.num_segments, thread::blocks()).max(least_share);
        let parts = if is_divided && is_long(len) { len / UNIT / share() } else { 0 };
        if len < plan.least_len {
            JobCounts::NONE
        } else if parts > 1 {
            JobCounts(parts.min(ServingPlan::MAX_PARTS))
        } else {
            JobCounts::WHOLE_ROW
        }
    };
    let of_thread = rows().map(|row| jobs_of(length_of(row)).0).sum();
    let (before, all) = block_exclusive_sum::<THREADS>(shared(Memory::SCRATCH, WARP), of_thread);
    let mut before = JobCounts(before);
    let all = JobCounts(all);

    let mut first_job = Job::NONE;
    for row in rows() {
        let len = length_of(row);
        let jobs = jobs_of(len);
        let mut reader = Reader::ALONE;
        // Which of this block's jobs the row is.
        let nth = if jobs.whole_rows() == 0 {
            reader = Reader { rank: block.wrapping_sub(before.parts()), size: jobs.parts() };
            if reader.rank < reader.size { 0 } else { END }
        } else if is_divided {
            turn_of(before.whole_rows(), all.parts())
        } else {
            before.whole_rows()
        };
        if (1..Memory::MAX_ROWS).contains(&nth) {
            list.store(nth, row);
        }
        // Only if lengths change do two threads claim the first job.
        if nth == 0 && claims.fetch_add(0, 1) == 0 {
            // This number grows from one split row to the next.
            let slab = row.min(before.parts() / 2);
            split::set_slab(slab.min((thread::blocks() / 2).saturating_sub(1)));
            first_job = Job { row, len, reader };
        }
        before.0 += jobs.0;
    }
    first_job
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

/// The length of a row as it is given. The row has no more keys, and fewer if it leaves the buffer.
#[inline(always)]
fn length(params: &ServingParams, row: u32) -> u32 {
    let call = &params.call;
    let row = u64::from(row);
    let end = if call.segment_form == SegmentForm::Offsets {
        read(&call.offsets, row + 1)
    } else {
        derived_size(call, row)
    };
    let begin = if call.segment_form == SegmentForm::Strided { 0 } else { read(&call.offsets, row) };
    (end.max(0) - begin.max(0)).min(call.size.max).max(0) as u32
}
