//! What a selection looks for, and how far it has come. This lies in shared memory, since the passes over a
//! row have no registers for it, and only a few threads need it. One thread calls each method that writes.

use super::totals::{load_mass, store_mass};
use crate::primitives::region::Region;
use cluster_topk_abi::params::SearchMemory;
use cluster_topk_abi::sampling::{Limit, Mass, Sums};

/// A bucket of a histogram.
#[derive(Clone, Copy)]
pub(super) struct Bucket {
    pub(super) number: u32,
    /// The tokens that count in it. If the histogram has only units, they may be more.
    pub(super) tokens: u32,
}

impl Bucket {
    /// Whether it certainly has more tokens than a list has room for.
    #[inline(always)]
    pub(super) const fn is_crowded(self) -> bool {
        self.tokens > SearchMemory::PLACES
    }
}

pub(super) struct Target(Region<u64>);

impl Target {
    const MOST_TOKENS: u32 = 0;
    const MOST_UNITS: u32 = 1;
    const BUCKET: u32 = 3;
    const TOKENS_BEFORE: u32 = 4;
    const UNITS_BEFORE: u32 = 5;
    const TIES_BEFORE: u32 = 7;
    const PLACE: u32 = 8;
    const UNITS_OF_PLACE: u32 = 9;
    const UNITS_BEFORE_PLACE: u32 = 10;

    /// # Safety
    ///
    /// That of [`Memory::new`](super::Memory::new).
    #[inline(always)]
    pub(super) const unsafe fn new() -> Self {
        Self(Region::new(SearchMemory::TARGET, SearchMemory::TARGET_BYTES / 8))
    }

    /// Begins a selection of the token that holds a limit.
    #[inline(always)]
    pub(super) fn aim(&mut self, limit: Limit) {
        let words = self.0.get_mut();
        words.store(Self::MOST_TOKENS, limit.tokens.into());
        store_mass(words, Self::MOST_UNITS, limit.units);
        self.narrow(Bucket { number: 0, tokens: 0 }, Sums::default());
    }

    #[inline(always)]
    pub(super) fn limit(&self) -> Limit {
        let words = self.0.get();
        Limit { tokens: words.load(Self::MOST_TOKENS) as u32, units: load_mass(words, Self::MOST_UNITS) }
    }

    /// Leaves the tokens of a bucket, which have these sums `before` them.
    #[inline(always)]
    pub(super) fn narrow(&mut self, Bucket { number, tokens }: Bucket, before: Sums) {
        let words = self.0.get_mut();
        words.store(Self::BUCKET, u64::from(tokens) << 32 | u64::from(number));
        words.store(Self::TOKENS_BEFORE, before.tokens.into());
        store_mass(words, Self::UNITS_BEFORE, before.units);
    }

    #[inline(always)]
    pub(super) fn bucket(&self) -> Bucket {
        let both = self.0.get().load(Self::BUCKET);
        Bucket { number: both as u32, tokens: (both >> 32) as u32 }
    }

    /// The sums before the tokens that are left.
    #[inline(always)]
    pub(super) fn before(&self) -> Sums {
        let words = self.0.get();
        Sums { tokens: words.load(Self::TOKENS_BEFORE) as u32, units: load_mass(words, Self::UNITS_BEFORE) }
    }

    /// The tokens that are left have one logit, and so many of them come before the one that holds the limit.
    #[inline(always)]
    pub(super) fn skip_ties(&mut self, count: u32) {
        self.0.get_mut().store(Self::TIES_BEFORE, count.into());
    }

    #[inline(always)]
    pub(super) fn skipped_ties(&self) -> u32 {
        self.0.get().load(Self::TIES_BEFORE) as u32
    }

    /// Ends the selection at a place, with its units and those before it.
    #[inline(always)]
    pub(super) fn end_at(&mut self, place: u64, units: u64, before: Mass) {
        let words = self.0.get_mut();
        words.store(Self::PLACE, place);
        words.store(Self::UNITS_OF_PLACE, units);
        store_mass(words, Self::UNITS_BEFORE_PLACE, before);
    }

    #[inline(always)]
    pub(super) fn place(&self) -> u64 {
        self.0.get().load(Self::PLACE)
    }

    /// The units through that place, and so many `ties` behind it.
    #[inline(always)]
    pub(super) fn through(&self, ties: u32) -> Mass {
        let words = self.0.get();
        load_mass(words, Self::UNITS_BEFORE_PLACE)
            .and(Mass::of(words.load(Self::UNITS_OF_PLACE)).times(1 + ties))
    }
}
