//! The rescue of a [split row](super::super::split) that is in [trouble](Trouble). It
//! keeps the [`Best`] items of up to three sources in turn, of which none is the whole row:
//!
//! ```text
//! PART   the block's own pieces; it then hands over at most k items
//! SLAB   in the last block: what all have handed over
//! TIES   if that is too little: the ties of a plateau near the preferred end
//! ```
//!
//! If these have fewer than `k` items, the bound was too tight, and the row is left to the last block.

use super::super::Outcome;
use super::super::fast::ordered_of_signed;
use super::super::memory::{Pieces, Reader, SplitNotes, Trouble};
use super::super::rank::item_of;
use super::super::split::NEAR_KEYS_OF_THREAD;
use super::super::split::{self, NOT_LAST, TOO_MANY, halves_of, ordered_entry, place_in_round};
use super::best::{Best, NO_ITEM};
use super::fill::load_key;
use super::list::Listed;
use super::memory::Memory;
use super::{Row, lane, thread_index};
use crate::arch::thread::WARP;
use crate::arch::{begin_stage, block, opaque};
use crate::output::row::Part;
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use crate::stages::cutoff::Cutoff;
use core::array::from_fn;

/// The items that a thread loads at a time, and those of a warp.
const AT_ONCE: usize = 8;
const OF_WARP: u32 = AT_ONCE as u32 * WARP;

/// Where items come from. It is a word, so that one loop serves all.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Source(u32);

impl Source {
    const PART: Self = Self(0);
    const SLAB: Self = Self(1);
    const TIES: Self = Self(2);
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<'_, K, THREADS, IN_CLUSTER> {
    /// Goes on with a split row that has this `outcome`. The last block lists its items.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. A barrier has followed the note of the trouble.
    #[inline(always)]
    pub(super) unsafe fn rescue(
        &self,
        outcome: Outcome,
        notes: &SplitNotes,
        Memory { rescue: memory, counts, list, .. }: &mut Memory,
    ) -> Listed {
        begin_stage!("rescue");
        let mut best = Best::<THREADS> { memory, k: self.window().selected(), limit: 0 };
        let mut source = if outcome == Outcome::PART_IN_TROUBLE { Source::PART } else { Source::SLAB };
        loop {
            let count = self.afresh().take_all(source, notes, &mut best);
            let items = best.memory.items.get();
            let Trouble { cutoff, is_above_plateau, .. } = notes.trouble.load();
            if source == Source::PART {
                let entry = |at| ordered_entry((items.load(at) >> 32) as u32, items.load(at) as u32);
                let (params, parts) = (&self.parameter.get(), self.split.size);
                if split::hand_over::<THREADS>(params, parts, notes, counts, [count, TOO_MANY], entry)
                    == NOT_LAST
                {
                    return Listed::nothing(Outcome::DONE);
                }
            } else if (count == best.k) | (cutoff == Cutoff::ALL) {
                strided(thread_index(), count, THREADS)
                    .for_each(|at| list.get_mut().store(at, items.load(at) as u32));
                block::sync();
                return Listed::decided(Part::whole(count));
            } else if (source == Source::TIES) | !is_above_plateau {
                return Listed::nothing(Outcome::LEFT_TO_THIS_BLOCK);
            }
            // Opaque, so that the loop is not unrolled.
            source = Source(opaque(source.0 + 1));
        }
    }

    /// Leaves the `best` items of a source, and returns their number.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    #[inline(always)]
    unsafe fn take_all(&self, source: Source, notes: &SplitNotes, best: &mut Best<'_, THREADS>) -> u32 {
        let Trouble { cutoff, pieces, .. } = notes.trouble.load();
        let len = if source == Source::TIES {
            best.limit = item_of(cutoff.ordered.wrapping_add(1), u32::MAX);
            self.window().len().min(NEAR_KEYS_OF_THREAD * THREADS)
        } else {
            best.limit = item_of(cutoff.ordered, cutoff.preference);
            if thread_index() == 0 {
                let len = if source == Source::SLAB {
                    split::entries(&self.params, self.split.size, notes)
                } else {
                    self.keys_of_part(pieces)
                };
                best.memory.len.get_mut().store(0, len);
            }
            best.clear();
            best.memory.len.get().load(0)
        };
        let mut done = 0;
        loop {
            let first = done + thread_index() / WARP * OF_WARP;
            let row = self.afresh();
            let items = if source == Source::SLAB {
                row.items_of_slab(first, len, notes)
            } else {
                let Trouble { cutoff, pieces, .. } = notes.trouble.load();
                let (indices, least) = if source == Source::TIES {
                    let index = |nth: u32| if nth < len { row.preference().index_of(nth) } else { u32::MAX };
                    (from_fn(|nth| index(first + nth as u32 * WARP + lane())), cutoff.ordered.wrapping_add(1))
                } else {
                    (row.indices_of_part(first, len, pieces), 0)
                };
                row.items_of_keys(indices, least)
            };
            done += AT_ONCE as u32 * THREADS;
            let count = best.take(items, done >= len);
            if done >= len {
                return count;
            }
        }
    }

