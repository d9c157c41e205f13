//! Which rows a block selects from, if that depends on their lengths.
//!
//! In a *divided* launch every block computes the same list of jobs. A share is the keys of the call divided by the blocks. A row of two shares or more
//! is *split*: it gets a block for each whole share. These jobs come first, so each is the first job of its block. The other rows follow, and the
//! blocks take them in turn, forwards and then backwards.

use super::group::Group;
use super::{Memory, own, shared};
use crate::arch::{Vec16, block, thread};
use crate::primitives::segment::{derived_size, read};
use crate::primitives::{block_exclusive_sum, strided};
use cluster_topk_abi::params::{Assignment, SegmentForm, ServingParams, ServingPlan};

/// Ends a list of rows that is not full.
pub(super) const END: u32 = u32::MAX;

/// A block as one of those that read a row.
#[derive(Clone, Copy)]
pub(super) struct Reader {
    pub(super) rank: u32,
    pub(super) size: u32,
}

impl Reader {
    pub(super) const ALONE: Self = Self { rank: 0, size: 1 };
}

/// Row `nth` of this block or its cluster, and the block's place among those between which it is split.
///
/// # Safety
///
/// [`list_rows`] has run, unless the launch has clusters.
#[inline(always)]
pub(super) unsafe fn row<const THREADS: u32, const IN_CLUSTER: bool>(
    plan: &ServingPlan,
    nth: u32,
) -> (u32, Reader) {
    if IN_CLUSTER || plan.assignment == Assignment::Own {
        return (Group::<THREADS, IN_CLUSTER>::number(), Reader::ALONE);
    }
    let Vec16([rank, size, ..]) = shared::<u32>(Memory::SPLIT, 4).load16(0);
    let row = if nth < Memory::MAX_ROWS { shared(Memory::ROWS, Memory::MAX_ROWS).load(nth) } else { END };
    (row, if nth == 0 { Reader { rank, size } } else { Reader::ALONE })
}

/// The number of the part of the workspace through which the candidates of this block's split row go.
///
/// # Safety
///
/// [`list_rows`] has run.
#[inline(always)]
pub(super) unsafe fn slab() -> u32 {
    shared(Memory::SPLIT, 4).load(2)
}

/// Lists the rows of this block in shared memory, if they are assigned by length.
///
/// # Safety
///
/// All threads of the block call it together.
#[inline(always)]
pub(super) unsafe fn list_rows<const THREADS: u32>(params: &ServingParams) {
    /// Lengths are added up in units of so many keys.
    const UNIT: u32 = 1024;
    /// The jobs of split rows are counted in so many low bits, and the other rows above them.
    const BITS: u32 = ServingPlan::MAX_BLOCKS.ilog2() + 1;
    let (plan, number, blocks) = (&params.plan, thread::block_index(), thread::blocks());
    if plan.assignment == Assignment::Own {
        return;
    }
    let (list, split) = (shared::<u32>(Memory::ROWS, Memory::MAX_ROWS), shared::<u32>(Memory::SPLIT, 4));
    let sums =
        |nth: u32, value| block_exclusive_sum::<THREADS>(shared(Memory::SCRATCH + 128 * nth, 32), value);
    if own() < Memory::MAX_ROWS {
        list.store(own(), END);
    }
    if own() == 0 {
        split.store16(0, Vec16([0, 1, 0, 0]));
    }
    let is_divided = plan.assignment == Assignment::Divided;
    let (first, count) = if is_divided {
        (own() * plan.rows_at_once, plan.rows_at_once)
    } else {
        (number * plan.rows_at_once + own(), (own() < plan.rows_at_once).into())
    };
    let rows = || strided(first, (first + count).min(params.call.num_segments), 1);
    // Most threads have one row, whose length is loaded once.
    let (mut last, mut last_len, mut units) = (END, 0, 0);
    for row in rows() {
        (last, last_len) = (row, length(params, row));
        units += last_len / UNIT;
    }
    let all = if is_divided { sums(0, units).1 } else { 0 };
    // What a row adds to the two counts.
    let jobs = |row| {
        let len = if row == last { last_len } else { length(params, row) };
        let share = || all.div_ceil(blocks.max(1)).max(ServingPlan::LEAST_KEYS_OF_THREAD * THREADS / UNIT);
        match if is_divided && len > plan.alone_len { len / UNIT / share() } else { 0 } {
            _ if len < plan.least_len => 0,
            0 | 1 => 1 << BITS,
            parts => parts.min(ServingPlan::MAX_PARTS),
        }
    };
    let (mut before, all) = sums(1, rows().map(jobs).sum());
    for row in rows() {
        let (own_jobs, of_split_rows) = (jobs(row), before % (1 << BITS));
        let job = all % (1 << BITS) + (before >> BITS);
        if own_jobs < 1 << BITS {
            if number.wrapping_sub(of_split_rows) < own_jobs {
                list.store(0, row);
                // Both numbers grow from one split row to the next.
                split.store16(0, Vec16([number - of_split_rows, own_jobs, row.min(of_split_rows / 2), 0]));
            }
        } else if !is_divided {
            list.store(job, row);
        } else {
            let round = job / blocks.max(1);
            if job - round * blocks == if round.is_multiple_of(2) { number } else { blocks - 1 - number } {
                list.store(round, row);
            }
        }
        before += own_jobs;
    }
    block::sync();
}

/// The length of a row as it is given. The row has no more keys, and fewer if it leaves the buffer.
#[inline(always)]
fn length(params: &ServingParams, row: u32) -> u32 {
    let (call, row) = (&params.call, u64::from(row));
    let end = if call.segment_form == SegmentForm::Offsets {
        read(&call.offsets, row + 1)
    } else {
        derived_size(call, row)
    };
    let begin = if call.segment_form == SegmentForm::Strided { 0 } else { read(&call.offsets, row) };
    (end.max(0) - begin.max(0)).min(call.size.max).max(0) as u32
}
