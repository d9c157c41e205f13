//! The filters and the race among candidates that are sorted. They are few, so each gets a score.

use super::RowRace;
use crate::cpu::runtime::scratch::try_reserve;
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use crate::error::Error;
use crate::logit::Logit;
use cluster_topk_abi::logits::is_above_neg_infinity;
use cluster_topk_abi::sampling::{ExponentialRace, SamplingRule, WideSum};
use core::array::from_fn;

/// The candidates that are computed at once.
const LANES: usize = 8;

/// Scratch memory for the weights of the candidates.
pub(super) type CandidateWeights = Vec<[f32; LANES]>;

/// The candidates of a row, the largest first. The first is possible.
#[derive(Clone, Copy)]
pub(crate) struct SortedCandidates<'a, K> {
    pub(crate) logits: &'a [K],
    pub(crate) tokens: &'a [i32],
}

impl<K: Logit> SortedCandidates<'_, K> {
    /// The [place](SamplingRule::sort_key) of the candidate with this rank.
    pub(super) fn sort_key(self, rank: usize) -> u64 {
        SamplingRule::sort_key(self.logits[rank].into(), self.tokens[rank] as u32)
    }

    /// Those up to the place `last`.
    pub(super) fn within_cutoff(self, last: u64) -> Self {
        let is_within =
            |&rank: &usize| is_above_neg_infinity(self.logits[rank].into()) && self.sort_key(rank) <= last;
        let count = (0..self.logits.len()).take_while(is_within).count();
        Self { logits: &self.logits[..count], tokens: &self.tokens[..count] }
    }

    /// The rank of the winner, the number of survivors, and their units. Top-p is a share of the units of the
    /// `vocabulary`, if they are given.
    pub(super) fn sample(
        self,
        (rule, vocabulary_weight): (SamplingRule, Option<WideSum>),
        race: RowRace<'_>,
        weights: &mut CandidateWeights,
    ) -> Result<(usize, usize, WideSum), Error> {
        let admits = |&logit: &K| rule.passes_min_p(logit.into());
        let admitted = match self.logits.last() {
            Some(last) if admits(last) => self.logits.len(),
            _ => self.logits.partition_point(admits),
        };
        weights.clear();
        try_reserve(weights, admitted.div_ceil(LANES))?;
        let candidates = Self { logits: &self.logits[..admitted], tokens: &self.tokens[..admitted] };
        Ok(dispatch(SampleSortedOp { candidates, rule, vocabulary_weight, race, weights }))
    }
}

struct SampleSortedOp<'a, K> {
    candidates: SortedCandidates<'a, K>,
    rule: SamplingRule,
    vocabulary_weight: Option<WideSum>,
    race: RowRace<'a>,
    weights: &'a mut CandidateWeights,
}

impl<K: Logit> SimdOp for SampleSortedOp<'_, K> {
    type Output = (usize, usize, WideSum);

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) -> Self::Output {
        let Self { candidates: SortedCandidates { logits, tokens }, rule, vocabulary_weight, race, weights } =
            self;
        for logits in logits.chunks(LANES) {
            let logits = convert_and_pad(logits, Into::into);
            let mut own = [0.0; LANES];
            for lane in 0..LANES {
                own[lane] = rule.weight(logits[lane]);
            }
            weights.push(own);
        }
        let (count, total) =
            nucleus_size_and_weight(rule, &weights.as_flattened()[..logits.len()], vocabulary_weight);

        let (mut rank, mut least) = (0, ExponentialRace::NO_ENTRY);
        for (nth, (tokens, weights)) in tokens[..count].chunks(LANES).zip(weights.iter()).enumerate() {
            let (mut all, mut scores) = (convert_and_pad(tokens, i32::cast_unsigned), [0.0; LANES]);
            if race.ids.is_some() {
                all = all.map(|token| race.token_id(token));
            }
            for lane in 0..LANES {
                scores[lane] = race.race.score(weights[lane], all[lane]);
            }
            for lane in 0..tokens.len() {
                let entry = ExponentialRace::pack_entry(scores[lane], all[lane]);
                (rank, least) = if entry < least { (nth * LANES + lane, entry) } else { (rank, least) };
            }
        }
        (rank, count, total)
    }
}

/// What `convert` makes of up to [`LANES`] items, of which the last repeats.
#[inline(always)]
fn convert_and_pad<T: Copy, U>(items: &[T], convert: impl Fn(T) -> U) -> [U; LANES] {
    match items.as_array::<LANES>() {
        Some(all) => from_fn(|lane| convert(all[lane])),
        None => from_fn(|lane| convert(items[lane.min(items.len() - 1)])),
    }
}

/// How many of the tokens with these `weights` top-p leaves, and their units.
#[inline(always)]
fn nucleus_size_and_weight(
    rule: SamplingRule,
    weights: &[f32],
    vocabulary: Option<WideSum>,
) -> (usize, WideSum) {
    let with =
        |units: WideSum, &weight: &f32| units.plus(WideSum::from_u64(SamplingRule::weight_to_fixed(weight)));
    let all = weights.iter().fold(WideSum::default(), with);
    let limit = rule.top_p_limit(vocabulary.unwrap_or(all));
    if !all.exceeds(limit) {
        return (weights.len(), all);
    }
    let (mut count, mut through) = (0, WideSum::default());
    while !through.exceeds(limit) {
        (count, through) = (count + 1, with(through, &weights[count]));
    }
    (count, through)
}
