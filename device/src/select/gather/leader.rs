//! The last step of the cluster version of gather, in which the leader, the block of rank 0, selects the k
//! best of all blocks' candidates and writes them to the output row.

use crate::arch::{Scalar, block, opaque};
use crate::group::BlockGroup;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::ties::TiePreference;
use crate::source::{CandidatesOrKeys, GlobalKeys, ItemSource};
use crate::stages::cutoff::Cutoff;
use crate::stages::refine::{KthSearch, refine};
use crate::stages::scatter::scatter;
use crate::stages::select::{BucketSelect, BucketSelectOutcome};
use crate::stages::sort::{SORT_ITEMS_PER_THREAD, SortBuffer};
use cluster_topk_abi::params::Flags;
use cluster_topk_abi::policy::{GridMemory, GridPolicy, SampledClusterPolicy};

/// The number of buckets in each histogram of the cluster kernel.
pub(super) const BUCKETS: u32 = SampledClusterPolicy::BUCKETS;

/// Selects the k best of the `candidates`, which must include the segment's k best items, and writes them to
/// the output row. If `candidates` is `None`, it selects from all keys of the segment instead.
///
/// # Safety
///
/// All `THREADS` threads of the block must call this function together, after a barrier that follows the last
/// write to the candidates. Either all threads or none must pass `None`. The launch must provide
/// [`SampledClusterPolicy::selection_memory`] at the start of shared memory, and nothing else may use it. The
/// number of selected items must be from 1 to `params.launch.list_capacity`.
#[inline(always)]
pub(super) unsafe fn select_and_write<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    candidates: Option<impl ItemSource<K::Ordered>>,
) {
    let params = segment.params;
    let key_order = KeyOrder::from_params(params);
    // `opaque` stops the compiler from computing the memory layout at the start of the kernel and keeping it
    // in registers.
    let max_selected = opaque(params.launch.list_capacity);
    let memory = SampledClusterPolicy::selection_memory(THREADS, <K::Ordered as Scalar>::BYTES, max_selected);
    let mut search = KthSearch::over_full_range::<K>(segment.selected_count());
    // First try to select with a single histogram. If a bucket is too full, that attempt writes nothing and
    // returns `Declined`, with the range of the candidates' keys.
    if let Some(source) = &candidates {
        // SAFETY: the launch provides this memory, laid out for `max_selected` items.
        let select =
            unsafe { BucketSelect::<_, THREADS, BUCKETS>::carve(memory.select_memory(), max_selected) };
        let BucketSelectOutcome::Declined { min_key, max_key } =
            select.write_best(segment, key_order, source)
        else {
            return;
        };
        search = KthSearch { min_key, max_key, ..search };
    }

    // Fall back to radix passes, in which `refine` finds the cutoff, a threshold on key and index that
    // exactly the k best items pass. The leader works alone, so it reads the keys as rank 0 of a group of 1.
    let keys = GlobalKeys::<K, THREADS>::new(segment, key_order, 0, 1);
    let source = CandidatesOrKeys { candidates, keys: &keys };
    let mut group = BlockGroup::<THREADS, BUCKETS>::new(&memory);
    let cutoff = refine(&mut group, &source, TiePreference::from_flags(params.flags, segment.len()), search);
    write_within_cutoff::<K, THREADS>(segment, &source, cutoff);
}

/// Writes the items that pass `cutoff` to the output row, after sorting them if the call asks for sorted
/// output. Exactly the k best items must pass `cutoff`.
///
/// # Safety
///
/// The conditions of [`select_and_write`] apply.
#[inline(always)]
unsafe fn write_within_cutoff<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    source: &impl ItemSource<K::Ordered>,
    cutoff: Cutoff<K::Ordered>,
) {
    let (key_order, max_selected) =
        (KeyOrder::from_params(segment.params), opaque(segment.params.launch.list_capacity));
    // This is the layout that `SampledClusterPolicy::selection_memory` returns. Its capacity for candidates
    // is 0, because the candidates are in the cluster's lists.
    let memory = GridMemory::new(
        GridPolicy { threads: THREADS, buckets: BUCKETS },
        <K::Ordered as Scalar>::BYTES,
        0,
        max_selected,
    );
    // With a capacity of 0, `sort.set_or_write` writes each item straight to the output row.
    let sort_capacity = if segment.flags().contains(Flags::SORTED) { max_selected } else { 0 };
    let mut group = BlockGroup::<THREADS, BUCKETS>::new(&memory);
    let sort =
        SortBuffer::<K::Ordered, THREADS, SORT_ITEMS_PER_THREAD>::carve(memory.list_or_sort, sort_capacity);
    // `rematerialized_scratch` is the block's scratch memory for the scatter's prefix sum. It hides the
    // address from the compiler, which would otherwise compute it early and keep it in a register.
    let (scratch, preference) =
        (group.rematerialized_scratch(), TiePreference::from_flags(segment.flags(), segment.len()));
    let store = |offset, ordered, index| sort.set_or_write(segment, key_order, offset, ordered, index);
    scatter::<_, _, _, THREADS>(&mut group, source, scratch, cutoff, preference, store);
    if sort_capacity > 0 {
        block::sync();
        sort.write_sorted(segment, key_order, segment.selected_count().min(sort.capacity));
    }
}
