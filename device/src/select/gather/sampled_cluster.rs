//! The cluster version of gather. It estimates a bound on the k-th key from a sample, and collects the
//! candidates in the leader's shared memory.

use super::candidates::find_candidates;
use super::leader::{BUCKETS, select_and_write};
use super::lists::GatherLists;
use super::prologue::{GatherMember, segment_or_return};
use crate::arch::{Scalar, begin_stage, block, cluster, opaque, thread};
use crate::group::BlockGroup;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use crate::primitives::ties::TiePreference;
use crate::source::{GlobalKeys, ItemSource};
use crate::stages::bound::sample::estimate_bound;
use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::policy::SampledClusterPolicy;

/// The most keys for each thread of a block in segments that the leader selects from alone. With more, a
/// cluster takes less time.
const SINGLE_BLOCK_MAX_KEYS_PER_THREAD: u32 = 4;
/// Bytes that each block has brought to the L2 cache while it takes the sample: about as many as the memory
/// can send meanwhile.
const PREFETCH_BYTES: u32 = 64 << 10;

/// Selects from segment `cluster index`.
///
/// # Safety
///
/// Launched with one cluster per segment and blocks of `THREADS` threads, at least 32; the width and
/// `THREADS` are powers of two. The launch provides the shared memory of
/// [`ClusterLists::for_policy`](cluster_topk_abi::policy::ClusterLists::for_policy) as `params.launch` says,
/// for at least `THREADS` candidates in all and k selected items. `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32>(params: &KernelParams) {
    let member = GatherMember::for_cluster();
    // SAFETY: what is branched on is the same in all blocks of the cluster.
    let segment = unsafe { segment_or_return!(member, params, true) };
    let lists = GatherLists::new(&params.launch, member);
    if segment.len() > lists.combined_buffer().1.min(const { SINGLE_BLOCK_MAX_KEYS_PER_THREAD * THREADS }) {
        gather_candidates::<K, THREADS>(&segment, member, lists, false);
        // Computed again, since keeping it would take registers that the steps before need.
        let segment = Segment::<K>::new(params, opaque(member.segment_index).into());
        if !lists_are_complete(&segment, member, lists) {
            cluster::sync();
            gather_candidates::<K, THREADS>(&segment, member, lists, true);
        }
    } else if member.rank == 0 {
        copy_all_keys_to_lists::<K, THREADS>(&segment, lists);
        block::sync();
    }
    if member.rank > 0 {
        return;
    }
    let segment = Segment::<K>::new(params, opaque(member.segment_index).into());
    let candidates = lists_are_complete(&segment, member, lists)
        .then(|| lists.thread_candidates::<THREADS>(member.group_size));
    // The filter leaves no item out that is better than one that it keeps.
    // SAFETY: as above, and all lists are complete.
    unsafe { select_and_write::<K, THREADS>(&segment, candidates) };
}

/// Whether the lists hold all items within the bound, and these are enough.
#[inline(always)]
fn lists_are_complete<K: Key>(
    segment: &Segment<'_, K>,
    member: GatherMember,
    lists: GatherLists<'_, K::Ordered>,
) -> bool {
    let (mut total, mut fits) = (0u32, true);
    for rank in 0..member.group_size {
        let count = lists.header(rank).count;
        total = total.wrapping_add(count);
        fits &= count <= lists.list_capacity();
    }
    fits && total >= segment.selected_count()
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
unsafe fn gather_candidates<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    member: GatherMember,
    lists: GatherLists<'_, K::Ordered>,
    is_second: bool,
) {
    let keys = GlobalKeys::<K, THREADS>::new(
        segment,
        KeyOrder::from_params(segment.params),
        member.rank,
        member.group_size,
    );
    let keys = if is_second { keys.shuffled() } else { keys };
    let preference = TiePreference::from_flags(segment.flags(), segment.len());
    lists.signal_started();
    let memory = SampledClusterPolicy::selection_memory(THREADS, <K::Ordered as Scalar>::BYTES, 0);
    let mut block = BlockGroup::<THREADS, BUCKETS>::new(&memory);
    // The sample would leave the memory idle.
    let prefetch = || {
        if thread::index() == 0 && !is_second {
            keys.prefetch(PREFETCH_BYTES);
        }
    };
    let sampled = estimate_bound(
        &mut block,
        &keys,
        segment.selected_count(),
        segment.len(),
        preference,
        lists.combined_buffer().1,
        !is_second,
        prefetch,
    );
    let (own, room) = lists.block_buffer();
    let header = find_candidates(&block, &keys, sampled.cutoff, preference, own, room);
    begin_stage!("gather");
    lists.wait_until_started();
    if member.rank > 0 {
        strided(thread::index(), header.count.min(room), THREADS)
            .for_each(|at| lists.send_to_leader(at, (own.ordered(at), own.index(at))));
    }
    lists.broadcast_header(header);
    lists.sync();
    // This completes the leader's own list.
    block::sync();
}

/// Writes all keys of a segment to the lists, one after another. All threads of the leader, if the lists have
/// room and no other block uses them.
#[inline(always)]
fn copy_all_keys_to_lists<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    lists: GatherLists<'_, K::Ordered>,
) {
    let (items, _) = lists.combined_buffer();
    GlobalKeys::<K, THREADS>::new(segment, KeyOrder::from_params(segment.params), 0, 1)
        .for_each(|ordered, index| items.set(index, ordered, index));
    lists.set_contiguous_headers(segment.len());
}
