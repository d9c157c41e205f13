//! From logits to scores, with the bits that a GPU gives.

use super::tile::{Rows, Tile};
use crate::cpu::runtime::simd::{Simd, Vectorized, dispatch};
use crate::logit::largest;
use cluster_topk_abi::logits::{EXPONENTIAL_TAIL_LOGIT, sigmoid, softmax_term, sqrt_softplus};
use cluster_topk_abi::params::{RouterConfig, Scoring};
use core::ops::Add;
use fearless_simd::{Select, SimdBase, f32x16};

/// Scores, and the memory to compute them.
#[derive(Default)]
pub(super) struct Scores {
    pub(super) tile: Tile,
    /// It is free once the scores are there.
    pub(super) spare: Tile,
    /// Of each row of a softmax, its largest logit and the sum of its terms.
    largest: Vec<f32>,
    sums: Vec<f32>,
}

impl Scores {
    /// Takes the scores of each row of `logits`, or if it `may_lift`, a multiple of them.
    pub(super) fn activate(&mut self, scoring: Scoring, may_lift: bool, logits: Rows<'_>) {
        dispatch(Activation { scoring, may_lift, logits, scores: self });
    }

    /// Copies the scores of a softmax, with zeros for a row whose largest logit is infinite.
    pub(super) fn copy_softmax(&self, out: &mut [f32]) {
        out.copy_from_slice(self.tile.rows().all());
        let rows = out.chunks_exact_mut(self.tile.rows().length).zip(&self.largest);
        rows.filter(|(_, largest)| largest.is_infinite()).for_each(|(row, _)| row.fill(0.0));
    }
}

struct Activation<'a> {
    scoring: Scoring,
    may_lift: bool,
    logits: Rows<'a>,
    scores: &'a mut Scores,
}

impl Vectorized for Activation<'_> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        match self.scoring {
            Scoring::Precomputed => self.scores.tile.map(self.logits, |score| score),
            Scoring::Sigmoid => self.each(sigmoid),
            Scoring::SqrtSoftplus => self.each(sqrt_softplus),
            Scoring::Softmax => self.softmax(simd),
        }
    }
}

impl Activation<'_> {
    #[inline(always)]
    fn each(self, score: impl Fn(f32) -> f32 + Copy) {
        let Self { logits, scores, may_lift, .. } = self;
        // With such a reduction LLVM also overlaps several vectors, whose chains of operations are long.
        let mut in_tail = 0u32;
        scores.tile.map(logits, |logit| {
            in_tail += u32::from(logit < EXPONENTIAL_TAIL_LOGIT);
            score(logit)
        });
        if !may_lift || in_tail == 0 {
            return;
        }
        for (scores, logits) in scores.tile.each_mut().zip(logits.each()) {
            let best = largest(logits);
            if RouterConfig::can_shift_logits(best) {
                for (to, &logit) in scores.iter_mut().zip(logits) {
                    *to = score(RouterConfig::shifted_logit(logit, best));
                }
            }
        }
    }

    #[inline(always)]
    fn softmax<S: Simd>(self, simd: S) {
        let Self { logits, scores: Scores { tile, spare: terms, largest, sums }, .. } = self;
        logits.reduce(simd, f32::NEG_INFINITY, larger, largest);
        terms.map_by_row(simd, logits, largest, softmax_term);
        terms.rows().reduce(simd, 0.0, f32x16::add, sums);
        sums.iter_mut().for_each(|sum| *sum = if *sum == 0.0 { 1.0 } else { *sum });
        tile.map_by_row(simd, terms.rows(), sums, |term, sum| term / sum);
    }
}

/// A logit that is a NaN is never the larger.
#[inline(always)]
fn larger<S: Simd>(best: f32x16<S>, logit: f32x16<S>) -> f32x16<S> {
    logit.simd_gt(best).select(logit, best)
}
