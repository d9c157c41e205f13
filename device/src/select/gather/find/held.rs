//! Candidates among keys that the block holds in registers. It takes [lines](SegmentLines) from everywhere in
//! the segment, and bounds the best of their keys by delegates, as [`block`](crate::select::block) does.

use crate::arch::shared::Shared;
use crate::arch::{Scalar, begin_stage, block, thread};
use crate::group::Block;
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::set::Set;
use crate::primitives::strided;
use crate::primitives::ties::Preference;
use crate::select::block::tile::{Partitioned, Tile, list_items};
use crate::select::gather::deliver::{Deliver, Header};
use crate::select::warp::candidates::Staged;
use crate::source::Source;
use crate::stages::cutoff::Cutoff;
use crate::stages::refine::{Search, refine};
use crate::stages::scatter::scatter;
use cluster_topk_abi::policy::{BlockMemory, SegmentLines};

/// The most candidates that have room in place of the histogram, each as a 16-bit number.
const LISTED: u32 = 2 * BlockMemory::BUCKETS;

/// Those of them that a thread takes if they are too many to send.
const HELD: usize = 4;

/// Loads the keys of the block's lines, and writes the `k` best of them to its list, perhaps with some more.
/// Returns the header.
///
/// # Safety
///
/// All threads of the block call it together with the same `k`, at least 1. The lines have keys, and fit the
/// tile. The launch provides [`BlockMemory::bytes`] of shared memory for `k` selected items.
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
        // SAFETY: what is branched on is the same in the whole block.
        let bound = unsafe { tile.bound(k, k / 16 + 16, K::ONES.widened()) };
        out.last.ordered = bound.interval.greatest;
        let staged = tile.stage(&bound, KeyOrder::<K>::least_worst());
        own.wait();
        if let Some(staged) = &staged {
            // SAFETY: in place of the histogram, whose last use a barrier has followed.
            let list = unsafe {
                Shared::<u16>::carve(memory.histogram, LISTED.min(const { HELD as u32 * THREADS }))
            };
            list_staged(staged, count, list);
            block::sync();
            out.count = count.load(0);
            // SAFETY: item `i` of thread `t` is key `THREADS × i + t`, and has this place.
            let columns = unsafe { Shared::<K::Ordered>::carve(memory.selected, memory.rows * THREADS) };
            let listed = |at| {
                let key = u32::from(list.load(at));
                (columns.load(key), lines.index(key))
            };
            if out.count <= own.room().min(list.len()) {
                strided(thread::index(), out.count, THREADS).for_each(|at| own.write(at, listed(at)));
                return out;
            }
            if out.count <= list.len() {
                let dealt = Dealt::<_, THREADS>::of(out.count, listed);
                let KeyInterval { least, greatest, .. } = bound.interval;
                let search = Search { k, least, greatest, slack: own.room() - k, has_better: false };
                return dealt.send(memory, search, Preference::of(segment.flags(), segment.len()), own);
            }
        }
        let best = tile.best(&bound, staged, k, segment.flags());
        out.last.ordered = best.last;
        if best.last_tie != u32::MAX {
            out.last.preference =
                Preference::of(segment.flags(), segment.len()).of_index(lines.index(best.last_tie));
        }
        best.items
    } else {
        own.wait();
        Partitioned { better: Set::EMPTY, within: tile.keys(), first_within: 0 }
    };
    let selected = Shared::<u16>::carve(memory.selected, k);
    tile.scatter(items, selected);
    block::sync();
    for at in strided(thread::index(), k, THREADS) {
        let index = lines.index(selected.load(at).into());
        own.write(at, (segment.ordered(index, key_order), index));
    }
    out.count = k;
    out
}

/// Adds this thread's staged keys to `list` as far as they fit, each as its number in the block's lines, and
/// their number to `count`.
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

/// The keys within a bound, dealt out evenly. If the best keys have a period, few threads hold them all, and
/// their delegates give a loose bound.
struct Dealt<W, const THREADS: u32> {
    items: [(W, u32); HELD],
    count: u32,
}

impl<W: OrderedKey, const THREADS: u32> Dealt<W, THREADS> {
    /// This thread's part of `count` items, at least one.
    #[inline(always)]
    fn of(count: u32, item: impl Fn(u32) -> (W, u32)) -> Self {
        Self {
            items: core::array::from_fn(|nth| item((nth as u32 * THREADS + thread::index()).min(count - 1))),
            count,
        }
    }

    /// Writes the best items to the block's list, as many as `search` says. Returns the header.
    ///
    /// # Safety
    ///
    /// As for [`find`]. Nobody else uses the histogram and the scratch of `memory` once all threads are here.
    #[inline(always)]
    unsafe fn send(
        &self,
        memory: BlockMemory,
        search: Search<W>,
        preference: Preference,
        own: &impl Deliver<W>,
    ) -> Header<W> {
        let mut block = Block::<THREADS, { BlockMemory::BUCKETS }>::at(memory.scratch, memory.histogram);
        block::sync();
        let last = refine(&mut block, self, preference, search);
        let (scratch, write) = (block.late_scratch(), |at, ordered, index| own.write(at, (ordered, index)));
        // SAFETY: the items are in registers, so no more are within the cutoff than were counted.
        let count =
            unsafe { scatter::<_, _, _, THREADS>(&mut block, self, scratch, last, preference, write) };
        own.written_by_any();
        Header { last, count }
    }
}

impl<W: OrderedKey, const THREADS: u32> Source<W> for Dealt<W, THREADS> {
    #[inline(always)]
    fn each(&self, mut each: impl FnMut(W, u32)) {
        for (nth, (ordered, index)) in self.items.iter().enumerate() {
            if nth as u32 * THREADS + thread::index() >= self.count {
                break;
            }
            each(*ordered, *index);
        }
    }
}
