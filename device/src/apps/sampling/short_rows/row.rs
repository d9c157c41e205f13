//! A short row in the registers of its team, and the passes over it.

use super::team::{Team, any_team};
use crate::apps::sampling::exponents::FastExponent;
use crate::apps::sampling::interval::LogitInterval;
use crate::apps::sampling::race::{BestContender, RaceFavorite};
use crate::apps::sampling::row_logits::RowLogits;
use crate::arch::{Scalar, opaque};
use cluster_topk_abi::logits::{exp, from_descending_key, to_descending_key};
use cluster_topk_abi::params::TeamLayout;
use cluster_topk_abi::sampling::{ExponentialRace, SamplingRule, ScoreBounds, Softmax, TokenSums, WideSum};
use core::array::from_fn;

const MAX_ITEMS: usize = TeamLayout::MAX_ITEMS_PER_THREAD as usize;
const ITEMS_PER_CHUNK: usize = TeamLayout::ITEMS_PER_CHUNK as usize;

/// Evaluates `$body` for the first item of each chunk that a thread with so many `$items` has, and at least
/// of one. It is no loop, since an index that the compiler does not know would move the row to local memory.
///
/// A `light` pass takes pairs of chunks, since its work on one would cost less than the branch.
macro_rules! for_chunks {
    (heavy, $($rest:tt)*) => { for_chunks!(@every 1, [0 1 2 3 4 5 6 7], $($rest)*) };
    (light, $($rest:tt)*) => { for_chunks!(@every 2, [0 1 2 3 4 5 6 7], $($rest)*) };
    (@every $step:literal, [$($chunk:literal)*], $items:expr, |$first:ident| $body:expr) => {{
        const { assert!([$($chunk),*].len() * ITEMS_PER_CHUNK == MAX_ITEMS) };
        // Hidden, or each comparison would hold a predicate throughout the kernel, which has too few.
        let items = opaque($items);
        'chunks: {$({
            let chunk: usize = $chunk;
            let $first = ITEMS_PER_CHUNK * chunk;
            if chunk > 0 && chunk.is_multiple_of($step) && $first as u32 >= items {
                break 'chunks;
            }
            $body;
        })*}
    }};
}

/// The same for each item of these chunks.
macro_rules! for_items {
    ($work:ident, $items:expr, |$item:ident| $body:expr) => {
        for_chunks!($work, $items, |first| for $item in first..first + ITEMS_PER_CHUNK {
            $body;
        })
    };
}

/// A bit for each of a thread's items.
pub(super) type TeamItemMask = u32;

/// # Safety
///
/// Its unsafe methods are called as those of a [`Team`].
pub(super) struct TeamRow<'t> {
    pub(super) team: &'t Team,
    pub(super) length: u32,
    /// The most items that a thread has. It is the same for all, so that they skip the same chunks.
    items_per_thread: u32,
    /// [`RowLogits::absent_logit`] for the tokens that the mask excludes, or that are past the end of the row.
    logits: [f32; MAX_ITEMS],
    /// 0 unless the row [is weighed](Self::weigh).
    weights: [f32; MAX_ITEMS],
    has_weights: bool,
}

impl<'t> TeamRow<'t> {
    #[inline(always)]
    pub(super) fn load<K: Scalar>(team: &'t Team, from: &RowLogits<'_, K>) -> Self {
        let items = team.items_per_thread();
        // Hidden, or the compiler would set all that remain anew before each chunk.
        let all = |number: f32| -> [f32; MAX_ITEMS] { from_fn(|_| f32::from_bits(opaque(number.to_bits()))) };
        let (mut logits, mut next) =
            (all(from.absent_logit()), from.strided_loader(team.token(0), team.threads()));
        // All loads begin before the first logit is used.
        for_items!(heavy, items, |item| logits[item] = f32::from_bits(next().widen() as u32));
        if K::BYTES < 4 {
            for_chunks!(heavy, items, |first| {
                let chunk = from.widen_to_f32::<ITEMS_PER_CHUNK>(from_fn(|nth| {
                    K::truncate(logits[first + nth].to_bits().into())
                }));
                (0..ITEMS_PER_CHUNK).for_each(|nth| logits[first + nth] = chunk[nth]);
            });
        }
        if from.may_exclude() {
            for_items!(heavy, items, |item| {
                logits[item] =
                    if from.excludes(team.token(item as u32)) { from.absent_logit() } else { logits[item] }
            });
        }
        Self {
            team,
            length: from.length(),
            items_per_thread: items,
            logits,
            weights: all(0.0),
            has_weights: false,
        }
    }

