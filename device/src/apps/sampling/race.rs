//! Runs the [exponential race](ExponentialRace) among the survivors of a row. Cheap [`ScoreBounds`] rule out
//! most tokens, so only a few need an exact score:
//!
//! 1. Each thread finds its *favourite*: its token with the highest upper bound. In a long row, the first
//!    pass can do this while it waits for memory. That pass does not know the cutoff yet, so the favourite
//!    may be a token that the filters remove. If the race is repeated among fewer tokens, the favourites are
//!    reused.
//! 2. The highest lower bound among the surviving favourites of a block or a team is its *score threshold*.
//! 3. The *contenders*, whose upper bounds reach the threshold, get exact scores. Nearly all contenders are
//!    favourites. A thread that may have another contender reads its tiles again.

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

/// The token with the highest exact score among those considered so far.
#[derive(Clone, Copy)]
pub(super) struct BestContender {
    /// The token's [race entry](SamplingRule::race_entry), whose low 32 bits are the token's id.
    pub(super) race_entry: u64,
    pub(super) logit: f32,
    /// The token's column. The kernel for sorted candidates stores the candidate's rank instead.
    pub(super) token: u32,
}

impl BestContender {
    /// The initial value, which every real contender beats.
    pub(super) const NONE: Self =
        Self { race_entry: ExponentialRace::NO_ENTRY, logit: f32::NEG_INFINITY, token: NO_TOKEN };

    /// Computes the exact score of the survivor in column `token`, and keeps the survivor if it beats the
    /// current best. Columns with the same id can have the same race entry, in which case the smaller sort
    /// key wins.
    #[inline(always)]
    pub(super) fn consider(
        &mut self,
        (rule, race): (SamplingRule, ExponentialRace),
        logit: f32,
        [token, id]: [u32; 2],
    ) {
        let other = Self { race_entry: rule.race_entry(race, logit, id), logit, token };
        let is_better = (other.race_entry < self.race_entry)
            | (other.race_entry == self.race_entry) & (other.sort_key() < self.sort_key());
        *self = if is_better { other } else { *self };
    }

    /// Returns the token's id, or −1 if no token has been considered.
    #[inline(always)]
    pub(super) const fn id(self) -> u32 {
        self.race_entry as u32
    }

    /// Returns the token's [sort key](SamplingRule::sort_key).
    #[inline(always)]
    pub(super) const fn sort_key(self) -> u64 {
        SamplingRule::sort_key(self.logit, self.token)
    }
}

/// A thread's *favourite*: the token with the highest [score upper bound](ScoreBounds::upper_bound) among the
/// thread's tokens. Bounds that are NaN are ignored.
#[derive(Clone, Copy)]
pub(super) struct RaceFavorite {
    token: u32,
    logit: f32,
    upper_bound: f32,
    /// The highest upper bound among the thread's other tokens.
    runner_up_bound: f32,
}

impl RaceFavorite {
    /// The favourite of an empty set of tokens.
    pub(super) const EMPTY: Self = Self {
        token: 0,
        logit: f32::NAN,
        upper_bound: f32::NEG_INFINITY,
        runner_up_bound: f32::NEG_INFINITY,
    };

    /// A placeholder that says that the thread has yet to look for its favourite.
    const UNKNOWN: Self = Self { token: NO_TOKEN, ..Self::EMPTY };

    /// Returns the favourite after also considering `token`, whose score is at most `upper_bound`.
    #[allow(clippy::disallowed_methods, reason = "NaNs should be ignored here")]
    #[inline(always)]
    pub(super) fn with_token(self, upper_bound: f32, logit: f32, token: u32) -> Self {
        let is_better = upper_bound > self.upper_bound;
        Self {
            token: if is_better { token } else { self.token },
            logit: if is_better { logit } else { self.logit },
            upper_bound: self.upper_bound.max(upper_bound),
            runner_up_bound: self.runner_up_bound.max(if is_better { self.upper_bound } else { upper_bound }),
        }
    }

    /// Returns the favourite after also considering the tile that starts at `first_token`.
    #[inline(always)]
    fn with_tile(
        self,
        bounds: ScoreBounds,
        (tile, ids): (LogitTile, LogitTile<u32>),
        first_token: u32,
    ) -> Self {
        (0..).zip(&tile).fold(self, |favorite, (item, &logit)| {
            favorite.with_token(
                bounds.upper_bound(logit, ids[item as usize]),
                logit,
                first_token + item * WARP_SIZE,
            )
        })
    }

