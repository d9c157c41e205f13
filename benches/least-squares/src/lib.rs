//! Nonlinear least squares with non-negative parameters, by the Levenberg–Marquardt method.
//!
//! It uses only arithmetic that IEEE 754 defines exactly, in a fixed order, so every machine finds the same
//! parameters. It is a separate crate so that test builds can optimise it without optimising the benchmarks.

use std::iter::zip;

const MAX_STEPS: usize = 30;
/// The search ends after a step that leaves more than this fraction of the sum of squares.
const LITTLE_GAIN: f64 = 0.9997;
/// The maximum number of times that a step is tried, with increasing damping, before the search ends.
const MAX_TRIALS: usize = 8;
/// The number of coordinate-descent sweeps over all parameters that compute one step.
const SWEEPS: usize = 400;

/// A residual, and its partial derivatives with respect to the parameters.
#[derive(Clone, Debug)]
pub struct Error {
    /// The residual before weighting.
    pub value: f64,
    /// The factor that `value` is multiplied by before it is squared.
    pub weight: f64,
    /// For each parameter that affects the residual, its index and the partial derivative.
    pub slopes: Vec<(usize, f64)>,
}

/// Residuals whose common offset (their weighted mean) may be penalised less than the differences between
/// them.
#[derive(Clone, Debug)]
pub struct Group {
    /// The group's residuals, of which there must be at least one.
    pub errors: Vec<Error>,
    /// The weight of the common offset, from 0 (it is ignored) to 1 (ordinary least squares).
    pub mean_weight: f64,
}

/// Whether the solver needs [`Error::slopes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slopes {
    /// The slopes must be computed.
    Wanted,
    /// The slopes may be left empty.
    Unwanted,
}

/// Returns non-negative parameters that approximately minimise the sum of the squared residuals from
/// `errors_of`. The search starts at `parameters`. A parameter that affects no residual keeps its value.
pub fn minimise(mut parameters: Vec<f64>, errors_of: &dyn Fn(&[f64], Slopes) -> Vec<Group>) -> Vec<f64> {
    let squares_of = |groups: &[Group]| groups.iter().map(Group::squares).sum::<f64>();
    let mut damping = 0.01;
    for _ in 0..MAX_STEPS {
        let groups = errors_of(&parameters, Slopes::Wanted);
        let (squares, equations) = (squares_of(&groups), NormalEquations::of(&groups, parameters.len()));
        let better = (0..MAX_TRIALS).find_map(|_| {
            let trial = equations.step_from(&parameters, damping);
            let of_trial = squares_of(&errors_of(&trial, Slopes::Unwanted));
            damping *= if of_trial < squares { 0.2 } else { 5.0 };
            (of_trial < squares).then_some((trial, of_trial))
        });
        let Some((better, of_better)) = better else { break };
        parameters = better;
        if of_better > LITTLE_GAIN * squares {
            break;
        }
    }
    parameters
}

impl Group {
    fn sum(&self, term: impl Fn(&Error) -> f64) -> f64 {
        self.errors.iter().map(|error| error.weight * error.weight * term(error)).sum()
    }

    /// The square of the weighted sum of the errors counts so much less than in their squares.
    fn discount(&self) -> f64 {
        (1.0 - self.mean_weight * self.mean_weight) / self.sum(|_| 1.0)
    }

    fn squares(&self) -> f64 {
        let sum = self.sum(|error| error.value);
        self.sum(|error| error.value * error.value) - self.discount() * sum * sum
    }
}

/// The normal equations for the step that would be optimal if the residuals were linear.
struct NormalEquations {
    matrix: Vec<Vec<f64>>,
    gradient: Vec<f64>,
}

impl NormalEquations {
    fn of(groups: &[Group], count: usize) -> Self {
        let mut equations = Self { matrix: vec![vec![0.0; count]; count], gradient: vec![0.0; count] };
        let mut slopes_of_sum = vec![0.0; count];
        for group in groups {
            for Error { value, weight, slopes } in &group.errors {
                equations.add(weight * weight, *value, slopes);
                slopes.iter().for_each(|&(index, slope)| slopes_of_sum[index] += weight * weight * slope);
            }
            let taken = slopes_of_sum.iter_mut().map(std::mem::take).enumerate();
            let slopes = Vec::from_iter(taken.filter(|&(_, slope)| slope != 0.0));
            equations.add(-group.discount(), group.sum(|error| error.value), &slopes);
        }
        equations
    }

    /// Adds so many times the square of one error.
    fn add(&mut self, times: f64, value: f64, slopes: &[(usize, f64)]) {
        for &(index, slope) in slopes {
            self.gradient[index] += times * slope * value;
            let row = &mut self.matrix[index];
            slopes.iter().for_each(|&(other, its_slope)| row[other] += times * slope * its_slope);
        }
    }

    /// Computes a step by coordinate descent, which can clamp each parameter at zero, and returns the new
    /// parameters. More damping gives a shorter step.
    fn step_from(&self, start: &[f64], damping: f64) -> Vec<f64> {
        let (mut parameters, mut gradient) = (start.to_vec(), self.gradient.clone());
        for _ in 0..SWEEPS {
            for (index, row) in self.matrix.iter().enumerate().filter(|(index, row)| row[*index] > 0.0) {
                let slope = gradient[index] + damping * row[index] * (parameters[index] - start[index]);
                #[allow(clippy::disallowed_methods, reason = "these are no keys, and never NaN")]
                let change = (-slope / (row[index] * (1.0 + damping))).max(-parameters[index]);
                if change != 0.0 {
                    parameters[index] += change;
                    zip(&mut gradient, row).for_each(|(slope, curvature)| *slope += change * curvature);
                }
            }
        }
        parameters
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(errors: &[(f64, &[(usize, f64)])], mean_weight: f64) -> Group {
        let errors =
            errors.iter().map(|&(value, slopes)| Error { value, weight: 1.0, slopes: slopes.to_vec() });
        Group { errors: errors.collect(), mean_weight }
    }

    #[test]
    fn it_finds_the_least_squares_that_are_not_negative() {
        let found = minimise(vec![100.0; 4], &|numbers, _| {
            let [a, b, c] = [numbers[0], numbers[1], numbers[2]];
            let product = (a * b / 100.0 - 2100.0, &[(0, b / 100.0), (1, a / 100.0)][..]);
            vec![group(&[product, (a - 700.0, &[(0, 1.0)]), (c + 0.01, &[(2, 1.0)])], 1.0)]
        });
        assert_eq!(Vec::from_iter(found.into_iter().map(f64::round)), [700.0, 300.0, 0.0, 100.0]);
    }

    #[test]
    fn an_error_that_a_group_shares_may_not_count() {
        let found = minimise(vec![1.0; 2], &|numbers, _| {
            let [a, b] = [numbers[0], numbers[1]];
            let differences = group(&[(a - 100.0, &[(0, 1.0)]), (b - 130.0, &[(1, 1.0)])], 0.0);
            vec![differences, group(&[(a - 5.0, &[(0, 1.0)])], 1.0)]
        });
        assert_eq!(Vec::from_iter(found.into_iter().map(f64::round)), [5.0, 35.0]);
    }
}
