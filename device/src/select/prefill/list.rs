//! The list of the selected keys' indices, in ascending order. From it adjacent threads write adjacent items.

use super::row::PrefillRow;
use crate::arch::compare::highest_bit;
use crate::arch::shared::Shared;
use crate::arch::{begin_stage, block, opaque, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::{block_exclusive_sum_no_total, strided};
use cluster_topk_abi::policy::PrefillMemory;

const CHUNK_KEYS: u32 = PrefillMemory::KEYS_PER_CHUNK;

/// If more than one key in so many is selected, it is faster to test every bit than to search for those that
/// are set.
const DENSE_SELECTION_RATIO: u32 = 6;

/// Lists the keys of the bitmap.
///
/// # Safety
///
/// All threads of the block call it together, once the bitmap is complete.
#[inline(always)]
pub(super) unsafe fn build_from_bitmap<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>) {
    begin_stage!("list");
    let memory = row.memory();
    let own: u32 = row.thread_chunks().map(|chunk| memory.bitmap.load(chunk).count_ones()).sum();
    // A GPU finds the highest bit faster than the lowest, so each thread fills its part from the end.
    let mut listed =
        memory.index_list.slice(block_exclusive_sum_no_total(THREADS, memory.scan_scratch, own) + own, 0);
    let is_dense = DENSE_SELECTION_RATIO * row.k > row.end;
    for chunk in row.thread_chunks().rev() {
        let bits = memory.bitmap.load(chunk);
        let first = (CHUNK_KEYS * chunk).wrapping_sub(row.start);
        if bits == u32::MAX {
            prepend_full_chunk(&mut listed, first);
        } else if is_dense && bits != 0 {
            prepend_dense_chunk(&mut listed, first, bits);
        } else {
            prepend_sparse_chunk(&mut listed, first, bits);
        }
    }
    block::sync();
}

/// Lists a whole chunk, whose first position has index `first`. Where the best keys lie side by side, the
/// parts of all lanes begin in the same bank of shared memory. So each lane begins with another key.
#[inline(always)]
fn prepend_full_chunk(listed: &mut Shared<u16>, first: u32) {
    // So that nothing is computed ahead for rows without such a chunk.
    let (lane, first) = (opaque(thread::lane()), opaque(first));
    for step in 0..CHUNK_KEYS {
        let bit = (step + 2 * lane) % CHUNK_KEYS;
        listed.store(bit.wrapping_sub(CHUNK_KEYS), (first + bit) as u16);
    }
    // The address moves only now. If it moves before the loop, ptxas can give a store a wrong address.
    *listed = listed.slice(CHUNK_KEYS.wrapping_neg(), CHUNK_KEYS);
}

/// Lists those keys of a chunk whose `bits` are set, by a test of each.
#[inline(always)]
fn prepend_dense_chunk(listed: &mut Shared<u16>, first: u32, bits: u32) {
    for bit in (0..CHUNK_KEYS).rev() {
        listed.prepend_if(bits & 1 << bit, first.wrapping_add(bit));
    }
}

/// The same by a search for each.
#[inline(always)]
fn prepend_sparse_chunk(listed: &mut Shared<u16>, first: u32, mut bits: u32) {
    while bits != 0 {
        let bit = highest_bit(bits);
        listed.prepend_if(1, first.wrapping_add(bit));
        bits ^= 1u32.unbounded_shl(bit);
    }
}

/// Lists all keys of a row that has no more than `k`, or none if `k` is 0.
///
/// # Safety
///
/// All threads of the block call it together.
#[inline(always)]
pub(super) unsafe fn build_from_first_keys<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>) {
    let list = row.memory().index_list;
    for index in strided(thread::index(), row.selected_count(), THREADS) {
        list.store(index, index as u16);
    }
    block::sync();
}
