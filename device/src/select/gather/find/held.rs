//! Writes the best of the keys that a block holds as candidates. Kernels whose blocks hold all keys of a segment together select from the
//! candidates of all blocks.

use crate::arch::shared::Shared;
use crate::arch::{Scalar, begin_stage, block, thread};
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::set::Set;
use crate::primitives::strided;
use crate::select::block::tile::{Partitioned, Tile, list_items};
use crate::select::warp::candidates::Staged;
use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::policy::{BlockMemory, SegmentLines};

/// The most candidates that have room in place of the histogram, each as a 16-bit number.
const LISTED: u32 = 2 * BlockMemory::BUCKETS;

/// Where a block writes its candidates.
pub(in crate::select) trait CandidateRow<W> {
    /// The candidates that fit.
    fn room(&self) -> u32;

    /// Waits until the row may be written.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, once.
    unsafe fn wait(&self);

    /// Writes candidate `at`: an ordered key, and the index of its key in the segment. Any thread, after [`Self::wait`].
    fn write(&self, at: u32, candidate: (W, u32));
}

/// What a block has written, the same in all its threads. Only the first [`count`](Self::count) of them have written candidates.
pub(in crate::select) struct Written<W> {
    /// The number of candidates.
    pub(in crate::select) count: u32,
    /// All keys of the block that are better than this have been written.
    pub(in crate::select) last: W,
    /// The last key equal to it that has been written, by its number in the block's lines. Greater than any if all have been written, or if
    /// the call may select any of them.
    pub(in crate::select) last_tie: u32,
}

/// Loads the keys of the block's lines, and writes candidates: the `k` best of them, which may be followed by some more.
///
/// # Safety
///
/// All threads of the block call it together with the same `k`, at least 1. The lines have keys, and fit the tile. The launch provides
/// [`BlockMemory::bytes`] of shared memory for `k` selected items.
#[inline(always)]
pub(in crate::select) unsafe fn write_best<
    K: Key,
    R,
    const ITEMS: usize,
    const GROUPS: usize,
    const THREADS: u32,
>(
    call: &KernelParams,
    segment: &Segment<'_, K>,
    lines: SegmentLines,
    row: &R,
    k: u32,
) -> Written<K::Ordered>
where
    R: CandidateRow<K::Ordered>,
{
    begin_stage!("load");
    let key_order = KeyOrder::of(call);
    let tile = &Tile::<_, ITEMS, GROUPS, THREADS, true> {
        held: segment.ordered_keys_of_lines::<ITEMS, THREADS>(lines, key_order),
        len: lines.keys,
        left: lines.keys.saturating_sub(thread::index()),
    };
    let memory = const {
        let memory = BlockMemory::alone(<K::Ordered as Scalar>::BYTES, THREADS, ITEMS as u32);
        assert!(memory.rows == ITEMS as u32);
        memory
    };
    // SAFETY: the launch provides the memory.
    let count = unsafe { Shared::<u32>::carve(memory.candidate_count(), 1) };
    let k = tile.len.min(k).min(row.room());
    let mut out = Written { count: k, last: K::Ordered::WORST, last_tie: u32::MAX };
    let items = if k < tile.len {
        if thread::index() == 0 {
            count.store(0, 0);
        }
        // SAFETY: the caller's promise, here and below: what is branched on is the same in the whole block.
        let bound = unsafe { tile.bound(k, k / 16 + 16, K::ONES.widened()) };
        out.last = bound.interval.greatest;
        let staged = tile.stage(&bound, KeyOrder::<K>::least_worst());
        // SAFETY: as above.
        unsafe { row.wait() };
        if let Some(staged) = &staged {
            // SAFETY: in place of the histogram, whose last use a barrier has followed.
            let list = unsafe { Shared::<u16>::carve(memory.histogram, row.room().min(LISTED)) };
            list_staged(staged, count, list);
            // SAFETY: as above.
            unsafe { block::sync() };
            out.count = count.load(0);
            if out.count <= list.len() {
                // SAFETY: as above. Item `i` of thread `t` is key `THREADS × i + t`, and has this place.
                let columns = unsafe { Shared::<K::Ordered>::carve(memory.selected, memory.rows * THREADS) };
                for at in strided(thread::index(), out.count, THREADS) {
                    let key = u32::from(list.load(at));
                    row.write(at, (columns.load(key), lines.index(key)));
                }
                return out;
            }
        }
        // SAFETY: as above.
        let best = unsafe { tile.best(&bound, staged, (k, call.flags)) };
        (out.last, out.last_tie) = (best.last, best.last_tie);
        best.items
    } else {
        // SAFETY: as above.
        unsafe { row.wait() };
        Partitioned { better: Set::EMPTY, within: tile.keys(), first_within: 0 }
    };
    // SAFETY: as above.
    let selected = unsafe { Shared::<u16>::carve(memory.selected, k) };
    // SAFETY: as above.
    unsafe { tile.scatter(items, selected) };
    // SAFETY: as above.
    unsafe { block::sync() };
    for at in strided(thread::index(), k, THREADS) {
        let index = lines.index(selected.load(at).into());
        row.write(at, (segment.ordered(index, key_order), index));
    }
    out.count = k;
    out
}

/// Adds this thread's staged keys to `list` as far as they fit, each as its number in the block's lines, and their number to `count`.
#[inline(always)]
fn list_staged<W: OrderedKey, const ITEMS: usize, const THREADS: u32>(
    staged: &Staged<W, ITEMS, THREADS>,
    count: Shared<u32>,
    list: Shared<u16>,
) {
    let own = staged.items.count();
    if own > 0 {
        list_items::<THREADS>(staged.items, count.fetch_add(0, own), list);
    }
}
