//! Copies strided segments to contiguous memory, which all methods of selection but the transposed batches
//! need.
//!
//! Segments along an axis of an array are *adjacent*: each starts one element after the previous one. They
//! share cache lines, so they are copied together, by a transposition.

use crate::cpu::runtime::prefetch::{CACHE_LINE_BYTES, CacheLevel, prefetch};
use crate::cpu::runtime::scratch::cache_aligned_slice;
use crate::cpu::runtime::simd::{
    Simd, SimdOp, SimdRank, SquareTile, Vector128, dispatch, tile_side, transpose,
};
use crate::cpu::runtime::strided::read_strided;
use crate::cpu::runtime::workers::{KEYS_PER_STRIPE, SegmentWorkers};
use crate::validate::{HostSegment, HostShape};
use fearless_simd::SimdBase;

/// The elements that follow the last copy: a transposed batch loads this many from the start of each segment.
pub(crate) const TAIL_PADDING_KEYS: usize = 64;
/// The copies of adjacent segments take about this many bytes, so that they stay in the L2 cache.
const TARGET_COPY_BYTES: usize = 256 << 10;
/// Longer ones are still copied by whole cache lines, unless their copies would take more than this many
/// bytes.
const MAX_COPY_BYTES: usize = 64 << 20;
/// The most segments that are copied together. The transposition writes to one cache line of each, and these
/// lines must fit the L1 cache.
const MAX_SEGMENTS: usize = 128;
/// The transposition prefetches this many keys ahead in each segment.
const PREFETCH_DISTANCE_KEYS: usize = 16;
/// Up to this stride an array is *narrow*: the processor prefetches it by itself, and a row has so few tiles
/// that the loops around them take longer than copying key by key.
const MAX_NARROW_STRIDE: usize = 16;
/// Tiles with a longer side than this pay even in a narrow array.
const MAX_SMALL_TILE_SIDE: usize = 4;
/// So many keys of each segment of a narrow array are copied at a time. Together they fit the L1 cache.
const KEYS_PER_PIECE: usize = 128;

/// How many strided segments should be copied together. It is 1 unless the first ones are adjacent.
pub(crate) fn segments_per_gather<K>(shape: &HostShape<'_>) -> usize {
    let line = CACHE_LINE_BYTES / size_of::<K>();
    let is_adjacent = |number: &usize| are_adjacent(&shape.segment(number - 1), &shape.segment(*number));
    let adjacent = 1 + (1..shape.num_segments.min(line)).take_while(is_adjacent).count();
    if adjacent < tile_side::<K>() {
        return 1;
    }
    let fitting = |bytes: usize| {
        (bytes / size_of::<K>() / (shape.max_segment_size as usize).max(1)).max(1).isolate_highest_one()
    };
    adjacent.min(fitting(MAX_COPY_BYTES)).max(fitting(TARGET_COPY_BYTES).min(MAX_SEGMENTS))
}

/// An upper bound of the bytes that the copies of `count` segments of `len` keys take.
pub(crate) const fn scratch_bytes<K>(count: usize, len: usize) -> u64 {
    (count as u64 * copy_pitch::<K>(len) as u64 + TAIL_PADDING_KEYS as u64) * size_of::<K>() as u64
        + CACHE_LINE_BYTES as u64
}

#[inline(always)]
const fn are_adjacent(a: &HostSegment, b: &HostSegment) -> bool {
    a.len == b.len && a.start.wrapping_add(1) == b.start
}

/// The keys from one copy to the next. An odd number of cache lines spreads the copies over all sets of the
/// cache.
const fn copy_pitch<K>(len: usize) -> usize {
    let line = CACHE_LINE_BYTES / size_of::<K>();
    (len.div_ceil(line) | 1) * line
}

/// Contiguous copies of strided segments. `K` is the unsigned integer with the width of their keys.
pub(crate) struct GatherBuffer<K> {
    /// The copies, followed by [`TAIL_PADDING_KEYS`].
    keys: Vec<K>,
    /// Where each copy lies in `keys`.
    segments: Vec<HostSegment>,
}

impl<K: SimdRank> GatherBuffer<K> {
    pub(crate) const fn new() -> Self {
        Self { keys: Vec::new(), segments: Vec::new() }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.keys.capacity() * size_of::<K>()
    }

