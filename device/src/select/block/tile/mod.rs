//! [`BlockTile`], which holds a segment's keys in the registers of a thread block, and the regions of shared
//! memory that it uses. The submodules `bound`, `search` and `scatter` implement the steps of the
//! [block algorithm](crate::select::block) on a tile.
//!
//! The *staging area* is the region of shared memory to which each thread copies its keys that pass the
//! bound, because registers cannot be indexed at run time. See [`StagedKeys`].

mod bound;
mod scatter;
mod search;

pub(in crate::select) use bound::BlockBound;
pub(in crate::select) use scatter::PartitionedItems;

use super::pass::{BUCKETS, BlockRadixPass};
use super::write_best::BoundaryBucket;
use crate::arch::begin_stage;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::primitives::extremes::extremes_scratch_len;
use crate::primitives::find_bucket_scratch_words;
use crate::primitives::item_set::ItemSet;
use crate::primitives::ordered_key::OrderedKey;
use crate::stages::candidates::{
    CandidateBuffer, MAX_CANDIDATES, MAX_FEW_CANDIDATES, MAX_WARP_K, StagedKeys,
};
use cluster_topk_abi::policy::{BlockMemory, SelectMemory};

/// One thread's portion of a segment that a block holds in registers. The thread's keys are numbered as its
/// *items*: item `i` of thread `t` is key `THREADS × i + t` of the segment.
///
/// Each thread divides its `ITEMS` keys into `GROUPS` groups: item `i` belongs to group `i % GROUPS`. The
/// best key of a group is its *delegate*.
///
/// `HAS_WHOLE_SM` is for a block that has all the shared memory of an SM to itself, and so can stage all of
/// its keys. It is false in every kernel, so the branches for `true` are unused.
pub(in crate::select) struct BlockTile<
    W,
    const ITEMS: usize,
    const GROUPS: usize,
    const THREADS: u32,
    const HAS_WHOLE_SM: bool = false,
> {
    /// This thread's ordered keys, padded with the worst possible key past the end of the segment.
    pub(in crate::select) ordered_keys: [W; ITEMS],
    /// The number of keys in the segment.
    pub(in crate::select) len: u32,
    /// The number of keys from this thread's first key to the end of the segment.
    pub(in crate::select) remaining_keys: u32,
}

