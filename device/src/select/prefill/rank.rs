//! The usual end of a selection: the splitter has few keys, and each is compared with all others.
//!
//! An *item* is a word of 64 bits: an ordered key, and behind it a [preference](crate::primitives::ties). No
//! two are equal, and the least is the best.

use super::chunk::{self, ChunkMasks};
use super::code::to_ordered_key;
use super::row::PrefillRow;
use super::splitter::PrefillSplitter;
use crate::arch::compare::{count_if_less, highest_bit};
use crate::arch::{begin_stage, block, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use crate::primitives::ties::TiePreference;
use cluster_topk_abi::params::Flags;
use cluster_topk_abi::policy::PrefillMemory;

const CHUNK_KEYS: u32 = PrefillMemory::KEYS_PER_CHUNK;
const ITEMS_PER_STEP: u32 = PrefillMemory::ITEMS_PER_COMPARE_STEP;

/// Fills the bitmap with the keys that are better than the splitter, and with the best of its own.
///
/// # Safety
///
/// All threads of the block call it together, with the splitter of the last pass, which is not crowded.
#[inline(always)]
pub(super) unsafe fn select_by_ranking<K: Key, const THREADS: u32>(
    row: &PrefillRow<K, THREADS>,
    splitter: PrefillSplitter,
) {
    collect_splitter_positions(row, splitter);
    block::sync();
    load_splitter_items(row, splitter);
    block::sync();
    flag_best_items(row, splitter);
    block::sync();
}

/// Marks the better keys, and leaves the positions of the splitter's in the place of their items.
#[inline(always)]
fn collect_splitter_positions<K: Key, const THREADS: u32>(
    row: &PrefillRow<K, THREADS>,
    splitter: PrefillSplitter,
) {
    begin_stage!("compare");
    let memory = row.memory();
    for chunk in strided(thread::index(), row.chunk_count(), THREADS) {
        let ChunkMasks { better, mut in_splitter } = chunk::compare_with_splitter(row, chunk, splitter.code);
        memory.bitmap.store(chunk, better);
        if in_splitter == 0 {
            continue;
        }
        let mut place = memory.collected_count.fetch_add(0, in_splitter.count_ones());
        while in_splitter != 0 {
            let bit = highest_bit(in_splitter);
            memory.splitter_items.cast::<u32>().store(2 * place, CHUNK_KEYS * chunk + bit);
            in_splitter ^= 1u32.unbounded_shl(bit);
            place += 1;
        }
    }
}

/// Loads the keys at these positions, all at once. The padding behind their items is worse than any.
#[inline(always)]
fn load_splitter_items<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>, splitter: PrefillSplitter) {
    begin_stage!("rank");
    let items = row.memory().splitter_items;
    for place in strided(thread::index(), splitter.key_count + ITEMS_PER_STEP - 1, THREADS) {
        let mut item = u64::MAX;
        if place < splitter.key_count {
            let position = items.cast::<u32>().load(2 * place);
            let key = to_ordered_key::<K>(&row.params().order, row.load_key_bits(position));
            item = u64::from(key) << 32 | u64::from(position ^ preference_mask(row));
        }
        items.store(place, item);
    }
}

#[inline(always)]
fn flag_best_items<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>, splitter: PrefillSplitter) {
    let memory = row.memory();
    for place in strided(thread::index(), splitter.key_count, THREADS) {
        let own = memory.splitter_items.load(place);
        let mut ahead = 0;
        for first in strided(0, splitter.key_count, ITEMS_PER_STEP) {
            for half in 0..ITEMS_PER_STEP / 2 {
                let pair = memory.splitter_items.load16(first + 2 * half);
                ahead = count_if_less(ahead, pair.get(0), own);
                ahead = count_if_less(ahead, pair.get(1), own);
            }
        }
        if ahead < splitter.selected_count {
            let position = own as u32 ^ preference_mask(row);
            memory.bitmap.add(position / CHUNK_KEYS, 1 << (position % CHUNK_KEYS));
        }
    }
}

/// What turns a position into a preference, and back.
#[inline(always)]
fn preference_mask<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>) -> u32 {
    TiePreference::xor_mask(row.params().call.flags.contains(Flags::PREFER_LARGER_INDEX))
}
