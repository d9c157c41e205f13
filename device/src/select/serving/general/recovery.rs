//! The recovery of a [split row](super::super::split) whose candidates cannot be handled normally, because
//! there are too many or the fast path has found a NaN.
//!
//! Recovery selects exactly, with a [`RunningTopK`]. It reads up to three sources in order, and so avoids
//! having one block read the whole row. A block's *part* of the row consists of *pieces*, the ranges that it
//! has streamed. A *plateau* is a key with very many ties. The fast path may have set the bound just above
//! one, so that its ties are not in the slab.
//!
//! ```text
//! BLOCK_PART     the block's own pieces of the row; the block then publishes at most k items
//! SLAB           in the last block only: the items that all blocks have published
//! PLATEAU_TIES   if the slab has fewer than k items: the ties of a plateau, in tie-break order
//! ```
//!
//! If these sources yield fewer than `k` items although the row has a bound, the last block starts again and
//! reads the row alone.

use super::super::JobOutcome;
use super::super::fast::normalized_to_ordered;
use super::super::memory::{PieceLayout, RecoveryState, RowReader, SplitRowState};
use super::super::rank::pack_item;
use super::super::split::TIE_SEARCH_KEYS_PER_THREAD;
use super::super::split::{
    self, NOT_LAST_BLOCK, TOO_MANY_CANDIDATES, pack_ordered_entry, piece_in_round, unpack_entry,
};
use super::fill::load_key;
use super::list::GeneralItemList;
use super::memory::GeneralMemory;
use super::running_top_k::{NO_ITEM, RunningTopK};
use super::{GeneralRow, lane, thread_index};
use crate::arch::thread::WARP_SIZE;
use crate::arch::{begin_stage, block, opaque};
use crate::output::row::OutputPart;
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use crate::stages::cutoff::Cutoff;
use core::array::from_fn;

/// The number of items that a thread loads at a time.
const ITEMS_PER_THREAD: usize = 8;
const ITEMS_PER_WARP: u32 = ITEMS_PER_THREAD as u32 * WARP_SIZE;

/// Where the recovery reads items from; see the [module's description](self). This is a `u32` so that a
/// single loop can step through the sources.
#[derive(Clone, Copy, PartialEq, Eq)]
struct RecoverySource(u32);

impl RecoverySource {
    const BLOCK_PART: Self = Self(0);
    const SLAB: Self = Self(1);
    const PLATEAU_TIES: Self = Self(2);
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// Recovers a split row whose `outcome` is [`RECOVER_PART`](JobOutcome::RECOVER_PART) or
    /// [`RECOVER_SLAB`](JobOutcome::RECOVER_SLAB). If the recovery succeeds, the row's last block lists all
    /// selected items. Any other block returns a list without work. If the recovery finds too few items, so
    /// does the last block, with the outcome [`READ_ROW_ALONE`](JobOutcome::READ_ROW_ALONE).
    ///
    /// # Safety
    ///
    /// The row must be split, and all threads of the block must call this together. `state.recovery` must
    /// have been stored, followed by a barrier.
    #[inline(always)]
    pub(super) unsafe fn recover(
        &self,
        outcome: JobOutcome,
        state: &SplitRowState,
        GeneralMemory { recovery: memory, counts, list, .. }: &mut GeneralMemory,
    ) -> GeneralItemList {
        begin_stage!("rescue");
        // The `limit` of 0 is a placeholder, which `select_from_source` replaces.
        let mut best = RunningTopK::<THREADS> { memory, k: self.window().selected_count(), limit: 0 };
        let mut source = if outcome == JobOutcome::RECOVER_PART {
            RecoverySource::BLOCK_PART
        } else {
            RecoverySource::SLAB
        };
        loop {
            // `rematerialize` makes this step reload the parameters, so that they occupy no registers until
            // here.
            let count = self.rematerialize().select_from_source(source, state, &mut best);
            let items = best.memory.items.get();
            let RecoveryState { cutoff, is_above_plateau, .. } = state.recovery.load();
            if source == RecoverySource::BLOCK_PART {
                let entry = |position| {
                    pack_ordered_entry((items.load(position) >> 32) as u32, items.load(position) as u32)
                };
                let (params, block_count) = (&self.parameter.get(), self.split_reader.block_count);
                // Publish `count` entries, but report too many candidates, so that the last block recovers
                // too.
                if split::publish_to_slab::<THREADS>(
                    params,
                    block_count,
                    state,
                    counts,
                    [count, TOO_MANY_CANDIDATES],
                    entry,
                ) == NOT_LAST_BLOCK
                {
                    return GeneralItemList::without_work(JobOutcome::DONE);
                }
            } else if (count == best.k) | (cutoff == Cutoff::ALL) {
                // The selection is complete: it has `k` items, or the bound has excluded no key. The list
                // takes each item's lower half, which is its preference.
                strided(thread_index(), count, THREADS)
                    .for_each(|position| list.get_mut().store(position, items.load(position) as u32));
                block::sync();
                return GeneralItemList::without_splitter(OutputPart::whole(count));
            } else if (source == RecoverySource::PLATEAU_TIES) | !is_above_plateau {
                return GeneralItemList::without_work(JobOutcome::READ_ROW_ALONE);
            }
            // `opaque` keeps the compiler from unrolling the loop.
            source = RecoverySource(opaque(source.0 + 1));
        }
    }

