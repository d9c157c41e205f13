//! Converts logits to scores. The results are bit-identical to those of the GPU kernels.

use super::tile::{RouterTile, TileView};
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use crate::logit::find_max_logit;
use cluster_topk_abi::logits::{EXPONENTIAL_TAIL_LOGIT, sigmoid, softmax_term, sqrt_softplus};
use cluster_topk_abi::params::{RouterConfig, Scoring};
use core::ops::Add;
use fearless_simd::{Select, SimdBase, f32x16};

/// The scores of a tile of tokens, and the buffers for computing them.
#[derive(Default)]
pub(super) struct RouterScores {
    pub(super) tile: RouterTile,
    /// Holds the terms of a softmax. The caller may reuse it once the scores have been computed.
    pub(super) spare_tile: RouterTile,
    /// The largest logit of each row, for a softmax.
    max_logits: Vec<f32>,
    /// The sum of each row's terms, for a softmax.
    softmax_sums: Vec<f32>,
}

impl RouterScores {
    /// Computes the scores of `logits` in `self.tile`. If `may_shift_logits` is set, a row of very negative
    /// logits is [shifted](RouterConfig::shifted_logit) to avoid underflow, which multiplies its scores by a
    /// common factor. A softmax and precomputed scores ignore that flag.
    pub(super) fn compute(&mut self, scoring: Scoring, may_shift_logits: bool, logits: TileView<'_>) {
        dispatch(ComputeScoresOp { scoring, may_shift_logits, logits, scores: self });
    }

    /// Copies the scores of a softmax to `out`. A row whose largest logit is infinite is written as zeros.
    pub(super) fn copy_softmax(&self, out: &mut [f32]) {
        out.copy_from_slice(self.tile.view().as_slice());
        let rows = out.chunks_exact_mut(self.tile.view().row_len).zip(&self.max_logits);
        rows.filter(|(_, max_logit)| max_logit.is_infinite()).for_each(|(row, _)| row.fill(0.0));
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
        // Count the logits that are low enough to be shifted. As a side effect, this reduction makes LLVM
        // interleave several vectors, which hides the latency of their long dependency chains.
        let mut tail_count = 0u32;
        scores.tile.map_from(logits, |logit| {
            tail_count += u32::from(logit < EXPONENTIAL_TAIL_LOGIT);
            score(logit)
        });
        if !may_shift_logits || tail_count == 0 {
            return;
        }
        for (scores, logits) in scores.tile.iter_rows_mut().zip(logits.iter_rows()) {
            let max_logit = find_max_logit(logits);
            if RouterConfig::can_shift_logits(max_logit) {
                for (to, &logit) in scores.iter_mut().zip(logits) {
                    *to = score(RouterConfig::shifted_logit(logit, max_logit));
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
        // Avoid 0 / 0 in a row whose terms are all zero.
        softmax_sums.iter_mut().for_each(|sum| *sum = if *sum == 0.0 { 1.0 } else { *sum });
        tile.map_with_row_values(simd, terms.view(), softmax_sums, |term, sum| term / sum);
    }
}

/// Returns the lane-wise maximum, keeping `best` where `logit` is NaN.
#[inline(always)]
fn max_ignoring_nan<S: Simd>(best: f32x16<S>, logit: f32x16<S>) -> f32x16<S> {
    logit.simd_gt(best).select(logit, best)
}
