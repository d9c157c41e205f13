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
mod entries;
mod gather;
mod memory;
mod places;
mod plateau;
mod splitter;
mod tile;

use super::super::IS_ASCENDING;
use super::super::extent::{Extent, StoredLength};
use super::super::group::Group;
use super::super::keys::Extremes;
use super::super::memory::{BlockMemory, Exchange};
use super::Outcome;
use super::output::LOST_KEY;
use super::row::Row;
use crate::arch::{block, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::primitives::strided;
use cluster_topk_abi::params::{FastFlags, FastRows};
use entries::Entries;
use memory::Memory;
use splitter::{BUCKETS, Splitter};
use tile::Tile;

/// The most times that the keys are counted again, in finer buckets.
const RECOUNTS: u32 = 2;

/// The keys that the registers of a block hold.
#[inline(always)]
const fn keys_of_block(threads: u32) -> u32 {
    threads * FastRows::KEYS_OF_THREAD
}

/// Whether the registers of the block's cluster hold the row.
#[inline(always)]
pub(super) fn holds<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    row: &Row<'_, K, THREADS, IN_CLUSTER>,
) -> bool {
    row.end() <= Group::<THREADS, IN_CLUSTER>::whole().size * keys_of_block(THREADS)
}

/// A block's part of a row whose splitter is known.
struct Decided<'p, K, const THREADS: u32, const IN_CLUSTER: bool> {
    row: Row<'p, K, THREADS, IN_CLUSTER>,
    group: Group<THREADS, IN_CLUSTER>,
    entries: Entries,
    tile: Tile<K, THREADS>,
    splitter: Splitter,
    /// The [marks](Tile::marks) of this thread's keys that are better than the splitter, and of those in it.
    better: u32,
    within: u32,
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
    mut row: Row<'_, K, THREADS, IN_CLUSTER>,
    spare_vectors: u32,
    of_block: &mut BlockMemory,
) -> Outcome {
    let rows = row.rows;
    let memory = &mut Memory::new::<THREADS>(rows);
    let cluster = Group::<THREADS, IN_CLUSTER>::whole();
    let held = keys_of_block(THREADS);
    let first_position = cluster.rank * held;
    // It wraps around if the block begins with the row's head.
    let first_index = first_position.wrapping_sub(row.head);
    let is_early = rows.early_len != 0;

    let stored_length = StoredLength::load(rows, row.number, is_early);
    let vectors = Tile::<K, THREADS>::load(&row, first_position);
    let entries = Entries::of(&row, first_index);
    let own_entry = entries.load_own(row.len.min(first_index.wrapping_add(held)));
    if is_early {
        row.len = if row.has(FastFlags::WIDE_LENGTHS) {
            // Read anew, so that nothing is computed ahead of this branch.
            let rows = row.parameter.get().fast.without_starts();
            Extent::of_wide_numbers(&rows, row.afresh().number).len
        } else {
            stored_length.keys(rows, 0)
        };
    }
    if !holds(&row) {
        return Outcome::LEFT;
    }
    // Keys that are sorted, or that may be absent, must be looked at even if there is no choice.
    let looks_at_all = rows.has.intersects(FastFlags::SORTED.union(FastFlags::SKIPS_WORST));
    let is_copied = row.len <= if looks_at_all { 0 } else { rows.k };
    let group = if row.end() > held && !is_copied { cluster } else { Group::ALONE };
    if cluster.rank >= group.size {
        return Outcome::DONE;
    }
    entries.keep_own(own_entry, &mut memory.entries);
    if is_copied {
        write_all(&row, entries, &memory.entries);
        return Outcome::DONE;
    }

    memory.counts.clear::<THREADS>();
    let tile =
        Tile::<K, THREADS>::of(rows.has, vectors, first_index, row.end().saturating_sub(first_position));
    let (splitter, [better, within]) =
        decide(&row, group, &tile, spare_vectors, memory, &mut of_block.exchange);
    if !splitter.can_be_ranked() {
        // The general path clears what other blocks may still be reading.
        group.sync();
        return Outcome::LEFT;
    }
    // The end for any order spares barriers, but its loop goes round once for each key of a warp's busiest
    // lane. Without a cluster that costs more as soon as the threads select a key each. Only the copy of
    // this path for direct, aligned rows has both ends: ptxas spills if the others have them, too.
    let has_both_ends = !IN_CLUSTER && row.has(FastFlags::DIRECT) && !row.has(FastFlags::UNALIGNED);
    let rows = &row.parameter.get().fast;
    let row = row.with(rows).afresh();
    let decided = Decided { row, group, entries, tile, splitter, better, within };
    if IS_ASCENDING || (has_both_ends && rows.k >= THREADS && !row.has(FastFlags::SORTED)) {
        decided.write_ascending(memory);
    } else if row.has(FastFlags::SORTED) {
        return decided.gather(&mut memory.counts, &mut memory.gathered, &mut of_block.for_sort);
    } else {
        decided.write_in_any_order(memory);
    }
    if group.rank == 0 {
        row.output().finish(rows.k - splitter.missing);
    }
    Outcome::DONE
}

/// Writes a row of at most `k` keys.
///
/// # Safety
///
/// All threads of its first block call it together, once they have kept their entries.
#[inline(always)]
unsafe fn write_all<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    row: &Row<'_, K, THREADS, IN_CLUSTER>,
    entries: Entries,
    kept: &Region<u32>,
) {
    let output = row.output();
    block::sync();
    strided(thread::index(), row.len, THREADS)
        .for_each(|index| output.write(index, index, entries.translated(index, kept), LOST_KEY));
    output.finish(row.len);
}

/// The splitter, and the marks of the keys that are better and of those in it. It cannot be ranked if the
/// row has a NaN, or too many different keys in it.
///
/// # Safety
///
/// All threads of the group call it together. The group has another barrier before a block exits.
#[inline(always)]
unsafe fn decide<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    row: &Row<'_, K, THREADS, IN_CLUSTER>,
    group: Group<THREADS, IN_CLUSTER>,
    tile: &Tile<K, THREADS>,
    spare_vectors: u32,
    memory: &mut Memory,
    exchange: &mut Exchange,
) -> (Splitter, [u32; 2]) {
    let (mut buckets, has_nan) = tile.buckets(group, row.huge(), exchange);
    if has_nan {
        return (Splitter::NONE, [0; 2]);
    }
    let mut named = Extremes::NONE;
    #[allow(clippy::while_immutable_condition, reason = "a row without a choice skips the loop")]
    while row.len > row.rows.k {
        tile.count(buckets, &mut memory.counts.histogram);
        let splitter =
            Splitter::find(group, row.rows.k, spare_vectors, &memory.counts.histogram, &mut memory.search);
        let marks = tile.marks(buckets, splitter.bucket);
        if splitter.can_be_ranked() {
            return (splitter, marks);
        }
        // The peers have read this block's counts once they have named their keys.
        named = plateau::named_keys(tile, marks[1], group, exchange);
        let recounts = memory.counts.recounts.get().load(0);
        if (named.least == named.biased) | (splitter.bucket == BUCKETS - 1) | (recounts == RECOUNTS) {
            break;
        }
        // A few great keys have stretched the range, as among probabilities.
        buckets = buckets.around(splitter.bucket);
        memory.counts.begin_recount::<THREADS>(recounts + 1);
    }
    let (splitter, selected) = plateau::select(row, tile, named, group, exchange, memory);
    (splitter, [selected, 0])
}
