//! Runs the [exponential race](ExponentialRace) among the survivors of an unsorted row, in one pass.
//!
//! Each token gets only a cheap [upper bound](ScoreBounds) on its score. The *score threshold* is the highest
//! lower bound found so far, and a *contender* is a token whose upper bound reaches that threshold. Only the
//! few contenders need an exact score.

use super::{HostLogitRow, LOGITS_PER_BLOCK};
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use crate::logit::{Logit, find_max_logit};
use cluster_topk_abi::sampling::{ExponentialRace, SamplingRule, ScoreBounds};
use fearless_simd::{SimdBase, SimdMask, f32x16};

/// The number of tokens whose upper bounds are computed together, one for each bit of a `u64`.
const TOKENS_PER_CHUNK: usize = 64;

/// The source of a row's random numbers.
#[derive(Clone, Copy)]
pub(crate) struct RowRace<'a> {
    pub(crate) race: ExponentialRace,
    /// The validated id of each column, if the call has ids. A token's random number depends on its id.
    pub(crate) ids: Option<&'a [i64]>,
}

impl RowRace<'_> {
    /// Returns the id of a token, without the offset [`ExponentialRace::first_id`].
    #[inline(always)]
    pub(crate) fn token_id(self, token: u32) -> u32 {
        self.ids.map_or(token, |ids| ids[token as usize] as u32)
    }
}

impl<K: Logit> HostLogitRow<'_, K> {
    /// Returns the sort key of the winner among the tokens whose sort key is at most `cutoff`.
    /// `rule.best_logit` must be the row's largest logit.
    pub(super) fn find_winner(
        self,
        rule: SamplingRule,
        RowRace { race, ids }: RowRace<'_>,
        cutoff: u64,
    ) -> u64 {
        let bounds = ScoreBounds::new(race, rule);
        let min_winning_logit = rule.min_winning_logit(cutoff);
        let best_contender = (ExponentialRace::NO_ENTRY, u64::MAX);
        let state = RaceState {
            rule,
            race,
            cutoff,
            bounds,
            min_winning_logit,
            score_threshold: f32::NEG_INFINITY,
            best_contender,
        };
        dispatch(RaceOp { row: self, ids, state })
    }
}

struct RaceOp<'a, K> {
    row: HostLogitRow<'a, K>,
    ids: Option<&'a [i64]>,
    state: RaceState,
}

impl<K: Logit> SimdOp for RaceOp<'_, K> {
    type Output = u64;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> u64 {
        let Self { row, ids, mut state } = self;
        let mut buffer = [0.0; LOGITS_PER_BLOCK];
        for first in (0..row.length).step_by(LOGITS_PER_BLOCK) {
            let (chunks, remainder) = row.load_block(first, &mut buffer).as_chunks::<TOKENS_PER_CHUNK>();
            let mut padded = None;
            if !remainder.is_empty() {
                padded.insert([f32::NEG_INFINITY; TOKENS_PER_CHUNK])[..remainder.len()]
                    .copy_from_slice(remainder);
            }
            for (i, logits) in chunks.iter().chain(&padded).enumerate() {
                let first = first + i * TOKENS_PER_CHUNK;
                if let Some(ids) = ids {
                    let mut last_ids = None;
                    let ids = ids[first..].first_chunk::<TOKENS_PER_CHUNK>().unwrap_or_else(|| {
                        let padded = last_ids.insert([0; TOKENS_PER_CHUNK]);
                        padded[..ids.len() - first].copy_from_slice(&ids[first..]);
                        padded
                    });
                    state.process_chunk(
                        simd,
                        logits,
                        first as u32,
                        #[inline(always)]
                        |i| ids[i] as u32,
                    );
                } else {
                    state.process_chunk(
                        simd,
                        logits,
                        first as u32,
                        #[inline(always)]
                        |i| (first as u32).wrapping_add(i as u32),
                    );
                }
            }
        }
        state.best_contender.1
    }
}

/// The parameters of a race, and its progress so far.
struct RaceState {
    rule: SamplingRule,
    race: ExponentialRace,
    cutoff: u64,
    bounds: ScoreBounds,
    /// A token with a lower logit cannot win.
    min_winning_logit: f32,
    score_threshold: f32,
    /// The smallest [race entry](SamplingRule::race_entry) so far, and the sort key of its token. The sort
    /// key decides the winner if two columns with the same id have the same entry.
    best_contender: (u64, u64),
}

impl RaceState {
    /// Enters the chunk that begins at token `first` into the race. `id_of(i)` returns the id of the chunk's
    /// `i`-th token.
    #[inline(always)]
    fn process_chunk<S: Simd>(
        &mut self,
        simd: S,
        logits: &[f32; TOKENS_PER_CHUNK],
        first: u32,
        id_of: impl Fn(usize) -> u32 + Copy,
    ) {
        // There is no threshold before the first chunk, so testing that chunk for contenders would be wasted.
        if first == 0 || self.has_contender(logits, id_of) {
            self.score_contenders(simd, logits, first, id_of);
        }
    }

