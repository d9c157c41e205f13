//! The regions of a block's shared memory. [`PrefillMemory`] says what each holds.

use super::row::Row;
use crate::arch::shared::Shared;
use crate::primitives::block_scan_scratch;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::policy::PrefillMemory;

/// Handles to all of them.
#[derive(Clone, Copy)]
pub(super) struct Memory {
    pub(super) counts: Shared<u32>,
    pub(super) collected: Shared<u32>,
    pub(super) nans: Shared<u32>,
    pub(super) float_code: Shared<u64>,
    pub(super) sums: Shared<u32>,
    pub(super) sample: Shared<u32>,
    pub(super) items: Shared<u64>,
    pub(super) codes: Shared<u8>,
    pub(super) bitmap: Shared<u32>,
    pub(super) list: Shared<u16>,
}

impl<K: Key, const THREADS: u32> Row<K, THREADS> {
    #[inline(always)]
    pub(super) fn memory(&self) -> Memory {
        const { assert!(PrefillMemory::SUMS + 4 * block_scan_scratch(THREADS) <= PrefillMemory::SAMPLE) };
        let layout = self.params().memory;
        let items = PrefillMemory::ranked(THREADS) + PrefillMemory::ITEMS_AT_ONCE;
        // SAFETY: the launch has the bytes of this layout, which is for the longest row and the most items.
        // Each step ends with a barrier if the next one reads what other threads have written.
        unsafe {
            Memory {
                counts: Shared::carve(PrefillMemory::COUNTS, PrefillMemory::BUCKETS),
                collected: Shared::carve(PrefillMemory::COLLECTED, 1),
                nans: Shared::carve(PrefillMemory::NANS, 1),
                float_code: Shared::carve(PrefillMemory::FLOAT_CODE, 1),
                sums: Shared::carve(PrefillMemory::SUMS, block_scan_scratch(THREADS)),
                sample: Shared::carve(PrefillMemory::SAMPLE, PrefillMemory::SAMPLED),
                items: Shared::carve(PrefillMemory::ITEMS, items),
                codes: Shared::carve(layout.codes, PrefillMemory::CHUNK * self.chunks()),
                bitmap: Shared::carve(layout.bitmap, self.chunks()),
                list: Shared::carve(layout.list, self.selected()),
            }
        }
    }
}
