//! Parameters of the mixture-of-experts router, and the arithmetic that its CPU and GPU versions share.

use super::ScalarSource;
use crate::logits::{EXPONENTIAL_TAIL_LOGIT, is_above_neg_infinity};

/// The numbers of experts and of expert groups, and how many of each are selected for a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct RouterShape {
    /// Total number of experts: 1 to [`MAX_EXPERTS`](Self::MAX_EXPERTS).
    pub experts: u32,
    /// Number of expert groups: 1 to [`MAX_GROUPS`](Self::MAX_GROUPS). It must divide `experts`.
    pub groups: u32,
    /// Number of groups that are selected for each token: 1 to `groups`.
    pub selected_groups: u32,
    /// Number of experts that are selected for each token. It is at most [`MAX_K`](Self::MAX_K), and at most
    /// the number of experts in the selected groups.
    pub k: u32,
}

impl RouterShape {
    /// Maximum number of experts. One warp must be able to hold all their scores in registers.
    pub const MAX_EXPERTS: u32 = 1024;
    /// Maximum number of groups: one per lane of a warp.
    pub const MAX_GROUPS: u32 = 32;
    /// Maximum number of selected experts per token: one per lane of a warp.
    pub const MAX_K: u32 = 32;

    /// Returns the number of experts per group, which is at least 1.
    #[must_use]
    #[inline(always)]
    pub const fn group_size(self) -> u32 {
        let groups = if self.groups == 0 { 1 } else { self.groups };
        let size = self.experts / groups;
        if size == 0 { 1 } else { size }
    }

    /// Returns an equivalent shape. If all groups are selected, grouping has no effect, so the result has a
    /// single group.
    #[must_use]
    pub const fn simplified(self) -> Self {
        if self.selected_groups == self.groups {
            Self { groups: 1, selected_groups: 1, ..self }
        } else {
            self
        }
    }

    /// Adds a bias to a score, or adds two scores. Returns −∞ if the sum is NaN, so that such a sum ranks
    /// last.
    #[must_use]
    #[inline(always)]
    #[allow(clippy::disallowed_methods, reason = "`max` is meant to replace a NaN by −∞")]
    pub const fn add_scores(a: f32, b: f32) -> f32 {
        (a + b).max(f32::NEG_INFINITY)
    }
}

/// How the router's inputs are converted to scores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Scoring {
    /// The inputs already are the scores.
    Precomputed,
    /// The scores are the softmax of the logits of all experts.
    Softmax,
    /// Each score is the sigmoid of its logit.
    Sigmoid,
    /// Each score is the square root of the softplus of its logit.
    SqrtSoftplus,
}

/// How the scores of the selected experts are converted to weights.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Scaling {
    /// The weights equal the scores.
    None,
    /// The scores are multiplied by [`RouterConfig::scale`].
    Multiply,
    /// The scores are normalised so that they add up to [`RouterConfig::scale`].
    Normalize,
}

/// How a router computes its scores and weights.
#[derive(Clone, Copy, Debug, PartialEq)]
#[repr(C)]
pub struct RouterConfig {
    /// The factor for [`Scaling::Multiply`], or the sum of the weights for [`Scaling::Normalize`].
    pub scale: f32,
    /// How scores are converted to weights.
    pub scaling: Scaling,
    /// How inputs are converted to scores.
    pub scoring: Scoring,
    /// Whether a group's score is the score of its best expert, instead of the sum of its two best scores.
    pub scores_groups_by_max: bool,
    /// Whether experts are selected by their logits instead of their scores. If so, scores are computed only
    /// for the selected experts.
    pub selects_by_logits: bool,
}

impl RouterConfig {
    /// Selected scores that are all below this threshold may have to be
    /// [recomputed](Self::recomputes_tiny_scores). It is slightly above e^([`EXPONENTIAL_TAIL_LOGIT`] / 2),
    /// the largest score that a [shifted logit](Self::shifted_logit) can have.
    pub const TINY_SCORE: f32 = 5e-5;

    /// Returns whether the logits of a sigmoid or a softplus can be [shifted](Self::shifted_logit). That
    /// requires the largest logit to be finite and below [`EXPONENTIAL_TAIL_LOGIT`], where both functions
    /// equal e^logit.
    #[must_use]
    #[inline(always)]
    pub const fn can_shift_logits(max_logit: f32) -> bool {
        max_logit < EXPONENTIAL_TAIL_LOGIT && is_above_neg_infinity(max_logit)
    }

