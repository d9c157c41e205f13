//! Step 4 of the [cutoff search](super): ranks the last few remaining tokens, the *finalists*. Each finalist
//! gets a thread, which compares it with all other finalists.

use super::state::CutoffState;
use crate::arch::block;
use crate::primitives::region::SharedRegion;
use crate::primitives::rematerialize;
use cluster_topk_abi::params::CutoffSearchLayout;
use cluster_topk_abi::sampling::{TokenSums, WideSum};

/// The last few tokens that may be the cutoff token, stored in shared memory in any order.
pub(super) struct CutoffFinalists {
    /// Two elements per finalist: its sort key and its fixed-point weight.
    keys_and_weights: SharedRegion<u64>,
    count: SharedRegion<u32>,
}

impl CutoffFinalists {
    /// Creates the handles to the finalists' shared memory, without clearing it.
    ///
    /// # Safety
    ///
    /// The conditions of [`CutoffSearchMemory::new`](super::CutoffSearchMemory::new) apply.
    #[inline(always)]
    pub(super) unsafe fn new() -> Self {
        let keys_and_weights =
            SharedRegion::new(CutoffSearchLayout::FINALISTS_OFFSET, 2 * CutoffSearchLayout::MAX_FINALISTS);
        Self { keys_and_weights, count: SharedRegion::new(CutoffSearchLayout::FINALIST_COUNT_OFFSET, 1) }
    }

    /// Removes all finalists. One thread calls it, and a barrier must follow.
    #[inline(always)]
    pub(super) fn clear(&mut self) {
        self.count.get_mut().store(0, 0);
    }

    /// Adds a finalist. The caller must not add more than [`CutoffSearchLayout::MAX_FINALISTS`] in total.
    #[inline(always)]
    pub(super) fn push(&mut self, sort_key: u64, weight: u64) {
        let (index, pairs) = (self.count.get_mut().fetch_add(0, 1), self.keys_and_weights.get_mut());
        pairs.store(2 * index, sort_key);
        pairs.store(2 * index + 1, weight);
    }

    /// Finds the cutoff token among the finalists, and [records it](CutoffState::set_cutoff) in `state`. If
    /// the logits have changed during the search, there may be no such finalist, and the recorded token is
    /// −1.
    ///
    /// # Safety
    ///
    /// The whole block must call this together.
    #[inline(always)]
    pub(super) unsafe fn find_cutoff(&self, state: &mut CutoffState) {
        if rematerialize::thread_index() == 0 {
            // This placeholder remains if no finalist turns out to be the cutoff token.
            state.set_cutoff(u64::MAX, 0, WideSum::default());
        }
        block::sync();
        let (count, pairs, thread) =
            (self.count.get().load(0), self.keys_and_weights.get(), rematerialize::thread_index());
        if thread < count {
            let weight_at = |index: u32| pairs.load(2 * index + 1);
            let sums_at =
                |index: u32| TokenSums { token_count: 1, fixed_weight: WideSum::from_u64(weight_at(index)) };
            let sort_key = pairs.load(2 * thread);
            let mut sums_before = state.sums_before();
            for other in 0..count {
                let other_sums = sums_at(other);
                sums_before = sums_before.plus(if pairs.load(2 * other) < sort_key {
                    other_sums
                } else {
                    TokenSums::default()
                });
            }
            // The cutoff token is the one that takes the sums from within the limit to above it.
            if sums_before.crosses_limit_with(sums_at(thread), state.limit()) {
                state.set_cutoff(sort_key, weight_at(thread), sums_before.fixed_weight);
            }
        }
        block::sync();
    }
}
