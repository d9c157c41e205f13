//! The shared memory of a block. Its layout is the same in every block of the cluster, so that a block finds
//! its peers' arrays.

use super::tuning::Tuning;
use crate::arch::opaque;
use crate::arch::shared::{BASE_ALIGN, Shared};
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use cluster_topk_abi::arch::MAX_CLUSTER_WIDTH;
use cluster_topk_abi::layout::{FixedRegion, TileGeometry};

/// The words of the block's state, by their index. "The leader's" are used in the leader's memory, by all
/// blocks.
pub(super) mod word {
    /// The result of a pass, 64 bits: the leader's.
    pub(crate) const RESULT: u32 = 0;
    /// The output offset of this block's next key that is better than the k-th.
    pub(crate) const NEXT_BETTER: u32 = 2;
    /// The output offset of this block's next tie.
    pub(crate) const NEXT_TIE: u32 = 3;
    /// The number of this block's keys that are better than the k-th; not in the leader.
    pub(crate) const OWN_BETTER: u32 = 4;
    /// The number of this block's keys in the bucket of the last pass; not in the leader.
    pub(crate) const OWN_TIES: u32 = 5;
    /// The least ordered key that the pass over delegates has read, up to 64 bits: the leader's.
    pub(crate) const LEAST: u32 = 6;
    /// The number of all blocks' items in the bucket of the last pass: the leader's.
    pub(crate) const IN_BUCKET: u32 = 8;
    /// Three words for a bucket of this block's own histogram: its index, the items before it, and those in
    /// it.
    pub(crate) const OWN_BUCKET: u32 = 9;
    /// The output offset of this block's next key that is better than the interval, while these are written
    /// before the k-th is known. It shares the last word of [`OWN_BUCKET`]: a
    /// [sample](crate::agents::sample) uses only the first two, and the search for ties comes after the
    /// last use of this offset.
    pub(crate) const NEXT_EARLY: u32 = 11;
    /// The number of this block's candidates, also of those that the buffer had no room for.
    pub(crate) const CANDIDATES: u32 = 12;
    /// The number of keys that this block has sent to be ranked, or of its ties that it ranks alone.
    pub(crate) const SENT: u32 = 13;
    /// A bit for each stage of the ring: the parity of the phase in which its last copy completes.
    pub(crate) const STAGE_PHASES: u32 = 14;
    /// The stage that the next pass over the ring begins with, and its direction.
    pub(crate) const RING: u32 = 15;
    /// The least ordered key that each block has read in the pass over delegates, up to 64 bits each: the
    /// leader's. Later steps use the same words for other arrays.
    pub(crate) const LEAST_OF_RANKS: u32 = 16;
    /// The segment, in words of 64 bits.
    pub(crate) const SEGMENT: u32 = LEAST_OF_RANKS + 2 * cluster_topk_abi::arch::MAX_CLUSTER_WIDTH;
}

/// The arrays of a block.
#[derive(Clone, Copy, Debug)]
pub(super) struct Memory<K, T> {
    /// The block's state, by [`word`].
    pub(super) state: Shared<u32>,
    /// A count for each bucket, and one for the discard bin.
    pub(super) histogram: Shared<u32>,
    /// Two words per warp: the scratch of scans, or an ordered key of each warp.
    pub(super) scan: Shared<u32>,
    /// The candidate buffer: indices.
    pub(super) candidate_indices: Shared<u32>,
    /// The candidate buffer: keys.
    pub(super) candidate_keys: Shared<K>,
    /// Barriers of bulk copies: one for each batch of chunks that stay, or two for each stage of the ring.
    pub(super) barriers: Shared<u64>,
    /// The keys before the first chunk and after the last, each loaded by one thread.
    pub(super) edges: Shared<K>,
    /// The keys of all stages, one after the other.
    pub(super) staged: Shared<K>,
    tuning: core::marker::PhantomData<T>,
}

impl<K: Key, T: Tuning> Memory<K, T> {
    pub(super) const GEOMETRY: TileGeometry = TileGeometry::of(&T::POLICY, K::WIDTH, 0);
    const FIXED: FixedRegion = FixedRegion::of(&T::POLICY, K::WIDTH, 0);
    /// Threads of a block.
    pub(super) const THREADS: u32 = T::POLICY.threads_per_block;
    /// Buckets of a histogram: a power of two, at most four per thread.
    pub(super) const BUCKETS: u32 = {
        let bits =
            if T::POLICY.bits_per_pass < K::WIDTH.bits() { T::POLICY.bits_per_pass } else { K::WIDTH.bits() };
        let buckets = 1 << bits;
        assert!(buckets >= 4 && buckets <= 4 * Self::THREADS);
        // Each thread loads at most one of the edge keys.
        assert!(2 * (Self::GEOMETRY.line_keys() as u32 - 1) <= Self::THREADS);
        assert!(T::POLICY.load_align_bytes <= BASE_ALIGN);
        buckets
    };
    /// Where the first stage starts, in bytes. It needs no more alignment than shared memory has.
    const STAGES: u32 = Self::GEOMETRY.stages_base(0) as u32;
    /// Keys of a chunk, which fills a stage.
    pub(super) const CHUNK_KEYS: u32 = Self::GEOMETRY.chunk_keys() as u32;

