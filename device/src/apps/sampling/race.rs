//! The [race](cluster_topk_abi::sampling::ScoreBounds) among the survivors of a row. Few of them get a score:
//!
//! 1. Each thread finds its favourite. In a long row the first pass may do that while it waits for memory,
//!    and then also sees the tokens that the filters remove. A later race among fewer tokens has the same
//!    favourites.
//! 2. The floors of the favourites that survive give the bar of a block or a team.
//! 3. The contenders get their entries. Nearly always they are favourites; a thread with another reads its
//!    tiles again.

use super::reduction::{BlockReductionSlot, GroupReductionSlot};
use super::row_logits::{LogitExtremes, RowLogits};
use super::tile::{LogitTile, for_each_flagged, item_mask_where};
use super::tile_cursor::TileBitmask;
use super::{NO_TOKEN, THREADS, group, race_for_row};
use crate::arch::Scalar;
use crate::arch::thread::WARP_SIZE;
use crate::primitives::region::SharedRegion;
use crate::primitives::rematerialize;
use cluster_topk_abi::logits::{from_descending_key, to_descending_key};
use cluster_topk_abi::params::{CutoffSearchLayout, SamplingParams};
use cluster_topk_abi::sampling::{ExponentialRace, SamplingRule, ScoreBounds};
use core::array::from_fn;

/// Of the tokens that have been given an entry the one that leads.
#[derive(Clone, Copy)]
pub(super) struct BestContender {
    /// Its low half is the id.
    pub(super) race_entry: u64,
    pub(super) logit: f32,
    /// The column.
    pub(super) token: u32,
}

impl BestContender {
    pub(super) const NONE: Self =
        Self { race_entry: ExponentialRace::NO_ENTRY, logit: f32::NEG_INFINITY, token: NO_TOKEN };

    /// Gives a survivor its entry. Columns with the same id can have the same entry, and then go by their place.
    #[inline(always)]
    pub(super) fn consider(
        &mut self,
        (rule, race): (SamplingRule, ExponentialRace),
        logit: f32,
        [token, id]: [u32; 2],
    ) {
        let other = Self { race_entry: rule.race_entry(race, logit, id), logit, token };
        let leads = (other.race_entry < self.race_entry)
            | (other.race_entry == self.race_entry) & (other.sort_key() < self.sort_key());
        *self = if leads { other } else { *self };
    }

    /// It is −1 if no token has raced.
    #[inline(always)]
    pub(super) const fn id(self) -> u32 {
        self.race_entry as u32
    }

    /// Its [place](SamplingRule::place).
    #[inline(always)]
    pub(super) const fn sort_key(self) -> u64 {
        SamplingRule::sort_key(self.logit, self.token)
    }
}

/// A thread's favourite, and the highest ceiling of its other tokens. NaNs count for nothing.
#[derive(Clone, Copy)]
pub(super) struct RaceFavorite {
    token: u32,
    logit: f32,
    upper_bound: f32,
    runner_up_bound: f32,
}

impl RaceFavorite {
    /// That of no tokens.
    pub(super) const EMPTY: Self = Self {
        token: 0,
        logit: f32::NAN,
        upper_bound: f32::NEG_INFINITY,
        runner_up_bound: f32::NEG_INFINITY,
    };

    /// That of a thread which has not looked for its favourite.
    const UNKNOWN: Self = Self { token: NO_TOKEN, ..Self::EMPTY };

    /// The same with one more token.
    #[allow(clippy::disallowed_methods, reason = "NaNs are to be lost")]
    #[inline(always)]
    pub(super) fn with_token(self, ceiling: f32, logit: f32, token: u32) -> Self {
        let leads = ceiling > self.upper_bound;
        Self {
            token: if leads { token } else { self.token },
            logit: if leads { logit } else { self.logit },
            upper_bound: self.upper_bound.max(ceiling),
            runner_up_bound: self.runner_up_bound.max(if leads { self.upper_bound } else { ceiling }),
        }
    }

    /// The same with the tile that begins with the token `first`.
    #[inline(always)]
    fn with_tile(self, bounds: ScoreBounds, (tile, ids): (LogitTile, LogitTile<u32>), first: u32) -> Self {
        (0..).zip(&tile).fold(self, |prospect, (item, &logit)| {
            prospect.with_token(
                bounds.upper_bound(logit, ids[item as usize]),
                logit,
                first + item * WARP_SIZE,
            )
        })
    }

