//! Few items of short segments: tree selection (Knuth, *The Art of Computer Programming*, vol. 3, §5.2.3)
//! with two levels of wide nodes.
//!
//! A leaf holds the ranks of adjacent keys, and the root the maximum of each leaf. A *round* finds the best
//! leaf in the root and the best key in that leaf, removes the key, and updates the root. Each step is a few
//! vector instructions, and no branch depends on the keys.
//!
//! Each step needs the result of the one before. It is therefore taken for several segments in a row, which
//! the processor overlaps.

use super::segments::{Batch, LANES, PerSegment};
use crate::cpu::ranks::{AHEAD_BYTES, Ranks};
use crate::cpu::rules::Ties;
use crate::cpu::runtime::prefetch::{LINE, Prefetcher};
use crate::cpu::runtime::scratch::{Pooled, aligned};
use crate::cpu::runtime::simd::{Lane, Predicate, Simd, Vectorized, dispatch, maximum};
use crate::key::Key;

/// The longest segment.
pub(super) const MAX_LEN: usize = 4096;
/// The most bytes of leaves in a [`Forest`].
const LEAF_BYTES: usize = 32 << 10;
/// The most bytes that half a round prefetches. With more, the round would wait for memory.
const MAX_PREFETCHED_AT_ONCE: usize = 64 * LINE;

/// Stores the indices of the best keys of each segment by output offset, best first. No segment is longer
/// than [`MAX_LEN`].
///
/// Returns how many of them are valid. The keys that are missing have rank zero.
#[inline(always)]
pub(super) fn select<K: Key<Ordered: Pooled>>(
    batch: Batch<'_, K>,
    indices: &mut [PerSegment<u16>],
) -> PerSegment<u16> {
    K::Ordered::with_scratch(|scratch| {
        let memory = &mut scratch.trees;
        match batch.extremes.longest {
            ..=512 => dispatch(Tournament::<_, 16, 32> { batch, memory, indices }),
            513..=1024 => dispatch(Tournament::<_, 32, 32> { batch, memory, indices }),
            _ => dispatch(Tournament::<_, 64, 64> { batch, memory, indices }),
        }
    })
}

/// An upper bound of the scratch memory for ranks of type `R`.
pub(crate) const fn scratch_bytes<R>() -> usize {
    LEAF_BYTES + LANES * 64 * size_of::<R>() + LINE
}

/// The work of [`select`], with up to `ROOT` leaves of `LEAF` keys for each segment.
struct Tournament<'t, K: Key, const ROOT: usize, const LEAF: usize> {
    batch: Batch<'t, K>,
    memory: &'t mut Vec<K::Ordered>,
    indices: &'t mut [PerSegment<u16>],
}

impl<K: Key<Ordered: Pooled>, const ROOT: usize, const LEAF: usize> Vectorized
    for Tournament<'_, K, ROOT, LEAF>
{
    type Output = PerSegment<u16>;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> PerSegment<u16> {
        let Self { batch, memory, indices } = self;
        let pitch = batch.extremes.longest.div_ceil(LEAF).max(1);
        let trees = LEAF_BYTES / (pitch.next_power_of_two() * LEAF * size_of::<K>());
        let (mut found, rounds) = ([0; LANES], indices.len());
        for (part, segments) in batch.segments.chunks(trees).enumerate() {
            let lanes = part * trees..part * trees + segments.len();
            let mut forest = Forest::<_, ROOT, LEAF>::new(memory, segments.len(), pitch);
            for (tree, segment) in segments.iter().enumerate() {
                forest.build(simd, tree, batch.ranks(segment));
            }
            // Building has already prefetched `AHEAD_BYTES` beyond the last segment.
            let upcoming = batch.upcoming(segments).get(AHEAD_BYTES / size_of::<K>()..).unwrap_or_default();
            let bytes_per_step = (size_of_val(upcoming) / (2 * rounds).max(1)).min(MAX_PREFETCHED_AT_ONCE);
            let mut prefetcher = Prefetcher::new(upcoming, bytes_per_step);
            for (round, indices) in indices.iter_mut().enumerate() {
                let (indices, found) = (&mut indices[lanes.clone()], &mut found[lanes.clone()]);
                prefetcher.step();
                // With a constant rule, the loops compute the position for that rule only.
                match batch.ties {
                    Ties::First => forest.find_best(simd, Ties::First, indices, found),
                    Ties::Last => forest.find_best(simd, Ties::Last, indices, found),
                }
                prefetcher.step();
                if round + 1 < rounds {
                    forest.remove(simd, indices);
                }
            }
        }
        found
    }
}

