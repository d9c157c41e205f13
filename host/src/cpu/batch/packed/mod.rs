//! Selects up to 16 items from short segments. Each key is packed into a 32-bit word together with its index,
//! and [sorting networks](network) keep the largest words.
//!
//! The high 24 bits of a packed key are a *prefix* of its [rank](crate::cpu#ranks). If two of the best keys
//! have the same prefix, their full ranks are compared afterwards. That corrects their order, and detects
//! whether a better key was missed. If so, the attempt fails, and a [`tournament`](super::tournament) selects
//! from the batch instead.
//!
//! For segments of up to 64 keys, [`transposed`] applies the same networks, but does not compare full ranks.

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

/// The maximum length of a segment, so that an index fits in one byte.
const MAX_LEN: usize = 256;
/// The bits of a packed key that hold its index.
const INDEX_MASK: u32 = MAX_LEN as u32 - 1;
/// The number of bits of a packed key that hold the prefix of its rank.
const PREFIX_BITS: u32 = INDEX_MASK.count_zeros();
/// The limit of [`PackedSelector::credit`], which lets two batches in a row fail without backing off.
const MAX_CREDIT: i32 = 2 * SEGMENTS_PER_BATCH as i32;

/// Selects from one batch after another with the sorting networks, and backs off after failures. That matters
/// for keys such as small integers, which nearly always have the same prefix.
#[derive(Default)]
pub(super) struct PackedSelector {
    /// Each segment of an attempted batch adds 1, or subtracts 1 if it had to be read again or the attempt
    /// failed. While the credit is negative, batches are not attempted, and each skipped batch adds 1.
    credit: i32,
    /// The output of the networks. It is a field so that it need not be initialised for each batch.
    best: BestPackedKeys,
}

impl PackedSelector {
    /// Fills `indices[slot][lane]` with the indices of each segment's best keys, in [selection order](super).
    /// Returns false if the caller has to use another method.
    #[inline(always)]
    pub(super) fn select<K: Key<Ordered: RankWithScratch>>(
        &mut self,
        batch: Batch<'_, K>,
        indices: &mut [PerSegment<u16>],
    ) -> bool {
        batch.shape.max_len <= max_len_for_k::<K>(indices.len())
            && self.try_with_backoff(|best| try_select(batch, best, indices))
    }

    /// Calls `attempt` unless the credit is negative, updates the credit, and returns whether `attempt` ran
    /// and succeeded. `attempt` returns the number of segments that it had to read again, or `None` if it
    /// failed.
    #[inline(always)]
    fn try_with_backoff(&mut self, attempt: impl FnOnce(&mut BestPackedKeys) -> Option<i32>) -> bool {
        if self.credit < 0 {
            self.credit += 1;
            return false;
        }
        let reread_count = attempt(&mut self.best);
        self.credit = (self.credit + SEGMENTS_PER_BATCH as i32
            - 2 * reread_count.unwrap_or(SEGMENTS_PER_BATCH as i32))
        .min(MAX_CREDIT);
        reread_count.is_some()
    }
}

/// Returns the segment length up to which the networks select `k` items faster than a tournament.
///
/// The networks keep 4, 8 or 16 keys, so `k` = 5 takes as long as `k` = 8.
const fn max_len_for_k<K>(k: usize) -> usize {
    match (size_of::<K>(), k) {
        (8, 2..=MAX_K) | (4, 6..=8 | 12..=MAX_K) => MAX_LEN,
        (4, 3) | (_, 4..=MAX_K) => 128,
        _ => 0,
    }
}

/// Fills `indices`, and returns the number of segments that had to be read again.
///
/// Returns `None` if the networks missed a better key, if a segment's last [chunk](PackedSelectOp) would run
/// past the end of the buffer, or if the processor has no wide registers.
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

/// Returns whether packing drops bits of a rank of type `K`.
const fn is_rank_truncated<K>() -> bool {
    size_of::<K>() > 2
}

/// Returns a table that maps each index to the low byte of its packed key. For [`PreferredTies::First`] the
/// byte is the inverted index, and otherwise the index itself. Of two equal keys, the preferred one thus has
/// the larger packed key.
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

/// Finds the `N` largest packed keys of each segment. If ranks are truncated, it also finds the next largest
/// one.
///
/// It reads a segment in *chunks* of `N` vectors, and returns `None` if a chunk would run past the end of the
/// buffer.
struct PackedSelectOp<'s, K: Key, const N: usize> {
    batch: Batch<'s, K>,
    best: &'s mut BestPackedKeys,
}

impl<K: Key<Ordered: RankWithScratch>, const N: usize> SimdOp for PackedSelectOp<'_, K, N> {
    type Output = Option<()>;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> Option<()> {
        let Self { batch, best } = self;
        // Without `black_box`, LLVM unrolls the loop over the chunks, and copies the table to the stack.
        let index_bytes = core::hint::black_box(&index_byte_table(batch.ties)[..]);
        let mut merger = CrossLaneMerger::<S, N>::new(simd);
        for lane in 0..batch.segments.len().next_multiple_of(VECTOR_LANES) {
            let mut largest = LaneTopN::empty(simd);
            if let Some(segment) = batch.segments.get(lane) {
                let keys = SegmentRanks::new(batch.keys_from(segment), batch.order);
                for start in (0..segment.len).step_by(N * VECTOR_LANES) {
                    let chunk = LaneTopN::from_unsorted(
                        simd,
                        pack_chunk(simd, keys, start, segment.len, index_bytes)?,
                    );
                    if start == 0 { largest = chunk } else { largest.merge(&chunk) }
                }
            }
            if let Some(merged) = merger.add(simd, lane % VECTOR_LANES, largest) {
                merged.store(best, lane + 1 - VECTOR_LANES, is_rank_truncated::<K>());
            }
        }
        Some(())
    }
}

