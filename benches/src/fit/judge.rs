//! How well the planner chooses on shapes that the fit has not seen, and for lengths that it does not know.

use super::{Case, Kind, fit_from_scratch};
use crate::lengths::Lengths;
use rayon::prelude::*;
use std::collections::BTreeSet;
use std::iter::zip;

/// The groups of shapes that are left out in turn.
pub const FOLDS: usize = 5;

/// The most that the [mean](mean_slowdown) of the [`cross_validated`] slowdowns may be.
pub const LIMITS: [(Kind, f64); 3] = [(Kind::Plain, 1.02), (Kind::Sorted, 1.03), (Kind::Indexer, 1.037)];

/// The most that the mean of the slowdowns [for any lengths](for_any_lengths) may be, and the worst of them.
pub const ANY_LENGTHS_LIMITS: [f64; 2] = [1.02, 1.12];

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

/// For each shape of the paged indexer, the time of the planner's launch over that of the best one which it
/// could have taken. The `slowdowns` are those of the cases.
///
/// Only the device knows the lengths, so one launch serves both full rows and mixed lengths, and its time is
/// the geometric mean of the two. Each has a fastest launch of its own, which no choice can match for both.
#[must_use]
pub fn for_any_lengths(cases: &[Case], slowdowns: &[Option<f64>]) -> Vec<Option<f64>> {
    let with = |lengths| {
        zip(cases, slowdowns).filter(move |(case, _)| case.kind() == Kind::Indexer && case.lengths == lengths)
    };
    let mut of_shapes = Vec::new();
    for (mixed, of_mixed) in with(Lengths::Mixed) {
        let is_same_call = |case: &Case| case.demand == mixed.demand && case.options == mixed.options;
        let Some((full, of_full)) = with(Lengths::FullOnDevice).find(|(case, _)| is_same_call(case)) else {
            continue;
        };
        let products =
            full.measured.iter().filter_map(|&(variant, time)| Some(time * mixed.time_of(variant)?));
        let of_best =
            products.min_by(f64::total_cmp).unwrap_or(f64::NAN) / (full.fastest().1 * mixed.fastest().1);
        of_shapes
            .push(of_full.zip(*of_mixed).map(|(of_full, of_mixed)| (of_full * of_mixed / of_best).sqrt()));
    }
    of_shapes
}

/// The mean of those that were measured.
#[must_use]
pub fn mean_slowdown(slowdowns: impl IntoIterator<Item = Option<f64>>) -> f64 {
    let measured = Vec::from_iter(slowdowns.into_iter().flatten());
    measured.iter().sum::<f64>() / measured.len() as f64
}
