//! How well the planner chooses on shapes that the fit has not seen, and for lengths that it does not know.

use super::{Case, Kind, fit};
use crate::lengths::Lengths;
use cluster_topk_abi::plan::Variant;
use rayon::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::zip;

/// The groups of shapes that are left out in turn.
pub const FOLDS: usize = 5;

/// The most that the [`cross_validated`] slowdowns of all calls may be.
pub const LIMITS_OF_ALL: Slowdowns = Slowdowns { mean: 1.03, of_99_percent: 1.25, worst: 2.0 };

/// The most that their mean may be for one kind of call.
pub const LIMITS: [(Kind, f64); 3] = [(Kind::Plain, 1.02), (Kind::Sorted, 1.03), (Kind::Indexer, 1.035)];

/// The most that the mean of the slowdowns [for any lengths](for_any_lengths) may be, and the worst of them.
pub const ANY_LENGTHS_LIMITS: [f64; 2] = [1.02, 1.12];

/// The [slowdowns](Case::slowdown) of many calls.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Slowdowns {
    /// Their mean.
    pub mean: f64,
    /// What 99 of 100 do not exceed.
    pub of_99_percent: f64,
    /// The greatest.
    pub worst: f64,
}

impl Slowdowns {
    /// Of those calls that are judged. None if there are none.
    pub fn of(slowdowns: impl IntoIterator<Item = Option<f64>>) -> Option<Self> {
        let mut judged = Vec::from_iter(slowdowns.into_iter().flatten());
        judged.sort_by(f64::total_cmp);
        Some(Self {
            worst: *judged.last()?,
            mean: judged.iter().sum::<f64>() / judged.len() as f64,
            of_99_percent: judged[(judged.len() * 99).div_ceil(100) - 1],
        })
    }

    /// Whether none exceeds its limit.
    #[must_use]
    pub fn are_within(self, limits: Self) -> bool {
        self.mean <= limits.mean && self.of_99_percent <= limits.of_99_percent && self.worst < limits.worst
    }
}

/// The [slowdown](Case::slowdown) of each of the `contests`, under coefficients that are fitted to `all`
/// cases but those of its shape and a share of the other shapes.
#[must_use]
pub fn cross_validated(contests: &[&Case], all: &[Case]) -> Vec<Option<f64>> {
    let shapes = BTreeSet::from_iter(all.iter().map(Case::shape));
    let folds = BTreeMap::from_iter(zip(shapes, (0..FOLDS).cycle()));
    let fits =
        Vec::from_par_iter((0..FOLDS).into_par_iter().map(|left_out| {
            fit(&Vec::from_iter(all.iter().filter(|case| folds[&case.shape()] != left_out)))
        }));
    contests.iter().map(|case| case.slowdown(&fits[folds[&case.shape()]])).collect()
}

/// For each shape of the paged indexer, the time of the planner's launch over that of the best one which it
/// could have taken. The `slowdowns` are those of the cases.
///
/// Only the device knows the lengths, so one launch serves both full rows and mixed lengths, and its time is
/// the geometric mean of the two. Each has a fastest launch of its own, which no choice can match for both.
#[must_use]
pub fn for_any_lengths(cases: &[&Case], slowdowns: &[Option<f64>]) -> Vec<Option<f64>> {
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
