//! How well the planner chooses on shapes that the fit has not seen.

use super::{Case, fit};
use cluster_topk_abi::plan::Variant;
use rayon::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::zip;

/// The groups of shapes that are left out in turn.
pub const FOLDS: usize = 5;

/// The [slowdowns](Case::slowdown) of many calls.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Slowdowns {
    /// Their mean.
    pub mean: f64,
    /// What 99 of 100 do not exceed.
    pub of_99_percent: f64,
    /// The greatest.
    pub worst: f64,
    /// The share of the calls whose choice has no timing, and which the other figures leave out.
    pub unjudged: f64,
}

impl Slowdowns {
    /// The most that the [`cross_validated`] ones may be, for contests of three or more launches.
    pub const LIMITS: Self = Self { mean: 1.03, of_99_percent: 1.25, worst: 2.0, unjudged: 0.1 };

    /// The same for all contests together. Most have only two launches, on which the planners of two commits
    /// disagreed. Those are the hardest calls, and one input decides each.
    pub const LIMITS_WITH_PAIRS: Self = Self { of_99_percent: 1.3, ..Self::LIMITS };

    /// Whether these slowdowns of the `contests` keep both kinds of limits.
    #[must_use]
    pub fn hold(contests: &[Case], slowdowns: &[Option<f64>]) -> bool {
        let of_several = zip(contests, slowdowns).filter(|(case, _)| case.measured.len() > 2);
        Self::of(of_several.map(|(_, slowdown)| *slowdown)).is_some_and(|all| all.are_within(Self::LIMITS))
            && Self::of(slowdowns.iter().copied()).is_some_and(|all| all.are_within(Self::LIMITS_WITH_PAIRS))
    }

    /// None if no call is judged.
    pub fn of(slowdowns: impl IntoIterator<Item = Option<f64>>) -> Option<Self> {
        let all = Vec::from_iter(slowdowns);
        let mut judged = Vec::from_iter(all.iter().copied().flatten());
        judged.sort_by(f64::total_cmp);
        Some(Self {
            worst: *judged.last()?,
            unjudged: (all.len() - judged.len()) as f64 / all.len() as f64,
            mean: judged.iter().sum::<f64>() / judged.len() as f64,
            of_99_percent: judged[(judged.len() * 99).div_ceil(100) - 1],
        })
    }

    /// Whether they keep all these limits.
    #[must_use]
    pub fn are_within(self, Self { mean, of_99_percent, worst, unjudged }: Self) -> bool {
        self.mean <= mean
            && self.of_99_percent <= of_99_percent
            && self.worst < worst
            && self.unjudged <= unjudged
    }
}

/// The [slowdown](Case::slowdown) of each of the `contests`, under coefficients that are fitted to `all`
/// cases but those of its shape and a share of the other shapes.
#[must_use]
pub fn cross_validated(contests: &[Case], all: &[Case]) -> Vec<Option<f64>> {
    let shapes = BTreeSet::from_iter(all.iter().map(Case::shape));
    let folds = BTreeMap::from_iter(zip(shapes, (0..FOLDS).cycle()));
    let fits =
        Vec::from_par_iter((0..FOLDS).into_par_iter().map(|left_out| {
            fit(&Vec::from_iter(all.iter().filter(|case| folds[&case.shape()] != left_out)))
        }));
    contests.iter().map(|case| case.slowdown(&fits[folds[&case.shape()]])).collect()
}

/// For each variant with timings in the `contests`: their number, and the most that its fastest rival took as
/// a multiple of its time. A variant whose lead is nowhere much above 1 may not be worth its code.
#[must_use]
pub fn leads(contests: &[&Case]) -> Vec<(Variant, usize, f64)> {
    let of_variant = |variant: Variant| {
        let lead = |case: &&Case| {
            let rivals = case.measured.iter().filter(|&&(rival, _)| rival != variant);
            Some(rivals.map(|&(_, time)| time).min_by(f64::total_cmp)? / case.time_of(variant)?)
        };
        let all = Vec::from_iter(contests.iter().filter_map(lead));
        Some((variant, all.len(), all.into_iter().max_by(f64::total_cmp)?))
    };
    Variant::all().filter_map(of_variant).collect()
}
