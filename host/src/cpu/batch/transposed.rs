//! Selects from very short segments, with one segment in each SIMD lane.
//!
//! The keys of a batch are transposed, so that one vector holds the keys at the same index of all segments. A
//! *sweep* over these vectors finds the best remaining key of every segment, which is then removed. A sweep
//! has no branch that depends on the keys, and no reduction across lanes.
//!
//! For 32-bit and 64-bit keys and a k from 2 to 16, processors with wide registers try [sorting
//! networks](super::packed) before the sweeps.
//!
//! [Adjacent](crate::cpu::io::gather) strided segments are already stored in transposed order, so they are
//! only copied.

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

/// Up to this segment length, removing the selected keys with one vector pass is at least as fast as with a
/// scalar store for each lane. The vector pass is not used for 64-bit keys, for which it is slower.
const MAX_LEN_FOR_VECTOR_REMOVAL: usize = 16;
/// How far ahead the keys of adjacent segments are prefetched.
const ADJACENT_PREFETCH_BYTES: usize = 4 * CACHE_LINE_BYTES;

/// The buffers for selecting from transposed batches of one input.
#[repr(C, align(64))]
pub(super) struct TransposedSelector<R> {
    /// `ranks[index][lane]` is the [rank](crate::cpu#ranks) of a key. It is zero for keys that have been
    /// removed, and from the end of a segment to the end of the batch's longest one.
    ranks: [PerSegment<R>; MAX_LEN],
    /// A copy of the input's last keys, which ends at the middle of the array and is followed by zeros. A
    /// load that would run past the end of the input reads from here instead.
    padded_tail: [R; 2 * MAX_LEN],
}

impl<R: RankWithScratch> TransposedSelector<R> {
    /// Creates a selector for the input `keys`. The buffer of each batch must either end where `keys` ends,
    /// or have [`MAX_LEN`] elements of padding after its last segment.
    #[inline(always)]
    pub(super) fn new<K: Key<Ordered = R>>(keys: &[K]) -> Self {
        let last = &keys[keys.len().saturating_sub(MAX_LEN)..];
        let mut padded_tail = [R::ZERO; _];
        padded_tail[MAX_LEN - last.len()..MAX_LEN].copy_from_slice(bytemuck::cast_slice(last));
        Self { ranks: [[R::ZERO; SEGMENTS_PER_BATCH]; _], padded_tail }
    }

    /// Fills `indices[slot][lane]` with the indices of each segment's best keys, in [selection order](super).
    /// No segment may be longer than [`MAX_LEN`].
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
        let (k, max_len) = (indices.len(), batch.shape.max_len);
        // For descending keys, this test takes about as long as one sweep. For random keys, it ends at the
        // first comparison.
        if k > 1 && batch.ties == PreferredTies::First && is_descending(simd, &self.ranks[..max_len]) {
            return select_first_keys(indices);
        }
        if packed.select_transposed::<S, K>(batch, &mut self.ranks, indices) {
            return;
        }
        let mut found_counts = [0; SEGMENTS_PER_BATCH];
        for (slot, indices) in indices.iter_mut().enumerate() {
            let (best, positions) = find_best_per_lane(simd, &self.ranks[..max_len], batch.ties);
            for lane in 0..SEGMENTS_PER_BATCH {
                found_counts[lane] += u16::from(best[lane] != R::ZERO);
                indices[lane] = positions[lane].to_u64() as u16;
            }
            if slot + 1 < k {
                self.remove_keys(simd, &positions, max_len);
            }
        }
        batch.complete_with_zero_ranks(found_counts, indices);
    }

    /// Sets the rank at `positions[lane]` to zero in each lane. All positions must be below `max_len`.
    #[inline(always)]
    fn remove_keys<S: Simd>(&mut self, simd: S, positions: &PerSegment<R>, max_len: usize) {
        if max_len <= MAX_LEN_FOR_VECTOR_REMOVAL && R::Vector::<S>::LEN == SEGMENTS_PER_BATCH {
            let zero = R::Vector::<S>::splat(simd, R::ZERO);
            // Each lane counts down, and reaches zero at the index of its selected key.
            let mut distances = R::Vector::<S>::from_slice(simd, positions);
            for ranks in &mut self.ranks[..max_len] {
                distances
                    .simd_eq(zero)
                    .select(zero, R::Vector::<S>::from_slice(simd, ranks))
                    .store_slice(ranks);
                distances -= R::from_u64(1);
            }
        } else {
            for (lane, position) in positions.iter().enumerate() {
                // The remainder changes nothing, but makes a bounds check unnecessary.
                self.ranks[position.to_u64() as usize % MAX_LEN][lane] = R::ZERO;
            }
        }
    }

    /// Transposes contiguous segments into `self.ranks`.
    #[inline(always)]
    fn load_contiguous<S: Simd, K: Key<Ordered = R>>(&mut self, simd: S, batch: Batch<'_, K>) {
        let Batch { keys, segments, order, shape: &BatchShape { max_len, .. }, .. } = batch;
        let bits: &[R] = bytemuck::cast_slice(keys);
        let row_from_tail = |remaining_len| {
            self.padded_tail[MAX_LEN - remaining_len..].first_chunk().expect("the tail is padded")
        };
        let mut rows: PerSegment<&[R; MAX_LEN]> = [row_from_tail(0); SEGMENTS_PER_BATCH];
        // If the rows are evenly spaced and at most `MAX_LEN` apart, they all lie within `window`, so one
        // bounds check covers them all.
        let window =
            bits.get(segments[0].start..).and_then(<[R]>::first_chunk::<{ SEGMENTS_PER_BATCH * MAX_LEN }>);
        if let (Some(window), Some(pitch @ ..=MAX_LEN)) = (window, batch.shape.pitch) {
            for (lane, row) in rows.iter_mut().enumerate() {
                *row = window[lane * pitch..].first_chunk().expect("the window holds all rows");
            }
        } else {
            for (lane, row) in rows.iter_mut().enumerate() {
                let keys_to_end =
                    segments.get(lane).and_then(|segment| bits.get(segment.start..)).unwrap_or_default();
                *row = keys_to_end.first_chunk().unwrap_or_else(|| {
                    core::hint::cold_path();
                    row_from_tail(keys_to_end.len())
                });
            }
        }
        let (side, lanes) = (Vector128::<S, R>::LEN, R::Vector::<S>::LEN);
        // Unless the segments are far apart, the next batches follow this batch's last segment, so prefetch
        // from there.
        let last_segment = SegmentRanks::new(batch.keys_from(&segments[segments.len() - 1]), order);
        for start in (0..max_len.min(MAX_LEN).div_ceil(side)).map(|tile| tile * side) {
            last_segment.prefetch_ahead(start * SEGMENTS_PER_BATCH, SEGMENTS_PER_BATCH * side);
            for (vector, rows) in rows.chunks_exact(lanes).enumerate() {
                let columns = transpose_tiles(simd, rows, start);
                for (ranks, &column) in self.ranks[start..][..side].iter_mut().zip(&columns) {
                    order.rank_vector::<K, S, _>(column).store_slice(&mut ranks[vector * lanes..][..lanes]);
                }
            }
        }
    }

    /// Loads strided segments into `self.ranks`.
    #[inline(always)]
    fn load_strided<S: Simd, K: Key<Ordered = R>>(&mut self, simd: S, batch: Batch<'_, K>) {
        let Batch { keys, segments, stride, order, .. } = batch;
        let &BatchShape { min_len, max_len, pitch, .. } = batch.shape;
        let (bits, ranks): (&[R], _) = (bytemuck::cast_slice(keys), &mut self.ranks[..max_len]);
        // Adjacency is read from `batch.shape`, which many batches share. Comparing the segments of each
        // batch would take as long as a sweep.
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

    /// Sets the ranks from the end of each segment to the end of the longest segment to zero.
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
                // `black_box` stops LLVM from vectorising across indices, which would load the ranks one by
                // one.
                core::hint::black_box(());
            }
        }
    }
}

