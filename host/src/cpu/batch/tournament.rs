//! Selects a few items from each short segment by tree selection (Knuth, *The Art of Computer Programming*,
//! vol. 3, §5.2.3), with two levels of wide nodes.
//!
//! A leaf holds the [ranks](crate::cpu#ranks) of adjacent keys, and the root holds the maximum of each leaf.
//! A *round* finds the best leaf in the root and the best key in that leaf, removes the key, and updates the
//! root. Each of these steps takes a few vector instructions, and no branch depends on the keys.
//!
//! Each step depends on the result of the previous one. The code therefore performs one step for several
//! segments before it starts the next step, so that the processor can overlap the segments.

use super::segments::{Batch, PerSegment, SEGMENTS_PER_BATCH};
use crate::cpu::ranks::{PREFETCH_DISTANCE_BYTES, SegmentRanks};
use crate::cpu::rules::PreferredTies;
use crate::cpu::runtime::prefetch::{CACHE_LINE_BYTES, Prefetcher};
use crate::cpu::runtime::scratch::{RankWithScratch, cache_aligned_slice};
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, SimdRank, dispatch, max_rank};
use crate::key::Key;

/// The maximum length of a segment.
pub(super) const MAX_LEN: usize = 4096;
/// The maximum total size of the leaves in a [`TournamentTrees`]. A larger batch is processed in several
/// parts.
const MAX_LEAF_BYTES: usize = 32 << 10;
/// A round prefetches twice, and each time at most this many bytes. With more, the round would stall waiting
/// for memory.
const MAX_PREFETCH_BYTES_PER_STEP: usize = 64 * CACHE_LINE_BYTES;

/// Fills `indices[slot][lane]` with the indices of each segment's best keys, in [selection order](super). No
/// segment may be longer than [`MAX_LEN`].
///
/// Returns the number of valid slots of each segment, which can exceed that segment's own `k`. Keys of rank
/// zero are never found, so the caller must add them with [`Batch::complete_with_zero_ranks`].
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

/// Returns an upper bound on the scratch memory for ranks of type `R`.
pub(crate) const fn scratch_bytes<R>() -> usize {
    // The leaves, a root of up to 64 ranks for each tree, and a cache line for alignment.
    MAX_LEAF_BYTES + SEGMENTS_PER_BATCH * 64 * size_of::<R>() + CACHE_LINE_BYTES
}

/// The loop of [`select`], for segments of up to `ROOT` leaves with `LEAF` keys each.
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
        let leaves_per_tree = batch.shape.max_len.div_ceil(LEAF).max(1);
        let trees_per_part = MAX_LEAF_BYTES / (leaves_per_tree.next_power_of_two() * LEAF * size_of::<K>());
        let mut found_counts = [0; SEGMENTS_PER_BATCH];
        let rounds = indices.len();
        for (part, segments) in batch.segments.chunks(trees_per_part).enumerate() {
            let lanes = part * trees_per_part..part * trees_per_part + segments.len();
            let mut forest = TournamentTrees::<_, ROOT, LEAF>::new(memory, segments.len(), leaves_per_tree);
            for (tree, segment) in segments.iter().enumerate() {
                forest.build_tree(simd, tree, batch.ranks(segment));
            }
            // `build_tree` has already prefetched `PREFETCH_DISTANCE_BYTES` past the last segment.
            let upcoming = batch
                .upcoming_keys(segments)
                .get(PREFETCH_DISTANCE_BYTES / size_of::<K>()..)
                .unwrap_or_default();
            let bytes_per_step =
                (size_of_val(upcoming) / (2 * rounds).max(1)).min(MAX_PREFETCH_BYTES_PER_STEP);
            let mut prefetcher = Prefetcher::new(upcoming, bytes_per_step);
            for (round, indices) in indices.iter_mut().enumerate() {
                let indices = &mut indices[lanes.clone()];
                let found_counts = &mut found_counts[lanes.clone()];
                prefetcher.step();
                // Passing the tie-break as a constant specialises the inlined loops for it.
                match batch.ties {
                    PreferredTies::First => {
                        forest.find_best(simd, PreferredTies::First, indices, found_counts)
                    }
                    PreferredTies::Last => forest.find_best(simd, PreferredTies::Last, indices, found_counts),
                }
                prefetcher.step();
                if round + 1 < rounds {
                    forest.remove_keys(simd, indices);
                }
            }
        }
        found_counts
    }
}

/// The trees of up to [`SEGMENTS_PER_BATCH`] segments. Removed keys and padding have rank zero.
struct TournamentTrees<'m, R, const ROOT: usize, const LEAF: usize> {
    roots: &'m mut [[R; ROOT]],
    leaves: &'m mut [[R; LEAF]],
    leaves_per_tree: usize,
}

