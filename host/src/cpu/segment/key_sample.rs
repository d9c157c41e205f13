//! A bound for a large k: a sample of the keys estimates the k-th key from below.
//!
//! The sample is taken at fixed places, so some layouts of keys mislead it. The caller counts the keys above
//! the bound, and asks for a lower one if there are too few. A bad estimate costs time, but does not change
//! the result.

use super::{bisection, delegates};
use crate::cpu::io::eligible::allowed::AllowedKeys;
use crate::cpu::ranks::SegmentRanks;
use crate::key::{Key, RankBits};
use cluster_topk_abi::key_order::KeyBits;
use core::ops::Range;

/// A sample is taken at no fewer places than this.
const MIN_SAMPLE_POINTS: usize = 64;

/// The most keys of a sample. len^(3/4) / 2 cost little beside the pass over all keys, and guess the better
/// the longer the segment is.
pub(crate) fn max_size(len: usize) -> usize {
    let root = len.isqrt();
    (root * root.isqrt() / 2).max(MIN_SAMPLE_POINTS)
}

/// A rank that at least k keys of the segment are probably above; each step of `slack` makes it lower. `None`
/// if the sample has no rank that low.
///
/// `sample` is scratch memory.
pub(super) fn estimate_bound<K: Key>(
    ranks: SegmentRanks<'_, K>,
    k: usize,
    slack: u32,
    sample: &mut Vec<K::Ordered>,
) -> Option<K::Ordered> {
    take_sample(ranks, |keys| ranks.iter_range(keys), usize::MAX, sample);
    bound_from_sample(sample, ranks.len(), k, slack)
}

/// The same for the keys that are allowed, from a sample of at most `most` keys.
pub(super) fn estimate_allowed_bound<K: Key>(
    allowed: AllowedKeys<'_, K>,
    k: usize,
    slack: u32,
    most: usize,
    sample: &mut Vec<K::Ordered>,
) -> Option<K::Ordered> {
    take_sample(allowed.ranks, |keys| keys.map(|i| allowed.rank_or_zero(i)), most, sample);
    bound_from_sample(sample, allowed.ranks.len(), k, slack)
}

/// Two ranks between which the k-th of the keys that are allowed probably lies.
pub(super) fn estimate_interval<K: Key>(
    allowed: AllowedKeys<'_, K>,
    k: usize,
    sample: &mut Vec<K::Ordered>,
) -> [K::Ordered; 2] {
    take_sample(allowed.ranks, |keys| keys.map(|i| allowed.rank_or_zero(i)), usize::MAX, sample);
    // Six standard deviations of independent keys, since neighbours are often alike.
    let (expected, margin) =
        ((k as u64 * sample.len() as u64 / allowed.ranks.len() as u64) as usize, 3 * sample.len().isqrt());
    let mut nth = |place: usize| {
        (place < sample.len()).then(|| *sample.select_nth_unstable_by(place, |a, b| b.cmp(a)).1)
    };
    [
        nth(expected + margin).unwrap_or(K::Ordered::ZERO),
        expected.checked_sub(margin).and_then(nth).unwrap_or(K::Ordered::ONES),
    ]
}

fn bound_from_sample<R: RankBits>(sample: &[R], len: usize, k: usize, slack: u32) -> Option<R> {
    let expected = (k as u64 * sample.len() as u64 / len as u64) as usize;
    // For independent keys, the number of sampled keys among the k best has a standard deviation of at most
    // the root of its expectation.
    let above = expected + ((5 * expected.isqrt() / 2 + 2) << slack.min(16));
    (above < sample.len()).then(|| bisection::kth_lower_bound(sample, above + 1).0)
}

/// Takes a sample of at most `most` keys. `of` gives the ranks of neighbouring ones.
#[inline(always)]
fn take_sample<K: Key, I: Iterator<Item = K::Ordered>>(
    ranks: SegmentRanks<'_, K>,
    of: impl Fn(Range<usize>) -> I,
    most: usize,
    sample: &mut Vec<K::Ordered>,
) {
    let len = ranks.len();
    let size = max_size(len).min(most);
    // Single keys would cost a cache line each, so each place gives up to a line of neighbouring keys.
    let neighbours = (size / MIN_SAMPLE_POINTS).min(delegates::lane_count::<K::Ordered>());
    let places = size / neighbours;
    let size = places * neighbours;
    // Multiples of the golden ratio: evenly spread, and in step with no period that the keys may have.
    let starts = (0..places as u32).map(|i| {
        let fraction = i.wrapping_mul(0x9E37_79B9);
        ((u64::from(fraction) * (len - neighbours + 1) as u64) >> 32) as usize
    });
    sample.clear();
    sample.reserve_exact(size);
    // One loop without the prefetching serves both cases, too, but calls on up to 4,096 keys a segment took
    // about 1.03 times as long with it.
    if neighbours == 1 {
        sample.extend(starts.map(|start| of(start..start + 1).next().unwrap_or(K::Ordered::ZERO)));
    } else {
        starts.clone().for_each(|start| ranks.prefetch(start));
        starts.for_each(|start| sample.extend(of(start..start + neighbours)));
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

    /// How many of `keys` are above the bound for this `slack`.
    fn count_above_bound(keys: &[u32], slack: u32) -> usize {
        let bound = estimate_bound(SegmentRanks::new(keys, RankOrder::IDENTITY), K, slack, &mut Vec::new())
            .expect("k is small");
        keys.iter().filter(|&&key| key > bound).count()
    }

    /// Neighbours are alike for a long period, so the first bound may be too high.
    #[test]
    fn the_first_or_second_bound_is_close_for_periodic_keys() {
        for period in [2, 3, 16, 64, 100, 1024, 4096, 1 << 16] {
            let keys: Vec<u32> = (0..1 << 16).map(|i| i % period * (1 << 16) + i / period).collect();
            let passing = [0, 2].map(|slack| count_above_bound(&keys, slack));
            let enough = passing.iter().find(|&&count| count >= K);
            assert!(enough.is_some_and(|&count| count < 4 * K), "{passing:?} keys pass with period {period}");
        }
    }

    #[test]
    fn a_misleading_sample_does_not_change_the_result() {
        let indices: Vec<u32> = (0..LEN as u32).collect();
        let mut sampled = Vec::new();
        estimate_bound(SegmentRanks::new(&indices, RankOrder::IDENTITY), K, 0, &mut sampled);
        for are_best in [true, false] {
            let mut keys: Vec<u32> =
                indices.iter().map(|i| (1 << 17) + i.wrapping_mul(40_503) % (1 << 17)).collect();
            sampled.iter().for_each(|&i| keys[i as usize] = if are_best { (2 << 17) + i } else { i });
            // Either two bounds are too high, or nearly all keys are candidates: so many that they are
            // streamed.
            assert!(if are_best {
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
