//! A tile is a small matrix of floats with one row per token. Tiles are padded, so that their loops can work
//! on whole vectors and need no scalar remainder.

use crate::cpu::runtime::simd::Simd;
use bytemuck::{Pod, Zeroable};
use fearless_simd::{Select, SimdBase, f32x16};

/// The number of floats in a vector, which is also the number of rows that are reduced together.
pub(super) const LANES: usize = 16;
/// The number of lanes in a GPU warp, whose order of additions the softmax reproduces. It is also the number
/// of floats of padding after a tile, because no loop reads or writes further past the end of a row.
const WARP_SIZE: usize = 2 * LANES;

/// A borrowed tile. Its rows have no gaps between them, so short rows share vectors. At least [`WARP_SIZE`]
/// floats with arbitrary values follow the last row.
#[derive(Clone, Copy)]
pub(super) struct TileView<'a> {
    floats: &'a [f32],
    pub(super) row_count: usize,
    pub(super) row_len: usize,
}

impl<'a> TileView<'a> {
    /// Views the first rows of `floats` as a tile. Returns `None` if too few floats follow those rows to
    /// serve as padding.
    pub(super) fn try_new(floats: &'a [f32], row_count: usize, row_len: usize) -> Option<Self> {
        Some(Self { floats: floats.get(..row_count * row_len + WARP_SIZE)?, row_count, row_len })
    }

    #[inline(always)]
    pub(super) fn as_slice(self) -> &'a [f32] {
        &self.floats[..self.row_count * self.row_len]
    }

    #[inline(always)]
    pub(super) fn iter_rows(self) -> impl Iterator<Item = &'a [f32]> {
        self.as_slice().chunks_exact(self.row_len)
    }

    /// Returns all rows, extended to a whole number of vectors.
    #[inline(always)]
    fn as_padded_slice(self) -> &'a [f32] {
        &self.floats[..(self.row_count * self.row_len).next_multiple_of(LANES)]
    }

    /// Reduces each row with `combine`, and stores the results in `out`. `neutral` is the identity of
    /// `combine`.
    ///
    /// The last bits of a sum depend on the order of the additions, so this follows the order of a GPU warp:
    /// each of 32 lanes accumulates every 32nd float, and the lanes are then combined pairwise.
    #[inline(always)]
    pub(super) fn reduce_rows<S: Simd>(
        self,
        simd: S,
        neutral: f32,
        combine: impl Fn(f32x16<S>, f32x16<S>) -> f32x16<S>,
        out: &mut Vec<f32>,
    ) {
        let full_len = self.row_len - self.row_len % WARP_SIZE;
        let neutral = f32x16::splat(simd, neutral);
        let lanes = f32x16::from_fn(simd, |lane| lane as f32);
        let remainder_len = (self.row_len - full_len) as f32;
        let is_in_row = [lanes.simd_lt(remainder_len), lanes.simd_lt(remainder_len - LANES as f32)];
        out.resize(self.row_count.next_multiple_of(LANES), 0.0);
        for (first_row, out) in (0..).step_by(LANES).zip(out.as_chunks_mut::<LANES>().0) {
            let mut partial = [neutral; LANES];
            for (partial, row) in partial.iter_mut().zip(first_row..self.row_count) {
                let (chunks, remainder) =
                    self.floats[row * self.row_len..][..full_len + WARP_SIZE].split_at(full_len);
                let (mut low, mut high) = (neutral, neutral);
                for chunk in chunks.as_chunks::<WARP_SIZE>().0 {
                    low = combine(low, f32x16::from_slice(simd, &chunk[..LANES]));
                    high = combine(high, f32x16::from_slice(simd, &chunk[LANES..]));
                }
                low =
                    combine(low, is_in_row[0].select(f32x16::from_slice(simd, &remainder[..LANES]), neutral));
                high = combine(
                    high,
                    is_in_row[1].select(f32x16::from_slice(simd, &remainder[LANES..]), neutral),
                );
                *partial = combine(low, high);
            }
            // Each round combines the two halves of each vector, and interleaves the results of two vectors.
            // In the end, lane `i` holds the result for row `i`.
            for half in [8, 4, 2, 1] {
                for i in 0..half {
                    let (low, high) = partial[i].interleave(partial[i + half]);
                    partial[i] = combine(low, high);
                }
            }
            partial[0].store_slice(out);
        }
    }
}

