//! The last few tokens of a search. Each has a thread, which compares it with all others.

use super::target::Target;
use crate::arch::block;
use crate::primitives::afresh;
use crate::primitives::region::Region;
use cluster_topk_abi::params::SearchMemory;
use cluster_topk_abi::sampling::{Mass, Sums};

pub(super) struct Finalists {
    /// The place and the units of each.
    pairs: Region<u64>,
    count: Region<u32>,
}

impl Finalists {
    /// # Safety
    ///
    /// That of [`Memory::new`](super::Memory::new).
    #[inline(always)]
    pub(super) unsafe fn new() -> Self {
        let pairs = Region::new(SearchMemory::FINALISTS, 2 * SearchMemory::MOST_FINALISTS);
        Self { pairs, count: Region::new(SearchMemory::FINALIST_COUNT, 1) }
    }

    /// One thread. A barrier is to follow.
    #[inline(always)]
    pub(super) fn clear(&mut self) {
        self.count.get_mut().store(0, 0);
    }

    /// Adds a token. There are at most [`SearchMemory::MOST_FINALISTS`].
    #[inline(always)]
    pub(super) fn push(&mut self, place: u64, units: u64) {
        let (at, pairs) = (self.count.get_mut().fetch_add(0, 1), self.pairs.get_mut());
        pairs.store(2 * at, place);
        pairs.store(2 * at + 1, units);
    }

    /// Has the one that holds the limit [end](Target::end_at) the search. If logits have changed, there may
    /// be none, and the token is −1.
    ///
    /// # Safety
    ///
    /// The whole block calls it together.
    #[inline(always)]
    pub(super) unsafe fn rank(&self, target: &mut Target) {
        if afresh::thread_index() == 0 {
            target.end_at(u64::MAX, 0, Mass::default());
        }
        block::sync();
        let (count, pairs, own) = (self.count.get().load(0), self.pairs.get(), afresh::thread_index());
        if own < count {
            let units = |at: u32| pairs.load(2 * at + 1);
            let sums = |at: u32| Sums { tokens: 1, units: Mass::of(units(at)) };
            let place = pairs.load(2 * own);
            let mut before = target.before();
            for other in 0..count {
                let of_other = sums(other);
                before = before.and(if pairs.load(2 * other) < place { of_other } else { Sums::default() });
            }
            if before.next_hold(sums(own), target.limit()) {
                target.end_at(place, units(own), before.units);
            }
        }
        block::sync();
    }
}
