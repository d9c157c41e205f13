//! Finds only the k-th key, for a large k, by the method of Floyd and Rivest (1975).
//!
//! A [`key_sample`] gives an interval of ranks that probably contains the k-th key. One pass counts the keys
//! above the interval and collects those within it, and the k-th key is then selected from the collected
//! keys. A second pass finds its index.

use super::key_sample;
use super::select::max_candidates;
use crate::cpu::io::eligible::allowed::AllowedKeys;
use crate::cpu::io::eligible::searched::KthPosition;
use crate::cpu::ranks::KEYS_PER_BLOCK;
use crate::cpu::rules::PreferredTies;
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, dispatch};
use crate::key::Key;

/// Returns whether [`find`] is faster than a full selection. That requires the interval to contain fewer keys
/// than the selection would gather.
pub(crate) fn is_faster_than_selection(len: usize, k: usize) -> bool {
    len >= 1 << 13 && k >= 8 * len / key_sample::max_size(len).isqrt()
}

/// Returns the k-th best allowed key, exactly as a full selection would report it, and the number of allowed
/// keys with its rank. Returns `None` if the estimated interval misses the k-th key or holds too many keys,
/// or if fewer than `k` keys are allowed.
pub(crate) fn find<K: Key<Ordered: RankWithScratch>>(
    allowed: AllowedKeys<'_, K>,
    k: usize,
    ties: PreferredTies,
) -> Option<(KthPosition, u32)> {
    K::Ordered::with_scratch(|scratch| {
        let interval = key_sample::estimate_interval(allowed, k, &mut scratch.key_sample);
        dispatch(FindKthOp { allowed, k, ties, interval, ranks_in_interval: &mut scratch.key_sample })
    })
}

/// The passes of [`find`] over the segment.
struct FindKthOp<'f, K: Key> {
    allowed: AllowedKeys<'f, K>,
    k: usize,
    ties: PreferredTies,
    interval: [K::Ordered; 2],
    ranks_in_interval: &'f mut Vec<K::Ordered>,
}

impl<K: Key<Ordered: RankWithScratch>> SimdOp for FindKthOp<'_, K> {
    type Output = Option<(KthPosition, u32)>;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> Self::Output {
        let Self { allowed, k, ties, interval: [min_rank, max_rank], ranks_in_interval } = self;
        let mut better_count = 0;
        ranks_in_interval.clear();
        for block in 0..allowed.block_count() {
            let above = allowed.bitmask_where(simd, block, RankPredicate::Above(max_rank));
            let mut in_interval =
                allowed.bitmask_where(simd, block, RankPredicate::AtLeast(min_rank)) & !above;
            better_count += above.count_ones() as usize;
            while in_interval != 0 {
                ranks_in_interval.push(
                    allowed.rank(
                        block * KEYS_PER_BLOCK + PreferredTies::First.pop_preferred_bit(&mut in_interval),
                    ),
                );
            }
            if ranks_in_interval.len() > max_candidates(k) {
                return None;
            }
        }
        // Give up unless the k-th key is within the interval.
        let ascending_position =
            (better_count + ranks_in_interval.len()).checked_sub(k).filter(|_| better_count < k)?;
        let rank = *ranks_in_interval.select_nth_unstable(ascending_position).1;
        better_count += ranks_in_interval.iter().filter(|&&other| other > rank).count();
        let tie_count = ranks_in_interval.iter().filter(|&&other| other == rank).count() as u32;
        // Tied keys can differ in their bits, such as −0 and +0, so it matters which one is reported: the
        // selected tie with the smallest index. If ties go to the larger index, that is the last of the
        // selected ties in a backward search.
        let mut remaining_ties = if ties == PreferredTies::First { 1 } else { k - better_count };
        for block in (0..allowed.block_count()).map(|step| ties.position_at_step(step, allowed.block_count()))
        {
            let mut bits = allowed.bitmask_where(simd, block, RankPredicate::Equal(rank));
            while bits != 0 {
                let position = (block * KEYS_PER_BLOCK + ties.pop_preferred_bit(&mut bits)) as u32;
                remaining_ties -= 1;
                if remaining_ties == 0 {
                    return Some((KthPosition { position, better_count: better_count as u32 }, tie_count));
                }
            }
        }
        None
    }
}
