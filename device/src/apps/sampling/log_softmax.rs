//! Writes the log-probabilities of the tokens that a selection or a sampling kernel has found.
//!
//! The earlier kernel has usually found the row's largest logit too, so one pass over the row is enough. That
//! pass adds the terms of the softmax in fixed point, so the sum does not depend on how many threads or
//! blocks share the row.

use super::reduction::GroupReductionSlot;
use super::row_logits::RowLogits;
use super::{NO_TOKEN, THREADS, group, load_row_parameter};
use crate::arch::float::multiply_add;
use crate::arch::global::Global;
use crate::arch::{Scalar, thread};
use crate::primitives::strided;
use cluster_topk_abi::logits::is_above_neg_infinity;
use cluster_topk_abi::params::{LogSoftmaxParams, PassedLogit};
use cluster_topk_abi::sampling::{Softmax, WideSum};

/// Computes the log-probabilities of one row per block or cluster.
///
/// # Safety
///
/// The kernel must be launched as [`LogSoftmaxParams`] describes, after the kernel that writes the tokens.
/// `params` must describe live device memory.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &LogSoftmaxParams) {
    let [extremes_slot, total_slot, ..] = GroupReductionSlot::all_slots();
    let logits =
        RowLogits::<K>::for_group(&params.logit_rows, params.is_bf16).with_absent_as_negative_infinity();
    let logits = logits.with_optional_ids([params.ids, params.id_pitch], group::row());
    let output = LogSoftmaxOutput::for_row(params, &logits, group::row());
    // The threads of the group take the row's output tokens in turn. This is the index of the thread's first
    // one.
    let first_output = group::rank() * THREADS + thread::index();
    // Load this logit before the pass, so that the pass hides the load's latency.
    let first_logit = output.logit(first_output);
    // A sampling kernel may have passed on the largest logit. After a selection, the first output token has
    // it.
    let known_best_logit = match params.passed_logit {
        PassedLogit::Best => Some(output.passed_logit()),
        PassedLogit::None if params.k > 0 => Some(output.logit(0)),
        _ => None,
    };
    // A block must have started before another block writes to its shared memory, as the reduction below
    // does. `find_extremes` has a barrier for this purpose. If it is skipped, arrive here and wait after the
    // pass.
    if known_best_logit.is_some() {
        group::arrive_relaxed();
    }
    let best_logit =
        known_best_logit.unwrap_or_else(|| logits.find_extremes(extremes_slot).row_range.max_logit);
    let softmax = output.softmax(best_logit);
    let mut total = WideSum::default();
    logits.visit_tiles_in_pairs(|tile, _| total = softmax.accumulate(total, &tile));
    if known_best_logit.is_some() {
        group::wait();
    }
    // Every thread may have read the row's first output, to get `known_best_logit`. The barrier in this
    // reduction ensures that all of them have done so before `write` overwrites that output.
    let total = WideSum(total_slot.sum_each_u64(total.normalized().0));
    output.write((softmax, total), (first_output, first_logit), group::width() * THREADS);
}

/// One row's outputs: the tokens that the previous kernel wrote, and their log-probabilities.
pub(super) struct LogSoftmaxOutput<'p, K> {
    params: &'p LogSoftmaxParams,
    logits: &'p RowLogits<'p, K>,
    row: u32,
    /// The output tokens, each of which takes one or two 32-bit words.
    token_words: Global<u32>,
    log_probabilities: Global<u32>,
}

impl<'p, K: Scalar> LogSoftmaxOutput<'p, K> {
    /// Creates the outputs of row `row`.
    ///
    /// # Safety
    ///
    /// `params` must describe live device memory, and `row` must be one of its rows.
    #[inline(always)]
    pub(super) unsafe fn for_row(
        params: &'p LogSoftmaxParams,
        logits: &'p RowLogits<'p, K>,
        row: u32,
    ) -> Self {
        let row_slice = |address: u64, words: u64| Global::new(address + 4 * u64::from(row) * words, words);
        let token_words = row_slice(params.tokens, u64::from(params.k) * u64::from(params.words_per_token));
        Self {
            params,
            logits,
            row,
            token_words,
            log_probabilities: row_slice(params.log_probabilities, params.k.into()),
        }
    }