    /// The least interval around the logits that are above `below`, and at most `largest`.
    ///
    /// # Safety
    ///
    /// See [`TeamRow`].
    #[allow(clippy::disallowed_methods, reason = "NaNs are to be lost")]
    #[inline(always)]
    pub(super) unsafe fn shrink_interval(&self, below: f32, largest: f32) -> LogitInterval {
        let mut own = LogitInterval::EMPTY;
        for_items!(light, self.items_per_thread, |item| {
            let logit = self.logits[item];
            own.max_logit = if logit <= largest { own.max_logit.max(logit) } else { own.max_logit };
            own.min_logit = if logit > below { own.min_logit.min(logit) } else { own.min_logit };
        });
        let [largest, least] =
            self.team.min_each([to_descending_key(own.max_logit), !to_descending_key(own.min_logit)]);
        LogitInterval { max_logit: from_descending_key(largest), min_logit: from_descending_key(!least) }
    }

    /// The interval from the best logit, or −∞, down to the least possible one.
    ///
    /// # Safety
    ///
    /// See [`TeamRow`].
    #[inline(always)]
    pub(super) unsafe fn logit_range(&self) -> LogitInterval {
        self.shrink_interval(f32::NEG_INFINITY, f32::INFINITY)
    }

    /// Gives each token its weight if min-p admits it. If top-p `is_of_vocabulary`, it returns the units of
    /// all tokens.
    ///
    /// # Safety
    ///
    /// See [`TeamRow`]. All threads have the same `is_of_vocabulary`.
    #[inline(always)]
    pub(super) unsafe fn compute_weights(
        &mut self,
        rule: SamplingRule,
        is_of_vocabulary: bool,
    ) -> Option<WideSum> {
        let Self { items_per_thread: items, logits, weights, .. } = self;
        let mut refused: TeamItemMask = 0;
        let mut weigh = |item: usize, exponent: f32| {
            weights[item] = exp(exponent);
            refused |= TeamItemMask::from(exponent < rule.min_exponent) << item;
        };
        match FastExponent::for_rule(rule) {
            Some(usual) => for_items!(heavy, *items, |item| weigh(item, usual.exponent(logits[item]))),
            None => for_items!(heavy, *items, |item| weigh(item, rule.exponent(logits[item]))),
        }
        self.has_weights = true;
        let vocabulary = if is_of_vocabulary { Some(self.total_fixed_weight()) } else { None };
        if any_team(rule.has_min_p()) {
            for_items!(light, self.items_per_thread, |item| self.weights[item] =
                if refused >> item & 1 == 1 { 0.0 } else { self.weights[item] });
        }
        vocabulary
    }

    /// The leader of this thread's contenders in a row that [is weighed](Self::weigh), and whose survivors
    /// end at `last`. `id_of` gives the id of a token.
    ///
    /// # Safety
    ///
    /// See [`TeamRow`].
    #[inline(always)]
    pub(super) unsafe fn thread_best_contender(
        self,
        (rule, last): (SamplingRule, u64),
        race: ExponentialRace,
        id_of: impl Fn(u32) -> u32,
    ) -> BestContender {
        let Self { team, items_per_thread: items, logits, weights, .. } = self;
        let bounds = ScoreBounds::new(race, rule);
        // They take the registers of the weights.
        let (mut ceilings, mut prospect) = (weights, RaceFavorite::EMPTY);
        let mut survivors: TeamItemMask = 0;
        for_items!(heavy, items, |item| {
            let (logit, token) = (logits[item], team.token(item as u32));
            let survives = (weights[item] >= SamplingRule::MIN_NONZERO_WEIGHT)
                & SamplingRule::is_within_cutoff(logit, token, last);
            let id = id_of(token);
            ceilings[item] = if survives { bounds.upper_bound(logit, id) } else { f32::NAN };
            survivors |= TeamItemMask::from(survives) << item;
            prospect = prospect.with_token(ceilings[item], logit, token);
        });
        let bar = prospect.score_threshold((rule, last), (bounds, id_of(prospect.token())), |word| {
            team.min_each([word])[0]
        });
        let mut contenders: TeamItemMask = 0;
        for_items!(light, items, |item| contenders |=
            TeamItemMask::from(ScoreBounds::reaches_threshold(ceilings[item], bar)) << item);
        contenders &= survivors;

        let mut leader = BestContender::NONE;
        while contenders != 0 {
            let (next, mut logit) = (contenders.trailing_zeros(), 0.0);
            contenders &= contenders - 1;
            for_items!(light, items, |item| logit = if item as u32 == next { logits[item] } else { logit });
            leader.consider((rule, race), logit, [team.token(next), id_of(team.token(next))]);
        }
        leader
    }

