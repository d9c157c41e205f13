//! The fast path for a row that fits in the registers of its group. One pass is usually enough. The right
//! column names the module for each step.
//!
//! ```text
//! load the keys, the length and the page entries at once       tile, page_entries
//! count the keys in buckets of equal width                     tile
//! one warp finds the splitter                                  splitter, plateau
//! list the better keys; send the splitter's keys to the leader
//! then, depending on the output order, one of:
//!     each block writes its list while the leader ranks        any_order
//!     each block ranks, and then writes in index order         ascending, prefix_counts
//!     the leader gathers all items and sorts them              gather
//! ```
//!
//! | term | meaning |
//! | --- | --- |
//! | splitter | the histogram bucket that contains the k-th key |
//! | better keys | the keys in the buckets before the splitter, all of which are selected |
//! | winners | the keys in the splitter that are selected |
//! | plateau | a key that has too many ties to rank |
//! | head | the keys that precede the row in its first aligned 16-byte vector; not part of the row |
//! | position | a key's index plus the length of the head |
//! | key mask | a bitmask with two bits for each of a thread's 16 keys; see [`tile`] |
//! | page entry | the entry of the call's page table through which an output index is translated |
//! | normalised key | the key as an `f32`, negated if necessary so that larger is better |
//! | item value | the normalised key's bits, mapped to a `u32` for ranking; smaller is better |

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

/// The maximum number of times that the histogram is rebuilt with finer buckets.
const MAX_RECOUNTS: u32 = 2;

/// Returns the number of keys that a block of `threads` threads holds in registers.
#[inline(always)]
const fn keys_per_block(threads: u32) -> u32 {
    threads * FastPathParams::KEYS_PER_THREAD
}

/// Returns whether the row, including its head, fits in the registers of the block's cluster, or of the block
/// alone without `IN_CLUSTER`.
#[inline(always)]
pub(super) fn fits_in_registers<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    row: &FastRow<'_, K, THREADS, IN_CLUSTER>,
) -> bool {
    row.end_position() <= ServingGroup::<THREADS, IN_CLUSTER>::whole_cluster().size * keys_per_block(THREADS)
}

/// A block's part of a short row after the splitter has been found. Its methods write the output.
struct ShortRowSelection<'p, K, const THREADS: u32, const IN_CLUSTER: bool> {
    row: FastRow<'p, K, THREADS, IN_CLUSTER>,
    group: ServingGroup<THREADS, IN_CLUSTER>,
    page_entries: BlockPageEntries,
    tile: ShortRowTile<K, THREADS>,
    splitter: ShortRowSplitter,
    /// The [key mask](tile) of this thread's keys that are selected without ranking: those that are better
    /// than the splitter, or, on a plateau, all selected keys.
    better_mask: u32,
    /// The [key mask](tile) of this thread's keys in the splitter.
    splitter_mask: u32,
}

/// Selects from a row that fits in registers. Returns [`JobOutcome::USE_GENERAL_PATH`] if the row turns out
/// to be too long, has a NaN, or has a splitter that can be neither ranked nor handled as a plateau.
///
/// If the launch loads the keys without waiting for the row's length (`early_load_len` is not 0), `row.len`
/// is still the maximum length. The actual length is then loaded here, together with the keys.
///
/// `spare_vectors` is the number of 16-byte vectors for which there are free registers in addition to the
/// keys. It must be a constant: 2, 4 or 8.
///
/// # Safety
///
/// The conditions of [`super::select`] apply.
#[inline(always)]
pub(super) unsafe fn select<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    mut row: FastRow<'_, K, THREADS, IN_CLUSTER>,
    spare_vectors: u32,
    block_memory: &mut ServingBlockMemory,
) -> JobOutcome {
    let fast_params = row.fast_params;
    let memory = &mut ShortRowMemory::new::<THREADS>(fast_params);
    let cluster = ServingGroup::<THREADS, IN_CLUSTER>::whole_cluster();
    let block_capacity = keys_per_block(THREADS);
    let first_position = cluster.rank * block_capacity;
    // This is a wrapped negative number if the block starts with the row's head.
    let first_index = first_position.wrapping_sub(row.head_len);
    let loads_early = fast_params.early_load_len != 0;

    let stored_length = StoredLength::load(fast_params, row.row_index, loads_early);
    let vectors = ShortRowTile::<K, THREADS>::load_vectors(&row, first_position);
    let page_entries = BlockPageEntries::new(&row, first_index);
    let thread_entry = page_entries.load_thread_entry(row.len.min(first_index.wrapping_add(block_capacity)));
    if loads_early {
        row.len = if row.has_flag(FastPathFlags::WIDE_LENGTHS) {
            // Reading the parameter again, and `rematerialize`, keep the compiler from hoisting computations
            // out of this branch.
            let fast_params = row.parameter.get().fast_path.without_starts();
            RowExtent::for_fast_row_64(&fast_params, row.rematerialize().row_index).len
        } else {
            // The 0 is the row's start.
            stored_length.key_count(fast_params, 0)
        };
    }
    if !fits_in_registers(&row) {
        return JobOutcome::USE_GENERAL_PATH;
    }
    // A row of at most `k` keys is simply copied to the output, unless its keys must be sorted or −∞ skipped.
    let must_inspect_keys =
        fast_params.flags.intersects(FastPathFlags::SORTED.union(FastPathFlags::SKIPS_NEG_INFINITY));
    let is_copied = row.len <= if must_inspect_keys { 0 } else { fast_params.k };
    // If the row fits in one block or is only copied, the first block of the cluster handles it alone.
    let group =
        if row.end_position() > block_capacity && !is_copied { cluster } else { ServingGroup::SINGLE_BLOCK };
    if cluster.rank >= group.size {
        return JobOutcome::DONE;
    }
    page_entries.cache_thread_entry(thread_entry, &mut memory.page_entries);
    if is_copied {
        write_whole_row(&row, page_entries, &memory.page_entries);
        return JobOutcome::DONE;
    }

    memory.counts.clear::<THREADS>();
    let tile = ShortRowTile::<K, THREADS>::from_vectors(
        fast_params.flags,
        vectors,
        first_index,
        row.end_position().saturating_sub(first_position),
    );
    let (splitter, [better_mask, splitter_mask]) =
        find_splitter_and_masks(&row, group, &tile, spare_vectors, memory, &mut block_memory.exchange);
    if !splitter.can_be_ranked() {
        // The general path clears shared memory that other blocks may still be reading.
        group.sync();
        return JobOutcome::USE_GENERAL_PATH;
    }
    // `write_in_any_order` needs fewer barriers than `write_ascending`, but its loop runs once for each
    // selected key of a warp's busiest lane. Without a cluster, it is the slower of the two once `k` reaches
    // one key per thread, so such calls use `write_ascending` even if they accept any order.
    //
    // The kernel has several inlined copies of this function. Only the copy for aligned rows with direct
    // addressing and no cluster contains both writers, because the other copies would spill registers.
    let has_both_writers = !IN_CLUSTER
        && row.has_flag(FastPathFlags::DIRECT_ADDRESSING)
        && !row.has_flag(FastPathFlags::UNALIGNED);
    // Reload the parameters, so that those for the output occupy no registers during the search.
    let fast_params = &row.parameter.get().fast_path;
    let row = row.with_fast_params(fast_params).rematerialize();
    let selection =
        ShortRowSelection { row, group, page_entries, tile, splitter, better_mask, splitter_mask };
    if IS_ASCENDING || (has_both_writers && fast_params.k >= THREADS && !row.has_flag(FastPathFlags::SORTED))
    {
        selection.write_ascending(memory);
    } else if row.has_flag(FastPathFlags::SORTED) {
        return selection.gather_in_leader(
            &mut memory.counts,
            &mut memory.gathered_items,
            &mut block_memory.sort_arguments,
        );
    } else {
        selection.write_in_any_order(memory);
    }
    if group.rank == 0 {
        row.output().finish_row(fast_params.k - splitter.missing_items);
    }
    JobOutcome::DONE
}

