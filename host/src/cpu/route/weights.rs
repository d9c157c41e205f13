//! Computes the output weights of the selected experts from their scores.

use super::scores::RouterScores;
use super::tile::{RouterTile, TileView};
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use cluster_topk_abi::params::{RouterConfig, Scaling};

/// The buffers for computing weights. Their tiles have one row per token, and one column per selected expert.
#[derive(Default)]
pub(super) struct RouterWeightScratch {
    /// For each selected expert, the offset of its token's row in the input tile.
    row_starts: Vec<u32>,
    logits: RouterTile,
    scores: RouterScores,
    sums: Vec<f32>,
}

impl RouterWeightScratch {
    /// Returns the weights of the selected `experts`, which lists k experts for each row of `inputs`.
    ///
    /// `inputs` holds the call's logits or scores. `scores` holds the values by which the experts were
    /// selected, without the bias.
    pub(super) fn compute(
        &mut self,
        config: RouterConfig,
        inputs: TileView<'_>,
        scores: TileView<'_>,
        experts: &[u32],
    ) -> TileView<'_> {
        let k = experts.len() / inputs.row_count;
        let may_shift_logits = config.scaling == Scaling::Normalize;
        if self.row_starts.len() < experts.len() {
            let starts = (0..inputs.row_count).map(|token| (token * inputs.row_len) as u32);
            self.row_starts = starts.flat_map(|start| core::iter::repeat_n(start, k)).collect();
        }
        let gather = |from: TileView<'_>, to: &mut RouterTile| {
            let from = from.as_slice();
            let selected = self.row_starts.iter().zip(experts);
            for (to, (start, expert)) in to.reshape(inputs.row_count, k).iter_mut().zip(selected) {
                *to = from[(start + expert) as usize];
            }
        };
        if config.selects_by_logits {
            gather(inputs, &mut self.logits);
            self.scores.compute(config.scoring, may_shift_logits, self.logits.view());
        } else {
            gather(scores, &mut self.scores.tile);
            // Tiny scores may come from shifted logits, or may have underflowed, so they are recomputed from
            // the logits of the selected experts. A logit of +∞ can make that unnecessary. The outer test
            // assumes that there is none, so that only rows of tiny scores are searched for one.
            if config.recomputes_tiny_scores(false) && self.scores.tile.view().iter_rows().any(are_all_tiny) {
                let mut recomputed = RouterScores::default();
                gather(inputs, &mut self.logits);
                recomputed.compute(config.scoring, may_shift_logits, self.logits.view());
                for ((scores, recomputed), inputs) in self
                    .scores
                    .tile
                    .iter_rows_mut()
                    .zip(recomputed.tile.view().iter_rows())
                    .zip(inputs.iter_rows())
                {
                    if are_all_tiny(scores) && config.recomputes_tiny_scores(inputs.contains(&f32::INFINITY))
                    {
                        scores.copy_from_slice(recomputed);
                    }
                }
            }
        }
        let RouterScores { tile: scores, spare_tile: weights, .. } = &mut self.scores;
        dispatch(ScaleWeightsOp { config, scores: scores.view(), sums: &mut self.sums, weights });
        weights.view()
    }
}

fn are_all_tiny(scores: &[f32]) -> bool {
    scores.iter().all(|&score| score < RouterConfig::TINY_SCORE)
}

/// Fills `weights` with the scaled scores, normalising each row first if the configuration asks for that.
struct ScaleWeightsOp<'a> {
    config: RouterConfig,
    scores: TileView<'a>,
    sums: &'a mut Vec<f32>,
    weights: &'a mut RouterTile,
}

impl SimdOp for ScaleWeightsOp<'_> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { config, scores, sums, weights } = self;
        if config.scaling != Scaling::Normalize {
            // The sum of the scores is used only for normalising, so any value will do.
            return weights.map_from(scores, |score| config.weight(score, 0.0));
        }
        sums.clear();
        // Add the scores in sequence, starting from 0.0, so that the sum is rounded exactly as on the GPU.
        sums.extend(scores.iter_rows().map(|row| row.iter().fold(0.0, |sum, score| sum + score)));
        weights.map_with_row_values(simd, scores, sums, |score, sum| config.weight(score, sum));
    }
}
