//! The fast path for a row that fits in the registers of its group. One pass is usually enough. The right
//! column names the module for each step.
//!
//! ```text
//! load the keys, the length and the page entries at once       tile, entries
//! count the keys in buckets of equal width
//! one warp finds the splitter                                  splitter, plateau
//! list the better keys; send the splitter's keys to the leader
//! then, depending on the output order, one of:
//!     each block writes its list while the leader ranks        any_order
//!     each block ranks, and then writes in index order         ascending, places
//!     the leader gathers all items and sorts them              gather
//! ```

mod any_order;
mod ascending;
mod gather;
mod memory;
mod page_entries;
mod plateau;
mod prefix_counts;
mod splitter;
mod tile;

use super::super::IS_ASCENDING;
use super::super::extent::{RowExtent, StoredLength};
use super::super::group::ServingGroup;
use super::super::keys::BiasedMinMax;
use super::super::memory::{GroupExchange, ServingBlockMemory};
use super::JobOutcome;
use super::output::KEY_TO_RELOAD;
use super::row::FastRow;
use crate::arch::{block, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::strided;
use cluster_topk_abi::params::{FastPathFlags, FastPathParams};
use memory::ShortRowMemory;
use page_entries::BlockPageEntries;
use splitter::{BUCKETS, ShortRowSplitter};
use tile::ShortRowTile;

/// The most times that the keys are counted again, in finer buckets.
const MAX_RECOUNTS: u32 = 2;

/// The keys that the registers of a block hold.
#[inline(always)]
const fn keys_per_block(threads: u32) -> u32 {
    threads * FastPathParams::KEYS_PER_THREAD
}

/// Whether the registers of the block's cluster hold the row.
#[inline(always)]
pub(super) fn fits_in_registers<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    row: &FastRow<'_, K, THREADS, IN_CLUSTER>,
) -> bool {
    row.end_position() <= ServingGroup::<THREADS, IN_CLUSTER>::whole_cluster().size * keys_per_block(THREADS)
}

/// A block's part of a row whose splitter is known.
struct ShortRowSelection<'p, K, const THREADS: u32, const IN_CLUSTER: bool> {
    row: FastRow<'p, K, THREADS, IN_CLUSTER>,
    group: ServingGroup<THREADS, IN_CLUSTER>,
    page_entries: BlockPageEntries,
    tile: ShortRowTile<K, THREADS>,
    splitter: ShortRowSplitter,
    /// The [marks](ShortRowTile::marks) of this thread's keys that are better than the splitter, and of those in it.
    better_mask: u32,
    splitter_mask: u32,
}

/// Selects from a row. With early loads the row's length is not yet
/// known, and it has its bound. Beside its keys the caller leaves registers for so many `spare_vectors`: a
/// constant, 2, 4 or 8.
///
/// # Safety
///
/// As for [`super::select`].
#[inline(always)]
pub(super) unsafe fn select<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    mut row: FastRow<'_, K, THREADS, IN_CLUSTER>,
    spare_vectors: u32,
    of_block: &mut ServingBlockMemory,
) -> JobOutcome {
    let rows = row.fast_params;
    let memory = &mut ShortRowMemory::new::<THREADS>(rows);
    let cluster = ServingGroup::<THREADS, IN_CLUSTER>::whole_cluster();
    let held = keys_per_block(THREADS);
    let first_position = cluster.rank * held;
    // It wraps around if the block begins with the row's head.
    let first_index = first_position.wrapping_sub(row.head_len);
    let is_early = rows.early_load_len != 0;

    let stored_length = StoredLength::load(rows, row.row_index, is_early);
    let vectors = ShortRowTile::<K, THREADS>::load_vectors(&row, first_position);
    let page_entries = BlockPageEntries::new(&row, first_index);
    let own_entry = page_entries.load_thread_entry(row.len.min(first_index.wrapping_add(held)));
    if is_early {
        row.len = if row.has_flag(FastPathFlags::WIDE_LENGTHS) {
            // Read anew, so that nothing is computed ahead of this branch.
            let rows = row.parameter.get().fast_path.without_starts();
            RowExtent::for_fast_row_64(&rows, row.rematerialize().row_index).len
        } else {
            stored_length.key_count(rows, 0)
        };
    }
    if !fits_in_registers(&row) {
        return JobOutcome::USE_GENERAL_PATH;
    }
    // Keys that are sorted, or that may be absent, must be looked at even if there is no choice.
    let looks_at_all = rows.flags.intersects(FastPathFlags::SORTED.union(FastPathFlags::SKIPS_NEG_INFINITY));
    let is_copied = row.len <= if looks_at_all { 0 } else { rows.k };
    let group = if row.end_position() > held && !is_copied { cluster } else { ServingGroup::SINGLE_BLOCK };
    if cluster.rank >= group.size {
        return JobOutcome::DONE;
    }
    page_entries.cache_thread_entry(own_entry, &mut memory.page_entries);
    if is_copied {
        write_whole_row(&row, page_entries, &memory.page_entries);
        return JobOutcome::DONE;
    }

    memory.counts.clear::<THREADS>();
    let tile = ShortRowTile::<K, THREADS>::from_vectors(
        rows.flags,
        vectors,
        first_index,
        row.end_position().saturating_sub(first_position),
    );
    let (splitter, [better_mask, splitter_mask]) =
        find_splitter_and_masks(&row, group, &tile, spare_vectors, memory, &mut of_block.exchange);
    if !splitter.can_be_ranked() {
        // The general path clears what other blocks may still be reading.
        group.sync();
        return JobOutcome::USE_GENERAL_PATH;
    }
    // The end for any order spares barriers, but its loop goes round once for each key of a warp's busiest
    // lane. Without a cluster that costs more as soon as the threads select a key each. Only the copy of
    // this path for direct, aligned rows has both ends: ptxas spills if the others have them, too.
    let has_both_ends = !IN_CLUSTER
        && row.has_flag(FastPathFlags::DIRECT_ADDRESSING)
        && !row.has_flag(FastPathFlags::UNALIGNED);
    let rows = &row.parameter.get().fast_path;
    let row = row.with_fast_params(rows).rematerialize();
    let decided = ShortRowSelection { row, group, page_entries, tile, splitter, better_mask, splitter_mask };
    if IS_ASCENDING || (has_both_ends && rows.k >= THREADS && !row.has_flag(FastPathFlags::SORTED)) {
        decided.write_ascending(memory);
    } else if row.has_flag(FastPathFlags::SORTED) {
        return decided.gather_in_leader(
            &mut memory.counts,
            &mut memory.gathered_items,
            &mut of_block.sort_arguments,
        );
    } else {
        decided.write_in_any_order(memory);
    }
    if group.rank == 0 {
        row.output().finish_row(rows.k - splitter.missing_items);
    }
    JobOutcome::DONE
}

