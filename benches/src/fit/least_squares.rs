//! Least squares by the method of Levenberg and Marquardt, for whole numbers that are not negative.
//!
//! It uses only arithmetic that IEEE 754 defines exactly, so every machine finds the same numbers.

use std::iter::zip;

const MOST_STEPS: usize = 40;
/// A step that leaves more than this share of the squares is the last one.
const LITTLE_GAIN: f64 = 0.999;
/// Each step tries these in turn. The more damping, the shorter it is.
const DAMPINGS: [f64; 6] = [1e-4, 1e-3, 1e-2, 0.1, 1.0, 10.0];
/// How often the solver of a step visits each number.
const SWEEPS: usize = 1000;

/// Numbers for which the squares of the `errors` have a small sum. One that bears on no error keeps its
/// value.
pub(super) fn minimise(mut numbers: Vec<u64>, errors_of: impl Fn(&[u64]) -> Vec<f64>) -> Vec<u64> {
    let mut errors = errors_of(&numbers);
    for _ in 0..MOST_STEPS {
        let squares = dot(&errors, &errors);
        let equations = NormalEquations::at(&numbers, &errors, &errors_of);
        let better = DAMPINGS.into_iter().find_map(|damping| {
            let numbers = equations.step_from(&numbers, damping);
            let errors = errors_of(&numbers);
            (dot(&errors, &errors) < squares).then_some((numbers, errors))
        });
        let Some(better) = better else { break };
        (numbers, errors) = better;
        if dot(&errors, &errors) > LITTLE_GAIN * squares {
            break;
        }
    }
    numbers
}

/// Those of the step that would be the best if the errors were linear.
struct NormalEquations {
    matrix: Vec<Vec<f64>>,
    gradient: Vec<f64>,
}

impl NormalEquations {
    fn at(numbers: &[u64], errors: &[f64], errors_of: impl Fn(&[u64]) -> Vec<f64>) -> Self {
        let slopes = Vec::from_iter((0..numbers.len()).map(|nth| {
            // Estimates are rounded, so a smaller change might not show.
            let change = 8 + numbers[nth] / 32;
            let mut changed = numbers.to_vec();
            changed[nth] += change;
            Vec::from_iter(zip(errors_of(&changed), errors).map(|(new, old)| (new - old) / change as f64))
        }));
        Self {
            matrix: slopes.iter().map(|one| slopes.iter().map(|other| dot(one, other)).collect()).collect(),
            gradient: slopes.iter().map(|slope| dot(slope, errors)).collect(),
        }
    }

    /// Solves for one number after another, which lets each stop at zero.
    fn step_from(&self, numbers: &[u64], damping: f64) -> Vec<u64> {
        let mut step = vec![0.0; numbers.len()];
        for _ in 0..SWEEPS {
            for (nth, row) in self.matrix.iter().enumerate().filter(|(nth, row)| row[*nth] > 0.0) {
                let of_others = dot(row, &step) - row[nth] * step[nth];
                let free = -(self.gradient[nth] + of_others) / (row[nth] * (1.0 + damping));
                step[nth] = free.clamp(-(numbers[nth] as f64), f64::INFINITY);
            }
        }
        zip(numbers, step).map(|(&number, step)| (number as f64 + step).round() as u64).collect()
    }
}

fn dot(one: &[f64], other: &[f64]) -> f64 {
    // The tests run this unoptimised, where iterators take several times as long.
    let (mut sum, mut nth) = (0.0, one.len());
    while nth > 0 {
        nth -= 1;
        sum += one[nth] * other[nth];
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_finds_the_least_squares_that_are_not_negative() {
        let errors = |numbers: &[u64]| {
            let [a, b, c] = [0, 1, 2].map(|nth| numbers[nth] as f64);
            vec![a * b / 100.0 - 2100.0, a - 700.0, c + 50.0]
        };
        assert_eq!(minimise(vec![100; 4], errors), [700, 300, 0, 100]);
    }
}