    /// Feeds the items of `source` to `best`, and returns how many items `best` then holds, which is at most
    /// `k`. The ties of a plateau are added to the items that `best` already has, while the other sources
    /// replace them.
    ///
    /// # Safety
    ///
    /// The conditions of [`recover`](Self::recover) apply. Only the row's last block may read the slab, and
    /// the ties of a plateau may be read only after the slab.
    #[inline(always)]
    unsafe fn select_from_source(
        &self,
        source: RecoverySource,
        state: &SplitRowState,
        best: &mut RunningTopK<'_, THREADS>,
    ) -> u32 {
        let RecoveryState { cutoff, pieces, .. } = state.recovery.load();
        let len = if source == RecoverySource::PLATEAU_TIES {
            // The plateau is the best key that fails the bound. Its ties are sought only among a fixed number
            // of the most preferred keys.
            best.limit = pack_item(cutoff.ordered.wrapping_add(1), u32::MAX);
            self.window().len().min(TIE_SEARCH_KEYS_PER_THREAD * THREADS)
        } else {
            best.limit = pack_item(cutoff.ordered, cutoff.preference);
            if thread_index() == 0 {
                let len = if source == RecoverySource::SLAB {
                    split::slab_entry_count(&self.params, self.split_reader.block_count, state)
                } else {
                    self.padded_part_len(pieces)
                };
                best.memory.source_len.get_mut().store(0, len);
            }
            best.clear();
            best.memory.source_len.get().load(0)
        };
        let mut processed = 0;
        loop {
            let first = processed + thread_index() / WARP_SIZE * ITEMS_PER_WARP;
            let reloaded_row = self.rematerialize();
            let items = if source == RecoverySource::SLAB {
                reloaded_row.load_slab_items(first, len, state)
            } else {
                let RecoveryState { cutoff, pieces, .. } = state.recovery.load();
                // `min_key` excludes the keys that are better than a plateau, which `best` already has from
                // the slab.
                let (indices, min_key) = if source == RecoverySource::PLATEAU_TIES {
                    // The keys are visited in tie-break order, so position `i` is a preference.
                    let index =
                        |i: u32| if i < len { reloaded_row.preference().index_of(i) } else { u32::MAX };
                    (
                        from_fn(|i| index(first + i as u32 * WARP_SIZE + lane())),
                        cutoff.ordered.wrapping_add(1),
                    )
                } else {
                    (reloaded_row.lane_indices_in_part(first, len, pieces), 0)
                };
                reloaded_row.load_row_items(indices, min_key)
            };
            processed += ITEMS_PER_THREAD as u32 * THREADS;
            let count = best.insert(items, processed >= len);
            if processed >= len {
                return count;
            }
        }
    }

    /// Returns the number of positions that the recovery visits in this block's part of the row.
    ///
    /// The block visits one whole [piece](PieceLayout) per round. The total is rounded up to a multiple of
    /// [`ITEMS_PER_WARP`], and a final batch of `ITEMS_PER_WARP` positions covers the keys outside all
    /// pieces.
    #[inline(always)]
    fn padded_part_len(&self, PieceLayout { first_index, end_index, piece_shift, .. }: PieceLayout) -> u32 {
        let rounds = end_index
            .wrapping_sub(first_index)
            .div_ceil(self.split_reader.block_count.wrapping_shl(piece_shift).max(1));
        rounds.wrapping_shl(piece_shift).next_multiple_of(ITEMS_PER_WARP) + ITEMS_PER_WARP
    }

