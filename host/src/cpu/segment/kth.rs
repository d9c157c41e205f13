//! The k-th key alone, for a large k (after Floyd and Rivest, 1975). A [`sample`] gives an interval that
//! probably holds it, and one pass counts the keys above the interval and keeps those within.

use super::sample;
use super::select::most_candidates;
use crate::cpu::io::eligible::allowed::Allowed;
use crate::cpu::io::eligible::searched::Kth;
use crate::cpu::ranks::BLOCK;
use crate::cpu::rules::Ties;
use crate::cpu::runtime::scratch::Pooled;
use crate::cpu::runtime::simd::{Predicate, Simd, Vectorized, dispatch};
use crate::key::Key;

/// Whether the interval has fewer keys than a selection gathers.
pub(crate) fn is_faster(len: usize, k: usize) -> bool {
    len >= 1 << 13 && k >= 8 * len / sample::size(len).isqrt()
}

/// The k-th of the keys that are allowed, as a selection would find it, and the number of its ties. `None` if
/// the sample misleads, or they are fewer.
pub(crate) fn find<K: Key<Ordered: Pooled>>(
    allowed: Allowed<'_, K>,
    k: usize,
    ties: Ties,
) -> Option<(Kth, u32)> {
    K::Ordered::with_scratch(|scratch| {
        let interval = sample::interval(allowed, k, &mut scratch.sample);
        dispatch(Find { allowed, k, ties, interval, within: &mut scratch.sample })
    })
}

/// The work of [`find`].
struct Find<'f, K: Key> {
    allowed: Allowed<'f, K>,
    k: usize,
    ties: Ties,
    interval: [K::Ordered; 2],
    within: &'f mut Vec<K::Ordered>,
}

impl<K: Key<Ordered: Pooled>> Vectorized for Find<'_, K> {
    type Output = Option<(Kth, u32)>;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> Self::Output {
        let Self { allowed, k, ties, interval: [least, greatest], within } = self;
        let mut better = 0;
        within.clear();
        for block in 0..allowed.blocks() {
            let above = allowed.passing(simd, block, Predicate::Above(greatest));
            let mut kept = allowed.passing(simd, block, Predicate::AtLeast(least)) & !above;
            better += above.count_ones() as usize;
            while kept != 0 {
                within.push(allowed.rank(block * BLOCK + Ties::First.take_bit(&mut kept)));
            }
            if within.len() > most_candidates(k) {
                return None;
            }
        }
        let place = (better + within.len()).checked_sub(k).filter(|_| better < k)?;
        let rank = *within.select_nth_unstable(place).1;
        better += within.iter().filter(|&&other| other > rank).count();
        let equal = within.iter().filter(|&&other| other == rank).count() as u32;
        // Equal keys may differ in their signs. So it is the first of those that would be selected.
        let mut left = if ties == Ties::First { 1 } else { k - better };
        for block in (0..allowed.blocks()).map(|step| ties.nth(step, allowed.blocks())) {
            let mut bits = allowed.passing(simd, block, Predicate::Equal(rank));
            while bits != 0 {
                let position = (block * BLOCK + ties.take_bit(&mut bits)) as u32;
                left -= 1;
                if left == 0 {
                    return Some((Kth { position, better: better as u32 }, equal));
                }
            }
        }
        None
    }
}
