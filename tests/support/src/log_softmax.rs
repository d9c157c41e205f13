//! Test cases for `log_softmax_topk`, and an `f64` reference that sorts each row.

use crate::floats::Floats;
use crate::generators::{pick, rng};
use crate::sampling::Case;
use cluster_topk::Logit;
use cluster_topk::prelude::*;
use cluster_topk::sampling::log_softmax_topk;

/// The arguments of a `log_softmax_topk` call.
#[derive(Clone, Debug)]
pub struct Scoring {
    /// The logits, the mask and the temperatures. The filters of this sampling case are ignored.
    pub rows: Case,
    /// The number of tokens to return per row. It may be 0, or exceed the row length.
    pub k: usize,
}

/// The outputs of a call: the log-probabilities, their indices, and each row's log-sum-exp.
pub type Scored = (Floats, Vec<i64>, Floats);

impl Scoring {
    /// Returns random rows with many ties, occasional special values, and temperatures from 0 to +∞.
    #[must_use]
    pub fn random(seed: u64, (rows, length, k): (usize, usize, usize)) -> Self {
        let random = &mut rng(seed);
        let choices = [0.0, 1e-30, 0.3, 0.7, 1.0, 1.0, 1.0, 5.0, 1e30, f32::INFINITY];
        let temperatures = (0..rows).map(|_| pick(random, &choices)).collect();
        let mut case = Case { temperatures, ..Case::random(seed, rows, length, length) };
        // A NaN decides all results of its row, so most rows must do without, or the other special values would
        // go untested.
        for row in case.logits.chunks_mut(length + 1) {
            if !pick(random, &[true, false, false]) {
                row.iter_mut().filter(|logit| logit.is_nan()).for_each(|logit| *logit = f32::NEG_INFINITY);
            }
        }
        Self { rows: case, k }
    }

    /// Six rows with a mask. The first three have one allowed NaN each: at the start, in the middle and at the
    /// end. The fourth has a masked NaN, the fifth has only NaNs, and the last is fully masked.
    #[must_use]
    pub fn with_single_nans(length: usize, k: usize) -> Self {
        let mut logits = Vec::from_iter((0..6 * (length + 1)).map(|at| (at % 23) as f32 / 4.0));
        for (row, token) in [0, length / 2, length - 1, length / 2].into_iter().enumerate() {
            logits[row * (length + 1) + token] = f32::NAN;
        }
        logits[4 * (length + 1)..].fill(f32::NAN);
        let allowed = (0..6 * length).map(|at| at != 3 * length + length / 2 && at < 5 * length).collect();
        let (allowed, temperatures) = (Some(allowed), vec![1.0, 0.0, 0.7, 1.0, 1.0, 1.0]);
        Self { rows: Case { logits, allowed, temperatures, ..Case::random(0, 6, length, length) }, k }
    }

    /// Returns a case with one row and no mask.
    #[must_use]
    pub fn of_row(logits: &[f32], temperature: f32, k: usize) -> Self {
        let rows = Case {
            logits: [logits, &[99.0]].concat(),
            temperatures: vec![temperature],
            ..Case::with_tail(logits.len() - 1, 0.0, 0)
        };
        Self { rows, k }
    }

    /// Returns output buffers that are filled with values that no call writes.
    #[must_use]
    pub fn unwritten(&self) -> Scored {
        let items = self.rows.rows * self.k;
        (Floats(vec![7.0; items]), vec![-7; items], Floats(vec![-777.0; self.rows.rows]))
    }

    /// Runs the case on the CPU engine with logits of type `K`, [checks](Self::check) the outputs, and
    /// returns them.
    #[must_use]
    pub fn on_cpu<K: Logit>(&self, convert: fn(f32) -> K) -> Scored {
        let Case { rows, length, .. } = self.rows;
        let (logits, mask) =
            (Vec::from_iter(self.rows.logits.iter().copied().map(convert)), self.rows.mask());
        let mut out = self.unwritten();
        let call = log_softmax_topk(
            Segments::rows(&logits, rows, length).pitch(length + 1),
            self.k,
            &mut *out.0,
            &mut out.1,
        )
        .temperature(DeferredSequence::new(&self.rows.temperatures))
        .log_sum_exps(&mut *out.2);
        let call = if let Some(mask) = &mask { call.mask(mask.mask()) } else { call };
        call.run(&Env::cpu()).expect("the call is valid");
        self.check(&out);
        out
    }

    /// The tokens of a row that the mask allows, with their logits.
    fn allowed(&self, row: usize) -> Vec<(i64, f64)> {
        let Case { length, logits, allowed, .. } = &self.rows;
        let is_allowed =
            |&token: &usize| allowed.as_ref().is_none_or(|allowed| allowed[row * length + token]);
        (0..*length)
            .filter(is_allowed)
            .map(|token| (token as i64, f64::from(logits[row * (length + 1) + token])))
            .collect()
    }

    /// The possible tokens of a row with their logits, the best first.
    fn sorted(&self, row: usize) -> Vec<(i64, f64)> {
        let mut tokens = self.allowed(row);
        tokens.retain(|&(_, logit)| logit > f64::NEG_INFINITY);
        tokens.sort_by(|one, other| other.1.partial_cmp(&one.1).expect("NaNs are gone"));
        tokens
    }

    /// Checks the indices, and that each float is within 2e-6 of the reference, plus its own rounding error.
    /// In a row with an unmasked NaN, every float must be NaN.
    ///
    /// # Panics
    ///
    /// Panics if an output is wrong.
    pub fn check(&self, (log_probabilities, indices, log_sum_exps): &Scored) {
        for (row, &found) in log_sum_exps.iter().enumerate() {
            let has_nan = self.allowed(row).iter().any(|(_, logit)| logit.is_nan());
            let is_close = |found: f32, expected: f64| {
                if has_nan {
                    return found.is_nan();
                }
                let rounding = f64::from(found.abs().next_up() - found.abs()) / 2.0;
                found == expected as f32 || (f64::from(found) - expected).abs() <= 2e-6 + rounding
            };
            let (tokens, temperature) = (self.sorted(row), f64::from(self.rows.temperatures[row]));
            let best = tokens.first().map_or(f64::NEG_INFINITY, |first| first.1);
            let exponent = |logit: f64| match best {
                _ if logit == best => 0.0,
                f64::INFINITY => f64::NEG_INFINITY,
                _ => (logit - best) / temperature,
            };
            let log_sum = tokens.iter().map(|&(_, logit)| exponent(logit).exp()).sum::<f64>().ln();
            let expected = match best {
                f64::INFINITY | f64::NEG_INFINITY => best,
                0.0 => log_sum,
                _ => best / temperature + log_sum,
            };
            assert!(is_close(found, expected), "row {row}: the log-sum-exp {found} for {expected}");
            for rank in 0..self.k {
                let (token, expected) = tokens
                    .get(rank)
                    .map_or((-1, f64::NEG_INFINITY), |&(token, logit)| (token, exponent(logit) - log_sum));
                let (index, found) = (indices[row * self.k + rank], log_probabilities[row * self.k + rank]);
                assert_eq!(index, token, "row {row}, rank {rank}");
                assert!(is_close(found, expected), "row {row}, rank {rank}: {found} for {expected}");
            }
        }
    }
}