/// Aligns a tile to cache lines. A vector that straddles two lines takes twice as long to load.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C, align(64))]
struct CacheLine([f32; LANES]);

/// An owned tile, which can be borrowed as a [`TileView`].
#[derive(Default)]
pub(super) struct RouterTile {
    lines: Vec<CacheLine>,
    row_count: usize,
    row_len: usize,
}

impl RouterTile {
    /// Sets the tile's shape, and returns its floats including the padding. Their values are unspecified.
    #[inline(always)]
    fn reshape_padded(&mut self, row_count: usize, row_len: usize) -> &mut [f32] {
        (self.row_count, self.row_len) = (row_count, row_len);
        let lines = (row_count * row_len + WARP_SIZE).div_ceil(LANES);
        if self.lines.len() < lines {
            self.lines.resize(lines, CacheLine::zeroed());
        }
        bytemuck::must_cast_slice_mut(&mut self.lines)
    }

    /// Sets the tile's shape, and returns its rows for the caller to overwrite.
    #[inline(always)]
    pub(super) fn reshape(&mut self, row_count: usize, row_len: usize) -> &mut [f32] {
        &mut self.reshape_padded(row_count, row_len)[..row_count * row_len]
    }

    #[inline(always)]
    pub(super) fn view(&self) -> TileView<'_> {
        TileView {
            floats: bytemuck::must_cast_slice(&self.lines),
            row_count: self.row_count,
            row_len: self.row_len,
        }
    }

    #[inline(always)]
    pub(super) fn iter_rows_mut(&mut self) -> impl Iterator<Item = &mut [f32]> {
        let row_len = self.row_len;
        self.reshape(self.row_count, row_len).chunks_exact_mut(row_len)
    }

    /// Fills this tile with `function` applied to each float of `from`.
    #[inline(always)]
    pub(super) fn map_from(&mut self, from: TileView<'_>, mut function: impl FnMut(f32) -> f32) {
        for (to, &float) in
            self.reshape_padded(from.row_count, from.row_len).iter_mut().zip(from.as_padded_slice())
        {
            *to = function(float);
        }
    }

    /// Fills this tile with `function(x, p)`, where `x` runs over the floats of `from`, and `p` cycles
    /// through `pattern`. The length of `pattern` must be a multiple of [`LANES`].
    #[inline(always)]
    pub(super) fn map_with_pattern(
        &mut self,
        from: TileView<'_>,
        pattern: &[f32],
        function: impl Fn(f32, f32) -> f32,
    ) {
        let parts = self.reshape_padded(from.row_count, from.row_len).chunks_mut(pattern.len());
        for (to, from) in parts.zip(from.as_padded_slice().chunks(pattern.len())) {
            for (to, (&float, &pattern_value)) in to.iter_mut().zip(from.iter().zip(pattern)) {
                *to = function(float, pattern_value);
            }
        }
    }

    /// Fills this tile with `function(x, row_values[row])` for each float `x` in each row of `from`.
    #[inline(always)]
    pub(super) fn map_with_row_values<S: Simd>(
        &mut self,
        simd: S,
        from: TileView<'_>,
        row_values: &[f32],
        function: impl Fn(f32, f32) -> f32,
    ) {
        let floats = self.reshape_padded(from.row_count, from.row_len);
        let padded_row_len = from.row_len.next_multiple_of(LANES);
        // First broadcast each row's value over the row. Stores past the end of a row are overwritten by the
        // next row.
        for (row, &value) in row_values[..from.row_count].iter().enumerate() {
            for vector in floats[row * from.row_len..][..padded_row_len].as_chunks_mut::<LANES>().0 {
                f32x16::splat(simd, value).store_slice(vector);
            }
        }
        for (to, &float) in floats.iter_mut().zip(from.as_padded_slice()) {
            *to = function(float, *to);
        }
    }
}