/// Packs the chunk that begins at key `start` of a segment of `len` keys. `keys` extends to the end of the
/// buffer, and packed keys past the end of the segment are set to zero.
///
/// A real key is also packed to zero if it has a zero prefix and the least preferred of the 256 indices. That
/// does no harm, because a selected zero unpacks to exactly that index.
#[inline(always)]
fn pack_chunk<S: Simd, R: RankWithScratch, K: Key<Ordered = R>, const N: usize>(
    simd: S,
    keys: SegmentRanks<'_, K>,
    start: usize,
    len: usize,
    index_bytes: &[u32],
) -> Option<[u32x8<S>; N]> {
    let bits: &[R] = bytemuck::cast_slice(keys.keys.get(start..start + N * VECTOR_LANES)?);
    keys.prefetch_ahead(start, N * VECTOR_LANES);
    let lanes = R::PackingInput::<S>::LEN;
    let zero = u32x8::splat(simd, 0);
    let mut packed = [zero; N];
    let index_bytes = &index_bytes[start..][..N * VECTOR_LANES];
    for vector in 0..N * VECTOR_LANES / lanes {
        let ranks =
            keys.order.rank_vector::<K, S, _>(SimdBase::from_slice(simd, &bits[vector * lanes..][..lanes]));
        let words = R::high_words::<S>(ranks);
        for (half, &word) in words[..lanes / VECTOR_LANES].iter().enumerate() {
            let i = vector * lanes / VECTOR_LANES + half;
            packed[i] = (word & !INDEX_MASK)
                | u32x8::from_slice(simd, &index_bytes[i * VECTOR_LANES..][..VECTOR_LANES]);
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

/// Extracts the indices from the best packed keys. Returns a bitmask of the segments in which one of those
/// keys has the same prefix as the next one.
#[inline(always)]
fn unpack_indices(
    simd: impl Simd,
    best: &BestPackedKeys,
    ties: PreferredTies,
    indices: &mut [PerSegment<u16>],
) -> u64 {
    // The byte of index 0 is all ones if the indices were inverted, and otherwise zero.
    let index_flip = index_byte_table(ties)[0];
    let mut tied_lanes = 0;
    for (indices, [packed, next]) in indices.iter_mut().zip(best.array_windows()) {
        let packed = u32x16::from_slice(simd, packed);
        let next = u32x16::from_slice(simd, next);
        tied_lanes |= (packed ^ next).simd_le(INDEX_MASK).to_bitmask();
        let (low, high) = ((packed & INDEX_MASK) ^ index_flip).split();
        low.narrow(high).store_slice(indices);
    }
    tied_lanes
}

/// Sorts nearly sorted items by descending rank, and returns whether any item moved. The sort is stable, so
/// equal keys stay in the order of the tie-break.
#[inline]
fn insertion_sort<R: Ord>(items: &mut [(R, u16)]) -> bool {
    let mut has_moved = false;
    for mut i in 1..items.len() {
        while i > 0 && items[i - 1].0 < items[i].0 {
            items.swap(i - 1, i);
            (i, has_moved) = (i - 1, true);
        }
    }
    has_moved
}

/// Extracts the indices from the best packed keys, and corrects their order where prefixes are equal.
///
/// It returns the number of segments that it had to read again, or `None` if the networks missed a better
/// key.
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
        let mut tied_lanes = unpack_indices(simd, best, batch.ties, indices);
        tied_lanes &= if is_rank_truncated::<K>() { (1 << batch.segments.len()) - 1 } else { 0 };
        let mut reread_count = 0;
        while tied_lanes != 0 {
            // `First` only serves to pop the lowest set bit. It is not the call's tie-break.
            let lane = PreferredTies::First.pop_preferred_bit(&mut tied_lanes);
            let segment = &batch.segments[lane];
            let ranks = batch.ranks(segment);
            let count = segment.k.min(segment.len);
            let mut items = [(K::Ordered::ZERO, 0); MAX_K];
            let items = &mut items[..count];
            for (item, indices) in items.iter_mut().zip(&*indices) {
                *item = (ranks.rank(indices[lane].into()), indices[lane]);
            }
            if insertion_sort(items) {
                indices.iter_mut().zip(&*items).for_each(|(to, &(_, index))| to[lane] = index);
            }
            // An unselected key can beat the last item only if they have the same prefix. If the best
            // unselected packed key has that prefix, read the segment again and check that all better keys
            // are among the items.
            if count > 0 && best[count - 1][lane] ^ best[count][lane] <= INDEX_MASK {
                let (worst, mut better_count) = (items[count - 1].0, 0);
                for start in (0..segment.len).step_by(KEYS_PER_BLOCK) {
                    better_count +=
                        ranks.bitmask(simd, start, RankPredicate::Above(worst)).count_ones() as usize;
                }
                if better_count > items.iter().filter(|&&(rank, _)| rank > worst).count() {
                    return None;
                }
                reread_count += 1;
            }
        }
        Some(reread_count)
    }
}
