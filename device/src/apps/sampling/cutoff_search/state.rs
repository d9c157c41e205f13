//! The limit and the progress of a [cutoff search](super). They are stored in shared memory, because the
//! passes over a row leave no registers for them, and only a few threads need them.

use super::totals::{load_wide_sum, store_wide_sum};
use crate::primitives::region::SharedRegion;
use cluster_topk_abi::params::CutoffSearchLayout;
use cluster_topk_abi::sampling::{CutoffLimit, TokenSums, WideSum};

/// The bucket to which a search has been narrowed. It belongs to whichever histogram, coarse or fine,
/// narrowed the search last.
#[derive(Clone, Copy)]
pub(super) struct CutoffBucket {
    pub(super) index: u32,
    /// The number of tokens in the bucket that [top-k chooses from](super::CountedTokens). If the histogram
    /// sums only weights, this is a lower bound.
    pub(super) token_count: u32,
}

impl CutoffBucket {
    /// Returns whether the bucket is known to have more tokens than the list can hold.
    #[inline(always)]
    pub(super) const fn is_overfull(self) -> bool {
        self.token_count > CutoffSearchLayout::LIST_CAPACITY
    }
}

/// The [`CutoffLimit`] of a search, the bucket to which the search has been narrowed, and finally its result.
/// Only one thread at a time may call a method that writes.
pub(super) struct CutoffState(SharedRegion<u64>);

impl CutoffState {
    // The offsets of the fields, in 64-bit words. A `WideSum` takes two words.
    const MAX_TOKENS_WORD: u32 = 0;
    const MAX_WEIGHT_WORD: u32 = 1;
    const BUCKET_WORD: u32 = 3;
    const TOKENS_BEFORE_WORD: u32 = 4;
    const WEIGHT_BEFORE_WORD: u32 = 5;
    const SKIPPED_TIES_WORD: u32 = 7;
    const CUTOFF_WORD: u32 = 8;
    const CUTOFF_WEIGHT_WORD: u32 = 9;
    const WEIGHT_BEFORE_CUTOFF_WORD: u32 = 10;

    /// Creates the handle to the state's shared memory, without initialising it.
    ///
    /// # Safety
    ///
    /// The conditions of [`CutoffSearchMemory::new`](super::CutoffSearchMemory::new) apply.
    #[inline(always)]
    pub(super) const unsafe fn new() -> Self {
        Self(SharedRegion::new(CutoffSearchLayout::STATE_OFFSET, CutoffSearchLayout::STATE_BYTES / 8))
    }

    /// Resets the state to search the whole row for the cutoff token of `limit`.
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

    /// Records that the cutoff token is in the given bucket. `sums_before_bucket` is the count and the total
    /// weight of all tokens in the earlier buckets.
    #[inline(always)]
    pub(super) fn narrow_to_bucket(
        &mut self,
        CutoffBucket { index, token_count }: CutoffBucket,
        sums_before_bucket: TokenSums,
    ) {
        let words = self.0.get_mut();
        words.store(Self::BUCKET_WORD, u64::from(token_count) << 32 | u64::from(index));
        words.store(Self::TOKENS_BEFORE_WORD, sums_before_bucket.token_count.into());
        store_wide_sum(words, Self::WEIGHT_BEFORE_WORD, sums_before_bucket.fixed_weight);
    }

    #[inline(always)]
    pub(super) fn bucket(&self) -> CutoffBucket {
        let packed = self.0.get().load(Self::BUCKET_WORD);
        CutoffBucket { index: packed as u32, token_count: (packed >> 32) as u32 }
    }

    /// Returns the count and the total weight of all tokens before the current bucket.
    #[inline(always)]
    pub(super) fn sums_before(&self) -> TokenSums {
        let words = self.0.get();
        TokenSums {
            token_count: words.load(Self::TOKENS_BEFORE_WORD) as u32,
            fixed_weight: load_wide_sum(words, Self::WEIGHT_BEFORE_WORD),
        }
    }

    /// Records the number of tokens that tie with the cutoff token and come before it. The search uses this
    /// when all remaining tokens have the same logit.
    #[inline(always)]
    pub(super) fn set_skipped_ties(&mut self, count: u32) {
        self.0.get_mut().store(Self::SKIPPED_TIES_WORD, count.into());
    }

    /// Returns the number of ties before the cutoff token. The search skips over them, but the sampler keeps
    /// them.
    #[inline(always)]
    pub(super) fn skipped_ties(&self) -> u32 {
        self.0.get().load(Self::SKIPPED_TIES_WORD) as u32
    }

    /// Records the result of the search: the cutoff token's sort key and fixed-point weight, and the total
    /// weight of the tokens before it.
    #[inline(always)]
    pub(super) fn set_cutoff(&mut self, sort_key: u64, weight: u64, weight_before: WideSum) {
        let words = self.0.get_mut();
        words.store(Self::CUTOFF_WORD, sort_key);
        words.store(Self::CUTOFF_WEIGHT_WORD, weight);
        store_wide_sum(words, Self::WEIGHT_BEFORE_CUTOFF_WORD, weight_before);
    }

    /// Returns the sort key of the cutoff token, once the search has finished.
    #[inline(always)]
    pub(super) fn cutoff(&self) -> u64 {
        self.0.get().load(Self::CUTOFF_WORD)
    }

    /// Returns the total weight of the tokens up to and including the cutoff token, plus `ties` further
    /// tokens with the same logit.
    #[inline(always)]
    pub(super) fn weight_through_cutoff(&self, ties: u32) -> WideSum {
        let words = self.0.get();
        load_wide_sum(words, Self::WEIGHT_BEFORE_CUTOFF_WORD)
            .plus(WideSum::from_u64(words.load(Self::CUTOFF_WEIGHT_WORD)).times(1 + ties))
    }
}