/// The trees of up to [`LANES`] segments. Rank zero also stands for removed keys, and for padding.
struct Forest<'m, R, const ROOT: usize, const LEAF: usize> {
    roots: &'m mut [[R; ROOT]],
    leaves: &'m mut [[R; LEAF]],
    /// Leaves from one tree to the next.
    pitch: usize,
}

impl<'m, R: Lane, const ROOT: usize, const LEAF: usize> Forest<'m, R, ROOT, LEAF> {
    /// Places the trees in `memory`, from the start of a cache line on. They still have to be built.
    #[inline(always)]
    fn new(memory: &'m mut Vec<R>, trees: usize, pitch: usize) -> Self {
        let (leaves, roots) =
            aligned(memory, trees * (pitch * LEAF + ROOT)).split_at_mut(trees * pitch * LEAF);
        Self { roots: roots.as_chunks_mut().0, leaves: leaves.as_chunks_mut().0, pitch }
    }

    /// Builds the tree of a segment. Leaves beyond its end keep old ranks, but the root has zeros for them.
    #[inline(always)]
    fn build<K: Key<Ordered = R>>(&mut self, simd: impl Simd, tree: usize, ranks: Ranks<'_, K>) {
        let (root, leaves) = (&mut self.roots[tree], &mut self.leaves[tree * self.pitch..][..self.pitch]);
        let (len, whole) = (ranks.len(), ranks.len() / LEAF);
        *root = [R::ZERO; ROOT];
        // A partial leaf comes first, so that its unaligned stores have completed when it is loaded.
        if len % LEAF != 0 {
            leaves[whole] = [R::ZERO; LEAF];
            match len.checked_sub(LEAF) {
                Some(start) => {
                    leaves.as_flattened_mut()[start..][..LEAF].copy_from_slice(&ranks.block::<LEAF>(start))
                }
                None => (0..len).for_each(|index| leaves[0][index] = ranks.rank(index)),
            }
        }
        for (number, (leaf, largest)) in leaves[..whole].iter_mut().zip(&mut *root).enumerate() {
            ranks.prefetch_ahead(number * LEAF, LEAF);
            *leaf = ranks.block(number * LEAF);
            *largest = maximum(simd, leaf);
        }
        if len % LEAF != 0 {
            root[whole] = maximum(simd, &leaves[whole]);
        }
    }

    /// Stores the index of each tree's best key, and counts it in `found` if its rank is above zero.
    #[inline(always)]
    fn find_best(&self, simd: impl Simd, ties: Ties, indices: &mut [u16], found: &mut [u16]) {
        let mut best = [R::ZERO; LANES];
        for ((root, best), number) in self.roots.iter().zip(&mut best).zip(&mut *indices) {
            *best = maximum(simd, root);
            *number = position(simd, root, *best, ties) as u16;
        }
        for (tree, ((index, found), &best)) in indices.iter_mut().zip(found).zip(&best).enumerate() {
            // If the best rank is zero, the position may be in the root's padding.
            let number = usize::from(*index).min(self.pitch - 1);
            *index =
                (number * LEAF + position(simd, &self.leaves[tree * self.pitch + number], best, ties)) as u16;
            *found += u16::from(best != R::ZERO);
        }
    }

    /// Removes a key from each tree.
    #[inline(always)]
    fn remove(&mut self, simd: impl Simd, indices: &[u16]) {
        // A load of a vector waits until an earlier store to a part of it has completed. Two loops put other
        // work between them.
        for (tree, &index) in indices.iter().enumerate() {
            self.leaves.as_flattened_mut()[tree * self.pitch * LEAF + usize::from(index)] = R::ZERO;
        }
        for (tree, (root, &index)) in self.roots.iter_mut().zip(indices).enumerate() {
            let number = usize::from(index) / LEAF;
            // In an exhausted tree this may be a leaf with old ranks. Its zero in the root must stay.
            root[number] = root[number].min(maximum(simd, &self.leaves[tree * self.pitch + number]));
        }
    }
}

/// The preferred position of `rank` in a node; any position if it is not there. `N` is a power of two, at
/// most 64.
#[inline(always)]
fn position<S: Simd, R: Lane, const N: usize>(simd: S, node: &[R; N], rank: R, ties: Ties) -> usize {
    let equal = Predicate::Equal(rank).bitmask(simd, node);
    let position = match ties {
        Ties::First => equal.trailing_zeros(),
        Ties::Last => equal.bit_width().wrapping_sub(1),
    };
    position as usize % N
}
