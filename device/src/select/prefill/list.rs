//! Builds the list of the selected keys' indices in shared memory, in ascending order. With this list,
//! adjacent threads can write adjacent output items, so the stores are coalesced.

use super::row::PrefillRow;
use crate::arch::compare::highest_bit;
use crate::arch::shared::Shared;
use crate::arch::{begin_stage, block, opaque, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::{block_exclusive_sum_no_total, strided};
use cluster_topk_abi::policy::PrefillMemory;

const CHUNK_KEYS: u32 = PrefillMemory::KEYS_PER_CHUNK;

/// If more than one in this many keys is selected, testing every bit of the bitmap is faster than searching
/// for the set bits.
const DENSE_SELECTION_RATIO: u32 = 6;

/// Converts the bitmap of the selected keys to the index list. Ends with a block barrier.
///
/// # Safety
///
/// All threads of the block must call this together, after the bitmap is complete.
#[inline(always)]
pub(super) unsafe fn build_from_bitmap<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>) {
    begin_stage!("list");
    let memory = row.memory();
    let thread_selected_count: u32 =
        row.thread_chunks().map(|chunk| memory.bitmap.load(chunk).count_ones()).sum();
    // A GPU finds the highest set bit faster than the lowest, so each thread fills its part of the list
    // backwards. `cursor` starts as an empty slice at the end of that part, and each prepend moves it back.
    let mut cursor = memory.index_list.slice(
        block_exclusive_sum_no_total(THREADS, memory.scan_scratch, thread_selected_count)
            + thread_selected_count,
        0,
    );
    // `row.start` and `row.end` are positions, which count from the aligned vector that holds the row's first
    // key. `row.end` exceeds the row's length by less than a vector, which is close enough here.
    let is_dense = DENSE_SELECTION_RATIO * row.k > row.end;
    for chunk in row.thread_chunks().rev() {
        let bits = memory.bitmap.load(chunk);
        // The index at bit 0 of the chunk. In chunk 0 it can be a wrapped negative number, but the bits
        // before the row's first key are clear.
        let first_index = (CHUNK_KEYS * chunk).wrapping_sub(row.start);
        if bits == u32::MAX {
            prepend_full_chunk(&mut cursor, first_index);
        } else if is_dense && bits != 0 {
            prepend_dense_chunk(&mut cursor, first_index, bits);
        } else {
            prepend_sparse_chunk(&mut cursor, first_index, bits);
        }
    }
    block::sync();
}

/// Prepends all 32 indices of a [chunk](super::chunk), starting at `first_index`, before `cursor`.
///
/// If many adjacent keys are selected, the lanes' parts of the list can start in the same bank of shared
/// memory. To avoid bank conflicts, each lane stores its indices in a rotated order, starting two indices
/// after the previous lane. A bank holds two 16-bit indices.
#[inline(always)]
fn prepend_full_chunk(cursor: &mut Shared<u16>, first_index: u32) {
    // `opaque` keeps the compiler from hoisting this work, which would slow down rows without a full chunk.
    let (lane, first_index) = (opaque(thread::lane()), opaque(first_index));
    for step in 0..CHUNK_KEYS {
        let bit = (step + 2 * lane) % CHUNK_KEYS;
        // The slot is negative, in two's complement, because the cursor has not moved yet.
        cursor.store(bit.wrapping_sub(CHUNK_KEYS), (first_index + bit) as u16);
    }
    // Move the cursor only after the loop. If it moves before the loop, a bug in ptxas 12.9 and 13.0 can give
    // a store a wrong address; see `docs/drivers.md`. The start is again negative, which moves the cursor
    // back because addresses wrap around.
    *cursor = cursor.slice(CHUNK_KEYS.wrapping_neg(), CHUNK_KEYS);
}

/// Prepends the indices of the chunk's set `bits` before `cursor`, by testing each of the 32 bits.
#[inline(always)]
fn prepend_dense_chunk(cursor: &mut Shared<u16>, first_index: u32, bits: u32) {
    for bit in (0..CHUNK_KEYS).rev() {
        // `prepend_if` stores if its first argument is nonzero.
        cursor.prepend_if(bits & 1 << bit, first_index.wrapping_add(bit));
    }
}

/// Prepends the indices of the chunk's set `bits` before `cursor`, by repeatedly finding the highest set bit.
#[inline(always)]
fn prepend_sparse_chunk(cursor: &mut Shared<u16>, first_index: u32, mut bits: u32) {
    while bits != 0 {
        let bit = highest_bit(bits);
        // `prepend_if` stores if its first argument is nonzero, so the 1 makes it unconditional.
        cursor.prepend_if(1, first_index.wrapping_add(bit));
        bits ^= 1u32.unbounded_shl(bit);
    }
}

/// Builds the index list for a row that needs no selection: all indices if the row has at most `k` keys, and
/// none if `k` is 0. Ends with a block barrier.
///
/// # Safety
///
/// All threads of the block must call this together.
#[inline(always)]
pub(super) unsafe fn build_from_first_keys<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>) {
    let list = row.memory().index_list;
    for index in strided(thread::index(), row.selected_count(), THREADS) {
        list.store(index, index as u16);
    }
    block::sync();
}
