//! Passes the candidates of a [split row](crate::select::serving::split) through the row's slab to the block
//! that finishes last. The *slab* is the row's part of the workspace. Each entry of the slab is a
//! [packed candidate](LongRowCandidate::to_word).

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

/// Where the candidates of a split row are after a block has tried to publish its own.
pub(super) enum CandidateLocation {
    /// This is the last block. It has stored and counted all candidates, as if it had read the row alone.
    InThisBlock,
    /// This block has published its candidates, and another block will finish the row.
    LeftToLastBlock,
    /// This is the last block, but the candidates remain in the slab: either another block needed recovery,
    /// or they do not fit in this block's slots.
    InSlab,
    /// This block has not published its candidates, because it has found a NaN or has too many.
    NotPublished,
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Publishes this block's candidates to the slab. The last block then loads the candidates of all blocks.
    ///
    /// # Safety
    ///
    /// The row must be split. All threads of the block must call this together, after
    /// [`collect_candidates`](Self::collect_candidates).
    #[inline(always)]
    pub(super) unsafe fn publish_candidates(
        &self,
        split_state: &SplitRowState,
        filter: &SharedCell<LongRowFilter>,
        candidates: &mut SharedRegion<u64>,
        counts: &mut LongRowCounts,
    ) -> CandidateLocation {
        let params = &self.row.parameter.get();
        block::sync();
        let [candidate_count, fallback_flag] =
            [&counts.candidate_count, &counts.fallback_flag].map(|counter| counter.get().load(0));
        let block_count = self.reader.block_count;
        if (fallback_flag != 0) | !candidates_fit(&params.plan, block_count, candidate_count) {
            return CandidateLocation::NotPublished;
        }
        // The block writes `candidate_count` entries, and also reports that count to the last block.
        let total_count = publish_to_slab::<THREADS>(
            params,
            block_count,
            split_state,
            counts,
            [candidate_count; 2],
            |slot| candidates.get().load(slot),
        );
        // `NOT_LAST_BLOCK` exceeds any capacity. One comparison therefore detects both that this is not the
        // last block, and that the candidates do not fit.
        if total_count > params.plan.slab_capacity {
            return if total_count == NOT_LAST_BLOCK {
                CandidateLocation::LeftToLastBlock
            } else {
                CandidateLocation::InSlab
            };
        }
        self.load_slab_candidates(
            row_slab(params, block_count, split_state),
            total_count,
            filter.load().buckets,
            candidates,
            counts,
        );
        CandidateLocation::InThisBlock
    }

    /// Returns the state from which the general path recovers this block's part of the row. The general path
    /// needs the bound as an ordered key.
    #[inline(always)]
    pub(super) fn recovery_state(&self, bound: &LongRowBoundMemory) -> RecoveryState {
        let params = &self.row.parameter.get();
        let plateau = bound.sample_summary.load().plateau;
        // The threshold is the worst key that passes, or else the plateau, which itself does not pass.
        let threshold = if plateau.is_nan() { -bound.filter.load().negated_bound } else { plateau };
        // Round the threshold to a value of the key type. The result may be on either side of the threshold.
        // A bound for `f16` keys is first clamped to the largest finite `f16`.
        let max_magnitude =
            if self.row.is_f16() && plateau.is_nan() { self.row.outlier_magnitude() } else { f32::INFINITY };
        let clamped = if threshold > max_magnitude {
            max_magnitude
        } else if threshold < -max_magnitude {
            -max_magnitude
        } else {
            threshold
        };
        let rounded = self
            .row
            .normalize_key(left_aligned_bits(f32_to_key::<K>(clamped * self.row.sign(), self.row.is_f16())));
        let passes = plateau.is_nan() & (rounded >= threshold);
        // A `Cutoff` names the worst key that passes. So if the rounded key does not pass, use the next
        // better ordered key.
        let ordered = normalized_to_ordered::<K>(rounded, params).wrapping_sub((!passes).into());
        // If the plateau is −∞ and the call skips −∞, every key that can be selected passes.
        let admits_all =
            (plateau == f32::NEG_INFINITY) & self.row.has_flag(FastPathFlags::SKIPS_NEG_INFINITY);
        RecoveryState {
            cutoff: if admits_all { Cutoff::ALL } else { Cutoff { ordered, preference: u32::MAX } },
            is_above_plateau: !plateau.is_nan(),
            pieces: self.piece_layout(),
        }
    }

    /// Copies the first `total_count` candidates from the slab to this block's slots, and counts them in the
    /// histogram.
    ///
    /// # Safety
    ///
    /// All threads of the last block of a split row must call this, after [`publish_to_slab`], which clears
    /// `counts`. `total_count` must not exceed the plan's `slab_capacity`.
    #[inline(always)]
    unsafe fn load_slab_candidates(
        &self,
        slab: Global<u64>,
        total_count: u32,
        buckets: LongRowBuckets,
        candidates: &mut SharedRegion<u64>,
        counts: &mut LongRowCounts,
    ) {
        for first in strided(thread_index(), total_count, BATCH_SIZE as u32 * THREADS) {
            // Past the end, load the last entry again. Without a branch, all loads are in flight together.
            let slots: [u32; BATCH_SIZE] = from_fn(|i| first + i as u32 * THREADS);
            let words = slots.map(|slot| slab.load_once(slot.min(total_count - 1).into()));
            for i in 0..BATCH_SIZE {
                let LongRowCandidate { key, index } = LongRowCandidate::from_word(words[i]);
                counts.count_if(buckets.bucket_of(key), slots[i] < total_count);
                // If the keys or the lengths have changed during the launch, the slab may hold anything, so
                // clamp the index.
                let candidate = LongRowCandidate { key, index: index.min(self.row.len - 1) };
                if slots[i] < total_count {
                    candidates.get_mut().store(slots[i], candidate.to_word());
                }
            }
        }
    }
}
