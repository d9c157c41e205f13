//! The other end of a selection: the splitter has many keys, and all are equal.

use super::chunk::{self, ChunkMasks};
use super::row::PrefillRow;
use super::splitter::PrefillSplitter;
use crate::arch::{begin_stage, block};
use crate::primitives::block_exclusive_sum_no_total;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::params::Flags;

/// Fills the bitmap with the keys that are better than the splitter, and with the first or the last of its
/// own.
///
/// # Safety
///
/// All threads of the block call it together, with the splitter of the last pass.
#[inline(always)]
pub(super) unsafe fn select_preferred<K: Key, const THREADS: u32>(
    row: &PrefillRow<K, THREADS>,
    splitter: PrefillSplitter,
) {
    begin_stage!("ties");
    let memory = row.memory();
    let prefers_last = row.params().call.flags.contains(Flags::PREFER_LARGER_INDEX);
    let own: u32 = row
        .thread_chunks()
        .map(|chunk| chunk::compare_with_splitter(row, chunk, splitter.code).in_splitter.count_ones())
        .sum();

    // The ties in front of a cut are selected, or those behind it.
    let cut =
        if prefers_last { splitter.key_count - splitter.selected_count } else { splitter.selected_count };
    let mut until_cut = cut.saturating_sub(block_exclusive_sum_no_total(THREADS, memory.scan_scratch, own));
    for chunk in row.thread_chunks() {
        let ChunkMasks { better, in_splitter } = chunk::compare_with_splitter(row, chunk, splitter.code);
        let behind_cut = clear_lowest_set_bits(in_splitter, until_cut);
        memory.bitmap.store(chunk, better | if prefers_last { behind_cut } else { in_splitter ^ behind_cut });
        until_cut = until_cut.saturating_sub(in_splitter.count_ones());
    }
    block::sync();
}

/// Clears the lowest `count` bits that are set. Only the chunk with the cut needs the loop.
#[inline(always)]
fn clear_lowest_set_bits(bits: u32, count: u32) -> u32 {
    if count >= bits.count_ones() {
        return 0;
    }
    (0..count).fold(bits, |bits, _| bits & (bits - 1))
}