impl<'m, R: SimdRank, const ROOT: usize, const LEAF: usize> TournamentTrees<'m, R, ROOT, LEAF> {
    /// Lays out `tree_count` trees in `memory`. Each must then be built with
    /// [`build_tree`](Self::build_tree).
    #[inline(always)]
    fn new(memory: &'m mut Vec<R>, tree_count: usize, leaves_per_tree: usize) -> Self {
        let (leaves, roots) = cache_aligned_slice(memory, tree_count * (leaves_per_tree * LEAF + ROOT))
            .split_at_mut(tree_count * leaves_per_tree * LEAF);
        Self { roots: roots.as_chunks_mut().0, leaves: leaves.as_chunks_mut().0, leaves_per_tree }
    }

    /// Builds the tree of one segment. Leaves past the segment's end keep stale ranks, but their entries in
    /// the root are zero.
    #[inline(always)]
    fn build_tree<K: Key<Ordered = R>>(&mut self, simd: impl Simd, tree: usize, ranks: SegmentRanks<'_, K>) {
        let root = &mut self.roots[tree];
        let leaves = &mut self.leaves[tree * self.leaves_per_tree..][..self.leaves_per_tree];
        let (len, full_leaves) = (ranks.len(), ranks.len() / LEAF);
        *root = [R::ZERO; ROOT];
        // Write a partial last leaf first, so that its unaligned stores have completed by the time it is
        // loaded.
        if len % LEAF != 0 {
            leaves[full_leaves] = [R::ZERO; LEAF];
            match len.checked_sub(LEAF) {
                Some(start) => leaves.as_flattened_mut()[start..][..LEAF]
                    .copy_from_slice(&ranks.load_block::<LEAF>(start)),
                None => (0..len).for_each(|index| leaves[0][index] = ranks.rank(index)),
            }
        }
        for (leaf_index, (leaf, largest)) in leaves[..full_leaves].iter_mut().zip(&mut *root).enumerate() {
            ranks.prefetch_ahead(leaf_index * LEAF, LEAF);
            *leaf = ranks.load_block(leaf_index * LEAF);
            *largest = max_rank(simd, leaf);
        }
        if len % LEAF != 0 {
            root[full_leaves] = max_rank(simd, &leaves[full_leaves]);
        }
    }

    /// Stores the index of each tree's best key in `indices`, and increments the tree's entry in
    /// `found_counts` unless that key has rank zero.
    #[inline(always)]
    fn find_best(&self, simd: impl Simd, ties: PreferredTies, indices: &mut [u16], found_counts: &mut [u16]) {
        let mut best = [R::ZERO; SEGMENTS_PER_BATCH];
        // This first loop temporarily stores the best leaf of each tree in `indices`.
        for ((root, best), leaf_index) in self.roots.iter().zip(&mut best).zip(&mut *indices) {
            *best = max_rank(simd, root);
            *leaf_index = position_in_node(simd, root, *best, ties) as u16;
        }
        for (tree, ((index, found_count), &best)) in
            indices.iter_mut().zip(found_counts).zip(&best).enumerate()
        {
            // If the best rank is zero, the position may be in the root's padding.
            let leaf_index = usize::from(*index).min(self.leaves_per_tree - 1);
            *index = (leaf_index * LEAF
                + position_in_node(simd, &self.leaves[tree * self.leaves_per_tree + leaf_index], best, ties))
                as u16;
            *found_count += u16::from(best != R::ZERO);
        }
    }

    /// Removes the key at `indices[tree]` from each tree, and updates the roots.
    #[inline(always)]
    fn remove_keys(&mut self, simd: impl Simd, indices: &[u16]) {
        // A vector load stalls until an earlier store to a part of it has completed. Using two loops puts
        // other work between each store and the load of its leaf.
        for (tree, &index) in indices.iter().enumerate() {
            self.leaves.as_flattened_mut()[tree * self.leaves_per_tree * LEAF + usize::from(index)] = R::ZERO;
        }
        for (tree, (root, &index)) in self.roots.iter_mut().zip(indices).enumerate() {
            let leaf_index = usize::from(index) / LEAF;
            // If the tree has no keys left, this leaf may hold stale ranks. The `min` keeps its entry in the
            // root at zero.
            root[leaf_index] =
                root[leaf_index].min(max_rank(simd, &self.leaves[tree * self.leaves_per_tree + leaf_index]));
        }
    }
}

/// Returns the preferred position of `rank` in a node, or an arbitrary position if the node does not contain
/// it. `N` must be a power of two, and at most 64.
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
    // If no rank is equal, `position` is out of range, and the remainder brings it back into the node.
    position as usize % N
}
