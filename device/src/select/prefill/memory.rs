//! The regions of a block's shared memory. [`PrefillMemory`] says what each holds.

use super::row::PrefillRow;
use crate::arch::shared::Shared;
use crate::primitives::block_scan_scratch_words;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::policy::PrefillMemory;

/// Handles to all of them.
#[derive(Clone, Copy)]
pub(super) struct PrefillSharedMemory {
    pub(super) histogram: Shared<u32>,
    pub(super) collected_count: Shared<u32>,
    pub(super) nan_thread_count: Shared<u32>,
    pub(super) float_encoder: Shared<u64>,
    pub(super) scan_scratch: Shared<u32>,
    pub(super) sample: Shared<u32>,
    pub(super) splitter_items: Shared<u64>,
    pub(super) codes: Shared<u8>,
    pub(super) bitmap: Shared<u32>,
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
        let items = PrefillMemory::max_ranked_keys(THREADS) + PrefillMemory::ITEMS_PER_COMPARE_STEP;
        // SAFETY: the launch has the bytes of this layout, which is for the longest row and the most items.
        // Each step ends with a barrier if the next one reads what other threads have written.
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
                splitter_items: Shared::carve(PrefillMemory::RANKED_ITEMS_OFFSET, items),
                codes: Shared::carve(layout.codes, PrefillMemory::KEYS_PER_CHUNK * self.chunk_count()),
                bitmap: Shared::carve(layout.bitmap, self.chunk_count()),
                index_list: Shared::carve(layout.list, self.selected_count()),
            }
        }
    }
}