    /// The keys in the pieces of a block, in whole rounds and whole batches of a warp, and one more such
    /// batch for the keys outside all pieces.
    #[inline(always)]
    fn keys_of_part(&self, Pieces { first, end, shift, .. }: Pieces) -> u32 {
        let rounds = end.wrapping_sub(first).div_ceil(self.split.size.wrapping_shl(shift).max(1));
        rounds.wrapping_shl(shift).next_multiple_of(OF_WARP) + OF_WARP
    }

    /// The indices of this lane's keys, if its warp begins with key `first` of the part's `len`. Those of no
    /// key lie behind the row.
    #[inline(always)]
    fn indices_of_part(&self, first: u32, len: u32, pieces: Pieces) -> [u32; AT_ONCE] {
        let Reader { rank, size } = self.split;
        if first + OF_WARP == len {
            // Half of the lanes look before the pieces, and half behind them.
            let distance = lane() / 2;
            let before = if (distance as i32) < pieces.first as i32 { distance } else { u32::MAX };
            let index = if lane().is_multiple_of(2) { before } else { pieces.end + distance };
            return from_fn(|nth| if nth == 0 && rank == 0 { index } else { u32::MAX });
        }
        let round = first.wrapping_shr(pieces.shift);
        let piece = round * size + place_in_round(self.split, round % pieces.period.max(1));
        let in_piece = first - round.wrapping_shl(pieces.shift) + lane();
        let own = pieces.first.wrapping_add(piece.wrapping_shl(pieces.shift) + in_piece);
        let apart = if pieces.shift == WARP.ilog2() { WARP * size } else { WARP };
        from_fn(|nth| {
            let index = own.wrapping_add(nth as u32 * apart);
            if index < pieces.end { index } else { u32::MAX }
        })
    }

    /// The items of those keys that are there, and whose ordered key is at least `least`.
    #[inline(always)]
    fn items_of_keys(&self, indices: [u32; AT_ONCE], least: u32) -> [u64; AT_ONCE] {
        let (window, order, preference) = (&self.window(), &self.params.order, self.preference());
        let in_row = indices.map(|index| index.min(window.len() - 1));
        let keys = in_row.map(|index| load_key(window, index));
        let mut are_there = indices.map(|index| index < window.len());
        if window.mask.is_there {
            are_there = from_fn(|nth| are_there[nth] & window.mask.bit(in_row[nth]));
        }
        from_fn(|nth| {
            let ordered = order.ordered(keys[nth]);
            let is_item = are_there[nth] & !order.skips(keys[nth]) & (ordered >= least);
            if is_item { item_of(ordered, preference.of_index(indices[nth])) } else { NO_ITEM }
        })
    }

    /// This lane's items, if its warp begins with entry `first` of the slab's `len`.
    ///
    /// # Safety
    ///
    /// The block is the last of its row.
    #[inline(always)]
    unsafe fn items_of_slab(&self, first: u32, len: u32, notes: &SplitNotes) -> [u64; AT_ONCE] {
        let slab = split::slab(&self.params, self.split.size, notes);
        let preference = self.preference();
        let places: [u32; AT_ONCE] = from_fn(|nth| first + nth as u32 * WARP + lane());
        let entries = places.map(|at| slab.load_once_below(at.into(), at, len, 0));
        from_fn(|nth| {
            let (key, index, is_ordered) = halves_of(entries[nth]);
            // If keys or lengths have changed, the slab may have anything.
            let index = index.min(preference.greatest());
            let of_fast_path = item_of(
                ordered_of_signed::<K>(f32::from_bits(key), &self.params),
                preference.of_index(index),
            );
            let of_entry = if is_ordered { item_of(key, index) } else { of_fast_path };
            if places[nth] < len { of_entry } else { NO_ITEM }
        })
    }
}
