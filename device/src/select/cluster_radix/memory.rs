//! The shared memory of a block. The layout is the same in every block of the cluster, so a block can address
//! the arrays of the other blocks.

use super::tuning::RadixTuning;
use crate::arch::opaque;
use crate::arch::shared::{BASE_ALIGN, Shared};
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use cluster_topk_abi::arch::MAX_CLUSTER_WIDTH;
use cluster_topk_abi::layout::{FixedRegion, TileGeometry};

/// Indices into [`RadixSharedMemory::state`], an array of 32-bit words.
///
/// In these names, a *better* key is better than the bucket that holds the k-th key, and a *tie* is any key
/// in that bucket, even if it does not equal the k-th key.
pub(super) mod state_word {
    /// The packed result of the latest radix pass (two words). Only the leader's copy is used.
    pub(crate) const PASS_RESULT: u32 = 0;
    /// The output offset for this block's next key that is better than the k-th key's bucket.
    pub(crate) const NEXT_BETTER_OFFSET: u32 = 2;
    /// The output offset for this block's next selected key in the k-th key's bucket.
    pub(crate) const NEXT_TIE_OFFSET: u32 = 3;
    /// The number of this block's keys that are better than the k-th key's bucket, and have not been written
    /// [early](NEXT_EARLY_OFFSET). The leader leaves this word at 0. It cannot read its own count from its
    /// histogram, which holds the sums of all blocks.
    pub(crate) const BLOCK_BETTER_COUNT: u32 = 4;
    /// The number of this block's keys in the k-th key's bucket. The leader leaves this word at 0. It cannot
    /// read its own count from its histogram, which holds the sums of all blocks.
    pub(crate) const BLOCK_TIE_COUNT: u32 = 5;
    /// The smallest key that any block read while it counted the delegates (up to two words). Only the
    /// leader's copy is used.
    pub(crate) const MIN_KEY: u32 = 6;
    /// The number of keys or delegates, over all blocks, in the bucket that the latest pass found. Only the
    /// leader's copy is used.
    pub(crate) const MERGED_BUCKET_COUNT: u32 = 8;
    /// Three words that describe a bucket of this block's own histogram: its index, the number of keys before
    /// it, and the number of keys in it. The [key sample](super::super::sample) instead stores two bucket
    /// indices here.
    pub(crate) const LOCAL_BUCKET: u32 = 9;
    /// The output offset for this block's next *early* key. The search for large k writes these keys, which
    /// are better than its current interval, before it knows the k-th key.
    ///
    /// This word is also the third word of [`LOCAL_BUCKET`]. The two uses do not conflict, because the key
    /// sample needs only the first two words, and the search for the
    /// [tie cutoff](super::super::tie_cutoff) starts after the early keys have been written.
    pub(crate) const NEXT_EARLY_OFFSET: u32 = 11;
    /// The number of this block's candidates, including any that did not fit in the candidate buffer.
    pub(crate) const CANDIDATE_COUNT: u32 = 12;
    /// The number of keys that this block has sent to be [ranked](super::super::ranking). If the block
    /// instead compares its own few keys that equal the k-th key with each other, this word counts those
    /// keys.
    pub(crate) const SENT_COUNT: u32 = 13;
    /// One bit for each stage of the [ring](super::super::ring): the parity of the mbarrier phase in which
    /// the stage's latest copy completes.
    pub(crate) const STAGE_PHASES: u32 = 14;
    /// The stage at which the next sweep over the ring starts, with the sweep's direction in the highest bit.
    pub(crate) const RING_POSITION: u32 = 15;
    /// For each block, the smallest key that it read while it counted the delegates (up to two words each).
    /// Only the leader's copy is used for these minima. Later steps reuse the words for other values, such as
    /// `sent_counts` and `early_write_limit`.
    pub(crate) const BLOCK_MIN_KEYS: u32 = 16;
    /// The fields of the segment that are kept in shared memory to save registers, as 64-bit words.
    pub(crate) const SEGMENT: u32 = BLOCK_MIN_KEYS + 2 * cluster_topk_abi::arch::MAX_CLUSTER_WIDTH;
}

