//! The [places](cluster_topk_abi::sampling::SamplingRule::place) of the tokens that a search has left, in shared
//! memory and in any order. Each block of a [group] fills a part of its list, and copies that to the others.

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

pub(super) struct CutoffList {
    sort_keys: SharedRegion<u64>,
    /// For each block how many it has pushed, even beyond the room of its part.
    counts: SharedRegion<u32>,
}

impl CutoffList {
    /// # Safety
    ///
    /// That of [`Memory::new`](super::Memory::new).
    #[inline(always)]
    pub(super) unsafe fn new() -> Self {
        let sort_keys = SharedRegion::new(CutoffSearchLayout::LIST_OFFSET, CutoffSearchLayout::LIST_CAPACITY);
        Self {
            sort_keys,
            counts: SharedRegion::new(CutoffSearchLayout::LIST_COUNTS_OFFSET, MAX_CLUSTER_WIDTH),
        }
    }

    /// Empties this block's part. A barrier is to follow: one of the group if the list has been used.
    #[inline(always)]
    pub(super) fn clear(&mut self) {
        if rematerialize::thread_index() == 0 {
            self.counts.get_mut().store(group::rank(), 0);
        }
    }

    /// A function that adds a place, and says whether that had room.
    #[inline(always)]
    pub(super) fn push_fn(&mut self) -> impl Fn(u64) -> bool {
        let room = block_capacity();
        let count = self.counts.get_mut().slice(group::rank(), 1);
        let places = self.sort_keys.get_mut().slice(block_offset(group::rank()), room);
        move |place| {
            let at = count.fetch_add(0, 1);
            if at < room {
                places.store(at, place);
            }
            at < room
        }
    }

    /// Gives each block the list of the whole group, and says whether all parts had room.
    ///
    /// # Safety
    ///
    /// The whole group calls it together.
    #[inline(always)]
    pub(super) unsafe fn all_gather(&mut self) -> bool {
        block::sync();
        let (places, counts) = (self.sort_keys.get_mut(), self.counts.get_mut());
        let own = counts.load(group::rank());
        if !group::has_multiple_blocks() {
            return own <= block_capacity();
        }
        if peer_rank() != group::rank() && peer_rank() < group::width() {
            for at in
                thread_indices(block_offset(group::rank()), if own <= block_capacity() { own } else { 0 })
            {
                group::store_to(peer_rank(), places, at, places.load(at));
            }
            if rematerialize::thread_index() == peer_rank() * WARP_SIZE {
                group::store_to(peer_rank(), counts, group::rank(), own);
            }
        }
        group::sync();
        let lane = rematerialize::thread_index() % WARP_SIZE;
        warp::all(FULL_MASK, counts.load_if_below(lane, lane, group::width(), 0) <= block_capacity())
    }

    /// The number of places, once it has been joined.
    ///
    /// # Safety
    ///
    /// The whole warp calls it together.
    #[inline(always)]
    pub(super) unsafe fn count(&self) -> u32 {
        let lane = rematerialize::thread_index() % WARP_SIZE;
        warp::reduce_add(FULL_MASK, self.counts.get().load_if_below(lane, lane, group::width(), 0))
    }

    /// Calls `each` with this thread's share of its places that are `within`.
    #[inline(always)]
    pub(super) fn for_each_in_range(&self, within: SortKeyRange, mut each: impl FnMut(u64)) {
        let (peer, places) = (peer_rank(), self.sort_keys.get());
        for at in
            thread_indices(block_offset(peer), self.counts.get().load_if_below(peer, peer, group::width(), 0))
        {
            let place = places.load(at);
            if within.contains(place) {
                each(place);
            }
        }
    }
}

/// The places that a part has room for.
#[inline(always)]
fn block_capacity() -> u32 {
    group::divide_by_padded_width(CutoffSearchLayout::LIST_CAPACITY)
}

/// Where the part of a block begins in the list.
#[inline(always)]
fn block_offset(rank: u32) -> u32 {
    rank * block_capacity()
}

/// The warps take turns at the ranks below the [padded width](group::padded_width). This warp copies to the
/// block of this rank, if there is one, and reads its part.
#[inline(always)]
fn peer_rank() -> u32 {
    (rematerialize::thread_index() / WARP_SIZE) & (group::padded_width() - 1)
}

/// This thread's share of `count` indices from `start` on, among the warps that have its [`peer`].
#[inline(always)]
fn thread_indices(start: u32, count: u32) -> impl Iterator<Item = u32> {
    let first = group::divide_by_padded_width(rematerialize::thread_index() / WARP_SIZE) * WARP_SIZE
        + rematerialize::thread_index() % WARP_SIZE;
    strided(start + first, start + count, group::divide_by_padded_width(THREADS))
}
