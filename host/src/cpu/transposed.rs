//! Many very short segments: each lane of a vector selects from a segment of its own.
//!
//! The keys of a batch are transposed, so that one vector holds the same position of all segments. A *sweep* over these vectors finds the best
//! remaining key of every segment, which is then removed. Sweeps have no branch that depends on the keys, and no reduction across lanes.

use super::Ties;
use super::batch::{Batch, LANES, MAX_K, PerSegment};
use super::ranks::Ranks;
use super::scratch::Pooled;
use super::simd::{Lane, Simd};
use crate::key::{Key, Ranked};
use cluster_topk_abi::key_order::KeyBits;
use fearless_simd::SimdBase;

/// The longest segment. All its keys may be selected.
pub(super) const MAX_LEN: usize = MAX_K;

/// The ranks of a batch by index. Rank zero also stands for removed keys, and for those beyond a segment's end.
#[repr(align(64))]
pub(super) struct Transposed<R>([PerSegment<R>; MAX_LEN]);

impl<R: Pooled> Transposed<R> {
    #[inline(always)]
    pub(super) const fn new() -> Self {
        Self([[R::ZERO; LANES]; _])
    }

    /// Stores the indices of the best keys of each segment by output offset, best first. No segment is longer than [`MAX_LEN`].
    ///
    /// Returns how many of them belong to keys with a rank above zero. The others are meaningless.
    #[inline(always)]
    pub(super) fn select<K: Key<Ordered = R>>(
        &mut self,
        simd: impl Simd,
        batch: Batch<'_, K>,
        indices: &mut [PerSegment<u16>],
    ) -> PerSegment<u16> {
        transpose(simd, batch, &mut self.0[..batch.longest]);
        let mut found = [0; LANES];
        let k = indices.len();
        for (offset, indices) in indices.iter_mut().enumerate() {
            // Otherwise LLVM narrows the positions to 16 bits within the sweep, which takes up to twice as long.
            let (best, positions) = core::hint::black_box(sweep(&self.0[..batch.longest], batch.ties));
            for lane in 0..LANES {
                found[lane] += u16::from(best[lane] != R::ZERO);
                indices[lane] = positions[lane].to_u64() as u16;
            }
            if offset + 1 < k {
                for (lane, position) in positions.iter().enumerate() {
                    self.0[position.to_u64() as usize % MAX_LEN][lane] = R::ZERO;
                }
            }
        }
        found
    }
}

/// Stores the rank of key `i` of segment `s` in `ranks[i][s]`, and zero beyond the end of a segment.
#[inline(always)]
fn transpose<S: Simd, K: Key<Ordered: Pooled>>(
    simd: S,
    batch: Batch<'_, K>,
    ranks: &mut [PerSegment<K::Ordered>],
) {
    let Batch { segments, order, shortest, .. } = batch;
    // The positions that all segments have are transposed by square tiles, and the others key by key.
    let side = Block::<S, K::Ordered>::LEN;
    let (common, rest) =
        ranks.split_at_mut(if shortest >= side && segments.len() == LANES { shortest } else { 0 });
    if !common.is_empty() {
        let len = common.len();
        for (number, segments) in segments[..LANES].chunks_exact(side).enumerate() {
            let mut rows: [&[K::Ordered]; LANES] = [&[]; LANES];
            for (row, segment) in rows.iter_mut().zip(segments) {
                *row = &bytemuck::cast_slice(batch.keys)[segment.start..segment.start + len];
            }
            for tile in 0..len.div_ceil(side) {
                // The last tile overlaps the one before.
                let start = (tile * side).min(len - side);
                // Where the next batch has its keys, if segments are adjacent.
                Ranks::new(batch.keys, order).prefetch(segments[0].start + LANES * len + start * side);
                let columns = transpose_tile(simd, &rows, start);
                for (to, column) in common[start..][..side].iter_mut().zip(&columns) {
                    column.store_slice(&mut to[number * side..][..side]);
                }
            }
        }
    }
    if !rest.is_empty() {
        rest.fill([bytemuck::cast(order.key::<K>(K::Ordered::ZERO)); LANES]);
        for (lane, segment) in (0..LANES).zip(segments) {
            for (to, &key) in rest.iter_mut().zip(&batch.keys_from(segment)[common.len()..segment.len]) {
                to[lane] = bytemuck::cast(key);
            }
        }
    }
    for rank in ranks.as_flattened_mut() {
        *rank = order.rank(bytemuck::cast::<_, K>(*rank).ordered());
    }
}

/// A vector of 16 bytes.
type Block<S, R> = <<R as Lane>::Vector<S> as SimdBase<S>>::Block;

/// The columns of the square tile that starts at column `start` of `rows`. Its side is the length of a [`Block`]; further elements are unused.
#[inline(always)]
fn transpose_tile<S: Simd, R: Lane>(simd: S, rows: &[&[R]; LANES], start: usize) -> [Block<S, R>; LANES] {
    let side = Block::<S, R>::LEN;
    let mut tile = [Block::<S, R>::splat(simd, R::ZERO); LANES];
    for row in 0..side {
        tile[row] = SimdBase::from_slice(simd, &rows[row][start..start + side]);
    }
    // A perfect shuffle rotates the bits of (row, column) by one.
    for _ in 0..side.ilog2() {
        let before = tile;
        for row in 0..side / 2 {
            (tile[2 * row], tile[2 * row + 1]) = before[row].interleave(before[row + side / 2]);
        }
    }
    tile
}

/// The largest rank of each lane, and its index.
#[inline(always)]
fn sweep<R: Ranked>(ranks: &[PerSegment<R>], ties: Ties) -> (PerSegment<R>, PerSegment<R>) {
    match ties {
        Ties::First => sweep_in_order(ranks, (0..ranks.len()).rev()),
        Ties::Last => sweep_in_order(ranks, 0..ranks.len()),
    }
}

/// A [`sweep`] that visits the indices in the given order. Of equal ranks it keeps the last one.
#[inline(always)]
fn sweep_in_order<R: Ranked>(
    ranks: &[PerSegment<R>],
    order: impl Iterator<Item = usize>,
) -> (PerSegment<R>, PerSegment<R>) {
    let (mut best, mut indices) = ([R::ZERO; LANES], [R::ZERO; LANES]);
    for index in order {
        let (ranks, index) = (ranks[index], R::from_u64(index as u64));
        for lane in 0..LANES {
            indices[lane] = if ranks[lane] >= best[lane] { index } else { indices[lane] };
            best[lane] = best[lane].larger(ranks[lane]);
        }
        // Otherwise LLVM makes vectors of several ranks of one lane, which it has to gather one by one.
        core::hint::black_box(());
    }
    (best, indices)
}
