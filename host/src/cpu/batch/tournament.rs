//! Few items of short segments: tree selection (Knuth, *The Art of Computer Programming*, vol. 3, §5.2.3)
//! with two levels of wide nodes.
//!
//! A leaf holds the ranks of adjacent keys, and the root the maximum of each leaf. A *round* finds the best
//! leaf in the root and the best key in that leaf, removes the key, and updates the root. Each step is a few
//! vector instructions, and no branch depends on the keys.
//!
//! Each step needs the result of the one before. It is therefore taken for several segments in a row, which
//! the processor overlaps.

use super::segments::{Batch, PerSegment, SEGMENTS_PER_BATCH};
use crate::cpu::ranks::{PREFETCH_DISTANCE_BYTES, SegmentRanks};
use crate::cpu::rules::PreferredTies;
use crate::cpu::runtime::prefetch::{CACHE_LINE_BYTES, Prefetcher};
use crate::cpu::runtime::scratch::{RankWithScratch, cache_aligned_slice};
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, SimdRank, dispatch, max_rank};
use crate::key::Key;

/// The longest segment.
pub(super) const MAX_LEN: usize = 4096;
/// The most bytes of leaves in a [`TournamentTrees`].
const MAX_LEAF_BYTES: usize = 32 << 10;
/// The most bytes that half a round prefetches. With more, the round would wait for memory.
const MAX_PREFETCH_BYTES_PER_STEP: usize = 64 * CACHE_LINE_BYTES;

/// Stores the indices of the best keys of each segment by output offset, best first. No segment is longer
/// than [`MAX_LEN`].
///
/// Returns how many of them are valid. The keys that are missing have rank zero.
#[inline(always)]
pub(super) fn select<K: Key<Ordered: RankWithScratch>>(
    batch: Batch<'_, K>,
    indices: &mut [PerSegment<u16>],
) -> PerSegment<u16> {
    K::Ordered::with_scratch(|scratch| {
        let memory = &mut scratch.tournament_trees;
        match batch.shape.max_len {
            ..=512 => dispatch(TournamentOp::<_, 16, 32> { batch, memory, indices }),
            513..=1024 => dispatch(TournamentOp::<_, 32, 32> { batch, memory, indices }),
            _ => dispatch(TournamentOp::<_, 64, 64> { batch, memory, indices }),
        }
    })
}

/// An upper bound of the scratch memory for ranks of type `R`.
pub(crate) const fn scratch_bytes<R>() -> usize {
    MAX_LEAF_BYTES + SEGMENTS_PER_BATCH * 64 * size_of::<R>() + CACHE_LINE_BYTES
}

/// The work of [`select`], with up to `ROOT` leaves of `LEAF` keys for each segment.
struct TournamentOp<'t, K: Key, const ROOT: usize, const LEAF: usize> {
    batch: Batch<'t, K>,
    memory: &'t mut Vec<K::Ordered>,
    indices: &'t mut [PerSegment<u16>],
}

impl<K: Key<Ordered: RankWithScratch>, const ROOT: usize, const LEAF: usize> SimdOp
    for TournamentOp<'_, K, ROOT, LEAF>
{
    type Output = PerSegment<u16>;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> PerSegment<u16> {
        let Self { batch, memory, indices } = self;
        let pitch = batch.shape.max_len.div_ceil(LEAF).max(1);
        let trees = MAX_LEAF_BYTES / (pitch.next_power_of_two() * LEAF * size_of::<K>());
        let (mut found, rounds) = ([0; SEGMENTS_PER_BATCH], indices.len());
        for (part, segments) in batch.segments.chunks(trees).enumerate() {
            let lanes = part * trees..part * trees + segments.len();
            let mut forest = TournamentTrees::<_, ROOT, LEAF>::new(memory, segments.len(), pitch);
            for (tree, segment) in segments.iter().enumerate() {
                forest.build_tree(simd, tree, batch.ranks(segment));
            }
            // Building has already prefetched `PREFETCH_DISTANCE_BYTES` beyond the last segment.
            let upcoming = batch
                .upcoming_keys(segments)
                .get(PREFETCH_DISTANCE_BYTES / size_of::<K>()..)
                .unwrap_or_default();
            let bytes_per_step =
                (size_of_val(upcoming) / (2 * rounds).max(1)).min(MAX_PREFETCH_BYTES_PER_STEP);
            let mut prefetcher = Prefetcher::new(upcoming, bytes_per_step);
            for (round, indices) in indices.iter_mut().enumerate() {
                let (indices, found) = (&mut indices[lanes.clone()], &mut found[lanes.clone()]);
                prefetcher.step();
                // With a constant rule, the loops compute the position for that rule only.
                match batch.ties {
                    PreferredTies::First => forest.find_best(simd, PreferredTies::First, indices, found),
                    PreferredTies::Last => forest.find_best(simd, PreferredTies::Last, indices, found),
                }
                prefetcher.step();
                if round + 1 < rounds {
                    forest.remove_keys(simd, indices);
                }
            }
        }
        found
    }
}

