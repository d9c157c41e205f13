//! Sorting networks (Batcher, *Sorting networks and their applications*, 1968) that keep the largest packed
//! keys in each vector lane.
//!
//! A comparator is one maximum and one minimum of two vectors, so no branch depends on the keys.

use crate::cpu::batch::segments::PerSegment;
use crate::cpu::runtime::simd::Simd;
use fearless_simd::{Select, SimdBase, u32x8};

/// The number of lanes in the networks' vectors. With 16 lanes, the networks took about as long with AVX-512,
/// and up to twice as long with AVX2, which has too few registers for them.
pub(super) const VECTOR_LANES: usize = 8;
/// The maximum number of items per segment.
pub(super) const MAX_K: usize = 16;

/// The largest packed keys of a batch as `best[slot][lane]`, best first. There is one extra slot, so that
/// even for [`MAX_K`] items the best unselected key can be stored.
pub(super) type BestPackedKeys = [PerSegment<u32>; MAX_K + 1];

/// The `N` largest packed keys seen in each lane, in descending order, and the next largest. `N` is 4, 8 or 16.
/// Missing keys are zero.
#[derive(Clone, Copy)]
pub(super) struct LaneTopN<S: Simd, const N: usize> {
    pub(super) sorted: [u32x8<S>; N],
    pub(super) next_largest: u32x8<S>,
}

impl<S: Simd, const N: usize> LaneTopN<S, N> {
    #[inline(always)]
    pub(super) fn empty(simd: S) -> Self {
        let zero = u32x8::splat(simd, 0);
        Self { sorted: [zero; N], next_largest: zero }
    }

    /// Sorts the `N` keys of each lane with an odd-even merge sort.
    #[inline(always)]
    pub(super) fn from_unsorted(simd: S, keys: [u32x8<S>; N]) -> Self {
        let mut top = Self { sorted: keys, ..Self::empty(simd) };
        // The vectors stay in registers only if their indices are constants, so the comparators are written
        // out.
        macro_rules! compare {
            ($(($a:literal $b:literal))*) => {{ $(top.compare_exchange($a, $b);)* }};
        }
        compare!((0 1) (2 3) (0 2) (1 3) (1 2));
        if N > 4 {
            compare!((4 5) (6 7) (4 6) (5 7) (5 6));
            compare!((0 4) (1 5) (2 6) (3 7) (2 4) (3 5) (1 2) (3 4) (5 6));
        }
        if N > 8 {
            compare!((8 9) (10 11) (8 10) (9 11) (9 10));
            compare!((12 13) (14 15) (12 14) (13 15) (13 14));
            compare!((8 12) (9 13) (10 14) (11 15) (10 12) (11 13) (9 10) (11 12) (13 14));
            compare!((0 8) (1 9) (2 10) (3 11) (4 12) (5 13) (6 14) (7 15) (4 8) (5 9) (6 10) (7 11));
            compare!((2 4) (3 5) (6 8) (7 9) (10 12) (11 13) (1 2) (3 4) (5 6) (7 8) (9 10) (11 12) (13 14));
        }
        top
    }

    /// Merges the keys of `other` into `self`, lane by lane. This is a bitonic merge that sorts only the
    /// larger half.
    #[inline(always)]
    pub(super) fn merge(&mut self, other: &Self) {
        self.next_largest = self.next_largest.max(other.next_largest);
        for i in 0..N {
            let (a, b) = (self.sorted[i], other.sorted[N - 1 - i]);
            (self.sorted[i], self.next_largest) = (a.max(b), self.next_largest.max(a.min(b)));
        }
        self.compare_at_distance::<8>();
        self.compare_at_distance::<4>();
        self.compare_at_distance::<2>();
        self.compare_at_distance::<1>();
    }