impl<W: OrderedKey, const ITEMS: usize, const GROUPS: usize, const THREADS: u32, const HAS_WHOLE_SM: bool>
    BlockTile<W, ITEMS, GROUPS, THREADS, HAS_WHOLE_SM>
{
    const fn memory_layout() -> BlockMemory {
        assert!(BlockMemory::scratch_words(THREADS) >= find_bucket_scratch_words(THREADS));
        if HAS_WHOLE_SM {
            BlockMemory::for_whole_sm(W::BYTES, THREADS, ITEMS as u32)
        } else {
            BlockMemory::new(W::BYTES, THREADS, ITEMS as u32)
        }
    }

    /// The number of extra buckets after the histogram, in which [`BlockRadixPass::count_key_branchless`]
    /// counts the keys that it discards: one per lane. These buckets borrow the start of the staging area
    /// before any key is staged, so a block without a staging area has none.
    const DISCARD_BUCKETS: u32 = if Self::memory_layout().staged_keys_per_thread > 0 { WARP_SIZE } else { 0 };

    /// Returns the shared memory for a radix pass over the tile.
    #[inline(always)]
    fn radix_pass() -> BlockRadixPass<THREADS> {
        Self::radix_pass_at(const { Self::memory_layout().histogram })
    }

    /// Returns the shared memory for a radix pass whose histogram is at byte `histogram_offset`.
    #[inline(always)]
    fn radix_pass_at(histogram_offset: u32) -> BlockRadixPass<THREADS> {
        let memory = const { Self::memory_layout() };
        // SAFETY: the launch provides the block's `BlockMemory`, and both callers pass an offset in it that
        // has space for the histogram and the discard buckets.
        let histogram = unsafe { Shared::<u32>::carve(histogram_offset, BUCKETS + Self::DISCARD_BUCKETS) };
        // SAFETY: the launch provides the scratch memory, whose size `memory_layout` checks.
        let scratch = unsafe { Shared::<u32>::carve(memory.scratch, find_bucket_scratch_words(THREADS)) };
        BlockRadixPass { histogram, scratch }
    }

    /// Copies this thread's keys that pass `bound` to the staging area in shared memory. Returns `None`, in
    /// all threads, if the kernel has no staging area, if the keys are not expected to fit in it, or if the
    /// padding past the end of the segment could pass the bound. `min_padding` is the smallest ordered key
    /// that the padding can have.
    #[inline(always)]
    pub(in crate::select) fn stage_candidates(
        &self,
        bound: &BlockBound<W>,
        min_padding: W,
    ) -> Option<StagedKeys<W, ITEMS, THREADS>> {
        // This labels a step of the kernel for profiling. It is unrelated to the gather algorithm.
        begin_stage!("gather");
        let memory = const { Self::memory_layout() };
        if const { Self::memory_layout().staged_keys_per_thread == 0 }
            || bound.interval.max >= min_padding
            || bound.delegate_count > memory.max_delegates_for_staging()
        {
            return None;
        }
        // SAFETY: the launch provides the staging area. It starts at the offset of the selected indices,
        // which are stored only after the last use of the staged keys.
        let staging_area =
            unsafe { Shared::carve(memory.selected_indices, memory.staged_keys_per_thread * THREADS) };
        Some(StagedKeys::new(
            &self.ordered_keys,
            bound.interval.max,
            staging_area,
            memory.staged_keys_per_thread,
            thread::index(),
        ))
    }

    /// Returns the largest k for which a single warp selects from the candidates. `block_can_select` says
    /// whether the whole block could select from them instead, which is faster for large k.
    pub(in crate::select) const fn max_k_for_warp(block_can_select: bool) -> u32 {
        // Measured on 8,192 segments of 16,384 keys, with 64 keys per thread: k = 128 takes 203 µs if one
        // warp selects, but k = 130 takes only 170 µs if the whole block selects. So with that many keys per
        // thread, the block should take over before k reaches `MAX_WARP_K`, which is 128. These times do not
        // show where the two break even; the limit is set to half of `MAX_WARP_K`. No kernel currently has 64
        // keys per thread, so they all use `MAX_WARP_K`.
        if ITEMS >= 64 && block_can_select { 64 } else { MAX_WARP_K }
    }

    /// The maximum number of candidates that a single warp selects from. The limit is lower if a thread has
    /// fewer than 32 keys, and the block has more than 8 times as many threads as a thread has keys. That
    /// applies to the kernels for calls with few segments, and to the kernel with the smallest tile. In those
    /// kernels, the whole block finishes its radix passes sooner than one warp could select from many
    /// candidates.
    const MAX_WARP_CANDIDATES: u32 =
        if ITEMS >= 32 || ITEMS as u32 * 8 >= THREADS { MAX_CANDIDATES } else { MAX_FEW_CANDIDATES };

    /// The maximum number of candidates that the whole block selects from. The candidate buffer overlays the
    /// block's usual histogram, so selecting from it needs a second histogram, in the staging area.
    ///
    /// The value is 0, which disables this path, if the staging area is too small for the second histogram
    /// (`has_space`), or if `ITEMS` is below a minimum that depends on the key width. No kernel currently
    /// reaches the minimum for 64-bit keys. The minimums exclude both the kernels for short segments and the
    /// kernels that would spill registers.
    pub(in crate::select) const MAX_BLOCK_CANDIDATES: u32 = {
        let memory = Self::memory_layout();
        // The staging area must hold the second histogram, followed by either a `BoundaryBucket` or the list
        // for sorting the candidates. `memory.bytes(0)` is the end of the staging area. `BUCKETS / 2` is the
        // larger of the two capacities below, `BUCKETS * 4 / 8`. `list_bytes(0)` is the size of the shortest
        // list, which still has `MAX_RANKED_CANDIDATES` spare entries.
        let has_space = memory.candidate_pass_memory().list + memory.list_bytes(BUCKETS / 2)
            <= memory.bytes(0)
            && BoundaryBucket::<W>::BYTES <= memory.list_bytes(0);
        // The candidates must fit in the `BUCKETS * 4` bytes of the histogram. A candidate takes 8 bytes, or
        // 10 with a 64-bit key, in which case the capacity is rounded down to a multiple of the warp size.
        match W::BYTES {
            4 if ITEMS >= 32 && has_space => BUCKETS * 4 / 8,
            8 if ITEMS >= 64 && has_space => BUCKETS * 4 / 10 / WARP_SIZE * WARP_SIZE,
            _ => 0,
        }
    };

    /// Returns the buffer that collects the keys that pass the bound, if they are few. Its capacity depends
    /// on whether one warp or the whole block will select from it. The buffer overlays the histogram.
    #[inline(always)]
    pub(in crate::select) fn candidate_buffer(selects_by_warp: bool) -> CandidateBuffer<W> {
        let memory = const { Self::memory_layout() };
        let capacity = if selects_by_warp { Self::MAX_WARP_CANDIDATES } else { Self::MAX_BLOCK_CANDIDATES };
        // The buffer has an array of 8 bytes per candidate. For 64-bit keys, an array of 2-byte indices
        // follows.
        const { assert!(MAX_CANDIDATES * 8 + MAX_CANDIDATES * 2 <= BUCKETS * 4) };
        // SAFETY: the launch provides the histogram's memory, which is large enough for either capacity, and
        // the word for the count.
        unsafe {
            CandidateBuffer::carve(
                memory.histogram,
                memory.histogram + capacity * 8,
                capacity,
                memory.candidate_count_offset(),
            )
        }
    }

    /// Returns the shared memory with which the whole block selects from the candidates: a radix pass for
    /// unsorted output, and the layout of the [select stage](crate::stages::select), a bucket sort, for
    /// sorted output. Both use the same histogram. That histogram and the bucket sort's list overlay the
    /// staging area.
    #[inline(always)]
    pub(super) fn candidate_select_memory() -> (BlockRadixPass<THREADS>, SelectMemory) {
        let memory = const { Self::memory_layout().candidate_pass_memory() };
        (Self::radix_pass_at(memory.histogram), memory)
    }

    /// Returns the scratch memory for the minimum and maximum ordered key of each warp.
    #[inline(always)]
    fn min_max_scratch() -> Shared<W> {
        // SAFETY: the launch provides this region of `BlockMemory`.
        unsafe { Shared::carve(const { Self::memory_layout().warp_min_max }, extremes_scratch_len(THREADS)) }
    }

    /// Returns the set of this thread's items that are keys of the segment, rather than padding.
    #[inline(always)]
    pub(in crate::select) fn valid_items(&self) -> ItemSet {
        ItemSet::first_n::<ITEMS>(self.remaining_keys.div_ceil(THREADS))
    }
}
