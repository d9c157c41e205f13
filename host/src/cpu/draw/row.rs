//! The ways in which a row with several candidates finds its token.

use super::sorted::Weights;
use super::{RowRace, Search, Sorted, Vocabulary};
use crate::error::Error;
use crate::logit::Logit;
use cluster_topk_abi::sampling::{SamplingRule, SurvivalCheck, WideSum};

/// A row takes 1 − ln(chance) races in the mean. With a lower chance a search is faster.
const LEAST_CHANCE: f32 = 0.2;
/// A shorter row is searched in less time than the steps of a race and a check take to start.
const SHORTEST_CHECKED: usize = 256;

/// A row whose draw may read all of its logits.
pub(crate) struct Row<'a, K> {
    pub(crate) whole: Vocabulary<'a, K>,
    /// The candidates, if they are few. The row then needs the vocabulary.
    pub(crate) sorted: Option<Sorted<'a, K>>,
    /// The place of the best token.
    pub(crate) best: u64,
    pub(crate) rule: SamplingRule,
    /// The number of candidates.
    pub(crate) k: u32,
    /// Whether it has a top-p that is a share of the vocabulary.
    pub(crate) needs_vocabulary: bool,
    /// Whether [`Winner::survivors`] is wanted.
    pub(crate) needs_survivors: bool,
    pub(crate) race: RowRace<'a>,
}

pub(crate) struct Winner {
    pub(crate) token: u32,
    pub(crate) logit: f32,
    /// The number of survivors if the candidates are sorted, and their units.
    pub(crate) survivors: (usize, WideSum),
}

impl Winner {
    /// The token at a place.
    const fn at(place: u64, survivors: (usize, WideSum)) -> Self {
        Self { token: place as u32, logit: SamplingRule::logit_from_sort_key(place), survivors }
    }

    /// That of sorted candidates. Top-p is a share of the units of the `vocabulary`, if they are given.
    pub(crate) fn among<K: Logit>(
        sorted: Sorted<'_, K>,
        (rule, vocabulary): (SamplingRule, Option<WideSum>),
        race: RowRace<'_>,
        scratch: &mut Scratch,
    ) -> Result<Self, Error> {
        let (rank, count, total) = sorted.draw((rule, vocabulary), race, &mut scratch.weights)?;
        Ok(Self::at(sorted.place(rank), (count, total)))
    }

    /// The only survivor, which has this place.
    pub(crate) const fn best(place: u64) -> Self {
        Self::at(place, (1, WideSum::from_u64(SamplingRule::weight_to_fixed(1.0))))
    }
}

/// That of a thread.
#[derive(Default)]
pub(crate) struct Scratch {
    weights: Weights,
    search: Option<Search>,
}

impl<K: Logit> Row<'_, K> {
    pub(crate) fn winner(&self, scratch: &mut Scratch) -> Result<Winner, Error> {
        match self.checked(&mut scratch.weights)? {
            Some(place) => Ok(Winner::at(place, Default::default())),
            None => self.among_survivors(scratch),
        }
    }

    fn has_top_k_or_top_p(&self) -> bool {
        self.rule.top_p < 1.0 || (self.k as usize) < self.whole.length
    }

    /// The place of the winner, if the race can come first and that saves exact sums over the whole row.
    fn checked(&self, weights: &mut Weights) -> Result<Option<u64>, Error> {
        let &Self { whole, sorted, rule, k, needs_vocabulary, race, .. } = self;
        if !self.has_top_k_or_top_p() || self.needs_survivors || whole.length < SHORTEST_CHECKED {
            return Ok(None);
        }
        let racing = if sorted.is_some() { k } else { whole.length as u32 };
        let check = SurvivalCheck::new(rule, [k, whole.length as u32], needs_vocabulary);
        let Some(check) = check.filter(|check| check.has_survival_chance(LEAST_CHANCE, racing)) else {
            return Ok(None);
        };
        whole.first_survivor(check, self.best, |last| match sorted {
            Some(sorted) => {
                let without_top_p = (SamplingRule { top_p: 1.0, ..rule }, None);
                Ok(sorted.place(sorted.up_to(last).draw(without_top_p, race, weights)?.0))
            }
            None => Ok(self.leader(last)),
        })
    }

    /// The filters first, and then the race.
    fn among_survivors(&self, scratch: &mut Scratch) -> Result<Winner, Error> {
        let &Self { whole, rule, k, race, .. } = self;
        let vocabulary = self.needs_vocabulary.then(|| whole.units(rule));
        if let Some(sorted) = self.sorted {
            return Winner::among(sorted, (rule, vocabulary), race, scratch);
        }
        let (last, total) = if self.has_top_k_or_top_p() {
            Search::kept_in(&mut scratch.search, whole.length)?.survivors(whole, (rule, k, vocabulary))?
        } else if self.needs_survivors {
            (u64::MAX, whole.admitted_units(rule))
        } else {
            (u64::MAX, WideSum::default())
        };
        Ok(Winner::at(self.leader(last), (0, total)))
    }

    /// The place of the first in the race among the tokens up to the place `last`.
    fn leader(&self, last: u64) -> u64 {
        self.whole.winner(self.rule, self.race, last)
    }
}
