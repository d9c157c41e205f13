//! The oracle, which computes the expected selection with the standard library's `select_nth_unstable` and
//! sort. It uses none of this library's algorithms.

use crate::key::{TestKey, is_nan, magnitude, negative_infinity};
use crate::request::{Direction, Order, Pair, Request, Requirement, Tie};
use cluster_topk::NanOrder;
use core::cmp::Ordering;

/// Compares two keys in the default key order. The better key is `Less`.
pub fn best_first<K: TestKey>(direction: Direction, left: K, right: K) -> Ordering {
    KeyOrder::usual(direction).best_first(left, right)
}

/// The order in which a request ranks keys.
#[derive(Clone, Copy, Debug)]
pub struct KeyOrder {
    direction: Direction,
    nans: NanOrder,
    by_magnitude: bool,
}

/// Where a key stands in the ascending order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    BelowAll,
    Usual,
    AboveAll,
}

impl KeyOrder {
    /// Returns the key order of a request without options.
    #[must_use]
    pub const fn usual(direction: Direction) -> Self {
        Self { direction, nans: NanOrder::Largest, by_magnitude: false }
    }

    /// Returns the key order of `request`.
    #[must_use]
    pub const fn of(request: &Request) -> Self {
        let options = &request.options;
        Self { direction: request.direction, nans: options.nans, by_magnitude: options.by_magnitude }
    }

    /// Compares two keys. The better key is `Less`.
    #[inline]
    pub fn best_first<K: TestKey>(self, left: K, right: K) -> Ordering {
        let ascending = match (self.standing(left), self.standing(right)) {
            (left, right) if left != right => left.cmp(&right),
            _ if self.by_magnitude => magnitude(left).cmp(&magnitude(right)),
            (Standing::Usual, _) => left.order(right),
            // Among NaNs that are moved to one end, the negative ones are above the positive ones.
            _ => (left.bits() >> (K::BITS - 1)).cmp(&(right.bits() >> (K::BITS - 1))).then(left.order(right)),
        };
        match self.direction {
            Direction::Largest => ascending.reverse(),
            Direction::Smallest => ascending,
        }
    }

    fn standing<K: TestKey>(self, key: K) -> Standing {
        match (self.nans, self.direction) {
            (NanOrder::BySignAndPayload, _) => Standing::Usual,
            _ if !is_nan(key) => Standing::Usual,
            (NanOrder::Largest, _) | (NanOrder::Last, Direction::Smallest) => Standing::AboveAll,
            (NanOrder::Smallest, _) | (NanOrder::Last, Direction::Largest) => Standing::BelowAll,
        }
    }

    /// Sorts `indices` so that the best of their `keys` comes first. Equal keys are ordered by ascending
    /// index.
    pub fn sort<K: TestKey>(self, keys: &[K], indices: &mut [usize]) {
        // With its key beside each index, a comparison does not miss the cache.
        let mut items = Vec::from_iter(indices.iter().map(|&index| (keys[index], index)));
        items.sort_unstable_by(|l, r| self.best_first(l.0, r.0).then(l.1.cmp(&r.1)));
        indices.iter_mut().zip(items).for_each(|(to, (_, index))| *to = index);
    }

    /// The best `k` of some indices of `keys`, [sorted](Self::sort).
    fn best<K: TestKey>(self, keys: &[K], mut indices: Vec<usize>, k: usize, tie: Tie) -> Vec<usize> {
        if k < indices.len() {
            indices.select_nth_unstable_by(k, |&l, &r| {
                self.best_first(keys[l], keys[r]).then(match tie {
                    Tie::Smaller => l.cmp(&r),
                    Tie::Larger => r.cmp(&l),
                })
            });
            indices.truncate(k);
        }
        self.sort(keys, &mut indices);
        indices
    }
}

/// What a request selects from one segment.
#[derive(Clone, Debug)]
pub struct Selection {
    /// The indices that `always_first` and `always_last` force into the result, in ascending order.
    pub always: Vec<usize>,
    /// Whether each key is eligible for the remaining slots.
    pub competes: Vec<bool>,
    /// The indices that get the remaining slots, best key first, and equal keys by ascending index. If the
    /// request does not specify which ties are selected, these are the ties with the smallest indices.
    pub best: Vec<usize>,
}

