//! Selects the k best keys of a segment from the candidates of several blocks: the last step of the kernels that read the keys once.
//!
//! A block sends more candidates than it is likely to have of the k best, but not k. So a key that is no candidate can be one of the k best. That
//! is found out, and then all keys are selected from instead, which takes longer.

use super::find::held::Written;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, block, opaque};
use crate::group::Grid;
use crate::primitives::block_scan_scratch;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::source::{Keys, Remaining, Source};
use crate::stages::cutoff::{Cutoff, Preference};
use crate::stages::refine::{Search, refine};
use crate::stages::scatter::scatter;
use crate::stages::select::{BucketSelect, Coverage, Outcome};
use crate::stages::sort::{ITEMS as SORTED, SortBuffer};
use cluster_topk_abi::params::{Flags, KernelParams};
use cluster_topk_abi::policy::{ClusterLists, RegisterTile, SegmentLines};

/// Buckets of the histograms.
pub(super) const BUCKETS: u32 = RegisterTile::BUCKETS;

/// Words of a [`Header`] in memory.
pub(super) const HEADER_WORDS: u32 = ClusterLists::HEADER_WORDS;

/// What a block says of its candidates.
#[derive(Clone, Copy)]
pub(super) struct Header<W> {
    /// All items of the block within this are candidates.
    pub(super) last: Cutoff<W>,
    /// How many it has found, which may be more than its row holds.
    pub(super) count: u32,
}

impl<W: OrderedKey> Header<W> {
    /// What a block says that has written its best keys, of a segment of `len`.
    #[inline(always)]
    pub(super) fn of(written: &Written<W>, lines: SegmentLines, flags: Flags, len: u32) -> Self {
        let preference = match written.last_tie {
            u32::MAX => u32::MAX,
            key => Preference::of(flags, len).of_index(lines.index(key)),
        };
        Self { last: Cutoff { ordered: written.last, preference }, count: written.count }
    }

    /// The header as words of memory.
    #[inline(always)]
    pub(super) fn words(self) -> [u64; HEADER_WORDS as usize] {
        [self.last.ordered.widen(), u64::from(self.last.preference) << 32 | u64::from(self.count)]
    }

    /// The inverse of [`words`](Self::words).
    #[inline(always)]
    pub(super) fn of_words([ordered, rest]: [u64; HEADER_WORDS as usize]) -> Self {
        Self {
            last: Cutoff { ordered: W::truncate(ordered), preference: (rest >> 32) as u32 },
            count: rest as u32,
        }
    }
}

/// For blocks that hold all keys of a segment in registers: whether each has room for all candidates that it wants to send, if that is `room`.
#[inline(always)]
pub(super) fn holds_candidates<K: Key>(segment: &Segment<'_, K>, blocks: u32, room: u32) -> bool {
    let (k, len) = (segment.selected(), segment.len());
    // The first block has the most keys.
    let first = SegmentLines::of(len, 0, blocks);
    first.candidates(k, len).min(first.keys) <= room
}

/// [`select_candidates`] for blocks that hold all keys of a segment in registers: thread `t` has the header of block `t`, if there is such a block
/// with keys. Unless the candidates `are_complete`, the blocks may have left out some that they wanted to send.
///
/// # Safety
///
/// As for [`select_candidates`].
#[inline(always)]
pub(super) unsafe fn select_best_of_blocks<K: Key, S, const THREADS: u32>(
    call: &KernelParams,
    segment: &Segment<'_, K>,
    header: Option<Header<K::Ordered>>,
    candidates: S,
    are_complete: bool,
) where
    S: Source<K::Ordered>,
{
    let coverage = Coverage::Within(header.map_or(Cutoff::ALL, |header| header.last));
    // SAFETY: the caller's promise.
    unsafe {
        select_candidates::<K, _, THREADS>(call, segment, are_complete.then_some(candidates), coverage)
    };
}

/// Selects from the candidates, and writes the items to the segment's output row.
///
/// There are at least k candidates. If their `coverage` leaves out some of the k best items, or if there are no candidates, all keys are selected from
/// instead.
///
/// # Safety
///
/// All `THREADS` threads of the block call it together, after the last write to the candidates, which all or none of them have, and with the same
/// kind of coverage. The launch provides the shared memory of [`RegisterTile::selection_memory`] at the front, which nobody else uses.
#[inline(always)]
pub(super) unsafe fn select_candidates<K: Key, S, const THREADS: u32>(
    call: &KernelParams,
    segment: &Segment<'_, K>,
    candidates: Option<S>,
    coverage: Coverage<K::Ordered>,
) where
    S: Source<K::Ordered>,
{
    // SAFETY: the caller's promise.
    unsafe { select::<K, S, THREADS, true>(call, segment, candidates, coverage) };
}

/// [`select_candidates`] that returns false, without writing any item, instead of selecting from all keys.
///
/// # Safety
///
/// As for [`select_candidates`].
#[inline(always)]
pub(super) unsafe fn select_if_complete<K: Key, S, const THREADS: u32>(
    call: &KernelParams,
    segment: &Segment<'_, K>,
    candidates: S,
    coverage: Coverage<K::Ordered>,
) -> bool
where
    S: Source<K::Ordered>,
{
    // SAFETY: the caller's promise.
    unsafe { select::<K, S, THREADS, false>(call, segment, Some(candidates), coverage) }
}

/// [`select_candidates`] if it `FALLS_BACK` on all keys, otherwise [`select_if_complete`].
///
/// # Safety
///
/// As for these.
#[inline(always)]
unsafe fn select<K: Key, S, const THREADS: u32, const FALLS_BACK: bool>(
    call: &KernelParams,
    segment: &Segment<'_, K>,
    mut candidates: Option<S>,
    coverage: Coverage<K::Ordered>,
) -> bool
where
    S: Source<K::Ordered>,
{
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
    // SAFETY: as above; a group of one block does not use the exchange.
    let mut group = unsafe { Grid::<THREADS, BUCKETS>::new(0, 1, 0, &memory) };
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
    // SAFETY: the launch provides the memory, here and below.
    let sort = unsafe { SortBuffer::<K::Ordered, THREADS, SORTED>::carve(memory.order, sorted) };
    // SAFETY: as above.
    let scratch = unsafe { Shared::carve(memory.scratch, const { block_scan_scratch(THREADS) }) };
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
