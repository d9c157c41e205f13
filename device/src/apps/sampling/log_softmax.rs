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

/// # Safety
///
/// Launched as [`LogSoftmaxParams`] says, behind the kernel that writes the tokens; `params` describes live
/// device memory.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &LogSoftmaxParams) {
    let [for_best, for_total, ..] = GroupReductionSlot::all_slots();
    let logits =
        RowLogits::<K>::for_group(&params.logit_rows, params.is_bf16).with_absent_as_negative_infinity();
    let logits = logits.with_optional_ids([params.ids, params.id_pitch], group::row());
    let items = LogSoftmaxOutput::for_row(params, &logits, group::row());
    let own = group::rank() * THREADS + thread::index();
    // Loaded before the pass, so that nothing waits for it afterwards.
    let own_logit = items.logit(own);
    let best = match params.passed_logit {
        PassedLogit::Best => Some(items.passed_logit()),
        PassedLogit::None if params.k > 0 => Some(items.logit(0)),
        _ => None,
    };
    // A block must have started before another writes to it. The pass for the extremes sees to that itself.
    if best.is_some() {
        group::arrive_relaxed();
    }
    let largest = best.unwrap_or_else(|| logits.find_extremes(for_best).row_range.max_logit);
    let softmax = items.softmax(largest);
    let mut total = WideSum::default();
    logits.visit_tiles_in_pairs(|tile, _| total = softmax.accumulate(total, &tile));
    if best.is_some() {
        group::wait();
    }
    // Behind the barrier of this reduction, no thread reads the first item any more.
    let total = WideSum(for_total.sum_each_u64(total.normalized().0));
    items.write((softmax, total), (own, own_logit), group::width() * THREADS);
}

/// The tokens of a row, and their log-probabilities.
pub(super) struct LogSoftmaxOutput<'p, K> {
    params: &'p LogSoftmaxParams,
    logits: &'p RowLogits<'p, K>,
    row: u32,
    token_words: Global<u32>,
    log_probabilities: Global<u32>,
}

impl<'p, K: Scalar> LogSoftmaxOutput<'p, K> {
    /// # Safety
    ///
    /// `params` describes live device memory, and has that row.
    #[inline(always)]
    pub(super) unsafe fn for_row(
        params: &'p LogSoftmaxParams,
        logits: &'p RowLogits<'p, K>,
        row: u32,
    ) -> Self {
        let part = |address: u64, words: u64| Global::new(address + 4 * u64::from(row) * words, words);
        let token_words = part(params.tokens, u64::from(params.k) * u64::from(params.words_per_token));
        Self {
            params,
            logits,
            row,
            token_words,
            log_probabilities: part(params.log_probabilities, params.k.into()),
        }
    }

    /// The softmax of the row, given its `best` logit.
    #[inline(always)]
    pub(super) fn softmax(&self, best: f32) -> Softmax<impl Fn(f32, f32, f32) -> f32 + Copy + use<K>> {
        // SAFETY: the promise made with the items.
        let temperature = unsafe { load_row_parameter(&self.params.temperature, self.row) };
        Softmax::new(best, f32::from_bits(temperature), multiply_add)
    }

    #[inline(always)]
    fn passed_logit(&self) -> f32 {
        f32::from_bits(self.log_probabilities.load(0))
    }

    #[inline(always)]
    fn token_word_offset(&self, rank: u32) -> u64 {
        u64::from(rank) * u64::from(self.params.words_per_token)
    }

    /// The logit of the item with this rank, or −∞ if there is none or its logit is a NaN.
    #[inline(always)]
    pub(super) fn logit(&self, rank: u32) -> f32 {
        let LogSoftmaxParams { k, first_id, passed_logit, .. } = *self.params;
        let logit = if passed_logit == PassedLogit::Sampled && rank == 0 {
            self.passed_logit()
        } else {
            let token = self.token_words.load_once_if_below(self.token_word_offset(rank), rank, k, NO_TOKEN);
            self.logits.load_logit(token.wrapping_sub(first_id))
        };
        if is_above_neg_infinity(logit) { logit } else { f32::NEG_INFINITY }
    }

    /// Writes every `step`-th item from the rank `first` on, whose logit is given. The thread with the rank 0
    /// also writes the log-sum-exp.
    #[inline(always)]
    pub(super) fn write(
        &self,
        (softmax, total): (Softmax<impl Fn(f32, f32, f32) -> f32 + Copy>, WideSum),
        (first, first_logit): (u32, f32),
        step: u32,
    ) {
        let LogSoftmaxParams { k, words_per_token, log_sum_exps, .. } = *self.params;
        if first >= k.max(1) {
            return;
        }
        let log_softmax = softmax.to_log_softmax(total);
        for rank in strided(first, k, step) {
            let logit = if rank == first { first_logit } else { self.logit(rank) };
            self.log_probabilities.store(rank.into(), log_softmax.log_probability(logit).to_bits());
            if !is_above_neg_infinity(logit) {
                self.token_words.store(self.token_word_offset(rank), NO_TOKEN);
                self.token_words
                    .store(self.token_word_offset(rank) + u64::from(words_per_token) - 1, NO_TOKEN);
            }
        }
        if (first == 0) & (log_sum_exps != 0) {
            // SAFETY: the promise made with the items.
            let out = unsafe { Global::<u32>::new(log_sum_exps + 4 * u64::from(self.row), 1) };
            out.store(0, log_softmax.log_sum_exp().to_bits());
        }
    }
}