/// Transposes the columns `start..start + side` of `rows`, where `side` is the number of keys in a
/// [`Vector128`]. `rows` has one row for each lane of a vector. The first `side` vectors of the result are
/// those columns.
///
/// Each 128-bit block of the vectors holds a square tile, so one shuffle works on several tiles.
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

/// Returns whether the ranks of every lane are in descending order, allowing ties.
#[inline(always)]
fn is_descending<S: Simd, R: SimdRank>(simd: S, ranks: &[PerSegment<R>]) -> bool {
    let lanes = R::Vector::<S>::LEN;
    for [previous, ranks] in ranks.array_windows() {
        for (previous, ranks) in previous.chunks_exact(lanes).zip(ranks.chunks_exact(lanes)) {
            let previous = R::Vector::<S>::from_slice(simd, previous);
            if R::Vector::<S>::from_slice(simd, ranks).simd_gt(previous).any_true() {
                return false;
            }
        }
    }
    true
}

/// Performs one sweep. Returns the largest rank of each lane, and the preferred index that has this rank.
/// `ranks` must not be empty.
#[inline(always)]
fn find_best_per_lane<S: Simd, R: SimdRank>(
    simd: S,
    ranks: &[PerSegment<R>],
    ties: PreferredTies,
) -> (PerSegment<R>, PerSegment<R>) {
    let lanes = R::Vector::<S>::LEN;
    let mut out = ([R::ZERO; SEGMENTS_PER_BATCH], [R::ZERO; SEGMENTS_PER_BATCH]);
    for first in (0..SEGMENTS_PER_BATCH / lanes).map(|vector| vector * lanes) {
        let vectors = ranks.iter().map(|ranks| &ranks[first..][..lanes]);
        let (best, index) = match ties {
            // In reverse order, the number of ranks after the last maximum is the index of the first maximum.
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

/// Returns the largest rank of each lane, and the number of ranks that follow its last occurrence.
#[inline(always)]
fn find_last_maximum<'r, S: Simd, R: SimdRank>(
    simd: S,
    vectors: impl Iterator<Item = &'r [R]>,
) -> (R::Vector<S>, R::Vector<S>) {
    let zero = R::Vector::<S>::splat(simd, R::ZERO);
    // For 64-bit integers, AVX2 has only a signed comparison, and no maximum. Flipping the top bit on load
    // and once more at the end keeps that conversion out of the dependency chain through `best`.
    let is_64_bit = size_of::<R>() == 8;
    let bias = R::from_u64(if is_64_bit { 1 << 63 } else { 0 });
    let (mut best, mut following) = (zero ^ bias, zero);
    for ranks in vectors {
        let ranks = R::Vector::<S>::from_slice(simd, ranks) ^ bias;
        let is_best =
            if is_64_bit { ranks.cast_signed().simd_ge(best.cast_signed()) } else { ranks.simd_ge(best) };
        following = is_best.select(zero, following + R::from_u64(1));
        best = if is_64_bit { is_best.select(ranks, best) } else { best.max(ranks) };
    }
    (best ^ bias, following)
}
