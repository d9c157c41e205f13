//! Presents [`Costs`] to the solver as a flat list of *parameters*: the coefficients of each model, followed
//! by the [`MixedLengthFactors`].

use cluster_topk_abi::plan::{Costs, Estimate, MixedLengthFactors, Model, Term};
use cluster_topk_least_squares::Error;

const TERMS: usize = Term::ALL.len();
/// The index of the first of the [`MixedLengthFactors`], which follow the coefficients of all models.
pub(super) const FIRST_MIXED_FACTOR: usize = Model::ALL.len() * TERMS;
pub(super) const PARAMETER_COUNT: usize = FIRST_MIXED_FACTOR + 2 * FACTORS_PER_LAUNCH_KIND;
const FACTORS_PER_LAUNCH_KIND: usize = 3;

/// Returns whether parameter `index` is the coefficient of a term that multiplies instead of adding.
pub(super) fn is_factor(index: usize) -> bool {
    index < FIRST_MIXED_FACTOR && Term::ALL[index % TERMS].is_factor()
}

/// Returns the value at which parameter `index` has no effect.
pub(super) fn neutral_value(index: usize) -> f64 {
    if index < FIRST_MIXED_FACTOR { Term::ALL[index % TERMS].neutral_coefficient() } else { 0.0 }
}

/// Returns the field of `costs` that parameter `index` stands for.
pub(super) fn parameter_mut(costs: &mut Costs, index: usize) -> &mut f64 {
    let Some(factor) = index.checked_sub(FIRST_MIXED_FACTOR) else {
        return &mut costs.models.as_flattened_mut()[index];
    };
    let MixedLengthFactors { serial_fraction, later_wave_serial_fraction, long_row_slowdown } =
        if factor < FACTORS_PER_LAUNCH_KIND {
            &mut costs.undivided_factors
        } else {
            &mut costs.divided_factors
        };
    match factor % FACTORS_PER_LAUNCH_KIND {
        0 => serial_fraction,
        1 => later_wave_serial_fraction,
        _ => long_row_slowdown,
    }
}

/// Converts a list of parameters to [`Costs`].
pub(super) fn costs_of(numbers: &[f64]) -> Costs {
    let mut costs = Costs::H200.clone();
    numbers.iter().enumerate().for_each(|(index, &new)| *parameter_mut(&mut costs, index) = new);
    costs
}

/// Returns the indices of the parameters that can affect any of `estimates`.
pub(super) fn parameters_of(estimates: &[&Estimate]) -> Vec<usize> {
    let mut indices = Vec::from_iter(FIRST_MIXED_FACTOR..PARAMETER_COUNT);
    let models = estimates.iter().flat_map(|estimate| estimate.models());
    indices.extend(models.flat_map(|model| model as usize * TERMS..(model as usize + 1) * TERMS));
    indices.sort_unstable();
    indices.dedup();
    indices
}

/// Returns the error of a `ratio` that should be 1, with its slopes for the parameters at `indices`. The
/// error resembles the ratio's logarithm but is bounded, so that a few outliers, such as keys with many ties,
/// cannot distort a model.
pub(super) fn error_of(
    ratio: impl Fn(&Costs) -> f64,
    weight: f64,
    costs: &mut Costs,
    indices: &[usize],
    effects: &[f64],
) -> Error {
    let error_with = |costs: &Costs| 2.0 - 4.0 / (ratio(costs) + 1.0);
    let value = error_with(costs);
    let slope = |&index: &usize| {
        let (old, change) =
            (*parameter_mut(costs, index), 1e-5 / Some(effects[index]).filter(|&effect| effect > 0.0)?);
        *parameter_mut(costs, index) = old + change;
        let slope = (error_with(costs) - value) / change;
        *parameter_mut(costs, index) = old;
        (slope != 0.0).then_some((index, slope))
    };
    Error { value, weight, slopes: indices.iter().filter_map(slope).collect() }
}
