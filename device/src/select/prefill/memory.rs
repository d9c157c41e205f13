//! The arrays in a block's shared memory. [`PrefillMemory`] defines their layout.

use super::row::PrefillRow;
use crate::arch::shared::Shared;
use crate::primitives::block_scan_scratch_words;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::policy::PrefillMemory;

/// Handles to the arrays in a block's shared memory.
#[derive(Clone, Copy)]
pub(super) struct PrefillSharedMemory {
    /// The histogram of the [codes](super::code): the number of keys in each bucket.
    pub(super) histogram: Shared<u32>,
    /// Counts the keys of the splitter (the k-th key's bucket) while they are collected for ranking, or
    /// numbered for sampling.
    pub(super) collected_count: Shared<u32>,
    /// The number of threads that have seen a NaN.
    pub(super) nan_thread_count: Shared<u32>,
    /// The scale and the offset of the [`FloatEncoder`](super::code::FloatEncoder), which warp 0 publishes
    /// here.
    pub(super) float_encoder: Shared<u64>,
    /// Scratch memory for block-wide prefix sums.
    pub(super) scan_scratch: Shared<u32>,
    /// Ordered keys sampled from the splitter, from which a [narrowing pass](super::narrow) chooses its
    /// buckets.
    pub(super) sample: Shared<u32>,
    /// The splitter's keys while they are [ranked](super::rank).
    pub(super) splitter_items: Shared<u64>,
    /// The code of each key, indexed by the key's [position](super::row).
    pub(super) codes: Shared<u8>,
    /// One bit per position, which is set if the key is selected.
    pub(super) bitmap: Shared<u32>,
    /// The indices of the selected keys, in ascending order.
    pub(super) index_list: Shared<u16>,
}

impl<K: Key, const THREADS: u32> PrefillRow<K, THREADS> {
    #[inline(always)]
    pub(super) fn memory(&self) -> PrefillSharedMemory {
        const {
            assert!(
                PrefillMemory::WARP_SUMS_OFFSET + 4 * block_scan_scratch_words(THREADS)
                    <= PrefillMemory::SAMPLE_OFFSET
            )
        };
        let layout = self.params().memory;
        // Ranking reads several items per step, so it needs padding after the last item.
        let item_capacity = PrefillMemory::max_ranked_keys(THREADS) + PrefillMemory::ITEMS_PER_COMPARE_STEP;
        // SAFETY: the launch provides the bytes of this layout, which is sized for the longest row and the
        // largest k. Each step ends with a barrier if the next step reads what other threads have written.
        unsafe {
            PrefillSharedMemory {
                histogram: Shared::carve(PrefillMemory::HISTOGRAM_OFFSET, PrefillMemory::BUCKETS),
                collected_count: Shared::carve(PrefillMemory::COLLECTED_COUNT_OFFSET, 1),
                nan_thread_count: Shared::carve(PrefillMemory::NAN_COUNT_OFFSET, 1),
                float_encoder: Shared::carve(PrefillMemory::FLOAT_CODE_OFFSET, 1),
                scan_scratch: Shared::carve(
                    PrefillMemory::WARP_SUMS_OFFSET,
                    block_scan_scratch_words(THREADS),
                ),
                sample: Shared::carve(PrefillMemory::SAMPLE_OFFSET, PrefillMemory::MAX_SAMPLED_KEYS),
                splitter_items: Shared::carve(PrefillMemory::RANKED_ITEMS_OFFSET, item_capacity),
                codes: Shared::carve(layout.codes, PrefillMemory::KEYS_PER_CHUNK * self.chunk_count()),
                bitmap: Shared::carve(layout.bitmap, self.chunk_count()),
                index_list: Shared::carve(layout.list, self.selected_count()),
            }
        }
    }
}