/// Handles to the arrays in a block's shared memory.
#[derive(Clone, Copy, Debug)]
pub(super) struct RadixSharedMemory<K, T> {
    /// Counters and other small values, indexed by the constants in [`state_word`].
    pub(super) state: Shared<u32>,
    /// One count for each bucket, followed by the *discard bucket*, which counts the keys that a pass
    /// ignores. At the end of the search, the array also holds the keys or indices that are compared with
    /// each other.
    pub(super) histogram: Shared<u32>,
    /// Two words per warp. They are scratch space for block scans, and also hold [`Self::warp_min_keys`].
    pub(super) scan_scratch: Shared<u32>,
    /// The indices in the candidate buffer.
    pub(super) candidate_indices: Shared<u32>,
    /// The keys in the candidate buffer.
    pub(super) candidate_keys: Shared<K>,
    /// The mbarriers for the bulk copies: one per [batch](super::load::LoadBatches) of resident chunks, or
    /// two per stage of the ring.
    pub(super) barriers: Shared<u64>,
    /// The unaligned keys before the segment's first chunk and after its last chunk. Slot `t` holds the key
    /// that thread `t` has loaded.
    pub(super) edge_keys: Shared<K>,
    /// The keys of all stages, in one contiguous array. A *stage* is a buffer for one *chunk*, which is the
    /// keys of one bulk copy.
    pub(super) staged_keys: Shared<K>,
    tuning: core::marker::PhantomData<T>,
}

impl<K: Key, T: RadixTuning> RadixSharedMemory<K, T> {
    /// The sizes of the chunks and stages. The argument 0 asks for no additional bytes of scratch memory.
    pub(super) const GEOMETRY: TileGeometry = TileGeometry::of(&T::POLICY, K::WIDTH, 0);
    /// The layout of the *fixed region*, which consists of all arrays that precede the stages. The argument 0
    /// asks for no additional bytes of scratch memory.
    const FIXED_REGION: FixedRegion = FixedRegion::of(&T::POLICY, K::WIDTH, 0);
    /// The number of threads per block.
    pub(super) const THREADS: u32 = T::POLICY.threads_per_block;
    /// The number of buckets in a histogram. It is a power of two, and at most four times the number of
    /// threads.
    pub(super) const BUCKETS: u32 = {
        let bits =
            if T::POLICY.bits_per_pass < K::WIDTH.bits() { T::POLICY.bits_per_pass } else { K::WIDTH.bits() };
        let buckets = 1 << bits;
        assert!(buckets >= 4 && buckets <= 4 * Self::THREADS);
        // The next two assertions are unrelated to the buckets. They are here because every kernel evaluates
        // this constant. Each thread loads at most one of the unaligned keys at the ends of the segment. Each
        // end has fewer than `line_keys` of them, where `line_keys` is the number of keys between two aligned
        // addresses.
        assert!(2 * (Self::GEOMETRY.line_keys() as u32 - 1) <= Self::THREADS);
        assert!(T::POLICY.load_align_bytes <= BASE_ALIGN);
        buckets
    };
    /// The byte offset of the first stage. It is computed as if shared memory started at address 0. That is
    /// valid for any start, because the stages need no stricter alignment than the start of shared memory
    /// has.
    const STAGES_OFFSET: u32 = Self::GEOMETRY.stages_base(0) as u32;
    /// The number of keys in a full chunk, which is also the capacity of a stage.
    pub(super) const CHUNK_KEYS: u32 = Self::GEOMETRY.chunk_keys() as u32;

    /// Divides the dynamic shared memory of a launch with `stages` stages into the arrays.
    ///
    /// # Safety
    ///
    /// The launch must provide the bytes that [`Self::GEOMETRY`] requires for `stages` stages. Each array
    /// must be used only as its documentation describes, and other blocks may access it only after a cluster
    /// barrier.
    #[inline(always)]
    pub(super) unsafe fn carve(stages: u32) -> Self {
        // SAFETY: the arrays of a `FixedRegion` do not overlap.
        let carve_words = |offset, len| unsafe { Shared::<u32>::carve(offset, len) };
        let barriers =
            Shared::carve(const { Self::FIXED_REGION.barriers }, const { 2 * T::POLICY.pipeline_stages });
        // SAFETY: the arrays for the edge keys at the two ends of the segment are adjacent, so one handle can
        // cover both.
        let edge_keys = unsafe {
            Shared::carve(
                const { Self::FIXED_REGION.head_edge },
                const { 2 * Self::GEOMETRY.line_keys() as u32 },
            )
        };
        let candidate_keys =
            Shared::carve(const { Self::FIXED_REGION.candidate_keys }, T::POLICY.list_capacity);
        // SAFETY: the stages start after the fixed region.
        let staged_keys =
            unsafe { Shared::carve(const { Self::STAGES_OFFSET }, stages.wrapping_mul(Self::CHUNK_KEYS)) };
        Self {
            state: carve_words(const { Self::FIXED_REGION.state }, FixedRegion::STATE_BYTES / 4),
            histogram: carve_words(
                const { Self::FIXED_REGION.histogram },
                // `DISCARD_BINS` is 1, for the discard bucket.
                const { Self::BUCKETS + FixedRegion::DISCARD_BINS },
            ),
            scan_scratch: carve_words(const { Self::FIXED_REGION.scan }, const { Self::THREADS / 32 * 2 }),
            candidate_indices: carve_words(
                const { Self::FIXED_REGION.candidate_indices },
                T::POLICY.list_capacity,
            ),
            candidate_keys,
            barriers,
            edge_keys,
            staged_keys,
            tuning: core::marker::PhantomData,
        }
    }

