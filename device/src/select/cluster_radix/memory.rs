//! The shared memory of a block. Its layout is the same in every block of the cluster, so that a block finds
//! its peers' arrays.

use super::tuning::RadixTuning;
use crate::arch::opaque;
use crate::arch::shared::{BASE_ALIGN, Shared};
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use cluster_topk_abi::arch::MAX_CLUSTER_WIDTH;
use cluster_topk_abi::layout::{FixedRegion, TileGeometry};

/// The words of the block's state, by their index. "The leader's" are used in the leader's memory, by all
/// blocks.
pub(super) mod state_word {
    /// The result of a pass, 64 bits: the leader's.
    pub(crate) const PASS_RESULT: u32 = 0;
    /// The output offset of this block's next key that is better than the k-th.
    pub(crate) const NEXT_BETTER_OFFSET: u32 = 2;
    /// The output offset of this block's next tie.
    pub(crate) const NEXT_TIE_OFFSET: u32 = 3;
    /// The number of this block's keys that are better than the k-th; not in the leader.
    pub(crate) const BLOCK_BETTER_COUNT: u32 = 4;
    /// The number of this block's keys in the bucket of the last pass; not in the leader.
    pub(crate) const BLOCK_TIE_COUNT: u32 = 5;
    /// The least ordered key that the pass over delegates has read, up to 64 bits: the leader's.
    pub(crate) const MIN_KEY: u32 = 6;
    /// The number of all blocks' items in the bucket of the last pass: the leader's.
    pub(crate) const MERGED_BUCKET_COUNT: u32 = 8;
    /// Three words for a bucket of this block's own histogram: its index, the items before it, and those in
    /// it.
    pub(crate) const LOCAL_BUCKET: u32 = 9;
    /// The output offset of this block's next key that is better than the interval, while these are written
    /// before the k-th is known. It shares the last word of [`LOCAL_BUCKET`]: a
    /// [sample](crate::agents::sample) uses only the first two, and the search for ties comes after the
    /// last use of this offset.
    pub(crate) const NEXT_EARLY_OFFSET: u32 = 11;
    /// The number of this block's candidates, also of those that the buffer had no room for.
    pub(crate) const CANDIDATE_COUNT: u32 = 12;
    /// The number of keys that this block has sent to be ranked, or of its ties that it ranks alone.
    pub(crate) const SENT_COUNT: u32 = 13;
    /// A bit for each stage of the ring: the parity of the phase in which its last copy completes.
    pub(crate) const STAGE_PHASES: u32 = 14;
    /// The stage that the next pass over the ring begins with, and its direction.
    pub(crate) const RING_POSITION: u32 = 15;
    /// The least ordered key that each block has read in the pass over delegates, up to 64 bits each: the
    /// leader's. Later steps use the same words for other arrays.
    pub(crate) const BLOCK_MIN_KEYS: u32 = 16;
    /// The segment, in words of 64 bits.
    pub(crate) const SEGMENT: u32 = BLOCK_MIN_KEYS + 2 * cluster_topk_abi::arch::MAX_CLUSTER_WIDTH;
}

/// The arrays of a block.
#[derive(Clone, Copy, Debug)]
pub(super) struct RadixSharedMemory<K, T> {
    /// The block's state, by [`state_word`].
    pub(super) state: Shared<u32>,
    /// A count for each bucket, and one for the discard bin.
    pub(super) histogram: Shared<u32>,
    /// Two words per warp: the scratch of scans, or an ordered key of each warp.
    pub(super) scan_scratch: Shared<u32>,
    /// The candidate buffer: indices.
    pub(super) candidate_indices: Shared<u32>,
    /// The candidate buffer: keys.
    pub(super) candidate_keys: Shared<K>,
    /// Barriers of bulk copies: one for each batch of chunks that stay, or two for each stage of the ring.
    pub(super) barriers: Shared<u64>,
    /// The keys before the first chunk and after the last, each loaded by one thread.
    pub(super) edge_keys: Shared<K>,
    /// The keys of all stages, one after the other.
    pub(super) staged_keys: Shared<K>,
    tuning: core::marker::PhantomData<T>,
}

