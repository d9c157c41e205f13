//! Computes the `k` largest log-probabilities of each row, without writing the full log-softmax.

#[cfg(feature = "gpu")]
mod device;
mod host;

#[cfg(feature = "gpu")]
pub(super) use device::log_softmax_launch;

use super::{IntoParameter, MaskedLogits, Parameter};
use crate::args::LIMIT;
use crate::call::Call;
use crate::entry::max_indices;
use crate::error::{BufferName, Error};
use crate::key::NanOrder;
use crate::logit::Logit;
use crate::memory::{Memory, Output};
use crate::payload::Index;
use crate::rows::{InputRows, check_mask_size};
use crate::segments::IntoSegments;
use crate::table::{DeclaredLengths, Mask};
use crate::validate::filters::TEMPERATURE_RANGE;
use crate::validate::{check_buffer_len, checked_k};

/// Computes the `k` largest log-probabilities of each row of `logits`, and their indices.
///
/// This is equivalent to a log-softmax followed by a top-k, but it never writes the full log-softmax to
/// memory. `logits` has the same form as in [`sample`](super::sample). Each output row has `k` elements, with
/// the most likely token first.
///
/// ```
/// use cluster_topk::prelude::*;
/// use cluster_topk::sampling::log_softmax_topk;
///
/// let logits = [1f32, 4.0, 2.0, 1.0].map(f32::ln); // the probabilities are 1/8, 1/2, 1/4 and 1/8
/// let (mut best, mut tokens, mut log_sum_exp) = ([0.0; 2], [0i32; 2], [0.0]);
/// log_softmax_topk(&logits, 2, &mut best, &mut tokens).log_sum_exps(&mut log_sum_exp).run(&Env::cpu())?;
/// assert_eq!(tokens, [1, 2]);
/// assert!((best[0].exp() - 0.5).abs() < 1e-6 && (best[1].exp() - 0.25).abs() < 1e-6);
/// assert!(((logits[3] - log_sum_exp[0]).exp() - 0.125).abs() < 1e-6);
/// # Ok::<(), cluster_topk::Error>(())
/// ```
///
/// # Special values
///
/// Ties go to the smaller index. The rules below apply to the tokens that the mask allows, and a row never
/// affects another.
///
/// | case | result |
/// | --- | --- |
/// | a logit is NaN | the log-sum-exp and all `k` log-probabilities are NaN, whatever the other rules say. The token itself is not returned |
/// | a logit is −∞ | the token has probability 0, and is not returned |
/// | fewer than `k` tokens remain | the row is padded with −∞ and the index −1 (all bits set) |
/// | no token remains | the whole row is padding, and the log-sum-exp is −∞ |
/// | some logits are +∞ | those tokens share all the probability. The other tokens get −∞, and the log-sum-exp is +∞ |
/// | the temperature is 0 | the tokens with the largest logit share all the probability, and the other tokens get −∞ |
///
/// # Accuracy
///
/// For rows of up to 2^26 logits, each result is within 2e-6 of the exact value, plus the error of rounding
/// the result to `f32`. Results do not depend on the batch, the launch configuration or the number of
/// threads. The last bit may differ between the CPU and a GPU.
pub fn log_softmax_topk<'i, 'o, G: IntoSegments<'i, Key: Logit>, I: Index>(
    logits: G,
    k: usize,
    log_probabilities_out: impl Output<'o, Elem = f32, Memory = G::Memory>,
    indices_out: impl Output<'o, Elem = I, Memory = G::Memory>,
) -> LogSoftmaxTopK<'i, 'o, G::Key, I, G::Memory> {
    LogSoftmaxTopK {
        input: MaskedLogits { logits: logits.into_segments().erase_static_bound(), mask: None },
        k,
        temperature: 1.0.into_parameter(),
        log_probabilities: log_probabilities_out.into_view_mut(),
        indices: indices_out.into_view_mut(),
        log_sum_exps: None,
        workspace: None,
    }
}