/// The trees of up to [`SEGMENTS_PER_BATCH`] segments. Rank zero also stands for removed keys, and for padding.
struct TournamentTrees<'m, R, const ROOT: usize, const LEAF: usize> {
    roots: &'m mut [[R; ROOT]],
    leaves: &'m mut [[R; LEAF]],
    /// Leaves from one tree to the next.
    leaves_per_tree: usize,
}

impl<'m, R: SimdRank, const ROOT: usize, const LEAF: usize> TournamentTrees<'m, R, ROOT, LEAF> {
    /// Places the trees in `memory`, from the start of a cache line on. They still have to be built.
    #[inline(always)]
    fn new(memory: &'m mut Vec<R>, trees: usize, leaves_per_tree: usize) -> Self {
        let (leaves, roots) = cache_aligned_slice(memory, trees * (leaves_per_tree * LEAF + ROOT))
            .split_at_mut(trees * leaves_per_tree * LEAF);
        Self { roots: roots.as_chunks_mut().0, leaves: leaves.as_chunks_mut().0, leaves_per_tree }
    }

    /// Builds the tree of a segment. Leaves beyond its end keep old ranks, but the root has zeros for them.
    #[inline(always)]
    fn build_tree<K: Key<Ordered = R>>(&mut self, simd: impl Simd, tree: usize, ranks: SegmentRanks<'_, K>) {
        let (root, leaves) =
            (&mut self.roots[tree], &mut self.leaves[tree * self.leaves_per_tree..][..self.leaves_per_tree]);
        let (len, whole) = (ranks.len(), ranks.len() / LEAF);
        *root = [R::ZERO; ROOT];
        // A partial leaf comes first, so that its unaligned stores have completed when it is loaded.
        if len % LEAF != 0 {
            leaves[whole] = [R::ZERO; LEAF];
            match len.checked_sub(LEAF) {
                Some(start) => leaves.as_flattened_mut()[start..][..LEAF]
                    .copy_from_slice(&ranks.load_block::<LEAF>(start)),
                None => (0..len).for_each(|index| leaves[0][index] = ranks.rank(index)),
            }
        }
        for (number, (leaf, largest)) in leaves[..whole].iter_mut().zip(&mut *root).enumerate() {
            ranks.prefetch_ahead(number * LEAF, LEAF);
            *leaf = ranks.load_block(number * LEAF);
            *largest = max_rank(simd, leaf);
        }
        if len % LEAF != 0 {
            root[whole] = max_rank(simd, &leaves[whole]);
        }
    }

    /// Stores the index of each tree's best key, and counts it in `found` if its rank is above zero.
    #[inline(always)]
    fn find_best(&self, simd: impl Simd, ties: PreferredTies, indices: &mut [u16], found: &mut [u16]) {
        let mut best = [R::ZERO; SEGMENTS_PER_BATCH];
        for ((root, best), number) in self.roots.iter().zip(&mut best).zip(&mut *indices) {
            *best = max_rank(simd, root);
            *number = position_in_node(simd, root, *best, ties) as u16;
        }
        for (tree, ((index, found), &best)) in indices.iter_mut().zip(found).zip(&best).enumerate() {
            // If the best rank is zero, the position may be in the root's padding.
            let number = usize::from(*index).min(self.leaves_per_tree - 1);
            *index = (number * LEAF
                + position_in_node(simd, &self.leaves[tree * self.leaves_per_tree + number], best, ties))
                as u16;
            *found += u16::from(best != R::ZERO);
        }
    }

    /// Removes a key from each tree.
    #[inline(always)]
    fn remove_keys(&mut self, simd: impl Simd, indices: &[u16]) {
        // A load of a vector waits until an earlier store to a part of it has completed. Two loops put other
        // work between them.
        for (tree, &index) in indices.iter().enumerate() {
            self.leaves.as_flattened_mut()[tree * self.leaves_per_tree * LEAF + usize::from(index)] = R::ZERO;
        }
        for (tree, (root, &index)) in self.roots.iter_mut().zip(indices).enumerate() {
            let number = usize::from(index) / LEAF;
            // In an exhausted tree this may be a leaf with old ranks. Its zero in the root must stay.
            root[number] =
                root[number].min(max_rank(simd, &self.leaves[tree * self.leaves_per_tree + number]));
        }
    }
}

/// The preferred position of `rank` in a node; any position if it is not there. `N` is a power of two, at
/// most 64.
#[inline(always)]
fn position_in_node<S: Simd, R: SimdRank, const N: usize>(
    simd: S,
    node: &[R; N],
    rank: R,
    ties: PreferredTies,
) -> usize {
    let equal = RankPredicate::Equal(rank).bitmask(simd, node);
    let position = match ties {
        PreferredTies::First => equal.trailing_zeros(),
        PreferredTies::Last => equal.bit_width().wrapping_sub(1),
    };
    position as usize % N
}
