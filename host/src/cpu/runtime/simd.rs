//! Vector types, and the choice of the instruction set at run time.

use crate::key::RankBits;
pub(crate) use fearless_simd::Simd;
use fearless_simd::{
    Level, SimdBase, SimdCombine, SimdInt, SimdIntElement, SimdMask, SimdNarrow, SimdSplit, SimdWiden, u8x16,
    u16x16, u32x8, u32x16, u64x8,
};

/// Work that is compiled for each instruction set.
pub(crate) trait SimdOp {
    type Output;

    /// Does the work. This function and all that it calls must be inlined, or they are compiled for the
    /// baseline instruction set.
    fn call<S: Simd>(self, simd: S) -> Self::Output;
}

#[cfg(feature = "forced-level")]
thread_local! {
    /// The instruction set of this thread, if not the best.
    pub static FORCED_LEVEL: core::cell::Cell<Option<Level>> = const { core::cell::Cell::new(None) };
}

/// The best instruction set of this processor.
#[inline(always)]
fn simd_level() -> Level {
    #[cfg(feature = "forced-level")]
    if let Some(level) = FORCED_LEVEL.get() {
        return level;
    }
    Level::new()
}

/// Does `work` with the best of AVX-512, AVX2 and SSE2. SSE4.2 would be one more copy of all code, for
/// processors from before 2013.
#[cfg(target_arch = "x86_64")]
#[inline(always)]
pub(crate) fn dispatch<W: SimdOp>(work: W) -> W::Output {
    match simd_level() {
        Level::Avx512(simd) => vectorize(simd, work),
        Level::Avx2(simd) => vectorize(simd, work),
        level => vectorize(level.as_sse2().expect("SSE2 is part of x86-64"), work),
    }
}

/// Does `work` with the best instruction set of this processor.
#[cfg(not(target_arch = "x86_64"))]
#[inline(always)]
pub(crate) fn dispatch<W: SimdOp>(work: W) -> W::Output {
    fearless_simd::dispatch!(level(), simd => work.call(simd))
}

/// Does `work` if the processor has [wide](is_wide) registers. It is not compiled for narrower ones.
#[inline(always)]
pub(crate) fn dispatch_wide<W: SimdOp>(work: W) -> Option<W::Output> {
    match simd_level() {
        #[cfg(any(target_arch = "x86", target_arch = "x86_64"))]
        Level::Avx512(simd) => Some(vectorize(simd, work)),
        #[cfg(any(target_arch = "x86", target_arch = "x86_64"))]
        Level::Avx2(simd) => Some(vectorize(simd, work)),
        _ => {
            drop(work);
            None
        }
    }
}

#[cfg(any(target_arch = "x86", target_arch = "x86_64"))]
#[inline(always)]
fn vectorize<S: Simd, W: SimdOp>(simd: S, work: W) -> W::Output {
    simd.vectorize(
        #[inline(always)]
        || work.call(simd),
    )
}

/// Whether a register of the instruction set `S` holds at least 256 bits.
pub(crate) const fn is_wide<S: Simd>() -> bool {
    S::u8s::LEN >= 32
}

/// Whether `mul_add` is one instruction of the set `S`, and not a call.
pub(crate) const fn has_fused_multiply_add<S: Simd>() -> bool {
    is_wide::<S>() || cfg!(target_arch = "aarch64")
}

/// [`is_wide`] for the instruction set that [`dispatch`] chooses.
#[inline(always)]
pub(crate) fn has_wide_registers() -> bool {
    struct NoOp;
    impl SimdOp for NoOp {
        type Output = ();

        fn call<S: Simd>(self, _simd: S) {}
    }
    dispatch_wide(NoOp).is_some()
}

/// A rank that has a vector type.
pub(crate) trait SimdRank: RankBits + SimdIntElement {
    /// It has 8 or 16 lanes, whatever the instruction set: what is tested on one processor takes the same
    /// steps on all.
    type Vector<S: Simd>: SimdInt<S, Element = Self, Unsigned = Self::Vector<S>>;

