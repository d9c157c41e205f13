//! A few rows of floats, and loops over them that take only whole vectors.

use crate::cpu::runtime::simd::Simd;
use bytemuck::{Pod, Zeroable};
use fearless_simd::{Select, SimdBase, f32x16};

/// The floats of a vector, and the rows that are reduced side by side.
pub(super) const LANES: usize = 16;
/// The lanes of a warp, whose order of additions a softmax follows. No loop reaches further behind a row.
const WARP_SIZE: usize = 2 * LANES;

/// Rows that lie one behind the other, so that short ones share vectors. [`WARP_SIZE`] floats of any value follow.
#[derive(Clone, Copy)]
pub(super) struct TileView<'a> {
    floats: &'a [f32],
    pub(super) row_count: usize,
    pub(super) row_len: usize,
}

impl<'a> TileView<'a> {
    /// The first rows of `floats`, unless too few floats follow them.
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

    /// The floats of the vectors that cover all rows.
    #[inline(always)]
    fn as_padded_slice(self) -> &'a [f32] {
        &self.floats[..(self.row_count * self.row_len).next_multiple_of(LANES)]
    }

    /// Puts the reduction of each row into `to`. It has the order of a warp, on which the last bits of a sum
    /// depend: each lane takes every 32nd float, and then the lanes are halved.
    #[inline(always)]
    pub(super) fn reduce_rows<S: Simd>(
        self,
        simd: S,
        neutral: f32,
        join: impl Fn(f32x16<S>, f32x16<S>) -> f32x16<S>,
        to: &mut Vec<f32>,
    ) {
        let (whole, neutral) = (self.row_len - self.row_len % WARP_SIZE, f32x16::splat(simd, neutral));
        let (lanes, rest) = (f32x16::from_fn(simd, |lane| lane as f32), (self.row_len - whole) as f32);
        let is_in_row = [lanes.simd_lt(rest), lanes.simd_lt(rest - LANES as f32)];
        to.resize(self.row_count.next_multiple_of(LANES), 0.0);
        for (first, to) in (0..).step_by(LANES).zip(to.as_chunks_mut::<LANES>().0) {
            let mut partial = [neutral; LANES];
            for (partial, row) in partial.iter_mut().zip(first..self.row_count) {
                let (chunks, last) = self.floats[row * self.row_len..][..whole + WARP_SIZE].split_at(whole);
                let (mut low, mut high) = (neutral, neutral);
                for chunk in chunks.as_chunks::<WARP_SIZE>().0 {
                    low = join(low, f32x16::from_slice(simd, &chunk[..LANES]));
                    high = join(high, f32x16::from_slice(simd, &chunk[LANES..]));
                }
                low = join(low, is_in_row[0].select(f32x16::from_slice(simd, &last[..LANES]), neutral));
                high = join(high, is_in_row[1].select(f32x16::from_slice(simd, &last[LANES..]), neutral));
                *partial = join(low, high);
            }
            // Each round halves the lanes of two vectors, and interleaves them. So lane `i` ends with row
            // `i`.
            for half in [8, 4, 2, 1] {
                for one in 0..half {
                    let (low, high) = partial[one].interleave(partial[one + half]);
                    partial[one] = join(low, high);
                }
            }
            partial[0].store_slice(to);
        }
    }
}

/// A line of the cache. A vector that straddles two takes twice as long to load.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C, align(64))]
struct CacheLine([f32; LANES]);

/// Memory for [`TileView`].
#[derive(Default)]
pub(super) struct RouterTile {
    lines: Vec<CacheLine>,
    row_count: usize,
    row_len: usize,
}

impl RouterTile {
    /// Gives it a shape, and returns its floats, which have any value, with those that follow them.
    #[inline(always)]
    fn reshape_padded(&mut self, count: usize, length: usize) -> &mut [f32] {
        (self.row_count, self.row_len) = (count, length);
        let lines = (count * length + WARP_SIZE).div_ceil(LANES);
        if self.lines.len() < lines {
            self.lines.resize(lines, CacheLine::zeroed());
        }
        bytemuck::must_cast_slice_mut(&mut self.lines)
    }

    /// Gives it a shape, and returns its floats, to be written.
    #[inline(always)]
    pub(super) fn reshape(&mut self, count: usize, length: usize) -> &mut [f32] {
        &mut self.reshape_padded(count, length)[..count * length]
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
        let length = self.row_len;
        self.reshape(self.row_count, length).chunks_exact_mut(length)
    }

    /// Takes the `function` of each float of `from`.
    #[inline(always)]
    pub(super) fn map_from(&mut self, from: TileView<'_>, mut function: impl FnMut(f32) -> f32) {
        for (to, &float) in
            self.reshape_padded(from.row_count, from.row_len).iter_mut().zip(from.as_padded_slice())
        {
            *to = function(float);
        }
    }

    /// Takes the `function` of each float of `from`, and of that in `period`, which repeats. It has whole
    /// vectors.
    #[inline(always)]
    pub(super) fn map_with_pattern(
        &mut self,
        from: TileView<'_>,
        period: &[f32],
        function: impl Fn(f32, f32) -> f32,
    ) {
        let parts = self.reshape_padded(from.row_count, from.row_len).chunks_mut(period.len());
        for (to, from) in parts.zip(from.as_padded_slice().chunks(period.len())) {
            for (to, (&float, &other)) in to.iter_mut().zip(from.iter().zip(period)) {
                *to = function(float, other);
            }
        }
    }

    /// Takes the `function` of each float of `from`, and of the number that its row has in `of_rows`.
    #[inline(always)]
    pub(super) fn map_with_row_values<S: Simd>(
        &mut self,
        simd: S,
        from: TileView<'_>,
        of_rows: &[f32],
        function: impl Fn(f32, f32) -> f32,
    ) {
        let (floats, covered) =
            (self.reshape_padded(from.row_count, from.row_len), from.row_len.next_multiple_of(LANES));
        // What a row writes beyond its end, the next overwrites.
        for (row, &number) in of_rows[..from.row_count].iter().enumerate() {
            for vector in floats[row * from.row_len..][..covered].as_chunks_mut::<LANES>().0 {
                f32x16::splat(simd, number).store_slice(vector);
            }
        }
        for (to, &float) in floats.iter_mut().zip(from.as_padded_slice()) {
            *to = function(float, *to);
        }
    }
}
