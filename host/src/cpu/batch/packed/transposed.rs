//! The networks for [transposed](crate::cpu::batch::transposed) batches. Each lane has a segment of its own,
//! so no lanes are merged.

use super::network::{Best, Largest, MAX_K, WIDTH};
use super::{INDEX_BITS, PREFIX_BITS, PackedSelector, is_truncated, low_bytes, unpack};
use crate::cpu::batch::segments::{Batch, LANES, MAX_TRANSPOSED_LEN as MAX_LEN, PerSegment};
use crate::cpu::rules::Ties;
use crate::cpu::runtime::simd::{Lane, Simd, Vectorized, dispatch_wide, is_wide};
use crate::key::Key;
use fearless_simd::{SimdBase, SimdMask, u32x8, u32x16};

impl PackedSelector {
    /// Like [`select`](Self::select), from the transposed `ranks` of `batch`. It may clear those beyond the
    /// longest segment.
    #[inline(always)]
    pub(in crate::cpu::batch) fn select_transposed<S: Simd, K: Key<Ordered: Lane>>(
        &mut self,
        batch: Batch<'_, K>,
        ranks: &mut [PerSegment<K::Ordered>; MAX_LEN],
        indices: &mut [PerSegment<u16>],
    ) -> bool {
        // One item takes a single sweep, and keys of 8 or 16 bits would fill more registers if they were
        // packed.
        if const { !(is_wide::<S>() && is_truncated::<K>()) } {
            return false;
        }
        let (len, ties) = (batch.extremes.longest, batch.ties);
        (2..=MAX_K).contains(&indices.len())
            && self.on_credit(|best| attempt(ranks, len, ties, best, indices).then_some(0))
    }
}

/// Fills `indices` from the first `len` of `ranks`. It fails if two of the best keys of a segment have the
/// same prefix, unless [`prefixes_suffice`].
#[inline(never)]
pub(super) fn attempt<R: Lane>(
    ranks: &mut [PerSegment<R>; MAX_LEN],
    len: usize,
    ties: Ties,
    best: &mut Best,
    indices: &mut [PerSegment<u16>],
) -> bool {
    match indices.len() {
        ..=4 => dispatch_wide(Selection::<_, 4> { ranks, len, ties, best, indices }).unwrap_or(false),
        5..=8 => dispatch_wide(Selection::<_, 8> { ranks, len, ties, best, indices }).unwrap_or(false),
        _ => dispatch_wide(Selection::<_, MAX_K> { ranks, len, ties, best, indices }).unwrap_or(false),
    }
}

/// The work of [`attempt`], for up to `N` items.
struct Selection<'s, R, const N: usize> {
    ranks: &'s mut [PerSegment<R>; MAX_LEN],
    len: usize,
    ties: Ties,
    best: &'s mut Best,
    indices: &'s mut [PerSegment<u16>],
}

impl<R: Lane, const N: usize> Vectorized for Selection<'_, R, N> {
    type Output = bool;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> bool {
        let Self { ranks, len, ties, best, indices } = self;
        let ranks = &mut ranks[..len.next_multiple_of(N)];
        ranks[len..].fill([R::ZERO; LANES]);
        for first in (0..LANES / WIDTH).map(|half| half * WIDTH) {
            let mut largest = Largest::<S, N>::empty(simd);
            let chunks = ranks.as_chunks::<N>().0.iter().zip(low_bytes(ties).as_chunks::<N>().0);
            for (number, (ranks, low_bytes)) in chunks.enumerate() {
                let mut packed = [u32x8::splat(simd, 0); N];
                for i in 0..N {
                    let [word, _] =
                        R::high_words::<S>(SimdBase::from_slice(simd, &ranks[i][first..][..WIDTH]));
                    packed[i] = (word & !INDEX_BITS) | low_bytes[i];
                }
                let chunk = Largest::of(simd, packed);
                if number == 0 { largest = chunk } else { largest.merge(&chunk) }
            }
            largest.store(best, first, true);
        }
        unpack(simd, best, ties, indices) == 0
            || prefixes_suffice(simd, &ranks[..len], &best[indices.len() - 1])
    }
}

/// Whether packing lost nothing, because the ranks of each segment differ only in their prefixes. That holds
/// for floats that were converted from bf16 or f16.
///
/// Padding has the prefix zero, so none of the `last` selected keys may have it.
#[inline(always)]
fn prefixes_suffice<S: Simd, R: Lane>(simd: S, ranks: &[PerSegment<R>], last: &PerSegment<u32>) -> bool {
    let (lanes, dropped) = (R::Vector::<S>::LEN, R::from_u64(R::ONES.to_u64() >> PREFIX_BITS));
    let mut differences = R::Vector::<S>::splat(simd, R::ZERO);
    for first in (0..LANES / lanes).map(|number| number * lanes) {
        let reference = R::Vector::<S>::from_slice(simd, &ranks[0][first..][..lanes]);
        for ranks in ranks {
            differences |= R::Vector::<S>::from_slice(simd, &ranks[first..][..lanes]) ^ reference;
        }
    }
    (differences & dropped).simd_eq(R::ZERO).all_true()
        && u32x16::from_slice(simd, last).simd_gt(INDEX_BITS).all_true()
}
