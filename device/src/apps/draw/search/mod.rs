//! Selections among the tokens of a whole row, by count or by units, without a sort:
//!
//! 1. One histogram of the row serves all of them. It adds up the tokens and the units of each
//!    [bucket](Buckets). With a small `k` the best logits of the threads bound the candidates, so that most
//!    tokens are left out.
//! 2. A pass gathers the [places](DrawRule::place) of the bucket that holds the target in a list. It also
//!    gathers those of the bucket that will probably hold the next target, which then needs no pass.
//! 3. While many are left, a histogram of the parts of their span gives a narrower one.
//! 4. The few [finalists](Finalists) are compared with each other.
//!
//! If the list has no room for a bucket, as with many ties, step 3 reads the row instead, and step 2 follows
//! again. These passes read only the tiles that have any of the places.
//!
//! The blocks of a [group] add up their histograms and join their lists. These hold integers, so all blocks
//! find the same, and take the same branches. That is so even if logits change while the kernel runs. The
//! token is wrong then, but each round still narrows the places.

mod buckets;
mod count;
mod exponents;
mod finalists;
mod gather;
mod histogram;
mod list;
mod rank;
mod span;
mod target;

pub(super) use target::{Total, aims};

use super::vocabulary::{Logits, Tiles};
use super::{anew, apart, group};
use crate::arch::{Scalar, block};
use buckets::Buckets;
use cluster_topk_abi::logits::{is_possible, number_of};
use cluster_topk_abi::params::{DrawRule, Mass, Measure};
use finalists::Finalists;
use histogram::{Histogram, TAIL};
use list::Lists;
use target::{Bucket, Target};

/// The tokens that top-k counts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Counted {
    Possible,
    /// Those that can be drawn.
    WithUnits,
}

/// The whole group calls its methods together.
pub(super) struct Search<'l, 'p, K> {
    logits: &'l Logits<'p, K>,
    rule: DrawRule,
    buckets: Buckets,
    counted: Counted,
    /// This thread's tiles that the histogram has.
    tiles: Tiles,
    /// Whether the lists have been used.
    has_gathered: bool,
    /// The list that has the bucket of the guess at the next target.
    ahead: Option<u32>,
}

/// Empties the memory of a search.
///
/// # Safety
///
/// The launch provides [`SearchMemory`](cluster_topk_abi::params::SearchMemory). Each thread calls it, and a
/// barrier of the block follows.
#[inline(always)]
pub(super) unsafe fn clear() {
    Histogram::coarse().clear();
    Lists::new().clear();
}

impl<'l, 'p, K: Scalar> Search<'l, 'p, K> {
    /// Makes the histogram, and says whether more than `k` tokens count.
    ///
    /// # Safety
    ///
    /// The whole group calls it together, once, after [`clear`] and [`Logits::bests`], which has given
    /// `own_best`.
    #[inline(always)]
    pub(super) unsafe fn begin(
        logits: &'l Logits<'p, K>,
        (rule, k): (DrawRule, u32),
        own_best: f32,
        counted: Counted,
    ) -> (Self, bool) {
        let has_top_k = k < logits.length();
        let buckets = Buckets::of(rule, has_top_k);
        let mut search =
            Self { logits, rule, buckets, counted, tiles: Tiles::MAX, has_gathered: false, ahead: None };
        search.count(has_top_k.then_some(k), own_best);
        let all = Histogram::coarse().all();
        if aims() {
            Total::new().set(all.units);
        }
        // Without a top-k the blocks have not added up their tokens, but no part of them exceeds `k`.
        (search, k < all.tokens)
    }

    #[inline(always)]
    fn bucket(&self, logit: f32) -> u32 {
        self.buckets.up_to(logit, TAIL)
    }

    /// The weight of a logit if min-p leaves it, and else 0.
    #[inline(always)]
    fn weight(&self, logit: f32) -> f32 {
        let rule = anew(self.rule);
        rule.admitted(rule.weight(logit))
    }

    #[inline(always)]
    fn counts(&self, logit: f32, weight: f32) -> bool {
        if self.counted == Counted::Possible { is_possible(logit) } else { DrawRule::has_units(weight) }
    }

    /// Adds a token if it counts.
    #[inline(always)]
    fn add(&self, to: &Histogram, bucket: u32, logit: f32) {
        let weight = self.weight(logit);
        if self.counts(logit, weight) {
            to.add(bucket, DrawRule::units_of(weight));
        }
    }

    /// The selection that [`DrawRule::draw_unsorted`] describes: the place for the first of the `targets`. A
    /// second one is a guess at that of the next call. The thread that [`aims`] computes them from the
    /// [`Total`].
    ///
    /// # Safety
    ///
    /// The whole group calls it together, with one or two targets.
    #[inline(always)]
    pub(super) unsafe fn find<const N: usize>(
        &mut self,
        measure: Measure,
        targets: impl FnOnce(Mass) -> [Mass; N],
    ) -> u64 {
        let [target, guess] = [0, 1].map(|number| Target::new(number));
        let ahead = self.ahead.take();
        if aims() {
            let masses = targets(Total::new().get());
            let is_as_guessed = apart(ahead.is_some())
                && guess.before().next_hold(
                    Histogram::coarse().sums(guess.bucket().number),
                    measure,
                    masses[0],
                );
            // With one branch for both conditions ptxas abandons a convergence barrier.
            if apart(is_as_guessed) {
                target.aim_within(masses[0], guess.bucket(), guess.before());
            } else {
                (0..).zip(&masses).for_each(|(number, &mass)| Target::new(number).aim(mass));
            }
            Finalists::new().clear();
        }
        block::sync();
        let list = ahead.filter(|_| target.bucket().number != Bucket::UNKNOWN).unwrap_or_else(|| {
            self.list_bucket::<N>(measure);
            0
        });
        self.rank(list, measure);
        target.place()
    }

    /// Leaves the tokens up to the one that was found last, and so many `ties` of it, in the [`Total`].
    ///
    /// # Safety
    ///
    /// It follows a [`find`](Self::find).
    #[inline(always)]
    pub(super) unsafe fn cut(&self, ties: u32) {
        if aims() {
            Total::new().set(Target::new(0).through(ties));
        }
    }

    /// The number of tokens behind a place that have its logit.
    ///
    /// # Safety
    ///
    /// The whole group calls it together, at most once, after a [`find`](Self::find).
    #[inline(always)]
    pub(super) unsafe fn ties_behind(&self, place: u64) -> u32 {
        let is_tied = |logit: f32| logit == logit_at(place);
        let mut own = 0;
        self.logits.visit(self.tiles, is_tied, |_, token| {
            own += u32::from(token > place as u32);
            true
        });
        group::sum(0, own)
    }
}

/// The logit of the token at a place.
#[inline(always)]
pub(super) const fn logit_at(place: u64) -> f32 {
    number_of((place >> 32) as u32)
}