impl Selection {
    /// Selects up to `k` items from `keys`, which are the keys of the request's segment number `segment`.
    #[must_use]
    pub fn of<K: TestKey>(request: &Request, segment: usize, keys: &[K], k: usize) -> Self {
        K::selection(request, segment, keys, k)
    }

    /// Implements [`Self::of`]. It is called through [`TestKey`], so that it is compiled only once per key
    /// type.
    pub(crate) fn find<K: TestKey>(request: &Request, segment: usize, keys: &[K], k: usize) -> Self {
        let options = &request.options;
        let len = keys.len();
        let first = options.always_first.min(len);
        let last = options.always_last.min(len - first);
        let at_front = first.min(k);
        let at_end = last.min(k - at_front);
        let always: Vec<usize> = (0..at_front).chain(len - at_end..len).collect();

        let is_skipped =
            |key: K| options.skips_negative_infinity && K::FLOAT && key.bits() == negative_infinity::<K>();
        let is_allowed = |index| options.mask.as_ref().is_none_or(|mask| mask.allows(segment, index));
        let mut competes = vec![false; len];
        // With a `k` of 0 the segment may have no row in the mask.
        if k > 0 {
            for index in first..len - last {
                competes[index] = !is_skipped(keys[index]) && is_allowed(index);
            }
        }

        let competing = (0..len).filter(|&index| competes[index]).collect();
        let tie = request.requirement.tie().unwrap_or(Tie::Smaller);
        let best = KeyOrder::of(request).best(keys, competing, k - always.len(), tie);
        Self { always, competes, best }
    }

    /// Returns the number of selected items.
    #[must_use]
    pub const fn count(&self) -> usize {
        self.always.len() + self.best.len()
    }
}

/// Returns the indices that a request without options selects from `keys`, best key first, and equal keys by
/// ascending index.
#[must_use]
pub fn selected<K: TestKey>(keys: &[K], k: usize, direction: Direction, tie: Tie) -> Vec<usize> {
    let pair = if tie == Tie::Larger { Pair::Larger } else { Pair::Smaller };
    let requirement = Requirement::of(pair, Order::StableSorted);
    Selection::of(&Request { direction, requirement, ..Request::single(k) }, 0, keys, k).best
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worked_example() {
        let keys = [10, 8, 8, 8, 6, 5];
        assert_eq!(selected(&keys, 3, Direction::Largest, Tie::Smaller), [0, 1, 2]);
        assert_eq!(selected(&keys, 3, Direction::Largest, Tie::Larger), [0, 2, 3]);
        assert_eq!(selected(&keys, 4, Direction::Smallest, Tie::Larger), [5, 4, 2, 3]);
        assert_eq!(selected(&keys, 9, Direction::Smallest, Tie::Smaller), [5, 4, 1, 2, 3, 0]);
    }

    #[test]
    fn it_selects_what_a_stable_sort_does() {
        let keys: Vec<u8> = (0..300u32).map(|i| (i * i % 23) as u8).collect();
        for (tie, k) in
            [Tie::Smaller, Tie::Larger].into_iter().flat_map(|tie| (0..=301).map(move |k| (tie, k)))
        {
            let mut sorted: Vec<usize> = (0..keys.len()).collect();
            if tie == Tie::Larger {
                sorted.reverse();
            }
            sorted.sort_by_key(|&index| keys[index]);
            sorted.truncate(k);
            sorted.sort_by_key(|&index| (keys[index], index));
            assert_eq!(selected(&keys, k, Direction::Smallest, tie), sorted, "{k}, {tie:?}");
        }
    }

    #[test]
    fn the_order_of_floats() {
        let ascending = [
            -f32::NAN,
            f32::NEG_INFINITY,
            -1.0,
            -f32::from_bits(1),
            -0.0,
            f32::from_bits(1),
            1.0,
            f32::INFINITY,
            f32::NAN,
        ];
        assert!(ascending.array_windows().all(|&[left, right]| left.order(right) == Ordering::Less));
        assert_eq!((-0.0f32).order(0.0), Ordering::Equal);
        // The 16-bit orders, written by bits, agree with the wider type's over every pattern.
        for (l, r) in (0..=u16::MAX).map(|b| (b, b.wrapping_mul(0x9E37).wrapping_add(77))) {
            let wide = |b: u16| f32::from_bits(u32::from(b) << 16);
            let half = |b: u16| half::bf16::from_bits(b);
            assert_eq!(half(l).order(half(r)), wide(l).order(wide(r)), "{l:#06x} {r:#06x}");
        }
    }
}
