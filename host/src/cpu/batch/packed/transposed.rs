//! The networks for [transposed](crate::cpu::batch::transposed) batches. Each lane has a segment of its own,
//! so no lanes are merged.

use super::network::{BestPackedKeys, LaneTopN, MAX_K, VECTOR_LANES};
use super::{INDEX_MASK, PREFIX_BITS, PackedSelector, index_byte_table, is_rank_truncated, unpack_indices};
use crate::cpu::batch::segments::{Batch, MAX_TRANSPOSED_LEN as MAX_LEN, PerSegment, SEGMENTS_PER_BATCH};
use crate::cpu::rules::PreferredTies;
use crate::cpu::runtime::simd::{Simd, SimdOp, SimdRank, dispatch_wide, is_wide};
use crate::key::Key;
use fearless_simd::{SimdBase, SimdMask, u32x8, u32x16};

impl PackedSelector {
    /// Like [`select`](Self::select), from the transposed `ranks` of `batch`. It may clear those beyond the
    /// longest segment.
    #[inline(always)]
    pub(in crate::cpu::batch) fn select_transposed<S: Simd, K: Key<Ordered: SimdRank>>(
        &mut self,
        batch: Batch<'_, K>,
        ranks: &mut [PerSegment<K::Ordered>; MAX_LEN],
        indices: &mut [PerSegment<u16>],
    ) -> bool {
        // One item takes a single sweep, and keys of 8 or 16 bits would fill more registers if they were
        // packed.
        if const { !(is_wide::<S>() && is_rank_truncated::<K>()) } {
            return false;
        }
        let (len, ties) = (batch.shape.max_len, batch.ties);
        (2..=MAX_K).contains(&indices.len())
            && self.try_with_backoff(|best| try_select(ranks, len, ties, best, indices).then_some(0))
    }
}

/// Fills `indices` from the first `len` of `ranks`. It fails if two of the best keys of a segment have the
/// same prefix, unless [`is_packing_lossless`].
#[inline(never)]
pub(super) fn try_select<R: SimdRank>(
    ranks: &mut [PerSegment<R>; MAX_LEN],
    len: usize,
    ties: PreferredTies,
    best: &mut BestPackedKeys,
    indices: &mut [PerSegment<u16>],
) -> bool {
    match indices.len() {
        ..=4 => {
            dispatch_wide(TransposedSelectOp::<_, 4> { ranks, len, ties, best, indices }).unwrap_or(false)
        }
        5..=8 => {
            dispatch_wide(TransposedSelectOp::<_, 8> { ranks, len, ties, best, indices }).unwrap_or(false)
        }
        _ => {
            dispatch_wide(TransposedSelectOp::<_, MAX_K> { ranks, len, ties, best, indices }).unwrap_or(false)
        }
    }
}

/// The work of [`try_select`], for up to `N` items.
struct TransposedSelectOp<'s, R, const N: usize> {
    ranks: &'s mut [PerSegment<R>; MAX_LEN],
    len: usize,
    ties: PreferredTies,
    best: &'s mut BestPackedKeys,
    indices: &'s mut [PerSegment<u16>],
}

impl<R: SimdRank, const N: usize> SimdOp for TransposedSelectOp<'_, R, N> {
    type Output = bool;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> bool {
        let Self { ranks, len, ties, best, indices } = self;
        let ranks = &mut ranks[..len.next_multiple_of(N)];
        ranks[len..].fill([R::ZERO; SEGMENTS_PER_BATCH]);
        for first in (0..SEGMENTS_PER_BATCH / VECTOR_LANES).map(|half| half * VECTOR_LANES) {
            let mut largest = LaneTopN::<S, N>::empty(simd);
            let chunks = ranks.as_chunks::<N>().0.iter().zip(index_byte_table(ties).as_chunks::<N>().0);
            for (number, (ranks, low_bytes)) in chunks.enumerate() {
                let mut packed = [u32x8::splat(simd, 0); N];
                for i in 0..N {
                    let [word, _] =
                        R::high_words::<S>(SimdBase::from_slice(simd, &ranks[i][first..][..VECTOR_LANES]));
                    packed[i] = (word & !INDEX_MASK) | low_bytes[i];
                }
                let chunk = LaneTopN::from_unsorted(simd, packed);
                if number == 0 { largest = chunk } else { largest.merge(&chunk) }
            }
            largest.store(best, first, true);
        }
        unpack_indices(simd, best, ties, indices) == 0
            || is_packing_lossless(simd, &ranks[..len], &best[indices.len() - 1])
    }
}

/// Whether packing lost nothing, because the ranks of each segment differ only in their prefixes. That holds
/// for floats that were converted from bf16 or f16.
///
/// Padding has the prefix zero, so none of the `last` selected keys may have it.
#[inline(always)]
fn is_packing_lossless<S: Simd, R: SimdRank>(
    simd: S,
    ranks: &[PerSegment<R>],
    last: &PerSegment<u32>,
) -> bool {
    let (lanes, dropped) = (R::Vector::<S>::LEN, R::from_u64(R::ONES.to_u64() >> PREFIX_BITS));
    let mut differences = R::Vector::<S>::splat(simd, R::ZERO);
    for first in (0..SEGMENTS_PER_BATCH / lanes).map(|number| number * lanes) {
        let reference = R::Vector::<S>::from_slice(simd, &ranks[0][first..][..lanes]);
        for ranks in ranks {
            differences |= R::Vector::<S>::from_slice(simd, &ranks[first..][..lanes]) ^ reference;
        }
    }
    (differences & dropped).simd_eq(R::ZERO).all_true()
        && u32x16::from_slice(simd, last).simd_gt(INDEX_MASK).all_true()
}
