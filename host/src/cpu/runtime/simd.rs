//! Chooses the instruction set at run time, and provides the vector operations on [ranks](crate::cpu#ranks).
//!
//! As in `fearless_simd`, a *block* of a vector is one of its 128-bit parts.

use crate::key::RankBits;
pub(crate) use fearless_simd::Simd;
use fearless_simd::{
    Level, SimdBase, SimdCombine, SimdInt, SimdIntElement, SimdMask, SimdNarrow, SimdSplit, SimdWiden, u8x16,
    u16x16, u32x8, u32x16, u64x8,
};

/// An operation that is compiled once for each instruction set, and run by [`dispatch`].
///
/// Operations are structs because a closure is not always inlined, and would then be compiled for the
/// baseline instruction set.
pub(crate) trait SimdOp {
    type Output;

    /// Runs the operation. This function and everything that it calls must be inlined. Any function that is
    /// not is compiled for the baseline instruction set.
    fn call<S: Simd>(self, simd: S) -> Self::Output;
}

#[cfg(feature = "forced-level")]
thread_local! {
    /// Overrides the instruction set for this thread, for tests. `None` selects the best one available.
    pub static FORCED_LEVEL: core::cell::Cell<Option<Level>> = const { core::cell::Cell::new(None) };
}

/// Returns the best instruction set of this processor, unless a test has forced another.
#[inline(always)]
fn simd_level() -> Level {
    #[cfg(feature = "forced-level")]
    if let Some(level) = FORCED_LEVEL.get() {
        return level;
    }
    Level::new()
}

/// Runs `op` with the best of AVX-512, AVX2 and SSE2. SSE4.2 is left out, because it would add another copy
/// of all code only for processors from before 2013.
#[cfg(target_arch = "x86_64")]
#[inline(always)]
pub(crate) fn dispatch<Op: SimdOp>(op: Op) -> Op::Output {
    match simd_level() {
        Level::Avx512(simd) => vectorize(simd, op),
        Level::Avx2(simd) => vectorize(simd, op),
        level => vectorize(level.as_sse2().expect("SSE2 is part of x86-64"), op),
    }
}

/// Runs `op` with the best instruction set of this processor.
#[cfg(not(target_arch = "x86_64"))]
#[inline(always)]
pub(crate) fn dispatch<Op: SimdOp>(op: Op) -> Op::Output {
    fearless_simd::dispatch!(simd_level(), simd => op.call(simd))
}

/// Runs `op` if the processor has [wide registers](is_wide), and otherwise returns `None`. The operation is
/// not compiled for narrower instruction sets.
#[inline(always)]
pub(crate) fn dispatch_wide<Op: SimdOp>(op: Op) -> Option<Op::Output> {
    match simd_level() {
        #[cfg(any(target_arch = "x86", target_arch = "x86_64"))]
        Level::Avx512(simd) => Some(vectorize(simd, op)),
        #[cfg(any(target_arch = "x86", target_arch = "x86_64"))]
        Level::Avx2(simd) => Some(vectorize(simd, op)),
        _ => {
            drop(op);
            None
        }
    }
}

/// Runs `op` inside a function that is compiled for the instruction set `S`.
#[cfg(any(target_arch = "x86", target_arch = "x86_64"))]
#[inline(always)]
fn vectorize<S: Simd, Op: SimdOp>(simd: S, op: Op) -> Op::Output {
    simd.vectorize(
        #[inline(always)]
        || op.call(simd),
    )
}

/// Returns whether the instruction set `S` has registers of at least 256 bits.
pub(crate) const fn is_wide<S: Simd>() -> bool {
    S::u8s::LEN >= 32
}

/// Returns whether `mul_add` compiles to one instruction in the instruction set `S`, instead of a library
/// call.
pub(crate) const fn has_fused_multiply_add<S: Simd>() -> bool {
    is_wide::<S>() || cfg!(target_arch = "aarch64")
}

/// Returns whether the instruction set that [`dispatch`] chooses has [wide registers](is_wide).
#[inline(always)]
pub(crate) fn has_wide_registers() -> bool {
    struct NoOp;
    impl SimdOp for NoOp {
        type Output = ();

        fn call<S: Simd>(self, _simd: S) {}
    }
    dispatch_wide(NoOp).is_some()
}

