//! Gather by a cluster whose blocks hold all keys in registers.

use super::deliver::cluster::Lists;
use super::deliver::{Deliver, Header};
use super::find::held::find;
use super::finish::{BUCKETS, Missing, finish, holds_candidates, write_within};
use super::prologue::{Member, segment_or_return};
use crate::arch::shared::Shared;
use crate::arch::{Scalar, block, cluster, thread};
use crate::group::{Cluster, Group};
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::ties::Preference;
use crate::primitives::warps;
use crate::source::{Candidates, Keys};
use crate::stages::cutoff::Cutoff;
use crate::stages::refine::{Search, refine};
use crate::stages::scatter::scatter;
use crate::stages::select::Coverage;
use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::policy::{ClusterLists, HeldTile, SegmentLines};

/// Selects from segment `cluster index`.
///
/// # Safety
///
/// `GROUPS` divides `ITEMS`. Launched with one cluster per segment, whose blocks hold the longest one, and
/// blocks of `THREADS` threads; the width and `THREADS` are powers of two, `THREADS` at least 32. The launch
/// provides the shared memory of [`ClusterLists::of_tile`] as `params.launch` says, for at least k selected
/// items; the lists together have room for as many. `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Key, const ITEMS: usize, const GROUPS: usize, const THREADS: u32>(
    params: &KernelParams,
) {
    let member = Member::of_cluster();
    let segment = segment_or_return!(member, params, true);
    let lines = SegmentLines::shuffled(segment.len(), member.rank, member.size, const { warps(THREADS) });
    if lines.keys == 0 {
        // The cluster barrier does not wait for threads that have exited, and no other block uses this one's
        // memory.
        return;
    }
    // SAFETY: the leader has keys.
    let lists = unsafe { Lists::of(&params.launch, member) };
    // SAFETY: all threads of the cluster that go on are here, and below.
    unsafe { lists.start() };
    // SAFETY: at the front of the bytes that the launch provides, which `find` leaves free.
    let stored = unsafe { Shared::<u64>::carve(0, Segment::<K>::WORDS) };
    if thread::index() == 0 {
        // What is in shared memory takes up no registers, which the keys need.
        segment.store(stored);
        lists.expect_nothing();
    }
    let wanted = ClusterLists::candidates(lines, segment.selected(), segment.len());
    lists.seal(find::<K, ITEMS, GROUPS, THREADS>(&segment, lines, &lists, wanted));
    lists.sync();
    let mut missing = None;
    if member.rank > 0 {
        // SAFETY: the others wait here until the leader has judged the lists.
        missing = unsafe { lists.verdict() };
        if missing.is_none() {
            return;
        }
    }
    let (segment, _) = segment.load(stored);
    // This completes the leader's own list, and ends the use of what is overwritten next.
    // SAFETY: the whole block is here.
    unsafe { block::sync() };
    if member.rank == 0 {
        let blocks = lines.blocks_with_keys(segment.len());
        let last = if thread::index() < blocks { lists.header(thread::index()).last } else { Cutoff::ALL };
        let candidates =
            holds_candidates(&segment, member.size, lists.room()).then(|| lists.source::<THREADS>(blocks));
        // SAFETY: as above, and all lists are complete.
        missing = unsafe { finish::<K, THREADS, false>(&segment, candidates, Coverage::OfCluster(last)) };
        // If blocks have left since they have no keys, nothing is missing unless keys have changed.
        let Some(missing) = missing.filter(|_| blocks == member.size) else { return };
        lists.report(missing);
    }
    if let Some(missing) = missing {
        // SAFETY: the whole cluster is here.
        unsafe { again::<K, THREADS>(&segment, lists, missing) };
    }
}

/// The second attempt. Radix passes of the whole cluster find a bound whose items fit the lists, and the
/// leader selects from the lists.
///
/// # Safety
///
/// As for [`run`]; all threads of the cluster call it together.
#[inline(always)]
unsafe fn again<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    lists: Lists<'_, K::Ordered>,
    Missing { least, bound }: Missing<K::Ordered>,
) {
    let memory = HeldTile::selection_memory(THREADS, <K::Ordered as Scalar>::BYTES, 0);
    // SAFETY: what is branched on is the same in the whole cluster.
    let mut group = unsafe { Cluster::<THREADS, BUCKETS>::new(&memory) };
    let keys = Keys::<K, THREADS>::of(segment, KeyOrder::of(segment.params), group.rank(), group.size());
    let (preference, k, (items, room)) =
        (Preference::of(segment.flags(), segment.len()), segment.selected(), lists.all());
    let search = Search { k, least, greatest: bound.ordered, slack: 0, has_better: false };
    let cutoff = refine(&mut group, &keys, preference, Search { slack: room.saturating_sub(k), ..search });
    let scratch = group.block.late_scratch();
    let send = |at, ordered, index| {
        if at < room {
            // SAFETY: the leader stays until the barrier below.
            unsafe { items.set_in(0, at, ordered, index) };
        }
    };
    let end = scatter::<_, _, _, THREADS>(&mut group, &keys, scratch, cutoff, preference, send);
    if group.rank() + 1 == group.size() && thread::index() == 0 {
        lists.set_header(0, Header { last: cutoff, count: end.min(room) });
    }
    cluster::sync();
    if group.rank() == 0 {
        let source = Candidates::<_, THREADS> { items, count: lists.header(0).count };
        let cutoff = refine(&mut group.block, &source, preference, search);
        write_within::<K, THREADS>(segment, &source, cutoff, 0);
    }
}
