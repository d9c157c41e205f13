//! The destination of the selected items: the output row, or, if the output is sorted, a buffer in the
//! leader's shared memory, behind its stages. The leader then sorts and writes them.

use super::group::RadixGroup;
use super::memory::RadixSharedMemory;
use super::tuning::RadixTuning;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, thread};
use crate::primitives::bucket_sort::BucketSortScratch;
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use cluster_topk_abi::params::{Flags, KernelParams};
use cluster_topk_abi::policy::BucketSortLayout;

/// The output row, or a sort buffer, which lies at the same place in every block.
#[derive(Clone, Copy, Debug)]
pub(super) struct Destination<K, T> {
    /// Where it starts, in bytes.
    buffer_offset: u32,
    /// Where its items start, in bytes.
    items_offset: u32,
    /// The number of its items: no more than the launch provides memory for. 0 if the output is not sorted.
    sort_capacity: u32,
    marker: core::marker::PhantomData<(K, T)>,
}

impl<K: Key, T: RadixTuning> Destination<K, T> {
    /// The destination of `k` selected items.
    #[inline(always)]
    pub(super) fn new(params: &KernelParams, memory: RadixSharedMemory<K, T>, k: u32) -> Self {
        let sorts = params.flags.contains(Flags::SORTED);
        let sort_capacity = if sorts {
            k.min(params.launch.list_capacity).min(const { T::POLICY.order().capacity() })
        } else {
            0
        };
        let buffer_offset = memory.stages_end_offset();
        Self {
            buffer_offset,
            items_offset: buffer_offset + Self::sort_layout(sort_capacity).items,
            sort_capacity,
            marker: core::marker::PhantomData,
        }
    }

    /// Whether this kernel sorts the output.
    #[inline(always)]
    pub(super) fn sorts_output(&self) -> bool {
        self.sort_capacity > 0
    }

    #[inline(always)]
    fn sort_layout(items: u32) -> BucketSortLayout {
        BucketSortLayout::new(const { T::POLICY.order() }, <K::Ordered as Scalar>::BYTES, items)
    }

    /// Stores a selected item at `offset`: of the leader's sort buffer if the output is sorted, else of the
    /// output row. Any thread, one for each offset.
    #[inline(always)]
    pub(super) fn store(
        &self,
        segment: &Segment<'_, K>,
        key_order: KeyOrder<K>,
        group: &RadixGroup<K, T>,
        offset: u32,
        index: u32,
        key: K,
    ) {
        if !self.sorts_output() {
            segment.write_key(offset, index, key);
        } else if offset < self.sort_capacity {
            let ordered = key_order.ordered(key);
            let wide = <K::Ordered as Scalar>::BYTES > 4;
            let word = if wide { ordered.widen() } else { ordered.widen() << 32 | u64::from(index) };
            // SAFETY: the launch provides the memory of so many items.
            let words = unsafe { Shared::<u64>::carve(self.items_offset, self.sort_capacity) };
            // As in [`BucketSortLayout`]: the indices of 64-bit ordered keys lie behind these.
            let behind = self.items_offset + 8 * self.sort_capacity;
            // SAFETY: as above.
            let indices = unsafe { Shared::<u32>::carve(behind, if wide { self.sort_capacity } else { 0 }) };
            if group.is_single_block() {
                words.store(offset, word);
                if wide {
                    indices.store(offset, index);
                }
            } else {
                // SAFETY: which items are selected is known after a barrier of the group, and the leader
                // waits at another for all of them.
                unsafe { words.map_to_rank(group.leader_rank()) }.store(offset, word);
                if wide {
                    // SAFETY: as above.
                    unsafe { indices.map_to_rank(group.leader_rank()) }.store(offset, index);
                }
            }
        }
    }

    /// Sorts the items in this block's sort buffer by ordered key and index, and writes them.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, after a barrier that has followed the last [`Self::store`];
    /// it [`Self::sorts`], and every item is there.
    #[inline(always)]
    pub(super) unsafe fn write_sorted(&self, segment: &Segment<'_, K>, key_order: KeyOrder<K>) {
        let (memory, start, count) =
            (Self::sort_layout(self.sort_capacity), self.buffer_offset, self.sort_capacity);
        let policy = const { T::POLICY.order() };
        // SAFETY: the launch provides the memory of so many items, and nobody else uses it any more.
        let items = unsafe {
            SharedItems::<K::Ordered, u32>::carve(start + memory.items, start + memory.indices, count)
        };
        // SAFETY: the parts lie apart.
        let scratch = unsafe { BucketSortScratch::carve(policy, &memory, start, count) };
        // If keys have changed while the kernel ran, fewer items may have come than selected, and an index is
        // whatever the memory held. The sort cuts it to the last key's, so that it leads to a key of
        // the segment.
        let last_index = segment.len().wrapping_sub(1);
        // SAFETY: the whole block is here.
        let sorted = unsafe { T::sort(items, scratch, count, last_index) };
        for own in strided(thread::index(), count, policy.threads) {
            let (offset, ordered, index) = sorted.ranked_item(own);
            segment.write_ordered(offset, index, ordered, key_order);
        }
    }
}