    /// Returns the favourite's column.
    #[inline(always)]
    pub(super) const fn token(self) -> u32 {
        self.token
    }

    /// Returns the score threshold of a block or a team: the highest lower bound among its threads'
    /// favourites that [may win](SamplingRule::may_win). A token whose upper bound is below the threshold
    /// cannot win.
    ///
    /// `id` is the id of this thread's favourite. `reduce_min` must return the minimum of its argument over
    /// the block or team.
    #[inline(always)]
    pub(super) fn score_threshold(
        self,
        (rule, cutoff): (SamplingRule, u64),
        (bounds, id): (ScoreBounds, u32),
        reduce_min: impl FnOnce(u32) -> u32,
    ) -> f32 {
        let Self { token, logit, .. } = self;
        let lower_bound = bounds.lower_bound(logit, id);
        // The highest bound has the smallest descending key.
        from_descending_key(reduce_min(to_descending_key(if rule.may_win(logit, token, cutoff) {
            lower_bound
        } else {
            f32::NEG_INFINITY
        })))
    }
}

// The indices of the arrays in `WholeRowRace::favorites`.
const TOKEN_ARRAY: u32 = 0;
const LOGIT_ARRAY: u32 = 1;
const UPPER_BOUND_ARRAY: u32 = 2;
const RUNNER_UP_BOUND_ARRAY: u32 = 3;
const THREAD_BEST_LOGIT_ARRAY: u32 = 4;

/// The state of the race in a long row. It is stored in shared memory, because the cutoff search leaves no
/// registers for it.
pub(super) struct WholeRowRace<'p> {
    params: &'p SamplingParams,
    /// The row's [random key](ExponentialRace::key), from which each token's random number is derived. It has
    /// four words.
    random_key: SharedRegion<u32>,
    /// Five arrays with one word per thread. The first four hold the fields of the thread's [`RaceFavorite`],
    /// in order, and the fifth holds the thread's largest logit.
    favorites: SharedRegion<u32>,
    /// The slot for the reduction that finds the score threshold.
    threshold_slot: BlockReductionSlot,
}

impl<'p> WholeRowRace<'p> {
    /// Creates the race for this group's row. The last thread of the second-last warp computes the random
    /// key. Meanwhile the control thread, which is in the last warp, loads the row's other parameters.
    ///
    /// # Safety
    ///
    /// The launch must provide the shared memory of [`CutoffSearchLayout`], and `params` must describe live
    /// device memory. Each thread must call this once, and a block barrier must precede any use of the key.
    #[inline(always)]
    pub(super) unsafe fn new(params: &'p SamplingParams, threshold_slot: BlockReductionSlot) -> Self {
        let mut random_key = SharedRegion::new(CutoffSearchLayout::RACE_KEY_OFFSET, 4);
        // `rematerialize::thread_index` is the thread's index, hidden from the optimiser to save registers.
        if rematerialize::thread_index() == THREADS - 1 - WARP_SIZE {
            let words = random_key.get_mut();
            (0..).zip(&race_for_row(params, group::row()).key).for_each(|(i, &word)| words.store(i, word));
        }
        Self {
            params,
            random_key,
            favorites: SharedRegion::new(CutoffSearchLayout::FAVORITES_OFFSET, 5 * THREADS),
            threshold_slot,
        }
    }

    #[inline(always)]
    fn load_race(&self) -> ExponentialRace {
        let words = self.random_key.get();
        ExponentialRace { key: from_fn(|i| words.load(i as u32)), first_id: self.params.first_id }
    }

