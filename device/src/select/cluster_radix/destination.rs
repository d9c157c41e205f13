//! The destination of the selected items: the output row, or, if the output is sorted, a buffer in the
//! leader's shared memory, behind its stages. The leader then sorts and writes them.

use super::group::Group;
use super::memory::Memory;
use super::tuning::Tuning;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, thread};
use crate::primitives::bucket_sort::Scratch;
use crate::primitives::items::Items;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use cluster_topk_abi::params::{Flags, KernelParams};
use cluster_topk_abi::policy::OrderMemory;

/// The output row, or a sort buffer, which lies at the same place in every block.
#[derive(Clone, Copy, Debug)]
pub(super) struct Destination<K, T> {
    /// Where it starts, in bytes.
    start: u32,
    /// Where its items start, in bytes.
    words: u32,
    /// The number of its items: no more than the launch provides memory for. 0 if the output is not sorted.
    items: u32,
    of: core::marker::PhantomData<(K, T)>,
}

impl<K: Key, T: Tuning> Destination<K, T> {
    /// The destination of `k` selected items.
    #[inline(always)]
    pub(super) fn of(params: &KernelParams, memory: Memory<K, T>, k: u32) -> Self {
        let sorts = params.flags.contains(Flags::SORTED);
        let items =
            if sorts { k.min(params.launch.listed).min(const { T::POLICY.order().capacity() }) } else { 0 };
        let start = memory.end_of_stages();
        Self { start, words: start + Self::memory(items).items, items, of: core::marker::PhantomData }
    }

    /// Whether this kernel sorts the output.
    #[inline(always)]
    pub(super) fn sorts(&self) -> bool {
        self.items > 0
    }

    #[inline(always)]
    fn memory(items: u32) -> OrderMemory {
        OrderMemory::of(const { T::POLICY.order() }, <K::Ordered as Scalar>::BYTES, items)
    }

    /// Stores a selected item at `offset`: of the leader's sort buffer if the output is sorted, else of the
    /// output row. Any thread, one for each offset.
    #[inline(always)]
    pub(super) fn store(
        &self,
        segment: &Segment<'_, K>,
        key_order: KeyOrder<K>,
        group: &Group<K, T>,
        offset: u32,
        index: u32,
        key: K,
    ) {
        if !self.sorts() {
            segment.write_key(offset, index, key);
        } else if offset < self.items {
            let ordered = key_order.ordered(key);
            let wide = <K::Ordered as Scalar>::BYTES > 4;
            let word = if wide { ordered.widen() } else { ordered.widen() << 32 | u64::from(index) };
            // SAFETY: the launch provides the memory of so many items.
            let words = unsafe { Shared::<u64>::carve(self.words, self.items) };
            // As in [`OrderMemory`]: the indices of 64-bit ordered keys lie behind these.
            let behind = self.words + 8 * self.items;
            // SAFETY: as above.
            let indices = unsafe { Shared::<u32>::carve(behind, if wide { self.items } else { 0 }) };
            if group.is_single() {
                words.store(offset, word);
                if wide {
                    indices.store(offset, index);
                }
            } else {
                // SAFETY: which items are selected is known after a barrier of the group, and the leader
                // waits at another for all of them.
                unsafe { words.at(group.leader()) }.store(offset, word);
                if wide {
                    // SAFETY: as above.
                    unsafe { indices.at(group.leader()) }.store(offset, index);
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
        let (memory, start, count) = (Self::memory(self.items), self.start, self.items);
        let policy = const { T::POLICY.order() };
        // SAFETY: the launch provides the memory of so many items, and nobody else uses it any more.
        let items =
            unsafe { Items::<K::Ordered, u32>::carve(start + memory.items, start + memory.indices, count) };
        // SAFETY: the parts lie apart.
        let scratch = unsafe { Scratch::of(policy, &memory, start, count) };
        // If keys have changed while the kernel ran, fewer items may have come than selected, and an index is
        // whatever the memory held. The sort cuts it to the last key's, so that it leads to a key of
        // the segment.
        let last_index = segment.len().wrapping_sub(1);
        // SAFETY: the whole block is here.
        let sorted = unsafe { T::sort(items, scratch, count, last_index) };
        for own in strided(thread::index(), count, policy.threads) {
            let (offset, ordered, index) = sorted.item(own);
            segment.write_ordered(offset, index, ordered, key_order);
        }
    }
}
