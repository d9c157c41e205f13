//! Draws a token from a whole row without sorting it. One histogram serves top-k, top-p and the draw; each then searches one bucket.

use crate::cpu::runtime::scratch::filled;
use crate::cpu::runtime::simd::{Simd, Vectorized, dispatch};
use crate::error::Error;
use crate::logit::{Logit, largest, widen};
use cluster_topk_abi::params::{DrawRule, Mass, Sums};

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
    pub(crate) fn load<K: Logit>(&mut self, logits: &[K], stride: usize) {
        if stride == 1 {
            widen(bytemuck::cast_slice(&logits[..self.logits.len()]), K::TYPE, &mut self.logits);
        } else {
            self.logits
                .iter_mut()
                .zip(logits.iter().step_by(stride))
                .for_each(|(to, &logit)| *to = logit.into());
        }
    }

    /// A token that the mask allows, and its log-probability. The best allowed token has the logit that `rule` says.
    pub(crate) fn draw(&mut self, rule: DrawRule, mask: Option<&[u32]>, k: u32, random: u64) -> (u32, f32) {
        dispatch(Weigh { rule, mask, of: self });
        let Self { logits, units, buckets } = &*self;
        let mut histogram = vec![Sums::default(); DrawRule::BUCKETS as usize];
        for (&units, &bucket) in units.iter().zip(buckets).filter(|(units, _)| **units > 0) {
            let sums = &mut histogram[usize::from(bucket)];
            *sums = sums.and(Sums { tokens: 1, units: Mass::of(units) });
        }
        let all = histogram.iter().fold(Sums::default(), |all, &sums| all.and(sums));

        let mut members = Vec::new();
        rule.draw_unsorted((k, all), random, |measure, target| {
            let (mut before, mut bucket) = (Sums::default(), 0);
            while !before.and(histogram[usize::from(bucket)]).by(measure).exceeds(target) {
                before = before.and(histogram[usize::from(bucket)]);
                bucket += 1;
            }
            members.clear();
            // The search of a chunk has no branch, and most have no member.
            for (first, chunk) in (0..).step_by(32).zip(buckets.chunks(32)) {
                if chunk.iter().fold(false, |any, &other| any | (other == bucket)) {
                    let tokens = (first..first + chunk.len())
                        .filter(|&token| buckets[token] == bucket && units[token] > 0);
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
                (left, before) =
                    if through.by(measure).exceeds(target) { (better, before) } else { (worse, through) };
            }
            (left[0].0, before.units)
        })
    }

    /// The log-probability of a token under the softmax of the logits as they are.
    pub(crate) fn log_softmax(&self, token: usize) -> f32 {
        let rule = DrawRule::plain(largest(&self.logits));
        let units = self.logits.iter().map(|&logit| Mass::of(rule.units(logit)));
        rule.log_probability(self.logits[token], units.fold(Mass::default(), Mass::and))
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
        let Self { rule, mask, of: Vocabulary { logits, units, buckets } } = self;
        for ((units, bucket), &logit) in units.iter_mut().zip(buckets).zip(&*logits) {
            (*units, *bucket) = (rule.admitted_units(logit), rule.bucket(logit) as u16);
        }
        for (units, word) in units.chunks_mut(32).zip(mask.unwrap_or_default()) {
            (0..)
                .zip(units)
                .for_each(|(bit, units): (u32, _)| *units &= u64::from(word >> bit & 1).wrapping_neg());
        }
    }
}
