//! Sorting networks (Batcher, *Sorting networks and their applications*, 1968) that keep the largest numbers
//! of each vector lane.
//!
//! A comparator is one maximum and one minimum of two vectors. No branch depends on the numbers.

use crate::cpu::batch::segments::PerSegment;
use crate::cpu::runtime::simd::Simd;
use fearless_simd::{Select, SimdBase, u32x8};

/// The lanes of a vector. With 16, the networks took about as long with AVX-512, and up to twice as long with
/// AVX2, which has too few registers for them.
pub(super) const VECTOR_LANES: usize = 8;
/// The most items of a segment.
pub(super) const MAX_K: usize = 16;

/// The packed keys of a batch by output offset, best first. One more follows the last item.
pub(super) type BestPackedKeys = [PerSegment<u32>; MAX_K + 1];

/// The `N` largest numbers of each lane, in descending order, and the next one. `N` is 4, 8 or 16. Zero
/// stands for a missing number.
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

    /// Sorts the `N` numbers of each lane by an odd-even merge sort.
    #[inline(always)]
    pub(super) fn from_unsorted(simd: S, numbers: [u32x8<S>; N]) -> Self {
        let mut all = Self { sorted: numbers, ..Self::empty(simd) };
        // The vectors stay in registers only if their places are constants, so the pairs are written out.
        macro_rules! compare {
            ($(($a:literal $b:literal))*) => {{ $(all.compare($a, $b);)* }};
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
        all
    }

    /// Adds the numbers of `other`, lane by lane. This is the upper half of a bitonic merge.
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

    /// Merges the lanes of `self` that lie `DISTANCE` apart, and likewise those of `other`. The results for
    /// `other` go to the lanes whose number has the bit `DISTANCE`.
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

    /// Stores the numbers in the lanes of `best` from `first` on. If the next number is not stored, the
    /// compiler drops its computation.
    #[inline(always)]
    pub(super) fn store(&self, best: &mut BestPackedKeys, first: usize, with_next: bool) {
        for (numbers, to) in self.sorted.iter().zip(&mut *best) {
            numbers.store_slice(&mut to[first..][..VECTOR_LANES]);
        }
        if with_next {
            self.next_largest.store_slice(&mut best[N][first..][..VECTOR_LANES]);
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

    /// Moves the larger number to place `a`, and the smaller one to `b`.
    #[inline(always)]
    fn compare_exchange(&mut self, a: usize, b: usize) {
        let sorted = &mut self.sorted;
        (sorted[a], sorted[b]) = (sorted[a].max(sorted[b]), sorted[a].min(sorted[b]));
    }
}

/// Merges the lanes of each of [`VECTOR_LANES`] parts, which arrive one at a time. It works like a binary counter:
/// its entries hold 1, 2 and 4 merged parts.
pub(super) struct CrossLaneMerger<S: Simd, const N: usize>([LaneTopN<S, N>; 3]);

impl<S: Simd, const N: usize> CrossLaneMerger<S, N> {
    #[inline(always)]
    pub(super) fn new(simd: S) -> Self {
        Self([LaneTopN::empty(simd); _])
    }

    /// Adds part `number`. After the last part it returns the result, whose lane `i` has the largest numbers
    /// of part `i`.
    #[inline(always)]
    pub(super) fn add(&mut self, simd: S, number: usize, mut part: LaneTopN<S, N>) -> Option<LaneTopN<S, N>> {
        macro_rules! carry {
            ($($level:literal)*) => {$(
                if number >> $level & 1 == 0 {
                    self.0[$level] = part;
                    return None;
                }
                let later = part;
                part = self.0[$level];
                part.merge_lanes::<{ 1 << $level }>(simd, &later);
            )*};
        }
        carry!(0 1 2);
        Some(part)
    }
}

/// Takes the lanes of `b` whose number has the bit `DISTANCE`, and the others of `a`. The second vector has
/// their partners, `DISTANCE` lanes away.
#[inline(always)]
fn pair_lanes<S: Simd, const DISTANCE: usize>(simd: S, a: u32x8<S>, b: u32x8<S>) -> (u32x8<S>, u32x8<S>) {
    let is_of_a = (u32x8::from_slice(simd, &[0, 1, 2, 3, 4, 5, 6, 7]) & DISTANCE as u32).simd_eq(0);
    let partners = match DISTANCE {
        1 => is_of_a.select(a.slide_within_blocks::<1>(a), b.slide_within_blocks::<3>(b)),
        2 => a.slide_within_blocks::<2>(b),
        _ => a.slide::<4>(b),
    };
    (is_of_a.select(a, b), partners)
}
