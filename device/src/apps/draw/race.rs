//! The [race](cluster_topk_abi::params::ScoreBounds) among the survivors of a row. Few of them get a score:
//!
//! 1. Each thread finds its favourite. In a long row the first pass may do that while it waits for memory,
//!    and then also sees the tokens that the filters remove.
//! 2. The floors of the favourites that survive give the bar of a block or a team.
//! 3. The contenders get their entries. Nearly always they are favourites; a thread with another reads its
//!    tiles again.

use super::slots::{BlockSlot, GroupSlot};
use super::tile::{Tile, for_marked, marks_of};
use super::vocabulary::Logits;
use super::walk::Tiles;
use super::{NO_TOKEN, THREADS, group, race_of};
use crate::arch::Scalar;
use crate::arch::thread::WARP;
use crate::primitives::afresh;
use crate::primitives::region::Region;
use cluster_topk_abi::logits::{descending, number_of};
use cluster_topk_abi::params::{DrawParams, DrawRule, Mass, Race, ScoreBounds, SearchMemory};
use core::array::from_fn;

/// Of the tokens that have been given an entry the one that leads.
#[derive(Clone, Copy)]
pub(super) struct Leader {
    pub(super) entry: u64,
    logit: f32,
}

impl Leader {
    pub(super) const NONE: Self = Self { entry: Race::NO_ENTRY, logit: f32::NEG_INFINITY };

    /// Gives a survivor its entry.
    #[inline(always)]
    pub(super) fn meet(&mut self, rule: DrawRule, race: Race, logit: f32, token: u32) {
        let entry = rule.entry(race, logit, token);
        *self = if entry < self.entry { Self { entry, logit } } else { *self };
    }

    /// Its token, and its log-probability among survivors with `total` units, if that is wanted.
    #[inline(always)]
    pub(super) fn drawn(self, params: &DrawParams, rule: DrawRule, total: Mass) -> (u32, f32) {
        match self.entry as u32 {
            // Its divisions would take a good part of the time of a very short row.
            token if token == NO_TOKEN || params.log_probabilities == 0 => (token, f32::NEG_INFINITY),
            token => (token, rule.log_probability(self.logit, total)),
        }
    }
}

/// A thread's favourite, and the highest ceiling of its other tokens. NaNs count for nothing.
#[derive(Clone, Copy)]
pub(super) struct Prospect {
    token: u32,
    logit: f32,
    ceiling: f32,
    of_others: f32,
}

impl Prospect {
    /// That of no tokens.
    pub(super) const EMPTY: Self =
        Self { token: 0, logit: f32::NAN, ceiling: f32::NEG_INFINITY, of_others: f32::NEG_INFINITY };

    /// The same with one more token.
    #[allow(clippy::disallowed_methods, reason = "NaNs are to be lost")]
    #[inline(always)]
    pub(super) fn with(self, ceiling: f32, logit: f32, token: u32) -> Self {
        let leads = ceiling > self.ceiling;
        Self {
            token: if leads { token } else { self.token },
            logit: if leads { logit } else { self.logit },
            ceiling: self.ceiling.max(ceiling),
            of_others: self.of_others.max(if leads { self.ceiling } else { ceiling }),
        }
    }

    /// The same with the tile that begins with the token `first`.
    #[inline(always)]
    pub(super) fn with_tile(self, bounds: ScoreBounds, tile: Tile, first: u32) -> Self {
        (0..).zip(&tile).fold(self, |prospect, (item, &logit)| {
            let token = first + item * WARP;
            prospect.with(bounds.ceiling(logit, token), logit, token)
        })
    }

    /// The bar of some threads, if `least` finds the least of their words. The survivors end at `last`.
    #[inline(always)]
    pub(super) fn bar(
        self,
        (rule, last): (DrawRule, u64),
        bounds: ScoreBounds,
        least: impl FnOnce(u32) -> u32,
    ) -> f32 {
        let Self { token, logit, .. } = self;
        let floor = bounds.floor(logit, token);
        number_of(least(descending(if rule.may_win(logit, token, last) { floor } else { f32::NEG_INFINITY })))
    }
}

/// The race of a long row. It lies in shared memory, since a search has no registers for it.
pub(super) struct LongRace {
    key: Region<u32>,
    /// Of each thread its [`Prospect`], and its best logit.
    prospects: Region<u32>,
}

