//! The usual end of a selection: the splitter has few keys, and each is compared with all others.
//!
//! An *item* is a word of 64 bits: an ordered key, and behind it a [preference](crate::primitives::ties). No
//! two are equal, and the least is the best.

use super::chunk::{self, Compared};
use super::code::ordered;
use super::row::Row;
use super::splitter::Splitter;
use crate::arch::compare::{count_if_less, highest_bit};
use crate::arch::{begin_stage, block, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use crate::primitives::ties::Preference;
use cluster_topk_abi::params::Flags;
use cluster_topk_abi::policy::PrefillMemory;

const CHUNK: u32 = PrefillMemory::CHUNK;
const AT_ONCE: u32 = PrefillMemory::ITEMS_AT_ONCE;

/// Fills the bitmap with the keys that are better than the splitter, and with the best of its own.
///
/// # Safety
///
/// All threads of the block call it together, with the splitter of the last pass, which is not crowded.
#[inline(always)]
pub(super) unsafe fn mark_best<K: Key, const THREADS: u32>(row: &Row<K, THREADS>, splitter: Splitter) {
    collect(row, splitter);
    block::sync();
    make_items(row, splitter);
    block::sync();
    mark_winners(row, splitter);
    block::sync();
}

/// Marks the better keys, and leaves the positions of the splitter's in the place of their items.
#[inline(always)]
fn collect<K: Key, const THREADS: u32>(row: &Row<K, THREADS>, splitter: Splitter) {
    begin_stage!("compare");
    let memory = row.memory();
    for chunk in strided(thread::index(), row.chunks(), THREADS) {
        let Compared { better, mut within } = chunk::compare(row, chunk, splitter.code);
        memory.bitmap.store(chunk, better);
        if within == 0 {
            continue;
        }
        let mut place = memory.collected.fetch_add(0, within.count_ones());
        while within != 0 {
            let bit = highest_bit(within);
            memory.items.cast::<u32>().store(2 * place, CHUNK * chunk + bit);
            within ^= 1u32.unbounded_shl(bit);
            place += 1;
        }
    }
}

/// Loads the keys at these positions, all at once. The padding behind their items is worse than any.
#[inline(always)]
fn make_items<K: Key, const THREADS: u32>(row: &Row<K, THREADS>, splitter: Splitter) {
    begin_stage!("rank");
    let items = row.memory().items;
    for place in strided(thread::index(), splitter.count + AT_ONCE - 1, THREADS) {
        let mut item = u64::MAX;
        if place < splitter.count {
            let position = items.cast::<u32>().load(2 * place);
            let key = ordered::<K>(&row.params().order, row.load(position));
            item = u64::from(key) << 32 | u64::from(position ^ preference_mask(row));
        }
        items.store(place, item);
    }
}

#[inline(always)]
fn mark_winners<K: Key, const THREADS: u32>(row: &Row<K, THREADS>, splitter: Splitter) {
    let memory = row.memory();
    for place in strided(thread::index(), splitter.count, THREADS) {
        let own = memory.items.load(place);
        let mut ahead = 0;
        for first in strided(0, splitter.count, AT_ONCE) {
            for half in 0..AT_ONCE / 2 {
                let pair = memory.items.load16(first + 2 * half);
                ahead = count_if_less(ahead, pair.get(0), own);
                ahead = count_if_less(ahead, pair.get(1), own);
            }
        }
        if ahead < splitter.wanted {
            let position = own as u32 ^ preference_mask(row);
            memory.bitmap.add(position / CHUNK, 1 << (position % CHUNK));
        }
    }
}

/// What turns a position into a preference, and back.
#[inline(always)]
fn preference_mask<K: Key, const THREADS: u32>(row: &Row<K, THREADS>) -> u32 {
    Preference::mask(row.params().call.flags.contains(Flags::PREFER_LARGER_INDEX))
}
