//! Many very short segments: each lane of a vector selects from a segment of its own.
//!
//! The keys of a batch are transposed, so that one vector holds the same position of all segments. A *sweep*
//! over these vectors finds the best remaining key of every segment, which is then removed. Sweeps have no
//! branch that depends on the keys, and no reduction across lanes.
//!
//! For several items, [sorting networks](super::packed) are tried before the sweeps.
//!
//! [Adjacent](crate::cpu::io::load_strided) segments lie in this order already.

use super::packed::PackedSelector;
use super::segments::{Batch, BatchShape, MAX_TRANSPOSED_LEN as MAX_LEN, PerSegment, SEGMENTS_PER_BATCH};
use super::sorted::select_first_keys;
use crate::cpu::ranks::SegmentRanks;
use crate::cpu::rules::PreferredTies;
use crate::cpu::runtime::prefetch::{CACHE_LINE_BYTES, CacheLevel, prefetch};
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::runtime::simd::{Simd, SimdRank, Vector128, transpose};
use crate::key::Key;
use fearless_simd::{Select, SimdBase, SimdInt, SimdMask};

/// Up to this length, a pass with vectors removes keys at least as fast as a store for each lane. For keys of
/// 64 bits it does not.
const MAX_LEN_FOR_VECTOR_REMOVAL: usize = 16;
/// How far ahead the keys of adjacent segments are prefetched, in bytes.
const ADJACENT_PREFETCH_BYTES: usize = 4 * CACHE_LINE_BYTES;

/// The memory for selecting from batches of one key buffer.
#[repr(C, align(64))]
pub(super) struct TransposedSelector<R> {
    /// The ranks of a batch by index. Rank zero also stands for removed keys, and for those beyond a
    /// segment's end.
    ranks: [PerSegment<R>; MAX_LEN],
    /// The first half ends with the buffer's last keys, and the second is padding. Loads that would leave
    /// the buffer read from here.
    padded_tail: [R; 2 * MAX_LEN],
}

impl<R: RankWithScratch> TransposedSelector<R> {
    /// The keys of every batch must end where `keys` ends, or have [`MAX_LEN`] elements of padding behind the
    /// last segment.
    #[inline(always)]
    pub(super) fn new<K: Key<Ordered = R>>(keys: &[K]) -> Self {
        let last = &keys[keys.len().saturating_sub(MAX_LEN)..];
        let mut padded_tail = [R::ZERO; _];
        padded_tail[MAX_LEN - last.len()..MAX_LEN].copy_from_slice(bytemuck::cast_slice(last));
        Self { ranks: [[R::ZERO; SEGMENTS_PER_BATCH]; _], padded_tail }
    }

    /// Stores the indices of the best keys of each segment by output offset, best first. No segment is longer
    /// than [`MAX_LEN`].
    #[inline(always)]
    pub(super) fn select<S: Simd, K: Key<Ordered = R>>(
        &mut self,
        simd: S,
        batch: Batch<'_, K>,
        packed: &mut PackedSelector,
        indices: &mut [PerSegment<u16>],
    ) {
        if batch.stride == 1 {
            self.load_contiguous(simd, batch);
        } else {
            self.load_strided(simd, batch);
        }
        self.pad_short_segments(batch);
        let (k, longest) = (indices.len(), batch.shape.max_len);
        // For descending keys the test takes about as long as one sweep. For random keys it ends at the first
        // comparison.
        if k > 1 && batch.ties == PreferredTies::First && is_descending(simd, &self.ranks[..longest]) {
            return select_first_keys(indices);
        }
        if packed.select_transposed::<S, K>(batch, &mut self.ranks, indices) {
            return;
        }
        let mut found = [0; SEGMENTS_PER_BATCH];
        for (offset, indices) in indices.iter_mut().enumerate() {
            let (best, positions) = find_best_per_lane(simd, &self.ranks[..longest], batch.ties);
            for lane in 0..SEGMENTS_PER_BATCH {
                found[lane] += u16::from(best[lane] != R::ZERO);
                indices[lane] = positions[lane].to_u64() as u16;
            }
            if offset + 1 < k {
                self.remove_keys(simd, &positions, longest);
            }
        }
        batch.complete_with_zero_ranks(found, indices);
    }

    /// Sets the rank at one position of each lane to zero. The positions are below `longest`.
    #[inline(always)]
    fn remove_keys<S: Simd>(&mut self, simd: S, positions: &PerSegment<R>, longest: usize) {
        if longest <= MAX_LEN_FOR_VECTOR_REMOVAL && R::Vector::<S>::LEN == SEGMENTS_PER_BATCH {
            let zero = R::Vector::<S>::splat(simd, R::ZERO);
            let mut distances = R::Vector::<S>::from_slice(simd, positions);
            for ranks in &mut self.ranks[..longest] {
                distances
                    .simd_eq(zero)
                    .select(zero, R::Vector::<S>::from_slice(simd, ranks))
                    .store_slice(ranks);
                distances -= R::from_u64(1);
            }
        } else {
            for (lane, position) in positions.iter().enumerate() {
                self.ranks[position.to_u64() as usize % MAX_LEN][lane] = R::ZERO;
            }
        }
    }

