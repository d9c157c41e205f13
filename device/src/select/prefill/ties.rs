//! Finishes the selection when the splitter (the k-th key's bucket) has too many keys to rank, and all of
//! them are equal. The ties are then selected by index.

use super::chunk::{self, ChunkMasks};
use super::row::PrefillRow;
use super::splitter::PrefillSplitter;
use crate::arch::{begin_stage, block};
use crate::primitives::block_exclusive_sum_no_total;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::params::Flags;

/// Fills the bitmap of the selected keys with the keys that are better than the splitter, and with
/// `splitter.selected_count` of the splitter's keys. It takes the ones with the smallest indices, or the
/// largest if the call prefers larger indices. Ends with a block barrier.
///
/// # Safety
///
/// All threads of the block must call this together, with the splitter that the latest counting pass found.
#[inline(always)]
pub(super) unsafe fn select_preferred<K: Key, const THREADS: u32>(
    row: &PrefillRow<K, THREADS>,
    splitter: PrefillSplitter,
) {
    begin_stage!("ties");
    let memory = row.memory();
    let prefers_larger = row.params().call.flags.contains(Flags::PREFER_LARGER_INDEX);
    let thread_ties: u32 = row
        .thread_chunks()
        .map(|chunk| chunk::compare_with_splitter(row, chunk, splitter.code).in_splitter.count_ones())
        .sum();

    // The *cut* divides the ties, in index order, into two parts. `cut` is the size of the first part. The
    // first part is selected, or the second if larger indices are preferred.
    let cut =
        if prefers_larger { splitter.key_count - splitter.selected_count } else { splitter.selected_count };
    // The number of ties between the start of this thread's next chunk and the cut.
    let mut ties_until_cut =
        cut.saturating_sub(block_exclusive_sum_no_total(THREADS, memory.scan_scratch, thread_ties));
    for chunk in row.thread_chunks() {
        let ChunkMasks { better, in_splitter } = chunk::compare_with_splitter(row, chunk, splitter.code);
        let after_cut = clear_lowest_set_bits(in_splitter, ties_until_cut);
        memory.bitmap.store(chunk, better | if prefers_larger { after_cut } else { in_splitter ^ after_cut });
        ties_until_cut = ties_until_cut.saturating_sub(in_splitter.count_ones());
    }
    block::sync();
}

/// Clears the lowest `count` set bits of `bits`. The caller's `count` is 0 or covers all set bits, except in
/// the one chunk that contains the cut, so the loop rarely runs.
#[inline(always)]
fn clear_lowest_set_bits(bits: u32, count: u32) -> u32 {
    if count >= bits.count_ones() {
        return 0;
    }
    (0..count).fold(bits, |bits, _| bits & (bits - 1))
}
