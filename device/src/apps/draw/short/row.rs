//! A short row in the registers of its team, and the passes over it.

use super::team::{Team, any_team};
use crate::apps::draw::exponents::Exponents;
use crate::apps::draw::interval::Interval;
use crate::apps::draw::race::{Leader, Prospect};
use crate::apps::draw::vocabulary::Logits;
use crate::arch::{Scalar, opaque};
use cluster_topk_abi::logits::{descending, exp, number_of};
use cluster_topk_abi::params::Teams;
use cluster_topk_abi::sampling::{DrawRule, Mass, Race, ScoreBounds, Softmax, Sums};
use core::array::from_fn;

const ITEMS: usize = Teams::ITEMS as usize;
const CHUNK: usize = Teams::CHUNK as usize;

/// Evaluates `$body` for the first item of each chunk that a thread with so many `$items` has, and at least
/// of one. It is no loop, since an index that the compiler does not know would move the row to local memory.
///
/// A `light` pass takes pairs of chunks, since its work on one would cost less than the branch.
macro_rules! for_chunks {
    (heavy, $($rest:tt)*) => { for_chunks!(@every 1, [0 1 2 3 4 5 6 7], $($rest)*) };
    (light, $($rest:tt)*) => { for_chunks!(@every 2, [0 1 2 3 4 5 6 7], $($rest)*) };
    (@every $step:literal, [$($chunk:literal)*], $items:expr, |$first:ident| $body:expr) => {{
        const { assert!([$($chunk),*].len() * CHUNK == ITEMS) };
        // Hidden, or each comparison would hold a predicate throughout the kernel, which has too few.
        let items = opaque($items);
        'chunks: {$({
            let chunk: usize = $chunk;
            let $first = CHUNK * chunk;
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
        for_chunks!($work, $items, |first| for $item in first..first + CHUNK {
            $body;
        })
    };
}

/// A bit for each of a thread's items.
pub(super) type Marks = u32;

/// # Safety
///
/// Its unsafe methods are called as those of a [`Team`].
pub(super) struct Row<'t> {
    pub(super) team: &'t Team,
    pub(super) length: u32,
    /// The most items that a thread has. It is the same for all, so that they skip the same chunks.
    items: u32,
    /// [`Logits::absent_logit`] for the tokens that the mask excludes, or that are past the end of the row.
    logits: [f32; ITEMS],
    /// 0 unless the row [is weighed](Self::weigh).
    weights: [f32; ITEMS],
    is_weighed: bool,
}

impl<'t> Row<'t> {
    #[inline(always)]
    pub(super) fn load<K: Scalar>(team: &'t Team, from: &Logits<'_, K>) -> Self {
        let items = team.most_items();
        // Hidden, or the compiler would set all that remain anew before each chunk.
        let all = |number: f32| -> [f32; ITEMS] { from_fn(|_| f32::from_bits(opaque(number.to_bits()))) };
        let (mut logits, mut next) = (all(from.absent_logit()), from.every(team.token(0), team.threads()));
        // All loads begin before the first logit is used.
        for_items!(heavy, items, |item| logits[item] = f32::from_bits(next().widen() as u32));
        if K::BYTES < 4 {
            for_chunks!(heavy, items, |first| {
                let chunk =
                    from.widened::<CHUNK>(from_fn(|nth| K::truncate(logits[first + nth].to_bits().into())));
                (0..CHUNK).for_each(|nth| logits[first + nth] = chunk[nth]);
            });
        }
        if from.may_exclude() {
            for_items!(heavy, items, |item| {
                logits[item] =
                    if from.excludes(team.token(item as u32)) { from.absent_logit() } else { logits[item] }
            });
        }
        Self { team, length: from.length(), items, logits, weights: all(0.0), is_weighed: false }
    }

    /// The least interval around the logits that are above `below`, and at most `largest`.
    ///
    /// # Safety
    ///
    /// See [`Row`].
    #[allow(clippy::disallowed_methods, reason = "NaNs are to be lost")]
    #[inline(always)]
    pub(super) unsafe fn interval_within(&self, below: f32, largest: f32) -> Interval {
        let mut own = Interval::EMPTY;
        for_items!(light, self.items, |item| {
            let logit = self.logits[item];
            own.largest = if logit <= largest { own.largest.max(logit) } else { own.largest };
            own.least = if logit > below { own.least.min(logit) } else { own.least };
        });
        let [largest, least] = self.team.least([descending(own.largest), !descending(own.least)]);
        Interval { largest: number_of(largest), least: number_of(!least) }
    }

    /// The interval from the best logit, or −∞, down to the least possible one.
    ///
    /// # Safety
    ///
    /// See [`Row`].
    #[inline(always)]
    pub(super) unsafe fn extremes(&self) -> Interval {
        self.interval_within(f32::NEG_INFINITY, f32::INFINITY)
    }

    /// Gives each token its weight if min-p admits it. If top-p `is_of_vocabulary`, it returns the units of
    /// all tokens.
    ///
    /// # Safety
    ///
    /// See [`Row`]. All threads have the same `is_of_vocabulary`.
    #[inline(always)]
    pub(super) unsafe fn weigh(&mut self, rule: DrawRule, is_of_vocabulary: bool) -> Option<Mass> {
        let Self { items, logits, weights, .. } = self;
        let mut refused: Marks = 0;
        let mut weigh = |item: usize, exponent: f32| {
            weights[item] = exp(exponent);
            refused |= Marks::from(exponent < rule.least_exponent) << item;
        };
        match Exponents::of(rule) {
            Some(usual) => for_items!(heavy, *items, |item| weigh(item, usual.of_logit(logits[item]))),
            None => for_items!(heavy, *items, |item| weigh(item, rule.exponent(logits[item]))),
        }
        self.is_weighed = true;
        let vocabulary = if is_of_vocabulary { Some(self.units()) } else { None };
        if any_team(rule.has_min_p()) {
            for_items!(light, self.items, |item| self.weights[item] =
                if refused >> item & 1 == 1 { 0.0 } else { self.weights[item] });
        }
        vocabulary
    }

