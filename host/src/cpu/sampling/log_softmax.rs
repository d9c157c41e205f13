//! The [log-softmax](Softmax) of a row, by one pass over it.

use super::{HostLogitRow, LOGITS_PER_BLOCK, MaxLogitOp};
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch, has_fused_multiply_add};
use crate::logit::Logit;
use cluster_topk_abi::sampling::{MAX_SOFTMAX_TERMS, Softmax, WideSum};

/// The log-probabilities that are computed at once.
const LANES: usize = 16;

impl<K: Logit> HostLogitRow<'_, K> {
    /// Replaces some `logits` of the row by their log-probabilities, and returns the row's log-sum-exp. `best` is
    /// its largest logit if that is known, and takes a pass otherwise.
    pub(crate) fn log_softmax(self, best: Option<f32>, temperature: f32, logits: &mut [f32]) -> f32 {
        let best_logit = best.unwrap_or_else(|| dispatch(MaxLogitOp(self)).0);
        dispatch(LogSoftmaxOp { row: self, best_logit, temperature, logits })
    }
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
        let softmax = Softmax::new(
            best_logit,
            temperature,
            #[inline(always)]
            |a, b, c| multiply_add::<S>(a, b, c),
        );
        let mut total = WideSum::default();
        // Clearing the room for a copy would take as long as the sum of a short row.
        if let Some(whole) = row.as_f32_slice() {
            for terms in whole.chunks(MAX_SOFTMAX_TERMS) {
                total = softmax.accumulate(total, terms);
            }
        } else {
            let mut room = [0.0; LOGITS_PER_BLOCK];
            for first in (0..row.length).step_by(LOGITS_PER_BLOCK) {
                for terms in row.load_block(first, &mut room).chunks(MAX_SOFTMAX_TERMS) {
                    total = softmax.accumulate(total, terms);
                }
            }
        }

        let log_softmax = softmax.to_log_softmax(total);
        let (chunks, rest) = logits.as_chunks_mut::<LANES>();
        for chunk in chunks {
            for logit in chunk {
                *logit = log_softmax.log_probability(*logit);
            }
        }
        for logit in rest {
            *logit = log_softmax.log_probability(*logit);
        }
        log_softmax.log_sum_exp()
    }
}

/// Without the instruction, `mul_add` is a slow call. The product of two `f32` is exact in an `f64`, so the
/// substitute differs only where rounding twice does, which is about once in 2^29 times.
#[inline(always)]
fn multiply_add<S: Simd>(a: f32, b: f32, c: f32) -> f32 {
    if has_fused_multiply_add::<S>() {
        a.mul_add(b, c)
    } else {
        (f64::from(a) * f64::from(b) + f64::from(c)) as f32
    }
}