    /// The memory of a launch with `stages` stages.
    ///
    /// # Safety
    ///
    /// The launch provides the geometry's bytes for that many stages; the block's threads, and after a
    /// cluster barrier those of its peers, use them as the documentation of each array says.
    #[inline(always)]
    pub(super) unsafe fn carve(stages: u32) -> Self {
        // SAFETY: `FixedRegion` keeps the parts apart.
        let part = |offset, len| unsafe { Shared::<u32>::carve(offset, len) };
        let barriers = Shared::carve(const { Self::FIXED.barriers }, const { 2 * T::POLICY.pipeline_stages });
        // SAFETY: the two edges lie side by side.
        let edges = unsafe {
            Shared::carve(const { Self::FIXED.head_edge }, const { 2 * Self::GEOMETRY.line_keys() as u32 })
        };
        let candidate_keys = Shared::carve(const { Self::FIXED.candidate_keys }, T::POLICY.list_capacity);
        // SAFETY: the stages lie behind the fixed region.
        let staged = unsafe { Shared::carve(const { Self::STAGES }, stages.wrapping_mul(Self::CHUNK_KEYS)) };
        Self {
            state: part(const { Self::FIXED.state }, FixedRegion::STATE_BYTES / 4),
            histogram: part(
                const { Self::FIXED.histogram },
                const { Self::BUCKETS + FixedRegion::DISCARD_BINS },
            ),
            scan: part(const { Self::FIXED.scan }, const { Self::THREADS / 32 * 2 }),
            candidate_indices: part(const { Self::FIXED.candidate_indices }, T::POLICY.list_capacity),
            candidate_keys,
            barriers,
            edges,
            staged,
            tuning: core::marker::PhantomData,
        }
    }

    /// The same memory, with a number of stages that is [`opaque`] to the compiler.
    #[inline(always)]
    pub(super) fn opaque(self) -> Self {
        Self { staged: self.staged.slice(0, opaque(self.staged.len())), ..self }
    }

    /// Where the stages end, in bytes; a multiple of 16, since chunks are.
    #[inline(always)]
    pub(super) fn end_of_stages(&self) -> u32 {
        const { Self::STAGES }.wrapping_add(self.staged.len().wrapping_mul(K::BYTES))
    }

    /// The result of a pass: the leader's.
    #[inline(always)]
    pub(super) fn result(&self) -> Shared<u64> {
        self.state.slice(word::RESULT, 2).cast()
    }

    /// What is known of the segment.
    #[inline(always)]
    pub(super) fn segment(&self) -> Shared<u64> {
        self.state.slice(word::SEGMENT, const { 2 * Segment::<u32>::WORDS }).cast()
    }

    /// The least ordered key that the pass over delegates has read: the leader's.
    #[inline(always)]
    pub(super) fn least(&self) -> Shared<K::Ordered> {
        self.state.slice(word::LEAST, 2).cast()
    }

    /// The least ordered key that each warp has read, in the scratch of scans.
    #[inline(always)]
    pub(super) fn least_of_warps(&self) -> Shared<K::Ordered> {
        self.scan.cast()
    }

    /// The least ordered key that each block has read: the leader's.
    #[inline(always)]
    pub(super) fn least_of_ranks(&self) -> Shared<K::Ordered> {
        self.state.slice(word::LEAST_OF_RANKS, 2 * MAX_CLUSTER_WIDTH).cast()
    }

    /// The number of keys that each block has sent to be ranked, in the first half of
    /// [`Self::least_of_ranks`].
    #[inline(always)]
    pub(super) fn sent_by_rank(&self) -> Shared<u32> {
        self.state.slice(word::LEAST_OF_RANKS, MAX_CLUSTER_WIDTH)
    }

    /// The ordered key below which keys have been written before the k-th was known. This and the next two
    /// lie in the second half of [`Self::least_of_ranks`].
    #[inline(always)]
    pub(super) fn written_below(&self) -> Shared<K::Ordered> {
        self.state.slice(word::LEAST_OF_RANKS + MAX_CLUSTER_WIDTH, 2).cast()
    }

    /// The number of keys of all blocks that have been written before the k-th was known.
    #[inline(always)]
    pub(super) fn written_early(&self) -> Shared<u32> {
        self.state.slice(word::LEAST_OF_RANKS + MAX_CLUSTER_WIDTH + 2, 1)
    }

    /// The least and the greatest value of the interval that the leader has estimated from a sample.
    #[inline(always)]
    pub(super) fn estimate(&self) -> Shared<K::Ordered> {
        self.state.slice(word::LEAST_OF_RANKS + MAX_CLUSTER_WIDTH + 4, 4).cast()
    }
}
