//! A draw that [checks](SurvivalCheck) the leaders of its races, and so needs no search.

use super::{HostLogitRow, LOGITS_PER_BLOCK};
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch, has_fused_multiply_add};
use crate::error::Error;
use crate::logit::Logit;
use cluster_topk_abi::sampling::{ApproximateSums, CheckOutcome, SurvivalCheck};

/// The logits that are added side by side.
const LANES: usize = 16;
/// Those of a lane within a block, those of the lanes, and one for all that are done in `f64`.
const ROUNDED_ADDITIONS: u32 = (LOGITS_PER_BLOCK / LANES) as u32 + LANES.ilog2() + 2;

impl<K: Logit> HostLogitRow<'_, K> {
    /// The place of the drawn token, unless only exact sums can tell. `leader` gives the place of the first in
    /// the race among the tokens up to a place, and `best` is that of the best token.
    pub(super) fn sample_and_verify(
        self,
        check: SurvivalCheck,
        best: u64,
        mut leader: impl FnMut(u64) -> Result<u64, Error>,
    ) -> Result<Option<u64>, Error> {
        let mut place = leader(u64::MAX)?;
        while place > best {
            match check
                .outcome(dispatch(ApproximateSumsOp { row: self, check, winner: place }), ROUNDED_ADDITIONS)
            {
                CheckOutcome::Survives => break,
                CheckOutcome::Removed => place = leader(place - 1)?,
                CheckOutcome::Inconclusive => return Ok(None),
            }
        }
        Ok(Some(place))
    }
}

struct ApproximateSumsOp<'a, K> {
    row: HostLogitRow<'a, K>,
    check: SurvivalCheck,
    winner: u64,
}

impl<K: Logit> SimdOp for ApproximateSumsOp<'_, K> {
    type Output = ApproximateSums;

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) -> ApproximateSums {
        let (Self { row, check, winner }, mut room) = (self, [0.0; LOGITS_PER_BLOCK]);
        let (mut all, mut before, mut tokens_before) = (0f64, 0f64, 0);
        for first in (0..row.length).step_by(LOGITS_PER_BLOCK) {
            let logits = row.load_block(first, &mut room);
            // No run has tokens on both sides of the leader.
            let runs = logits.split_at((winner as u32 as usize).saturating_sub(first).min(logits.len()));
            for (run, end) in [(runs.0, first + runs.0.len()), (runs.1, first + logits.len())] {
                if run.is_empty() {
                    continue;
                }
                let least = SurvivalCheck::min_logit_before_winner(end as u32 - 1, winner);
                if check.needs_total_weight() {
                    let sums = sum_approximate_weights::<S>(check, run, least);
                    (all, before) = (all + f64::from(sums[0]), before + f64::from(sums[1]));
                }
                if check.has_top_k(row.length as u32) {
                    tokens_before += run.iter().map(|&logit| u32::from(logit >= least)).sum::<u32>();
                }
            }
        }
        ApproximateSums { total_weight: all as f32, weight_before: before as f32, tokens_before }
    }
}

/// The rough weight of the `logits` that count, and of those from `least` on.
#[inline(always)]
fn sum_approximate_weights<S: Simd>(check: SurvivalCheck, logits: &[f32], least: f32) -> [f32; 2] {
    let is_fused = has_fused_multiply_add::<S>();
    let multiply_add = |a: f32, b: f32, c: f32| if is_fused { a.mul_add(b, c) } else { a * b + c };
    let (chunks, rest) = logits.as_chunks::<LANES>();
    let mut padded = None;
    if !rest.is_empty() {
        padded.insert([f32::NEG_INFINITY; LANES])[..rest.len()].copy_from_slice(rest);
    }
    let (mut all, mut before) = ([0f32; LANES], [0f32; LANES]);
    for chunks in [chunks, padded.as_slice()] {
        for logits in chunks {
            for lane in 0..LANES {
                let weight = check.approximate_weight(logits[lane], multiply_add);
                all[lane] += if check.counts_in_total(logits[lane]) { weight } else { 0.0 };
                before[lane] += if logits[lane] >= least { weight } else { 0.0 };
            }
        }
    }
    for half in [8, 4, 2, 1] {
        for lane in 0..half {
            (all[lane], before[lane]) = (all[lane] + all[lane + half], before[lane] + before[lane + half]);
        }
    }
    [all[0], before[0]]
}