    /// Returns whether a chunk may contain a contender. Nearly all of a race's time is spent here.
    #[inline(always)]
    fn has_contender(&self, logits: &[f32; TOKENS_PER_CHUNK], id_of: impl Fn(usize) -> u32) -> bool {
        let Self { bounds, min_winning_logit, score_threshold, .. } = *self;
        // After filtering, most chunks of a language model's logits have no survivor.
        if !logits.iter().fold(false, |any, &logit| any | (logit >= min_winning_logit)) {
            return false;
        }
        // The two arms look alike, but in the first the compiler knows that the origin, which `bounds`
        // subtracts from each logit, is 0, and omits that subtraction.
        match bounds.if_zero_origin() {
            Some(bounds) => any_reaches_threshold(bounds, logits, id_of, score_threshold),
            None => any_reaches_threshold(bounds, logits, id_of, score_threshold),
        }
    }

    /// Raises the score threshold if the chunk allows it, and computes the exact race entries of the chunk's
    /// contenders.
    #[inline(always)]
    fn score_contenders<S: Simd>(
        &mut self,
        simd: S,
        logits: &[f32; TOKENS_PER_CHUNK],
        first: u32,
        id_of: impl Fn(usize) -> u32,
    ) {
        let Self { rule, race, cutoff, bounds, min_winning_logit, .. } = *self;
        // Here a token is eligible if its logit is at least `min_winning_logit`. The other tokens get NaN in
        // `eligible_bounds`, which `find_max_logit` ignores.
        let eligible_mask =
            chunk_bitmask(simd, logits, |logits| logits.simd_ge(min_winning_logit).to_bitmask());
        let mut upper_bounds = [0.0; TOKENS_PER_CHUNK];
        let mut eligible_bounds = [0.0; TOKENS_PER_CHUNK];
        for i in 0..TOKENS_PER_CHUNK {
            upper_bounds[i] = bounds.upper_bound(logits[i], id_of(i));
            eligible_bounds[i] = if logits[i] >= min_winning_logit { upper_bounds[i] } else { f32::NAN };
        }
        let mask_reaching = |threshold: f32| {
            eligible_mask
                & !chunk_bitmask(simd, &upper_bounds, |upper_bounds| {
                    upper_bounds.simd_lt(threshold).to_bitmask()
                })
        };
        if mask_reaching(self.score_threshold) == 0 {
            return;
        }
        // First raise the threshold with the token that has the highest upper bound. Few contenders remain
        // after that. The `%` shows the compiler that the index is within the chunk.
        let favourite =
            mask_reaching(find_max_logit(&eligible_bounds)).trailing_zeros() % TOKENS_PER_CHUNK as u32;
        if rule.may_win(logits[favourite as usize], first + favourite, cutoff) {
            let lower_bound = bounds.lower_bound(logits[favourite as usize], id_of(favourite as usize));
            self.score_threshold =
                if lower_bound > self.score_threshold { lower_bound } else { self.score_threshold };
        }
        let mut contenders = mask_reaching(self.score_threshold);
        while contenders != 0 {
            let i = contenders.trailing_zeros();
            contenders &= contenders - 1;
            let (logit, token) = (logits[i as usize], first + i);
            if rule.may_win(logit, token, cutoff) {
                let entry = rule.race_entry(race, logit, id_of(i as usize));
                self.best_contender = self.best_contender.min((entry, SamplingRule::sort_key(logit, token)));
            }
        }
    }
}

/// Returns whether the upper bound of any token in a chunk reaches `threshold`.
#[inline(always)]
fn any_reaches_threshold(
    bounds: ScoreBounds,
    logits: &[f32; TOKENS_PER_CHUNK],
    id_of: impl Fn(usize) -> u32,
    threshold: f32,
) -> bool {
    let mut any = false;
    for (i, &logit) in logits.iter().enumerate() {
        any |= ScoreBounds::reaches_threshold(bounds.upper_bound(logit, id_of(i)), threshold);
    }
    any
}

/// Returns a bit for each of `values`. `vector_bitmask` computes the bits of 16 values at a time.
#[inline(always)]
fn chunk_bitmask<S: Simd>(
    simd: S,
    values: &[f32; TOKENS_PER_CHUNK],
    vector_bitmask: impl Fn(f32x16<S>) -> u64,
) -> u64 {
    let mut bitmask = 0;
    for (i, values) in values.as_chunks::<16>().0.iter().enumerate() {
        bitmask |= vector_bitmask(f32x16::from_slice(simd, values)) << (16 * i);
    }
    bitmask
}
