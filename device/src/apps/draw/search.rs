//! Selections among the tokens of a whole row, by count or by units, without a sort:
//!
//! 1. One histogram of the row serves all of them. It adds up the tokens and the units of each
//!    [bucket](DrawRule::bucket).
//! 2. A pass finds the first and the last [place](DrawRule::place) in the bucket that holds the target. If
//!    these are the same, that is the token.
//! 3. Otherwise a histogram of the places between them gives a narrower bucket for step 2. These passes read
//!    only the tiles that have any.
//!
//! If logits change while the kernel runs, the token is wrong, but each round still narrows the places.

use super::vocabulary::{Logits, THREADS, Tiles};
use super::{least, own_index, prefix_sums};
use crate::arch::shared::Shared;
use crate::arch::{Scalar, block, opaque, thread};
use cluster_topk_abi::logits::is_possible;
use cluster_topk_abi::params::{DrawParams, DrawRule, Mass, Measure, Sums};

const BUCKETS: u32 = DrawRule::BUCKETS;

/// The whole block calls its methods together. They use the reductions 0, 2 and 3.
pub(super) struct Search<'l, 'p, K> {
    logits: &'l Logits<'p, K>,
    rule: DrawRule,
    /// Whether every possible token counts, or only those that have units.
    counts_all: bool,
    coarse: Histogram,
    fine: Histogram,
}

impl<'l, 'p, K: Scalar> Search<'l, 'p, K> {
    /// # Safety
    ///
    /// The launch has a thread for each bucket, and [`DrawParams::SHARED_BYTES`]. The whole block calls it
    /// together, once.
    #[inline(always)]
    pub(super) unsafe fn begin(logits: &'l Logits<'p, K>, rule: DrawRule, counts_all: bool) -> Self {
        let [coarse, fine] = [0, 1].map(|number| Histogram::new(number));
        coarse.clear();
        // What is found if no bucket holds the target.
        if thread::index() < 4 {
            coarse.found.store(thread::index(), (BUCKETS - 1).into());
        }
        block::sync();
        Self { logits, rule, counts_all, coarse, fine }
    }

    /// A bucket up to which more than `k` tokens lie, by the best logit of each thread; or the last.
    ///
    /// # Safety
    ///
    /// The whole block calls it together, right after [`begin`](Self::begin).
    #[inline(always)]
    pub(super) unsafe fn bound(&self, own_best: f32, k: u32) -> u32 {
        self.fine.clear();
        block::sync();
        if is_possible(own_best) {
            self.fine.add(self.rule.bucket(own_best), 0);
        }
        self.fine.aim(Mass::of(k.into()));
        self.fine.find(Sums::default(), Measure::Tokens)
    }

    /// Makes the histogram of the tokens in this thread's `tiles`, up to the bucket `bound`. Returns the
    /// tiles that have any, and the sums of all.
    ///
    /// # Safety
    ///
    /// The whole block calls it together, once.
    #[inline(always)]
    pub(super) unsafe fn count(&self, tiles: Tiles, bound: u32) -> (Tiles, Sums) {
        let tiles = self.logits.visit(tiles, |logit, _| {
            let bucket = self.rule.bucket(logit);
            bucket <= bound && self.add(&self.coarse, bucket, logit)
        });
        (tiles, self.coarse.sums()[2])
    }

    /// Adds a token if it counts, and says whether it does.
    #[inline(always)]
    fn add(&self, to: &Histogram, bucket: u32, logit: f32) -> bool {
        let units = self.rule.admitted_units(logit);
        let counts = units > 0 || self.counts_all && is_possible(logit);
        if counts {
            to.add(bucket, units);
        }
        counts
    }

