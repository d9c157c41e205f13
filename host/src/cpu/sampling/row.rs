//! The ways in which a row with several candidates finds its token.

use super::sorted::CandidateWeights;
use super::{HostCutoffSearch, HostLogitRow, RowRace, SortedCandidates};
use crate::error::Error;
use crate::logit::Logit;
use cluster_topk_abi::sampling::{SamplingRule, SurvivalCheck, WideSum};

/// A row takes 1 − ln(chance) races in the mean. With a lower chance a search is faster.
const MIN_SURVIVAL_CHANCE: f32 = 0.2;
/// A shorter row is searched in less time than the steps of a race and a check take to start.
const MIN_LEN_TO_VERIFY: usize = 256;

/// A row whose draw may read all of its logits.
pub(crate) struct RowSampler<'a, K> {
    pub(crate) logits: HostLogitRow<'a, K>,
    /// The candidates, if they are few. The row then needs the vocabulary.
    pub(crate) sorted: Option<SortedCandidates<'a, K>>,
    /// The place of the best token.
    pub(crate) best_sort_key: u64,
    pub(crate) rule: SamplingRule,
    /// The number of candidates.
    pub(crate) k: u32,
    /// Whether it has a top-p that is a share of the vocabulary.
    pub(crate) needs_vocabulary_weight: bool,
    /// Whether [`RaceWinner::survivors`] is wanted.
    pub(crate) needs_survivor_weight: bool,
    pub(crate) race: RowRace<'a>,
}

pub(crate) struct RaceWinner {
    pub(crate) token: u32,
    pub(crate) logit: f32,
    /// The number of survivors if the candidates are sorted, and their units.
    pub(crate) survivor_count_and_weight: (usize, WideSum),
}

impl RaceWinner {
    /// The token at a place.
    const fn from_sort_key(place: u64, survivor_count_and_weight: (usize, WideSum)) -> Self {
        Self {
            token: place as u32,
            logit: SamplingRule::logit_from_sort_key(place),
            survivor_count_and_weight,
        }
    }

    /// That of sorted candidates. Top-p is a share of the units of the `vocabulary`, if they are given.
    pub(crate) fn sample_from_sorted<K: Logit>(
        sorted: SortedCandidates<'_, K>,
        (rule, vocabulary): (SamplingRule, Option<WideSum>),
        race: RowRace<'_>,
        scratch: &mut SamplingScratch,
    ) -> Result<Self, Error> {
        let (rank, count, total) = sorted.sample((rule, vocabulary), race, &mut scratch.weights)?;
        Ok(Self::from_sort_key(sorted.sort_key(rank), (count, total)))
    }

    /// The only survivor, which has this place.
    pub(crate) const fn from_only_survivor(place: u64) -> Self {
        Self::from_sort_key(place, (1, WideSum::from_u64(SamplingRule::weight_to_fixed(1.0))))
    }
}

/// That of a thread.
#[derive(Default)]
pub(crate) struct SamplingScratch {
    weights: CandidateWeights,
    search: Option<HostCutoffSearch>,
}

impl<K: Logit> RowSampler<'_, K> {
    pub(crate) fn sample(&self, scratch: &mut SamplingScratch) -> Result<RaceWinner, Error> {
        match self.try_sample_and_verify(&mut scratch.weights)? {
            Some(place) => Ok(RaceWinner::from_sort_key(place, Default::default())),
            None => self.filter_then_sample(scratch),
        }
    }

    fn has_top_k_or_top_p(&self) -> bool {
        self.rule.top_p < 1.0 || (self.k as usize) < self.logits.length
    }

    /// The place of the winner, if the race can come first and that saves exact sums over the whole row.
    fn try_sample_and_verify(&self, weights: &mut CandidateWeights) -> Result<Option<u64>, Error> {
        let &Self { logits, sorted, rule, k, needs_vocabulary_weight, race, .. } = self;
        if !self.has_top_k_or_top_p() || self.needs_survivor_weight || logits.length < MIN_LEN_TO_VERIFY {
            return Ok(None);
        }
        let racing = if sorted.is_some() { k } else { logits.length as u32 };
        let check = SurvivalCheck::new(rule, [k, logits.length as u32], needs_vocabulary_weight);
        let Some(check) = check.filter(|check| check.has_survival_chance(MIN_SURVIVAL_CHANCE, racing)) else {
            return Ok(None);
        };
        logits.sample_and_verify(check, self.best_sort_key, |last| match sorted {
            Some(sorted) => {
                let without_top_p = (SamplingRule { top_p: 1.0, ..rule }, None);
                Ok(sorted.sort_key(sorted.within_cutoff(last).sample(without_top_p, race, weights)?.0))
            }
            None => Ok(self.winner_within_cutoff(last)),
        })
    }

    /// The filters first, and then the race.
    fn filter_then_sample(&self, scratch: &mut SamplingScratch) -> Result<RaceWinner, Error> {
        let &Self { logits, rule, k, race, .. } = self;
        let vocabulary = self.needs_vocabulary_weight.then(|| logits.total_fixed_weight(rule));
        if let Some(sorted) = self.sorted {
            return RaceWinner::sample_from_sorted(sorted, (rule, vocabulary), race, scratch);
        }
        let (last, total) = if self.has_top_k_or_top_p() {
            HostCutoffSearch::get_or_create(&mut scratch.search, logits.length)?
                .find_cutoff_and_weight(logits, (rule, k, vocabulary))?
        } else if self.needs_survivor_weight {
            (u64::MAX, logits.fixed_weight_after_min_p(rule))
        } else {
            (u64::MAX, WideSum::default())
        };
        Ok(RaceWinner::from_sort_key(self.winner_within_cutoff(last), (0, total)))
    }

    /// The place of the first in the race among the tokens up to the place `last`.
    fn winner_within_cutoff(&self, last: u64) -> u64 {
        self.logits.find_winner(self.rule, self.race, last)
    }
}
