//! A token of the call: its logits, and its output row.

use super::scores::{Span, activated};
use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::warp::{self, ALL};
use crate::primitives::segment::read;
use cluster_topk_abi::logits::widened;
use cluster_topk_abi::params::{RouteParams, RouterRule, ScalarForm, Scaling};

/// One of the call's tokens.
#[derive(Clone, Copy)]
pub(super) struct Token<'p> {
    pub(super) params: &'p RouteParams,
    number: u32,
}

/// An expert that serves a token.
#[derive(Clone, Copy)]
pub(super) struct Selected {
    pub(super) expert: u32,
    /// Without the bias; the logit if the call selects by these.
    pub(super) score: f32,
}

impl<'p> Token<'p> {
    /// # Safety
    ///
    /// `params` describes live device memory, and has such a token.
    #[inline(always)]
    pub(super) const unsafe fn of(params: &'p RouteParams, number: u32) -> Self {
        Self { params, number }
    }

    /// Whether the call says of any token that it may be padding.
    #[inline(always)]
    pub(super) fn may_be_padding(self) -> bool {
        self.params.padding != 0 || self.params.unpadded.form != ScalarForm::Immediate
    }

    /// Whether it only pads the batch. Threads may disagree if the numbers change while they read them, so
    /// callers take a vote.
    #[inline(always)]
    pub(super) fn is_padding(self) -> bool {
        let Self { params, number } = self;
        // SAFETY: there is a flag for each token, if the address is not 0.
        let flag = unsafe { Global::<u8>::new(params.padding + u64::from(number), 1) };
        (params.padding != 0 && flag.load(0) != 0) || i64::from(number) >= read(&params.unpadded, 0)
    }

    /// The element of the call's logits that holds that of `expert`.
    #[inline(always)]
    pub(super) fn element(self, expert: u32) -> u64 {
        u64::from(self.number) * u64::from(self.params.shape.experts) + u64::from(expert)
    }

    /// # Safety
    ///
    /// There is such an expert.
    #[inline(always)]
    pub(super) unsafe fn logit(self, expert: u32) -> f32 {
        let (params, at) = (self.params, self.element(expert));
        let bits = match params.bytes {
            4 => Global::<u32>::new(params.scores + 4 * at, 1).load(0),
            _ => Global::<u16>::new(params.scores + 2 * at, 1).load(0).into(),
        };
        widened(bits, params.bytes, params.is_bf16 != 0)
    }

    /// Writes the row of a token that is padding. All lanes of one warp.
    #[inline(always)]
    pub(super) fn write_padding(self) {
        self.store(RouteParams::NO_EXPERT, 0.0);
    }

    /// Writes the selected experts with their weights. `takes_all` is what [`activated`] has said.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together: the first k with the expert of their rank, and the others with the last
    /// of these. Nobody uses the first 33 words of `scratch`.
    #[inline(always)]
    pub(super) unsafe fn write(self, selected: Selected, takes_all: bool, scratch: Shared<u32>) {
        let rule = self.params.rule;
        let score = self.final_score(selected, takes_all, scratch);
        let sum = if rule.scaling == Scaling::Sum { sum_of_first(self.params.shape.k, score) } else { 0.0 };
        self.store(selected.expert, rule.weight(score, sum));
    }

    /// The score of which the weight is made. It is computed only now if the call selects by logits, and
    /// again if all selected scores are [faint](RouterRule::remakes_faint).
    ///
    /// # Safety
    ///
    /// As for [`write`](Self::write).
    #[inline(always)]
    unsafe fn final_score(self, selected: Selected, takes_all: bool, scratch: Shared<u32>) -> f32 {
        let (rule, k, lane) = (self.params.rule, self.params.shape.k, thread::lane());
        let Selected { expert, mut score } = selected;
        // One vote lets most tokens skip all of this.
        if warp::all(ALL, rule.is_by_logits || score < RouterRule::FAINT) {
            let is_faint = !rule.is_by_logits && rule.remakes_faint(takes_all);
            if is_faint {
                score = self.logit(expert);
            }
            if rule.is_by_logits || is_faint {
                let span = Span { first: lane, count: u32::from(lane < k), all: k };
                ([score], _) =
                    activated(rule.scoring, [score], span, scratch, || rule.scaling == Scaling::Sum);
            }
        }
        score
    }

    /// Sets the place of this lane in the output row, if it has one.
    #[inline(always)]
    fn store(self, expert: u32, weight: f32) {
        let (params, lane) = (self.params, thread::lane());
        let to = 4 * (u64::from(self.number) * params.pitch + u64::from(lane));
        if lane < params.shape.k {
            // SAFETY: both outputs have k places for each token.
            let [experts, weights] =
                [params.experts, params.weights].map(|out| unsafe { Global::new(out + to, 1) });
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
unsafe fn sum_of_first(k: u32, score: f32) -> f32 {
    let (term, mut sum) = (if thread::lane() < k { score.to_bits() } else { 0 }, 0.0);
    for eight in 0..WARP / 8 {
        for nth in 0..8 {
            sum += f32::from_bits(warp::shuffle(ALL, term, 8 * eight + nth));
        }
        if 8 * (eight + 1) >= k {
            break;
        }
    }
    sum
}
