//! What a search looks for, and how far it has come. This lies in shared memory, since the passes over a row
//! have no registers for it, and only one warp needs it.

use crate::apps::draw::{THREADS, carve, own_index};
use crate::arch::shared::Shared;
use cluster_topk_abi::params::{Mass, SearchMemory, Sums};

/// Whether this is the thread that computes targets. Its warp has the fewest logits.
#[inline(always)]
pub(in super::super) fn aims() -> bool {
    own_index() == THREADS - 1
}

/// The units of the tokens that top-k and top-p have left so far. Only the thread that [`aims`] uses it.
pub(in super::super) struct Total(Shared<u64>);

impl Total {
    /// # Safety
    ///
    /// The launch provides [`SearchMemory`].
    #[inline(always)]
    pub(in super::super) unsafe fn new() -> Self {
        Self(carve(SearchMemory::TOTAL, 2))
    }

    #[inline(always)]
    pub(in super::super) fn get(&self) -> Mass {
        load_mass(self.0, 0)
    }

    #[inline(always)]
    pub(super) fn set(&self, units: Mass) {
        store_mass(self.0, 0, units);
    }
}

/// A bucket of a histogram.
#[derive(Clone, Copy)]
pub(super) struct Bucket {
    pub(super) number: u32,
    /// The tokens that count in it.
    pub(super) tokens: u32,
}

impl Bucket {
    /// The number of no bucket.
    pub(super) const UNKNOWN: u32 = u32::MAX;
}

pub(super) struct Target(Shared<u64>);

impl Target {
    const MASS: u32 = 0;
    const TOKENS_BEFORE: u32 = 2;
    const UNITS_BEFORE: u32 = 3;
    const BUCKET: u32 = 5;
    const PLACE: u32 = 6;
    const UNITS_OF_PLACE: u32 = 7;
    const UNITS_BEFORE_PLACE: u32 = 8;

    /// # Safety
    ///
    /// The launch provides [`SearchMemory`], and `number` is 0 or 1.
    #[inline(always)]
    pub(super) unsafe fn new(number: u32) -> Self {
        let offset = SearchMemory::TARGETS + number * SearchMemory::TARGET_BYTES;
        Self(carve(offset, SearchMemory::TARGET_BYTES / 8))
    }

    /// Begins a search for the token that has `mass` before it. It is in no bucket yet. One thread.
    #[inline(always)]
    pub(super) fn aim(&self, mass: Mass) {
        self.aim_within(mass, Bucket { number: Bucket::UNKNOWN, tokens: 0 }, Sums::default());
    }

    /// The same if its bucket is known.
    #[inline(always)]
    pub(super) fn aim_within(&self, mass: Mass, bucket: Bucket, before: Sums) {
        store_mass(self.0, Self::MASS, mass);
        self.narrow(bucket, before);
    }

    #[inline(always)]
    pub(super) fn mass(&self) -> Mass {
        load_mass(self.0, Self::MASS)
    }

    /// The sums before the tokens that are left.
    #[inline(always)]
    pub(super) fn before(&self) -> Sums {
        Sums { tokens: self.0.load(Self::TOKENS_BEFORE) as u32, units: load_mass(self.0, Self::UNITS_BEFORE) }
    }

    /// Leaves the tokens of a bucket. One thread.
    #[inline(always)]
    pub(super) fn narrow(&self, Bucket { number, tokens }: Bucket, before: Sums) {
        self.0.store(Self::BUCKET, u64::from(tokens) << 32 | u64::from(number));
        self.0.store(Self::TOKENS_BEFORE, before.tokens.into());
        store_mass(self.0, Self::UNITS_BEFORE, before.units);
    }

    #[inline(always)]
    pub(super) fn bucket(&self) -> Bucket {
        let both = self.0.load(Self::BUCKET);
        Bucket { number: both as u32, tokens: (both >> 32) as u32 }
    }

    /// Ends the search at a place, with its units and those before it. One thread.
    #[inline(always)]
    pub(super) fn hit(&self, place: u64, units: u64, before: Mass) {
        self.0.store(Self::PLACE, place);
        self.0.store(Self::UNITS_OF_PLACE, units);
        store_mass(self.0, Self::UNITS_BEFORE_PLACE, before);
    }

    #[inline(always)]
    pub(super) fn place(&self) -> u64 {
        self.0.load(Self::PLACE)
    }

    /// The units through that place, and so many `ties` behind it.
    #[inline(always)]
    pub(super) fn through(&self, ties: u32) -> Mass {
        let Mass(halves) = Mass::of(self.0.load(Self::UNITS_OF_PLACE));
        load_mass(self.0, Self::UNITS_BEFORE_PLACE).and(Mass(halves.map(|half| half * (1 + u64::from(ties)))))
    }
}

#[inline(always)]
fn load_mass(from: Shared<u64>, at: u32) -> Mass {
    Mass([from.load(at), from.load(at + 1)])
}

#[inline(always)]
fn store_mass(to: Shared<u64>, at: u32, Mass([high, low]): Mass) {
    to.store(at, high);
    to.store(at + 1, low);
}
