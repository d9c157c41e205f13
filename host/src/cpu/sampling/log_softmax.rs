//! Computes log-probabilities from a row's [softmax](Softmax), with one pass over the row for the sum.

use super::{HostLogitRow, LOGITS_PER_BLOCK, MaxLogitOp};
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch, has_fused_multiply_add};
use crate::logit::Logit;
use cluster_topk_abi::sampling::{MAX_SOFTMAX_TERMS, Softmax, WideSum};

/// The number of log-probabilities that are computed together, as one vector.
const LANES: usize = 16;

impl<K: Logit> HostLogitRow<'_, K> {
    /// Converts `logits`, which are some of this row's logits, to log-probabilities in place, and returns the
    /// row's log-sum-exp. If the row's `best_logit` is not given, finding it takes an extra pass.
    pub(crate) fn log_softmax(self, best_logit: Option<f32>, temperature: f32, logits: &mut [f32]) -> f32 {
        let best_logit = best_logit.unwrap_or_else(|| dispatch(MaxLogitOp(self)).0);
        dispatch(LogSoftmaxOp { row: self, best_logit, temperature, logits })
    }

    /// Returns the softmax's denominator: the sum of one exponential *term* for each logit of the row. Logits
    /// that need converting pass through `buffer`.
    #[inline(always)]
    pub(super) fn sum_blocks(
        self,
        softmax: Softmax<impl Fn(f32, f32, f32) -> f32 + Copy>,
        buffer: &mut [f32; LOGITS_PER_BLOCK],
    ) -> WideSum {
        let mut total = WideSum::default();
        for first in (0..self.length).step_by(LOGITS_PER_BLOCK) {
            total = add_terms(softmax, total, self.load_block(first, buffer));
        }
        total
    }
}

/// Returns the [`Softmax`] for a row, with the multiply-add that suits the instruction set `S`. This reads no
/// logits.
#[inline(always)]
pub(super) fn softmax_for<S: Simd>(
    best_logit: f32,
    temperature: f32,
) -> Softmax<impl Fn(f32, f32, f32) -> f32 + Copy> {
    Softmax::new(
        best_logit,
        temperature,
        #[inline(always)]
        |a, b, c| multiply_add::<S>(a, b, c),
    )
}

/// Adds the exponential term of each logit to `total`. Unlike [`Softmax::accumulate`], it takes any number of
/// logits.
#[inline(always)]
fn add_terms(
    softmax: Softmax<impl Fn(f32, f32, f32) -> f32 + Copy>,
    mut total: WideSum,
    logits: &[f32],
) -> WideSum {
    for terms in logits.chunks(MAX_SOFTMAX_TERMS) {
        total = softmax.accumulate(total, terms);
    }
    total
}

struct LogSoftmaxOp<'a, K> {
    row: HostLogitRow<'a, K>,
    best_logit: f32,
    temperature: f32,
    logits: &'a mut [f32],
}

impl<K: Logit> SimdOp for LogSoftmaxOp<'_, K> {
    type Output = f32;

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) -> f32 {
        let Self { row, best_logit, temperature, logits } = self;
        let softmax = softmax_for::<S>(best_logit, temperature);
        // This branch avoids initialising the buffer, which would take as long as summing a short row.
        let total = if let Some(row_logits) = row.as_f32_slice() {
            add_terms(softmax, WideSum::default(), row_logits)
        } else {
            row.sum_blocks(softmax, &mut [0.0; LOGITS_PER_BLOCK])
        };

        let log_softmax = softmax.to_log_softmax(total);
        let (chunks, remainder) = logits.as_chunks_mut::<LANES>();
        for chunk in chunks {
            for logit in chunk {
                *logit = log_softmax.log_probability(*logit);
            }
        }
        for logit in remainder {
            *logit = log_softmax.log_probability(*logit);
        }
        log_softmax.log_sum_exp()
    }
}

/// Returns `a * b + c` with a single rounding, or very nearly so.
///
/// Without an FMA instruction, `mul_add` is a slow library call, so `f64` is used instead. The product is
/// exact in `f64`, so the result differs only through double rounding, which happens about once in 2^29
/// cases.
#[inline(always)]
fn multiply_add<S: Simd>(a: f32, b: f32, c: f32) -> f32 {
    if has_fused_multiply_add::<S>() {
        a.mul_add(b, c)
    } else {
        (f64::from(a) * f64::from(b) + f64::from(c)) as f32
    }
}