/// Writes a row of at most `k` keys.
///
/// # Safety
///
/// All threads of its first block call it together, once they have kept their entries.
#[inline(always)]
unsafe fn write_whole_row<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    row: &FastRow<'_, K, THREADS, IN_CLUSTER>,
    entries: BlockPageEntries,
    kept: &SharedRegion<u32>,
) {
    let output = row.output();
    block::sync();
    strided(thread::index(), row.len, THREADS)
        .for_each(|index| output.write(index, index, entries.translate(index, kept), KEY_TO_RELOAD));
    output.finish_row(row.len);
}

/// The splitter, and the marks of the keys that are better and of those in it. It cannot be ranked if the
/// row has a NaN, or too many different keys in it.
///
/// # Safety
///
/// All threads of the group call it together. The group has another barrier before a block exits.
#[inline(always)]
unsafe fn find_splitter_and_masks<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    row: &FastRow<'_, K, THREADS, IN_CLUSTER>,
    group: ServingGroup<THREADS, IN_CLUSTER>,
    tile: &ShortRowTile<K, THREADS>,
    spare_vectors: u32,
    memory: &mut ShortRowMemory,
    exchange: &mut GroupExchange,
) -> (ShortRowSplitter, [u32; 2]) {
    let (mut buckets, has_nan) = tile.choose_buckets(group, row.outlier_magnitude(), exchange);
    if has_nan {
        return (ShortRowSplitter::NONE, [0; 2]);
    }
    let mut named = BiasedMinMax::EMPTY;
    #[allow(clippy::while_immutable_condition, reason = "a row without a choice skips the loop")]
    while row.len > row.fast_params.k {
        tile.add_to_histogram(buckets, &mut memory.counts.histogram);
        let splitter = ShortRowSplitter::find(
            group,
            row.fast_params.k,
            spare_vectors,
            &memory.counts.histogram,
            &mut memory.search,
        );
        let marks = tile.compare_to_splitter(buckets, splitter.bucket);
        if splitter.can_be_ranked() {
            return (splitter, marks);
        }
        // The peers have read this block's counts once they have named their keys.
        named = plateau::vote_on_plateau_key(tile, marks[1], group, exchange);
        let recounts = memory.counts.recounts.get().load(0);
        if (named.min == named.biased_max) | (splitter.bucket == BUCKETS - 1) | (recounts == MAX_RECOUNTS) {
            break;
        }
        // A few great keys have stretched the range, as among probabilities.
        buckets = buckets.zoom_into(splitter.bucket);
        memory.counts.begin_recount::<THREADS>(recounts + 1);
    }
    let (splitter, selected) = plateau::select(row, tile, named, group, exchange, memory);
    (splitter, [selected, 0])
}
