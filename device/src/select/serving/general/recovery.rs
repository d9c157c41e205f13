//! The rescue of a [split row](super::super::split) that is in [trouble](RecoveryState). It
//! keeps the [`RunningTopK`] items of up to three sources in turn, of which none is the whole row:
//!
//! ```text
//! PART   the block's own pieces; it then hands over at most k items
//! SLAB   in the last block: what all have handed over
//! TIES   if that is too little: the ties of a plateau near the preferred end
//! ```
//!
//! If these have fewer than `k` items, the bound was too tight, and the row is left to the last block.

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

/// The items that a thread loads at a time, and those of a warp.
const ITEMS_PER_THREAD: usize = 8;
const ITEMS_PER_WARP: u32 = ITEMS_PER_THREAD as u32 * WARP_SIZE;

/// Where items come from. It is a word, so that one loop serves all.
#[derive(Clone, Copy, PartialEq, Eq)]
struct RecoverySource(u32);

impl RecoverySource {
    const BLOCK_PART: Self = Self(0);
    const SLAB: Self = Self(1);
    const PLATEAU_TIES: Self = Self(2);
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// Goes on with a split row that has this `outcome`. The last block lists its items.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. A barrier has followed the note of the trouble.
    #[inline(always)]
    pub(super) unsafe fn recover(
        &self,
        outcome: JobOutcome,
        notes: &SplitRowState,
        GeneralMemory { recovery: memory, counts, list, .. }: &mut GeneralMemory,
    ) -> GeneralItemList {
        begin_stage!("rescue");
        let mut best = RunningTopK::<THREADS> { memory, k: self.window().selected_count(), limit: 0 };
        let mut source = if outcome == JobOutcome::RECOVER_PART {
            RecoverySource::BLOCK_PART
        } else {
            RecoverySource::SLAB
        };
        loop {
            let count = self.rematerialize().select_from_source(source, notes, &mut best);
            let items = best.memory.items.get();
            let RecoveryState { cutoff, is_above_plateau, .. } = notes.recovery.load();
            if source == RecoverySource::BLOCK_PART {
                let entry = |at| pack_ordered_entry((items.load(at) >> 32) as u32, items.load(at) as u32);
                let (params, parts) = (&self.parameter.get(), self.split_reader.size);
                if split::publish_to_slab::<THREADS>(
                    params,
                    parts,
                    notes,
                    counts,
                    [count, TOO_MANY_CANDIDATES],
                    entry,
                ) == NOT_LAST_BLOCK
                {
                    return GeneralItemList::without_work(JobOutcome::DONE);
                }
            } else if (count == best.k) | (cutoff == Cutoff::ALL) {
                strided(thread_index(), count, THREADS)
                    .for_each(|at| list.get_mut().store(at, items.load(at) as u32));
                block::sync();
                return GeneralItemList::without_splitter(OutputPart::whole(count));
            } else if (source == RecoverySource::PLATEAU_TIES) | !is_above_plateau {
                return GeneralItemList::without_work(JobOutcome::READ_ROW_ALONE);
            }
            // Opaque, so that the loop is not unrolled.
            source = RecoverySource(opaque(source.0 + 1));
        }
    }

    /// Leaves the `best` items of a source, and returns their number.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    #[inline(always)]
    unsafe fn select_from_source(
        &self,
        source: RecoverySource,
        notes: &SplitRowState,
        best: &mut RunningTopK<'_, THREADS>,
    ) -> u32 {
        let RecoveryState { cutoff, pieces, .. } = notes.recovery.load();
        let len = if source == RecoverySource::PLATEAU_TIES {
            best.limit = pack_item(cutoff.ordered.wrapping_add(1), u32::MAX);
            self.window().len().min(TIE_SEARCH_KEYS_PER_THREAD * THREADS)
        } else {
            best.limit = pack_item(cutoff.ordered, cutoff.preference);
            if thread_index() == 0 {
                let len = if source == RecoverySource::SLAB {
                    split::slab_entry_count(&self.params, self.split_reader.size, notes)
                } else {
                    self.padded_part_len(pieces)
                };
                best.memory.source_len.get_mut().store(0, len);
            }
            best.clear();
            best.memory.source_len.get().load(0)
        };
        let mut done = 0;
        loop {
            let first = done + thread_index() / WARP_SIZE * ITEMS_PER_WARP;
            let row = self.rematerialize();
            let items = if source == RecoverySource::SLAB {
                row.load_slab_items(first, len, notes)
            } else {
                let RecoveryState { cutoff, pieces, .. } = notes.recovery.load();
                let (indices, least) = if source == RecoverySource::PLATEAU_TIES {
                    let index = |nth: u32| if nth < len { row.preference().index_of(nth) } else { u32::MAX };
                    (
                        from_fn(|nth| index(first + nth as u32 * WARP_SIZE + lane())),
                        cutoff.ordered.wrapping_add(1),
                    )
                } else {
                    (row.lane_indices_in_part(first, len, pieces), 0)
                };
                row.load_row_items(indices, least)
            };
            done += ITEMS_PER_THREAD as u32 * THREADS;
            let count = best.insert(items, done >= len);
            if done >= len {
                return count;
            }
        }
    }

