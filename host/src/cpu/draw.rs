//! Draws a token from a whole row, or filters it, without sorting it. One histogram serves top-k, top-p and
//! the draw; each then searches one bucket.

use crate::cpu::io::eligible::replace_masked;
use crate::cpu::runtime::scratch::filled;
use crate::cpu::runtime::simd::{Simd, Vectorized, dispatch};
use crate::error::Error;
use crate::logit::{Logit, largest, widen};
use cluster_topk_abi::logits::{descending, is_possible};
use cluster_topk_abi::params::{DrawRule, FilterRule, Limit, Mass, Sums};

/// The logits of a row, and scratch memory for the next ones.
pub(crate) struct Vocabulary {
    logits: Vec<f32>,
    units: Vec<u64>,
    buckets: Vec<u16>,
}

impl Vocabulary {
    /// Room for rows of `length` logits.
    pub(crate) fn new(length: usize) -> Result<Self, Error> {
        Ok(Self { logits: filled(0.0, length)?, units: filled(0, length)?, buckets: filled(0, length)? })
    }

    /// Takes every `stride`-th of these logits, as many as it has room for.
    pub(crate) fn load<K: Logit>(&mut self, (logits, stride): (&[K], usize)) {
        if stride == 1 {
            widen(bytemuck::cast_slice(&logits[..self.logits.len()]), K::TYPE, &mut self.logits);
        } else {
            self.logits
                .iter_mut()
                .zip(logits.iter().step_by(stride))
                .for_each(|(to, &logit)| *to = logit.into());
        }
    }

    /// Makes the loaded tokens impossible whose bit is not set.
    pub(crate) fn leave_out_masked(&mut self, words: &[u32]) {
        replace_masked(&mut self.logits, words, f32::NEG_INFINITY);
    }

    /// The units of all tokens that the mask allows, whatever min-p makes of them.
    pub(crate) fn units(&mut self, rule: DrawRule, mask: Option<&[u32]>) -> Mass {
        dispatch(Weigh { rule: DrawRule { min_p: 0.0, ..rule }, mask, of: self });
        self.units.iter().copied().map(Mass::of).fold(Mass::default(), Mass::and)
    }

    /// A token that the mask allows, and its log-probability. The best allowed token has the logit that
    /// `rule` says.
    pub(crate) fn draw(
        &mut self,
        (rule, k, vocabulary): (DrawRule, u32, Option<Mass>),
        mask: Option<&[u32]>,
        random: u64,
    ) -> (u32, f32) {
        dispatch(Weigh { rule, mask, of: self });
        let (all, find) = self.search(|token| self.units[token] > 0);
        match rule.draw_unsorted((k, all, vocabulary), random, find) {
            Some((place, total)) => {
                (place as u32, rule.log_probability(self.logits[place as u32 as usize], total))
            }
            None => (u32::MAX, f32::NEG_INFINITY),
        }
    }

    /// The place of the last token that a filter leaves.
    pub(crate) fn last_place(&mut self, rule: FilterRule, vocabulary: Option<Mass>) -> u64 {
        dispatch(Weigh { rule: rule.draw, mask: None, of: self });
        let (all, find) = self.search(|token| is_possible(self.logits[token]));
        rule.last_place((all, vocabulary), find, |place| {
            let Some(place) = place else { return 0 };
            let behind = &self.logits[place as u32 as usize + 1..];
            behind.iter().filter(|&&logit| u64::from(descending(logit)) == place >> 32).count() as u32
        })
    }

    /// Two to this power of the rule's buckets count as one. A short row would take less time than a
    /// histogram with all of them.
    fn coarsening(&self) -> u32 {
        (DrawRule::BUCKETS as usize / self.logits.len().max(1)).max(1).ilog2()
    }

