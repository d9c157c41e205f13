//! Applies the sorting networks to [transposed](crate::cpu::batch::transposed) batches. Each segment already
//! has its own lane, so no lanes need to be merged.

use super::network::{BestPackedKeys, LaneTopN, MAX_K, VECTOR_LANES};
use super::{INDEX_MASK, PREFIX_BITS, PackedSelector, index_byte_table, is_rank_truncated, unpack_indices};
use crate::cpu::batch::segments::{Batch, MAX_TRANSPOSED_LEN as MAX_LEN, PerSegment, SEGMENTS_PER_BATCH};
use crate::cpu::rules::PreferredTies;
use crate::cpu::runtime::simd::{Simd, SimdOp, SimdRank, dispatch_wide, is_wide};
use crate::key::Key;
use fearless_simd::{SimdBase, SimdMask, u32x8, u32x16};

impl PackedSelector {
    /// Works like [`select`](Self::select), but reads the transposed `ranks` of `batch`. It may zero the
    /// ranks past the end of the longest segment.
    #[inline(always)]
    pub(in crate::cpu::batch) fn select_transposed<S: Simd, K: Key<Ordered: SimdRank>>(
        &mut self,
        batch: Batch<'_, K>,
        ranks: &mut [PerSegment<K::Ordered>; MAX_LEN],
        indices: &mut [PerSegment<u16>],
    ) -> bool {
        // Keys of 8 or 16 bits are excluded, because packing would widen them and so need more registers.
        // Below, k = 1 is excluded because the caller's fallback finds that item in a single pass over the
        // ranks.
        if const { !(is_wide::<S>() && is_rank_truncated::<K>()) } {
            return false;
        }
        let (len, ties) = (batch.shape.max_len, batch.ties);
        // No segment is read again here, so a success reports a count of 0.
        (2..=MAX_K).contains(&indices.len())
            && self.try_with_backoff(|best| try_select(ranks, len, ties, best, indices).then_some(0))
    }
}

/// Fills `indices` from `ranks[..len]`. Returns false if two of a segment's k + 1 best keys have the same
/// prefix, unless [the packing is lossless](is_packing_lossless). It also returns false if the processor has
/// no wide registers.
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

/// The vectorised part of [`try_select`], for up to `N` items.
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
        for first_lane in (0..SEGMENTS_PER_BATCH / VECTOR_LANES).map(|half| half * VECTOR_LANES) {
            let mut largest = LaneTopN::<S, N>::empty(simd);
            let chunks = ranks.as_chunks::<N>().0.iter().zip(index_byte_table(ties).as_chunks::<N>().0);
            for (chunk_index, (ranks, index_bytes)) in chunks.enumerate() {
                let mut packed = [u32x8::splat(simd, 0); N];
                for i in 0..N {
                    let [word, _] = R::high_words::<S>(SimdBase::from_slice(
                        simd,
                        &ranks[i][first_lane..][..VECTOR_LANES],
                    ));
                    packed[i] = (word & !INDEX_MASK) | index_bytes[i];
                }
                let chunk = LaneTopN::from_unsorted(simd, packed);
                if chunk_index == 0 { largest = chunk } else { largest.merge(&chunk) }
            }
            largest.store(best, first_lane, true);
        }
        unpack_indices(simd, best, ties, indices) == 0
            || is_packing_lossless(simd, &ranks[..len], &best[indices.len() - 1])
    }
}

/// Returns whether the packed keys order the batch exactly, because the ranks within each segment differ only
/// in their prefixes. That is the case for floats that were converted from `bf16` or `f16`.
///
/// `last_items` holds the last selected packed key of each segment. None of them may have a zero prefix,
/// because such a key cannot be told from padding.
#[inline(always)]
fn is_packing_lossless<S: Simd, R: SimdRank>(
    simd: S,
    ranks: &[PerSegment<R>],
    last_items: &PerSegment<u32>,
) -> bool {
    let lanes = R::Vector::<S>::LEN;
    let dropped_bits = R::from_u64(R::ONES.to_u64() >> PREFIX_BITS);
    let mut differences = R::Vector::<S>::splat(simd, R::ZERO);
    for first_lane in (0..SEGMENTS_PER_BATCH / lanes).map(|vector| vector * lanes) {
        let reference = R::Vector::<S>::from_slice(simd, &ranks[0][first_lane..][..lanes]);
        for ranks in ranks {
            differences |= R::Vector::<S>::from_slice(simd, &ranks[first_lane..][..lanes]) ^ reference;
        }
    }
    (differences & dropped_bits).simd_eq(R::ZERO).all_true()
        && u32x16::from_slice(simd, last_items).simd_gt(INDEX_MASK).all_true()
}
