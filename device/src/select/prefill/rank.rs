//! Finishes the selection in the typical case, where the splitter (the k-th key's bucket) has few keys. Each
//! of these keys is ranked by comparing it with all the others. The result is the bitmap of the selected
//! keys.
//!
//! Here an *item* is a 64-bit word, with an ordered key in the high half and a
//! [tie-break preference](crate::primitives::ties) in the low half. No two items are equal, and the smallest
//! item is the best.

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

/// Fills the bitmap with the keys that are better than the splitter, and with the best
/// `splitter.selected_count` keys of the splitter. Ends with a block barrier.
///
/// # Safety
///
/// All threads of the block must call this together, with the splitter that the latest counting pass found.
/// The splitter must not be [overfull](PrefillSplitter::is_overfull).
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

/// Initialises the bitmap with the keys that are better than the splitter. Also stores the
/// [position](super::row) of each of the splitter's keys in the low half of a slot of `splitter_items`.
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
        let mut slot = memory.collected_count.fetch_add(0, in_splitter.count_ones());
        while in_splitter != 0 {
            let bit = highest_bit(in_splitter);
            memory.splitter_items.cast::<u32>().store(2 * slot, CHUNK_KEYS * chunk + bit);
            in_splitter ^= 1u32.unbounded_shl(bit);
            slot += 1;
        }
    }
}

/// Replaces each position in `splitter_items` with the item for the key at that position. This is a separate
/// step so that all loads are in flight at once. The array is padded with items that are worse than any key,
/// because ranking reads [`ITEMS_PER_STEP`] items at a time.
#[inline(always)]
fn load_splitter_items<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>, splitter: PrefillSplitter) {
    begin_stage!("rank");
    let items = row.memory().splitter_items;
    for slot in strided(thread::index(), splitter.key_count + ITEMS_PER_STEP - 1, THREADS) {
        let mut item = u64::MAX;
        if slot < splitter.key_count {
            let position = items.cast::<u32>().load(2 * slot);
            let key = to_ordered_key::<K>(&row.params().order, row.load_key_bits(position));
            item = u64::from(key) << 32 | u64::from(position ^ preference_mask(row));
        }
        items.store(slot, item);
    }
}

/// Ranks each of the splitter's items, and sets the bitmap's bit for those that are selected.
#[inline(always)]
fn flag_best_items<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>, splitter: PrefillSplitter) {
    let memory = row.memory();
    for slot in strided(thread::index(), splitter.key_count, THREADS) {
        let item = memory.splitter_items.load(slot);
        let mut rank = 0;
        for first_slot in strided(0, splitter.key_count, ITEMS_PER_STEP) {
            for pair_index in 0..ITEMS_PER_STEP / 2 {
                let pair = memory.splitter_items.load16(first_slot + 2 * pair_index);
                rank = count_if_less(rank, pair.get(0), item);
                rank = count_if_less(rank, pair.get(1), item);
            }
        }
        if rank < splitter.selected_count {
            let position = item as u32 ^ preference_mask(row);
            // The bit is still clear, so the atomic addition sets it.
            memory.bitmap.add(position / CHUNK_KEYS, 1 << (position % CHUNK_KEYS));
        }
    }
}

/// Returns the mask that, by XOR, converts a position to its tie-break preference and back.
#[inline(always)]
fn preference_mask<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>) -> u32 {
    TiePreference::xor_mask(row.params().call.flags.contains(Flags::PREFER_LARGER_INDEX))
}
