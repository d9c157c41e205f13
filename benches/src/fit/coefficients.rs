//! The fit of all coefficients at once, and the errors that it makes small.

#![allow(clippy::disallowed_methods, reason = "times are no keys, and never NaN")]

use super::favourite::Favourite;
use super::numbers::{MIXING, NUMBERS, costs_of, error_of, is_factor, number, places_of, without_effect};
use super::{Case, Source};
use cluster_topk_abi::plan::{Costs, Estimate, Model};
use cluster_topk_least_squares::{Error, Group, Slopes, minimise};
use std::fmt::Write;

/// An error that all launches of a call share changes no choice among them, so only this much of it counts.
const OF_SHARED_ERROR: f64 = 0.45;
/// What the error of a modelled time weighs beside that of a measured one.
const OF_MODELLED: f64 = 0.4;
/// What that of a slow launch weighs at least. Only such timings keep a poor launch from being chosen.
const LEAST_WEIGHT: f64 = 0.15;
/// Each coefficient is drawn to having no effect, as by a timing of this weight. That decides among terms
/// which the timings cannot tell apart.
const PULL: f64 = 0.1;
/// A model with so many measured timings beside rivals needs no modelled ones.
const ENOUGH_TIMINGS: usize = 100;

/// The coefficients for these cases. They owe nothing to earlier ones.
#[must_use]
pub fn fit(cases: &[&Case]) -> Costs {
    let cases = useful(cases);
    let timed = cases.iter().copied().filter(|case| case.source != Source::Incumbent);
    let calls = Vec::from_iter(timed.map(timings_of).filter(|timings| !timings.is_empty()));
    let effects = effects(&calls);
    let start = |place: usize| match effects[place] {
        _ if place >= MIXING => 0.2,
        _ if is_factor(place) => 1.0,
        0.0 => 0.0,
        // Each term begins with a tenth of the time.
        effect => 0.1 / effect,
    };
    let errors = |numbers: &[f64], slopes, favourites: &[Favourite]| {
        let mut costs = costs_of(numbers);
        let mut groups = Vec::from_iter(calls.iter().map(|timings| Group {
            errors: timings.iter().map(|timing| timing.error(&mut costs, &effects, slopes)).collect(),
            share_of_mean: OF_SHARED_ERROR,
        }));
        let pulls = (0..MIXING).filter(|&place| effects[place] > 0.0).map(|place| Error {
            value: (numbers[place] - without_effect(place)) * effects[place],
            weight: PULL,
            slopes: vec![(place, effects[place])],
        });
        let defeats = favourites.iter().filter_map(|one| one.error(&mut costs, &effects, slopes));
        groups.push(Group { errors: pulls.chain(defeats).collect(), share_of_mean: 1.0 });
        groups
    };
    let found = minimise((0..NUMBERS).map(start).collect(), &|numbers, slopes| errors(numbers, slopes, &[]));
    // The timings alone tell which rivals come near a favourite.
    let favourites = Favourite::all(&cases, &costs_of(&found));
    let found = minimise(found, &|numbers, slopes| errors(numbers, slopes, &favourites));
    // Three digits, and none for a term that adds less than a thousandth to its times.
    let is_idle = |place: usize| place < MIXING && !is_factor(place) && found[place] * effects[place] < 1e-3;
    let rounded = |place| if is_idle(place) { 0.0 } else { format!("{:.2e}", found[place]).parse().unwrap() };
    costs_of(&Vec::from_iter((0..NUMBERS).map(rounded)))
}

/// The cases without those that timings of a GPU have replaced. The incumbents go with the last modelled
/// call.
#[must_use]
pub fn useful<'c>(cases: &[&'c Case]) -> Vec<&'c Case> {
    let mut measured = [0; Model::ALL.len()];
    for case in cases.iter().filter(|case| case.is_contest()) {
        models_of(case).for_each(|model| measured[model as usize] += 1);
    }
    let is_wanting = |model: Model| measured[model as usize] < ENOUGH_TIMINGS;
    let is_needed = |case: &Case| case.source == Source::Model && models_of(case).any(is_wanting);
    let needs_model = cases.iter().copied().any(is_needed);
    let counts = |case: &&Case| match case.source {
        Source::Gpu => true,
        Source::Model => is_needed(case),
        Source::Incumbent => needs_model,
    };
    cases.iter().copied().filter(counts).collect()
}

/// Those of each timed launch of a case.
pub fn models_of(case: &Case) -> impl Iterator<Item = Model> {
    let estimates = case.measured.iter().filter_map(|&(variant, _)| case.estimate(variant));
    estimates.flat_map(|estimate| Vec::from_iter(estimate.models()))
}

/// The source text of `abi/src/plan/cost/h200.rs`.
#[must_use]
pub fn source_text(costs: &Costs) -> String {
    let mut text = String::from(
        "//! Fitted to the timings in `benches/fit`. `cargo xtask plan fit` writes this file.\n\n\
         /// A line for each model, with its coefficients in the order of [`Term`](super::Term).\n\
         #[rustfmt::skip]\n\
         #[allow(clippy::approx_constant, reason = \"they are fitted\")]\n\
         pub(super) const COSTS: super::Costs = super::Costs {\n    models: [\n",
    );
    for (model, coefficients) in std::iter::zip(Model::ALL, &costs.models) {
        writeln!(text, "        /* {model:?} */ {coefficients:?},").expect("a string takes it");
    }
    text + &format!("    ],\n    mixing: {:?},\n}};\n", costs.mixing)
}

/// The time of one launch.
struct Timing<'c> {
    case: &'c Case,
    estimate: Estimate,
    microseconds: f64,
    weight: f64,
    /// The numbers that may bear on its estimate.
    places: Vec<usize>,
}

fn timings_of(case: &Case) -> Vec<Timing<'_>> {
    let (_, least) = case.fastest();
    let timing = |&(variant, microseconds): &(_, f64)| {
        let estimate = case.estimate(variant)?;
        case.microseconds(&estimate, Costs::H200)?;
        let places = places_of(&[&estimate]);
        // The choice is among the fastest launches.
        let by_speed = (least / microseconds * least / microseconds).max(LEAST_WEIGHT);
        let weight = if case.source == Source::Model { OF_MODELLED * by_speed } else { by_speed };
        Some(Timing { case, estimate, microseconds, weight, places })
    };
    case.measured.iter().filter_map(timing).collect()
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

/// For each number, about how large a share of its timings a change of it by 1 makes: the root of the mean
/// square.
fn effects(calls: &[Vec<Timing<'_>>]) -> Vec<f64> {
    let mut costs = costs_of(&Vec::from_iter((0..NUMBERS).map(without_effect)));
    let mut sums = vec![(0.0, 0.0); NUMBERS];
    for timing in calls.iter().flatten() {
        for &place in timing.places.iter().filter(|&&place| place < MIXING && !is_factor(place)) {
            *number(&mut costs, place) = 1.0;
            let (squares, count) = &mut sums[place];
            (*squares, *count) = (*squares + timing.ratio(&costs) * timing.ratio(&costs), *count + 1.0);
            *number(&mut costs, place) = 0.0;
        }
    }
    let effect = |(place, (squares, count)): (usize, (f64, f64))| {
        if place >= MIXING || is_factor(place) { 0.3 } else { (squares / count.max(1.0)).sqrt() }
    };
    sums.into_iter().enumerate().map(effect).collect()
}
