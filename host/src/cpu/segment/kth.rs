//! The k-th key alone, for a large k (after Floyd and Rivest, 1975). A [`key_sample`] gives an interval that
//! probably holds it, and one pass counts the keys above the interval and keeps those within.

use super::key_sample;
use super::select::max_candidates;
use crate::cpu::io::eligible::allowed::AllowedKeys;
use crate::cpu::io::eligible::searched::KthPosition;
use crate::cpu::ranks::KEYS_PER_BLOCK;
use crate::cpu::rules::PreferredTies;
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, dispatch};
use crate::key::Key;

/// Whether the interval has fewer keys than a selection gathers.
pub(crate) fn is_faster_than_selection(len: usize, k: usize) -> bool {
    len >= 1 << 13 && k >= 8 * len / key_sample::max_size(len).isqrt()
}

/// The k-th of the keys that are allowed, as a selection would find it, and the number of its ties. `None` if
/// the sample misleads, or they are fewer.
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

/// The work of [`find`].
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
        let Self { allowed, k, ties, interval: [least, greatest], ranks_in_interval } = self;
        let mut better = 0;
        ranks_in_interval.clear();
        for block in 0..allowed.block_count() {
            let above = allowed.bitmask_where(simd, block, RankPredicate::Above(greatest));
            let mut kept = allowed.bitmask_where(simd, block, RankPredicate::AtLeast(least)) & !above;
            better += above.count_ones() as usize;
            while kept != 0 {
                ranks_in_interval.push(
                    allowed.rank(block * KEYS_PER_BLOCK + PreferredTies::First.pop_preferred_bit(&mut kept)),
                );
            }
            if ranks_in_interval.len() > max_candidates(k) {
                return None;
            }
        }
        let place = (better + ranks_in_interval.len()).checked_sub(k).filter(|_| better < k)?;
        let rank = *ranks_in_interval.select_nth_unstable(place).1;
        better += ranks_in_interval.iter().filter(|&&other| other > rank).count();
        let equal = ranks_in_interval.iter().filter(|&&other| other == rank).count() as u32;
        // Equal keys may differ in their signs. So it is the first of those that would be selected.
        let mut left = if ties == PreferredTies::First { 1 } else { k - better };
        for block in (0..allowed.block_count()).map(|step| ties.position_at_step(step, allowed.block_count()))
        {
            let mut bits = allowed.bitmask_where(simd, block, RankPredicate::Equal(rank));
            while bits != 0 {
                let position = (block * KEYS_PER_BLOCK + ties.pop_preferred_bit(&mut bits)) as u32;
                left -= 1;
                if left == 0 {
                    return Some((KthPosition { position, better_count: better as u32 }, equal));
                }
            }
        }
        None
    }
}
