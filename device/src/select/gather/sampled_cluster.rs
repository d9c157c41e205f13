//! The cluster version of gather. It estimates a bound on the k-th key from a sample, and collects the
//! candidates in the leader's shared memory.

use super::find::find;
use super::finish::{BUCKETS, finish};
use super::lists::Lists;
use super::prologue::{Member, segment_or_return};
use crate::arch::{Scalar, begin_stage, block, cluster, opaque, thread};
use crate::group::Block;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use crate::primitives::ties::Preference;
use crate::source::{Keys, Source};
use crate::stages::bound::sample::sample;
use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::policy::ClusterFilter;

/// The most keys for each thread of a block in segments that the leader selects from alone. With more, a
/// cluster takes less time.
const SHORT: u32 = 4;
/// Bytes that each block has brought to the L2 cache while it takes the sample: about as many as the memory
/// can send meanwhile.
const PREFETCHED: u32 = 64 << 10;

/// Selects from segment `cluster index`.
///
/// # Safety
///
/// Launched with one cluster per segment and blocks of `THREADS` threads, at least 32; the width and
/// `THREADS` are powers of two. The launch provides the shared memory of
/// [`ClusterLists::of_filter`](cluster_topk_abi::policy::ClusterLists::of_filter) as `params.launch` says,
/// for at least `THREADS` candidates in all and k selected items. `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32>(params: &KernelParams) {
    let member = Member::of_cluster();
    // SAFETY: what is branched on is the same in all blocks of the cluster.
    let segment = unsafe { segment_or_return!(member, params, true) };
    let lists = Lists::of(&params.launch, member);
    if segment.len() > lists.all().1.min(const { SHORT * THREADS }) {
        gather::<K, THREADS>(&segment, member, lists, false);
        // Computed again, since keeping it would take registers that the steps before need.
        let segment = Segment::<K>::of(params, opaque(member.number).into());
        if !are_complete(&segment, member, lists) {
            cluster::sync();
            gather::<K, THREADS>(&segment, member, lists, true);
        }
    } else if member.rank == 0 {
        take_all::<K, THREADS>(&segment, lists);
        block::sync();
    }
    if member.rank > 0 {
        return;
    }
    let segment = Segment::<K>::of(params, opaque(member.number).into());
    let candidates = are_complete(&segment, member, lists).then(|| lists.source::<THREADS>(member.size));
    // The filter leaves no item out that is better than one that it keeps.
    // SAFETY: as above, and all lists are complete.
    unsafe { finish::<K, THREADS>(&segment, candidates) };
}

/// Whether the lists hold all items within the bound, and these are enough.
#[inline(always)]
fn are_complete<K: Key>(segment: &Segment<'_, K>, member: Member, lists: Lists<'_, K::Ordered>) -> bool {
    let (mut total, mut fits) = (0u32, true);
    for rank in 0..member.size {
        let count = lists.header(rank).count;
        total = total.wrapping_add(count);
        fits &= count <= lists.room();
    }
    fits && total >= segment.selected()
}

/// Finds this block's candidates, delivers them, and waits for the others. Every block then has all headers.
///
/// The sample and the turns of a second attempt take longer, and are not misled by runs or periods of the
/// best keys.
///
/// # Safety
///
/// As for [`run`]; all threads of the cluster call it together.
#[inline(always)]
unsafe fn gather<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    member: Member,
    lists: Lists<'_, K::Ordered>,
    is_second: bool,
) {
    let keys = Keys::<K, THREADS>::of(segment, KeyOrder::of(segment.params), member.rank, member.size);
    let keys = if is_second { keys.shuffled() } else { keys };
    let preference = Preference::of(segment.flags(), segment.len());
    lists.start();
    let memory = ClusterFilter::selection_memory(THREADS, <K::Ordered as Scalar>::BYTES, 0);
    let mut block = Block::<THREADS, BUCKETS>::new(&memory);
    // The sample would leave the memory idle.
    let prefetch = || {
        if thread::index() == 0 && !is_second {
            keys.prefetch(PREFETCHED);
        }
    };
    let sampled = sample(
        &mut block,
        &keys,
        segment.selected(),
        segment.len(),
        preference,
        lists.all().1,
        !is_second,
        prefetch,
    );
    let (own, room) = lists.own();
    let header = find(&block, &keys, sampled.cutoff, preference, own, room);
    begin_stage!("gather");
    lists.wait();
    if member.rank > 0 {
        strided(thread::index(), header.count.min(room), THREADS)
            .for_each(|at| lists.write(at, (own.ordered(at), own.index(at))));
    }
    lists.seal_in_all(header);
    lists.sync();
    // This completes the leader's own list.
    block::sync();
}

/// Writes all keys of a segment to the lists, one after another. All threads of the leader, if the lists have
/// room and no other block uses them.
#[inline(always)]
fn take_all<K: Key, const THREADS: u32>(segment: &Segment<'_, K>, lists: Lists<'_, K::Ordered>) {
    let (items, _) = lists.all();
    Keys::<K, THREADS>::of(segment, KeyOrder::of(segment.params), 0, 1)
        .each(|ordered, index| items.set(index, ordered, index));
    lists.seal_as_one(segment.len());
}
