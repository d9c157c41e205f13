//! Finds a bound on the k-th best of a warp's values: at least k values *reach* it, which means that they
//! equal it or are better. So [`warp`](crate::select::warp) can drop all worse keys. This takes warp
//! reductions and ballots, but no shared memory.

use crate::arch::warp;
use crate::primitives::ordered_key::OrderedKey;

/// The most lanes beyond `k` that may reach the bound of [`kth_distinct_bound`], if it is not the best value.
const MAX_EXTRA_LANES: u32 = 8;

/// A bound that at least `k` of the warp's values reach, one value a lane: the k-th best distinct value, or,
/// if there are fewer or many are equal, the least value that `k` lanes reach; and whether that is the best
/// one.
///
/// # Safety
///
/// All 32 lanes call it together with the same `k`, 1 to 32.
#[inline(always)]
pub(crate) unsafe fn kth_distinct_bound<W: OrderedKey>(value: W, k: u32) -> (W, bool) {
    // Here the greatest value is the best. Subtracting it from all makes it the least. The others wrap
    // around, which keeps their order: they are now greater than all that have been removed. What has
    // been subtracted in all is the value removed last.
    let reversed = W::WORST.wrapping_sub(value);
    let mut left = reversed;
    // SAFETY: the trip count is the same in every lane.
    let remove_best = || left = left.wrapping_sub(unsafe { left.warp_max() });
    repeat_unrolled(k, remove_best);
    let kth = W::WORST.wrapping_sub(reversed.wrapping_sub(left));
    let reached = warp::ballot(warp::FULL_MASK, value <= kth).count_ones();
    if reached.wrapping_sub(k) <= MAX_EXTRA_LANES && kth != W::WORST {
        return (kth, false);
    }
    // Equal values are removed together, so there were fewer than k distinct ones, or many equal ones. They
    // are tried again, from the best on, counting how many lanes reach each. The loop ends: all lanes
    // reach the worst value, which is that of lanes without a key, too.
    left = value;
    let mut is_best = true;
    loop {
        // SAFETY: what the loop ends by is the same in every lane.
        let best = unsafe { left.warp_min() };
        let reached = warp::ballot(warp::FULL_MASK, value <= best);
        if reached.count_ones() >= k {
            return (best, is_best);
        }
        is_best = false;
        if left == best {
            left = W::WORST;
        }
    }
}

/// Calls `step` so many times, two in each turn of the loop: of few instructions, those of the loop itself
/// are a large part.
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

/// A bound that at least `k` of the warp's `values` reach, and at most `k + slack` unless ties forbid it. It
/// lies within `least..=greatest`.
///
/// # Safety
///
/// All 32 lanes call it together with the same `k`, at most `32 N`, `slack` and limits. At least `k` values
/// are at most `greatest`, and none is better than `least`.
#[inline(always)]
pub(crate) unsafe fn bisect_for_bound<W: OrderedKey, const N: usize>(
    values: &[W; N],
    mut least: W,
    mut greatest: W,
    k: u32,
    slack: u32,
) -> W {
    while least < greatest {
        let middle = least.saturating_add(greatest.wrapping_sub(least).shr(1));
        let mut own = 0;
        for &value in values {
            own += u32::from(value <= middle);
        }
        // SAFETY: limits and counts are the same in every lane, so the loop is uniform.
        let reached = unsafe { warp::reduce_add(warp::FULL_MASK, own) };
        if reached >= k {
            greatest = middle;
            if reached <= k.wrapping_add(slack) {
                break;
            }
        } else {
            least = middle.saturating_add(W::from_shifted(1, 0));
        }
    }
    greatest
}
