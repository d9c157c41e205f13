//! The leader's step: it selects the k best from the candidates of all blocks, and writes them to the output
//! row.

use crate::arch::{Scalar, block, opaque};
use crate::group::Block;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::ties::Preference;
use crate::source::{Keys, Remaining, Source};
use crate::stages::cutoff::Cutoff;
use crate::stages::refine::{Search, refine};
use crate::stages::scatter::scatter;
use crate::stages::select::{BucketSelect, Outcome};
use crate::stages::sort::{ITEMS as SORTED, SortBuffer};
use cluster_topk_abi::params::Flags;
use cluster_topk_abi::policy::{ClusterFilter, GridMemory, GridPolicy};

/// Buckets of the histograms.
pub(super) const BUCKETS: u32 = ClusterFilter::BUCKETS;

/// Selects from the candidates, which include the k best, and writes the items. If there are none, it selects
/// from all keys instead.
///
/// # Safety
///
/// All `THREADS` threads of the block call it together, after the last write to the candidates, which all or
/// none of them have. The launch provides the shared memory of [`ClusterFilter::selection_memory`] at the
/// front, which nobody else uses.
#[inline(always)]
pub(super) unsafe fn finish<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    candidates: Option<impl Source<K::Ordered>>,
) {
    let call = segment.params;
    let key_order = KeyOrder::of(call);
    // Opaque, so that the compiler does not keep what follows from it in registers from the start.
    let listed = opaque(call.launch.listed);
    let memory = ClusterFilter::selection_memory(THREADS, <K::Ordered as Scalar>::BYTES, listed);
    let mut search = Search::among_all::<K>(segment.selected());
    if let Some(source) = &candidates {
        // SAFETY: what is branched on is the same in the whole block.
        let select = unsafe { BucketSelect::<_, THREADS, BUCKETS>::carve(memory.select(), listed) };
        let Outcome::Declined { least, greatest } = select.write_best(segment, key_order, source) else {
            return;
        };
        search = Search { least, greatest, ..search };
    }

    let keys = Keys::<K, THREADS>::of(segment, key_order, 0, 1);
    let source = Remaining { candidates, keys: &keys };
    let mut group = Block::<THREADS, BUCKETS>::new(&memory);
    let bound = refine(&mut group, &source, Preference::of(call.flags, segment.len()), search);
    write_within::<K, THREADS>(segment, &source, bound);
}

/// Writes the items within `cutoff`, which are the k best, to the output row.
///
/// # Safety
///
/// As for [`finish`].
#[inline(always)]
unsafe fn write_within<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    source: &impl Source<K::Ordered>,
    cutoff: Cutoff<K::Ordered>,
) {
    let (key_order, listed) = (KeyOrder::of(segment.params), opaque(segment.params.launch.listed));
    let memory = GridMemory::of(
        GridPolicy { threads: THREADS, buckets: BUCKETS },
        <K::Ordered as Scalar>::BYTES,
        0,
        listed,
    );
    let sorted = if segment.flags().contains(Flags::SORTED) { listed } else { 0 };
    let mut group = Block::<THREADS, BUCKETS>::new(&memory);
    let sort = SortBuffer::<K::Ordered, THREADS, SORTED>::carve(memory.order, sorted);
    let (scratch, preference) = (group.late_scratch(), Preference::of(segment.flags(), segment.len()));
    let store = |place, ordered, index| sort.set_or_write(segment, key_order, place, ordered, index);
    scatter::<_, _, _, THREADS>(&mut group, source, scratch, cutoff, preference, store);
    if sorted > 0 {
        block::sync();
        sort.write_sorted(segment, key_order, segment.selected().min(sort.capacity));
    }
}
