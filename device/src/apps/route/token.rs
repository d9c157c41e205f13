//! Reads a token's router logits and writes its output row. Both router kernels use this module.

use super::scores::{LaneExpertRange, compute_scores};
use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp::{self, FULL_MASK};
use crate::primitives::segment::read_segment_scalar;
use cluster_topk_abi::logits::logit_from_bits;
use cluster_topk_abi::params::{RouteParams, RouterConfig, ScalarForm, Scaling};

/// One token of a routing call, which gives access to the token's logits and output row.
#[derive(Clone, Copy)]
pub(super) struct RouterToken<'p> {
    pub(super) params: &'p RouteParams,
    /// The token's index in the batch.
    index: u32,
}

/// An expert together with its score for the current token.
#[derive(Clone, Copy)]
pub(super) struct ScoredExpert {
    pub(super) expert: u32,
    /// The score without the bias. If the router ranks its experts by their raw logits, this is the logit.
    pub(super) score: f32,
}

impl<'p> RouterToken<'p> {
    /// Returns the token with index `index`.
    ///
    /// # Safety
    ///
    /// `params` must describe live device memory, and `index` must be less than `params.tokens`.
    #[inline(always)]
    pub(super) const unsafe fn new(params: &'p RouteParams, index: u32) -> Self {
        Self { params, index }
    }

    /// Returns whether the batch may contain *padding tokens*, which only fill it up and get no experts. That
    /// is possible if the call has padding flags, or reads its number of real tokens from device memory. The
    /// result is the same for all tokens.
    #[inline(always)]
    pub(super) fn may_be_padding(self) -> bool {
        self.params.padding_flags != 0 || self.params.unpadded_tokens.form != ScalarForm::Immediate
    }

    /// Returns whether this token only pads the batch. Threads may get different results if another kernel
    /// changes the flags or the token count while they are read, so callers must take a vote before they
    /// branch around a barrier.
    #[inline(always)]
    pub(super) fn is_padding(self) -> bool {
        let Self { params, index } = self;
        // SAFETY: the flag is read only if the address is not 0, and there is then one flag per token.
        let flag = unsafe { Global::<u8>::new(params.padding_flags + u64::from(index), 1) };
        (params.padding_flags != 0 && flag.load(0) != 0)
            || i64::from(index) >= read_segment_scalar(&params.unpadded_tokens, 0)
    }

    /// Returns the offset of this token's logit for `expert` in the call's input, in elements.
    #[inline(always)]
    pub(super) fn logit_offset(self, expert: u32) -> u64 {
        u64::from(self.index) * u64::from(self.params.shape.experts) + u64::from(expert)
    }

    /// Loads this token's logit for `expert`.
    ///
    /// # Safety
    ///
    /// `expert` must be less than the number of experts.
    #[inline(always)]
    pub(super) unsafe fn logit(self, expert: u32) -> f32 {
        let (params, offset) = (self.params, self.logit_offset(expert));
        // `params.scores` is the call's input, which this module calls the logits.
        let bits = match params.score_bytes {
            4 => Global::<u32>::new(params.scores + 4 * offset, 1).load(0),
            _ => Global::<u16>::new(params.scores + 2 * offset, 1).load(0).into(),
        };
        logit_from_bits(bits, params.score_bytes, params.is_bf16 != 0)
    }

    /// Writes the output row of a padding token, which has no experts and zero weights. All lanes of one warp
    /// must call this.
    #[inline(always)]
    pub(super) fn write_padding(self) {
        self.store_output(RouteParams::NO_EXPERT, 0.0);
    }

    /// Computes the weights of the selected experts, and writes the token's output row. `has_infinite_logit`
    /// says whether the scoring is a softmax with a logit of +∞, as [`compute_scores`] reports.
    ///
    /// # Safety
    ///
    /// * All 32 lanes must call this function together. All of them must pass the same `has_infinite_logit`,
    ///   and lane `l` must pass the expert of rank `min(l, k - 1)`.
    /// * Nothing else may be using the first 33 words of `scratch`.
    #[inline(always)]
    pub(super) unsafe fn write(self, selected: ScoredExpert, has_infinite_logit: bool, scratch: Shared<u32>) {
        let config = self.params.config;
        let score = self.final_score(selected, has_infinite_logit, scratch);
        let sum = if config.scaling == Scaling::Normalize {
            sum_first_k_lanes(self.params.shape.k, score)
        } else {
            0.0
        };
        self.store_output(selected.expert, config.weight(score, sum));
    }

    /// Returns the score from which the weight of `selected` is computed.
    ///
    /// The result is normally `selected.score`. It is computed from the expert's logit instead if the router
    /// ranks its experts by their raw logits, or if all selected scores are so
    /// [tiny](RouterConfig::recomputes_tiny_scores) that they may have underflowed.
    ///
    /// # Safety
    ///
    /// The conditions of [`write`](Self::write) apply.
    #[inline(always)]
    unsafe fn final_score(
        self,
        selected: ScoredExpert,
        has_infinite_logit: bool,
        scratch: Shared<u32>,
    ) -> f32 {
        let (config, k, lane) = (self.params.config, self.params.shape.k, thread::lane());
        let ScoredExpert { expert, mut score } = selected;
        // Unless the router selects by logits, this one vote usually shows that no score has to be computed.
        if warp::all(FULL_MASK, config.selects_by_logits || score < RouterConfig::TINY_SCORE) {
            let must_recompute =
                !config.selects_by_logits && config.recomputes_tiny_scores(has_infinite_logit);
            if must_recompute {
                score = self.logit(expert);
            }
            if config.selects_by_logits || must_recompute {
                // `score` now holds a logit. Score the k selected experts, one per lane. The logits may be
                // shifted only if the weights are normalised, which cancels the resulting common factor.
                let experts = LaneExpertRange { first: lane, count: u32::from(lane < k), total: k };
                ([score], _) = compute_scores(config.scoring, [score], experts, scratch, || {
                    config.scaling == Scaling::Normalize
                });
            }
        }
        score
    }

    /// Writes `expert` and `weight` to this lane's slot of the output row. Lanes from k on write nothing.
    #[inline(always)]
    fn store_output(self, expert: u32, weight: f32) {
        let (params, lane) = (self.params, thread::lane());
        let byte_offset = 4 * (u64::from(self.index) * params.output_pitch + u64::from(lane));
        if lane < params.shape.k {
            // SAFETY: both outputs have k slots per token.
            let [experts, weights] = [params.experts_out, params.weights_out]
                .map(|out| unsafe { Global::new(out + byte_offset, 1) });
            experts.store(0, expert);
            weights.store(0, weight.to_bits());
        }
    }
}

/// Returns the sum of `score` over the first `k` lanes, in every lane. The scores are added sequentially, as
/// in the CPU engine, because a different order would change the rounding.
///
/// # Safety
///
/// All 32 lanes must call this function together, with the same `k`.
#[inline(always)]
unsafe fn sum_first_k_lanes(k: u32, score: f32) -> f32 {
    let (term, mut sum) = (if thread::lane() < k { score.to_bits() } else { 0 }, 0.0);
    // Test for the end only after every eight lanes. The lanes from `k` on contribute 0.
    for chunk in 0..WARP_SIZE / 8 {
        for i in 0..8 {
            sum += f32::from_bits(warp::shuffle(FULL_MASK, term, 8 * chunk + i));
        }
        if 8 * (chunk + 1) >= k {
            break;
        }
    }
    sum
}
