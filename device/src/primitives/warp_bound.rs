//! Finds a bound on the k-th best of a warp's values, so that a kernel such as [`warp`](crate::select::warp)
//! can discard all worse keys.
//!
//! A value *passes* a bound if it is equal to the bound or better. At least k values pass the bounds that are
//! found here. The values are ordered keys, so smaller is better. The search uses warp reductions and
//! ballots, but no shared memory.

use crate::arch::warp;
use crate::primitives::ordered_key::OrderedKey;

/// [`kth_distinct_bound`] accepts the k-th best distinct value only if at most `k + MAX_EXTRA_LANES` lanes
/// pass it.
const MAX_EXTRA_LANES: u32 = 8;

/// Finds a bound that the `value` of at least `k` lanes passes, and returns `(bound, best_value_is_tied)`.
///
/// The first guess is the k-th best distinct value, or any of the values if fewer than `k` are distinct. It
/// is normally returned with `best_value_is_tied` set to false.
///
/// The guess is rejected if it is `W::WORST`, if fewer than `k` lanes pass it, or if more than
/// `k + MAX_EXTRA_LANES` do. The bound is then the k-th best value, counting duplicates, and
/// `best_value_is_tied` says whether `k` or more lanes have the best value of the warp.
///
/// # Safety
///
/// All 32 lanes must call this function together, with the same `k`, which must be from 1 to 32.
#[inline(always)]
pub(crate) unsafe fn kth_distinct_bound<W: OrderedKey>(value: W, k: u32) -> (W, bool) {
    // Reverse the order, so that the best value is the largest. Each step then removes the best remaining
    // value by subtracting it from every lane. The removed value becomes 0. The remaining values wrap around,
    // so they keep their order and are larger than all removed values. The total that has been subtracted
    // equals the value that was removed last.
    let reversed = W::WORST.wrapping_sub(value);
    let mut remaining = reversed;
    // SAFETY: all lanes have the same `k`, and therefore the same trip count.
    let remove_best = || remaining = remaining.wrapping_sub(unsafe { remaining.warp_max() });
    repeat_unrolled(k, remove_best);
    let kth = W::WORST.wrapping_sub(reversed.wrapping_sub(remaining));
    let passing_count = warp::ballot(warp::FULL_MASK, value <= kth).count_ones();
    // The subtraction wraps around if fewer than `k` lanes pass, so one comparison checks both limits.
    if passing_count.wrapping_sub(k) <= MAX_EXTRA_LANES && kth != W::WORST {
        return (kth, false);
    }
    // Each step removed all copies of a value, so the guess can fail if there are many duplicates or fewer
    // than `k` distinct values. Try the values again, best first, and count the lanes that pass each one. The
    // loop ends, because all lanes pass the worst value, which is also the value of lanes without a key.
    remaining = value;
    let mut is_first_value = true;
    loop {
        // SAFETY: the loop's exit condition is the same in all lanes.
        let next_value = unsafe { remaining.warp_min() };
        let passing_lanes = warp::ballot(warp::FULL_MASK, value <= next_value);
        if passing_lanes.count_ones() >= k {
            return (next_value, is_first_value);
        }
        is_first_value = false;
        if remaining == next_value {
            remaining = W::WORST;
        }
    }
}

/// Calls `step` exactly `times` times. The loop is unrolled by two, because its overhead is significant when
/// a step has only a few instructions.
#[inline(always)]
pub(crate) fn repeat_unrolled(times: u32, mut step: impl FnMut()) {
    for _ in 0..times / 2 {
        step();
        step();
    }
    if times % 2 == 1 {
        step();
    }
}

/// Bisects the range `min..=max` for a bound that at least `k` of the warp's `values` pass. At most
/// `k + slack` values pass the bound, unless ties make that impossible.
///
/// # Safety
///
/// All 32 lanes must call this function together, with the same `min`, `max`, `k` and `slack`. `k` must be at
/// most `32 * N`. At least `k` values must pass `max`, and no value may be better than `min`.
#[inline(always)]
pub(crate) unsafe fn bisect_for_bound<W: OrderedKey, const N: usize>(
    values: &[W; N],
    mut min: W,
    mut max: W,
    k: u32,
    slack: u32,
) -> W {
    while min < max {
        let middle = min.saturating_add(max.wrapping_sub(min).shr(1));
        let mut lane_count = 0;
        for &value in values {
            lane_count += u32::from(value <= middle);
        }
        // SAFETY: `min`, `max` and the reduced counts are the same in all lanes, so the loop is uniform.
        let passing_count = unsafe { warp::reduce_add(warp::FULL_MASK, lane_count) };
        if passing_count >= k {
            max = middle;
            if passing_count <= k.wrapping_add(slack) {
                break;
            }
        } else {
            min = middle.saturating_add(W::from_shifted(1, 0));
        }
    }
    max
}