    /// The favourite's column.
    #[inline(always)]
    pub(super) const fn token(self) -> u32 {
        self.token
    }

    /// The bar of some threads, if `least` finds the least of their words. The survivors end at `last`, and `id`
    /// is the favourite's.
    #[inline(always)]
    pub(super) fn score_threshold(
        self,
        (rule, last): (SamplingRule, u64),
        (bounds, id): (ScoreBounds, u32),
        least: impl FnOnce(u32) -> u32,
    ) -> f32 {
        let Self { token, logit, .. } = self;
        let floor = bounds.lower_bound(logit, id);
        from_descending_key(least(to_descending_key(if rule.may_win(logit, token, last) {
            floor
        } else {
            f32::NEG_INFINITY
        })))
    }
}

/// The race of a long row. It lies in shared memory, since a search has no registers for it.
pub(super) struct WholeRowRace<'p> {
    params: &'p SamplingParams,
    key: SharedRegion<u32>,
    /// Of each thread its [`RaceFavorite`], and its best logit.
    favorites: SharedRegion<u32>,
    threshold_slot: BlockReductionSlot,
}

impl<'p> WholeRowRace<'p> {
    /// Has one thread compute the key of this group's row, while the accountant reads other parameters.
    ///
    /// # Safety
    ///
    /// The launch provides [`CutoffSearchLayout`], and `params` describes live device memory. Each thread calls it
    /// once, and a barrier of the block comes before the key is used.
    #[inline(always)]
    pub(super) unsafe fn new(params: &'p SamplingParams, threshold_slot: BlockReductionSlot) -> Self {
        let mut key = SharedRegion::new(CutoffSearchLayout::RACE_KEY_OFFSET, 4);
        if rematerialize::thread_index() == THREADS - 1 - WARP_SIZE {
            let words = key.get_mut();
            (0..).zip(&race_for_row(params, group::row()).key).for_each(|(at, &word)| words.store(at, word));
        }
        Self {
            params,
            key,
            favorites: SharedRegion::new(CutoffSearchLayout::FAVORITES_OFFSET, 5 * THREADS),
            threshold_slot,
        }
    }

    #[inline(always)]
    fn load_race(&self) -> ExponentialRace {
        let words = self.key.get();
        ExponentialRace { key: from_fn(|at| words.load(at as u32)), first_id: self.params.first_id }
    }

    /// The first pass over the row. If it is given the `temperature`, it also finds the favourites.
    ///
    /// Also returns whether this thread may have met an empty place.
    ///
    /// # Safety
    ///
    /// That of [`RowLogits::extremes`].
    #[inline(always)]
    pub(super) unsafe fn first_pass<K: Scalar>(
        &mut self,
        logits: &RowLogits<'_, K>,
        temperature: Option<f32>,
        slot: GroupReductionSlot,
    ) -> (LogitExtremes, bool) {
        let (mut own, mut has_empty_place) = (RaceFavorite::UNKNOWN, temperature.is_none());
        let extremes = match temperature {
            Some(temperature) => {
                let bounds = ScoreBounds::with_zero_origin(self.load_race(), temperature);
                own = RaceFavorite::EMPTY;
                // The ceilings need the ids anyway, so they are loaded once, here.
                let extremes = logits.assume_no_empty_slots().find_extremes_with(slot, |tile, first| {
                    let ids = logits.load_tile_ids(first);
                    let is_empty = |nth: usize| logits.has_ids() & (ids[nth] == NO_TOKEN);
                    has_empty_place |= (0..tile.len()).fold(false, |any, nth| any | is_empty(nth));
                    let tile = from_fn(|nth| if is_empty(nth) { f32::NAN } else { tile[nth] });
                    own = own.with_tile(bounds, (tile, ids), first);
                    tile
                });
                if !ScoreBounds::can_use_zero_origin(SamplingRule {
                    temperature,
                    ..SamplingRule::plain_softmax(extremes.row_range.max_logit)
                }) {
                    own = RaceFavorite::UNKNOWN;
                }
                extremes
            }
            None => logits.find_extremes(slot),
        };
        self.store_favorite(own);
        self.favorites
            .get_mut()
            .store(4 * THREADS + rematerialize::thread_index(), extremes.thread_best_logit.to_bits());
        (extremes, has_empty_place)
    }

