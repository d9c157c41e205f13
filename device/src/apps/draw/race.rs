//! The [race](cluster_topk_abi::sampling::ScoreBounds) among the survivors of a row. Few of them get a score:
//!
//! 1. Each thread finds its favourite. In a long row the first pass may do that while it waits for memory,
//!    and then also sees the tokens that the filters remove. A later race among fewer tokens has the same
//!    favourites.
//! 2. The floors of the favourites that survive give the bar of a block or a team.
//! 3. The contenders get their entries. Nearly always they are favourites; a thread with another reads its
//!    tiles again.

use super::slots::{BlockSlot, GroupSlot};
use super::tile::{Tile, for_marked, marks_of};
use super::vocabulary::{Extremes, Logits};
use super::walk::Tiles;
use super::{NO_TOKEN, THREADS, group, race_of};
use crate::arch::Scalar;
use crate::arch::thread::WARP;
use crate::primitives::afresh;
use crate::primitives::region::Region;
use cluster_topk_abi::logits::{descending, number_of};
use cluster_topk_abi::params::{DrawParams, SearchMemory};
use cluster_topk_abi::sampling::{DrawRule, Race, ScoreBounds};
use core::array::from_fn;

/// Of the tokens that have been given an entry the one that leads.
#[derive(Clone, Copy)]
pub(super) struct Leader {
    /// Its low half is the id.
    pub(super) entry: u64,
    pub(super) logit: f32,
    /// The column.
    pub(super) token: u32,
}

impl Leader {
    pub(super) const NONE: Self = Self { entry: Race::NO_ENTRY, logit: f32::NEG_INFINITY, token: NO_TOKEN };

    /// Gives a survivor its entry. Columns with the same id can have the same entry, and then go by their place.
    #[inline(always)]
    pub(super) fn meet(&mut self, (rule, race): (DrawRule, Race), logit: f32, [token, id]: [u32; 2]) {
        let other = Self { entry: rule.entry(race, logit, id), logit, token };
        let leads = (other.entry < self.entry) | (other.entry == self.entry) & (other.place() < self.place());
        *self = if leads { other } else { *self };
    }

    /// It is −1 if no token has raced.
    #[inline(always)]
    pub(super) const fn id(self) -> u32 {
        self.entry as u32
    }

