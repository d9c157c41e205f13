//! Judges the quality of the planner's choices, including on shapes that were left out of the fit.

use super::{Case, fit};
use cluster_topk_abi::plan::Variant;
use rayon::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::zip;

/// The number of folds in the cross-validation.
pub const FOLDS: usize = 5;

/// Statistics of the [slowdowns](Case::slowdown) of many calls.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Slowdowns {
    /// The arithmetic mean.
    pub mean: f64,
    /// The 99th percentile.
    pub percentile_99: f64,
    /// The maximum.
    pub worst: f64,
    /// The fraction of calls whose chosen launch has no timing. The other fields ignore those calls.
    pub unjudged: f64,
}

impl Slowdowns {
    /// The limits for contests of three or more launches, which also apply under
    /// [cross-validation](cross_validated).
    pub const LIMITS: Self = Self { mean: 1.03, percentile_99: 1.25, worst: 2.0, unjudged: 0.1 };

    /// The limits for all contests together. They are looser because most contests have only two launches, on
    /// which the planners of two commits disagreed. Those are the hardest calls, and each is decided by a
    /// single input.
    pub const LIMITS_WITH_PAIRS: Self = Self { percentile_99: 1.3, ..Self::LIMITS };

    /// Returns whether `slowdowns`, one per contest, meet both [`Self::LIMITS`] and
    /// [`Self::LIMITS_WITH_PAIRS`].
    #[must_use]
    pub fn meet_limits(contests: &[Case], slowdowns: &[Option<f64>]) -> bool {
        let of_several = zip(contests, slowdowns).filter(|(case, _)| case.measured.len() > 2);
        Self::new(of_several.map(|(_, slowdown)| *slowdown)).is_some_and(|all| all.are_within(Self::LIMITS))
            && Self::new(slowdowns.iter().copied()).is_some_and(|all| all.are_within(Self::LIMITS_WITH_PAIRS))
    }

    /// Computes the statistics, where `None` stands for an unjudged call. Returns `None` if no call is
    /// judged.
    pub fn new(slowdowns: impl IntoIterator<Item = Option<f64>>) -> Option<Self> {
        let all = Vec::from_iter(slowdowns);
        let mut judged = Vec::from_iter(all.iter().copied().flatten());
        judged.sort_by(f64::total_cmp);
        Some(Self {
            worst: *judged.last()?,
            unjudged: (all.len() - judged.len()) as f64 / all.len() as f64,
            mean: judged.iter().sum::<f64>() / judged.len() as f64,
            percentile_99: judged[(judged.len() * 99).div_ceil(100) - 1],
        })
    }

    /// Returns whether these statistics meet the given limits.
    #[must_use]
    pub fn are_within(self, Self { mean, percentile_99, worst, unjudged }: Self) -> bool {
        self.mean <= mean
            && self.percentile_99 <= percentile_99
            && self.worst < worst
            && self.unjudged <= unjudged
    }
}

/// Returns the [slowdown](Case::slowdown) of each contest under cross-validation. The shapes are divided into
/// [`FOLDS`] folds, and each contest is judged with coefficients fitted to the cases in `all` outside its
/// fold.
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

/// Returns each timed variant with its number of contests and its largest *lead*: the time of its fastest
/// rival divided by its own time. A variant whose lead is never much above 1 may not be worth its code.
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
