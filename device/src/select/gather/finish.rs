//! The leader's step: it selects the k best from the candidates of all blocks, and writes them to the output row.

use crate::arch::{Scalar, block, opaque};
use crate::group::Block;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::ties::Preference;
use crate::source::{Keys, Remaining, Source};
use crate::stages::refine::{Search, refine};
use crate::stages::scatter::scatter;
use crate::stages::select::{BucketSelect, Coverage, Outcome};
use crate::stages::sort::{ITEMS as SORTED, SortBuffer};
use cluster_topk_abi::params::Flags;
use cluster_topk_abi::policy::{RegisterTile, SegmentLines};

/// Buckets of the histograms.
pub(super) const BUCKETS: u32 = RegisterTile::BUCKETS;

/// For blocks that hold all keys of a segment in registers: whether each has room for all candidates that it wants to send, if that is `room`.
#[inline(always)]
pub(super) fn holds_candidates<K: Key>(segment: &Segment<'_, K>, blocks: u32, room: u32) -> bool {
    let (k, len) = (segment.selected(), segment.len());
    // The first block has the most keys.
    let first = SegmentLines::of(len, 0, blocks);
    first.candidates(k, len).min(first.keys) <= room
}

/// Selects from the candidates, of which there are at least k, and writes the items. If their `coverage` leaves out some of the k best, or if there are no
/// candidates, it selects from all keys instead if it `FALLS_BACK`, and otherwise returns false without writing any item.
///
/// # Safety
///
/// All `THREADS` threads of the block call it together, after the last write to the candidates, which all or none of them have, and with the same
/// kind of coverage. The launch provides the shared memory of [`RegisterTile::selection_memory`] at the front, which nobody else uses.
#[inline(always)]
pub(super) unsafe fn finish<K: Key, const THREADS: u32, const FALLS_BACK: bool>(
    segment: &Segment<'_, K>,
    mut candidates: Option<impl Source<K::Ordered>>,
    coverage: Coverage<K::Ordered>,
) -> bool {
    let call = segment.params;
    let key_order = KeyOrder::of(call);
    // Opaque, so that the compiler does not keep what follows from it in registers from the start.
    let listed = opaque(call.launch.listed);
    let memory = RegisterTile::selection_memory(THREADS, <K::Ordered as Scalar>::BYTES, listed);
    let all = Search::among_all::<K>(segment.selected());
    let mut search = all;
    if let Some(source) = &candidates {
        // SAFETY: the caller's promise, here and below: what is branched on is the same in the whole block.
        let select = unsafe { BucketSelect::<_, THREADS, BUCKETS>::carve(memory.select(), listed) };
        // SAFETY: as above.
        match unsafe { select.write_best(segment, key_order, source, coverage) } {
            Outcome::Written => return true,
            Outcome::Incomplete if FALLS_BACK => candidates = None,
            Outcome::Incomplete => return false,
            Outcome::Declined { least, greatest } => search = Search { least, greatest, ..all },
        }
    }

    let preference = Preference::of(call.flags, segment.len());
    let keys = Keys::<K, THREADS>::of(segment, key_order, 0, 1);
    let mut source = Remaining { candidates, keys: &keys };
    // SAFETY: as above.
    let mut group = unsafe { Block::<THREADS, BUCKETS>::new(&memory) };
    let cutoff = loop {
        // SAFETY: as above.
        let cutoff = unsafe { refine(&mut group, &source, preference, search) };
        // SAFETY: as above.
        if source.candidates.is_none() || unsafe { coverage.has_best(|last| last.includes(cutoff)) } {
            break cutoff;
        }
        if !FALLS_BACK {
            return false;
        }
        (source.candidates, search) = (None, all);
    };

    let sorted = if call.flags.contains(Flags::SORTED) { listed } else { 0 };
    // SAFETY: the launch provides the memory.
    let sort = unsafe { SortBuffer::<K::Ordered, THREADS, SORTED>::carve(memory.order, sorted) };
    let scratch = group.late_scratch();
    let store = |place, ordered, index| sort.set_or_write(segment, key_order, (place, ordered, index));
    // SAFETY: the caller's promise, here and below.
    unsafe { scatter::<_, _, _, THREADS>(&mut group, &source, scratch, (cutoff, preference), store) };
    if sorted > 0 {
        // SAFETY: as above.
        unsafe { block::sync() };
        // SAFETY: as above.
        unsafe { sort.write_sorted(segment, key_order, segment.selected().min(sort.capacity)) };
    }
    true
}