/// An integer type of ranks, together with its vector types.
pub(crate) trait SimdRank: RankBits + SimdIntElement {
    /// A vector of 8 ranks for `u64`, and of 16 otherwise. The lane count does not depend on the instruction
    /// set, so a test on one processor exercises the same steps that run on all others.
    type Vector<S: Simd>: SimdInt<S, Element = Self, Unsigned = Self::Vector<S>>;

    /// The input of [`high_words`](Self::high_words). It has 16 lanes for ranks of up to 16 bits, and
    /// otherwise 8.
    type PackingInput<S: Simd>: SimdInt<S, Element = Self, Unsigned = Self::PackingInput<S>>;

    /// Concatenates as many of the 128-bit `blocks` as fill one vector, and ignores the rest.
    fn concat_blocks<S: Simd>(blocks: [Vector128<S, Self>; 4]) -> Self::Vector<S>;

    /// Interleaves each 128-bit block of `a` with the corresponding block of `b`. The first result
    /// interleaves the low halves of the blocks, and the second result the high halves.
    ///
    /// x86 has one instruction for each result, but `fearless_simd` can only interleave whole vectors. The
    /// implementations therefore do that and then reorder the blocks, which LLVM reduces to that instruction.
    fn interleave_blocks<S: Simd>(a: Self::Vector<S>, b: Self::Vector<S>) -> Pair<Self::Vector<S>>;

    /// Returns the top 32 bits of each rank. A narrower rank is shifted to the top of its word. If the input
    /// has only 8 lanes, the two results are identical.
    fn high_words<S: Simd>(ranks: Self::PackingInput<S>) -> [u32x8<S>; 2];
}

/// A 128-bit vector of ranks of type `R`.
pub(crate) type Vector128<S, R> = <<R as SimdRank>::Vector<S> as SimdBase<S>>::Block;

type Pair<V> = (V, V);

/// Implements [`SimdRank::interleave_blocks`] for 256-bit vectors.
macro_rules! interleave_two_blocks {
    ($a:expr, $b:expr) => {{
        let (first, second) = $a.interleave($b);
        let (first, second) = (first.split(), second.split());
        (first.0.combine(second.0), first.1.combine(second.1))
    }};
}

/// Implements [`SimdRank::interleave_blocks`] for 512-bit vectors.
macro_rules! interleave_four_blocks {
    ($a:expr, $b:expr) => {{
        let (a, b) = ($a.split(), $b.split());
        let first = interleave_two_blocks!(a.0, b.0);
        let second = interleave_two_blocks!(a.1, b.1);
        (first.0.combine(second.0), first.1.combine(second.1))
    }};
}

impl SimdRank for u8 {
    type Vector<S: Simd> = u8x16<S>;
    type PackingInput<S: Simd> = u8x16<S>;

    #[inline(always)]
    fn concat_blocks<S: Simd>([a, ..]: [Vector128<S, Self>; 4]) -> u8x16<S> {
        a
    }

    #[inline(always)]
    fn interleave_blocks<S: Simd>(a: u8x16<S>, b: u8x16<S>) -> Pair<u8x16<S>> {
        a.interleave(b)
    }

    #[inline(always)]
    fn high_words<S: Simd>(ranks: u8x16<S>) -> [u32x8<S>; 2] {
        let (low, high) = ranks.widen();
        u16::high_words(low.combine(high) << 8)
    }
}

impl SimdRank for u16 {
    type Vector<S: Simd> = u16x16<S>;
    type PackingInput<S: Simd> = u16x16<S>;

    #[inline(always)]
    fn concat_blocks<S: Simd>([a, b, ..]: [Vector128<S, Self>; 4]) -> u16x16<S> {
        a.combine(b)
    }

    #[inline(always)]
    fn interleave_blocks<S: Simd>(a: u16x16<S>, b: u16x16<S>) -> Pair<u16x16<S>> {
        interleave_two_blocks!(a, b)
    }

    #[inline(always)]
    fn high_words<S: Simd>(ranks: u16x16<S>) -> [u32x8<S>; 2] {
        let (low, high) = ranks.widen();
        [low << 16, high << 16]
    }
}

impl SimdRank for u32 {
    type Vector<S: Simd> = u32x16<S>;
    type PackingInput<S: Simd> = u32x8<S>;

    #[inline(always)]
    fn concat_blocks<S: Simd>([a, b, c, d]: [Vector128<S, Self>; 4]) -> u32x16<S> {
        a.combine(b).combine(c.combine(d))
    }

