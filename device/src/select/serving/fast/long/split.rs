//! The candidates of a [split row](crate::select::serving::split). Its slab has their words.

use super::super::row::ordered_of_signed;
use super::LongRow;
use super::batch::AT_ONCE;
use super::filter::{Buckets, Candidate, Filter};
use super::memory::{Bound, Counts};
use crate::arch::block;
use crate::arch::global::Global;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::primitives::strided;
use crate::primitives::vectors::{bits_of, key_of_number};
use crate::select::serving::memory::{Note, SplitNotes, Trouble};
use crate::select::serving::split::{NOT_LAST, hand_over, has_room, slab};
use crate::select::serving::thread_index;
use crate::stages::cutoff::Cutoff;
use cluster_topk_abi::params::FastFlags;
use core::array::from_fn;

/// Where the candidates of a split row are, once a block has handed over its own.
pub(super) enum Candidates {
    /// It is the last block, and has kept and counted them as if it had read the row alone.
    AllHere,
    /// It is not the last.
    Elsewhere,
    /// It is the last, but some block has been in trouble, or its slots do not hold them.
    InSlab,
    /// It has not handed them over: it has met a NaN, or they are too many.
    InTrouble,
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Hands over this block's candidates.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, once they have kept the candidates of a split row.
    #[inline(always)]
    pub(super) unsafe fn hand_over(
        &self,
        notes: &SplitNotes,
        filter: &Note<Filter>,
        candidates: &mut Region<u64>,
        counts: &mut Counts,
    ) -> Candidates {
        let params = &self.row.parameter.get();
        block::sync();
        let [kept, obstacles] = [&counts.kept, &counts.obstacles].map(|counter| counter.get().load(0));
        let parts = self.reader.size;
        if (obstacles != 0) | !has_room(&params.plan, parts, kept) {
            return Candidates::InTrouble;
        }
        let all =
            hand_over::<THREADS>(params, parts, notes, counts, [kept; 2], |at| candidates.get().load(at));
        if all > params.plan.slab {
            return if all == NOT_LAST { Candidates::Elsewhere } else { Candidates::InSlab };
        }
        self.take_over(slab(params, parts, notes), all, filter.load().buckets, candidates, counts);
        Candidates::AllHere
    }

    /// What a block notes if it cannot go on. The general path then needs the bound in its own terms.
    #[inline(always)]
    pub(super) fn trouble(&self, bound: &Bound) -> Trouble {
        let params = &self.row.parameter.get();
        let plateau = bound.sampled.load().plateau;
        let least = if plateau.is_nan() { -bound.filter.load().minus_bound } else { plateau };
        // A key next to the bound, on either side.
        let most = if self.row.has_halves() && plateau.is_nan() { self.row.huge() } else { f32::INFINITY };
        let near = if least > most {
            most
        } else if least < -most {
            -most
        } else {
            least
        };
        let near =
            self.row.signed(bits_of(key_of_number::<K>(near * self.row.sign(), self.row.has_halves())));
        let passes = plateau.is_nan() & (near >= least);
        let ordered = ordered_of_signed::<K>(near, params).wrapping_sub((!passes).into());
        let drops_nothing = (plateau == f32::NEG_INFINITY) & self.row.has(FastFlags::SKIPS_WORST);
        Trouble {
            cutoff: if drops_nothing { Cutoff::ALL } else { Cutoff { ordered, preference: u32::MAX } },
            is_above_plateau: !plateau.is_nan(),
            pieces: self.pieces(),
        }
    }

    /// Copies the `all` candidates of the slab to the slots, and counts them.
    ///
    /// # Safety
    ///
    /// All threads of the last block of a split row call it.
    #[inline(always)]
    unsafe fn take_over(
        &self,
        slab: Global<u64>,
        all: u32,
        buckets: Buckets,
        candidates: &mut Region<u64>,
        counts: &mut Counts,
    ) {
        for first in strided(thread_index(), all, AT_ONCE as u32 * THREADS) {
            // Beyond the end the last one is loaded again: without a branch all loads are in flight together.
            let slots: [u32; AT_ONCE] = from_fn(|nth| first + nth as u32 * THREADS);
            let words = slots.map(|slot| slab.load_once(slot.min(all - 1).into()));
            for nth in 0..AT_ONCE {
                let Candidate { key, index } = Candidate::of_word(words[nth]);
                counts.count(buckets.bucket(key), slots[nth] < all);
                // If keys or lengths have changed, the slab may have anything.
                let candidate = Candidate { key, index: index.min(self.row.len - 1) };
                if slots[nth] < all {
                    candidates.get_mut().store(slots[nth], candidate.word());
                }
            }
        }
    }
}