    /// Stores the rank of key `i` of segment `s` in `ranks[i][s]`, for contiguous keys.
    #[inline(always)]
    fn load_contiguous<S: Simd, K: Key<Ordered = R>>(&mut self, simd: S, batch: Batch<'_, K>) {
        let Batch { keys, segments, order, shape: &BatchShape { max_len, .. }, .. } = batch;
        let bits: &[R] = bytemuck::cast_slice(keys);
        let in_tail =
            |keys_left| self.padded_tail[MAX_LEN - keys_left..].first_chunk().expect("the tail is padded");
        let mut rows: PerSegment<&[R; MAX_LEN]> = [in_tail(0); SEGMENTS_PER_BATCH];
        // Evenly spaced rows need one bounds check for all.
        let window =
            bits.get(segments[0].start..).and_then(<[R]>::first_chunk::<{ SEGMENTS_PER_BATCH * MAX_LEN }>);
        if let (Some(window), Some(pitch @ ..=MAX_LEN)) = (window, batch.shape.pitch) {
            for (lane, row) in rows.iter_mut().enumerate() {
                *row = window[lane * pitch..].first_chunk().expect("the window holds all rows");
            }
        } else {
            for (lane, row) in rows.iter_mut().enumerate() {
                let rest =
                    segments.get(lane).and_then(|segment| bits.get(segment.start..)).unwrap_or_default();
                *row = rest.first_chunk().unwrap_or_else(|| {
                    core::hint::cold_path();
                    in_tail(rest.len())
                });
            }
        }
        let (side, lanes) = (Vector128::<S, R>::LEN, R::Vector::<S>::LEN);
        // Unless the segments are far apart, the keys of later batches follow the last one.
        let next = SegmentRanks::new(batch.keys_from(&segments[segments.len() - 1]), order);
        for start in (0..max_len.min(MAX_LEN).div_ceil(side)).map(|tile| tile * side) {
            next.prefetch_ahead(start * SEGMENTS_PER_BATCH, SEGMENTS_PER_BATCH * side);
            for (number, rows) in rows.chunks_exact(lanes).enumerate() {
                let columns = transpose_tiles(simd, rows, start);
                for (ranks, &column) in self.ranks[start..][..side].iter_mut().zip(&columns) {
                    order.rank_vector::<K, S, _>(column).store_slice(&mut ranks[number * lanes..][..lanes]);
                }
            }
        }
    }

    /// The same for strided keys.
    #[inline(always)]
    fn load_strided<S: Simd, K: Key<Ordered = R>>(&mut self, simd: S, batch: Batch<'_, K>) {
        let Batch { keys, segments, stride, order, .. } = batch;
        let &BatchShape { min_len, max_len, pitch, .. } = batch.shape;
        let (bits, ranks): (&[R], _) = (bytemuck::cast_slice(keys), &mut self.ranks[..max_len]);
        // Batches share their extremes. To compare the segments of each would take as long as a sweep.
        let are_adjacent = pitch == Some(1) && min_len == max_len;
        if segments.len() == SEGMENTS_PER_BATCH && are_adjacent {
            for (index, to) in ranks.iter_mut().enumerate() {
                let from = &bits[segments[0].start + index * stride..][..SEGMENTS_PER_BATCH];
                for line in (0..size_of_val(from)).step_by(CACHE_LINE_BYTES) {
                    prefetch(from.as_ptr().wrapping_byte_add(line + ADJACENT_PREFETCH_BYTES), CacheLevel::L2);
                }
                to.copy_from_slice(from);
            }
        } else {
            for (lane, segment) in (0..SEGMENTS_PER_BATCH).zip(segments).filter(|(_, segment)| segment.k > 0)
            {
                for (index, to) in ranks[..segment.len].iter_mut().enumerate() {
                    to[lane] = bits[segment.start + index * stride];
                }
            }
        }
        for ranks in ranks.as_flattened_mut().chunks_exact_mut(R::Vector::<S>::LEN) {
            order.rank_vector::<K, S, _>(R::Vector::<S>::from_slice(simd, ranks)).store_slice(ranks);
        }
    }