    /// The keys in the pieces of a block, in whole rounds and whole batches of a warp, and one more such
    /// batch for the keys outside all pieces.
    #[inline(always)]
    fn padded_part_len(&self, PieceLayout { first_index, end_index, piece_shift, .. }: PieceLayout) -> u32 {
        let rounds = end_index
            .wrapping_sub(first_index)
            .div_ceil(self.split_reader.size.wrapping_shl(piece_shift).max(1));
        rounds.wrapping_shl(piece_shift).next_multiple_of(ITEMS_PER_WARP) + ITEMS_PER_WARP
    }

    /// The indices of this lane's keys, if its warp begins with key `first` of the part's `len`. Those of no
    /// key lie behind the row.
    #[inline(always)]
    fn lane_indices_in_part(&self, first: u32, len: u32, pieces: PieceLayout) -> [u32; ITEMS_PER_THREAD] {
        let RowReader { rank, size } = self.split_reader;
        if first + ITEMS_PER_WARP == len {
            // Half of the lanes look before the pieces, and half behind them.
            let distance = lane() / 2;
            let before = if (distance as i32) < pieces.first_index as i32 { distance } else { u32::MAX };
            let index = if lane().is_multiple_of(2) { before } else { pieces.end_index + distance };
            return from_fn(|nth| if nth == 0 && rank == 0 { index } else { u32::MAX });
        }
        let round = first.wrapping_shr(pieces.piece_shift);
        let piece = round * size + piece_in_round(self.split_reader, round % pieces.period.max(1));
        let in_piece = first - round.wrapping_shl(pieces.piece_shift) + lane();
        let own = pieces.first_index.wrapping_add(piece.wrapping_shl(pieces.piece_shift) + in_piece);
        let apart = if pieces.piece_shift == WARP_SIZE.ilog2() { WARP_SIZE * size } else { WARP_SIZE };
        from_fn(|nth| {
            let index = own.wrapping_add(nth as u32 * apart);
            if index < pieces.end_index { index } else { u32::MAX }
        })
    }

    /// The items of those keys that are there, and whose ordered key is at least `least`.
    #[inline(always)]
    fn load_row_items(&self, indices: [u32; ITEMS_PER_THREAD], least: u32) -> [u64; ITEMS_PER_THREAD] {
        let (window, order, preference) = (&self.window(), &self.params.order, self.preference());
        let in_row = indices.map(|index| index.min(window.len() - 1));
        let keys = in_row.map(|index| load_key(window, index));
        let mut are_there = indices.map(|index| index < window.len());
        if window.mask.is_present {
            are_there = from_fn(|nth| are_there[nth] & window.mask.allows(in_row[nth]));
        }
        from_fn(|nth| {
            let ordered = order.ordered_key(keys[nth]);
            let is_item = are_there[nth] & !order.is_skipped(keys[nth]) & (ordered >= least);
            if is_item { pack_item(ordered, preference.for_index(indices[nth])) } else { NO_ITEM }
        })
    }

    /// This lane's items, if its warp begins with entry `first` of the slab's `len`.
    ///
    /// # Safety
    ///
    /// The block is the last of its row.
    #[inline(always)]
    unsafe fn load_slab_items(&self, first: u32, len: u32, notes: &SplitRowState) -> [u64; ITEMS_PER_THREAD] {
        let slab = split::row_slab(&self.params, self.split_reader.size, notes);
        let preference = self.preference();
        let places: [u32; ITEMS_PER_THREAD] = from_fn(|nth| first + nth as u32 * WARP_SIZE + lane());
        let entries = places.map(|at| slab.load_once_if_below(at.into(), at, len, 0));
        from_fn(|nth| {
            let (key, index, is_ordered) = unpack_entry(entries[nth]);
            // If keys or lengths have changed, the slab may have anything.
            let index = index.min(preference.max_value());
            let of_fast_path = pack_item(
                normalized_to_ordered::<K>(f32::from_bits(key), &self.params),
                preference.for_index(index),
            );
            let of_entry = if is_ordered { pack_item(key, index) } else { of_fast_path };
            if places[nth] < len { of_entry } else { NO_ITEM }
        })
    }
}
