//! Up to 16 items of short segments: each key is packed into 32 bits with its index, and [sorting
//! networks](network) keep the largest words.
//!
//! The high 24 bits of a packed key are a *prefix* of its rank. If two of the best keys have the same prefix,
//! their whole ranks are compared afterwards. That corrects their order, and detects if a better key was left
//! out. In that case a [`tournament`](super::tournament) selects from the batch.
//!
//! Segments of up to 64 keys take the same networks after they are [`transposed`].

mod network;
#[cfg(test)]
mod tests;
mod transposed;

use super::segments::{Batch, PerSegment, SEGMENTS_PER_BATCH};
use crate::cpu::ranks::{KEYS_PER_BLOCK, SegmentRanks};
use crate::cpu::rules::PreferredTies;
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, dispatch_wide};
use crate::key::Key;
use cluster_topk_abi::key_order::KeyBits;
use fearless_simd::{Select, SimdBase, SimdMask, SimdNarrow, SimdSplit, u32x8, u32x16};
use network::{BestPackedKeys, CrossLaneMerger, LaneTopN, MAX_K, VECTOR_LANES};

/// The longest segment. An index takes one byte.
const MAX_LEN: usize = 256;
/// The bits of a packed key that hold its index.
const INDEX_MASK: u32 = MAX_LEN as u32 - 1;
/// The number of the other bits.
const PREFIX_BITS: u32 = INDEX_MASK.count_zeros();
/// The most credit. It pays for two failed batches.
const MAX_CREDIT: i32 = 2 * SEGMENTS_PER_BATCH as i32;

/// Selects from one batch after another, and skips batches after failures: some keys, such as small integers,
/// nearly always have the same prefix.
#[derive(Default)]
pub(super) struct PackedSelector {
    /// A segment earns 1, or costs 1 if it has to be read again. While the credit is negative, batches are
    /// skipped, and each of these earns 1.
    credit: i32,
    /// It is kept here because clearing it for each batch would take time.
    best: BestPackedKeys,
}

impl PackedSelector {
    /// Stores the indices of the best keys of each segment by output offset, best first. Returns false if
    /// another method has to do so.
    #[inline(always)]
    pub(super) fn select<K: Key<Ordered: RankWithScratch>>(
        &mut self,
        batch: Batch<'_, K>,
        indices: &mut [PerSegment<u16>],
    ) -> bool {
        batch.shape.max_len <= max_len_for_k::<K>(indices.len())
            && self.try_with_backoff(|best| try_select(batch, best, indices))
    }

    /// Makes an [`attempt`] unless the credit is negative, and returns whether that succeeded.
    #[inline(always)]
    fn try_with_backoff(&mut self, attempt: impl FnOnce(&mut BestPackedKeys) -> Option<i32>) -> bool {
        if self.credit < 0 {
            self.credit += 1;
            return false;
        }
        let read_again = attempt(&mut self.best);
        self.credit = (self.credit + SEGMENTS_PER_BATCH as i32
            - 2 * read_again.unwrap_or(SEGMENTS_PER_BATCH as i32))
        .min(MAX_CREDIT);
        read_again.is_some()
    }
}

/// Up to this length, networks select `k` items faster than a tournament.
///
/// The networks keep 4, 8 or 16 keys, so `k` = 5 takes as long as `k` = 8.
const fn max_len_for_k<K>(k: usize) -> usize {
    match (size_of::<K>(), k) {
        (8, 2..=MAX_K) | (4, 6..=8 | 12..=MAX_K) => MAX_LEN,
        (4, 3) | (_, 4..=MAX_K) => 128,
        _ => 0,
    }
}

/// Fills `indices`, and returns the number of segments that were read again.
///
/// It fails if a better key was left out, or if a segment's last chunk would end beyond the buffer.
#[inline(never)]
fn try_select<K: Key<Ordered: RankWithScratch>>(
    batch: Batch<'_, K>,
    best: &mut BestPackedKeys,
    indices: &mut [PerSegment<u16>],
) -> Option<i32> {
    match indices.len() {
        ..=4 => dispatch_wide(PackedSelectOp::<_, 4> { batch, best })?,
        5..=8 => dispatch_wide(PackedSelectOp::<_, 8> { batch, best })?,
        _ => dispatch_wide(PackedSelectOp::<_, MAX_K> { batch, best })?,
    }?;
    dispatch_wide(UnpackOp { batch, best, indices })?
}

