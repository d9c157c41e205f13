//! The destination of the selected items. Unsorted items go directly to the output row. If the output is
//! sorted, they go to the *sort buffer*, in the shared memory of one block, the *leader*, which then sorts
//! and writes them. (If [ranking](super::ranking) handles all candidates, it writes the sorted items itself.)
//! The sort buffer follows the stages, which are the buffers that hold the block's keys.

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

/// Where the selected items are stored: the output row, or the leader's sort buffer. The sort buffer has the
/// same offset in every block's shared memory.
#[derive(Clone, Copy, Debug)]
pub(super) struct Destination<K, T> {
    /// The byte offset of the sort buffer in shared memory.
    buffer_offset: u32,
    /// The byte offset in shared memory of the items, which are one of the sort buffer's arrays.
    items_offset: u32,
    /// The number of items that the sort buffer receives, or 0 if this kernel does not sort the output. It
    /// never exceeds the number for which the launch provides memory.
    sort_capacity: u32,
    marker: core::marker::PhantomData<(K, T)>,
}

impl<K: Key, T: RadixTuning> Destination<K, T> {
    /// Creates the destination for `k` selected items.
    #[inline(always)]
    pub(super) fn new(params: &KernelParams, memory: RadixSharedMemory<K, T>, k: u32) -> Self {
        let sorts = params.flags.contains(Flags::SORTED);
        // `launch.list_capacity` is the number of items for which the launch provides sort memory. The sort
        // policy's capacity is the number that the block's threads can sort.
        let sort_capacity = if sorts {
            k.min(params.launch.list_capacity).min(const { T::POLICY.sort_policy().capacity() })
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
    fn sort_layout(item_count: u32) -> BucketSortLayout {
        BucketSortLayout::new(const { T::POLICY.sort_policy() }, <K::Ordered as Scalar>::BYTES, item_count)
    }

    /// Stores a selected item at `offset` in the leader's sort buffer if this kernel
    /// [sorts the output](Self::sorts_output), and in the output row otherwise. Any thread may call this, but
    /// only one thread may write to each offset.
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
            // A 32-bit ordered key shares one 64-bit word with its index. A 64-bit key takes the whole word.
            let is_64_bit = <K::Ordered as Scalar>::BYTES > 4;
            let word = if is_64_bit { ordered.widen() } else { ordered.widen() << 32 | u64::from(index) };
            // SAFETY: the launch provides shared memory for `sort_capacity` items.
            let words = unsafe { Shared::<u64>::carve(self.items_offset, self.sort_capacity) };
            // In a `BucketSortLayout` for 64-bit ordered keys, a separate array of indices follows the keys.
            let indices_offset = self.items_offset + 8 * self.sort_capacity;
            // SAFETY: the memory for `sort_capacity` items includes their indices.
            let indices = unsafe {
                Shared::<u32>::carve(indices_offset, if is_64_bit { self.sort_capacity } else { 0 })
            };
            if group.is_single_block() {
                words.store(offset, word);
                if is_64_bit {
                    indices.store(offset, index);
                }
            } else {
                // SAFETY: the leader has started, because selecting the items took a group barrier. It is
                // still running, because it waits for all items at another group barrier.
                unsafe { words.map_to_rank(group.leader_rank()) }.store(offset, word);
                if is_64_bit {
                    // SAFETY: the leader is running, as for the previous store.
                    unsafe { indices.map_to_rank(group.leader_rank()) }.store(offset, index);
                }
            }
        }
    }

    /// Sorts the items in this block's sort buffer by ordered key and then by index, and writes them to the
    /// output row.
    ///
    /// # Safety
    ///
    /// [`Self::sorts_output`] must be true. All threads of the block must call this together, after every
    /// item has been stored by [`Self::store`] and a barrier has followed the last store.
    #[inline(always)]
    pub(super) unsafe fn write_sorted(&self, segment: &Segment<'_, K>, key_order: KeyOrder<K>) {
        let (layout, start, count) =
            (Self::sort_layout(self.sort_capacity), self.buffer_offset, self.sort_capacity);
        let sort_policy = const { T::POLICY.sort_policy() };
        // SAFETY: the launch provides shared memory for `count` items, and all stores to it have finished.
        let items = unsafe {
            SharedItems::<K::Ordered, u32>::carve(start + layout.items, start + layout.indices, count)
        };
        // SAFETY: in a `BucketSortLayout`, the scratch arrays do not overlap the items.
        let scratch = unsafe { BucketSortScratch::carve(sort_policy, &layout, start, count) };
        // If the keys changed while the kernel ran, some slots may not have been written, and then hold
        // arbitrary indices. The sort clamps each index to `last_index`, which keeps it inside the segment.
        let last_index = segment.len().wrapping_sub(1);
        // SAFETY: all threads of the block are here.
        let sorted = unsafe { T::sort(items, scratch, count, last_index) };
        for i in strided(thread::index(), count, sort_policy.threads) {
            let (offset, ordered, index) = sorted.ranked_item(i);
            segment.write_ordered(offset, index, ordered, key_order);
        }
    }
}
