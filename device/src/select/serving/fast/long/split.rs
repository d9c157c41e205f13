//! The candidates of a [split row](crate::select::serving::split). Its slab has their words.

use super::super::row::normalized_to_ordered;
use super::LongRow;
use super::batch::BATCH_SIZE;
use super::filter::{LongRowBuckets, LongRowCandidate, LongRowFilter};
use super::memory::{LongRowBoundMemory, LongRowCounts};
use crate::arch::block;
use crate::arch::global::Global;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::strided;
use crate::primitives::vectors::{f32_to_key, left_aligned_bits};
use crate::select::serving::memory::{RecoveryState, SharedCell, SplitRowState};
use crate::select::serving::split::{NOT_LAST_BLOCK, candidates_fit, publish_to_slab, row_slab};
use crate::select::serving::thread_index;
use crate::stages::cutoff::Cutoff;
use cluster_topk_abi::params::FastPathFlags;
use core::array::from_fn;

/// Where the candidates of a split row are, once a block has handed over its own.
pub(super) enum CandidateLocation {
    /// It is the last block, and has kept and counted them as if it had read the row alone.
    InThisBlock,
    /// It is not the last.
    LeftToLastBlock,
    /// It is the last, but some block has been in trouble, or its slots do not hold them.
    InSlab,
    /// It has not handed them over: it has met a NaN, or they are too many.
    NotPublished,
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Hands over this block's candidates.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, once they have kept the candidates of a split row.
    #[inline(always)]
    pub(super) unsafe fn publish_candidates(
        &self,
        notes: &SplitRowState,
        filter: &SharedCell<LongRowFilter>,
        candidates: &mut SharedRegion<u64>,
        counts: &mut LongRowCounts,
    ) -> CandidateLocation {
        let params = &self.row.parameter.get();
        block::sync();
        let [kept, obstacles] =
            [&counts.candidate_count, &counts.fallback_flag].map(|counter| counter.get().load(0));
        let parts = self.reader.size;
        if (obstacles != 0) | !candidates_fit(&params.plan, parts, kept) {
            return CandidateLocation::NotPublished;
        }
        let all = publish_to_slab::<THREADS>(params, parts, notes, counts, [kept; 2], |at| {
            candidates.get().load(at)
        });
        if all > params.plan.slab_capacity {
            return if all == NOT_LAST_BLOCK {
                CandidateLocation::LeftToLastBlock
            } else {
                CandidateLocation::InSlab
            };
        }
        self.load_slab_candidates(
            row_slab(params, parts, notes),
            all,
            filter.load().buckets,
            candidates,
            counts,
        );
        CandidateLocation::InThisBlock
    }

    /// What a block notes if it cannot go on. The general path then needs the bound in its own terms.
    #[inline(always)]
    pub(super) fn recovery_state(&self, bound: &LongRowBoundMemory) -> RecoveryState {
        let params = &self.row.parameter.get();
        let plateau = bound.sample_summary.load().plateau;
        let least = if plateau.is_nan() { -bound.filter.load().negated_bound } else { plateau };
        // A key next to the bound, on either side.
        let most =
            if self.row.is_f16() && plateau.is_nan() { self.row.outlier_magnitude() } else { f32::INFINITY };
        let near = if least > most {
            most
        } else if least < -most {
            -most
        } else {
            least
        };
        let near = self
            .row
            .normalize_key(left_aligned_bits(f32_to_key::<K>(near * self.row.sign(), self.row.is_f16())));
        let passes = plateau.is_nan() & (near >= least);
        let ordered = normalized_to_ordered::<K>(near, params).wrapping_sub((!passes).into());
        let drops_nothing =
            (plateau == f32::NEG_INFINITY) & self.row.has_flag(FastPathFlags::SKIPS_NEG_INFINITY);
        RecoveryState {
            cutoff: if drops_nothing { Cutoff::ALL } else { Cutoff { ordered, preference: u32::MAX } },
            is_above_plateau: !plateau.is_nan(),
            pieces: self.piece_layout(),
        }
    }

    /// Copies the `all` candidates of the slab to the slots, and counts them.
    ///
    /// # Safety
    ///
    /// All threads of the last block of a split row call it.
    #[inline(always)]
    unsafe fn load_slab_candidates(
        &self,
        slab: Global<u64>,
        all: u32,
        buckets: LongRowBuckets,
        candidates: &mut SharedRegion<u64>,
        counts: &mut LongRowCounts,
    ) {
        for first in strided(thread_index(), all, BATCH_SIZE as u32 * THREADS) {
            // Beyond the end the last one is loaded again: without a branch all loads are in flight together.
            let slots: [u32; BATCH_SIZE] = from_fn(|nth| first + nth as u32 * THREADS);
            let words = slots.map(|slot| slab.load_once(slot.min(all - 1).into()));
            for nth in 0..BATCH_SIZE {
                let LongRowCandidate { key, index } = LongRowCandidate::from_word(words[nth]);
                counts.count_if(buckets.bucket_of(key), slots[nth] < all);
                // If keys or lengths have changed, the slab may have anything.
                let candidate = LongRowCandidate { key, index: index.min(self.row.len - 1) };
                if slots[nth] < all {
                    candidates.get_mut().store(slots[nth], candidate.to_word());
                }
            }
        }
    }
}