    /// Replaces the copies by those of `segments`, which have every `stride`-th of `keys`. Returns the copies
    /// and where each lies.
    pub(crate) fn fill(
        &mut self,
        keys: &[K],
        stride: usize,
        segments: &[HostSegment],
        workers: SegmentWorkers,
    ) -> (&[K], &[HostSegment]) {
        let mut end = 0;
        self.segments.clear();
        for &segment in segments {
            self.segments.push(HostSegment { start: end, ..segment });
            end += copy_pitch::<K>(segment.len);
        }
        let copies = cache_aligned_slice(&mut self.keys, end + TAIL_PADDING_KEYS);
        let (side, mut rest) = (tile_side::<K>(), &mut *copies);
        for adjacent in segments.chunk_by(are_adjacent) {
            let (HostSegment { start, len, .. }, count) = (adjacent[0], adjacent.len());
            let out;
            (out, rest) = rest.split_at_mut(count * copy_pitch::<K>(len));
            let has_tiles = count >= side && len >= side;
            if has_tiles && side <= MAX_SMALL_TILE_SIDE && stride <= MAX_NARROW_STRIDE {
                gather_narrow(&keys[start..], stride, len, out);
            } else if has_tiles {
                dispatch(TransposeOp { keys: &keys[start..], stride, count, len, out });
            } else if len > 0 {
                for (start, out) in (start..).zip(out.chunks_exact_mut(copy_pitch::<K>(len))) {
                    gather(&keys[start..], stride, &mut out[..len], workers);
                }
            }
        }
        (copies, &self.segments)
    }
}

/// Fills `out` with every `stride`-th key.
fn gather<K: SimdRank>(keys: &[K], stride: usize, out: &mut [K], workers: SegmentWorkers) {
    workers.for_each_part(out, KEYS_PER_STRIPE, |first, out| {
        read_strided(&keys[first * stride..], stride, out, |key| key);
    });
}

/// Fills `out` with the copies of adjacent segments of `len` keys, a piece of each in turn.
fn gather_narrow<K: SimdRank>(keys: &[K], stride: usize, len: usize, out: &mut [K]) {
    for first in (0..len).step_by(KEYS_PER_PIECE) {
        let piece = first..len.min(first + KEYS_PER_PIECE);
        for (start, out) in (first * stride..).zip(out.chunks_exact_mut(copy_pitch::<K>(len))) {
            gather(&keys[start..], stride, &mut out[piece.clone()], SegmentWorkers::CallingThread);
        }
    }
}

/// Copies `count` adjacent segments of `len` keys. Both numbers are at least [`tile_side`].
struct TransposeOp<'t, R> {
    keys: &'t [R],
    stride: usize,
    count: usize,
    len: usize,
    out: &'t mut [R],
}

impl<R: SimdRank> SimdOp for TransposeOp<'_, R> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { keys, stride, count, len, out } = self;
        let (side, pitch) = (Vector128::<S, R>::LEN, copy_pitch::<R>(len));
        // In both directions the last tile overlaps the one before.
        let tiles = |end: usize| (0..end.div_ceil(side)).map(move |tile| (tile * side).min(end - side));
        for index in tiles(len) {
            for ahead in index + PREFETCH_DISTANCE_KEYS..len.min(index + PREFETCH_DISTANCE_KEYS + side) {
                for segment in (0..count).step_by(CACHE_LINE_BYTES / size_of::<R>()).chain([count - 1]) {
                    prefetch(&raw const keys[ahead * stride + segment], CacheLevel::L2);
                }
            }
            for segment in tiles(count) {
                let mut tile: SquareTile<S, R> = [Vector128::<S, R>::splat(simd, R::ZERO); _];
                for (index, row) in (index..).zip(&mut tile[..side]) {
                    *row = SimdBase::from_slice(simd, &keys[index * stride + segment..][..side]);
                }
                for (segment, row) in (segment..).zip(&transpose(tile, side, SimdBase::interleave)[..side]) {
                    row.store_slice(&mut out[segment * pitch + index..][..side]);
                }
            }
        }
    }
}
