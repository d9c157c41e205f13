//! Step 1 of a [search](super): the histogram of the row.

use super::Search;
use super::exponents::Exponents;
use super::histogram::{Histogram, TAIL, own_tail};
use super::target::{Target, aims};
use crate::apps::draw::vocabulary::Tiles;
use crate::apps::draw::{THREADS, anew};
use crate::arch::{Scalar, block};
use cluster_topk_abi::logits::{exp, is_possible};
use cluster_topk_abi::params::{DrawRule, Mass, Measure};

impl<K: Scalar> Search<'_, '_, K> {
    /// Makes the coarse histogram. Without a `k` that is less than the row's length it may have only units.
    ///
    /// # Safety
    ///
    /// That of [`begin`](Self::begin).
    #[inline(always)]
    pub(super) unsafe fn count(&mut self, k: Option<u32>, own_best: f32) {
        let bound = k.filter(|&k| k < THREADS).map_or(TAIL, |k| self.bound(own_best, k));
        match Exponents::of(self.rule).filter(|_| bound == TAIL) {
            Some(exponents) => self.add_all(exponents, k.is_some()),
            None => self.tiles = self.add_up_to(bound, own_best),
        }
        Histogram::coarse().merge(k.is_some());
        Histogram::coarse().finish(THREADS);
    }

    /// A bucket up to which more than `k` tokens count, by the best logit of each thread; or the last.
    ///
    /// # Safety
    ///
    /// The whole group calls it together.
    #[inline(always)]
    unsafe fn bound(&self, own_best: f32, k: u32) -> u32 {
        Histogram::fine().clear();
        block::sync();
        let counts = self.counts(own_best, self.weight(own_best));
        Histogram::fine().add_tokens(self.buckets.up_to(own_best, own_tail()), counts.into());
        Histogram::fine().merge(true);
        Histogram::fine().finish(THREADS);
        if aims() {
            Target::new(0).aim(Mass::of(k.into()));
        }
        let [bound] = Histogram::fine().find(Measure::Tokens);
        bound.number
    }

    /// Adds all of this thread's logits to the coarse histogram. Most of a search's time goes here, so a tile
    /// has no branch for each logit.
    ///
    /// # Safety
    ///
    /// That of [`Histogram::coarse`].
    #[inline(always)]
    unsafe fn add_all(&self, exponents: Exponents, has_top_k: bool) {
        let tail = own_tail();
        self.logits.visit_all(|tile| {
            let mut weights = tile.map(|logit| exp(exponents.of_logit(logit)));
            if self.rule.min_p > 0.0 {
                // The compiler must not do this for all rows to save the branch.
                let rule = anew(self.rule);
                weights = weights.map(|weight| rule.admitted(weight));
            }
            let buckets = tile.map(|logit| self.buckets.up_to(logit, tail));
            if has_top_k {
                for nth in 0..tile.len() {
                    Histogram::coarse().add_tokens(buckets[nth], self.counts(tile[nth], weights[nth]).into());
                }
            }
            Histogram::coarse().add_units(buckets, weights.map(DrawRule::units_of));
        });
    }

    /// Adds those up to the bucket `bound`, and returns the tiles that have any.
    ///
    /// # Safety
    ///
    /// That of [`Histogram::coarse`].
    #[inline(always)]
    unsafe fn add_up_to(&self, bound: u32, own_best: f32) -> Tiles {
        let is_within = |logit: f32| is_possible(logit) & (self.bucket(logit) <= bound);
        self.logits.visit(if is_within(own_best) { Tiles::MAX } else { 0 }, is_within, |logit, _| {
            self.add(&Histogram::coarse(), self.buckets.up_to(logit, own_tail()), logit);
            true
        })
    }
}
