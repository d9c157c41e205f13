//! The last few tokens of a search. Each has a thread, which compares it with all others.

use super::state::CutoffState;
use crate::arch::block;
use crate::primitives::region::SharedRegion;
use crate::primitives::rematerialize;
use cluster_topk_abi::params::CutoffSearchLayout;
use cluster_topk_abi::sampling::{TokenSums, WideSum};

pub(super) struct CutoffFinalists {
    /// The place and the units of each.
    keys_and_weights: SharedRegion<u64>,
    count: SharedRegion<u32>,
}

impl CutoffFinalists {
    /// # Safety
    ///
    /// That of [`Memory::new`](super::Memory::new).
    #[inline(always)]
    pub(super) unsafe fn new() -> Self {
        let keys_and_weights =
            SharedRegion::new(CutoffSearchLayout::FINALISTS_OFFSET, 2 * CutoffSearchLayout::MAX_FINALISTS);
        Self { keys_and_weights, count: SharedRegion::new(CutoffSearchLayout::FINALIST_COUNT_OFFSET, 1) }
    }

    /// One thread. A barrier is to follow.
    #[inline(always)]
    pub(super) fn clear(&mut self) {
        self.count.get_mut().store(0, 0);
    }

    /// Adds a token. There are at most [`CutoffSearchLayout::MAX_FINALISTS`].
    #[inline(always)]
    pub(super) fn push(&mut self, place: u64, units: u64) {
        let (at, pairs) = (self.count.get_mut().fetch_add(0, 1), self.keys_and_weights.get_mut());
        pairs.store(2 * at, place);
        pairs.store(2 * at + 1, units);
    }

    /// Has the one that holds the limit [end](CutoffState::set_cutoff) the search. If logits have changed, there may
    /// be none, and the token is −1.
    ///
    /// # Safety
    ///
    /// The whole block calls it together.
    #[inline(always)]
    pub(super) unsafe fn find_cutoff(&self, target: &mut CutoffState) {
        if rematerialize::thread_index() == 0 {
            target.set_cutoff(u64::MAX, 0, WideSum::default());
        }
        block::sync();
        let (count, pairs, own) =
            (self.count.get().load(0), self.keys_and_weights.get(), rematerialize::thread_index());
        if own < count {
            let units = |at: u32| pairs.load(2 * at + 1);
            let sums = |at: u32| TokenSums { token_count: 1, fixed_weight: WideSum::from_u64(units(at)) };
            let place = pairs.load(2 * own);
            let mut before = target.sums_before();
            for other in 0..count {
                let of_other = sums(other);
                before =
                    before.plus(if pairs.load(2 * other) < place { of_other } else { TokenSums::default() });
            }
            if before.crosses_limit_with(sums(own), target.limit()) {
                target.set_cutoff(place, units(own), before.fixed_weight);
            }
        }
        block::sync();
    }
}