    /// Its [place](DrawRule::place).
    #[inline(always)]
    pub(super) const fn place(self) -> u64 {
        DrawRule::place(self.logit, self.token)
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

    /// That of a thread which has not looked for its favourite.
    const UNKNOWN: Self = Self { token: NO_TOKEN, ..Self::EMPTY };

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
    fn with_tile(self, bounds: ScoreBounds, (tile, ids): (Tile, Tile<u32>), first: u32) -> Self {
        (0..).zip(&tile).fold(self, |prospect, (item, &logit)| {
            prospect.with(bounds.ceiling(logit, ids[item as usize]), logit, first + item * WARP)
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
    pub(super) fn bar(
        self,
        (rule, last): (DrawRule, u64),
        (bounds, id): (ScoreBounds, u32),
        least: impl FnOnce(u32) -> u32,
    ) -> f32 {
        let Self { token, logit, .. } = self;
        let floor = bounds.floor(logit, id);
        number_of(least(descending(if rule.may_win(logit, token, last) { floor } else { f32::NEG_INFINITY })))
    }
}

/// The race of a long row. It lies in shared memory, since a search has no registers for it.
pub(super) struct LongRace<'p> {
    params: &'p DrawParams,
    key: Region<u32>,
    /// Of each thread its [`Prospect`], and its best logit.
    prospects: Region<u32>,
    for_bar: BlockSlot,
}

impl<'p> LongRace<'p> {
    /// Has one thread compute the key of this group's row, while the accountant reads other parameters.
    ///
    /// # Safety
    ///
    /// The launch provides [`SearchMemory`], and `params` describes live device memory. Each thread calls it
    /// once, and a barrier of the block comes before the key is used.
    #[inline(always)]
    pub(super) unsafe fn new(params: &'p DrawParams, for_bar: BlockSlot) -> Self {
        let mut key = Region::new(SearchMemory::RACE, 4);
        if afresh::thread_index() == THREADS - 1 - WARP {
            let words = key.get_mut();
            (0..).zip(&race_of(params, group::row()).key).for_each(|(at, &word)| words.store(at, word));
        }
        Self { params, key, prospects: Region::new(SearchMemory::PROSPECTS, 5 * THREADS), for_bar }
    }

    #[inline(always)]
    fn race(&self) -> Race {
        let words = self.key.get();
        Race { key: from_fn(|at| words.load(at as u32)), first_id: self.params.first_id }
    }

    /// The first pass over the row. If it is given the `temperature`, it also finds the favourites.
    ///
    /// Also returns whether this thread may have met an empty place.
    ///
    /// # Safety
    ///
    /// That of [`Logits::extremes`].
    #[inline(always)]
    pub(super) unsafe fn first_pass<K: Scalar>(
        &mut self,
        logits: &Logits<'_, K>,
        temperature: Option<f32>,
        slot: GroupSlot,
    ) -> (Extremes, bool) {
        let (mut own, mut has_empty_place) = (Prospect::UNKNOWN, temperature.is_none());
        let extremes = match temperature {
            Some(temperature) => {
                let bounds = ScoreBounds::from_zero(self.race(), temperature);
                own = Prospect::EMPTY;
                // The ceilings need the ids anyway, so they are loaded once, here.
                let extremes = logits.without_empty_places().extremes_with(slot, |tile, first| {
                    let ids = logits.ids_of_tile(first);
                    let is_empty = |nth: usize| logits.has_ids() & (ids[nth] == NO_TOKEN);
                    has_empty_place |= (0..tile.len()).fold(false, |any, nth| any | is_empty(nth));
                    let tile = from_fn(|nth| if is_empty(nth) { f32::NAN } else { tile[nth] });
                    own = own.with_tile(bounds, (tile, ids), first);
                    tile
                });
                if !ScoreBounds::are_from_zero(DrawRule {
                    temperature,
                    ..DrawRule::plain(extremes.of_row.largest)
                }) {
                    own = Prospect::UNKNOWN;
                }
                extremes
            }
            None => logits.extremes(slot),
        };
        self.keep(own);
        self.prospects.get_mut().store(4 * THREADS + afresh::thread_index(), extremes.own_best.to_bits());
        (extremes, has_empty_place)
    }

    #[inline(always)]
    fn keep(&mut self, Prospect { token, logit, ceiling, of_others }: Prospect) {
        let (words, own) = (self.prospects.get_mut(), afresh::thread_index());
        let all = [token, logit.to_bits(), ceiling.to_bits(), of_others.to_bits()];
        (0..).zip(&all).for_each(|(nth, &word)| words.store(nth * THREADS + own, word));
    }

    #[inline(always)]
    fn own_word(&self, nth: u32) -> u32 {
        self.prospects.get().load(nth * THREADS + afresh::thread_index())
    }

    /// The largest of this thread's logits, after the first pass.
    #[inline(always)]
    pub(super) fn own_best(&self) -> f32 {
        f32::from_bits(self.own_word(4))
    }

    /// Of the favourites above a logit the logit of that with the highest ceiling, or a NaN if there is none.
    ///
    /// # Safety
    ///
    /// That of a [`GroupSlot`]. It follows a [`leader`](Self::leader).
    #[inline(always)]
    pub(super) unsafe fn reserve(&self, above: f32, slot: GroupSlot) -> f32 {
        let (logit, ceiling) = (self.own_word(1), f32::from_bits(self.own_word(2)));
        let own = u64::from(descending(ceiling)) << 32 | u64::from(logit);
        f32::from_bits(slot.least_wide(if f32::from_bits(logit) > above { own } else { u64::MAX }) as u32)
    }

    /// The first of the tokens up to the place `last`, of which this thread has its own in these `tiles`. If
    /// logits have changed, there may be none.
    ///
    /// # Safety
    ///
    /// The whole group calls it together, after the first pass. `last` lies behind no place that an earlier
    /// call had, unless logits have changed.
    #[inline(always)]
    pub(super) unsafe fn leader<K: Scalar>(
        &mut self,
        (logits, tiles): (&Logits<'_, K>, Tiles),
        (rule, last): (DrawRule, u64),
        slot: GroupSlot,
    ) -> Leader {
        let race = self.race();
        let (bounds, least) = (ScoreBounds::new(race, rule), rule.least_winning_logit(last));
        let [logit, ceiling, of_others] = [1, 2, 3].map(|nth| f32::from_bits(self.own_word(nth)));
        let mut own = Prospect { token: self.own_word(0), logit, ceiling, of_others };
        let tiles = if self.own_best() >= least { tiles } else { 0 };
        if own.token == Prospect::UNKNOWN.token {
            own = Prospect::EMPTY;
            logits.stream(tiles, |tile, first| {
                let heavy = tile.map(|logit| if logit >= least { logit } else { f32::NAN });
                own = own.with_tile(bounds, (heavy, logits.ids_of_tile(first)), first);
                Some(false)
            });
            self.keep(own);
        }
        let for_bar = self.for_bar.behind_barrier();
        let own_id = logits.id(own.token);
        let bar = own.bar((rule, last), (bounds, own_id), |word| for_bar.least(THREADS, word));

        let contends = |logit: f32, ceiling: f32| (logit >= least) & ScoreBounds::reaches(ceiling, bar);
        let mut leader = Leader::NONE;
        let mut meet = |logit: f32, token: u32, id: u32| {
            if rule.may_win(logit, token, last) {
                leader.meet((rule, race), logit, [token, id]);
            }
        };
        if (tiles != 0) & ScoreBounds::reaches(own.of_others, bar) {
            logits.visit_tiles(tiles, |tile, first| {
                let ids = logits.ids_of_tile(first);
                let ceiling = |nth: usize| bounds.ceiling(tile[nth], ids[nth]);
                let marks = marks_of(from_fn(|nth| contends(tile[nth], ceiling(nth))), u32::from);
                for_marked(tile, marks, |logit, item| {
                    let token = first + item * WARP;
                    meet(logit, token, logits.id(token));
                });
                false
            });
        } else if contends(own.logit, own.ceiling) {
            meet(own.logit, own.token, own_id);
        }
        // A block that read the logit for itself might see another, and then take other branches.
        let [entry, place] = slot.least_with(leader.entry, leader.place());
        let token = if logits.has_ids() { place } else { entry } as u32;
        Leader { entry, logit: DrawRule::logit_at(place), token }
    }
}
