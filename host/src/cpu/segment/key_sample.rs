//! Estimates a lower bound on the k-th [rank](crate::cpu#ranks) from a sample of the keys, which suits a
//! large k.
//!
//! The sample is taken at fixed positions, so some inputs mislead it. The caller therefore counts the keys
//! that pass the bound, and asks again with a wider safety margin if there are too few. A bad estimate costs
//! time, but does not change the result.

use super::{bisection, delegates};
use crate::cpu::io::eligible::allowed::AllowedKeys;
use crate::cpu::ranks::SegmentRanks;
use crate::key::{Key, RankBits};
use cluster_topk_abi::key_order::KeyBits;
use core::ops::Range;

/// The minimum number of *points*, the positions at which a sample is taken. Each point contributes a run of
/// adjacent keys.
const MIN_SAMPLE_POINTS: usize = 64;

/// Returns the maximum size of the sample for a segment of `len` keys, which is about len^(3/4) / 2. That
/// costs little compared with a pass over all keys, and makes the estimate more accurate for longer segments.
pub(crate) fn max_size(len: usize) -> usize {
    let root = len.isqrt();
    (root * root.isqrt() / 2).max(MIN_SAMPLE_POINTS)
}

/// Returns a rank that at least `k` keys of the segment probably reach, or `None` if `k` and the safety
/// margin together cover the whole sample.
///
/// Each increment of `slack` doubles the safety margin, which lowers the bound. `sample` is scratch memory.
pub(super) fn estimate_bound<K: Key>(
    ranks: SegmentRanks<'_, K>,
    k: usize,
    slack: u32,
    sample: &mut Vec<K::Ordered>,
) -> Option<K::Ordered> {
    take_sample(ranks, |keys| ranks.iter_range(keys), usize::MAX, sample);
    bound_from_sample(sample, ranks.len(), k, slack)
}

/// Works like [`estimate_bound`], but counts only the allowed keys, and samples at most `size_limit` keys.
pub(super) fn estimate_allowed_bound<K: Key>(
    allowed: AllowedKeys<'_, K>,
    k: usize,
    slack: u32,
    size_limit: usize,
    sample: &mut Vec<K::Ordered>,
) -> Option<K::Ordered> {
    take_sample(allowed.ranks, |keys| keys.map(|i| allowed.rank_or_zero(i)), size_limit, sample);
    bound_from_sample(sample, allowed.ranks.len(), k, slack)
}

/// Returns `[min, max]`, two ranks between which the k-th best allowed key probably is.
pub(super) fn estimate_interval<K: Key>(
    allowed: AllowedKeys<'_, K>,
    k: usize,
    sample: &mut Vec<K::Ordered>,
) -> [K::Ordered; 2] {
    take_sample(allowed.ranks, |keys| keys.map(|i| allowed.rank_or_zero(i)), usize::MAX, sample);
    let expected = (k as u64 * sample.len() as u64 / allowed.ranks.len() as u64) as usize;
    // For independent keys, this is at least six standard deviations. The margin is so wide because adjacent
    // keys are often similar.
    let margin = 3 * sample.len().isqrt();
    let mut nth_largest =
        |n: usize| (n < sample.len()).then(|| *sample.select_nth_unstable_by(n, |a, b| b.cmp(a)).1);
    [
        nth_largest(expected + margin).unwrap_or(K::Ordered::ZERO),
        expected.checked_sub(margin).and_then(nth_largest).unwrap_or(K::Ordered::ONES),
    ]
}

fn bound_from_sample<R: RankBits>(sample: &[R], len: usize, k: usize, slack: u32) -> Option<R> {
    let expected = (k as u64 * sample.len() as u64 / len as u64) as usize;
    // `expected` is the mean number of sampled keys among the k best. For independent keys, the standard
    // deviation of that number is at most the square root of the mean. With a `slack` of 0, the margin is 2.5
    // times that root, plus 2.
    let with_margin = expected + ((5 * expected.isqrt() / 2 + 2) << slack.min(16));
    (with_margin < sample.len()).then(|| bisection::kth_lower_bound(sample, with_margin + 1).0)
}

