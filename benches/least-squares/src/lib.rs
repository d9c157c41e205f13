//! Least squares by the method of Levenberg and Marquardt, for numbers that are not negative.
//!
//! It uses only arithmetic that IEEE 754 defines exactly, in a fixed order, so every machine finds the same
//! numbers. It is a crate of its own so that the tests run it optimised, which they do not do with its user.

use std::iter::zip;

const MOST_STEPS: usize = 30;
/// A step that leaves more than this share of the squares is the last one.
const LITTLE_GAIN: f64 = 0.9997;
/// How often a step is made shorter before the search ends.
const MOST_TRIALS: usize = 8;
/// How often the solver of a step visits each number.
const SWEEPS: usize = 400;

/// An error, and how it changes with the numbers.
#[derive(Clone, Debug)]
pub struct Error {
    /// Its value.
    pub value: f64,
    /// What it is multiplied by before it is squared.
    pub weight: f64,
    /// The places of the numbers that bear on it, with its slope for each.
    pub slopes: Vec<(usize, f64)>,
}

/// Errors whose weighted mean counts less than their differences.
#[derive(Clone, Debug)]
pub struct Group {
    /// At least one.
    pub errors: Vec<Error>,
    /// How much of the mean counts: from 0 to 1.
    pub share_of_mean: f64,
}

/// Whether the errors are wanted with their slopes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slopes {
    /// They are.
    Wanted,
    /// They may be left empty.
    Unwanted,
}

/// Numbers for which the squares of the errors have a small sum. One that bears on no error keeps its value.
pub fn minimise(mut numbers: Vec<f64>, errors_of: &dyn Fn(&[f64], Slopes) -> Vec<Group>) -> Vec<f64> {
    let squares_of = |groups: &[Group]| groups.iter().map(Group::squares).sum::<f64>();
    let mut damping = 0.01;
    for _ in 0..MOST_STEPS {
        let groups = errors_of(&numbers, Slopes::Wanted);
        let (squares, equations) = (squares_of(&groups), NormalEquations::of(&groups, numbers.len()));
        let better = (0..MOST_TRIALS).find_map(|_| {
            let trial = equations.step_from(&numbers, damping);
            let of_trial = squares_of(&errors_of(&trial, Slopes::Unwanted));
            damping *= if of_trial < squares { 0.2 } else { 5.0 };
            (of_trial < squares).then_some((trial, of_trial))
        });
        let Some((better, of_better)) = better else { break };
        numbers = better;
        if of_better > LITTLE_GAIN * squares {
            break;
        }
    }
    numbers
}

impl Group {
    fn sum(&self, term: impl Fn(&Error) -> f64) -> f64 {
        self.errors.iter().map(|error| error.weight * error.weight * term(error)).sum()
    }

    /// The square of the weighted sum of the errors counts so much less than in their squares.
    fn discount(&self) -> f64 {
        (1.0 - self.share_of_mean * self.share_of_mean) / self.sum(|_| 1.0)
    }

    fn squares(&self) -> f64 {
        let sum = self.sum(|error| error.value);
        self.sum(|error| error.value * error.value) - self.discount() * sum * sum
    }
}

/// Those of the step that would be the best if the errors were linear.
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
                slopes.iter().for_each(|&(place, slope)| slopes_of_sum[place] += weight * weight * slope);
            }
            let taken = slopes_of_sum.iter_mut().map(std::mem::take).enumerate();
            let slopes = Vec::from_iter(taken.filter(|&(_, slope)| slope != 0.0));
            equations.add(-group.discount(), group.sum(|error| error.value), &slopes);
        }
        equations
    }

    /// Adds so many times the square of one error.
    fn add(&mut self, times: f64, value: f64, slopes: &[(usize, f64)]) {
        for &(place, slope) in slopes {
            self.gradient[place] += times * slope * value;
            let row = &mut self.matrix[place];
            slopes.iter().for_each(|&(other, its_slope)| row[other] += times * slope * its_slope);
        }
    }

    /// Solves for one number after another, which lets each stop at zero. The more damping, the shorter the
    /// step is.
    fn step_from(&self, start: &[f64], damping: f64) -> Vec<f64> {
        let (mut numbers, mut gradient) = (start.to_vec(), self.gradient.clone());
        for _ in 0..SWEEPS {
            for (place, row) in self.matrix.iter().enumerate().filter(|(place, row)| row[*place] > 0.0) {
                let slope = gradient[place] + damping * row[place] * (numbers[place] - start[place]);
                #[allow(clippy::disallowed_methods, reason = "these are no keys, and never NaN")]
                let change = (-slope / (row[place] * (1.0 + damping))).max(-numbers[place]);
                if change != 0.0 {
                    numbers[place] += change;
                    zip(&mut gradient, row).for_each(|(slope, curvature)| *slope += change * curvature);
                }
            }
        }
        numbers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(errors: &[(f64, &[(usize, f64)])], share_of_mean: f64) -> Group {
        let errors =
            errors.iter().map(|&(value, slopes)| Error { value, weight: 1.0, slopes: slopes.to_vec() });
        Group { errors: errors.collect(), share_of_mean }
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