    #[inline(always)]
    fn interleave_blocks<S: Simd>(a: u32x16<S>, b: u32x16<S>) -> Pair<u32x16<S>> {
        interleave_four_blocks!(a, b)
    }

    #[inline(always)]
    fn high_words<S: Simd>(ranks: u32x8<S>) -> [u32x8<S>; 2] {
        [ranks; 2]
    }
}

impl SimdRank for u64 {
    type Vector<S: Simd> = u64x8<S>;
    type PackingInput<S: Simd> = u64x8<S>;

    #[inline(always)]
    fn concat_blocks<S: Simd>([a, b, c, d]: [Vector128<S, Self>; 4]) -> u64x8<S> {
        a.combine(b).combine(c.combine(d))
    }

    #[inline(always)]
    fn interleave_blocks<S: Simd>(a: u64x8<S>, b: u64x8<S>) -> Pair<u64x8<S>> {
        interleave_four_blocks!(a, b)
    }

    #[inline(always)]
    fn high_words<S: Simd>(ranks: u64x8<S>) -> [u32x8<S>; 2] {
        let (low, high) = (ranks >> 32).split();
        [low.narrow(high); 2]
    }
}

/// A square matrix with [`tile_side`] rows, each a 128-bit vector. The array's remaining elements are unused.
pub(crate) type SquareTile<S, R> = [Vector128<S, R>; 16];

/// Returns the number of keys in a [`Vector128`], which is the side length of a [`SquareTile`].
pub(crate) const fn tile_side<K>() -> usize {
    16 / size_of::<K>()
}

/// Transposes the square tiles in `rows[..side]`. A wide vector holds one row each of several tiles, and
/// `interleave` must interleave two vectors separately within each tile.
#[inline(always)]
pub(crate) fn transpose<V: Copy>(
    mut rows: [V; 16],
    side: usize,
    interleave: impl Fn(V, V) -> Pair<V>,
) -> [V; 16] {
    // Each round is a perfect shuffle, which rotates the bits of an element's (row, column) address by one.
    // After log2(side) rounds, row and column have been swapped.
    for _ in 0..side.ilog2() {
        let previous = rows;
        for row in 0..side / 2 {
            (rows[2 * row], rows[2 * row + 1]) = interleave(previous[row], previous[row + side / 2]);
        }
    }
    rows
}

/// Returns the largest of `ranks`. `N` must be a multiple of 16.
#[inline(always)]
pub(crate) fn max_rank<S: Simd, R: SimdRank, const N: usize>(simd: S, ranks: &[R; N]) -> R {
    const { assert!(N.is_multiple_of(16)) };
    let mut largest = R::Vector::<S>::splat(simd, R::ZERO);
    for ranks in ranks.chunks_exact(R::Vector::<S>::LEN) {
        largest = largest.max(R::Vector::<S>::from_slice(simd, ranks));
    }
    largest.reduce_max()
}

/// A comparison of ranks, or of other unsigned integers, with a bound.
#[derive(Clone, Copy)]
pub(crate) enum RankPredicate<R> {
    Equal(R),
    AtLeast(R),
    Above(R),
}

impl<R: SimdRank> RankPredicate<R> {
    #[inline(always)]
    pub(crate) fn matches(self, rank: R) -> bool {
        match self {
            Self::Equal(bound) => rank == bound,
            Self::AtLeast(bound) => rank >= bound,
            Self::Above(bound) => rank > bound,
        }
    }

    /// Returns a bitmask in which bit `i` is set if `ranks[i]` matches. `N` must be a multiple of 16, and at
    /// most 64.
    #[inline(always)]
    pub(crate) fn bitmask<S: Simd, const N: usize>(self, simd: S, ranks: &[R; N]) -> u64 {
        const { assert!(N.is_multiple_of(16) && N <= 64) };
        let (lanes, mut bits) = (R::Vector::<S>::LEN, 0);
        for (vector, ranks) in ranks.chunks_exact(lanes).enumerate() {
            let ranks = R::Vector::<S>::from_slice(simd, ranks);
            let is_match = match self {
                Self::Equal(bound) => ranks.simd_eq(bound),
                Self::AtLeast(bound) => ranks.simd_ge(bound),
                Self::Above(bound) => ranks.simd_gt(bound),
            };
            bits |= is_match.to_bitmask() << (vector * lanes);
        }
        bits
    }
}