    /// The sum of the row's terms in a softmax.
    ///
    /// # Safety
    ///
    /// See [`TeamRow`].
    #[inline(always)]
    pub(super) unsafe fn sum_softmax_terms(
        &self,
        softmax: Softmax<impl Fn(f32, f32, f32) -> f32 + Copy>,
    ) -> WideSum {
        let mut own = WideSum::default();
        for_chunks!(heavy, self.items_per_thread, |first| own =
            softmax.accumulate(own, &self.logits[first..first + ITEMS_PER_CHUNK]));
        self.team.sum_wide(own)
    }

    /// The sums of all possible tokens. Only a top-k needs their number, so without one it may be the length.
    ///
    /// # Safety
    ///
    /// See [`TeamRow`].
    #[inline(always)]
    pub(super) unsafe fn token_sums(&self, k: u32) -> TokenSums {
        let tokens =
            if any_team(k < self.length) { self.count_tokens_above(f32::NEG_INFINITY) } else { self.length };
        TokenSums { token_count: tokens, fixed_weight: self.total_fixed_weight() }
    }

    /// The units of all tokens.
    ///
    /// # Safety
    ///
    /// See [`TeamRow`].
    #[inline(always)]
    pub(super) unsafe fn total_fixed_weight(&self) -> WideSum {
        self.fixed_weight_where(|_| true)
    }

    /// The units of the tokens above a logit.
    ///
    /// # Safety
    ///
    /// See [`TeamRow`].
    #[inline(always)]
    pub(super) unsafe fn fixed_weight_above(&self, logit: f32) -> WideSum {
        self.fixed_weight_where(|own| own > logit)
    }

    #[inline(always)]
    unsafe fn fixed_weight_where(&self, counts: impl Fn(f32) -> bool) -> WideSum {
        let mut own = WideSum::default();
        if !self.has_weights {
            return own;
        }
        for_items!(heavy, self.items_per_thread, |item| {
            let weight = if counts(self.logits[item]) { self.weights[item] } else { 0.0 };
            own = own.plus(WideSum::from_u64(SamplingRule::weight_to_fixed(weight)));
        });
        self.team.sum_wide(own)
    }

    /// The number of tokens above a logit.
    ///
    /// # Safety
    ///
    /// See [`TeamRow`].
    #[inline(always)]
    pub(super) unsafe fn count_tokens_above(&self, logit: f32) -> u32 {
        // Floats count so few exactly, and their additions do not compete with the comparisons.
        let mut own = 0f32;
        for_items!(light, self.items_per_thread, |item| own =
            if self.logits[item] > logit { own + 1.0 } else { own });
        self.team.sum(own.to_int_unchecked())
    }

    /// The weight of this thread's tokens above a logit. Each addition is rounded.
    #[inline(always)]
    pub(super) fn thread_weight_above(&self, logit: f32) -> f32 {
        let mut own = 0.0;
        for_items!(light, self.items_per_thread, |item| own =
            if self.logits[item] > logit { own + self.weights[item] } else { own });
        own
    }

    /// This thread's items that have a logit.
    #[inline(always)]
    pub(super) fn tie_mask(&self, logit: f32) -> TeamItemMask {
        let mut marks = 0;
        for_items!(light, self.items_per_thread, |item| marks |=
            TeamItemMask::from(self.logits[item] == logit) << item);
        marks
    }

    /// How many of the marked items of all threads come before a token.
    ///
    /// # Safety
    ///
    /// See [`TeamRow`].
    #[inline(always)]
    pub(super) unsafe fn count_flagged_before(&self, marks: TeamItemMask, token: u32) -> u32 {
        let others = TeamItemMask::MAX.unbounded_shl(self.team.items_before(token));
        self.team.sum((marks & !others).count_ones())
    }
}