/// Replaces the contents of `sample` with the ranks of at most `size_limit` keys. `ranks_in` returns the
/// ranks of a range of keys.
#[inline(always)]
fn take_sample<K: Key, I: Iterator<Item = K::Ordered>>(
    ranks: SegmentRanks<'_, K>,
    ranks_in: impl Fn(Range<usize>) -> I,
    size_limit: usize,
    sample: &mut Vec<K::Ordered>,
) {
    let len = ranks.len();
    let size = max_size(len).min(size_limit);
    // Even a single key costs a whole cache line, so each point contributes up to 64 bytes of adjacent keys.
    let run_len = (size / MIN_SAMPLE_POINTS).min(delegates::lane_count::<K::Ordered>());
    let points = size / run_len;
    let size = points * run_len;
    // Multiples of the golden ratio are evenly spread, and do not align with any period that the keys may
    // have. The constant is 2^32 divided by that ratio, so `fraction` is in units of 2^−32.
    let starts = (0..points as u32).map(|i| {
        let fraction = i.wrapping_mul(0x9E37_79B9);
        ((u64::from(fraction) * (len - run_len + 1) as u64) >> 32) as usize
    });
    sample.clear();
    sample.reserve_exact(size);
    // A single loop without prefetching could handle both cases, but took about 1.03 times as long for
    // segments of up to 4,096 keys.
    if run_len == 1 {
        sample.extend(starts.map(|start| ranks_in(start..start + 1).next().unwrap_or(K::Ordered::ZERO)));
    } else {
        starts.clone().for_each(|start| ranks.prefetch(start));
        starts.for_each(|start| sample.extend(ranks_in(start..start + run_len)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cpu::ranks::RankOrder;
    use crate::cpu::rules::{PreferredTies, SelectionRules};
    use crate::cpu::runtime::workers::SegmentWorkers;
    use crate::cpu::segment::select::select_indices;

    const LEN: usize = 1 << 17;
    const K: usize = 1000;

    /// Returns how many of `keys` are above the bound that is estimated with this `slack`.
    fn count_above_bound(keys: &[u32], slack: u32) -> usize {
        let bound = estimate_bound(SegmentRanks::new(keys, RankOrder::IDENTITY), K, slack, &mut Vec::new())
            .expect("k is small");
        keys.iter().filter(|&&key| key > bound).count()
    }

    /// With a long period, adjacent keys are similar, so the first bound may be too high.
    #[test]
    fn the_first_or_second_bound_is_close_for_periodic_keys() {
        for period in [2, 3, 16, 64, 100, 1024, 4096, 1 << 16] {
            let keys: Vec<u32> = (0..1 << 16).map(|i| i % period * (1 << 16) + i / period).collect();
            let passing = [0, 2].map(|slack| count_above_bound(&keys, slack));
            let first_sufficient = passing.iter().find(|&&count| count >= K);
            assert!(
                first_sufficient.is_some_and(|&count| count < 4 * K),
                "{passing:?} keys pass with period {period}"
            );
        }
    }

    #[test]
    fn a_misleading_sample_does_not_change_the_result() {
        let indices: Vec<u32> = (0..LEN as u32).collect();
        // Each key equals its index here, so the sample reveals which positions are sampled.
        let mut sampled = Vec::new();
        estimate_bound(SegmentRanks::new(&indices, RankOrder::IDENTITY), K, 0, &mut sampled);
        for are_sampled_keys_best in [true, false] {
            let mut keys: Vec<u32> =
                indices.iter().map(|i| (1 << 17) + i.wrapping_mul(40_503) % (1 << 17)).collect();
            sampled
                .iter()
                .for_each(|&i| keys[i as usize] = if are_sampled_keys_best { (2 << 17) + i } else { i });
            // If the sampled keys are the best, the first two bounds are too high. If they are the worst,
            // nearly all keys are candidates, so the selection falls back to `streamed`.
            assert!(if are_sampled_keys_best {
                count_above_bound(&keys, 2) < K
            } else {
                count_above_bound(&keys, 0) > LEN - sampled.len()
            });
            let mut expected = indices.clone();
            expected.sort_by_key(|&i| !keys[i as usize]);
            let mut found = [0u32; K];
            let rules =
                SelectionRules { ties: PreferredTies::First, sorts_by_key: true, sorts_by_index: false };
            select_indices(
                SegmentRanks::new(&keys, RankOrder::IDENTITY),
                rules,
                SegmentWorkers::CallingThread,
                &mut found,
            );
            assert_eq!(found, expected[..K]);
        }
    }
}
