//! The [log-softmax](LogSoftmax) of a row, by one pass over it.

use super::{BLOCK, Largest, Vocabulary};
use crate::cpu::runtime::simd::{Simd, Vectorized, dispatch, has_fused_multiply_add};
use crate::logit::Logit;
use cluster_topk_abi::sampling::{LogSoftmax, MOST_TERMS, Mass, Softmax};

impl<K: Logit> Vocabulary<'_, K> {
    /// The log-softmax of the row. `best` is its largest logit if that is known, and takes a pass otherwise.
    pub(crate) fn log_softmax(
        self,
        best: Option<f32>,
        temperature: f32,
    ) -> LogSoftmax<impl Fn(f32, f32, f32) -> f32 + Copy + use<K>> {
        let best = best.unwrap_or_else(|| dispatch(Largest(self)).0);
        let total = dispatch(Sum { row: self, best, temperature });
        Softmax::new(best, temperature, multiply_add_in_f64).with_total(total)
    }
}

/// Without the instruction, `mul_add` is a slow call. The product of two `f32` is exact in an `f64`, so this
/// differs from it only where rounding twice does, which is about once in 2^29 times.
#[inline(always)]
fn multiply_add_in_f64(a: f32, b: f32, c: f32) -> f32 {
    (f64::from(a) * f64::from(b) + f64::from(c)) as f32
}

struct Sum<'a, K> {
    row: Vocabulary<'a, K>,
    best: f32,
    temperature: f32,
}

impl<K: Logit> Vectorized for Sum<'_, K> {
    type Output = Mass;

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) -> Mass {
        let Self { row, best, temperature } = self;
        let softmax = Softmax::new(
            best,
            temperature,
            #[inline(always)]
            |a: f32, b, c| {
                if has_fused_multiply_add::<S>() { a.mul_add(b, c) } else { multiply_add_in_f64(a, b, c) }
            },
        );
        let (mut total, mut room) = (Mass::default(), [0.0; BLOCK]);
        for first in (0..row.length).step_by(BLOCK) {
            for logits in row.block(first, &mut room).chunks(MOST_TERMS) {
                total = total.and(softmax.sum(logits));
            }
        }
        total
    }
}