/// Writes all keys of a row in index order. The row must have at most `k` keys.
///
/// # Safety
///
/// All threads of the row's first block must call this together, after they have called
/// [`BlockPageEntries::cache_thread_entry`].
#[inline(always)]
unsafe fn write_whole_row<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    row: &FastRow<'_, K, THREADS, IN_CLUSTER>,
    entries: BlockPageEntries,
    cached_entries: &SharedRegion<u32>,
) {
    let output = row.output();
    block::sync();
    strided(thread::index(), row.len, THREADS).for_each(|index| {
        output.write(index, index, entries.translate(index, cached_entries), KEY_TO_RELOAD)
    });
    output.finish_row(row.len);
}

/// Finds the splitter, and returns it with two [key masks](tile): this thread's keys that are better than the
/// splitter, and its keys in the splitter. On a [`plateau`], the splitter is empty and the first mask has all
/// selected keys.
///
/// The returned splitter [cannot be ranked](ShortRowSplitter::can_be_ranked) if the row has a NaN. The same
/// is true if the k-th key is not found on a plateau, and its bucket either has too many keys or is the last
/// bucket.
///
/// # Safety
///
/// All threads of the group must call this together, after they have cleared `memory.counts`. The group must
/// pass another barrier before any of its blocks exits.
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
    let mut votes = BiasedMinMax::EMPTY;
    #[allow(clippy::while_immutable_condition, reason = "a row of at most `k` keys skips the loop")]
    while row.len > row.fast_params.k {
        tile.add_to_histogram(buckets, &mut memory.counts.histogram);
        let splitter = ShortRowSplitter::find(
            group,
            row.fast_params.k,
            spare_vectors,
            &memory.counts.histogram,
            &mut memory.search,
        );
        let masks = tile.compare_to_splitter(buckets, splitter.bucket);
        if splitter.can_be_ranked() {
            return (splitter, masks);
        }
        // The keys in the splitter, `masks[1]`, vote on a plateau. The vote includes a barrier of the group,
        // after which no peer is still reading this block's histogram.
        votes = plateau::vote_on_plateau_key(tile, masks[1], group, exchange);
        let recounts = memory.counts.recounts.get().load(0);
        // Stop if the votes agree on a plateau, or if no recounts are left. Also stop at the last bucket,
        // which cannot be subdivided because it also holds all keys below the range.
        if (votes.min == votes.biased_max) | (splitter.bucket == BUCKETS - 1) | (recounts == MAX_RECOUNTS) {
            break;
        }
        // A few large keys have stretched the range, as happens with probabilities. Count again in finer
        // buckets.
        buckets = buckets.zoom_into(splitter.bucket);
        memory.counts.begin_recount::<THREADS>(recounts + 1);
    }
    let (splitter, selected_mask) = plateau::select(row, tile, votes, group, exchange, memory);
    (splitter, [selected_mask, 0])
}
