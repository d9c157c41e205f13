//! Many short segments: each lane of a vector selects from a segment of its own.
//!
//! The keys of [`LANES`] segments are transposed, so that one vector holds the same position of all. A *sweep* over these vectors finds the best
//! remaining key of every segment, which is then removed. In longer segments one sweep finds the best group of keys by its maximum, and a second one
//! the best key of that group. Sweeps have no branch that depends on the keys, and no reduction across lanes.

use super::Ties;
use super::filter::{BLOCK, equal_to};
use super::ranks::{Order, Ranks};
use super::scratch::Pooled;
use crate::key::{Key, Ranked};
use crate::validate::{HostSegment, HostShape};
use cluster_topk_abi::key_order::KeyBits;
use core::ops::Range;

/// The segments of a batch.
pub(super) const LANES: usize = 16;
/// The longest segment. An index is as wide as a key, so it must fit 8 bits.
const MAX_LEN: usize = 256;
/// The most items of a segment.
const MAX_K: usize = 64;
/// The adjacent keys of a group.
const GROUP: usize = 8;
/// Segments of up to so many bytes are swept whole: that takes less time than gathering a group.
const UNGROUPED_BYTES: usize = 256;

/// A value for each segment of a batch.
pub(super) type Vector<R> = [R; LANES];

/// Whether this is the fastest method for the segments of a call.
pub(super) fn suits(shape: &HostShape<'_>) -> bool {
    let (len, k) = (shape.max_size as usize, shape.max_k.min(shape.max_size) as usize);
    // Every segment takes as long as the longest of its batch.
    let is_mostly_padding = len > BLOCK && 4 * shape.total_keys < len as u128 * shape.num_segments as u128;
    // The module `few` finds one or two keys in less time than transposing takes.
    let selects_few = len >= BLOCK && k <= 2;
    len <= MAX_LEN && k <= MAX_K && shape.num_segments >= LANES && !is_mostly_padding && !selects_few
}

/// The memory for selecting from up to [`LANES`] segments: at most 45 KiB.
#[repr(align(64))]
pub(super) struct Batch<R> {
    /// The ranks by index. Zero also stands for removed keys, and for those beyond a segment's end.
    ranks: [Vector<R>; MAX_LEN],
    /// The largest rank of each group.
    maxima: [Vector<R>; MAX_LEN / GROUP],
    /// The indices of the selected keys by output offset.
    indices: [Vector<R>; MAX_K],
}

impl<R: Pooled> Batch<R> {
    #[inline(always)]
    pub(super) const fn new() -> Self {
        let zeros = [R::ZERO; LANES];
        Self { ranks: [zeros; _], maxima: [zeros; _], indices: [zeros; _] }
    }

    /// Selects from segments of contiguous keys, of a call that this method [`suits`]. Returns the indices of the selected keys by output
    /// offset, best first.
    #[inline(always)]
    pub(super) fn select<K: Key<Ordered = R>>(
        &mut self,
        keys: &[K],
        segments: &[HostSegment],
        order: Order<R>,
        ties: Ties,
    ) -> &[Vector<R>] {
        let (mut len, mut k) = (0, 0);
        for segment in segments {
            len = segment.len.max(len);
            k = segment.k.max(k);
        }
        transpose(keys, segments, order, &mut self.ranks[..len]);
        let groups = if len * size_of::<R>() > UNGROUPED_BYTES { len.div_ceil(GROUP) } else { 0 };
        let ranks = &mut self.ranks[..len.max(groups * GROUP)];
        ranks[len..].fill([R::ZERO; LANES]);
        let maxima = &mut self.maxima[..groups];
        for (maximum, group) in maxima.iter_mut().zip(ranks.as_chunks().0) {
            *maximum = largest_two(group).0;
        }
        // How many selected keys have a rank above zero.
        let mut found = [R::ZERO; LANES];
        for indices in &mut self.indices[..k.min(len)] {
            let best;
            (best, *indices) = if groups == 0 {
                sweep(ranks, ties)
            } else {
                sweep_groups(ranks.as_chunks().0, maxima, ties)
            };
            for (found, &best) in found.iter_mut().zip(&best) {
                *found = R::from_u64(found.to_u64() + u64::from(best != R::ZERO));
            }
            for (lane, index) in indices.iter().enumerate() {
                ranks[index.to_u64() as usize][lane] = R::ZERO;
            }
        }
        for (lane, (segment, found)) in segments.iter().zip(&found).enumerate() {
            let missing = found.to_u64() as usize..segment.k.min(segment.len);
            if !missing.is_empty() {
                self.select_zeros(
                    lane,
                    Ranks::new(&keys[segment.start..][..segment.len], order),
                    missing,
                    ties,
                );
            }
        }
        &self.indices[..k.min(len)]
    }

