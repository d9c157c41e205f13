//! Sorting networks (Batcher, *Sorting networks and their applications*, 1968) that keep the largest numbers of each vector lane.
//!
//! A comparator is one maximum and one minimum of two vectors. No branch depends on the numbers.

use crate::cpu::simd::Simd;
use fearless_simd::{SimdBase, u32x8};

/// The lanes of a vector. With 16, the networks took about as long with AVX-512, and up to twice as long with AVX2, which has too few registers for them.
pub(super) const WIDTH: usize = 8;

/// The `N` largest numbers of each lane, in descending order, and the next one. `N` is 4, 8 or 16. Zero stands for a missing number.
#[derive(Clone, Copy)]
pub(super) struct Largest<S: Simd, const N: usize> {
    pub(super) sorted: [u32x8<S>; N],
    pub(super) next: u32x8<S>,
}

impl<S: Simd, const N: usize> Largest<S, N> {
    #[inline(always)]
    pub(super) fn empty(simd: S) -> Self {
        let zero = u32x8::splat(simd, 0);
        Self { sorted: [zero; N], next: zero }
    }

    /// Sorts the `N` numbers of each lane by an odd-even merge sort.
    #[inline(always)]
    pub(super) fn of(simd: S, numbers: [u32x8<S>; N]) -> Self {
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
        self.next = self.next.max(other.next);
        for i in 0..N {
            let (a, b) = (self.sorted[i], other.sorted[N - 1 - i]);
            (self.sorted[i], self.next) = (a.max(b), self.next.max(a.min(b)));
        }
        self.compare_at_distance::<8>();
        self.compare_at_distance::<4>();
        self.compare_at_distance::<2>();
        self.compare_at_distance::<1>();
    }

    /// Merges the lanes of each of `parts`. Lane `i` of the result has the largest numbers of part `i`.
    #[inline(always)]
    pub(super) fn across_lanes(simd: S, parts: &mut [Self; WIDTH]) -> &Self {
        // A step merges neighbouring lanes of two parts, so that these fit one vector.
        for step in 1..=WIDTH.ilog2() {
            for pair in 0..WIDTH >> step {
                let (a, b) = (&parts[2 * pair], &parts[2 * pair + 1]);
                let (mut even, mut odd) = (Self::empty(simd), Self::empty(simd));
                for i in 0..N {
                    (even.sorted[i], odd.sorted[i]) = a.sorted[i].deinterleave(b.sorted[i]);
                }
                (even.next, odd.next) = a.next.deinterleave(b.next);
                even.merge(&odd);
                parts[pair] = even;
            }
        }
        &parts[0]
    }

    #[inline(always)]
    fn compare_at_distance<const DISTANCE: usize>(&mut self) {
        for i in 0..N {
            if DISTANCE < N && i & DISTANCE == 0 {
                self.compare(i, i + DISTANCE);
            }
        }
    }

    /// Moves the larger number to place `a`, and the smaller one to `b`.
    #[inline(always)]
    fn compare(&mut self, a: usize, b: usize) {
        let sorted = &mut self.sorted;
        (sorted[a], sorted[b]) = (sorted[a].max(sorted[b]), sorted[a].min(sorted[b]));
    }
}
