//! From logits to scores, with the bits that a GPU gives.

use super::tile::{RouterTile, TileView};
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use crate::logit::find_max_logit;
use cluster_topk_abi::logits::{EXPONENTIAL_TAIL_LOGIT, sigmoid, softmax_term, sqrt_softplus};
use cluster_topk_abi::params::{RouterConfig, Scoring};
use core::ops::Add;
use fearless_simd::{Select, SimdBase, f32x16};

/// Scores, and the memory to compute them.
#[derive(Default)]
pub(super) struct RouterScores {
    pub(super) tile: RouterTile,
    /// It is free once the scores are there.
    pub(super) spare_tile: RouterTile,
    /// Of each row of a softmax, its largest logit and the sum of its terms.
    max_logits: Vec<f32>,
    softmax_sums: Vec<f32>,
}

impl RouterScores {
    /// Takes the scores of each row of `logits`, or if it `may_shift_logits`, a multiple of them.
    pub(super) fn compute(&mut self, scoring: Scoring, may_shift_logits: bool, logits: TileView<'_>) {
        dispatch(ComputeScoresOp { scoring, may_shift_logits, logits, scores: self });
    }

    /// Copies the scores of a softmax, with zeros for a row whose largest logit is infinite.
    pub(super) fn copy_softmax(&self, out: &mut [f32]) {
        out.copy_from_slice(self.tile.view().as_slice());
        let rows = out.chunks_exact_mut(self.tile.view().row_len).zip(&self.max_logits);
        rows.filter(|(_, largest)| largest.is_infinite()).for_each(|(row, _)| row.fill(0.0));
    }
}

struct ComputeScoresOp<'a> {
    scoring: Scoring,
    may_shift_logits: bool,
    logits: TileView<'a>,
    scores: &'a mut RouterScores,
}

impl SimdOp for ComputeScoresOp<'_> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        match self.scoring {
            Scoring::Precomputed => self.scores.tile.map_from(self.logits, |score| score),
            Scoring::Sigmoid => self.apply_elementwise(sigmoid),
            Scoring::SqrtSoftplus => self.apply_elementwise(sqrt_softplus),
            Scoring::Softmax => self.apply_softmax(simd),
        }
    }
}

impl ComputeScoresOp<'_> {
    #[inline(always)]
    fn apply_elementwise(self, score: impl Fn(f32) -> f32 + Copy) {
        let Self { logits, scores, may_shift_logits, .. } = self;
        // With such a reduction LLVM also overlaps several vectors, whose chains of operations are long.
        let mut in_tail = 0u32;
        scores.tile.map_from(logits, |logit| {
            in_tail += u32::from(logit < EXPONENTIAL_TAIL_LOGIT);
            score(logit)
        });
        if !may_shift_logits || in_tail == 0 {
            return;
        }
        for (scores, logits) in scores.tile.iter_rows_mut().zip(logits.iter_rows()) {
            let best = find_max_logit(logits);
            if RouterConfig::can_shift_logits(best) {
                for (to, &logit) in scores.iter_mut().zip(logits) {
                    *to = score(RouterConfig::shifted_logit(logit, best));
                }
            }
        }
    }

    #[inline(always)]
    fn apply_softmax<S: Simd>(self, simd: S) {
        let Self {
            logits, scores: RouterScores { tile, spare_tile: terms, max_logits, softmax_sums }, ..
        } = self;
        logits.reduce_rows(simd, f32::NEG_INFINITY, max_ignoring_nan, max_logits);
        terms.map_with_row_values(simd, logits, max_logits, softmax_term);
        terms.view().reduce_rows(simd, 0.0, f32x16::add, softmax_sums);
        softmax_sums.iter_mut().for_each(|sum| *sum = if *sum == 0.0 { 1.0 } else { *sum });
        tile.map_with_row_values(simd, terms.view(), softmax_sums, |term, sum| term / sum);
    }
}

/// A logit that is a NaN is never the larger.
#[inline(always)]
fn max_ignoring_nan<S: Simd>(best: f32x16<S>, logit: f32x16<S>) -> f32x16<S> {
    logit.simd_gt(best).select(logit, best)
}