    /// Makes the first pass over the row, which finds the extremes of its logits. If a `temperature` is
    /// given, the pass also finds each thread's favourite.
    ///
    /// The second result says whether this thread may have an empty slot, that is, a column with the id −1.
    /// Without a `temperature`, the pass does not keep track of that, and the result is always true.
    ///
    /// # Safety
    ///
    /// The conditions of [`RowLogits::find_extremes`] apply. If a `temperature` is given, a block barrier
    /// must have followed [`new`](Self::new), because the pass then reads the random key.
    #[inline(always)]
    pub(super) unsafe fn first_pass<K: Scalar>(
        &mut self,
        logits: &RowLogits<'_, K>,
        temperature: Option<f32>,
        slot: GroupReductionSlot,
    ) -> (LogitExtremes, bool) {
        let (mut favorite, mut may_have_empty_slot) = (RaceFavorite::UNKNOWN, temperature.is_none());
        let extremes = match temperature {
            Some(temperature) => {
                // The best logit is not known yet, so these bounds measure the logits from zero instead.
                let bounds = ScoreBounds::with_zero_origin(self.load_race(), temperature);
                favorite = RaceFavorite::EMPTY;
                // The upper bounds need the ids anyway, so this closure also excludes the empty slots. That
                // avoids loading the ids twice.
                let extremes =
                    logits.assume_no_empty_slots().find_extremes_with(slot, |tile, first_token| {
                        let ids = logits.load_tile_ids(first_token);
                        let is_empty = |i: usize| logits.has_ids() & (ids[i] == NO_TOKEN);
                        may_have_empty_slot |= (0..tile.len()).fold(false, |any, i| any | is_empty(i));
                        let tile = from_fn(|i| if is_empty(i) { f32::NAN } else { tile[i] });
                        favorite = favorite.with_tile(bounds, (tile, ids), first_token);
                        tile
                    });
                // If the best logit is far from zero, those bounds are too loose, so discard the favourite.
                if !ScoreBounds::can_use_zero_origin(SamplingRule {
                    temperature,
                    ..SamplingRule::plain_softmax(extremes.row_range.max_logit)
                }) {
                    favorite = RaceFavorite::UNKNOWN;
                }
                extremes
            }
            None => logits.find_extremes(slot),
        };
        self.store_favorite(favorite);
        self.favorites.get_mut().store(
            THREAD_BEST_LOGIT_ARRAY * THREADS + rematerialize::thread_index(),
            extremes.thread_best_logit.to_bits(),
        );
        (extremes, may_have_empty_slot)
    }

    #[inline(always)]
    fn store_favorite(&mut self, RaceFavorite { token, logit, upper_bound, runner_up_bound }: RaceFavorite) {
        let (words, thread) = (self.favorites.get_mut(), rematerialize::thread_index());
        let fields = [token, logit.to_bits(), upper_bound.to_bits(), runner_up_bound.to_bits()];
        (0..).zip(&fields).for_each(|(array, &word)| words.store(array * THREADS + thread, word));
    }

    /// Loads this thread's word from one of the five arrays in `favorites`.
    #[inline(always)]
    fn load_thread_word(&self, array: u32) -> u32 {
        self.favorites.get().load(array * THREADS + rematerialize::thread_index())
    }

    /// Returns the largest of this thread's logits. It is valid after the first pass.
    #[inline(always)]
    pub(super) fn thread_best_logit(&self) -> f32 {
        f32::from_bits(self.load_thread_word(THREAD_BEST_LOGIT_ARRAY))
    }

    /// Returns the logit of the token that would probably win if the current winner were rejected. Among the
    /// group's favourites with a logit above `winner_logit`, this is the one with the highest upper bound.
    /// The result is NaN if there is no such favourite.
    ///
    /// # Safety
    ///
    /// The conditions of [`GroupReductionSlot`] apply. [`find_winner`](Self::find_winner) must have run.
    #[inline(always)]
    pub(super) unsafe fn backup_logit(&self, winner_logit: f32, slot: GroupReductionSlot) -> f32 {
        let (logit_bits, upper_bound) =
            (self.load_thread_word(LOGIT_ARRAY), f32::from_bits(self.load_thread_word(UPPER_BOUND_ARRAY)));
        // The smallest packed value has the highest upper bound, and carries its logit in the low half. The
        // low half of `u64::MAX` is a NaN.
        let packed = u64::from(to_descending_key(upper_bound)) << 32 | u64::from(logit_bits);
        f32::from_bits(slot.reduce_min_u64(if f32::from_bits(logit_bits) > winner_logit {
            packed
        } else {
            u64::MAX
        }) as u32)
    }

