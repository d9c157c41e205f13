//! Fits all coefficients together by least squares, and defines the errors that the fit minimises.

#![allow(clippy::disallowed_methods, reason = "times are no keys, and never NaN")]

use super::evidence::{Coverage, distinct_models, useful};
use super::favourite::Favourite;
use super::numbers::{
    FIRST_MIXED_FACTOR, PARAMETER_COUNT, costs_of, error_of, is_factor, neutral_value, parameter_mut,
    parameters_of,
};
use super::{Case, Source};
use cluster_topk_abi::plan::{Costs, Estimate, Model};
use cluster_topk_least_squares::{Error, Group, Slopes, minimise};

/// The weight of an error that all launches of a call share. Such an error does not change the choice.
const SHARED_ERROR_WEIGHT: f64 = 0.45;
/// The weight of a modelled time, relative to a measured one.
const MODELLED_WEIGHT: f64 = 0.4;
/// The minimum weight of a slow launch's timing. Only such timings keep a poor launch from being chosen.
const MIN_WEIGHT: f64 = 0.15;
/// The weight of the regularisation, which pulls each coefficient towards having no effect. It decides among
/// terms that the timings cannot tell apart.
const PULL: f64 = 0.1;
/// For a model with enough timings, the maximum total weight of calls with a single timed launch, as a
/// fraction of the weight of its other measured timings. Such calls decide no choice, and may be from older
/// kernels.
const SINGLE_LAUNCH_WEIGHT: f64 = 0.25;

/// Fits the coefficients to `cases`. The search starts from scratch, not from the current coefficients.
#[must_use]
pub fn fit(cases: &[&Case]) -> Costs {
    let cases = useful(cases);
    let timed = cases.iter().copied().filter(|case| case.source != Source::Incumbent);
    let mut calls = Vec::from_iter(timed.map(timings_of).filter(|timings| !timings.is_empty()));
    weigh_down_single_launches(&mut calls, &Coverage::from_cases(cases.iter().copied()));
    let effects = effects(&calls);
    let start = |index: usize| match effects[index] {
        _ if index >= FIRST_MIXED_FACTOR => 0.2,
        _ if is_factor(index) => 1.0,
        0.0 => 0.0,
        // Each term begins with a tenth of the time.
        effect => 0.1 / effect,
    };
    let errors = |numbers: &[f64], slopes, favourites: &[Favourite]| {
        let mut costs = costs_of(numbers);
        let mut groups = Vec::from_iter(calls.iter().map(|timings| Group {
            errors: timings.iter().map(|timing| timing.error(&mut costs, &effects, slopes)).collect(),
            mean_weight: SHARED_ERROR_WEIGHT,
        }));
        let pulls = (0..FIRST_MIXED_FACTOR).filter(|&index| effects[index] > 0.0).map(|index| Error {
            value: (numbers[index] - neutral_value(index)) * effects[index],
            weight: PULL,
            slopes: vec![(index, effects[index])],
        });
        let defeats = favourites.iter().filter_map(|one| one.error(&mut costs, &effects, slopes));
        groups.push(Group { errors: pulls.chain(defeats).collect(), mean_weight: 1.0 });
        groups
    };
    let found =
        minimise((0..PARAMETER_COUNT).map(start).collect(), &|numbers, slopes| errors(numbers, slopes, &[]));
    // The timings alone tell which rivals come near a favourite.
    let mut favourites = Favourite::for_contests(&cases, &costs_of(&found));
    favourites.extend(Favourite::for_timed(&cases, &costs_of(&found)));
    let incumbents = Favourite::for_incumbents(&cases, &costs_of(&found));
    let mut found = minimise(found, &|numbers, slopes| errors(numbers, slopes, &favourites));
    if !incumbents.is_empty() {
        favourites.extend(Favourite::decided_by(&cases, &costs_of(&found)));
        favourites.extend(incumbents);
        found = minimise(found, &|numbers, slopes| errors(numbers, slopes, &favourites));
    }
    // Three digits, and none for a term that adds less than a thousandth to its times.
    let is_idle = |index: usize| {
        index < FIRST_MIXED_FACTOR && !is_factor(index) && found[index] * effects[index] < 1e-3
    };
    let rounded = |index| if is_idle(index) { 0.0 } else { format!("{:.2e}", found[index]).parse().unwrap() };
    costs_of(&Vec::from_iter((0..PARAMETER_COUNT).map(rounded)))
}