    /// Returns a copy of these handles in which [`opaque`] hides the number of stages from the compiler, so
    /// that it cannot hoist values that depend on that number out of a loop.
    #[inline(always)]
    pub(super) fn opaque(self) -> Self {
        Self { staged_keys: self.staged_keys.slice(0, opaque(self.staged_keys.len())), ..self }
    }

    /// Returns the byte offset of the end of the stages. Like the size of a chunk, it is a multiple of 16.
    #[inline(always)]
    pub(super) fn stages_end_offset(&self) -> u32 {
        const { Self::STAGES_OFFSET }.wrapping_add(self.staged_keys.len().wrapping_mul(K::BYTES))
    }

    /// The packed result of the latest radix pass. Only the leader's copy is used.
    #[inline(always)]
    pub(super) fn pass_result(&self) -> Shared<u64> {
        self.state.slice(state_word::PASS_RESULT, 2).cast()
    }

    /// The words that [`Segment::store_to_shared`] writes.
    #[inline(always)]
    pub(super) fn segment_words(&self) -> Shared<u64> {
        self.state.slice(state_word::SEGMENT, const { 2 * Segment::<u32>::SHARED_WORDS }).cast()
    }

    /// The smallest key that any block read while it counted the delegates, as a value in the
    /// [total order](crate::primitives::ordered_key::KeyOrder::total_order). Only the leader's copy is used.
    #[inline(always)]
    pub(super) fn min_key(&self) -> Shared<K::Ordered> {
        self.state.slice(state_word::MIN_KEY, 2).cast()
    }

    /// For each warp, the smallest key that it read while it counted the delegates. This array aliases
    /// [`Self::scan_scratch`].
    #[inline(always)]
    pub(super) fn warp_min_keys(&self) -> Shared<K::Ordered> {
        self.scan_scratch.cast()
    }

    /// For each block, the smallest key that it read while it counted the delegates. Only the leader's copy
    /// is used.
    #[inline(always)]
    pub(super) fn block_min_keys(&self) -> Shared<K::Ordered> {
        self.state.slice(state_word::BLOCK_MIN_KEYS, 2 * MAX_CLUSTER_WIDTH).cast()
    }

    /// For each block, the number of keys that it has sent to be [ranked](super::ranking). This array aliases
    /// the first half of [`Self::block_min_keys`].
    #[inline(always)]
    pub(super) fn sent_counts(&self) -> Shared<u32> {
        self.state.slice(state_word::BLOCK_MIN_KEYS, MAX_CLUSTER_WIDTH)
    }

    /// An ordered key that tells which items the search for large k has written *early*, before the k-th key
    /// was known: all items whose ordered key is below this limit. The limit is stored in the second half of
    /// [`Self::block_min_keys`].
    #[inline(always)]
    pub(super) fn early_write_limit(&self) -> Shared<K::Ordered> {
        self.state.slice(state_word::BLOCK_MIN_KEYS + MAX_CLUSTER_WIDTH, 2).cast()
    }

    /// In the search for large k, the number of keys that all blocks together have written early, before the
    /// k-th key was known. The count is stored in the second half of [`Self::block_min_keys`].
    #[inline(always)]
    pub(super) fn early_write_count(&self) -> Shared<u32> {
        self.state.slice(state_word::BLOCK_MIN_KEYS + MAX_CLUSTER_WIDTH + 2, 1)
    }

    /// In the search for large k, the minimum and the maximum of the interval that was estimated from the key
    /// sample. Other blocks read the leader's copy. It is stored in the second half of
    /// [`Self::block_min_keys`].
    #[inline(always)]
    pub(super) fn estimated_interval(&self) -> Shared<K::Ordered> {
        self.state.slice(state_word::BLOCK_MIN_KEYS + MAX_CLUSTER_WIDTH + 4, 4).cast()
    }
}