/// Whether a prefix has fewer bits than a rank.
const fn is_rank_truncated<K>() -> bool {
    size_of::<K>() > 2
}

/// The low byte of the packed key at each index. It is the index, inverted for [`PreferredTies::First`], so that the
/// preferred one of equal keys is the larger number.
#[inline(always)]
const fn index_byte_table(ties: PreferredTies) -> &'static [u32; MAX_LEN] {
    const fn build_table(ties: PreferredTies) -> [u32; MAX_LEN] {
        let (mut table, mut step) = ([0; MAX_LEN], 0);
        while step < MAX_LEN {
            table[ties.position_at_step(step, MAX_LEN)] = INDEX_MASK - step as u32;
            step += 1;
        }
        table
    }
    match ties {
        PreferredTies::First => &const { build_table(PreferredTies::First) },
        PreferredTies::Last => &const { build_table(PreferredTies::Last) },
    }
}

/// Finds the `N` largest packed keys of each segment, and the next one if ranks are truncated. A *chunk* is
/// `N` vectors of keys.
///
/// It returns `None` if a chunk would end beyond the buffer.
struct PackedSelectOp<'s, K: Key, const N: usize> {
    batch: Batch<'s, K>,
    best: &'s mut BestPackedKeys,
}

impl<K: Key<Ordered: RankWithScratch>, const N: usize> SimdOp for PackedSelectOp<'_, K, N> {
    type Output = Option<()>;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> Option<()> {
        let Self { batch, best } = self;
        // Otherwise LLVM unrolls the loop over the chunks, and copies the table to the stack.
        let low_bytes = core::hint::black_box(&index_byte_table(batch.ties)[..]);
        let mut across_lanes = CrossLaneMerger::<S, N>::new(simd);
        for lane in 0..batch.segments.len().next_multiple_of(VECTOR_LANES) {
            let mut largest = LaneTopN::empty(simd);
            if let Some(segment) = batch.segments.get(lane) {
                let keys = SegmentRanks::new(batch.keys_from(segment), batch.order);
                for start in (0..segment.len).step_by(N * VECTOR_LANES) {
                    let chunk =
                        LaneTopN::from_unsorted(simd, pack_chunk(simd, keys, start, segment.len, low_bytes)?);
                    if start == 0 { largest = chunk } else { largest.merge(&chunk) }
                }
            }
            if let Some(merged) = across_lanes.add(simd, lane % VECTOR_LANES, largest) {
                merged.store(best, lane + 1 - VECTOR_LANES, is_rank_truncated::<K>());
            }
        }
        Some(())
    }
}

/// Packs the chunk from key `start` on. `keys` continues to the end of the buffer; those from `len` on become
/// zero.
///
/// The worst key of a segment may become zero, too. That does no harm: if a zero is selected, it unpacks to
/// the index of this key.
#[inline(always)]
fn pack_chunk<S: Simd, R: RankWithScratch, K: Key<Ordered = R>, const N: usize>(
    simd: S,
    keys: SegmentRanks<'_, K>,
    start: usize,
    len: usize,
    low_bytes: &[u32],
) -> Option<[u32x8<S>; N]> {
    let bits: &[R] = bytemuck::cast_slice(keys.keys.get(start..start + N * VECTOR_LANES)?);
    keys.prefetch_ahead(start, N * VECTOR_LANES);
    let (lanes, zero) = (R::PackingInput::<S>::LEN, u32x8::splat(simd, 0));
    let (mut packed, low_bytes) = ([zero; N], &low_bytes[start..][..N * VECTOR_LANES]);
    for vector in 0..N * VECTOR_LANES / lanes {
        let ranks =
            keys.order.rank_vector::<K, S, _>(SimdBase::from_slice(simd, &bits[vector * lanes..][..lanes]));
        let words = R::high_words::<S>(ranks);
        for (half, &word) in words[..lanes / VECTOR_LANES].iter().enumerate() {
            let i = vector * lanes / VECTOR_LANES + half;
            packed[i] = (word & !INDEX_MASK)
                | u32x8::from_slice(simd, &low_bytes[i * VECTOR_LANES..][..VECTOR_LANES]);
        }
    }
    if start + N * VECTOR_LANES > len {
        let indices = u32x8::from_slice(simd, &[0, 1, 2, 3, 4, 5, 6, 7]) + start as u32;
        for (i, packed) in packed.iter_mut().enumerate() {
            *packed = (indices + (i * VECTOR_LANES) as u32).simd_lt(len as u32).select(*packed, zero);
        }
    }
    Some(packed)
}