    /// The sums of the weighed tokens that count, and the selection among them that
    /// [`DrawRule::draw_unsorted`] describes.
    fn search(&self, counts: impl Fn(usize) -> bool) -> (Sums, impl FnMut(Limit) -> (u64, Mass)) {
        let Self { logits, units, buckets } = self;
        let mut histogram = vec![Sums::default(); DrawRule::BUCKETS as usize >> self.coarsening()];
        for (_, (&units, &bucket)) in
            units.iter().zip(buckets).enumerate().filter(|&(token, _)| counts(token))
        {
            let sums = &mut histogram[usize::from(bucket)];
            *sums = sums.and(Sums { tokens: 1, units: Mass::of(units) });
        }
        let all = histogram.iter().fold(Sums::default(), |all, &sums| all.and(sums));

        let mut members = Vec::new();
        let find = move |limit| {
            let (mut before, mut bucket) = (Sums::default(), 0);
            while !before.and(histogram[usize::from(bucket)]).exceed(limit) {
                before = before.and(histogram[usize::from(bucket)]);
                bucket += 1;
            }
            members.clear();
            // The search of a chunk has no branch, and most have no member.
            for (first, chunk) in (0..).step_by(32).zip(buckets.chunks(32)) {
                if chunk.iter().fold(false, |any, &other| any | (other == bucket)) {
                    let tokens = (first..first + chunk.len())
                        .filter(|&token| buckets[token] == bucket && counts(token));
                    members.extend(
                        tokens.map(|token| (DrawRule::place(logits[token], token as u32), units[token])),
                    );
                }
            }
            let mut left = &mut members[..];
            while left.len() > 1 {
                let half = left.len() / 2;
                left.select_nth_unstable(half);
                let (better, worse) = left.split_at_mut(half);
                let units = better.iter().map(|&(_, units)| Mass::of(units)).fold(Mass::default(), Mass::and);
                let through = before.and(Sums { tokens: half as u32, units });
                (left, before) = if through.exceed(limit) { (better, before) } else { (worse, through) };
            }
            (left[0].0, before.units)
        };
        (all, find)
    }

    /// The log-probability of a token under the softmax of the logits as they are.
    pub(crate) fn log_softmax(&self, token: usize) -> f32 {
        let rule = DrawRule::plain(largest(&self.logits));
        let units = self.logits.iter().map(|&logit| Mass::of(rule.units(logit)));
        rule.log_probability(self.logits[token], units.fold(Mass::default(), Mass::and))
    }
}

/// Replaces the logits of a row that do not survive by −∞.
pub(crate) fn keep_survivors<K: Logit>(logits: &mut [K], rule: FilterRule, last: u64) {
    dispatch(Keep { logits, rule, last });
}

struct Keep<'a, K> {
    logits: &'a mut [K],
    rule: FilterRule,
    last: u64,
}

impl<K: Logit> Vectorized for Keep<'_, K> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) {
        const CHUNK: usize = 256;
        let (Self { logits, rule, last }, mut wide) = (self, [0.0; CHUNK]);
        for (first, chunk) in (0u32..).step_by(CHUNK).zip(logits.chunks_mut(CHUNK)) {
            widen(bytemuck::cast_slice(chunk), K::TYPE, &mut wide[..chunk.len()]);
            for (at, (given, &logit)) in chunk.iter_mut().zip(&wide).enumerate() {
                *given = if rule.keeps(logit, first + at as u32, last) { *given } else { K::IMPOSSIBLE };
            }
        }
    }
}

/// Computes the units and the bucket of each token.
struct Weigh<'a> {
    rule: DrawRule,
    mask: Option<&'a [u32]>,
    of: &'a mut Vocabulary,
}

impl Vectorized for Weigh<'_> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) {
        let coarsening = self.of.coarsening();
        let Self { rule, mask, of: Vocabulary { logits, units, buckets } } = self;
        for ((units, bucket), &logit) in units.iter_mut().zip(buckets).zip(&*logits) {
            (*units, *bucket) = (rule.admitted_units(logit), (rule.bucket(logit) >> coarsening) as u16);
        }
        for (units, word) in units.chunks_mut(32).zip(mask.unwrap_or_default()) {
            (0..)
                .zip(units)
                .for_each(|(bit, units): (u32, _)| *units &= u64::from(word >> bit & 1).wrapping_neg());
        }
    }
}
