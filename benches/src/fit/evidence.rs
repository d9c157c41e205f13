//! Decides which cases the fit uses. Timings from a GPU take priority, and the other cases only fill gaps.

use super::{Case, Source};
use crate::lengths::Lengths;
use cluster_topk_abi::plan::{Estimate, Model, Variant};

/// A model with this many measured timings needs no modelled ones.
pub const ENOUGH_TIMINGS: usize = 100;

/// The number of timings of each model, in calls that [compare launches](Case::compares_launches).
///
/// Launches that a rule excludes count too. They show a model's costs as well as rivals do, and some models
/// have no other timings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Coverage([usize; Model::ALL.len()]);

impl Coverage {
    /// Counts the timings in `cases`.
    pub fn from_cases<'c>(cases: impl IntoIterator<Item = &'c Case>) -> Self {
        let mut coverage = Self([0; Model::ALL.len()]);
        cases.into_iter().for_each(|case| coverage.add(case));
        coverage
    }

    /// Adds the timings of `case`, if it compares launches.
    pub fn add(&mut self, case: &Case) {
        if case.compares_launches() {
            models_of(case).for_each(|model| self.0[model as usize] += 1);
        }
    }

    /// Returns the number of timings of `model`.
    #[must_use]
    pub const fn timings(&self, model: Model) -> usize {
        self.0[model as usize]
    }

    /// Returns whether `model` has fewer than [`ENOUGH_TIMINGS`] timings.
    #[must_use]
    pub const fn lacks(&self, model: Model) -> bool {
        self.timings(model) < ENOUGH_TIMINGS
    }

    /// Returns all models that [lack timings](Self::lacks), starting with the one that has the fewest.
    #[must_use]
    pub fn lacking(&self) -> Vec<Model> {
        let mut models = Vec::from_iter(Model::ALL.iter().copied().filter(|&model| self.lacks(model)));
        models.sort_by_key(|&model| self.timings(model));
        models
    }
}

/// Returns the models that a launch's estimate uses, without duplicates.
pub(super) fn distinct_models(estimate: &Estimate) -> Vec<Model> {
    let mut models = Vec::from_iter(estimate.models());
    models.sort_by_key(|&model| model as usize);
    models.dedup();
    models
}

/// Returns the models of each launch in `case` whose time the fit can use. A model appears once per launch.
pub fn models_of(case: &Case) -> impl Iterator<Item = Model> {
    let usable = case.measured.iter().filter(|_| case.has_estimated_lengths());
    usable.filter_map(|&(variant, _)| case.estimate(variant)).flat_map(|estimate| distinct_models(&estimate))
}

/// Returns the [contests](Case::is_contest) among `cases`, with only the timings of their rivals. A call's
/// timings with full and with mixed lengths are merged into one case.
#[must_use]
pub fn contests(cases: &[&Case]) -> Vec<Case> {
    whole_calls(cases).into_iter().filter(Case::is_contest).map(Case::among_rivals).collect()
}

/// Returns the cases that [compare launches](Case::compares_launches), one for each choice that the planner
/// makes.
///
/// The planner cannot see lengths in device memory, so it chooses the same launch for a call's full rows and
/// for its mixed lengths, although their fastest launches may differ. The two cases are therefore merged, by
/// taking the geometric mean of their times.
pub(super) fn whole_calls(cases: &[&Case]) -> Vec<Case> {
    let all = Vec::from_iter(cases.iter().copied().filter(|case| case.compares_launches()));
    let with_lengths = |case: &Case, lengths: Lengths| {
        let wanted = (lengths, case.options, case.problem);
        all.iter().copied().find(|other| (other.lengths, other.options, other.problem) == wanted)
    };
    let whole = |case: &&Case| match case.lengths {
        Lengths::FullOnDevice if with_lengths(case, Lengths::Mixed).is_some() => None,
        Lengths::Mixed if let Some(full) = with_lengths(case, Lengths::FullOnDevice) => {
            let mean =
                |&(variant, time): &(Variant, f64)| Some((variant, (time * full.time_of(variant)?).sqrt()));
            Some(Case { measured: case.measured.iter().filter_map(mean).collect(), ..Case::clone(case) })
        }
        _ => Some(Case::clone(case)),
    };
    all.iter().filter_map(whole).collect()
}

/// Returns `cases` without those that measured timings have made unnecessary:
///
/// * A modelled call is kept while one of its models lacks timings.
/// * An incumbent is kept while any modelled call is, unless a contest has timed its launch.
#[must_use]
pub fn useful<'c>(cases: &[&'c Case]) -> Vec<&'c Case> {
    let contests = contests(cases);
    let coverage = Coverage::from_cases(cases.iter().copied());
    let is_needed =
        |case: &Case| case.source == Source::Model && models_of(case).any(|one| coverage.lacks(one));
    let has_gaps = cases.iter().copied().any(is_needed);
    let is_timed = |incumbent: &Case| {
        let (variant, _) = incumbent.fastest();
        contests
            .iter()
            .any(|contest| contest.problem == incumbent.problem && contest.time_of(variant).is_some())
    };
    let counts = |case: &&Case| match case.source {
        Source::Gpu | Source::Remnant => true,
        Source::Model => is_needed(case),
        Source::Incumbent => has_gaps && !is_timed(case),
    };
    cases.iter().copied().filter(counts).collect()
}