    /// The leader of this thread's contenders in a row that [is weighed](Self::weigh), and whose survivors
    /// end at `last`. `id_of` gives the id of a token.
    ///
    /// # Safety
    ///
    /// See [`Row`].
    #[inline(always)]
    pub(super) unsafe fn own_leader(
        self,
        (rule, last): (DrawRule, u64),
        race: Race,
        id_of: impl Fn(u32) -> u32,
    ) -> Leader {
        let Self { team, items, logits, weights, .. } = self;
        let bounds = ScoreBounds::new(race, rule);
        // They take the registers of the weights.
        let (mut ceilings, mut prospect) = (weights, Prospect::EMPTY);
        let mut survivors: Marks = 0;
        for_items!(heavy, items, |item| {
            let (logit, token) = (logits[item], team.token(item as u32));
            let survives = (weights[item] >= DrawRule::LIGHTEST) & DrawRule::is_within(logit, token, last);
            let id = id_of(token);
            ceilings[item] = if survives { bounds.ceiling(logit, id) } else { f32::NAN };
            survivors |= Marks::from(survives) << item;
            prospect = prospect.with(ceilings[item], logit, token);
        });
        let bar = prospect.bar((rule, last), (bounds, id_of(prospect.token())), |word| team.least([word])[0]);
        let mut contenders: Marks = 0;
        for_items!(light, items, |item| contenders |=
            Marks::from(ScoreBounds::reaches(ceilings[item], bar)) << item);
        contenders &= survivors;

        let mut leader = Leader::NONE;
        while contenders != 0 {
            let (next, mut logit) = (contenders.trailing_zeros(), 0.0);
            contenders &= contenders - 1;
            for_items!(light, items, |item| logit = if item as u32 == next { logits[item] } else { logit });
            leader.meet((rule, race), logit, [team.token(next), id_of(team.token(next))]);
        }
        leader
    }

    /// The sum of the row's terms in a softmax.
    ///
    /// # Safety
    ///
    /// See [`Row`].
    #[inline(always)]
    pub(super) unsafe fn total(&self, softmax: Softmax<impl Fn(f32, f32, f32) -> f32 + Copy>) -> Mass {
        let mut own = Mass::default();
        for_chunks!(heavy, self.items, |first| own =
            softmax.accumulate(own, &self.logits[first..first + CHUNK]));
        self.team.mass(own)
    }

    /// The sums of all possible tokens. Only a top-k needs their number, so without one it may be the length.
    ///
    /// # Safety
    ///
    /// See [`Row`].
    #[inline(always)]
    pub(super) unsafe fn sums(&self, k: u32) -> Sums {
        let tokens =
            if any_team(k < self.length) { self.tokens_above(f32::NEG_INFINITY) } else { self.length };
        Sums { tokens, units: self.units() }
    }

    /// The units of all tokens.
    ///
    /// # Safety
    ///
    /// See [`Row`].
    #[inline(always)]
    pub(super) unsafe fn units(&self) -> Mass {
        self.units_where(|_| true)
    }

    /// The units of the tokens above a logit.
    ///
    /// # Safety
    ///
    /// See [`Row`].
    #[inline(always)]
    pub(super) unsafe fn units_above(&self, logit: f32) -> Mass {
        self.units_where(|own| own > logit)
    }

    #[inline(always)]
    unsafe fn units_where(&self, counts: impl Fn(f32) -> bool) -> Mass {
        let mut own = Mass::default();
        if !self.is_weighed {
            return own;
        }
        for_items!(heavy, self.items, |item| {
            let weight = if counts(self.logits[item]) { self.weights[item] } else { 0.0 };
            own = own.and(Mass::of(DrawRule::units_of(weight)));
        });
        self.team.mass(own)
    }

    /// The number of tokens above a logit.
    ///
    /// # Safety
    ///
    /// See [`Row`].
    #[inline(always)]
    pub(super) unsafe fn tokens_above(&self, logit: f32) -> u32 {
        // Floats count so few exactly, and their additions do not compete with the comparisons.
        let mut own = 0f32;
        for_items!(light, self.items, |item| own = if self.logits[item] > logit { own + 1.0 } else { own });
        self.team.sum(own.to_int_unchecked())
    }

    /// The weight of this thread's tokens above a logit. Each addition is rounded.
    #[inline(always)]
    pub(super) fn own_weight_above(&self, logit: f32) -> f32 {
        let mut own = 0.0;
        for_items!(light, self.items, |item| own =
            if self.logits[item] > logit { own + self.weights[item] } else { own });
        own
    }

    /// This thread's items that have a logit.
    #[inline(always)]
    pub(super) fn ties(&self, logit: f32) -> Marks {
        let mut marks = 0;
        for_items!(light, self.items, |item| marks |= Marks::from(self.logits[item] == logit) << item);
        marks
    }

    /// How many of the marked items of all threads come before a token.
    ///
    /// # Safety
    ///
    /// See [`Row`].
    #[inline(always)]
    pub(super) unsafe fn marked_before(&self, marks: Marks, token: u32) -> u32 {
        let others = Marks::MAX.unbounded_shl(self.team.items_before(token));
        self.team.sum((marks & !others).count_ones())
    }
}