    /// The selection that [`DrawRule::draw_unsorted`] describes, among this thread's `tiles` and those of the
    /// others.
    ///
    /// # Safety
    ///
    /// The whole block calls it together, after [`count`](Self::count).
    #[inline(always)]
    pub(super) unsafe fn find(&self, mut tiles: Tiles, measure: Measure, target: Mass) -> (u64, Mass) {
        let Self { logits, rule, coarse, fine, .. } = self;
        coarse.aim(target);
        let bucket = coarse.find(Sums::default(), measure);
        let mut places = 0..=u64::MAX;
        loop {
            let (mut first, mut last) = (u64::MAX, 0);
            tiles = logits.visit(tiles, |logit, token| {
                if rule.bucket(logit) != bucket {
                    return false;
                }
                // Few logits come here. The compiler must not do this for all to save the branch.
                let place = DrawRule::place(logit, opaque(token));
                let is_within = is_possible(logit) && places.contains(&place);
                if is_within {
                    (first, last) = (first.min(place), last.max(place));
                }
                is_within
            });
            fine.clear();
            let (first, last) = (least(THREADS, 2, first), !least(THREADS, 3, !last));
            if first >= last {
                // Without any place the token is −1.
                return (first, fine.before().units);
            }
            let shift = ((last - first).ilog2() + 1).saturating_sub(BUCKETS.ilog2());
            logits.visit(tiles, |logit, token| {
                if rule.bucket(logit) != bucket {
                    return false;
                }
                let offset = DrawRule::place(logit, opaque(token)).wrapping_sub(first);
                offset <= last - first && self.add(fine, (offset >> shift) as u32, logit)
            });
            let digit = fine.find(fine.before(), measure);
            let first = first.wrapping_add(u64::from(digit) << shift);
            places = first..=first.wrapping_add((1 << shift) - 1);
        }
    }
}

/// The tokens and the units of each bucket.
struct Histogram {
    /// The tokens, and the three words of the units from the lowest on.
    words: Shared<u32>,
    /// The bucket that was found last in either histogram, the sums before it, and the target. The passes
    /// over a row have no registers for them.
    found: Shared<u64>,
}

impl Histogram {
    /// # Safety
    ///
    /// The launch provides the shared memory, and `number` is 0 or 1.
    #[inline(always)]
    unsafe fn new(number: u32) -> Self {
        let words = Shared::carve(DrawParams::REDUCTION_BYTES + 16 * BUCKETS * number, 4 * BUCKETS);
        let found = Shared::carve(DrawParams::REDUCTION_BYTES + 32 * BUCKETS, 6);
        Self { words, found }
    }

    /// Empties this thread's bucket. A barrier is to follow.
    #[inline(always)]
    fn clear(&self) {
        let bucket = own_index();
        (0..4).for_each(|part| self.words.store(part * BUCKETS + bucket, 0));
    }

    /// Adds a token.
    #[inline(always)]
    fn add(&self, bucket: u32, units: u64) {
        self.words.add(bucket, 1);
        if units > 0 {
            let overflows =
                |part: u32, word: u32| self.words.fetch_add(part * BUCKETS + bucket, word) > !word;
            let middle = ((units >> 32) as u32).wrapping_add(overflows(1, units as u32).into());
            if middle > 0 && overflows(2, middle) {
                self.words.add(3 * BUCKETS + bucket, 1);
            }
        }
    }

    /// The sums before this thread's bucket, its own, and those of all.
    ///
    /// # Safety
    ///
    /// The whole block calls it together.
    #[inline(always)]
    unsafe fn sums(&self) -> [Sums; 3] {
        block::sync();
        let bucket = own_index();
        let [tokens, low, middle, high] =
            [0, 1, 2, 3].map(|part| u64::from(self.words.load(part * BUCKETS + bucket)));
        let own = [tokens, high << 32 | middle, low];
        let [before, all] = prefix_sums(THREADS, 0, own);
        [before, own, all].map(sums_of)
    }

    /// Sets the target of both histograms, right before a [`find`](Self::find).
    #[inline(always)]
    fn aim(&self, Mass([high, low]): Mass) {
        if own_index() == 0 {
            self.found.store(4, high);
            self.found.store(5, low);
        }
    }

    /// The bucket that holds the target. `outside` are the sums before all buckets.
    ///
    /// # Safety
    ///
    /// The whole block calls it together.
    #[inline(always)]
    unsafe fn find(&self, outside: Sums, measure: Measure) -> u32 {
        let [before, own, _] = self.sums();
        let (before, target) = (outside.and(before), Mass([4, 5].map(|at| self.found.load(at))));
        if before.and(own).by(measure).exceeds(target) && !before.by(measure).exceeds(target) {
            let Sums { tokens, units: Mass([high, low]) } = before;
            (0..)
                .zip(&[own_index().into(), tokens.into(), high, low])
                .for_each(|(at, &word)| self.found.store(at, word));
        }
        block::sync();
        self.found.load(0) as u32
    }

    /// The sums before the bucket that was found last.
    #[inline(always)]
    fn before(&self) -> Sums {
        sums_of([1, 2, 3].map(|at| self.found.load(at)))
    }
}

#[inline(always)]
const fn sums_of([tokens, high, low]: [u64; 3]) -> Sums {
    Sums { tokens: tokens as u32, units: Mass([high, low]) }
}