/// Stores the indices of the best packed keys. Returns a bit for each segment in which one of them has the
/// same prefix as the next.
#[inline(always)]
fn unpack_indices(
    simd: impl Simd,
    best: &BestPackedKeys,
    ties: PreferredTies,
    indices: &mut [PerSegment<u16>],
) -> u64 {
    let (inverted, mut tied) = (index_byte_table(ties)[0], 0);
    for (indices, [packed, next]) in indices.iter_mut().zip(best.array_windows()) {
        let (packed, next) = (u32x16::from_slice(simd, packed), u32x16::from_slice(simd, next));
        tied |= (packed ^ next).simd_le(INDEX_MASK).to_bitmask();
        let (low, high) = ((packed & INDEX_MASK) ^ inverted).split();
        low.narrow(high).store_slice(indices);
    }
    tied
}

/// Sorts items that are nearly sorted, by descending rank. Equal keys stay in the order of the tie-break.
/// Returns whether one has moved.
#[inline]
fn insertion_sort<R: Ord>(items: &mut [(R, u16)]) -> bool {
    let mut has_moved = false;
    for mut place in 1..items.len() {
        while place > 0 && items[place - 1].0 < items[place].0 {
            items.swap(place - 1, place);
            (place, has_moved) = (place - 1, true);
        }
    }
    has_moved
}

/// Stores the indices of the best packed keys, in the order of the whole ranks.
///
/// It returns the number of segments that it had to read again, or `None` if a better key was left out.
struct UnpackOp<'u, K: Key> {
    batch: Batch<'u, K>,
    best: &'u BestPackedKeys,
    indices: &'u mut [PerSegment<u16>],
}

impl<K: Key<Ordered: RankWithScratch>> SimdOp for UnpackOp<'_, K> {
    type Output = Option<i32>;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> Option<i32> {
        let Self { batch, best, indices } = self;
        let mut tied = unpack_indices(simd, best, batch.ties, indices);
        tied &= if is_rank_truncated::<K>() { (1 << batch.segments.len()) - 1 } else { 0 };
        let mut read_again = 0;
        while tied != 0 {
            let lane = PreferredTies::First.pop_preferred_bit(&mut tied);
            let segment = &batch.segments[lane];
            let (ranks, count) = (batch.ranks(segment), segment.k.min(segment.len));
            let mut items = [(K::Ordered::ZERO, 0); MAX_K];
            let items = &mut items[..count];
            for (item, indices) in items.iter_mut().zip(&*indices) {
                *item = (ranks.rank(indices[lane].into()), indices[lane]);
            }
            if insertion_sort(items) {
                indices.iter_mut().zip(&*items).for_each(|(to, &(_, index))| to[lane] = index);
            }
            // A key that was left out can be better than the last item only if it has the same prefix.
            if count > 0 && best[count - 1][lane] ^ best[count][lane] <= INDEX_MASK {
                let (worst, mut better) = (items[count - 1].0, 0);
                for start in (0..segment.len).step_by(KEYS_PER_BLOCK) {
                    better += ranks.bitmask(simd, start, RankPredicate::Above(worst)).count_ones() as usize;
                }
                if better > items.iter().filter(|&&(rank, _)| rank > worst).count() {
                    return None;
                }
                read_again += 1;
            }
        }
        Some(read_again)
    }
}
