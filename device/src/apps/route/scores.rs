//! From the logits in the registers of a warp to scores.

use crate::arch::opaque;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp::{self, FULL_MASK};
use crate::primitives::warp_reduce;
use cluster_topk_abi::logits::{
    EXPONENTIAL_TAIL_LOGIT, from_descending_key, sigmoid, softmax_term, sqrt_softplus, to_descending_key,
};
use cluster_topk_abi::params::{RouterConfig, Scoring};
use core::array::from_fn;

/// What a lane holds: `count` logits from `first` on, of `all` that the warp has.
#[derive(Clone, Copy)]
pub(super) struct LaneExpertRange {
    pub(super) first: u32,
    pub(super) count: u32,
    pub(super) total: u32,
}

/// The scores for the logits of a lane's `span`. Its other logits repeat some of the warp's.
///
/// If it `may_lift`, they may be a multiple of the scores. Also returns whether a logit of +∞ takes all of a
/// softmax.
///
/// # Safety
///
/// All 32 lanes call it together. `may_lift` gives all the same answer. Nobody uses the first 33 × `ITEMS`
/// words of `scratch`, which are free again afterwards.
#[inline(always)]
pub(super) unsafe fn compute_scores<const ITEMS: usize>(
    scoring: Scoring,
    logits: [f32; ITEMS],
    LaneExpertRange { first, count, total }: LaneExpertRange,
    scratch: Shared<u32>,
    may_lift: impl Fn() -> bool,
) -> ([f32; ITEMS], bool) {
    let largest = || from_descending_key(warp::reduce_min(FULL_MASK, max_logit_key(&logits)));
    let lifted = || {
        // One logit of each lane rules it out for the usual token.
        let is_above = logits[0] >= EXPONENTIAL_TAIL_LOGIT;
        if warp::all(FULL_MASK, !is_above) {
            let best = largest();
            if RouterConfig::can_shift_logits(best) && may_lift() {
                return logits.map(|logit| RouterConfig::shifted_logit(logit, best));
            }
        }
        logits
    };
    match scoring {
        Scoring::Precomputed => return (logits, false),
        Scoring::Sigmoid => return (map_items(lifted(), scratch, sigmoid), false),
        Scoring::SqrtSoftplus => return (map_items(lifted(), scratch, sqrt_softplus), false),
        Scoring::Softmax => {}
    }
    let best = largest();
    let terms = map_items(logits, scratch, |logit| softmax_term(logit, best));
    // Whatever the groups are, each lane adds every 32nd term, as the CPU engine does. A gap after 32 terms
    // spreads the stores over the banks.
    for (item, term) in (0..).zip(&terms) {
        if item < count {
            scratch.store(first + item + (first + item) / WARP_SIZE, term.to_bits());
        }
    }
    warp::sync(FULL_MASK);
    let term = |nth: u32| {
        scratch.load_if_below(
            thread::lane() + (WARP_SIZE + 1) * nth,
            thread::lane() + WARP_SIZE * nth,
            total,
            0,
        )
    };
    let own = (0..ITEMS as u32).fold(0.0, |sum, nth| sum + f32::from_bits(term(nth)));
    let divisor = softmax_divisor(own);
    warp::sync(FULL_MASK);
    (map_items(terms, scratch, |term| term / divisor), best == f32::INFINITY)
}

/// [`to_descending_key`] of the largest logit. A NaN counts as −∞.
#[inline(always)]
pub(super) fn max_logit_key(logits: &[f32]) -> u32 {
    to_descending_key(
        logits.iter().fold(f32::NEG_INFINITY, |best, &logit| if logit > best { logit } else { best }),
    )
}

/// What the terms of a softmax are divided by. `own` is the sum of every 32nd, from this lane's number on.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
pub(super) unsafe fn softmax_divisor(own: f32) -> f32 {
    let add = |one, other| (f32::from_bits(one) + f32::from_bits(other)).to_bits();
    let sum = f32::from_bits(warp_reduce(own.to_bits(), add));
    if sum == 0.0 { 1.0 } else { sum }
}

/// A function of each number. The largest kernel, which few routers need, has a loop for this: unrolled, it
/// takes twice as long to compile.
///
/// # Safety
///
/// As for [`compute_scores`].
#[inline(always)]
unsafe fn map_items<const ITEMS: usize>(
    numbers: [f32; ITEMS],
    scratch: Shared<u32>,
    function: impl Fn(f32) -> f32,
) -> [f32; ITEMS] {
    if ITEMS <= 32 {
        return numbers.map(function);
    }
    let at = |item: u32| item * WARP_SIZE + thread::lane();
    (0..).zip(&numbers).for_each(|(item, number)| scratch.store(at(item), number.to_bits()));
    for item in 0..opaque(ITEMS as u32) {
        scratch.store(at(item), function(f32::from_bits(scratch.load(at(item)))).to_bits());
    }
    let results = from_fn(|item| f32::from_bits(scratch.load(at(item as u32))));
    warp::sync(FULL_MASK);
    results
}