    /// Returns the winner of the race among the tokens that pass min-p and whose sort key is at most
    /// `cutoff`. `tiles` must include all of this thread's tiles that contain such a token. If the logits
    /// change while the kernel runs, there may be no winner.
    ///
    /// # Safety
    ///
    /// The whole group must call this together, after the first pass. `cutoff` must not exceed the cutoff of
    /// an earlier call, unless the logits have changed. The reason is that the favourites are reused, and an
    /// earlier call may have chosen them only among the tokens within its own cutoff.
    #[inline(always)]
    pub(super) unsafe fn find_winner<K: Scalar>(
        &mut self,
        (logits, tiles): (&RowLogits<'_, K>, TileBitmask),
        (rule, cutoff): (SamplingRule, u64),
        slot: GroupReductionSlot,
    ) -> BestContender {
        let race = self.load_race();
        let (bounds, min_logit) = (ScoreBounds::new(race, rule), rule.min_winning_logit(cutoff));
        let [logit, upper_bound, runner_up_bound] = [LOGIT_ARRAY, UPPER_BOUND_ARRAY, RUNNER_UP_BOUND_ARRAY]
            .map(|array| f32::from_bits(self.load_thread_word(array)));
        let mut favorite =
            RaceFavorite { token: self.load_thread_word(TOKEN_ARRAY), logit, upper_bound, runner_up_bound };
        // A thread whose logits are all too low to win reads no tiles.
        let tiles = if self.thread_best_logit() >= min_logit { tiles } else { 0 };
        if favorite.token == RaceFavorite::UNKNOWN.token {
            favorite = RaceFavorite::EMPTY;
            logits.visit_tiles_prefetched(tiles, |tile, first_token| {
                let eligible = tile.map(|logit| if logit >= min_logit { logit } else { f32::NAN });
                favorite =
                    favorite.with_tile(bounds, (eligible, logits.load_tile_ids(first_token)), first_token);
                // Continue with the next tile. The pass's bitmask of flagged tiles is not needed.
                Some(false)
            });
            self.store_favorite(favorite);
        }
        // Each earlier call of `find_winner` has ended with another reduction, whose barrier has freed this
        // slot.
        let threshold_slot = self.threshold_slot.reuse_without_sync();
        let favorite_id = logits.id(favorite.token);
        let threshold = favorite.score_threshold((rule, cutoff), (bounds, favorite_id), |key| {
            threshold_slot.reduce_min(THREADS, key)
        });

        let is_contender = |logit: f32, upper_bound: f32| {
            (logit >= min_logit) & ScoreBounds::reaches_threshold(upper_bound, threshold)
        };
        let mut thread_best = BestContender::NONE;
        let mut consider = |logit: f32, token: u32, id: u32| {
            if rule.may_win(logit, token, cutoff) {
                thread_best.consider((rule, race), logit, [token, id]);
            }
        };
        // If the thread's second-highest upper bound reaches the threshold, the favourite may not be its only
        // contender, so the thread reads its tiles again.
        if (tiles != 0) & ScoreBounds::reaches_threshold(favorite.runner_up_bound, threshold) {
            logits.visit_tiles(tiles, |tile, first_token| {
                let ids = logits.load_tile_ids(first_token);
                let upper_bound_at = |i: usize| bounds.upper_bound(tile[i], ids[i]);
                let contender_mask =
                    item_mask_where(from_fn(|i| is_contender(tile[i], upper_bound_at(i))), u32::from);
                for_each_flagged(tile, contender_mask, |logit, item| {
                    let token = first_token + item * WARP_SIZE;
                    consider(logit, token, logits.id(token));
                });
                // The pass's bitmask of flagged tiles is not needed.
                false
            });
        } else if is_contender(favorite.logit, favorite.upper_bound) {
            consider(favorite.logit, favorite.token, favorite_id);
        }
        // The winner's logit is passed through the reduction. If each block loaded it instead, and the logits
        // were changing, the blocks could see different values and take different branches.
        let [race_entry, sort_key] =
            slot.reduce_min_with_payload(thread_best.race_entry, thread_best.sort_key());
        // The low half of a sort key is the column. The low half of a race entry is the id, which equals the
        // column if the row has no ids.
        let token = if logits.has_ids() { sort_key } else { race_entry } as u32;
        BestContender { race_entry, logit: SamplingRule::logit_from_sort_key(sort_key), token }
    }
}