    /// The vector that [`high_words`](Self::high_words) takes. It has 8 lanes, or 16 if ranks have up to 16
    /// bits.
    type PackingInput<S: Simd>: SimdInt<S, Element = Self, Unsigned = Self::PackingInput<S>>;

    /// Concatenates as many of `blocks` as a vector holds.
    fn concat_blocks<S: Simd>(blocks: [Vector128<S, Self>; 4]) -> Self::Vector<S>;

    /// Interleaves each block of `a` with the same block of `b`. The first vector has the low halves, and the
    /// second the high ones.
    ///
    /// x86 has an instruction for each, but fearless_simd only interleaves whole vectors. LLVM finds the
    /// instruction if their blocks are then reordered.
    fn interleave_blocks<S: Simd>(a: Self::Vector<S>, b: Self::Vector<S>) -> Pair<Self::Vector<S>>;

    /// The highest 32 bits of each rank; a narrower rank is followed by zeros. With 8 ranks, both vectors
    /// hold the same.
    fn high_words<S: Simd>(ranks: Self::PackingInput<S>) -> [u32x8<S>; 2];
}

/// A vector of 16 bytes.
pub(crate) type Vector128<S, R> = <<R as SimdRank>::Vector<S> as SimdBase<S>>::Block;

type Pair<V> = (V, V);

macro_rules! interleave_two_blocks {
    ($a:expr, $b:expr) => {{
        let (first, second) = $a.interleave($b);
        let (first, second) = (first.split(), second.split());
        (first.0.combine(second.0), first.1.combine(second.1))
    }};
}

macro_rules! interleave_four_blocks {
    ($a:expr, $b:expr) => {{
        let (a, b) = ($a.split(), $b.split());
        let (first, second) = (interleave_two_blocks!(a.0, b.0), interleave_two_blocks!(a.1, b.1));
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

/// A square of [`tile_side`] blocks. Further elements of the array are unused.
pub(crate) type SquareTile<S, R> = [Vector128<S, R>; 16];

/// The number of keys in a [`Block`].
pub(crate) const fn tile_side<K>() -> usize {
    16 / size_of::<K>()
}

/// Transposes the square tiles in the first `side` of `rows`. `interleave` interleaves two rows within each
/// tile.
#[inline(always)]
pub(crate) fn transpose<V: Copy>(
    mut rows: [V; 16],
    side: usize,
    interleave: impl Fn(V, V) -> Pair<V>,
) -> [V; 16] {
    // A perfect shuffle rotates the bits of (row, column) by one.
    for _ in 0..side.ilog2() {
        let before = rows;
        for row in 0..side / 2 {
            (rows[2 * row], rows[2 * row + 1]) = interleave(before[row], before[row + side / 2]);
        }
    }
    rows
}

/// The largest of `ranks`. `N` is a multiple of 16.
#[inline(always)]
pub(crate) fn max_rank<S: Simd, R: SimdRank, const N: usize>(simd: S, ranks: &[R; N]) -> R {
    const { assert!(N.is_multiple_of(16)) };
    let mut largest = R::Vector::<S>::splat(simd, R::ZERO);
    for ranks in ranks.chunks_exact(R::Vector::<S>::LEN) {
        largest = largest.max(R::Vector::<S>::from_slice(simd, ranks));
    }
    largest.reduce_max()
}

/// A comparison of ranks with a bound.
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

    /// Bit `i` says whether it holds for `ranks[i]`. `N` is a multiple of 16, at most 64.
    #[inline(always)]
    pub(crate) fn bitmask<S: Simd, const N: usize>(self, simd: S, ranks: &[R; N]) -> u64 {
        const { assert!(N.is_multiple_of(16) && N <= 64) };
        let (lanes, mut bits) = (R::Vector::<S>::LEN, 0);
        for (number, ranks) in ranks.chunks_exact(lanes).enumerate() {
            let ranks = R::Vector::<S>::from_slice(simd, ranks);
            let holds = match self {
                Self::Equal(bound) => ranks.simd_eq(bound),
                Self::AtLeast(bound) => ranks.simd_ge(bound),
                Self::Above(bound) => ranks.simd_gt(bound),
            };
            bits |= holds.to_bitmask() << (number * lanes);
        }
        bits
    }
}
