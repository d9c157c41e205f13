//! The weights of the selected experts.

use super::scores::Scores;
use super::tile::{Rows, Tile};
use crate::cpu::runtime::simd::{Simd, Vectorized, dispatch};
use cluster_topk_abi::params::{RouterConfig, Scaling};

/// The memory to compute weights. Its tiles have a float for each selected expert.
#[derive(Default)]
pub(super) struct Weights {
    /// Where the row of each selected expert begins.
    starts: Vec<u32>,
    logits: Tile,
    scores: Scores,
    sums: Vec<f32>,
}

impl Weights {
    /// The weights of `k` `experts` for each row of `given`. `scores` are what these were selected by,
    /// without the bias.
    pub(super) fn of(
        &mut self,
        rule: RouterConfig,
        given: Rows<'_>,
        scores: Rows<'_>,
        experts: &[u32],
    ) -> Rows<'_> {
        let (k, may_lift) = (experts.len() / given.count, rule.scaling == Scaling::Normalize);
        if self.starts.len() < experts.len() {
            let starts = (0..given.count).map(|token| (token * given.length) as u32);
            self.starts = starts.flat_map(|start| core::iter::repeat_n(start, k)).collect();
        }
        let gather = |from: Rows<'_>, to: &mut Tile| {
            let (from, places) = (from.all(), self.starts.iter().zip(experts));
            for (to, (start, expert)) in to.reshape(given.count, k).iter_mut().zip(places) {
                *to = from[(start + expert) as usize];
            }
        };
        if rule.selects_by_logits {
            gather(given, &mut self.logits);
            self.scores.activate(rule.scoring, may_lift, self.logits.rows());
        } else {
            gather(scores, &mut self.scores.tile);
            if rule.recomputes_tiny_scores(false) && self.scores.tile.rows().each().any(is_faint) {
                let mut remade = Scores::default();
                gather(given, &mut self.logits);
                remade.activate(rule.scoring, may_lift, self.logits.rows());
                for ((scores, remade), given) in
                    self.scores.tile.each_mut().zip(remade.tile.rows().each()).zip(given.each())
                {
                    if is_faint(scores) && rule.recomputes_tiny_scores(given.contains(&f32::INFINITY)) {
                        scores.copy_from_slice(remade);
                    }
                }
            }
        }
        let Scores { tile: scores, spare: weights, .. } = &mut self.scores;
        dispatch(Scale { rule, scores: scores.rows(), sums: &mut self.sums, weights });
        weights.rows()
    }
}

fn is_faint(scores: &[f32]) -> bool {
    scores.iter().all(|&score| score < RouterConfig::TINY_SCORE)
}

struct Scale<'a> {
    rule: RouterConfig,
    scores: Rows<'a>,
    sums: &'a mut Vec<f32>,
    weights: &'a mut Tile,
}

impl Vectorized for Scale<'_> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { rule, scores, sums, weights } = self;
        if rule.scaling != Scaling::Normalize {
            return weights.map(scores, |score| rule.weight(score, 0.0));
        }
        sums.clear();
        // From 0.0 on, one after the other, as on the GPU.
        sums.extend(scores.each().map(|row| row.iter().fold(0.0, |sum, score| sum + score)));
        weights.map_by_row(simd, scores, sums, |score, sum| rule.weight(score, sum));
    }
}
