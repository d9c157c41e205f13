//! The fit of all coefficients at once, and the errors that it makes small.

#![allow(clippy::disallowed_methods, reason = "times are no keys, and never NaN")]

use super::evidence::{Coverage, distinct_models, useful};
use super::favourite::Favourite;
use super::numbers::{MIXING, NUMBERS, costs_of, error_of, is_factor, number, places_of, without_effect};
use super::{Case, Source};
use cluster_topk_abi::plan::{Costs, Estimate, Model};
use cluster_topk_least_squares::{Error, Group, Slopes, minimise};

/// An error that all launches of a call share changes no choice among them, so only this much of it counts.
const OF_SHARED_ERROR: f64 = 0.45;
/// What the error of a modelled time weighs beside that of a measured one.
const OF_MODELLED: f64 = 0.4;
/// What that of a slow launch weighs at least. Only such timings keep a poor launch from being chosen.
const LEAST_WEIGHT: f64 = 0.15;
/// Each coefficient is drawn to having no effect, as by a timing of this weight. That decides among terms
/// which the timings cannot tell apart.
const PULL: f64 = 0.1;
/// For a model that lacks no timings, those of single launches together weigh at most this share of its
/// other timings from a GPU. They decide no choice, and may be of older kernels.
const OF_SINGLE_LAUNCHES: f64 = 0.25;

/// The coefficients for these cases. They owe nothing to earlier ones.
#[must_use]
pub fn fit(cases: &[&Case]) -> Costs {
    let cases = useful(cases);
    let timed = cases.iter().copied().filter(|case| case.source != Source::Incumbent);
    let mut calls = Vec::from_iter(timed.map(timings_of).filter(|timings| !timings.is_empty()));
    weigh_down_single_launches(&mut calls, &Coverage::of(cases.iter().copied()));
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
    let mut favourites = Favourite::of_contests(&cases, &costs_of(&found));
    favourites.extend(Favourite::of_timed(&cases, &costs_of(&found)));
    let incumbents = Favourite::of_incumbents(&cases, &costs_of(&found));
    let mut found = minimise(found, &|numbers, slopes| errors(numbers, slopes, &favourites));
    if !incumbents.is_empty() {
        favourites.extend(Favourite::decided_by(&cases, &costs_of(&found)));
        favourites.extend(incumbents);
        found = minimise(found, &|numbers, slopes| errors(numbers, slopes, &favourites));
    }
    // Three digits, and none for a term that adds less than a thousandth to its times.
    let is_idle = |place: usize| place < MIXING && !is_factor(place) && found[place] * effects[place] < 1e-3;
    let rounded = |place| if is_idle(place) { 0.0 } else { format!("{:.2e}", found[place]).parse().unwrap() };
    costs_of(&Vec::from_iter((0..NUMBERS).map(rounded)))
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

/// See [`OF_SINGLE_LAUNCHES`]. The errors are squared, and so are the weights that are added up here.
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
    let share = |model: Model| OF_SINGLE_LAUNCHES * of_others[model as usize] / of_singles[model as usize];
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