    /// Selects keys of rank zero for the output `offsets` of segment `lane`. A sweep cannot tell such keys from removed ones.
    fn select_zeros<K: Key<Ordered = R>>(
        &mut self,
        lane: usize,
        ranks: Ranks<'_, K>,
        offsets: Range<usize>,
        ties: Ties,
    ) {
        let mut offset = offsets.start;
        equal_to(ranks, 0..ranks.len(), R::ZERO, offsets.len(), ties, |index| {
            self.indices[offset][lane] = R::from_u64(index as u64);
            offset += 1;
        });
    }
}

/// Stores the rank of key `i` of segment `s` in `ranks[i][s]`, and zero beyond the end of a segment.
#[inline(always)]
fn transpose<K: Key<Ordered: Pooled>>(
    keys: &[K],
    segments: &[HostSegment],
    order: Order<K::Ordered>,
    ranks: &mut [Vector<K::Ordered>],
) {
    // The keys are moved one by one as they are, and then mapped to ranks by whole vectors.
    let shortest = segments.iter().fold(ranks.len(), |shortest, segment| segment.len.min(shortest));
    let (common, rest) = ranks.split_at_mut(shortest / GROUP * GROUP);
    for (number, group) in common.as_chunks_mut::<GROUP>().0.iter_mut().enumerate() {
        for (lane, segment) in (0..LANES).zip(segments) {
            let keys = &keys[segment.start + number * GROUP..][..GROUP];
            // Where the next batch has these keys, if segments are adjacent.
            Ranks::new(keys, order).prefetch(LANES * shortest);
            for (to, &key) in group.iter_mut().zip(keys) {
                to[lane] = bytemuck::cast(key);
            }
        }
    }
    if !rest.is_empty() {
        rest.fill([bytemuck::cast(order.key::<K>(K::Ordered::ZERO)); LANES]);
        for (lane, segment) in (0..LANES).zip(segments) {
            // An empty segment may start beyond the buffer.
            let keys = keys.get(segment.start..).unwrap_or_default();
            for (to, &key) in rest.iter_mut().zip(&keys[common.len()..segment.len]) {
                to[lane] = bytemuck::cast(key);
            }
        }
    }
    for rank in ranks.as_flattened_mut() {
        *rank = order.rank(bytemuck::cast::<_, K>(*rank).ordered());
    }
}

/// Like [`sweep`], by the `maxima` of the groups. It updates these for the removal of the keys that it returns.
#[inline(always)]
fn sweep_groups<R: Ranked>(
    groups: &[[Vector<R>; GROUP]],
    maxima: &mut [Vector<R>],
    ties: Ties,
) -> (Vector<R>, Vector<R>) {
    let (best, numbers) = sweep(maxima, ties);
    let mut gathered = [[R::ZERO; LANES]; GROUP];
    for (lane, number) in numbers.iter().enumerate() {
        for (to, from) in gathered.iter_mut().zip(&groups[number.to_u64() as usize]) {
            to[lane] = from[lane];
        }
    }
    let (_, mut indices) = sweep(&gathered, ties);
    for (index, number) in indices.iter_mut().zip(&numbers) {
        *index = R::from_u64(number.to_u64() * GROUP as u64 + index.to_u64());
    }
    let (_, second) = largest_two(&gathered);
    for (lane, number) in numbers.iter().enumerate() {
        maxima[number.to_u64() as usize][lane] = second[lane];
    }
    (best, indices)
}

/// The largest rank of each lane, and the largest of the others.
#[inline(always)]
fn largest_two<R: Ranked>(group: &[Vector<R>; GROUP]) -> (Vector<R>, Vector<R>) {
    let (mut first, mut second) = ([R::ZERO; LANES], [R::ZERO; LANES]);
    for ranks in group {
        for lane in 0..LANES {
            second[lane] = second[lane].larger(first[lane].min(ranks[lane]));
            first[lane] = first[lane].larger(ranks[lane]);
        }
    }
    (first, second)
}

/// The largest rank of each lane, and its index.
#[inline(always)]
fn sweep<R: Ranked>(ranks: &[Vector<R>], ties: Ties) -> (Vector<R>, Vector<R>) {
    match ties {
        Ties::First => sweep_in_order(ranks, (0..ranks.len()).rev()),
        Ties::Last => sweep_in_order(ranks, 0..ranks.len()),
    }
}

/// A [`sweep`] that visits the indices in the given order. Of equal ranks it keeps the last one.
#[inline(always)]
fn sweep_in_order<R: Ranked>(
    ranks: &[Vector<R>],
    order: impl Iterator<Item = usize>,
) -> (Vector<R>, Vector<R>) {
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
