//! Candidates among keys that the block holds in registers. It takes [lines](SegmentLines) from everywhere in the segment, and bounds the best of
//! their keys by delegates, as [`block`](crate::select::block) does.

use crate::arch::shared::Shared;
use crate::arch::{Scalar, begin_stage, block, thread};
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::set::Set;
use crate::primitives::strided;
use crate::primitives::ties::Preference;
use crate::select::block::tile::{Partitioned, Tile, list_items};
use crate::select::gather::deliver::{Deliver, Header};
use crate::select::warp::candidates::Staged;
use crate::stages::cutoff::Cutoff;
use cluster_topk_abi::policy::{BlockMemory, SegmentLines};

/// The most candidates that have room in place of the histogram, each as a 16-bit number.
const LISTED: u32 = 2 * BlockMemory::BUCKETS;

/// Loads the keys of the block's lines, and writes the `k` best of them to its list, perhaps with some more. Returns the header.
///
/// # Safety
///
/// All threads of the block call it together with the same `k`, at least 1. The lines have keys, and fit the tile. The launch provides
/// [`BlockMemory::bytes`] of shared memory for `k` selected items.
#[inline(always)]
pub(in super::super) unsafe fn find<K: Key, const ITEMS: usize, const GROUPS: usize, const THREADS: u32>(
    segment: &Segment<'_, K>,
    lines: SegmentLines,
    own: &impl Deliver<K::Ordered>,
    k: u32,
) -> Header<K::Ordered> {
    begin_stage!("load");
    let key_order = KeyOrder::of(segment.params);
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
    let k = tile.len.min(k).min(own.room());
    let mut out = Header { count: k, last: Cutoff::ALL };
    let items = if k < tile.len {
        if thread::index() == 0 {
            count.store(0, 0);
        }
        // SAFETY: the caller's promise, here and below: what is branched on is the same in the whole block.
        let bound = unsafe { tile.bound(k, k / 16 + 16, K::ONES.widened()) };
        out.last.ordered = bound.interval.greatest;
        let staged = tile.stage(&bound, KeyOrder::<K>::least_worst());
        // SAFETY: as above.
        unsafe { own.wait() };
        if let Some(staged) = &staged {
            // SAFETY: in place of the histogram, whose last use a barrier has followed.
            let list = unsafe { Shared::<u16>::carve(memory.histogram, own.room().min(LISTED)) };
            list_staged(staged, count, list);
            // SAFETY: as above.
            unsafe { block::sync() };
            out.count = count.load(0);
            if out.count <= list.len() {
                // SAFETY: as above. Item `i` of thread `t` is key `THREADS × i + t`, and has this place.
                let columns = unsafe { Shared::<K::Ordered>::carve(memory.selected, memory.rows * THREADS) };
                for at in strided(thread::index(), out.count, THREADS) {
                    let key = u32::from(list.load(at));
                    own.write(at, (columns.load(key), lines.index(key)));
                }
                return out;
            }
        }
        // SAFETY: as above.
        let best = unsafe { tile.best(&bound, staged, (k, segment.flags())) };
        out.last.ordered = best.last;
        if best.last_tie != u32::MAX {
            out.last.preference =
                Preference::of(segment.flags(), segment.len()).of_index(lines.index(best.last_tie));
        }
        best.items
    } else {
        // SAFETY: as above.
        unsafe { own.wait() };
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
        own.write(at, (segment.ordered(index, key_order), index));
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