    #[inline(always)]
    fn store_favorite(&mut self, RaceFavorite { token, logit, upper_bound, runner_up_bound }: RaceFavorite) {
        let (words, own) = (self.favorites.get_mut(), rematerialize::thread_index());
        let all = [token, logit.to_bits(), upper_bound.to_bits(), runner_up_bound.to_bits()];
        (0..).zip(&all).for_each(|(nth, &word)| words.store(nth * THREADS + own, word));
    }

    #[inline(always)]
    fn load_thread_word(&self, nth: u32) -> u32 {
        self.favorites.get().load(nth * THREADS + rematerialize::thread_index())
    }

    /// The largest of this thread's logits, after the first pass.
    #[inline(always)]
    pub(super) fn thread_best_logit(&self) -> f32 {
        f32::from_bits(self.load_thread_word(4))
    }

    /// Of the favourites above a logit the logit of that with the highest ceiling, or a NaN if there is none.
    ///
    /// # Safety
    ///
    /// That of a [`GroupReductionSlot`]. It follows a [`leader`](Self::leader).
    #[inline(always)]
    pub(super) unsafe fn backup_logit(&self, above: f32, slot: GroupReductionSlot) -> f32 {
        let (logit, ceiling) = (self.load_thread_word(1), f32::from_bits(self.load_thread_word(2)));
        let own = u64::from(to_descending_key(ceiling)) << 32 | u64::from(logit);
        f32::from_bits(slot.reduce_min_u64(if f32::from_bits(logit) > above { own } else { u64::MAX }) as u32)
    }

    /// The first of the tokens up to the place `last`, of which this thread has its own in these `tiles`. If
    /// logits have changed, there may be none.
    ///
    /// # Safety
    ///
    /// The whole group calls it together, after the first pass. `last` lies behind no place that an earlier
    /// call had, unless logits have changed.
    #[inline(always)]
    pub(super) unsafe fn find_winner<K: Scalar>(
        &mut self,
        (logits, tiles): (&RowLogits<'_, K>, TileBitmask),
        (rule, last): (SamplingRule, u64),
        slot: GroupReductionSlot,
    ) -> BestContender {
        let race = self.load_race();
        let (bounds, least) = (ScoreBounds::new(race, rule), rule.min_winning_logit(last));
        let [logit, upper_bound, runner_up_bound] =
            [1, 2, 3].map(|nth| f32::from_bits(self.load_thread_word(nth)));
        let mut own = RaceFavorite { token: self.load_thread_word(0), logit, upper_bound, runner_up_bound };
        let tiles = if self.thread_best_logit() >= least { tiles } else { 0 };
        if own.token == RaceFavorite::UNKNOWN.token {
            own = RaceFavorite::EMPTY;
            logits.visit_tiles_prefetched(tiles, |tile, first| {
                let heavy = tile.map(|logit| if logit >= least { logit } else { f32::NAN });
                own = own.with_tile(bounds, (heavy, logits.load_tile_ids(first)), first);
                Some(false)
            });
            self.store_favorite(own);
        }
        let for_bar = self.threshold_slot.reuse_without_sync();
        let own_id = logits.id(own.token);
        let bar =
            own.score_threshold((rule, last), (bounds, own_id), |word| for_bar.reduce_min(THREADS, word));

        let contends =
            |logit: f32, ceiling: f32| (logit >= least) & ScoreBounds::reaches_threshold(ceiling, bar);
        let mut leader = BestContender::NONE;
        let mut meet = |logit: f32, token: u32, id: u32| {
            if rule.may_win(logit, token, last) {
                leader.consider((rule, race), logit, [token, id]);
            }
        };
        if (tiles != 0) & ScoreBounds::reaches_threshold(own.runner_up_bound, bar) {
            logits.visit_tiles(tiles, |tile, first| {
                let ids = logits.load_tile_ids(first);
                let ceiling = |nth: usize| bounds.upper_bound(tile[nth], ids[nth]);
                let marks = item_mask_where(from_fn(|nth| contends(tile[nth], ceiling(nth))), u32::from);
                for_each_flagged(tile, marks, |logit, item| {
                    let token = first + item * WARP_SIZE;
                    meet(logit, token, logits.id(token));
                });
                false
            });
        } else if contends(own.logit, own.upper_bound) {
            meet(own.logit, own.token, own_id);
        }
        // A block that read the logit for itself might see another, and then take other branches.
        let [race_entry, place] = slot.reduce_min_with_payload(leader.race_entry, leader.sort_key());
        let token = if logits.has_ids() { place } else { race_entry } as u32;
        BestContender { race_entry, logit: SamplingRule::logit_from_sort_key(place), token }
    }
}