    /// Returns the softmax of the row, given its largest logit.
    #[inline(always)]
    pub(super) fn softmax(&self, best_logit: f32) -> Softmax<impl Fn(f32, f32, f32) -> f32 + Copy + use<K>> {
        // SAFETY: the caller of `for_row` guarantees that `params` describes live device memory with this
        // row.
        let temperature = unsafe { load_row_parameter(&self.params.temperature, self.row) };
        Softmax::new(best_logit, f32::from_bits(temperature), multiply_add)
    }

    /// Loads the logit that the sampling kernel left for this kernel in the log-probability output. See
    /// [`PassedLogit`].
    #[inline(always)]
    fn passed_logit(&self) -> f32 {
        f32::from_bits(self.log_probabilities.load(0))
    }

    #[inline(always)]
    fn token_word_offset(&self, output_index: u32) -> u64 {
        u64::from(output_index) * u64::from(self.params.words_per_token)
    }

    /// Returns the logit of the token at `output_index` in the row's output. The result is −∞ if there is no
    /// such token, or if its logit is NaN.
    #[inline(always)]
    pub(super) fn logit(&self, output_index: u32) -> f32 {
        let LogSoftmaxParams { k, first_id, passed_logit, .. } = *self.params;
        let logit = if passed_logit == PassedLogit::Sampled && output_index == 0 {
            self.passed_logit()
        } else {
            // An index from `k` on is not loaded, and yields `NO_TOKEN`.
            let token = self.token_words.load_once_if_below(
                self.token_word_offset(output_index),
                output_index,
                k,
                NO_TOKEN,
            );
            // Without the offset, the token is a column. `NO_TOKEN` ends up past the end of the row, and so
            // loads nothing.
            self.logits.load_logit(token.wrapping_sub(first_id))
        };
        if is_above_neg_infinity(logit) { logit } else { f32::NEG_INFINITY }
    }

    /// Writes the log-probabilities of the tokens at the output indices `first_output`,
    /// `first_output + step`, and so on, and replaces each token whose logit is −∞ or NaN with −1.
    /// `first_logit` is the [`logit`](Self::logit) at `first_output`. The thread whose `first_output` is 0
    /// also writes the log-sum-exp. `total` is the sum of the row's softmax terms.
    #[inline(always)]
    pub(super) fn write(
        &self,
        (softmax, total): (Softmax<impl Fn(f32, f32, f32) -> f32 + Copy>, WideSum),
        (first_output, first_logit): (u32, f32),
        step: u32,
    ) {
        let LogSoftmaxParams { k, words_per_token, log_sum_exps, .. } = *self.params;
        // Even if `k` is 0, the first thread must continue, because it writes the log-sum-exp.
        if first_output >= k.max(1) {
            return;
        }
        let log_softmax = softmax.to_log_softmax(total);
        for output_index in strided(first_output, k, step) {
            let logit = if output_index == first_output { first_logit } else { self.logit(output_index) };
            self.log_probabilities.store(output_index.into(), log_softmax.log_probability(logit).to_bits());
            if !is_above_neg_infinity(logit) {
                // Write the token's first and last words, which are the same word for a 32-bit token.
                self.token_words.store(self.token_word_offset(output_index), NO_TOKEN);
                self.token_words
                    .store(self.token_word_offset(output_index) + u64::from(words_per_token) - 1, NO_TOKEN);
            }
        }
        if (first_output == 0) & (log_sum_exps != 0) {
            // SAFETY: the caller of `for_row` guarantees that `params` describes live device memory with this
            // row.
            let out = unsafe { Global::<u32>::new(log_sum_exps + 4 * u64::from(self.row), 1) };
            out.store(0, log_softmax.log_sum_exp().to_bits());
        }
    }
}