impl LongRace {
    /// # Safety
    ///
    /// The launch provides [`SearchMemory`]. Each thread calls it once.
    #[inline(always)]
    pub(super) const unsafe fn new() -> Self {
        Self {
            key: Region::new(SearchMemory::RACE, 4),
            prospects: Region::new(SearchMemory::PROSPECTS, 5 * THREADS),
        }
    }

    /// Has one thread compute the key of this group's row, while the accountant may read other parameters.
    ///
    /// # Safety
    ///
    /// `params` describes live device memory. A barrier of the block comes before the key is used.
    #[inline(always)]
    pub(super) unsafe fn fetch_key(&mut self, params: &DrawParams) {
        if afresh::thread_index() == THREADS - 1 - WARP {
            let words = self.key.get_mut();
            (0..).zip(&race_of(params, group::row()).0).for_each(|(at, &word)| words.store(at, word));
        }
    }

    #[inline(always)]
    fn key(&self) -> Race {
        let words = self.key.get();
        Race(from_fn(|at| words.load(at as u32)))
    }

    #[inline(always)]
    pub(super) fn bounds(&self, rule: DrawRule) -> ScoreBounds {
        ScoreBounds::new(self.key(), rule.temperature)
    }

    /// Keeps what the first pass has learnt about this thread's tokens.
    #[inline(always)]
    pub(super) fn keep(&mut self, Prospect { token, logit, ceiling, of_others }: Prospect, own_best: f32) {
        let (words, own) = (self.prospects.get_mut(), afresh::thread_index());
        let all = [token, logit.to_bits(), ceiling.to_bits(), of_others.to_bits(), own_best.to_bits()];
        (0..).zip(&all).for_each(|(nth, &word)| words.store(nth * THREADS + own, word));
    }

    /// The token that wins. The survivors end at `last`, and this thread has its own in these `tiles`. Unless
    /// the first pass `has_favourites`, another finds them. If logits have changed, the token may be −1.
    ///
    /// # Safety
    ///
    /// The whole group calls it together, after [`keep`](Self::keep).
    #[inline(always)]
    pub(super) unsafe fn winner<K: Scalar>(
        &self,
        (logits, tiles, has_favourites): (&Logits<'_, K>, Tiles, bool),
        (rule, last): (DrawRule, u64),
        for_bar: BlockSlot,
        for_winner: GroupSlot,
    ) -> u32 {
        let (race, bounds, least) = (self.key(), self.bounds(rule), rule.least_winning_logit(last));
        let word = |nth: u32| self.prospects.get().load(nth * THREADS + afresh::thread_index());
        let [logit, ceiling, of_others, own_best] = [1, 2, 3, 4].map(|nth| f32::from_bits(word(nth)));
        let mut own = Prospect { token: word(0), logit, ceiling, of_others };
        let tiles = if own_best >= least { tiles } else { 0 };
        let ceilings = |tile: Tile, first: u32| -> Tile {
            from_fn(|nth| bounds.ceiling(tile[nth], first + nth as u32 * WARP))
        };
        if !has_favourites {
            logits.stream(tiles, |tile, first| {
                own = own.with_tile(
                    bounds,
                    tile.map(|logit| if logit >= least { logit } else { f32::NAN }),
                    first,
                );
                Some(false)
            });
        }
        let bar = own.bar((rule, last), bounds, |word| for_bar.least(THREADS, word));

        let contends = |logit: f32, ceiling: f32| (logit >= least) & ScoreBounds::reaches(ceiling, bar);
        let mut leader = Leader::NONE;
        let mut meet = |logit: f32, token: u32| {
            if rule.may_win(logit, token, last) {
                leader.meet(rule, race, logit, token);
            }
        };
        if (tiles != 0) & ScoreBounds::reaches(own.of_others, bar) {
            logits.visit_tiles(tiles, |tile, first| {
                let ceilings = ceilings(tile, first);
                let marks = marks_of(from_fn(|nth| contends(tile[nth], ceilings[nth])), u32::from);
                for_marked(tile, marks, |logit, item| meet(logit, first + item * WARP));
                false
            });
        } else if contends(own.logit, own.ceiling) {
            meet(own.logit, own.token);
        }
        for_winner.least_wide(leader.entry) as u32
    }
}
