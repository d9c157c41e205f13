//! A token of the call: its logits, and its output row.

use super::scores::{LaneExpertRange, compute_scores};
use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp::{self, FULL_MASK};
use crate::primitives::segment::read_segment_scalar;
use cluster_topk_abi::logits::logit_from_bits;
use cluster_topk_abi::params::{RouteParams, RouterConfig, ScalarForm, Scaling};

/// One of the call's tokens.
#[derive(Clone, Copy)]
pub(super) struct RouterToken<'p> {
    pub(super) params: &'p RouteParams,
    index: u32,
}

/// An expert that serves a token.
#[derive(Clone, Copy)]
pub(super) struct ScoredExpert {
    pub(super) expert: u32,
    /// Without the bias; the logit if the call selects by these.
    pub(super) score: f32,
}

impl<'p> RouterToken<'p> {
    /// # Safety
    ///
    /// `params` describes live device memory, and has such a token.
    #[inline(always)]
    pub(super) const unsafe fn new(params: &'p RouteParams, index: u32) -> Self {
        Self { params, index }
    }

    /// Whether the call says of any token that it may be padding.
    #[inline(always)]
    pub(super) fn may_be_padding(self) -> bool {
        self.params.padding_flags != 0 || self.params.unpadded_tokens.form != ScalarForm::Immediate
    }

    /// Whether it only pads the batch. Threads may disagree if the numbers change while they read them, so
    /// callers take a vote.
    #[inline(always)]
    pub(super) fn is_padding(self) -> bool {
        let Self { params, index } = self;
        // SAFETY: there is a flag for each token, if the address is not 0.
        let flag = unsafe { Global::<u8>::new(params.padding_flags + u64::from(index), 1) };
        (params.padding_flags != 0 && flag.load(0) != 0)
            || i64::from(index) >= read_segment_scalar(&params.unpadded_tokens, 0)
    }

    /// The element of the call's logits that holds that of `expert`.
    #[inline(always)]
    pub(super) fn logit_offset(self, expert: u32) -> u64 {
        u64::from(self.index) * u64::from(self.params.shape.experts) + u64::from(expert)
    }

    /// # Safety
    ///
    /// There is such an expert.
    #[inline(always)]
    pub(super) unsafe fn logit(self, expert: u32) -> f32 {
        let (params, at) = (self.params, self.logit_offset(expert));
        let bits = match params.score_bytes {
            4 => Global::<u32>::new(params.scores + 4 * at, 1).load(0),
            _ => Global::<u16>::new(params.scores + 2 * at, 1).load(0).into(),
        };
        logit_from_bits(bits, params.score_bytes, params.is_bf16 != 0)
    }

    /// Writes the row of a token that is padding. All lanes of one warp.
    #[inline(always)]
    pub(super) fn write_padding(self) {
        self.store_output(RouteParams::NO_EXPERT, 0.0);
    }

    /// Writes the selected experts with their weights. `takes_all` is what [`compute_scores`] has said.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together: the first k with the expert of their rank, and the others with the last
    /// of these. Nobody uses the first 33 words of `scratch`.
    #[inline(always)]
    pub(super) unsafe fn write(self, selected: ScoredExpert, takes_all: bool, scratch: Shared<u32>) {
        let rule = self.params.rule;
        let score = self.final_score(selected, takes_all, scratch);
        let sum = if rule.scaling == Scaling::Normalize {
            sum_first_k_lanes(self.params.shape.k, score)
        } else {
            0.0
        };
        self.store_output(selected.expert, rule.weight(score, sum));
    }

    /// The score of which the weight is made. It is computed only now if the call selects by logits, and
    /// again if all selected scores are [faint](RouterConfig::recomputes_tiny_scores).
    ///
    /// # Safety
    ///
    /// As for [`write`](Self::write).
    #[inline(always)]
    unsafe fn final_score(self, selected: ScoredExpert, takes_all: bool, scratch: Shared<u32>) -> f32 {
        let (rule, k, lane) = (self.params.rule, self.params.shape.k, thread::lane());
        let ScoredExpert { expert, mut score } = selected;
        // One vote lets most tokens skip all of this.
        if warp::all(FULL_MASK, rule.selects_by_logits || score < RouterConfig::TINY_SCORE) {
            let is_faint = !rule.selects_by_logits && rule.recomputes_tiny_scores(takes_all);
            if is_faint {
                score = self.logit(expert);
            }
            if rule.selects_by_logits || is_faint {
                let span = LaneExpertRange { first: lane, count: u32::from(lane < k), total: k };
                ([score], _) = compute_scores(rule.scoring, [score], span, scratch, || {
                    rule.scaling == Scaling::Normalize
                });
            }
        }
        score
    }

    /// Sets the place of this lane in the output row, if it has one.
    #[inline(always)]
    fn store_output(self, expert: u32, weight: f32) {
        let (params, lane) = (self.params, thread::lane());
        let to = 4 * (u64::from(self.index) * params.output_pitch + u64::from(lane));
        if lane < params.shape.k {
            // SAFETY: both outputs have k places for each token.
            let [experts, weights] =
                [params.experts_out, params.weights_out].map(|out| unsafe { Global::new(out + to, 1) });
            experts.store(0, expert);
            weights.store(0, weight.to_bits());
        }
    }
}

/// The sum of the scores of the first `k` lanes. It adds one after the other, as the CPU does: the order
/// changes the last bits.
///
/// # Safety
///
/// All 32 lanes call it together, with the same `k`.
#[inline(always)]
unsafe fn sum_first_k_lanes(k: u32, score: f32) -> f32 {
    let (term, mut sum) = (if thread::lane() < k { score.to_bits() } else { 0 }, 0.0);
    for eight in 0..WARP_SIZE / 8 {
        for nth in 0..8 {
            sum += f32::from_bits(warp::shuffle(FULL_MASK, term, 8 * eight + nth));
        }
        if 8 * (eight + 1) >= k {
            break;
        }
    }
    sum
}
