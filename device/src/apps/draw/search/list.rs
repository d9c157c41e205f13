//! The [places](cluster_topk_abi::sampling::DrawRule::place) of the tokens that a search has left, in shared
//! memory and in any order. Each block of a [group] fills a part of its list, and copies that to the others.

use super::span::Span;
use crate::apps::draw::{THREADS, group};
use crate::arch::block;
use crate::arch::thread::WARP;
use crate::arch::warp::{self, ALL};
use crate::primitives::afresh;
use crate::primitives::region::Region;
use crate::primitives::strided;
use cluster_topk_abi::arch::MAX_CLUSTER_WIDTH;
use cluster_topk_abi::params::SearchMemory;

pub(super) struct List {
    places: Region<u64>,
    /// For each block how many it has pushed, even beyond the room of its part.
    counts: Region<u32>,
}

impl List {
    /// # Safety
    ///
    /// That of [`Memory::new`](super::Memory::new).
    #[inline(always)]
    pub(super) unsafe fn new() -> Self {
        let places = Region::new(SearchMemory::LIST, SearchMemory::PLACES);
        Self { places, counts: Region::new(SearchMemory::LIST_COUNTS, MAX_CLUSTER_WIDTH) }
    }

    /// Empties this block's part. A barrier is to follow: one of the group if the list has been used.
    #[inline(always)]
    pub(super) fn clear(&mut self) {
        if afresh::thread_index() == 0 {
            self.counts.get_mut().store(group::rank(), 0);
        }
    }

    /// A function that adds a place, and says whether that had room.
    #[inline(always)]
    pub(super) fn pusher(&mut self) -> impl Fn(u64) -> bool {
        let room = room();
        let count = self.counts.get_mut().slice(group::rank(), 1);
        let places = self.places.get_mut().slice(start(group::rank()), room);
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
    pub(super) unsafe fn join(&mut self) -> bool {
        block::sync();
        let (places, counts) = (self.places.get_mut(), self.counts.get_mut());
        let own = counts.load(group::rank());
        if !group::is_shared() {
            return own <= room();
        }
        if peer() != group::rank() && peer() < group::width() {
            for at in share(start(group::rank()), if own <= room() { own } else { 0 }) {
                group::store_to(peer(), places, at, places.load(at));
            }
            if afresh::thread_index() == peer() * WARP {
                group::store_to(peer(), counts, group::rank(), own);
            }
        }
        group::sync();
        let lane = afresh::thread_index() % WARP;
        warp::all(ALL, counts.load_below(lane, lane, group::width(), 0) <= room())
    }

    /// The number of places, once it has been joined.
    ///
    /// # Safety
    ///
    /// The whole warp calls it together.
    #[inline(always)]
    pub(super) unsafe fn count(&self) -> u32 {
        let lane = afresh::thread_index() % WARP;
        warp::reduce_add(ALL, self.counts.get().load_below(lane, lane, group::width(), 0))
    }

    /// Calls `each` with this thread's share of its places that are `within`.
    #[inline(always)]
    pub(super) fn visit(&self, within: Span, mut each: impl FnMut(u64)) {
        let (peer, places) = (peer(), self.places.get());
        for at in share(start(peer), self.counts.get().load_below(peer, peer, group::width(), 0)) {
            let place = places.load(at);
            if within.contains(place) {
                each(place);
            }
        }
    }
}

/// The places that a part has room for.
#[inline(always)]
fn room() -> u32 {
    group::share_of(SearchMemory::PLACES)
}

/// Where the part of a block begins in the list.
#[inline(always)]
fn start(rank: u32) -> u32 {
    rank * room()
}

/// The warps take turns at the ranks below the [padded width](group::padded_width). This warp copies to the
/// block of this rank, if there is one, and reads its part.
#[inline(always)]
fn peer() -> u32 {
    (afresh::thread_index() / WARP) & (group::padded_width() - 1)
}

/// This thread's share of `count` indices from `start` on, among the warps that have its [`peer`].
#[inline(always)]
fn share(start: u32, count: u32) -> impl Iterator<Item = u32> {
    let first = group::share_of(afresh::thread_index() / WARP) * WARP + afresh::thread_index() % WARP;
    strided(start + first, start + count, group::share_of(THREADS))
}
