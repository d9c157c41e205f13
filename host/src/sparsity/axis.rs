//! Writes the output of a sparsification along an inner axis, in host memory.
//!
//! The array has the shape `[outer, length, inner]`, so it consists of *matrices* whose columns are the
//! segments. A *line* holds the keys at one index of adjacent columns. Scattering the items would jump between
//! the lines. Instead, the selected indices of each column are turned into a bitmask, and each line is then
//! written in one vectorised pass. Only narrow matrices are scattered.

use super::SparsifyShape;
use crate::cpu::{Cpu, Simd, SimdOp, dispatch, try_collect_vec};
use crate::error::Error;
use crate::key::RankBits;
use core::hint::select_unpredictable;
use core::ops::Range;

/// A wider matrix is split into *tiles* of this many columns, whose bitmasks stay in the L1 cache.
const COLUMNS_PER_TILE: usize = 1024;
/// The lines of a narrower matrix fill too few vectors, so its items are scattered.
const MIN_COLUMNS_FOR_BITMASKS: usize = 16;

/// The selected items of all columns. `T` is an unsigned integer as wide as the output's elements.
#[derive(Clone, Copy)]
pub(super) struct ColumnItems<'a, T> {
    pub(super) shape: SparsifyShape,
    /// The items' indices, with the shape `[outer, max_items, inner]`. Padding is larger than any index.
    pub(super) indices: &'a [u32],
    /// The input array, or `None` if the output receives flags.
    pub(super) keys: Option<&'a [T]>,
}

impl<T: RankBits> ColumnItems<'_, T> {
    /// Writes the key or the flag of each item to `out`, and zeroes all other elements.
    pub(super) fn write(self, cpu: &Cpu, out: &mut [T]) -> Result<(), Error> {
        let SparsifyShape { rows, length, inner, output_len, .. } = self.shape;
        if output_len == 0 {
            return Ok(());
        }
        let out = &mut out[..output_len];
        let tiles_per_matrix = inner.div_ceil(COLUMNS_PER_TILE);
        let tile_count = rows / inner * tiles_per_matrix;
        let tiles_per_task = tile_count.div_ceil(cpu.task_count());
        if tiles_per_matrix == 1 {
            let tile_len = length * inner;
            cpu.for_each_part(out, output_len as u64, tiles_per_task * tile_len, |first, out| {
                let tiles = first / tile_len..(first + out.len()) / tile_len;
                if inner < MIN_COLUMNS_FOR_BITMASKS {
                    self.scatter(tiles, out);
                } else {
                    dispatch(WriteTilesOp { items: self, tiles, lines: out.chunks_mut(inner) });
                }
            });
            return Ok(());
        }
        // A tile is not contiguous, so list the lines of all tiles in order to divide them among the threads.
        let mut lines = try_collect_vec((0..tile_count * length).map(|_| <&mut [T]>::default()))?;
        for (matrix, out) in out.chunks_mut(length * inner).enumerate() {
            for (index, out) in out.chunks_mut(inner).enumerate() {
                for (tile, line) in (matrix * tiles_per_matrix..).zip(out.chunks_mut(COLUMNS_PER_TILE)) {
                    lines[tile * length + index] = line;
                }
            }
        }
        cpu.for_each_part(&mut lines, output_len as u64, tiles_per_task * length, |first, lines| {
            let tiles = first / length..(first + lines.len()) / length;
            dispatch(WriteTilesOp { items: self, tiles, lines: lines.iter_mut().map(|line| &mut **line) });
        });
        Ok(())
    }

    /// Writes whole `matrices` to `out`, one item at a time.
    fn scatter(self, matrices: Range<usize>, out: &mut [T]) {
        let SparsifyShape { length, inner, max_items, .. } = self.shape;
        for (matrix, out) in matrices.zip(out.chunks_exact_mut(length * inner)) {
            out.fill(T::ZERO);
            let keys = self.keys.map(|keys| &keys[matrix * out.len()..]);
            let indices = &self.indices[matrix * max_items * inner..][..max_items * inner];
            for (&index, column) in indices.iter().zip((0..inner).cycle()) {
                if (index as usize) < length {
                    let position = index as usize * inner + column;
                    out[position] = keys.map_or(T::from_u64(1), |keys| keys[position]);
                }
            }
        }
    }
}

/// Writes a range of tiles. `lines` yields the output lines of one tile after another.
struct WriteTilesOp<'a, T, L> {
    items: ColumnItems<'a, T>,
    tiles: Range<usize>,
    lines: L,
}

impl<'o, T: RankBits, L: Iterator<Item = &'o mut [T]>> SimdOp for WriteTilesOp<'_, T, L> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) {
        const LINES_PER_WORD: usize = u32::BITS as usize;
        let Self { items: ColumnItems { shape, indices, keys }, tiles, mut lines } = self;
        let SparsifyShape { length, inner, max_items, .. } = shape;
        let tiles_per_matrix = inner.div_ceil(COLUMNS_PER_TILE);
        let mut words = [0u32; COLUMNS_PER_TILE];
        for tile in tiles {
            let (matrix, first_column) =
                (tile / tiles_per_matrix, tile % tiles_per_matrix * COLUMNS_PER_TILE);
            let words = &mut words[..COLUMNS_PER_TILE.min(inner - first_column)];
            for first_index in (0..length).step_by(LINES_PER_WORD) {
                words.fill(0);
                for slot in matrix * max_items..(matrix + 1) * max_items {
                    for (word, index) in words.iter_mut().zip(&indices[slot * inner + first_column..]) {
                        *word |= 1u32.unbounded_shl(index.wrapping_sub(first_index as u32));
                    }
                }
                for (index, out) in (first_index..length.min(first_index + LINES_PER_WORD)).zip(&mut lines) {
                    let bit = 1 << (index - first_index);
                    let kept = out.iter_mut().zip(words.iter().map(|word| word & bit != 0));
                    if let Some(keys) = keys {
                        let keys = &keys[(matrix * length + index) * inner + first_column..];
                        for ((out, is_kept), &key) in kept.zip(keys) {
                            *out = select_unpredictable(is_kept, key, T::ZERO);
                        }
                    } else {
                        for (out, is_kept) in kept {
                            *out = T::from_u64(is_kept.into());
                        }
                    }
                }
            }
        }
    }
}
