//! The cluster version of gather. It estimates a bound on the k-th key from a sample, and collects the
//! candidates in the shared memory of the *leader*, the block of rank 0. The leader then selects from them
//! and writes the output row.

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

/// If a segment has at most this many times `THREADS` keys, and they fit in the leader's lists, the leader
/// selects from it alone. For longer segments the whole cluster is faster.
const SINGLE_BLOCK_MAX_KEYS_PER_THREAD: u32 = 4;
/// The number of bytes that each block prefetches into the L2 cache while it takes the sample. It is roughly
/// what the device memory can deliver in that time.
const PREFETCH_BYTES: u32 = 64 << 10;

/// The cluster kernel's entry point. Each cluster selects from the segment whose index equals its cluster
/// index.
///
/// # Safety
///
/// * The kernel must be launched with one cluster per segment, and with `THREADS` threads per block. The
///   cluster width and `THREADS` must be powers of two, and `THREADS` must be at least 32.
/// * The launch must provide the shared memory that
///   [`ClusterLists::for_policy`](cluster_topk_abi::policy::ClusterLists::for_policy) lays out and that
///   `params.launch` describes, with space for k selected items and for at least `THREADS` candidates in
///   total.
/// * `params` must describe live device memory.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32>(params: &KernelParams) {
    let member = GatherMember::for_cluster();
    // SAFETY: `params` describes live memory. The macro's early returns are uniform across the cluster.
    let segment = unsafe {
        segment_or_return!(member, params, /* fills_padding */ true)
    };
    let lists = GatherLists::new(&params.launch, member);
    // The whole cluster works on the segment, unless it is short and fits in the leader's lists.
    // `combined_buffer().1` is their total capacity.
    if segment.len() > lists.combined_buffer().1.min(const { SINGLE_BLOCK_MAX_KEYS_PER_THREAD * THREADS }) {
        gather::<K, THREADS>(&segment, member, lists, /* is_retry */ false);
        // Recompute the segment, because keeping it would occupy registers that the previous steps need.
        // `opaque` stops the compiler from reusing the earlier value.
        let segment = Segment::<K>::new(params, opaque(member.segment_index).into());
        if !lists_are_complete(&segment, member, lists) {
            // Every block must have read the headers before the retry overwrites them.
            cluster::sync();
            gather::<K, THREADS>(&segment, member, lists, /* is_retry */ true);
        }
    } else if member.rank == 0 {
        copy_all::<K, THREADS>(&segment, lists);
        block::sync();
    }
    if member.rank > 0 {
        return;
    }
    let segment = Segment::<K>::new(params, opaque(member.segment_index).into());
    let candidates = lists_are_complete(&segment, member, lists)
        .then(|| lists.thread_candidates::<THREADS>(member.group_size));
    // The lists are *complete* if none has overflowed and they hold at least k candidates in total. Complete
    // lists include the k best items, because the filter never drops an item that is better than one that it
    // keeps. If the lists are incomplete even after the retry, the leader selects from all keys.
    // SAFETY: all threads of the leader are here, and a barrier has followed the last write to the lists.
    unsafe { select_and_write::<K, THREADS>(&segment, candidates) };
}

/// Returns whether no list has overflowed, and the lists together hold at least k candidates. This block must
/// have the headers of all lists, from [`gather`] or [`copy_all`].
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

/// Finds this block's candidates, sends them to the leader, and waits for the other blocks to do the same.
/// Afterwards every block has the headers of all lists.
///
/// A retry samples single 16-byte vectors instead of longer runs of keys, and shuffles how the keys are
/// interleaved among the blocks. That is slower, but it also works if the best keys are adjacent or recur
/// periodically.
///
/// # Safety
///
/// The conditions of [`run`] apply, and all threads of the cluster must call this function together.
#[inline(always)]
unsafe fn gather<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    member: GatherMember,
    lists: GatherLists<'_, K::Ordered>,
    is_retry: bool,
) {
    let keys = GlobalKeys::<K, THREADS>::new(
        segment,
        KeyOrder::from_params(segment.params),
        member.rank,
        member.group_size,
    );
    let keys = if is_retry { keys.shuffled() } else { keys };
    let preference = TiePreference::from_flags(segment.flags(), segment.len());
    lists.signal_started();
    // The last argument is the number of selected items to make space for. This step needs no such space.
    let memory = SampledClusterPolicy::selection_memory(THREADS, <K::Ordered as Scalar>::BYTES, 0);
    let mut block = BlockGroup::<THREADS, BUCKETS>::new(&memory);
    // Taking the sample uses little memory bandwidth, so prefetch keys for the filter in the meantime.
    let prefetch = || {
        if thread::index() == 0 && !is_retry {
            keys.prefetch(PREFETCH_BYTES);
        }
    };
    let estimate = estimate_bound(
        &mut block,
        &keys,
        segment.selected_count(),
        segment.len(),
        preference,
        /* capacity */ lists.combined_buffer().1,
        /* samples_runs */ !is_retry,
        prefetch,
    );
    let (block_list, capacity) = lists.block_buffer();
    let header = find_candidates(&block, &keys, estimate.cutoff, preference, block_list, capacity);
    begin_stage!("gather");
    lists.wait_until_started();
    if member.rank > 0 {
        strided(thread::index(), header.count.min(capacity), THREADS)
            .for_each(|slot| lists.send_to_leader(slot, (block_list.ordered(slot), block_list.index(slot))));
    }
    lists.broadcast_header(header);
    lists.sync();
    // The leader has written its own list without a fence, so a block barrier must make that list visible to
    // all of the leader's threads.
    block::sync();
}

/// Copies all keys of a short segment to the leader's lists, which it fills contiguously. All threads of the
/// leader must call this function. The keys must fit in the lists, and no other block may be using them.
#[inline(always)]
fn copy_all<K: Key, const THREADS: u32>(segment: &Segment<'_, K>, lists: GatherLists<'_, K::Ordered>) {
    let (items, _) = lists.combined_buffer();
    // As rank 0 of a group of 1, this block reads all keys.
    GlobalKeys::<K, THREADS>::new(segment, KeyOrder::from_params(segment.params), 0, 1)
        .for_each(|ordered, index| items.set(index, ordered, index));
    lists.set_contiguous_headers(segment.len());
}
