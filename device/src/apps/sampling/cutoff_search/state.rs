//! What a selection looks for, and how far it has come. This lies in shared memory, since the passes over a
//! row have no registers for it, and only a few threads need it. One thread calls each method that writes.

use super::totals::{load_wide_sum, store_wide_sum};
use crate::primitives::region::SharedRegion;
use cluster_topk_abi::params::CutoffSearchLayout;
use cluster_topk_abi::sampling::{CutoffLimit, TokenSums, WideSum};

/// A bucket of a histogram.
#[derive(Clone, Copy)]
pub(super) struct CutoffBucket {
    pub(super) index: u32,
    /// The tokens that count in it. If the histogram has only units, they may be more.
    pub(super) token_count: u32,
}

impl CutoffBucket {
    /// Whether it certainly has more tokens than a list has room for.
    #[inline(always)]
    pub(super) const fn is_overfull(self) -> bool {
        self.token_count > CutoffSearchLayout::LIST_CAPACITY
    }
}

pub(super) struct CutoffState(SharedRegion<u64>);

impl CutoffState {
    const MAX_TOKENS_WORD: u32 = 0;
    const MAX_WEIGHT_WORD: u32 = 1;
    const BUCKET_WORD: u32 = 3;
    const TOKENS_BEFORE_WORD: u32 = 4;
    const WEIGHT_BEFORE_WORD: u32 = 5;
    const SKIPPED_TIES_WORD: u32 = 7;
    const CUTOFF_WORD: u32 = 8;
    const CUTOFF_WEIGHT_WORD: u32 = 9;
    const WEIGHT_BEFORE_CUTOFF_WORD: u32 = 10;

    /// # Safety
    ///
    /// That of [`Memory::new`](super::Memory::new).
    #[inline(always)]
    pub(super) const unsafe fn new() -> Self {
        Self(SharedRegion::new(CutoffSearchLayout::STATE_OFFSET, CutoffSearchLayout::STATE_BYTES / 8))
    }

    /// Begins a selection of the token that holds a limit.
    #[inline(always)]
    pub(super) fn begin_search(&mut self, limit: CutoffLimit) {
        let words = self.0.get_mut();
        words.store(Self::MAX_TOKENS_WORD, limit.max_tokens.into());
        store_wide_sum(words, Self::MAX_WEIGHT_WORD, limit.max_fixed_weight);
        self.narrow_to_bucket(CutoffBucket { index: 0, token_count: 0 }, TokenSums::default());
    }

    #[inline(always)]
    pub(super) fn limit(&self) -> CutoffLimit {
        let words = self.0.get();
        CutoffLimit {
            max_tokens: words.load(Self::MAX_TOKENS_WORD) as u32,
            max_fixed_weight: load_wide_sum(words, Self::MAX_WEIGHT_WORD),
        }
    }

    /// Leaves the tokens of a bucket, which have these sums `before` them.
    #[inline(always)]
    pub(super) fn narrow_to_bucket(
        &mut self,
        CutoffBucket { index, token_count }: CutoffBucket,
        before: TokenSums,
    ) {
        let words = self.0.get_mut();
        words.store(Self::BUCKET_WORD, u64::from(token_count) << 32 | u64::from(index));
        words.store(Self::TOKENS_BEFORE_WORD, before.token_count.into());
        store_wide_sum(words, Self::WEIGHT_BEFORE_WORD, before.fixed_weight);
    }

    #[inline(always)]
    pub(super) fn bucket(&self) -> CutoffBucket {
        let both = self.0.get().load(Self::BUCKET_WORD);
        CutoffBucket { index: both as u32, token_count: (both >> 32) as u32 }
    }

    /// The sums before the tokens that are left.
    #[inline(always)]
    pub(super) fn sums_before(&self) -> TokenSums {
        let words = self.0.get();
        TokenSums {
            token_count: words.load(Self::TOKENS_BEFORE_WORD) as u32,
            fixed_weight: load_wide_sum(words, Self::WEIGHT_BEFORE_WORD),
        }
    }

    /// The tokens that are left have one logit, and so many of them come before the one that holds the limit.
    #[inline(always)]
    pub(super) fn set_skipped_ties(&mut self, count: u32) {
        self.0.get_mut().store(Self::SKIPPED_TIES_WORD, count.into());
    }

    #[inline(always)]
    pub(super) fn skipped_ties(&self) -> u32 {
        self.0.get().load(Self::SKIPPED_TIES_WORD) as u32
    }

    /// Ends the selection at a place, with its units and those before it.
    #[inline(always)]
    pub(super) fn set_cutoff(&mut self, place: u64, units: u64, before: WideSum) {
        let words = self.0.get_mut();
        words.store(Self::CUTOFF_WORD, place);
        words.store(Self::CUTOFF_WEIGHT_WORD, units);
        store_wide_sum(words, Self::WEIGHT_BEFORE_CUTOFF_WORD, before);
    }

    #[inline(always)]
    pub(super) fn cutoff(&self) -> u64 {
        self.0.get().load(Self::CUTOFF_WORD)
    }

    /// The units through that place, and so many `ties` behind it.
    #[inline(always)]
    pub(super) fn weight_through_cutoff(&self, ties: u32) -> WideSum {
        let words = self.0.get();
        load_wide_sum(words, Self::WEIGHT_BEFORE_CUTOFF_WORD)
            .plus(WideSum::from_u64(words.load(Self::CUTOFF_WEIGHT_WORD)).times(1 + ties))
    }
}
