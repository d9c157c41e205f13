use super::ScalarSource;
use crate::logits::{EXPONENTIAL_TAIL_LOGIT, is_above_neg_infinity};

/// How the experts of a mixture lie in groups, and how many of them serve a token. 16 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct RouterShape {
    /// All experts, 1 to [`MAX_EXPERTS`](Self::MAX_EXPERTS).
    pub experts: u32,
    /// Their groups, 1 to [`MAX_GROUPS`](Self::MAX_GROUPS), which divide the experts evenly.
    pub groups: u32,
    /// Groups that serve a token, 1 to `groups`.
    pub selected_groups: u32,
    /// Experts that serve a token, at most [`MAX_K`](Self::MAX_K) and the experts of `selected_groups` groups.
    pub k: u32,
}

impl RouterShape {
    /// The most experts: a warp holds their scores in registers.
    pub const MAX_EXPERTS: u32 = 1024;
    /// The most groups: one for each lane of a warp.
    pub const MAX_GROUPS: u32 = 32;
    /// The most experts of a token, likewise.
    pub const MAX_K: u32 = 32;

    /// The experts of a group.
    #[must_use]
    #[inline(always)]
    pub const fn group_size(self) -> u32 {
        let groups = if self.groups == 0 { 1 } else { self.groups };
        let size = self.experts / groups;
        if size == 0 { 1 } else { size }
    }

    /// The same router, with one group if all serve a token.
    #[must_use]
    pub const fn simplified(self) -> Self {
        if self.selected_groups == self.groups {
            Self { groups: 1, selected_groups: 1, ..self }
        } else {
            self
        }
    }

    /// The sum of two scores, by which experts and groups are selected: −∞ if it is not a number.
    #[must_use]
    #[inline(always)]
    #[allow(clippy::disallowed_methods, reason = "a NaN is to be lost")]
    pub const fn add_scores(one: f32, other: f32) -> f32 {
        (one + other).max(f32::NEG_INFINITY)
    }
}

/// How the numbers that a router gets become scores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Scoring {
    /// They are the scores.
    Precomputed,
    /// By a softmax over all experts.
    Softmax,
    /// By a sigmoid.
    Sigmoid,
    /// By the root of a softplus.
    SqrtSoftplus,
}

/// How the scores of the selected experts become weights.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Scaling {
    /// They are the weights.
    None,
    /// They are multiplied by [`RouterConfig::scale`].
    Multiply,
    /// They are scaled so that this is their sum.
    Normalize,
}

/// How a router computes scores and weights. 8 bytes.
#[derive(Clone, Copy, Debug, PartialEq)]
#[repr(C)]
pub struct RouterConfig {
    /// See [`Scaling`].
    pub scale: f32,
    /// How weights are made.
    pub scaling: Scaling,
    /// How scores are made.
    pub scoring: Scoring,
    /// Whether the score of a group is that of its best expert, and not the sum of two.
    pub scores_groups_by_max: bool,
    /// Whether experts are selected by their logits, and only the selected ones get scores.
    pub selects_by_logits: bool,
}

impl RouterConfig {
    /// A little more than the largest [lifted](Self::shifted_logit) score, e^([`EXPONENTIAL_TAIL_LOGIT`] / 2).
    pub const TINY_SCORE: f32 = 5e-5;

    /// Whether the logits of a sigmoid or a softplus, whose largest is `best`, all lie in the [tail](EXPONENTIAL_TAIL_LOGIT),
    /// and so can be [lifted](Self::shifted_logit).
    #[must_use]
    #[inline(always)]
    pub const fn can_shift_logits(best: f32) -> bool {
        best < EXPONENTIAL_TAIL_LOGIT && is_above_neg_infinity(best)
    }

    /// One of such logits, with the best moved to where the tail begins. All scores grow by one factor, out
    /// of the reach of underflow.
    ///
    /// That changes neither a selection without a bias, nor weights that are scaled to a sum.
    #[must_use]
    #[inline(always)]
    pub const fn shifted_logit(logit: f32, best: f32) -> f32 {
        logit - best + EXPONENTIAL_TAIL_LOGIT
    }

    /// Whether selected scores that are all below [`TINY_SCORE`](Self::TINY_SCORE) are made again from their logits:
    /// they may have been lifted, or have underflowed.
    ///
    /// If a logit of +∞ `takes_all` of a softmax, the zeros of the others are exact.
    #[must_use]
    #[inline(always)]
    pub const fn recomputes_tiny_scores(self, takes_all: bool) -> bool {
        match self.scoring {
            Scoring::Precomputed => false,
            Scoring::Softmax => matches!(self.scaling, Scaling::Normalize) && !takes_all,
            Scoring::Sigmoid | Scoring::SqrtSoftplus => true,
        }
    }

    /// The weight for one of the selected scores, whose sum is `sum`. No factor scales a sum of 0 to another,
    /// so the score then stays.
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

/// Parameters of the router's kernels. 136 bytes, aligned to 8.
#[derive(Clone, Copy, Debug, PartialEq)]
#[repr(C)]
pub struct RouteParams {
    /// Device address of the scores or logits, one for each expert of each token.
    pub scores: u64,
    /// Device address of what is added to the scores for the selection, an `f32` for each expert; 0 for
    /// nothing.
    pub bias: u64,
    /// Device address of the numbers of the selected experts, `k` `u32` for each token.
    pub experts_out: u64,
    /// Device address of their weights, as many `f32`.
    pub weights_out: u64,
    /// Groups and experts.
    pub shape: RouterShape,
    /// Scores and weights.
    pub rule: RouterConfig,
    /// The tokens from this one on are padding.
    pub unpadded_tokens: ScalarSource,
    /// Device address of a byte for each token, which is not 0 if it is padding, too; 0 without such flags.
    pub padding_flags: u64,
    /// Elements from a token's experts, and weights, to the next one's.
    pub output_pitch: u64,
    /// The number of tokens.
    pub tokens: u32,
    /// The [experts of a group](RouterShape::group_size).
    pub group_size: u32,
    /// The lanes that hold a group are 2 to this power.
    pub lanes_per_group_log2: u32,
    /// The bytes of a score or logit.
    pub score_bytes: u32,
    /// Whether those of 16 bits are `bf16` and not `f16`, 0 or 1.
    pub is_bf16: u32,
    /// Whether each group's scores and biases are aligned to four of them, 0 or 1.
    pub is_aligned: u32,
}

impl RouteParams {
    /// The expert of a token that is padding: the bits of −1.
    pub const NO_EXPERT: u32 = u32::MAX;
    /// Threads of a block that has a warp for each token.
    pub const THREADS: u32 = 128;

    /// Dynamic shared memory of a warp whose lanes hold `items` experts each, in bytes: two words for each of
    /// these, 32 candidates with their number, and their order.
    #[must_use]
    pub const fn warp_bytes(items: u32) -> u32 {
        32 * (8 * items + 8 + 4) + 16
    }
}

const _: () = {
    use core::mem::{align_of, offset_of, size_of};
    assert!(size_of::<RouteParams>() == 136 && align_of::<RouteParams>() == 8);
    assert!(offset_of!(RouteParams, shape) == 32 && offset_of!(RouteParams, unpadded_tokens) == 56);
};
