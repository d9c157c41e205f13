//! The leader's step: it selects the k best from the candidates of all blocks, and writes them to the output
//! row.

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
use crate::stages::sort::{SORT_ITEMS_PER_THREAD as SORTED, SortBuffer};
use cluster_topk_abi::params::Flags;
use cluster_topk_abi::policy::{GridMemory, GridPolicy, SampledClusterPolicy};

/// Buckets of the histograms.
pub(super) const BUCKETS: u32 = SampledClusterPolicy::BUCKETS;

/// Selects from the candidates, which include the k best, and writes the items. If there are none, it selects
/// from all keys instead.
///
/// # Safety
///
/// All `THREADS` threads of the block call it together, after the last write to the candidates, which all or
/// none of them have. The launch provides the shared memory of [`SampledClusterPolicy::selection_memory`] at the
/// front, which nobody else uses.
#[inline(always)]
pub(super) unsafe fn select_and_write<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    candidates: Option<impl ItemSource<K::Ordered>>,
) {
    let call = segment.params;
    let key_order = KeyOrder::from_params(call);
    // Opaque, so that the compiler does not keep what follows from it in registers from the start.
    let listed = opaque(call.launch.list_capacity);
    let memory = SampledClusterPolicy::selection_memory(THREADS, <K::Ordered as Scalar>::BYTES, listed);
    let mut search = KthSearch::over_full_range::<K>(segment.selected_count());
    if let Some(source) = &candidates {
        // SAFETY: what is branched on is the same in the whole block.
        let select = unsafe { BucketSelect::<_, THREADS, BUCKETS>::carve(memory.select_memory(), listed) };
        let BucketSelectOutcome::Declined { min_key, max_key } =
            select.write_best(segment, key_order, source)
        else {
            return;
        };
        search = KthSearch { min_key, max_key, ..search };
    }

    let keys = GlobalKeys::<K, THREADS>::new(segment, key_order, 0, 1);
    let source = CandidatesOrKeys { candidates, keys: &keys };
    let mut group = BlockGroup::<THREADS, BUCKETS>::new(&memory);
    let bound = refine(&mut group, &source, TiePreference::from_flags(call.flags, segment.len()), search);
    write_within_cutoff::<K, THREADS>(segment, &source, bound);
}

/// Writes the items within `cutoff`, which are the k best, to the output row.
///
/// # Safety
///
/// As for [`select_and_write`].
#[inline(always)]
unsafe fn write_within_cutoff<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    source: &impl ItemSource<K::Ordered>,
    cutoff: Cutoff<K::Ordered>,
) {
    let (key_order, listed) =
        (KeyOrder::from_params(segment.params), opaque(segment.params.launch.list_capacity));
    let memory = GridMemory::new(
        GridPolicy { threads: THREADS, buckets: BUCKETS },
        <K::Ordered as Scalar>::BYTES,
        0,
        listed,
    );
    let sorted = if segment.flags().contains(Flags::SORTED) { listed } else { 0 };
    let mut group = BlockGroup::<THREADS, BUCKETS>::new(&memory);
    let sort = SortBuffer::<K::Ordered, THREADS, SORTED>::carve(memory.list_or_sort, sorted);
    let (scratch, preference) =
        (group.rematerialized_scratch(), TiePreference::from_flags(segment.flags(), segment.len()));
    let store = |place, ordered, index| sort.set_or_write(segment, key_order, place, ordered, index);
    scatter::<_, _, _, THREADS>(&mut group, source, scratch, cutoff, preference, store);
    if sorted > 0 {
        block::sync();
        sort.write_sorted(segment, key_order, segment.selected_count().min(sort.capacity));
    }
}
