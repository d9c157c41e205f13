//! The list of the tokens that remain in a [cutoff search](super). It holds their
//! [sort keys](cluster_topk_abi::sampling::SamplingRule::sort_key) in shared memory, in any order. Each block
//! of the [group] fills its own part of the list, and then copies that part to the other blocks.

use super::key_range::SortKeyRange;
use crate::apps::sampling::{THREADS, group};
use crate::arch::block;
use crate::arch::thread::WARP_SIZE;
use crate::arch::warp::{self, FULL_MASK};
use crate::primitives::region::SharedRegion;
use crate::primitives::rematerialize;
use crate::primitives::strided;
use cluster_topk_abi::arch::MAX_CLUSTER_WIDTH;
use cluster_topk_abi::params::CutoffSearchLayout;

/// A list of sort keys in shared memory, divided into one equally large part for each block of the group.
pub(super) struct CutoffList {
    sort_keys: SharedRegion<u64>,
    /// The number of keys that each block has pushed, including those that did not fit in its part.
    counts: SharedRegion<u32>,
}

impl CutoffList {
    /// Creates the handles to the list's shared memory, without clearing it.
    ///
    /// # Safety
    ///
    /// The conditions of [`CutoffSearchMemory::new`](super::CutoffSearchMemory::new) apply.
    #[inline(always)]
    pub(super) unsafe fn new() -> Self {
        let sort_keys = SharedRegion::new(CutoffSearchLayout::LIST_OFFSET, CutoffSearchLayout::LIST_CAPACITY);
        Self {
            sort_keys,
            counts: SharedRegion::new(CutoffSearchLayout::LIST_COUNTS_OFFSET, MAX_CLUSTER_WIDTH),
        }
    }

    /// Clears this block's part of the list. The caller must then execute a block barrier, or a group barrier
    /// if the list has been used before.
    #[inline(always)]
    pub(super) fn clear(&mut self) {
        if rematerialize::thread_index() == 0 {
            self.counts.get_mut().store(group::rank(), 0);
        }
    }

    /// Returns a closure that appends a sort key to this block's part, and returns whether the key fitted.
    #[inline(always)]
    pub(super) fn push_fn(&mut self) -> impl Fn(u64) -> bool {
        let capacity = block_capacity();
        let count = self.counts.get_mut().slice(group::rank(), 1);
        let sort_keys = self.sort_keys.get_mut().slice(block_offset(group::rank()), capacity);
        move |sort_key| {
            let index = count.fetch_add(0, 1);
            if index < capacity {
                sort_keys.store(index, sort_key);
            }
            index < capacity
        }
    }

    /// Copies each block's part to all other blocks of the group. Returns false if any part has overflowed.
    ///
    /// # Safety
    ///
    /// The whole group must call this together.
    #[inline(always)]
    pub(super) unsafe fn all_gather(&mut self) -> bool {
        block::sync();
        let (sort_keys, counts) = (self.sort_keys.get_mut(), self.counts.get_mut());
        let pushed_count = counts.load(group::rank());
        if !group::has_multiple_blocks() {
            return pushed_count <= block_capacity();
        }
        // Each warp copies some of this block's keys to one other block, its *peer*. One thread per peer also
        // sends the count. A part that has overflowed is not copied.
        if peer_rank() != group::rank() && peer_rank() < group::width() {
            for index in thread_indices(
                block_offset(group::rank()),
                if pushed_count <= block_capacity() { pushed_count } else { 0 },
            ) {
                group::store_to(peer_rank(), sort_keys, index, sort_keys.load(index));
            }
            if rematerialize::thread_index() == peer_rank() * WARP_SIZE {
                group::store_to(peer_rank(), counts, group::rank(), pushed_count);
            }
        }
        group::sync();
        // Lane `i` checks the count of block `i`. A lane without a block loads nothing, and gets 0.
        let lane = rematerialize::thread_index() % WARP_SIZE;
        warp::all(FULL_MASK, counts.load_if_below(lane, lane, group::width(), 0) <= block_capacity())
    }

    /// Returns the total number of sort keys. It is valid after a successful
    /// [`all_gather`](Self::all_gather).
    ///
    /// # Safety
    ///
    /// The whole warp must call this together.
    #[inline(always)]
    pub(super) unsafe fn count(&self) -> u32 {
        let lane = rematerialize::thread_index() % WARP_SIZE;
        warp::reduce_add(FULL_MASK, self.counts.get().load_if_below(lane, lane, group::width(), 0))
    }

    /// Calls `visit` with each sort key in `range`. The keys are divided among the block's threads, so each
    /// key is visited by one thread.
    #[inline(always)]
    pub(super) fn for_each_in_range(&self, range: SortKeyRange, mut visit: impl FnMut(u64)) {
        let (peer, sort_keys) = (peer_rank(), self.sort_keys.get());
        for index in
            thread_indices(block_offset(peer), self.counts.get().load_if_below(peer, peer, group::width(), 0))
        {
            let sort_key = sort_keys.load(index);
            if range.contains(sort_key) {
                visit(sort_key);
            }
        }
    }
}

/// Returns the number of sort keys that one block's part of the list can hold.
#[inline(always)]
fn block_capacity() -> u32 {
    group::divide_by_padded_width(CutoffSearchLayout::LIST_CAPACITY)
}

/// Returns the index in the list at which the part of block `rank` starts.
#[inline(always)]
fn block_offset(rank: u32) -> u32 {
    rank * block_capacity()
}

/// Returns the rank of the block that this warp is responsible for: the warp copies to that block, and reads
/// that block's part of the list. The ranks below the [padded width](group::padded_width) are assigned to the
/// warps round-robin, so the result may be a rank that has no block.
#[inline(always)]
fn peer_rank() -> u32 {
    (rematerialize::thread_index() / WARP_SIZE) & (group::padded_width() - 1)
}

/// Returns this thread's portion of the indices `start..start + count`. The indices are divided among the
/// warps that have the same [`peer_rank`].
#[inline(always)]
fn thread_indices(start: u32, count: u32) -> impl Iterator<Item = u32> {
    let first = group::divide_by_padded_width(rematerialize::thread_index() / WARP_SIZE) * WARP_SIZE
        + rematerialize::thread_index() % WARP_SIZE;
    strided(start + first, start + count, group::divide_by_padded_width(THREADS))
}