/// A [`log_softmax_topk`] call that is ready to `run`.
///
/// It treats the environment and an invalid temperature in the same way as [`Sampling`](super::Sampling). Its
/// plan describes the selection of the top `k` tokens.
#[must_use = "nothing is computed before `run`"]
pub struct LogSoftmaxTopK<'i, 'o, K: Logit, I: Index, M: Memory> {
    input: MaskedLogits<'i, K, M>,
    k: usize,
    temperature: Parameter<'i, f32, M>,
    log_probabilities: M::ViewMut<'o, f32>,
    indices: M::ViewMut<'o, I>,
    log_sum_exps: Option<M::ViewMut<'o, f32>>,
    workspace: Option<M::ViewMut<'o, u8>>,
}

impl<'i, 'o, K: Logit, I: Index, M: Memory> LogSoftmaxTopK<'i, 'o, K, I, M> {
    /// Allows only the tokens whose bit is set in `mask`. All other tokens get probability 0.
    pub fn mask(mut self, mask: Mask<'i, M>) -> Self {
        self.input.mask = Some(mask);
        self
    }

    /// Sets the temperature, by which the logits are divided. It ranges from 0 to +∞, and defaults to 1.
    ///
    /// At 0, the tokens with the largest logit share all the probability. At +∞, all tokens are equally
    /// likely. At any temperature, the returned tokens are ordered by their logits.
    pub fn temperature(self, temperature: impl IntoParameter<'i, f32, M>) -> Self {
        Self { temperature: temperature.into_parameter(), ..self }
    }

    /// Also writes the log-sum-exp of each row, after the mask and the temperature have been applied.
    ///
    /// With it you can compute the log-probability of any allowed token, as
    /// `logit / temperature - log_sum_exp`.
    pub fn log_sum_exps(self, out: impl Output<'o, Elem = f32, Memory = M>) -> Self {
        Self { log_sum_exps: Some(out.into_view_mut()), ..self }
    }

    /// Provides scratch memory for the selection, like [`Request::workspace`](crate::Request::workspace).
    /// Calls on host memory need none.
    pub fn workspace(self, bytes: impl Output<'o, Elem = u8, Memory = M>) -> Self {
        Self { workspace: Some(bytes.into_view_mut()), ..self }
    }

    /// Runs the checks that read no buffer, and returns `[rows, length]`.
    fn validate(&self) -> Result<[usize; 2], Error> {
        let [rows, length] = InputRows::OutOfPlace(self.input.logits).dimensions()?;
        let output_len = rows as u128 * checked_k(None, self.k as i128, 0, LIMIT.into())? as u128;
        check_mask_size(self.input.mask, rows, DeclaredLengths::Exactly(length))?;
        self.temperature.validate(BufferName::Temperatures, TEMPERATURE_RANGE, rows)?;
        check_buffer_len(
            BufferName::LogProbabilities,
            output_len,
            M::view_mut_len::<f32>(&self.log_probabilities),
        )?;
        check_buffer_len(BufferName::Tokens, output_len, M::view_mut_len::<I>(&self.indices))?;
        if let Some(out) = &self.log_sum_exps {
            check_buffer_len(BufferName::LogSumExps, rows as u128, M::view_mut_len::<f32>(out))?;
        }
        Ok([rows, length])
    }
}

impl<'i, K: Logit, M: Memory> MaskedLogits<'i, K, M> {
    /// Builds the selection that writes the column indices of the `k` largest logits of each row, but not the
    /// logits themselves. NaNs rank last.
    fn index_selection_call<'o, I: Index>(
        self,
        k: usize,
        out: impl Output<'o, Elem = I, Memory = M>,
    ) -> Call<'i, 'o, K, M> {
        self.masked_call(max_indices(self.logits, k, out).nan_order(NanOrder::Last))
    }
}

impl<K: Logit, I: Index, M: Memory> core::fmt::Debug for LogSoftmaxTopK<'_, '_, K, I, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("LogSoftmaxTopK")
            .field("logits", &self.input.logits)
            .field("k", &self.k)
            .field("temperature", &self.temperature)
            .finish_non_exhaustive()
    }
}
