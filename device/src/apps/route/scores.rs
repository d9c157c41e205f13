//! Converts the router logits that a warp holds in registers to scores.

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

/// The consecutive experts that one lane of a warp holds.
#[derive(Clone, Copy)]
pub(super) struct LaneExpertRange {
    /// The index of the lane's first expert.
    pub(super) first: u32,
    /// The number of experts that the lane holds, which may be 0.
    pub(super) count: u32,
    /// The number of experts that the whole warp holds.
    pub(super) total: u32,
}

/// Returns the scores for this lane's `logits`, and whether the scoring is a softmax with a logit of +∞.
///
/// Only the first [`count`](LaneExpertRange::count) logits belong to the lane's experts. The remaining ones
/// must be copies of valid logits, so that they do not change the warp's maximum.
///
/// If all logits are very negative, their sigmoid or softplus scores could underflow. If `may_shift` returns
/// true, such logits are first [shifted upwards](RouterConfig::shifted_logit), which multiplies all scores by
/// a common factor.
///
/// # Safety
///
/// * All 32 lanes must call this function together, with the same `scoring`. `may_shift` must return the same
///   value in all lanes.
/// * The lanes' ranges must cover each of the experts `0..total` exactly once, with at most `ITEMS` per lane.
/// * Nothing else may be using the first 33 × `ITEMS` words of `scratch`. They are free again on return.
#[inline(always)]
pub(super) unsafe fn compute_scores<const ITEMS: usize>(
    scoring: Scoring,
    logits: [f32; ITEMS],
    LaneExpertRange { first, count, total }: LaneExpertRange,
    scratch: Shared<u32>,
    may_shift: impl Fn() -> bool,
) -> ([f32; ITEMS], bool) {
    let warp_max_logit = || from_descending_key(warp::reduce_min(FULL_MASK, max_logit_key(&logits)));
    let shifted_logits = || {
        // The logits are shifted only if all of them are below `EXPONENTIAL_TAIL_LOGIT`. For a typical token,
        // testing one logit per lane is enough to show that no shift is needed.
        let needs_no_shift = logits[0] >= EXPONENTIAL_TAIL_LOGIT;
        if warp::all(FULL_MASK, !needs_no_shift) {
            let max_logit = warp_max_logit();
            if RouterConfig::can_shift_logits(max_logit) && may_shift() {
                return logits.map(|logit| RouterConfig::shifted_logit(logit, max_logit));
            }
        }
        logits
    };
    match scoring {
        Scoring::Precomputed => return (logits, false),
        Scoring::Sigmoid => return (map_items(shifted_logits(), scratch, sigmoid), false),
        Scoring::SqrtSoftplus => return (map_items(shifted_logits(), scratch, sqrt_softplus), false),
        Scoring::Softmax => {}
    }
    let max_logit = warp_max_logit();
    let terms = map_items(logits, scratch, |logit| softmax_term(logit, max_logit));
    // To match the summation order of the CPU engine, each lane must add every 32nd term, regardless of which
    // experts it holds. The terms are therefore exchanged through shared memory, with one word of padding
    // after every 32 terms to avoid bank conflicts.
    for (item, term) in (0..).zip(&terms) {
        if item < count {
            scratch.store(first + item + (first + item) / WARP_SIZE, term.to_bits());
        }
    }
    warp::sync(FULL_MASK);
    // Loads term `lane + 32 × i`, or returns 0 if that term's index is not below `total`.
    let load_term = |i: u32| {
        scratch.load_if_below(thread::lane() + (WARP_SIZE + 1) * i, thread::lane() + WARP_SIZE * i, total, 0)
    };
    let lane_sum = (0..ITEMS as u32).fold(0.0, |sum, i| sum + f32::from_bits(load_term(i)));
    let divisor = softmax_divisor(lane_sum);
    warp::sync(FULL_MASK);
    (map_items(terms, scratch, |term| term / divisor), max_logit == f32::INFINITY)
}

/// Returns [`to_descending_key`] of the largest of `logits`. A NaN counts as −∞.
#[inline(always)]
pub(super) fn max_logit_key(logits: &[f32]) -> u32 {
    to_descending_key(
        logits.iter().fold(f32::NEG_INFINITY, |best, &logit| if logit > best { logit } else { best }),
    )
}

/// Returns the denominator of a softmax: the sum of all terms, or 1 if that sum is 0. In lane `l`, `lane_sum`
/// must be the sum of the terms `l`, `l + 32`, ….
///
/// # Safety
///
/// All 32 lanes must call this function together.
#[inline(always)]
pub(super) unsafe fn softmax_divisor(lane_sum: f32) -> f32 {
    let add = |a, b| (f32::from_bits(a) + f32::from_bits(b)).to_bits();
    let sum = f32::from_bits(warp_reduce(lane_sum.to_bits(), add));
    if sum == 0.0 { 1.0 } else { sum }
}

/// Applies `function` to each of `values`.
///
/// With more than 32 values per lane, which few routers need, the values pass through `scratch` in a loop.
/// Unrolling that loop would double the kernel's compile time, so [`opaque`] hides its trip count.
///
/// # Safety
///
/// All 32 lanes must call this function together, and nothing else may be using the first 32 × `ITEMS` words
/// of `scratch`.
#[inline(always)]
unsafe fn map_items<const ITEMS: usize>(
    values: [f32; ITEMS],
    scratch: Shared<u32>,
    function: impl Fn(f32) -> f32,
) -> [f32; ITEMS] {
    if ITEMS <= 32 {
        return values.map(function);
    }
    let slot_of = |item: u32| item * WARP_SIZE + thread::lane();
    (0..).zip(&values).for_each(|(item, value)| scratch.store(slot_of(item), value.to_bits()));
    for item in 0..opaque(ITEMS as u32) {
        scratch.store(slot_of(item), function(f32::from_bits(scratch.load(slot_of(item)))).to_bits());
    }
    let results = from_fn(|item| f32::from_bits(scratch.load(slot_of(item as u32))));
    warp::sync(FULL_MASK);
    results
}
