//! Which rows a block or a cluster selects from. Launches that share the rows of a call each compute the assignment from the lengths, in the same way.
//!
//! A row is *long* if it has more than 32,768 keys, and more than one and a half times the keys of the call per multiprocessor. The clusters lay the long
//! rows end to end and divide that line into equal shares; each takes the rows whose middle lies in its share. So no cluster reads more than twice its
//! share, unless it has a single row.

use super::group::Group;
use super::{Memory, own, shared};
use crate::arch::thread;
use crate::output::team::Team;
use crate::primitives::segment::{derived_size, read};
use crate::primitives::strided;
use cluster_topk_abi::params::{Assignment, SegmentForm, ServingParams, ServingPlan};

/// Ends a list of rows that is not full.
pub(super) const END: u32 = u32::MAX;

/// Row `nth` of this block's cluster.
///
/// # Safety
///
/// [`list_rows`] has run.
#[inline(always)]
pub(super) unsafe fn row<const THREADS: u32, const IN_CLUSTER: bool>(plan: &ServingPlan, nth: u32) -> u32 {
    match plan.assignment {
        Assignment::Own if nth == 0 => Group::<THREADS, IN_CLUSTER>::number(),
        Assignment::ByLength if nth < Memory::MAX_ROWS => shared(Memory::ROWS, Memory::MAX_ROWS).load(nth),
        _ => END,
    }
}

/// Lists the rows of this block's cluster in shared memory, if they are assigned by length.
///
/// # Safety
///
/// All threads of the block call it together.
#[inline(always)]
pub(super) unsafe fn list_rows<const THREADS: u32, const IN_CLUSTER: bool>(params: &ServingParams) {
    let (plan, rows, number) =
        (&params.plan, params.call.num_segments, Group::<THREADS, IN_CLUSTER>::number());
    if plan.assignment == Assignment::Own {
        return;
    }
    let (team, list) = (Team::<THREADS, false>::new(), shared::<u32>(Memory::ROWS, Memory::MAX_ROWS));
    let (first, end) = if IN_CLUSTER {
        (own() * rows.div_ceil(THREADS), (own() + 1) * rows.div_ceil(THREADS))
    } else {
        let row = number * plan.rows_of_block + own();
        (row, row + u32::from(own() < plan.rows_of_block))
    };
    let longest = if IN_CLUSTER { longest_short::<THREADS>(params) } else { ServingPlan::WARP_LEN };
    // What a row adds to the line of long rows: 0 only if it is not long.
    let weight = |row| {
        Some(length(params, row))
            .filter(|&len| len > longest)
            .map_or(0, |len| len.wrapping_shr(plan.length_shift).max(1))
    };
    let (before, all) = team.sums(strided(first, end.min(rows), 1).map(weight).sum());
    let share =
        all / (thread::blocks() >> Group::<THREADS, IN_CLUSTER>::whole().size.trailing_zeros()).max(1) + 1;
    // Bit `n` says that row `first + n` is this group's.
    let (mut taken, mut start) = (0u32, before);
    for row in strided(first, end.min(rows), 1) {
        let len = weight(row);
        if len > 0 && (!IN_CLUSTER || (start + len / 2).wrapping_sub(number * share) < share) {
            taken |= 1u32.wrapping_shl(row - first);
        }
        start += len;
    }
    let (mut at, count) = team.sums(taken.count_ones());
    while taken != 0 && at < Memory::MAX_ROWS {
        list.store(at, first + taken.trailing_zeros());
        (at, taken) = (at + 1, taken & (taken - 1));
    }
    if own() == 0 && count < Memory::MAX_ROWS {
        list.store(count, END);
    }
    team.sync();
}

/// Whether a launch of clusters takes a row of `len` keys from this one.
///
/// # Safety
///
/// All threads of the block call it together.
#[inline(always)]
pub(super) unsafe fn is_for_clusters<const THREADS: u32>(params: &ServingParams, len: u32) -> bool {
    len > params.plan.never_long && len > longest_short::<THREADS>(params)
}

/// The most keys of a row that is not long.
///
/// # Safety
///
/// All threads of the block call it together.
#[inline(always)]
unsafe fn longest_short<const THREADS: u32>(params: &ServingParams) -> u32 {
    let (plan, team) = (&params.plan, Team::<THREADS, false>::new());
    let lengths = strided(own(), params.call.num_segments, THREADS)
        .map(|row| length(params, row).wrapping_shr(plan.length_shift));
    let mean = team.sums(lengths.sum()).1 / plan.multiprocessors.max(1);
    team.sync();
    let longest = u64::from(mean + mean / 2 + 1).wrapping_shl(plan.length_shift);
    longest.clamp(ServingPlan::NEVER_LONG.into(), u32::MAX.into()) as u32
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