/// The time of one launch.
struct Timing<'c> {
    case: &'c Case,
    estimate: Estimate,
    microseconds: f64,
    weight: f64,
    /// The indices of the parameters that can affect the estimate.
    places: Vec<usize>,
}

fn timings_of(case: &Case) -> Vec<Timing<'_>> {
    let (_, least) = case.fastest();
    let timing = |&(variant, microseconds): &(_, f64)| {
        let estimate = case.estimate(variant)?;
        case.microseconds(&estimate, Costs::H200)?;
        let places = parameters_of(&[&estimate]);
        // The choice is among the fastest launches.
        let by_speed = (least / microseconds * least / microseconds).max(MIN_WEIGHT);
        let weight = if case.source == Source::Model { MODELLED_WEIGHT * by_speed } else { by_speed };
        Some(Timing { case, estimate, microseconds, weight, places })
    };
    case.measured.iter().filter_map(timing).collect()
}

/// Applies [`SINGLE_LAUNCH_WEIGHT`]. It sums squared weights, because the fit squares the weighted errors.
fn weigh_down_single_launches(calls: &mut [Vec<Timing<'_>>], coverage: &Coverage) {
    let is_single = |case: &Case| case.source == Source::Gpu && !case.compares_launches();
    let weights_of = |counts: fn(&Case) -> bool| {
        let mut sums = [0.0; Model::ALL.len()];
        for Timing { estimate, weight, .. } in calls.iter().flatten().filter(|timing| counts(timing.case)) {
            distinct_models(estimate).into_iter().for_each(|model| sums[model as usize] += weight * weight);
        }
        sums
    };
    let (of_others, of_singles) = (weights_of(Case::compares_launches), weights_of(is_single));
    let share = |model: Model| SINGLE_LAUNCH_WEIGHT * of_others[model as usize] / of_singles[model as usize];
    for timing in calls.iter_mut().flatten().filter(|timing| is_single(timing.case)) {
        let covered = timing.estimate.models().filter(|&model| !coverage.lacks(model));
        timing.weight *= covered.map(share).fold(1.0, f64::min).sqrt();
    }
}

impl Timing<'_> {
    /// The estimate over the time.
    fn ratio(&self, costs: &Costs) -> f64 {
        self.case.microseconds(&self.estimate, costs).expect("its lengths have an estimate")
            / self.microseconds
    }

    fn error(&self, costs: &mut Costs, effects: &[f64], slopes: Slopes) -> Error {
        let places = if slopes == Slopes::Wanted { &self.places[..] } else { &[] };
        error_of(|costs| self.ratio(costs), self.weight, costs, places, effects)
    }
}

/// Returns each parameter's *effect*: roughly the relative change in its launches' times (root mean square)
/// when the parameter changes by 1.
fn effects(calls: &[Vec<Timing<'_>>]) -> Vec<f64> {
    let mut costs = costs_of(&Vec::from_iter((0..PARAMETER_COUNT).map(neutral_value)));
    let mut sums = vec![(0.0, 0.0); PARAMETER_COUNT];
    for timing in calls.iter().flatten() {
        for &index in timing.places.iter().filter(|&&index| index < FIRST_MIXED_FACTOR && !is_factor(index)) {
            *parameter_mut(&mut costs, index) = 1.0;
            let (squares, count) = &mut sums[index];
            (*squares, *count) = (*squares + timing.ratio(&costs) * timing.ratio(&costs), *count + 1.0);
            *parameter_mut(&mut costs, index) = 0.0;
        }
    }
    let effect = |(index, (squares, count)): (usize, (f64, f64))| {
        if index >= FIRST_MIXED_FACTOR || is_factor(index) { 0.3 } else { (squares / count.max(1.0)).sqrt() }
    };
    sums.into_iter().enumerate().map(effect).collect()
}
