//! The last few tokens of a search. Each has a thread, which compares it with all others.

use super::target::Target;
use crate::apps::draw::{carve, own_index};
use crate::arch::block;
use crate::arch::shared::Shared;
use cluster_topk_abi::params::{Mass, Measure, SearchMemory, Sums};

pub(super) struct Finalists {
    /// The place and the units of each.
    pairs: Shared<u64>,
    count: Shared<u32>,
}

impl Finalists {
    /// # Safety
    ///
    /// The launch provides [`SearchMemory`].
    #[inline(always)]
    pub(super) unsafe fn new() -> Self {
        let pairs = carve(SearchMemory::FINALISTS, 2 * SearchMemory::MOST_FINALISTS);
        Self { pairs, count: carve(SearchMemory::FINALIST_COUNT, 1) }
    }

    /// One thread. A barrier is to follow.
    #[inline(always)]
    pub(super) fn clear(&self) {
        self.count.store(0, 0);
    }

    /// Adds a token. There are at most [`SearchMemory::MOST_FINALISTS`].
    #[inline(always)]
    pub(super) fn push(&self, place: u64, units: u64) {
        let at = self.count.fetch_add(0, 1);
        self.pairs.store(2 * at, place);
        self.pairs.store(2 * at + 1, units);
    }

    /// Has the one that holds the target [hit](Target::hit) it. If logits have changed, there may be none,
    /// and the token is −1.
    ///
    /// # Safety
    ///
    /// The whole block calls it together.
    #[inline(always)]
    pub(super) unsafe fn rank(&self, target: &Target, measure: Measure) {
        if own_index() == 0 {
            target.hit(u64::MAX, 0, Mass::default());
        }
        block::sync();
        let (count, own) = (self.count.load(0), own_index());
        if own < count {
            let units = |at: u32| self.pairs.load(2 * at + 1);
            let sums = |at: u32| Sums { tokens: 1, units: Mass::of(units(at)) };
            let place = self.pairs.load(2 * own);
            let mut before = target.before();
            for other in 0..count {
                let of_other = sums(other);
                before =
                    before.and(if self.pairs.load(2 * other) < place { of_other } else { Sums::default() });
            }
            if before.next_hold(sums(own), measure, target.mass()) {
                target.hit(place, units(own), before.units);
            }
        }
        block::sync();
    }
}