    /// Merges each pair of lanes that are `DISTANCE` apart, within `self` and within `other`, and stores both
    /// results in `self`. The lanes whose index has the bit `DISTANCE` set receive the results for `other`.
    #[inline(always)]
    fn merge_lanes<const DISTANCE: usize>(&mut self, simd: S, other: &Self) {
        let mut partners = *self;
        for i in 0..N {
            (self.sorted[i], partners.sorted[i]) =
                pair_lanes::<S, DISTANCE>(simd, self.sorted[i], other.sorted[i]);
        }
        (self.next_largest, partners.next_largest) =
            pair_lanes::<S, DISTANCE>(simd, self.next_largest, other.next_largest);
        self.merge(&partners);
    }

    /// Stores the sorted keys in the lanes of `best` that begin at `first_lane`, followed by `next_largest`
    /// if `with_next` is set. If that is a constant false, the compiler removes the computation of
    /// `next_largest`.
    #[inline(always)]
    pub(super) fn store(&self, best: &mut BestPackedKeys, first_lane: usize, with_next: bool) {
        for (keys, to) in self.sorted.iter().zip(&mut *best) {
            keys.store_slice(&mut to[first_lane..][..VECTOR_LANES]);
        }
        if with_next {
            self.next_largest.store_slice(&mut best[N][first_lane..][..VECTOR_LANES]);
        }
    }

    #[inline(always)]
    fn compare_at_distance<const DISTANCE: usize>(&mut self) {
        for i in 0..N {
            if DISTANCE < N && i & DISTANCE == 0 {
                self.compare_exchange(i, i + DISTANCE);
            }
        }
    }

    /// Moves the larger key of each lane to `sorted[a]`, and the smaller one to `sorted[b]`.
    #[inline(always)]
    fn compare_exchange(&mut self, a: usize, b: usize) {
        let sorted = &mut self.sorted;
        (sorted[a], sorted[b]) = (sorted[a].max(sorted[b]), sorted[a].min(sorted[b]));
    }
}

/// Reduces [`VECTOR_LANES`] segments to one lane each. The input for each segment is a [`LaneTopN`] in which
/// the segment's keys are spread over all lanes.
///
/// The segments arrive one at a time, and are merged like the carries of a binary counter. The three entries
/// hold 1, 2 and 4 merged segments.
pub(super) struct CrossLaneMerger<S: Simd, const N: usize>([LaneTopN<S, N>; 3]);

impl<S: Simd, const N: usize> CrossLaneMerger<S, N> {
    #[inline(always)]
    pub(super) fn new(simd: S) -> Self {
        Self([LaneTopN::empty(simd); _])
    }

    /// Adds the keys of segment number `segment`. Segments must be added in order, starting at 0. After the
    /// last one, it returns the result, in which lane `i` holds the largest keys of segment `i`.
    #[inline(always)]
    pub(super) fn add(&mut self, simd: S, segment: usize, mut top: LaneTopN<S, N>) -> Option<LaneTopN<S, N>> {
        macro_rules! carry {
            ($($level:literal)*) => {$(
                if segment >> $level & 1 == 0 {
                    self.0[$level] = top;
                    return None;
                }
                let later = top;
                top = self.0[$level];
                top.merge_lanes::<{ 1 << $level }>(simd, &later);
            )*};
        }
        carry!(0 1 2);
        Some(top)
    }
}

/// Returns two vectors. The first takes the lanes whose index has the bit `DISTANCE` set from `b`, and the
/// other lanes from `a`. The second holds each lane's partner: the element `DISTANCE` lanes away in the same
/// source vector.
#[inline(always)]
fn pair_lanes<S: Simd, const DISTANCE: usize>(simd: S, a: u32x8<S>, b: u32x8<S>) -> (u32x8<S>, u32x8<S>) {
    let is_from_a = (u32x8::from_slice(simd, &[0, 1, 2, 3, 4, 5, 6, 7]) & DISTANCE as u32).simd_eq(0);
    let partners = match DISTANCE {
        1 => is_from_a.select(a.slide_within_blocks::<1>(a), b.slide_within_blocks::<3>(b)),
        2 => a.slide_within_blocks::<2>(b),
        _ => a.slide::<4>(b),
    };
    (is_from_a.select(a, b), partners)
}
