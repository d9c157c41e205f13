//! Gather by a cluster whose blocks hold all keys in registers.

use super::deliver::Deliver;
use super::deliver::cluster::Lists;
use super::find::held::find;
use super::finish::{finish, holds_candidates};
use super::prologue::{Member, segment_or_return};
use crate::arch::shared::Shared;
use crate::arch::{block, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use crate::stages::cutoff::Cutoff;
use crate::stages::select::Coverage;
use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::policy::{ClusterLists, SegmentLines};

/// Selects from segment `cluster index`.
///
/// # Safety
///
/// `GROUPS` divides `ITEMS`. Launched with one cluster per segment, whose blocks hold the longest one, and blocks of `THREADS` threads; the width and
/// `THREADS` are powers of two, `THREADS` at least 32. The launch provides the shared memory of [`ClusterLists::of_tile`] as `params.launch` says, for at
/// least k selected items. `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Key, const ITEMS: usize, const GROUPS: usize, const THREADS: u32>(
    params: &KernelParams,
) {
    let member = Member::of_cluster();
    // SAFETY: the caller's promise, here and below.
    let segment = unsafe { segment_or_return!(member, params, true) };
    let lines = SegmentLines::of(segment.len(), member.rank, member.size);
    if lines.keys == 0 {
        // The cluster barrier does not wait for threads that have exited, and no other block uses this one's memory.
        return;
    }
    // SAFETY: as above; the leader has keys.
    let lists = unsafe { Lists::of(&params.launch, member) };
    // SAFETY: all threads of the cluster that go on are here, and below.
    unsafe { lists.start() };
    // SAFETY: at the front of the bytes that the launch provides, which `find` leaves free.
    let stored = unsafe { Shared::<u64>::carve(0, Segment::<K>::WORDS) };
    if member.rank == 0 && thread::index() == 0 {
        // What is in shared memory takes up no registers, which the keys need.
        segment.store(stored);
    }
    let wanted = ClusterLists::candidates(lines, segment.selected(), segment.len());
    // SAFETY: as above.
    lists.seal(unsafe { find::<K, ITEMS, GROUPS, THREADS>(&segment, lines, &lists, wanted) });
    // SAFETY: as above.
    unsafe { lists.sync() };
    if member.rank == 0 {
        // This completes the leader's own list, and ends the use of what `finish` overwrites.
        // SAFETY: the whole block is here.
        unsafe { block::sync() };
        let (segment, _) = segment.load(stored);
        let blocks = SegmentLines::blocks_with_keys(segment.len(), member.size);
        let last = if thread::index() < blocks { lists.header(thread::index()).last } else { Cutoff::ALL };
        let candidates =
            holds_candidates(&segment, member.size, lists.room()).then(|| lists.source::<THREADS>(blocks));
        // SAFETY: as above, and all lists are complete.
        unsafe { finish::<K, THREADS, true>(&segment, candidates, Coverage::Within(last)) };
    }
}