    /// Stores zero from the end of each segment to that of the longest.
    #[inline(always)]
    fn pad_short_segments<K: Key>(&mut self, batch: Batch<'_, K>) {
        let Batch { segments, shape: &BatchShape { min_len, max_len, .. }, .. } = batch;
        if min_len < max_len {
            let mut lengths = [R::ZERO; SEGMENTS_PER_BATCH];
            for (length, segment) in lengths.iter_mut().zip(segments) {
                *length = R::from_u64(segment.len as u64);
            }
            for (index, ranks) in (min_len..).zip(&mut self.ranks[min_len..max_len]) {
                let index = R::from_u64(index as u64);
                for lane in 0..SEGMENTS_PER_BATCH {
                    ranks[lane] = ranks[lane].min(if index < lengths[lane] { R::ONES } else { R::ZERO });
                }
                // Otherwise LLVM makes vectors of several ranks of one lane, which it has to gather one by
                // one.
                core::hint::black_box(());
            }
        }
    }
}

/// The columns of `rows` from column `start` on, as many as a [`Vector128`] has keys. There is a row for each
/// lane of a vector.
///
/// Each block of the vectors holds a square tile, so one shuffle works on several tiles.
#[inline(always)]
fn transpose_tiles<S: Simd, R: SimdRank>(
    simd: S,
    rows: &[&[R; MAX_LEN]],
    start: usize,
) -> [R::Vector<S>; SEGMENTS_PER_BATCH] {
    let (side, lanes) = (Vector128::<S, R>::LEN, R::Vector::<S>::LEN);
    let mut tiles = [R::Vector::<S>::splat(simd, R::ZERO); SEGMENTS_PER_BATCH];
    for row in 0..side {
        let mut blocks = [Vector128::<S, R>::splat(simd, R::ZERO); 4];
        for tile in 0..lanes / side {
            blocks[tile] = SimdBase::from_slice(simd, &rows[tile * side + row][start..start + side]);
        }
        tiles[row] = R::concat_blocks::<S>(blocks);
    }
    transpose(tiles, side, R::interleave_blocks::<S>)
}

/// Whether no rank is above the one before it, in any lane.
#[inline(always)]
fn is_descending<S: Simd, R: SimdRank>(simd: S, ranks: &[PerSegment<R>]) -> bool {
    let lanes = R::Vector::<S>::LEN;
    for [before, ranks] in ranks.array_windows() {
        for (before, ranks) in before.chunks_exact(lanes).zip(ranks.chunks_exact(lanes)) {
            let before = R::Vector::<S>::from_slice(simd, before);
            if R::Vector::<S>::from_slice(simd, ranks).simd_gt(before).any_true() {
                return false;
            }
        }
    }
    true
}

/// The largest rank of each lane, and its index. There is at least one rank.
#[inline(always)]
fn find_best_per_lane<S: Simd, R: SimdRank>(
    simd: S,
    ranks: &[PerSegment<R>],
    ties: PreferredTies,
) -> (PerSegment<R>, PerSegment<R>) {
    let lanes = R::Vector::<S>::LEN;
    let mut out = ([R::ZERO; SEGMENTS_PER_BATCH], [R::ZERO; SEGMENTS_PER_BATCH]);
    for first in (0..SEGMENTS_PER_BATCH / lanes).map(|number| number * lanes) {
        let vectors = ranks.iter().map(|ranks| &ranks[first..][..lanes]);
        let (best, index) = match ties {
            PreferredTies::First => find_last_maximum(simd, vectors.rev()),
            PreferredTies::Last => {
                let (best, following) = find_last_maximum(simd, vectors);
                (best, R::Vector::<S>::splat(simd, R::from_u64(ranks.len() as u64 - 1)) - following)
            }
        };
        best.store_slice(&mut out.0[first..][..lanes]);
        index.store_slice(&mut out.1[first..][..lanes]);
    }
    out
}

/// The largest rank of each lane, and how many ranks follow its last occurrence.
#[inline(always)]
fn find_last_maximum<'r, S: Simd, R: SimdRank>(
    simd: S,
    vectors: impl Iterator<Item = &'r [R]>,
) -> (R::Vector<S>, R::Vector<S>) {
    let zero = R::Vector::<S>::splat(simd, R::ZERO);
    // AVX2 compares only signed integers of 64 bits, and has no maximum for them. The bias keeps the
    // conversion out of the chain of maxima.
    let is_wide = size_of::<R>() == 8;
    let bias = R::from_u64(if is_wide { 1 << 63 } else { 0 });
    let (mut best, mut following) = (zero ^ bias, zero);
    for ranks in vectors {
        let ranks = R::Vector::<S>::from_slice(simd, ranks) ^ bias;
        let is_best =
            if is_wide { ranks.cast_signed().simd_ge(best.cast_signed()) } else { ranks.simd_ge(best) };
        following = is_best.select(zero, following + R::from_u64(1));
        best = if is_wide { is_best.select(ranks, best) } else { best.max(ranks) };
    }
    (best ^ bias, following)
}