impl<K: Key, T: RadixTuning> RadixSharedMemory<K, T> {
    pub(super) const GEOMETRY: TileGeometry = TileGeometry::of(&T::POLICY, K::WIDTH, 0);
    const FIXED_REGION: FixedRegion = FixedRegion::of(&T::POLICY, K::WIDTH, 0);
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
    const STAGES_OFFSET: u32 = Self::GEOMETRY.stages_base(0) as u32;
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
        let barriers =
            Shared::carve(const { Self::FIXED_REGION.barriers }, const { 2 * T::POLICY.pipeline_stages });
        // SAFETY: the two edges lie side by side.
        let edge_keys = unsafe {
            Shared::carve(
                const { Self::FIXED_REGION.head_edge },
                const { 2 * Self::GEOMETRY.line_keys() as u32 },
            )
        };
        let candidate_keys =
            Shared::carve(const { Self::FIXED_REGION.candidate_keys }, T::POLICY.list_capacity);
        // SAFETY: the stages lie behind the fixed region.
        let staged_keys =
            unsafe { Shared::carve(const { Self::STAGES_OFFSET }, stages.wrapping_mul(Self::CHUNK_KEYS)) };
        Self {
            state: part(const { Self::FIXED_REGION.state }, FixedRegion::STATE_BYTES / 4),
            histogram: part(
                const { Self::FIXED_REGION.histogram },
                const { Self::BUCKETS + FixedRegion::DISCARD_BINS },
            ),
            scan_scratch: part(const { Self::FIXED_REGION.scan }, const { Self::THREADS / 32 * 2 }),
            candidate_indices: part(const { Self::FIXED_REGION.candidate_indices }, T::POLICY.list_capacity),
            candidate_keys,
            barriers,
            edge_keys,
            staged_keys,
            tuning: core::marker::PhantomData,
        }
    }

    /// The same memory, with a number of stages that is [`opaque`] to the compiler.
    #[inline(always)]
    pub(super) fn opaque(self) -> Self {
        Self { staged_keys: self.staged_keys.slice(0, opaque(self.staged_keys.len())), ..self }
    }

    /// Where the stages end, in bytes; a multiple of 16, since chunks are.
    #[inline(always)]
    pub(super) fn stages_end_offset(&self) -> u32 {
        const { Self::STAGES_OFFSET }.wrapping_add(self.staged_keys.len().wrapping_mul(K::BYTES))
    }

    /// The result of a pass: the leader's.
    #[inline(always)]
    pub(super) fn pass_result(&self) -> Shared<u64> {
        self.state.slice(state_word::PASS_RESULT, 2).cast()
    }

    /// What is known of the segment.
    #[inline(always)]
    pub(super) fn segment_words(&self) -> Shared<u64> {
        self.state.slice(state_word::SEGMENT, const { 2 * Segment::<u32>::SHARED_WORDS }).cast()
    }

    /// The least ordered key that the pass over delegates has read: the leader's.
    #[inline(always)]
    pub(super) fn min_key(&self) -> Shared<K::Ordered> {
        self.state.slice(state_word::MIN_KEY, 2).cast()
    }

    /// The least ordered key that each warp has read, in the scratch of scans.
    #[inline(always)]
    pub(super) fn warp_min_keys(&self) -> Shared<K::Ordered> {
        self.scan_scratch.cast()
    }

    /// The least ordered key that each block has read: the leader's.
    #[inline(always)]
    pub(super) fn block_min_keys(&self) -> Shared<K::Ordered> {
        self.state.slice(state_word::BLOCK_MIN_KEYS, 2 * MAX_CLUSTER_WIDTH).cast()
    }

    /// The number of keys that each block has sent to be ranked, in the first half of
    /// [`Self::block_min_keys`].
    #[inline(always)]
    pub(super) fn sent_counts(&self) -> Shared<u32> {
        self.state.slice(state_word::BLOCK_MIN_KEYS, MAX_CLUSTER_WIDTH)
    }

    /// The ordered key below which keys have been written before the k-th was known. This and the next two
    /// lie in the second half of [`Self::block_min_keys`].
    #[inline(always)]
    pub(super) fn early_write_limit(&self) -> Shared<K::Ordered> {
        self.state.slice(state_word::BLOCK_MIN_KEYS + MAX_CLUSTER_WIDTH, 2).cast()
    }

    /// The number of keys of all blocks that have been written before the k-th was known.
    #[inline(always)]
    pub(super) fn early_write_count(&self) -> Shared<u32> {
        self.state.slice(state_word::BLOCK_MIN_KEYS + MAX_CLUSTER_WIDTH + 2, 1)
    }

    /// The least and the greatest value of the interval that the leader has estimated from a sample.
    #[inline(always)]
    pub(super) fn estimated_interval(&self) -> Shared<K::Ordered> {
        self.state.slice(state_word::BLOCK_MIN_KEYS + MAX_CLUSTER_WIDTH + 4, 4).cast()
    }
}
