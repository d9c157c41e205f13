//! The weights of the selected experts.

use super::scores::RouterScores;
use super::tile::{RouterTile, TileView};
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use cluster_topk_abi::params::{RouterConfig, Scaling};

/// The memory to compute weights. Its tiles have a float for each selected expert.
#[derive(Default)]
pub(super) struct RouterWeightScratch {
    /// Where the row of each selected expert begins.
    row_starts: Vec<u32>,
    logits: RouterTile,
    scores: RouterScores,
    sums: Vec<f32>,
}

impl RouterWeightScratch {
    /// The weights of `k` `experts` for each row of `given`. `scores` are what these were selected by,
    /// without the bias.
    pub(super) fn compute(
        &mut self,
        config: RouterConfig,
        given: TileView<'_>,
        scores: TileView<'_>,
        experts: &[u32],
    ) -> TileView<'_> {
        let (k, may_lift) = (experts.len() / given.row_count, config.scaling == Scaling::Normalize);
        if self.row_starts.len() < experts.len() {
            let starts = (0..given.row_count).map(|token| (token * given.row_len) as u32);
            self.row_starts = starts.flat_map(|start| core::iter::repeat_n(start, k)).collect();
        }
        let gather = |from: TileView<'_>, to: &mut RouterTile| {
            let (from, places) = (from.as_slice(), self.row_starts.iter().zip(experts));
            for (to, (start, expert)) in to.reshape(given.row_count, k).iter_mut().zip(places) {
                *to = from[(start + expert) as usize];
            }
        };
        if config.selects_by_logits {
            gather(given, &mut self.logits);
            self.scores.compute(config.scoring, may_lift, self.logits.view());
        } else {
            gather(scores, &mut self.scores.tile);
            if config.recomputes_tiny_scores(false) && self.scores.tile.view().iter_rows().any(are_all_tiny) {
                let mut remade = RouterScores::default();
                gather(given, &mut self.logits);
                remade.compute(config.scoring, may_lift, self.logits.view());
                for ((scores, remade), given) in self
                    .scores
                    .tile
                    .iter_rows_mut()
                    .zip(remade.tile.view().iter_rows())
                    .zip(given.iter_rows())
                {
                    if are_all_tiny(scores) && config.recomputes_tiny_scores(given.contains(&f32::INFINITY)) {
                        scores.copy_from_slice(remade);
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
            return weights.map_from(scores, |score| config.weight(score, 0.0));
        }
        sums.clear();
        // From 0.0 on, one after the other, as on the GPU.
        sums.extend(scores.iter_rows().map(|row| row.iter().fold(0.0, |sum, score| sum + score)));
        weights.map_with_row_values(simd, scores, sums, |score, sum| config.weight(score, sum));
    }
}
