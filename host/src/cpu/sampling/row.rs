//! Chooses how to sample from a row that has more than one candidate: by sampling first and then verifying
//! the winner, or by applying the filters first.

use super::sorted::CandidateWeights;
use super::{HostCutoffSearch, HostLogitRow, RowRace, SortedCandidates};
use crate::error::Error;
use crate::logit::Logit;
use cluster_topk_abi::sampling::{SamplingRule, SurvivalCheck, WideSum};

/// If a race's winner survives the filters with a lower probability than this, searching for the cutoff is
/// faster than verifying winners. On average, a row needs 1 − ln(probability) races.
const MIN_SURVIVAL_CHANCE: f32 = 0.2;
/// For a shorter row, searching for the cutoff takes less time than the fixed overhead of a race and a check.
const MIN_LEN_TO_VERIFY: usize = 256;

/// Samples a token from a row whose top-k candidates are not listed, or are not enough to apply top-p. It may
/// read all of the row's logits.
pub(crate) struct RowSampler<'a, K> {
    pub(crate) logits: HostLogitRow<'a, K>,
    /// The sorted top-k candidates, if `k` is small. Such a row needs this sampler only if
    /// `needs_vocabulary_weight` is set.
    pub(crate) sorted: Option<SortedCandidates<'a, K>>,
    /// The sort key of the token with the largest logit.
    pub(crate) best_sort_key: u64,
    pub(crate) rule: SamplingRule,
    /// The number of candidates, which are the tokens that top-k keeps.
    pub(crate) k: u32,
    /// Whether top-p is a fraction of the weight of the whole vocabulary, instead of the weight that top-k
    /// keeps.
    pub(crate) needs_vocabulary_weight: bool,
    /// Whether the caller needs [`RaceWinner::survivor_count_and_weight`].
    pub(crate) needs_survivor_weight: bool,
    pub(crate) race: RowRace<'a>,
}

/// The token that was sampled from a row.
pub(crate) struct RaceWinner {
    pub(crate) token: u32,
    pub(crate) logit: f32,
    /// The number of survivors and their total fixed-point weight. The count is valid only if the candidates
    /// were sorted. A [`RowSampler`] may leave both at zero unless its `needs_survivor_weight` is set.
    pub(crate) survivor_count_and_weight: (usize, WideSum),
}

impl RaceWinner {
    const fn from_sort_key(sort_key: u64, survivor_count_and_weight: (usize, WideSum)) -> Self {
        Self {
            token: sort_key as u32,
            logit: SamplingRule::logit_from_sort_key(sort_key),
            survivor_count_and_weight,
        }
    }

    /// Filters sorted candidates, and samples from the survivors. If `vocabulary_weight` is given, top-p is a
    /// fraction of that weight.
    pub(crate) fn sample_from_sorted<K: Logit>(
        sorted: SortedCandidates<'_, K>,
        (rule, vocabulary_weight): (SamplingRule, Option<WideSum>),
        race: RowRace<'_>,
        scratch: &mut SamplingScratch,
    ) -> Result<Self, Error> {
        let (position, count, total) =
            sorted.sample((rule, vocabulary_weight), race, &mut scratch.weights)?;
        Ok(Self::from_sort_key(sorted.sort_key(position), (count, total)))
    }

    /// Returns the result for a row in which only the best token, with this `sort_key`, survives.
    pub(crate) const fn from_only_survivor(sort_key: u64) -> Self {
        Self::from_sort_key(sort_key, (1, WideSum::from_u64(SamplingRule::weight_to_fixed(1.0))))
    }
}

/// The scratch memory that a thread reuses from one row to the next.
#[derive(Default)]
pub(crate) struct SamplingScratch {
    weights: CandidateWeights,
    search: Option<HostCutoffSearch>,
}

impl<K: Logit> RowSampler<'_, K> {
    pub(crate) fn sample(&self, scratch: &mut SamplingScratch) -> Result<RaceWinner, Error> {
        match self.try_sample_and_verify(&mut scratch.weights)? {
            Some(sort_key) => Ok(RaceWinner::from_sort_key(sort_key, Default::default())),
            None => self.filter_then_sample(scratch),
        }
    }

    fn has_top_k_or_top_p(&self) -> bool {
        self.rule.top_p < 1.0 || (self.k as usize) < self.logits.length
    }

    /// Samples first and then verifies the winner, which avoids exact sums over the whole row. Returns the
    /// winner's sort key, or `None` if this method does not apply, would be slower, or is inconclusive.
    fn try_sample_and_verify(&self, weights: &mut CandidateWeights) -> Result<Option<u64>, Error> {
        let &Self { logits, sorted, rule, k, needs_vocabulary_weight, race, .. } = self;
        if !self.has_top_k_or_top_p() || self.needs_survivor_weight || logits.length < MIN_LEN_TO_VERIFY {
            return Ok(None);
        }
        let racing_tokens = if sorted.is_some() { k } else { logits.length as u32 };
        let check = SurvivalCheck::new(rule, [k, logits.length as u32], needs_vocabulary_weight);
        let Some(check) = check.filter(|check| check.has_survival_chance(MIN_SURVIVAL_CHANCE, racing_tokens))
        else {
            return Ok(None);
        };
        logits.sample_and_verify(check, self.best_sort_key, |cutoff| match sorted {
            Some(sorted) => {
                let without_top_p = (SamplingRule { top_p: 1.0, ..rule }, None);
                Ok(sorted.sort_key(sorted.within_cutoff(cutoff).sample(without_top_p, race, weights)?.0))
            }
            None => Ok(self.winner_within_cutoff(cutoff)),
        })
    }

    /// Applies the filters exactly, and then runs the race among the survivors.
    fn filter_then_sample(&self, scratch: &mut SamplingScratch) -> Result<RaceWinner, Error> {
        let &Self { logits, rule, k, race, .. } = self;
        let vocabulary_weight = self.needs_vocabulary_weight.then(|| logits.total_fixed_weight(rule));
        if let Some(sorted) = self.sorted {
            return RaceWinner::sample_from_sorted(sorted, (rule, vocabulary_weight), race, scratch);
        }
        let (cutoff, total) = if self.has_top_k_or_top_p() {
            HostCutoffSearch::get_or_create(&mut scratch.search, logits.length)?
                .find_cutoff_and_weight(logits, (rule, k, vocabulary_weight))?
        } else if self.needs_survivor_weight {
            (u64::MAX, logits.fixed_weight_after_min_p(rule))
        } else {
            (u64::MAX, WideSum::default())
        };
        Ok(RaceWinner::from_sort_key(self.winner_within_cutoff(cutoff), (0, total)))
    }

    /// Returns the sort key of the race's winner among the tokens whose sort key is at most `cutoff`.
    fn winner_within_cutoff(&self, cutoff: u64) -> u64 {
        self.logits.find_winner(self.rule, self.race, cutoff)
    }
}
