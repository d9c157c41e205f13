//! The other end of a selection: the splitter has many keys, and all are equal.

use super::chunk::{self, Compared};
use super::row::Row;
use super::splitter::Splitter;
use crate::arch::{begin_stage, block};
use crate::primitives::block_sum_before;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::params::Flags;

/// Fills the bitmap with the keys that are better than the splitter, and with the first or the last of its
/// own.
///
/// # Safety
///
/// All threads of the block call it together, with the splitter of the last pass.
#[inline(always)]
pub(super) unsafe fn mark_preferred<K: Key, const THREADS: u32>(row: &Row<K, THREADS>, splitter: Splitter) {
    begin_stage!("ties");
    let memory = row.memory();
    let prefers_last = row.params().call.flags.contains(Flags::PREFER_LARGER_INDEX);
    let own: u32 =
        row.own_chunks().map(|chunk| chunk::compare(row, chunk, splitter.code).within.count_ones()).sum();

    // The ties in front of a cut are selected, or those behind it.
    let cut = if prefers_last { splitter.count - splitter.wanted } else { splitter.wanted };
    let mut until_cut = cut.saturating_sub(block_sum_before(THREADS, memory.sums, own));
    for chunk in row.own_chunks() {
        let Compared { better, within } = chunk::compare(row, chunk, splitter.code);
        let behind_cut = without_lowest(within, until_cut);
        memory.bitmap.store(chunk, better | if prefers_last { behind_cut } else { within ^ behind_cut });
        until_cut = until_cut.saturating_sub(within.count_ones());
    }
    block::sync();
}

/// Clears the lowest `count` bits that are set. Only the chunk with the cut needs the loop.
#[inline(always)]
fn without_lowest(bits: u32, count: u32) -> u32 {
    if count >= bits.count_ones() {
        return 0;
    }
    (0..count).fold(bits, |bits, _| bits & (bits - 1))
}
