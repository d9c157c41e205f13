//! The units from which the limits of a row are computed. They lie in shared memory, since the passes over a
//! row have no registers for them, and only one thread needs them.

use crate::apps::sampling::THREADS;
use crate::arch::shared::Shared;
use crate::primitives::region::{ReadOnlyShared, SharedRegion};
use crate::primitives::rematerialize;
use cluster_topk_abi::params::CutoffSearchLayout;
use cluster_topk_abi::sampling::{SamplingRule, WideSum};

/// Whether this is the block's *accountant*: the thread that keeps the [`WeightTotals`] and computes the limits.
/// Its warp has the fewest logits.
#[inline(always)]
pub(in super::super) fn is_control_thread() -> bool {
    rematerialize::thread_index() == THREADS - 1
}

/// Only the [accountant](is_control_thread) uses them.
pub(in super::super) struct WeightTotals(SharedRegion<u64>);

impl WeightTotals {
    const SURVIVOR_WEIGHT_WORD: u32 = 0;
    const VOCABULARY_WEIGHT_WORD: u32 = 2;

    /// # Safety
    ///
    /// That of [`Memory::new`](super::Memory::new).
    #[inline(always)]
    pub(super) const unsafe fn new() -> Self {
        Self(SharedRegion::new(CutoffSearchLayout::TOTALS_OFFSET, 4))
    }

    /// The units of the `vocabulary` are 0 unless top-p is a share of them.
    #[inline(always)]
    pub(super) fn initialize(&mut self, admitted: WideSum, vocabulary: WideSum) {
        self.set_survivor_weight(admitted);
        store_wide_sum(self.0.get_mut(), Self::VOCABULARY_WEIGHT_WORD, vocabulary);
    }

    #[inline(always)]
    pub(super) fn set_survivor_weight(&mut self, survivors: WideSum) {
        store_wide_sum(self.0.get_mut(), Self::SURVIVOR_WEIGHT_WORD, survivors);
    }

    /// The units of the tokens that the filters have left so far.
    #[inline(always)]
    pub(in super::super) fn survivor_weight(&self) -> WideSum {
        load_wide_sum(self.0.get(), Self::SURVIVOR_WEIGHT_WORD)
    }

    /// The limit of top-p. A survivor holds it: the last one, if they all lie within the nucleus of the
    /// vocabulary.
    #[inline(always)]
    pub(in super::super) fn top_p_limit(&self, rule: SamplingRule) -> WideSum {
        let (survivors, vocabulary) =
            (self.survivor_weight(), load_wide_sum(self.0.get(), Self::VOCABULARY_WEIGHT_WORD));
        let nucleus = rule.top_p_limit(if vocabulary.0[0] == 0 { survivors } else { vocabulary });
        if survivors.exceeds(nucleus) { nucleus } else { survivors.minus_one() }
    }
}

#[inline(always)]
pub(super) fn load_wide_sum(from: ReadOnlyShared<u64>, at: u32) -> WideSum {
    WideSum([from.load(at), from.load(at + 1)])
}

#[inline(always)]
pub(super) fn store_wide_sum(to: Shared<u64>, at: u32, WideSum([high, low]): WideSum) {
    to.store(at, high);
    to.store(at + 1, low);
}
