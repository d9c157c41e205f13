//! A short row in the registers of its [`Team`], which is the set of threads that share the row, and the
//! passes over that row. A thread's logits are its *items*.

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

/// Evaluates `$body` once for each *chunk* of a thread that has `$items` items. A chunk is
/// [`ITEMS_PER_CHUNK`] consecutive items, and `$first` is bound to the index of its first item. The first
/// chunk is always evaluated.
///
/// The chunks are unrolled, because indexing with a runtime value would move the row to local memory. A
/// `heavy` pass tests for the end of the row before each chunk. A `light` pass tests only before every second
/// chunk, because its work on one chunk costs less than the branch.
macro_rules! for_chunks {
    (heavy, $($rest:tt)*) => { for_chunks!(@every 1, [0 1 2 3 4 5 6 7], $($rest)*) };
    (light, $($rest:tt)*) => { for_chunks!(@every 2, [0 1 2 3 4 5 6 7], $($rest)*) };
    (@every $step:literal, [$($chunk:literal)*], $items:expr, |$first:ident| $body:expr) => {{
        const { assert!([$($chunk),*].len() * ITEMS_PER_CHUNK == MAX_ITEMS) };
        // Without `opaque`, the result of each chunk's comparison with `items` would occupy a predicate
        // register throughout the kernel, and there are too few of those.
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

/// Evaluates `$body` for each item of the chunks that `for_chunks!` visits, with `$item` bound to its index.
macro_rules! for_items {
    ($work:ident, $items:expr, |$item:ident| $body:expr) => {
        for_chunks!($work, $items, |first| for $item in first..first + ITEMS_PER_CHUNK {
            $body;
        })
    };
}

/// A bitmask in which bit `i` flags item `i` of a thread.
pub(super) type TeamItemMask = u32;

/// One thread's part of a short row, held in registers.
///
/// # Safety
///
/// All teams of a warp must call each unsafe method together, and so must all warps of a team.
pub(super) struct TeamRow<'t> {
    pub(super) team: &'t Team,
    pub(super) length: u32,
    /// The maximum number of items in any thread. All threads use this value, so that they skip the same
    /// chunks.
    items_per_thread: u32,
    /// The thread's logits. A token that is excluded or past the end of the row has
    /// [`RowLogits::absent_logit`].
    logits: [f32; MAX_ITEMS],
    /// The weights of the logits, or 0 for the tokens that min-p removes. All weights are 0 until
    /// [`compute_weights`](Self::compute_weights) has run.
    weights: [f32; MAX_ITEMS],
    has_weights: bool,
}

impl<'t> TeamRow<'t> {
    /// Loads this thread's items of the row from `source` into registers.
    #[inline(always)]
    pub(super) fn load<K: Scalar>(team: &'t Team, source: &RowLogits<'_, K>) -> Self {
        let items = team.items_per_thread();
        // Without `opaque`, the compiler would initialise all remaining items again before each chunk.
        let splat = |value: f32| -> [f32; MAX_ITEMS] { from_fn(|_| f32::from_bits(opaque(value.to_bits()))) };
        let (mut logits, mut load_next) =
            (splat(source.absent_logit()), source.strided_loader(team.token(0), team.threads()));
        // Issue all loads before using any logit, so that their latencies overlap.
        // (`heavy` and `light` only set how often the loop tests for the end of the row. See `for_chunks!`.)
        for_items!(heavy, items, |item| logits[item] = f32::from_bits(load_next().widen() as u32));
        if K::BYTES < 4 {
            // So far, `logits` holds the raw bits of 16-bit logits. Convert them in place.
            for_chunks!(heavy, items, |first| {
                let chunk = source.widen_to_f32::<ITEMS_PER_CHUNK>(from_fn(|i| {
                    K::truncate(logits[first + i].to_bits().into())
                }));
                (0..ITEMS_PER_CHUNK).for_each(|i| logits[first + i] = chunk[i]);
            });
        }
        if source.may_exclude() {
            for_items!(heavy, items, |item| {
                logits[item] = if source.excludes(team.token(item as u32)) {
                    source.absent_logit()
                } else {
                    logits[item]
                }
            });
        }
        Self {
            team,
            length: source.length(),
            items_per_thread: items,
            logits,
            weights: splat(0.0),
            has_weights: false,
        }
    }

    /// Returns the smallest interval that contains the row's logits in the range `lower < logit <= upper`.
    ///
    /// # Safety
    ///
    /// The conditions of [`TeamRow`] apply.
    #[allow(clippy::disallowed_methods, reason = "NaNs should be ignored here")]
    #[inline(always)]
    pub(super) unsafe fn shrink_interval(&self, lower: f32, upper: f32) -> LogitInterval {
        let mut thread_range = LogitInterval::EMPTY;
        for_items!(light, self.items_per_thread, |item| {
            let logit = self.logits[item];
            thread_range.max_logit =
                if logit <= upper { thread_range.max_logit.max(logit) } else { thread_range.max_logit };
            thread_range.min_logit =
                if logit > lower { thread_range.min_logit.min(logit) } else { thread_range.min_logit };
        });
        // The largest logit has the smallest descending key. Inverting the other key lets the same minimum
        // reduction find the smallest logit too.
        let [max_key, inverted_min_key] = self.team.min_each([
            to_descending_key(thread_range.max_logit),
            !to_descending_key(thread_range.min_logit),
        ]);
        LogitInterval {
            max_logit: from_descending_key(max_key),
            min_logit: from_descending_key(!inverted_min_key),
        }
    }

    /// Returns the interval from the row's smallest logit above −∞ to its largest logit. If no logit is above
    /// −∞, the interval is empty and its maximum is −∞.
    ///
    /// # Safety
    ///
    /// The conditions of [`TeamRow`] apply.
    #[inline(always)]
    pub(super) unsafe fn logit_range(&self) -> LogitInterval {
        self.shrink_interval(f32::NEG_INFINITY, f32::INFINITY)
    }

    /// Computes each token's weight, or 0 if min-p removes the token. If `needs_vocabulary_weight` is true,
    /// it returns the total fixed-point weight of all tokens before min-p is applied.
    ///
    /// # Safety
    ///
    /// The conditions of [`TeamRow`] apply. All threads must pass the same `needs_vocabulary_weight`.
    #[inline(always)]
    pub(super) unsafe fn compute_weights(
        &mut self,
        rule: SamplingRule,
        needs_vocabulary_weight: bool,
    ) -> Option<WideSum> {
        let Self { items_per_thread: items, logits, weights, .. } = self;
        let mut rejected_mask: TeamItemMask = 0;
        let mut set_weight = |item: usize, exponent: f32| {
            weights[item] = exp(exponent);
            rejected_mask |= TeamItemMask::from(exponent < rule.min_exponent) << item;
        };
        match FastExponent::for_rule(rule) {
            Some(fast) => for_items!(heavy, *items, |item| set_weight(item, fast.exponent(logits[item]))),
            None => for_items!(heavy, *items, |item| set_weight(item, rule.exponent(logits[item]))),
        }
        self.has_weights = true;
        let vocabulary_weight = if needs_vocabulary_weight { Some(self.total_fixed_weight()) } else { None };
        if any_team(rule.has_min_p()) {
            for_items!(light, self.items_per_thread, |item| self.weights[item] =
                if rejected_mask >> item & 1 == 1 { 0.0 } else { self.weights[item] });
        }
        vocabulary_weight
    }

    /// Returns this thread's highest-scoring *contender* among the tokens that pass min-p and whose sort key
    /// is at most `cutoff`. A contender is a token that the cheap score bounds of the
    /// [race](crate::apps::sampling::race) cannot rule out.
    ///
    /// `id_of` maps a token to its id. [`compute_weights`](Self::compute_weights) must have run.
    ///
    /// # Safety
    ///
    /// The conditions of [`TeamRow`] apply.
    #[inline(always)]
    pub(super) unsafe fn thread_best_contender(
        self,
        (rule, cutoff): (SamplingRule, u64),
        race: ExponentialRace,
        id_of: impl Fn(u32) -> u32,
    ) -> BestContender {
        let Self { team, items_per_thread: items, logits, weights, .. } = self;
        let bounds = ScoreBounds::new(race, rule);
        // The upper bounds on the scores reuse the registers of the weights. The thread's *favourite* is its
        // token with the highest upper bound.
        let (mut upper_bounds, mut favorite) = (weights, RaceFavorite::EMPTY);
        let mut survivor_mask: TeamItemMask = 0;
        for_items!(heavy, items, |item| {
            let (logit, token) = (logits[item], team.token(item as u32));
            let survives = (weights[item] >= SamplingRule::MIN_NONZERO_WEIGHT)
                & SamplingRule::is_within_cutoff(logit, token, cutoff);
            let id = id_of(token);
            upper_bounds[item] = if survives { bounds.upper_bound(logit, id) } else { f32::NAN };
            survivor_mask |= TeamItemMask::from(survives) << item;
            favorite = favorite.with_token(upper_bounds[item], logit, token);
        });
        let threshold = favorite.score_threshold((rule, cutoff), (bounds, id_of(favorite.token())), |key| {
            team.min_each([key])[0]
        });
        let mut contender_mask: TeamItemMask = 0;
        for_items!(light, items, |item| contender_mask |=
            TeamItemMask::from(ScoreBounds::reaches_threshold(upper_bounds[item], threshold)) << item);
        contender_mask &= survivor_mask;

        let mut thread_best = BestContender::NONE;
        while contender_mask != 0 {
            let (next_item, mut logit) = (contender_mask.trailing_zeros(), 0.0);
            contender_mask &= contender_mask - 1;
            // This reads `logits[next_item]` without a runtime index, which would move the row to local
            // memory.
            for_items!(light, items, |item| logit =
                if item as u32 == next_item { logits[item] } else { logit });
            thread_best.consider((rule, race), logit, [team.token(next_item), id_of(team.token(next_item))]);
        }
        thread_best
    }

    /// Returns the sum of the row's softmax terms.
    ///
    /// # Safety
    ///
    /// The conditions of [`TeamRow`] apply.
    #[inline(always)]
    pub(super) unsafe fn sum_softmax_terms(
        &self,
        softmax: Softmax<impl Fn(f32, f32, f32) -> f32 + Copy>,
    ) -> WideSum {
        let mut sum = WideSum::default();
        for_chunks!(heavy, self.items_per_thread, |first| sum =
            softmax.accumulate(sum, &self.logits[first..first + ITEMS_PER_CHUNK]));
        self.team.sum_wide(sum)
    }

    /// Returns the count of the row's tokens above −∞, and their [total weight](Self::total_fixed_weight).
    /// Only top-k needs the count, so if `k` is at least the row length, the count may simply be that length.
    ///
    /// # Safety
    ///
    /// The conditions of [`TeamRow`] apply.
    #[inline(always)]
    pub(super) unsafe fn token_sums(&self, k: u32) -> TokenSums {
        let token_count =
            if any_team(k < self.length) { self.count_tokens_above(f32::NEG_INFINITY) } else { self.length };
        TokenSums { token_count, fixed_weight: self.total_fixed_weight() }
    }

    /// Returns the total fixed-point weight of the row, or 0 if the weights have not been computed. Once
    /// [`compute_weights`](Self::compute_weights) has returned, the tokens that min-p removes add nothing.
    ///
    /// # Safety
    ///
    /// The conditions of [`TeamRow`] apply.
    #[inline(always)]
    pub(super) unsafe fn total_fixed_weight(&self) -> WideSum {
        self.fixed_weight_where(|_| true)
    }

    /// Returns the total fixed-point weight of the row's tokens whose logit is above `logit`.
    ///
    /// # Safety
    ///
    /// The conditions of [`TeamRow`] apply.
    #[inline(always)]
    pub(super) unsafe fn fixed_weight_above(&self, logit: f32) -> WideSum {
        self.fixed_weight_where(|item_logit| item_logit > logit)
    }

    /// Returns the total fixed-point weight of the row's tokens whose logit satisfies `predicate`, or 0 if
    /// the weights have not been computed.
    ///
    /// # Safety
    ///
    /// The conditions of [`TeamRow`] apply.
    #[inline(always)]
    unsafe fn fixed_weight_where(&self, predicate: impl Fn(f32) -> bool) -> WideSum {
        let mut sum = WideSum::default();
        if !self.has_weights {
            return sum;
        }
        for_items!(heavy, self.items_per_thread, |item| {
            let weight = if predicate(self.logits[item]) { self.weights[item] } else { 0.0 };
            sum = sum.plus(WideSum::from_u64(SamplingRule::weight_to_fixed(weight)));
        });
        self.team.sum_wide(sum)
    }

    /// Returns the number of the row's tokens whose logit is above `logit`.
    ///
    /// # Safety
    ///
    /// The conditions of [`TeamRow`] apply.
    #[inline(always)]
    pub(super) unsafe fn count_tokens_above(&self, logit: f32) -> u32 {
        // The count is a float, which is exact for so few items. Unlike integer additions, float additions do
        // not compete with the comparisons for the same execution units.
        let mut count = 0f32;
        for_items!(light, self.items_per_thread, |item| count =
            if self.logits[item] > logit { count + 1.0 } else { count });
        self.team.sum(count.to_int_unchecked())
    }

    /// Returns the weight of this thread's tokens whose logit is above `logit`, as a rounded floating-point
    /// sum.
    #[inline(always)]
    pub(super) fn thread_weight_above(&self, logit: f32) -> f32 {
        let mut sum = 0.0;
        for_items!(light, self.items_per_thread, |item| sum =
            if self.logits[item] > logit { sum + self.weights[item] } else { sum });
        sum
    }

    /// Returns the bitmask of this thread's items whose logit equals `logit`.
    #[inline(always)]
    pub(super) fn tie_mask(&self, logit: f32) -> TeamItemMask {
        let mut item_mask = 0;
        for_items!(light, self.items_per_thread, |item| item_mask |=
            TeamItemMask::from(self.logits[item] == logit) << item);
        item_mask
    }

    /// Returns the number of flagged items in the whole team that come before column `token`. Each thread
    /// flags its own items in `item_mask`.
    ///
    /// # Safety
    ///
    /// The conditions of [`TeamRow`] apply.
    #[inline(always)]
    pub(super) unsafe fn count_flagged_before(&self, item_mask: TeamItemMask, token: u32) -> u32 {
        let later_items = TeamItemMask::MAX.unbounded_shl(self.team.items_before(token));
        self.team.sum((item_mask & !later_items).count_ones())
    }
}
