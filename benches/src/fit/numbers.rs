//! [`Costs`] as one list of numbers, which the solver changes.

use cluster_topk_abi::plan::{Costs, Estimate, MixedLengthFactors, Model, Term};
use cluster_topk_least_squares::Error;

const TERMS: usize = Term::ALL.len();
/// The index of the first of the [`MixedLengthFactors`], which follow the coefficients of all models.
pub(super) const MIXING: usize = Model::ALL.len() * TERMS;
pub(super) const NUMBERS: usize = MIXING + 2 * FACTORS_PER_LAUNCH_KIND;
const FACTORS_PER_LAUNCH_KIND: usize = 3;

pub(super) fn is_factor(place: usize) -> bool {
    place < MIXING && Term::ALL[place % TERMS].is_factor()
}

pub(super) fn without_effect(place: usize) -> f64 {
    if place < MIXING { Term::ALL[place % TERMS].neutral_coefficient() } else { 0.0 }
}

pub(super) fn number(costs: &mut Costs, place: usize) -> &mut f64 {
    let Some(index) = place.checked_sub(MIXING) else { return &mut costs.models.as_flattened_mut()[place] };
    let MixedLengthFactors { serial_fraction, later_wave_serial_fraction, long_row_slowdown } =
        if index < FACTORS_PER_LAUNCH_KIND {
            &mut costs.undivided_factors
        } else {
            &mut costs.divided_factors
        };
    match index % FACTORS_PER_LAUNCH_KIND {
        0 => serial_fraction,
        1 => later_wave_serial_fraction,
        _ => long_row_slowdown,
    }
}

pub(super) fn costs_of(numbers: &[f64]) -> Costs {
    let mut costs = Costs::H200.clone();
    numbers.iter().enumerate().for_each(|(place, &new)| *number(&mut costs, place) = new);
    costs
}

/// The numbers that may bear on these estimates.
pub(super) fn places_of(estimates: &[&Estimate]) -> Vec<usize> {
    let mut places = Vec::from_iter(MIXING..NUMBERS);
    let models = estimates.iter().flat_map(|estimate| estimate.models());
    places.extend(models.flat_map(|model| model as usize * TERMS..(model as usize + 1) * TERMS));
    places.sort_unstable();
    places.dedup();
    places
}

/// The error of a `ratio` that should be 1, with its slopes for the numbers at these `places`. It is like the
/// logarithm, but bounded, so that a few keys with many ties cannot bend a model.
pub(super) fn error_of(
    ratio: impl Fn(&Costs) -> f64,
    weight: f64,
    costs: &mut Costs,
    places: &[usize],
    effects: &[f64],
) -> Error {
    let error_with = |costs: &Costs| 2.0 - 4.0 / (ratio(costs) + 1.0);
    let value = error_with(costs);
    let slope = |&place: &usize| {
        let (old, change) =
            (*number(costs, place), 1e-5 / Some(effects[place]).filter(|&effect| effect > 0.0)?);
        *number(costs, place) = old + change;
        let slope = (error_with(costs) - value) / change;
        *number(costs, place) = old;
        (slope != 0.0).then_some((place, slope))
    };
    Error { value, weight, slopes: places.iter().filter_map(slope).collect() }
}
