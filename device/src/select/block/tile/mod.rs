//! The keys of a segment in the registers of a thread block, and its shared memory. The steps of
//! [`block`](crate::select::block) on them are in the files `bound`, `search` and `scatter`.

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

/// The ordered keys of a segment: item `i` of thread `t` is key `THREADS × i + t`. `ALONE` says whether the
/// block has the shared memory of a multiprocessor to itself.
pub(in crate::select) struct BlockTile<
    W,
    const ITEMS: usize,
    const GROUPS: usize,
    const THREADS: u32,
    const ALONE: bool = false,
> {
    pub(in crate::select) ordered_keys: [W; ITEMS],
    pub(in crate::select) len: u32,
    /// The number of keys of the segment from this thread's first key to the end.
    pub(in crate::select) remaining_keys: u32,
}

impl<W: OrderedKey, const ITEMS: usize, const GROUPS: usize, const THREADS: u32, const ALONE: bool>
    BlockTile<W, ITEMS, GROUPS, THREADS, ALONE>
{
    const fn memory_layout() -> BlockMemory {
        assert!(BlockMemory::scratch_words(THREADS) >= find_bucket_scratch_words(THREADS));
        if ALONE {
            BlockMemory::for_whole_sm(W::BYTES, THREADS, ITEMS as u32)
        } else {
            BlockMemory::new(W::BYTES, THREADS, ITEMS as u32)
        }
    }

    /// The words behind the histogram that are free until keys are staged there: one for each lane, if there
    /// are any.
    const DISCARD_BINS: u32 = if Self::memory_layout().staged_keys_per_thread > 0 { WARP_SIZE } else { 0 };

    /// The shared memory of a pass.
    #[inline(always)]
    fn radix_pass() -> BlockRadixPass<THREADS> {
        Self::radix_pass_at(const { Self::memory_layout().histogram })
    }

    /// [`pass`](Self::pass) with the histogram at another place.
    #[inline(always)]
    fn radix_pass_at(histogram: u32) -> BlockRadixPass<THREADS> {
        let memory = const { Self::memory_layout() };
        // SAFETY: the launch provides it, behind what else there is.
        let histogram = unsafe { Shared::<u32>::carve(histogram, BUCKETS + Self::DISCARD_BINS) };
        // SAFETY: as above.
        let scratch = unsafe { Shared::<u32>::carve(memory.scratch, find_bucket_scratch_words(THREADS)) };
        BlockRadixPass { histogram, scratch }
    }

    /// Copies this thread's keys within `bound` to shared memory, if they are expected to fit. What is held
    /// beyond the last key is at least `worst`, and must not be within the bound.
    #[inline(always)]
    pub(in crate::select) fn stage_candidates(
        &self,
        bound: &BlockBound<W>,
        worst: W,
    ) -> Option<StagedKeys<W, ITEMS, THREADS>> {
        begin_stage!("gather");
        let memory = const { Self::memory_layout() };
        if const { Self::memory_layout().staged_keys_per_thread == 0 }
            || bound.interval.max >= worst
            || bound.delegate_count > memory.max_delegates_for_staging()
        {
            return None;
        }
        // SAFETY: the launch provides it. The selected items are stored to the same bytes, but after its last
        // use.
        let columns =
            unsafe { Shared::carve(memory.selected_indices, memory.staged_keys_per_thread * THREADS) };
        Some(StagedKeys::new(
            &self.ordered_keys,
            bound.interval.max,
            columns,
            memory.staged_keys_per_thread,
            thread::index(),
        ))
    }

    /// The largest k for which one warp selects from the candidates. Beyond that it takes longer than all
    /// threads do, if `all_can`.
    pub(in crate::select) const fn max_k_for_warp(all_can: bool) -> u32 {
        // With 64 keys a thread, 8,192 segments of 16,384 keys take 203 µs if one warp selects 128 items, and
        // 170 µs if all threads select 130.
        if ITEMS >= 64 && all_can { 64 } else { MAX_WARP_K }
    }

    /// The most candidates of which one warp selects. If there are few segments, with more threads each, it
    /// takes longer than all threads do.
    const MAX_WARP_CANDIDATES: u32 =
        if ITEMS >= 32 || ITEMS as u32 * 8 >= THREADS { MAX_CANDIDATES } else { MAX_FEW_CANDIDATES };

    /// The most candidates of which all threads select, or 0: of short segments, where the staged keys leave
    /// no room for a second histogram, and where registers would be spilled. The candidates lie in place
    /// of the first histogram, and the second one in place of the staged keys.
    pub(in crate::select) const MAX_BLOCK_CANDIDATES: u32 = {
        let memory = Self::memory_layout();
        // The histogram, and the boundary or the sorted candidates.
        let has_room = memory.candidate_pass_memory().list + memory.list_bytes(BUCKETS / 2)
            <= memory.bytes(0)
            && BoundaryBucket::<W>::BYTES <= memory.list_bytes(0);
        match W::BYTES {
            4 if ITEMS >= 32 && has_room => BUCKETS * 4 / 8,
            8 if ITEMS >= 64 && has_room => BUCKETS * 4 / 10 / WARP_SIZE * WARP_SIZE,
            _ => 0,
        }
    };

    /// The candidates of the block, for the keys within a bound if they are few, from which one warp or all
    /// threads select. They lie where the histogram does.
    #[inline(always)]
    pub(in crate::select) fn candidate_buffer(by_warp: bool) -> CandidateBuffer<W> {
        let memory = const { Self::memory_layout() };
        let capacity = if by_warp { Self::MAX_WARP_CANDIDATES } else { Self::MAX_BLOCK_CANDIDATES };
        const { assert!(MAX_CANDIDATES * 8 + MAX_CANDIDATES * 2 <= BUCKETS * 4) };
        // SAFETY: the launch provides it.
        unsafe {
            CandidateBuffer::carve(
                memory.histogram,
                memory.histogram + capacity * 8,
                capacity,
                memory.candidate_count_offset(),
            )
        }
    }

    /// The shared memory with which all threads select from the candidates, in place of the staged keys.
    #[inline(always)]
    pub(super) fn candidate_select_memory() -> (BlockRadixPass<THREADS>, SelectMemory) {
        let memory = const { Self::memory_layout().candidate_pass_memory() };
        (Self::radix_pass_at(memory.histogram), memory)
    }

    /// Where the least and the greatest ordered key of each warp lie.
    #[inline(always)]
    fn min_max_scratch() -> Shared<W> {
        // SAFETY: the launch provides it, behind the scratch.
        unsafe { Shared::carve(const { Self::memory_layout().warp_min_max }, extremes_scratch_len(THREADS)) }
    }

    /// This thread's keys.
    #[inline(always)]
    pub(in crate::select) fn valid_items(&self) -> ItemSet {
        ItemSet::first_n::<ITEMS>(self.remaining_keys.div_ceil(THREADS))
    }
}
