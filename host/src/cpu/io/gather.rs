//! Copies strided segments to contiguous memory. Every selection method needs contiguous keys, except for
//! [transposed batches](crate::cpu::batch::BatchMethod::Transposed).
//!
//! Segments along an inner axis of an array are *adjacent*: each starts one element after the previous one.
//! Adjacent segments share cache lines, so they are copied together, by transposing square *tiles* whose side
//! is the number of keys in a 128-bit vector.

use crate::cpu::runtime::prefetch::{CACHE_LINE_BYTES, CacheLevel, prefetch};
use crate::cpu::runtime::scratch::cache_aligned_slice;
use crate::cpu::runtime::simd::{
    Simd, SimdOp, SimdRank, SquareTile, Vector128, dispatch, tile_side, transpose,
};
use crate::cpu::runtime::strided::read_strided;
use crate::cpu::runtime::workers::{KEYS_PER_STRIPE, SegmentWorkers};
use crate::validate::{HostSegment, HostShape};
use fearless_simd::SimdBase;

/// The padding after the last copy. A transposed batch may load this many keys from the start of any segment,
/// however short it is.
pub(crate) const TAIL_PADDING_KEYS: usize = 64;
/// The preferred total size of the copies that are made together, chosen so that they stay in the L2 cache.
const TARGET_COPY_BYTES: usize = 256 << 10;
/// For long segments, the copies may grow beyond [`TARGET_COPY_BYTES`] up to this size, so that the
/// transposition can still use all keys of each input cache line.
const MAX_COPY_BYTES: usize = 64 << 20;
/// The maximum number of segments that are copied together. The transposition writes to one cache line of
/// each copy, and those lines must fit in the L1 cache.
const MAX_SEGMENTS: usize = 128;
/// How far ahead the transposition prefetches in each segment.
const PREFETCH_DISTANCE_KEYS: usize = 16;
/// An array whose segments have at most this stride is *narrow*. The hardware prefetches it without help, and
/// it has so few tiles per row that the overhead of the tile loops exceeds the cost of copying key by key.
const MAX_NARROW_STRIDE: usize = 16;
/// Tiles with a longer side than this are worthwhile even in a narrow array.
const MAX_SMALL_TILE_SIDE: usize = 4;
/// The number of keys that [`gather_narrow`] copies from one segment before it moves to the next. The pieces
/// of all segments together fit in the L1 cache.
const KEYS_PER_PIECE: usize = 128;

/// Returns how many strided segments should be copied together. The result is 1 unless at least [`tile_side`]
/// of the call's first segments are adjacent.
pub(crate) fn segments_per_gather<K>(shape: &HostShape<'_>) -> usize {
    let keys_per_line = CACHE_LINE_BYTES / size_of::<K>();
    let is_adjacent = |index: &usize| are_adjacent(&shape.segment(index - 1), &shape.segment(*index));
    let adjacent_count = 1 + (1..shape.num_segments.min(keys_per_line)).take_while(is_adjacent).count();
    if adjacent_count < tile_side::<K>() {
        return 1;
    }
    let segments_fitting_in = |bytes: usize| {
        (bytes / size_of::<K>() / (shape.max_segment_size as usize).max(1)).max(1).isolate_highest_one()
    };
    adjacent_count
        .min(segments_fitting_in(MAX_COPY_BYTES))
        .max(segments_fitting_in(TARGET_COPY_BYTES).min(MAX_SEGMENTS))
}

/// Returns an upper bound on the size of the copies of `count` segments of `len` keys.
pub(crate) const fn scratch_bytes<K>(count: usize, len: usize) -> u64 {
    (count as u64 * copy_pitch::<K>(len) as u64 + TAIL_PADDING_KEYS as u64) * size_of::<K>() as u64
        + CACHE_LINE_BYTES as u64
}

#[inline(always)]
const fn are_adjacent(a: &HostSegment, b: &HostSegment) -> bool {
    a.len == b.len && a.start.wrapping_add(1) == b.start
}

/// Returns the number of keys from the start of one copy to the start of the next. It is an odd number of
/// cache lines, which spreads the copies over all cache sets.
const fn copy_pitch<K>(len: usize) -> usize {
    let keys_per_line = CACHE_LINE_BYTES / size_of::<K>();
    (len.div_ceil(keys_per_line) | 1) * keys_per_line
}

/// Contiguous copies of strided segments. `K` is an unsigned integer as wide as the keys.
pub(crate) struct GatherBuffer<K> {
    /// The copies, followed by [`TAIL_PADDING_KEYS`].
    keys: Vec<K>,
    /// The location of each copy.
    segments: Vec<HostSegment>,
}

impl<K: SimdRank> GatherBuffer<K> {
    pub(crate) const fn new() -> Self {
        Self { keys: Vec::new(), segments: Vec::new() }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.keys.capacity() * size_of::<K>()
    }

    /// Replaces the buffer's contents by copies of `segments`, whose keys are `stride` elements apart in
    /// `keys`. Returns the copied keys, and the location of each segment among them.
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
        let (side, mut unfilled) = (tile_side::<K>(), &mut *copies);
        for adjacent in segments.chunk_by(are_adjacent) {
            let HostSegment { start, len, .. } = adjacent[0];
            let count = adjacent.len();
            let out;
            (out, unfilled) = unfilled.split_at_mut(count * copy_pitch::<K>(len));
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

/// Fills `out` with every `stride`-th element of `keys`.
fn gather<K: SimdRank>(keys: &[K], stride: usize, out: &mut [K], workers: SegmentWorkers) {
    workers.for_each_part(out, KEYS_PER_STRIPE, |first, out| {
        read_strided(&keys[first * stride..], stride, out, |key| key);
    });
}

/// Copies adjacent segments of `len` keys from a [narrow](MAX_NARROW_STRIDE) array. It copies one piece of
/// every segment before it starts on the next piece.
fn gather_narrow<K: SimdRank>(keys: &[K], stride: usize, len: usize, out: &mut [K]) {
    for first in (0..len).step_by(KEYS_PER_PIECE) {
        let piece = first..len.min(first + KEYS_PER_PIECE);
        for (start, out) in (first * stride..).zip(out.chunks_exact_mut(copy_pitch::<K>(len))) {
            gather(&keys[start..], stride, &mut out[piece.clone()], SegmentWorkers::CallingThread);
        }
    }
}

/// Copies `count` adjacent segments of `len` keys, by transposing square tiles. `count` and `len` must both
/// be at least [`tile_side`].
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
        // In both dimensions, a partial last tile is moved back so that it overlaps the previous tile.
        let tile_starts = |end: usize| (0..end.div_ceil(side)).map(move |tile| (tile * side).min(end - side));
        for index in tile_starts(len) {
            for later_index in index + PREFETCH_DISTANCE_KEYS..len.min(index + PREFETCH_DISTANCE_KEYS + side)
            {
                for segment in (0..count).step_by(CACHE_LINE_BYTES / size_of::<R>()).chain([count - 1]) {
                    prefetch(&raw const keys[later_index * stride + segment], CacheLevel::L2);
                }
            }
            for segment in tile_starts(count) {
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
