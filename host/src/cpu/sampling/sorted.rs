//! Filters a short list of sorted candidates and samples from it. The list is so short that every survivor
//! gets an exact score.

use super::RowRace;
use crate::cpu::runtime::scratch::try_reserve;
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use crate::error::Error;
use crate::logit::Logit;
use cluster_topk_abi::logits::is_above_neg_infinity;
use cluster_topk_abi::sampling::{ExponentialRace, SamplingRule, WideSum};
use core::array::from_fn;

/// The number of candidates that are processed together, as one vector.
const LANES: usize = 8;

/// Scratch memory for the weights of the candidates.
pub(super) type CandidateWeights = Vec<[f32; LANES]>;

/// The top-k candidates of a row, sorted by descending logit. The first logit must be above −∞.
#[derive(Clone, Copy)]
pub(crate) struct SortedCandidates<'a, K> {
    pub(crate) logits: &'a [K],
    pub(crate) tokens: &'a [i32],
}

impl<K: Logit> SortedCandidates<'_, K> {
    /// Returns the [sort key](SamplingRule::sort_key) of the candidate at this position in the list.
    pub(super) fn sort_key(self, position: usize) -> u64 {
        SamplingRule::sort_key(self.logits[position].into(), self.tokens[position] as u32)
    }

    /// Returns the candidates whose logit is above −∞ and whose sort key is at most `cutoff`.
    pub(super) fn within_cutoff(self, cutoff: u64) -> Self {
        let is_within = |&position: &usize| {
            is_above_neg_infinity(self.logits[position].into()) && self.sort_key(position) <= cutoff
        };
        let count = (0..self.logits.len()).take_while(is_within).count();
        Self { logits: &self.logits[..count], tokens: &self.tokens[..count] }
    }

    /// Applies min-p and top-p, and samples from the survivors. If `vocabulary_weight` is given, top-p is a
    /// fraction of that weight.
    ///
    /// Returns the winner's position in the list, the number of survivors, and their total fixed-point
    /// weight.
    pub(super) fn sample(
        self,
        (rule, vocabulary_weight): (SamplingRule, Option<WideSum>),
        race: RowRace<'_>,
        weights: &mut CandidateWeights,
    ) -> Result<(usize, usize, WideSum), Error> {
        let passes_min_p = |&logit: &K| rule.passes_min_p(logit.into());
        let passing_count = match self.logits.last() {
            Some(last) if passes_min_p(last) => self.logits.len(),
            _ => self.logits.partition_point(passes_min_p),
        };
        weights.clear();
        try_reserve(weights, passing_count.div_ceil(LANES))?;
        let candidates =
            Self { logits: &self.logits[..passing_count], tokens: &self.tokens[..passing_count] };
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
            let mut chunk_weights = [0.0; LANES];
            for lane in 0..LANES {
                chunk_weights[lane] = rule.weight(logits[lane]);
            }
            weights.push(chunk_weights);
        }
        let (count, total) =
            nucleus_size_and_weight(rule, &weights.as_flattened()[..logits.len()], vocabulary_weight);

        let mut position = 0;
        let mut best_entry = ExponentialRace::NO_ENTRY;
        for (chunk, (tokens, weights)) in tokens[..count].chunks(LANES).zip(weights.iter()).enumerate() {
            let mut ids = convert_and_pad(tokens, i32::cast_unsigned);
            let mut scores = [0.0; LANES];
            if race.ids.is_some() {
                ids = ids.map(|token| race.token_id(token));
            }
            for lane in 0..LANES {
                scores[lane] = race.race.score(weights[lane], ids[lane]);
            }
            for lane in 0..tokens.len() {
                let entry = ExponentialRace::pack_entry(scores[lane], ids[lane]);
                (position, best_entry) =
                    if entry < best_entry { (chunk * LANES + lane, entry) } else { (position, best_entry) };
            }
        }
        (position, count, total)
    }
}

/// Applies `convert` to `items`, which has 1 to [`LANES`] elements, and fills any remaining lanes by
/// repeating the last one.
#[inline(always)]
fn convert_and_pad<T: Copy, U>(items: &[T], convert: impl Fn(T) -> U) -> [U; LANES] {
    match items.as_array::<LANES>() {
        Some(all) => from_fn(|lane| convert(all[lane])),
        None => from_fn(|lane| convert(items[lane.min(items.len() - 1)])),
    }
}

/// Returns how many of the first tokens top-p keeps, and their total fixed-point weight. `weights` must be in
/// descending order of logit.
#[inline(always)]
fn nucleus_size_and_weight(
    rule: SamplingRule,
    weights: &[f32],
    vocabulary_weight: Option<WideSum>,
) -> (usize, WideSum) {
    let add_weight =
        |sum: WideSum, &weight: &f32| sum.plus(WideSum::from_u64(SamplingRule::weight_to_fixed(weight)));
    let total = weights.iter().fold(WideSum::default(), add_weight);
    let limit = rule.top_p_limit(vocabulary_weight.unwrap_or(total));
    if !total.exceeds(limit) {
        return (weights.len(), total);
    }
    let (mut count, mut cumulative) = (0, WideSum::default());
    while !cumulative.exceeds(limit) {
        (count, cumulative) = (count + 1, add_weight(cumulative, &weights[count]));
    }
    (count, cumulative)
}