    /// Returns the row indices that this lane loads, when its warp's batch begins at position `first` of the
    /// block's part. `len` is the [padded length](Self::padded_part_len) of the part. A position without a
    /// key gets an index past the end of the row.
    #[inline(always)]
    fn lane_indices_in_part(&self, first: u32, len: u32, pieces: PieceLayout) -> [u32; ITEMS_PER_THREAD] {
        let RowReader { rank, block_count } = self.split_reader;
        if first + ITEMS_PER_WARP == len {
            // The final batch covers the keys outside all pieces, which only the row's first block reads.
            // Even lanes take the keys before the pieces, and odd lanes take the keys after them.
            let distance = lane() / 2;
            let index_before_pieces =
                if (distance as i32) < pieces.first_index as i32 { distance } else { u32::MAX };
            let index =
                if lane().is_multiple_of(2) { index_before_pieces } else { pieces.end_index + distance };
            return from_fn(|i| if i == 0 && rank == 0 { index } else { u32::MAX });
        }
        let round = first.wrapping_shr(pieces.piece_shift);
        let piece = round * block_count + piece_in_round(self.split_reader, round % pieces.period.max(1));
        let offset_in_piece = first - round.wrapping_shl(pieces.piece_shift) + lane();
        let lane_start =
            pieces.first_index.wrapping_add(piece.wrapping_shl(pieces.piece_shift) + offset_in_piece);
        // If a piece has only one key per lane, the lane's next key is in the next round.
        let stride =
            if pieces.piece_shift == WARP_SIZE.ilog2() { WARP_SIZE * block_count } else { WARP_SIZE };
        from_fn(|i| {
            let index = lane_start.wrapping_add(i as u32 * stride);
            if index < pieces.end_index { index } else { u32::MAX }
        })
    }

    /// Loads the keys at `indices`, and packs them into items. A key yields [`NO_ITEM`] if it is past the end
    /// of the [window](Self::window), is masked or skipped, or has an ordered key below `min_key`.
    #[inline(always)]
    fn load_row_items(&self, indices: [u32; ITEMS_PER_THREAD], min_key: u32) -> [u64; ITEMS_PER_THREAD] {
        let (window, order, preference) = (&self.window(), &self.params.order, self.preference());
        let clamped_indices = indices.map(|index| index.min(window.len() - 1));
        let keys = clamped_indices.map(|index| load_key(window, index));
        let mut are_present = indices.map(|index| index < window.len());
        if window.mask.is_present {
            are_present = from_fn(|i| are_present[i] & window.mask.allows(clamped_indices[i]));
        }
        from_fn(|i| {
            let ordered = order.ordered_key(keys[i]);
            let is_item = are_present[i] & !order.is_skipped(keys[i]) & (ordered >= min_key);
            if is_item { pack_item(ordered, preference.for_index(indices[i])) } else { NO_ITEM }
        })
    }

    /// Loads this lane's items from the slab, when its warp's batch begins at entry `first`. Entries from
    /// `len` on yield [`NO_ITEM`].
    ///
    /// # Safety
    ///
    /// The block must be the last block of its row.
    #[inline(always)]
    unsafe fn load_slab_items(&self, first: u32, len: u32, state: &SplitRowState) -> [u64; ITEMS_PER_THREAD] {
        let slab = split::row_slab(&self.params, self.split_reader.block_count, state);
        let preference = self.preference();
        let positions: [u32; ITEMS_PER_THREAD] = from_fn(|i| first + i as u32 * WARP_SIZE + lane());
        // Entries from `len` on are not loaded.
        let entries = positions.map(|position| slab.load_once_if_below(position.into(), position, len, 0));
        from_fn(|i| {
            // An entry from the general path has an ordered key and a preference. An entry from the fast path
            // has an `f32` key and an index, which must be converted.
            let (key, index_or_preference, is_ordered) = unpack_entry(entries[i]);
            // If the keys or the lengths have changed during the launch, the slab may hold arbitrary values.
            let index_or_preference = index_or_preference.min(preference.max_value());
            let fast_path_item = pack_item(
                normalized_to_ordered::<K>(f32::from_bits(key), &self.params),
                preference.for_index(index_or_preference),
            );
            let item = if is_ordered { pack_item(key, index_or_preference) } else { fast_path_item };
            if positions[i] < len { item } else { NO_ITEM }
        })
    }
}