    /// Returns `logit`, shifted by the amount that moves `max_logit` up to [`EXPONENTIAL_TAIL_LOGIT`]. This
    /// multiplies all scores by the same factor, which keeps them from underflowing.
    ///
    /// A common factor does not change which experts are selected, unless there is a bias. Nor does it change
    /// normalised weights.
    #[must_use]
    #[inline(always)]
    pub const fn shifted_logit(logit: f32, max_logit: f32) -> f32 {
        logit - max_logit + EXPONENTIAL_TAIL_LOGIT
    }

    /// Returns whether the scores of the selected experts must be recomputed from their logits when all of
    /// these scores are below [`TINY_SCORE`](Self::TINY_SCORE). Such scores are unreliable, because they may
    /// come from shifted logits, or may have underflowed.
    ///
    /// `has_infinite_logit` says whether the token has a logit of +∞. The other scores of a softmax are then
    /// exactly zero, and need not be recomputed.
    #[must_use]
    #[inline(always)]
    pub const fn recomputes_tiny_scores(self, has_infinite_logit: bool) -> bool {
        match self.scoring {
            Scoring::Precomputed => false,
            Scoring::Softmax => matches!(self.scaling, Scaling::Normalize) && !has_infinite_logit,
            Scoring::Sigmoid | Scoring::SqrtSoftplus => true,
        }
    }

    /// Returns the weight of a selected expert, given its `score` and the `sum` of all selected scores. A sum
    /// of 0 cannot be normalised, so [`Scaling::Normalize`] then returns the score unchanged.
    #[must_use]
    #[inline(always)]
    pub const fn weight(self, score: f32, sum: f32) -> f32 {
        match self.scaling {
            Scaling::Multiply => score * self.scale,
            Scaling::Normalize if sum != 0.0 => score / sum * self.scale,
            Scaling::Normalize | Scaling::None => score,
        }
    }
}

/// Parameters of the router's kernels.
#[derive(Clone, Copy, Debug, PartialEq)]
#[repr(C)]
pub struct RouteParams {
    /// Device address of the scores or logits, one for each expert of each token.
    pub scores: u64,
    /// Device address of the bias, or 0 if there is none. The bias is one `f32` per expert, and is added to
    /// the scores only for the selection.
    pub bias: u64,
    /// Device address of the output for the indices of the selected experts: `k` `u32` values per token.
    pub experts_out: u64,
    /// Device address of the output for the weights of the selected experts: `k` `f32` values per token.
    pub weights_out: u64,
    /// The numbers of experts and groups.
    pub shape: RouterShape,
    /// How scores and weights are computed.
    pub config: RouterConfig,
    /// Number of tokens that are not padding. All tokens from this index on are padding.
    pub unpadded_tokens: ScalarSource,
    /// Device address of one byte per token, or 0. A nonzero byte marks its token as padding, in addition to
    /// the tokens that [`unpadded_tokens`](Self::unpadded_tokens) excludes.
    pub padding_flags: u64,
    /// Distance between the rows of consecutive tokens in both outputs, in elements.
    pub output_pitch: u64,
    /// Number of tokens, including padding.
    pub tokens: u32,
    /// Number of experts per group, precomputed by [`RouterShape::group_size`].
    pub group_size: u32,
    /// Log2 of the number of lanes that hold the experts of one group.
    pub lanes_per_group_log2: u32,
    /// Size of an input score or logit, in bytes.
    pub score_bytes: u32,
    /// For 16-bit inputs: 1 if they are `bf16`, and 0 if they are `f16`.
    pub is_bf16: u32,
    /// 1 if the scores and the biases of every group are aligned to four elements, otherwise 0.
    pub is_aligned: u32,
}

impl RouteParams {
    /// The expert index that is written for a padding token. It is −1 when read as an `i32`.
    pub const NO_EXPERT: u32 = u32::MAX;
    /// Threads per block, in the kernels that give each token one warp.
    pub const THREADS: u32 = 128;

    /// Returns the bytes of dynamic shared memory that a warp needs:
    ///
    /// * 8 bytes per expert, for the key by which the expert is selected and for its score;
    /// * 8 bytes for each of 32 candidates, and 4 bytes each for the list of those candidates in sorted
    ///   order;
    /// * 16 bytes for the number of candidates, with padding.
    #[must_use]
    pub const fn warp_bytes(experts_per_lane: u32) -> u32 {
        32 * (8 * experts_per_lane + 8 + 4) + 16
    }
}

const _: () = {
    use core::mem::{align_of, offset_of, size_of};
    assert!(size_of::<RouteParams>() == 136 && align_of::<RouteParams>() == 8);
    assert!(offset_of!(RouteParams, shape) == 32 && offset_of!(RouteParams, unpadded_tokens) == 56);
};
