//! How well the planner chooses on shapes that the fit has not seen.

use super::{Case, Kind, fit_from_scratch};
use rayon::prelude::*;
use std::collections::BTreeSet;

/// The groups of shapes that are left out in turn.
pub const FOLDS: usize = 5;

/// The most that the [mean](mean_slowdown) of the [`cross_validated`] slowdowns may be.
pub const LIMITS: [(Kind, f64); 2] = [(Kind::Plain, 1.03), (Kind::Indexer, 1.035)];

/// The [slowdown](Case::slowdown) of each case under a model that is fitted from scratch, without any call of
/// that shape.
#[must_use]
pub fn cross_validated(cases: &[Case]) -> Vec<Option<f64>> {
    let shapes = BTreeSet::from_iter(cases.iter().map(Case::shape));
    let fold_of = |case: &Case| shapes.range(..case.shape()).count() % FOLDS;
    let models = Vec::from_par_iter((0..FOLDS).into_par_iter().map(|left_out| {
        fit_from_scratch(&Vec::from_iter(cases.iter().filter(|case| fold_of(case) != left_out).cloned()))
    }));
    cases.iter().map(|case| case.slowdown(models[fold_of(case)])).collect()
}

/// The mean of those that were measured.
#[must_use]
pub fn mean_slowdown(slowdowns: impl IntoIterator<Item = Option<f64>>) -> f64 {
    let measured = Vec::from_iter(slowdowns.into_iter().flatten());
    measured.iter().sum::<f64>() / measured.len() as f64
}
