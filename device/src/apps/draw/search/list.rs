//! The [places](cluster_topk_abi::params::DrawRule::place) of the tokens that a search has left, in shared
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

/// The lists 0 and 1.
pub(super) struct Lists {
    places: Region<u64>,
    /// For each block how many it has pushed to each list, even beyond the room of its part. As a `u64` that
    /// is the block's *pair*.
    counts: Region<u32>,
}

impl Lists {
    /// # Safety
    ///
    /// That of [`Memory::new`](super::Memory::new).
    #[inline(always)]
    pub(super) unsafe fn new() -> Self {
        let places = Region::new(SearchMemory::LISTS, 2 * SearchMemory::PLACES);
        Self { places, counts: Region::new(SearchMemory::LIST_COUNTS, 2 * MAX_CLUSTER_WIDTH) }
    }

    /// Empties this block's parts. A barrier is to follow: one of the group if the lists have been used.
    #[inline(always)]
    pub(super) fn clear(&mut self) {
        if afresh::thread_index() == 0 {
            self.counts.get_mut().cast::<u64>().store(group::rank(), 0);
        }
    }

    /// A function that adds a place to the list with a number, and says whether that had room.
    #[inline(always)]
    pub(super) fn pusher(&mut self) -> impl Fn(u32, u64) -> bool {
        let room = room();
        let counts = self.counts.get_mut().slice(2 * group::rank(), 2);
        let places = self.places.get_mut().slice(start(0, group::rank()), SearchMemory::PLACES + room);
        move |number, place| {
            let at = counts.fetch_add(number, 1);
            if at < room {
                places.store(number * SearchMemory::PLACES + at, place);
            }
            at < room
        }
    }

    /// Gives each block the first `N` lists of the whole group, and says whether all had room.
    ///
    /// # Safety
    ///
    /// The whole group calls it together.
    #[inline(always)]
    pub(super) unsafe fn join<const N: usize>(&mut self) -> bool {
        block::sync();
        let (places, pairs) = (self.places.get_mut(), self.counts.get_mut().cast::<u64>());
        let fit = |pair: u64| (pair as u32).max((pair >> 32) as u32) <= room();
        let own = pairs.load(group::rank());
        if !group::is_shared() {
            return fit(own);
        }
        if peer() != group::rank() && peer() < group::width() {
            for number in 0..N as u32 {
                let count = if fit(own) { (own >> (32 * number)) as u32 } else { 0 };
                for at in share(start(number, group::rank()), count) {
                    group::store_to(peer(), places, at, places.load(at));
                }
            }
            if afresh::thread_index() == peer() * WARP {
                group::store_to(peer(), pairs, group::rank(), own);
            }
        }
        group::sync();
        let lane = afresh::thread_index() % WARP;
        warp::all(ALL, fit(pairs.load_below(lane, lane, group::width(), 0)))
    }

    /// The places of a list that has been joined.
    ///
    /// # Safety
    ///
    /// The whole warp calls it together.
    #[inline(always)]
    pub(super) unsafe fn count(&self, number: u32) -> u32 {
        let lane = afresh::thread_index() % WARP;
        warp::reduce_add(ALL, self.counts.get().load_below(2 * lane + number, lane, group::width(), 0))
    }

    /// Calls `each` with this thread's share of its places that are `within`.
    #[inline(always)]
    pub(super) fn visit(&self, number: u32, within: Span, mut each: impl FnMut(u64)) {
        let (peer, places) = (peer(), self.places.get());
        for at in share(
            start(number, peer),
            self.counts.get().load_below(2 * peer + number, peer, group::width(), 0),
        ) {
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

/// Where the part of a block begins in a list.
#[inline(always)]
fn start(number: u32, rank: u32) -> u32 {
    number * SearchMemory::PLACES + rank * room()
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
