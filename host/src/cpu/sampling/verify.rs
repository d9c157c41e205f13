//! Samples first and then [checks](SurvivalCheck) that the winner survives the filters, which avoids
//! searching for their cutoff.

use super::{HostLogitRow, LOGITS_PER_BLOCK};
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch, has_fused_multiply_add};
use crate::error::Error;
use crate::logit::Logit;
use cluster_topk_abi::sampling::{ApproximateSums, CheckOutcome, SurvivalCheck};

/// The number of independent partial sums, which fill one vector.
const LANES: usize = 16;
/// An upper bound on the rounded `f32` additions that one weight goes through: those of its lane within a
/// block, those that combine the lanes, and 2 more to cover the sum of the blocks in `f64` and its
/// conversion.
const ROUNDED_ADDITIONS: u32 = (LOGITS_PER_BLOCK / LANES) as u32 + LANES.ilog2() + 2;

impl<K: Logit> HostLogitRow<'_, K> {
    /// Returns the sort key of the sampled token, or `None` if the check is inconclusive, so that an exact
    /// search is needed.
    ///
    /// `find_winner(cutoff)` must return the sort key of the race's winner among the tokens up to `cutoff`.
    pub(super) fn sample_and_verify(
        self,
        check: SurvivalCheck,
        best_sort_key: u64,
        mut find_winner: impl FnMut(u64) -> Result<u64, Error>,
    ) -> Result<Option<u64>, Error> {
        let mut winner = find_winner(u64::MAX)?;
        // The best token always survives, so it needs no check. If the filters remove a winner, they also
        // remove all tokens after it, so the race is repeated among the tokens before it.
        while winner > best_sort_key {
            let sums = dispatch(ApproximateSumsOp { row: self, check, winner });
            match check.outcome(sums, ROUNDED_ADDITIONS) {
                CheckOutcome::Survives => break,
                CheckOutcome::Removed => winner = find_winner(winner - 1)?,
                CheckOutcome::Inconclusive => return Ok(None),
            }
        }
        Ok(Some(winner))
    }
}

/// The pass over the row that computes the sums for checking the token with the sort key `winner`.
struct ApproximateSumsOp<'a, K> {
    row: HostLogitRow<'a, K>,
    check: SurvivalCheck,
    winner: u64,
}

impl<K: Logit> SimdOp for ApproximateSumsOp<'_, K> {
    type Output = ApproximateSums;

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) -> ApproximateSums {
        let Self { row, check, winner } = self;
        let mut buffer = [0.0; LOGITS_PER_BLOCK];
        let mut total = 0f64;
        let mut before = 0f64;
        let mut tokens_before = 0;
        for first in (0..row.length).step_by(LOGITS_PER_BLOCK) {
            let logits = row.load_block(first, &mut buffer);
            // Split the block into two runs at the winner's index, which is the low half of its sort key.
            // Within each run, one comparison of logits then decides whether a token precedes the winner in
            // sort order.
            let runs = logits.split_at((winner as u32 as usize).saturating_sub(first).min(logits.len()));
            for (run, end) in [(runs.0, first + runs.0.len()), (runs.1, first + logits.len())] {
                if run.is_empty() {
                    continue;
                }
                let min_logit = SurvivalCheck::min_logit_before_winner(end as u32 - 1, winner);
                if check.needs_total_weight() {
                    let sums = sum_approximate_weights::<S>(check, run, min_logit);
                    (total, before) = (total + f64::from(sums[0]), before + f64::from(sums[1]));
                }
                if check.has_top_k(row.length as u32) {
                    tokens_before += run.iter().map(|&logit| u32::from(logit >= min_logit)).sum::<u32>();
                }
            }
        }
        ApproximateSums { total_weight: total as f32, weight_before: before as f32, tokens_before }
    }
}

/// Returns two sums of approximate weights: that of the `logits` which count in the total, and that of the
/// `logits` which are at least `min_logit`.
#[inline(always)]
fn sum_approximate_weights<S: Simd>(check: SurvivalCheck, logits: &[f32], min_logit: f32) -> [f32; 2] {
    let is_fused = has_fused_multiply_add::<S>();
    let multiply_add = |a: f32, b: f32, c: f32| if is_fused { a.mul_add(b, c) } else { a * b + c };
    let (chunks, remainder) = logits.as_chunks::<LANES>();
    let mut padded = None;
    if !remainder.is_empty() {
        padded.insert([f32::NEG_INFINITY; LANES])[..remainder.len()].copy_from_slice(remainder);
    }
    let (mut total, mut before) = ([0f32; LANES], [0f32; LANES]);
    for chunks in [chunks, padded.as_slice()] {
        for logits in chunks {
            for lane in 0..LANES {
                let weight = check.approximate_weight(logits[lane], multiply_add);
                total[lane] += if check.counts_in_total(logits[lane]) { weight } else { 0.0 };
                before[lane] += if logits[lane] >= min_logit { weight } else { 0.0 };
            }
        }
    }
    for half in [8, 4, 2, 1] {
        for lane in 0..half {
            (total[lane], before[lane]) =
                (total[lane] + total[lane + half], before[lane] + before[lane + half]);
        }
    }
    [total[0], before[0]]
}
