//! The total weights from which a row's top-p limit is computed. They are stored in shared memory, because
//! the passes over a row leave no registers for them, and only one thread needs them.

use crate::apps::sampling::THREADS;
use crate::arch::shared::Shared;
use crate::primitives::region::{ReadOnlyShared, SharedRegion};
use crate::primitives::rematerialize;
use cluster_topk_abi::params::CutoffSearchLayout;
use cluster_topk_abi::sampling::{SamplingRule, WideSum};

/// Returns whether this is the block's *control thread*, which maintains the [`WeightTotals`] and computes
/// each search's `CutoffLimit`. It is the last thread, because the last warp has the fewest logits.
#[inline(always)]
pub(in super::super) fn is_control_thread() -> bool {
    rematerialize::thread_index() == THREADS - 1
}

/// The total fixed-point weights of a row's survivors and of its whole vocabulary. Only the
/// [control thread](is_control_thread) may access them.
pub(in super::super) struct WeightTotals(SharedRegion<u64>);

impl WeightTotals {
    // The offsets of the two totals, in 64-bit words. A `WideSum` takes two words.
    const SURVIVOR_WEIGHT_WORD: u32 = 0;
    const VOCABULARY_WEIGHT_WORD: u32 = 2;

    /// Creates the handle to the totals' shared memory, without initialising it.
    ///
    /// # Safety
    ///
    /// The conditions of [`CutoffSearchMemory::new`](super::CutoffSearchMemory::new) apply.
    #[inline(always)]
    pub(super) const unsafe fn new() -> Self {
        Self(SharedRegion::new(CutoffSearchLayout::TOTALS_OFFSET, 4))
    }

    /// Sets both totals. `after_min_p` is the weight of the tokens that pass min-p. `vocabulary` is the
    /// weight of all tokens if top-p is a fraction of that weight, and otherwise must be 0.
    #[inline(always)]
    pub(super) fn initialize(&mut self, after_min_p: WideSum, vocabulary: WideSum) {
        self.set_survivor_weight(after_min_p);
        store_wide_sum(self.0.get_mut(), Self::VOCABULARY_WEIGHT_WORD, vocabulary);
    }

    #[inline(always)]
    pub(super) fn set_survivor_weight(&mut self, survivors: WideSum) {
        store_wide_sum(self.0.get_mut(), Self::SURVIVOR_WEIGHT_WORD, survivors);
    }

    /// Returns the total weight of the tokens that have survived the filters so far.
    #[inline(always)]
    pub(in super::super) fn survivor_weight(&self) -> WideSum {
        load_wide_sum(self.0.get(), Self::SURVIVOR_WEIGHT_WORD)
    }

    /// Returns the weight limit for the top-p search. The limit is below the survivors' total weight, so the
    /// cutoff token is always a survivor. If a top-p over the vocabulary would keep all survivors, the cutoff
    /// token is the last survivor.
    #[inline(always)]
    pub(in super::super) fn top_p_limit(&self, rule: SamplingRule) -> WideSum {
        let (survivors, vocabulary) =
            (self.survivor_weight(), load_wide_sum(self.0.get(), Self::VOCABULARY_WEIGHT_WORD));
        // The vocabulary's weight is stored as 0 if top-p does not refer to it. A real total includes the
        // best token's weight, so its high part is never 0.
        let limit = rule.top_p_limit(if vocabulary.0[0] == 0 { survivors } else { vocabulary });
        if survivors.exceeds(limit) { limit } else { survivors.minus_one() }
    }
}

#[inline(always)]
pub(super) fn load_wide_sum(words: ReadOnlyShared<u64>, index: u32) -> WideSum {
    WideSum([words.load(index), words.load(index + 1)])
}

#[inline(always)]
pub(super) fn store_wide_sum(words: Shared<u64>, index: u32, WideSum([high, low]): WideSum) {
    words.store(index, high);
    words.store(index + 1, low);
}
