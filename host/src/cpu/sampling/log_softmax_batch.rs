//! Computes the log-probabilities of many short rows, with one row in each SIMD lane.
//!
//! For a single short row, most of the time goes to the logarithm and the divisions that follow the sum, and
//! to the logits that do not fill a vector. This module runs those steps for a *batch* of rows at once. It
//! calls the same [`Softmax`] for each row, and the sum does not depend on the order of its terms, so the
//! results have the same bits as those of [`HostLogitRow::log_softmax`].
//!
//! The loops over the lanes are left to the compiler's vectoriser, so their bodies must not call anything
//! that is not inlined.

use super::log_softmax::softmax_for;
use super::{HostLogitRow, LOGITS_PER_BLOCK, borrow_as_f32};
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use crate::logit::{Logit, convert_logits_to_f32};
use crate::payload::Index;
use cluster_topk_abi::logits::is_above_neg_infinity;
use cluster_topk_abi::sampling::{SamplingRule, Softmax, WideSum};
use core::hint::select_unpredictable;
use core::ops::Range;

const ROWS_PER_BATCH: usize = 32;
/// With fewer rows, too many lanes of a batch would be idle.
const MIN_ROWS: usize = 8;
/// In a longer row, the steps that a batch speeds up take a negligible part of the time.
const MAX_LEN: usize = 4096;
/// A row with more tokens fills the vectors on its own.
const MAX_K: usize = 32;
const TOKENS_PER_WORD: usize = u32::BITS as usize;
/// The number of logits of each [tail](body_len) that are summed at a time. They share the setup of the
/// softmax, and the addition to the total.
const LOGITS_PER_STEP: usize = 4;
/// Marks the high half of a total as that of a row with a NaN. The terms of [`MAX_LEN`] logits never reach
/// this bit.
const NAN_FLAG: u32 = 1 << 31;

/// One value for each row of a batch, indexed by lane.
type PerRow<T> = [T; ROWS_PER_BATCH];

/// Returns the length of a row's *body*, which fills whole vectors and is summed along the row. The remaining
/// logits are its *tail*, and are summed across the rows. One word of a mask covers the tail.
const fn body_len(length: usize) -> usize {
    if length < TOKENS_PER_WORD { 0 } else { length / 16 * 16 }
}

/// The outputs of consecutive rows, whose best tokens have already been selected.
pub(crate) struct LogSoftmaxOutputs<'o, I> {
    pub(crate) rows: Range<usize>,
    pub(crate) k: usize,
    /// The `k` best tokens of each row, best first.
    pub(crate) tokens: &'o mut [I],
    pub(crate) log_probabilities: &'o mut [f32],
    /// Empty if the caller does not need them.
    pub(crate) log_sum_exps: &'o mut [f32],
}

impl<I: Index> LogSoftmaxOutputs<'_, I> {
    /// Removes the outputs of the first `count` rows, or of all rows if there are fewer, and returns them.
    pub(crate) fn split_off(&mut self, count: usize) -> Self {
        let (first, count) = (self.rows.start, count.min(self.rows.len()));
        let items = ..count * self.k;
        self.rows.start += count;
        Self {
            rows: first..first + count,
            k: self.k,
            tokens: self.tokens.split_off_mut(items).expect("each row has `k` tokens"),
            log_probabilities: self.log_probabilities.split_off_mut(items).expect("each row has `k` results"),
            log_sum_exps: self.log_sum_exps.split_off_mut(..count).unwrap_or_default(),
        }
    }

    /// Writes the log-probabilities and the log-sum-exps, and replaces the tokens that have no probability
    /// with padding. `input` returns the logits and the temperature of a row. All rows must have `length`
    /// logits and the same stride.
    pub(crate) fn write<'a, K: Logit>(
        &mut self,
        length: usize,
        input: impl Fn(usize) -> (HostLogitRow<'a, K>, f32),
    ) {
        if self.rows.len() >= MIN_ROWS && (1..=MAX_LEN).contains(&length) && (1..=MAX_K).contains(&self.k) {
            return dispatch(LogSoftmaxBatchesOp { out: self, input });
        }
        for (position, (row, temperature)) in self.rows.clone().map(input).enumerate() {
            self.write_row(position, row, temperature);
        }
    }

    /// Writes the outputs of the row at this `position` among [`rows`](Self::rows), without a batch.
    #[inline(never)]
    fn write_row<K: Logit>(&mut self, position: usize, row: HostLogitRow<'_, K>, temperature: f32) {
        let slots = position * self.k..(position + 1) * self.k;
        // Store the tokens' logits in the output, where `log_softmax` converts them in place.
        let logits = &mut self.log_probabilities[slots.clone()];
        for (logit, token) in logits.iter_mut().zip(&mut self.tokens[slots]) {
            *logit = read_logit_or_pad(row, token);
        }
        let log_sum_exp = row.log_softmax(logits.first().copied(), temperature, logits);
        if let Some(out) = self.log_sum_exps.get_mut(position) {
            *out = log_sum_exp;
        }
    }
}

/// Returns the logit of a selected `token`. If it is NaN or −∞, this returns −∞, and replaces the token with
/// the padding index, which has all bits set.
#[inline(always)]
fn read_logit_or_pad<K: Logit, I: Index>(row: HostLogitRow<'_, K>, token: &mut I) -> f32 {
    // The selection has already applied the mask.
    let logit = HostLogitRow { mask: None, ..row }.logit_or_neg_infinity(token.widen() as usize);
    if !is_above_neg_infinity(logit) {
        bytemuck::bytes_of_mut(token).fill(u8::MAX);
    }
    logit
}

/// Returns `logits` as `f32`. If they need converting, they are stored in the equally long `buffer`.
#[inline(always)]
fn as_f32<'b, K: Logit>(logits: &'b [K], buffer: &'b mut [f32]) -> &'b [f32] {
    if let Some(floats) = borrow_as_f32(logits) {
        return floats;
    }
    convert_logits_to_f32(bytemuck::cast_slice(logits), K::TYPE, buffer);
    buffer
}

/// The loop of [`LogSoftmaxOutputs::write`] over batches.
struct LogSoftmaxBatchesOp<'b, 'o, I, F> {
    out: &'b mut LogSoftmaxOutputs<'o, I>,
    input: F,
}

impl<'a, K: Logit, I: Index, F: Fn(usize) -> (HostLogitRow<'a, K>, f32)> SimdOp
    for LogSoftmaxBatchesOp<'_, '_, I, F>
{
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) {
        let Self { out, input } = self;
        let (k, row_count) = (out.k, out.rows.len());
        let mut rows = [input(out.rows.start).0; ROWS_PER_BATCH];
        // The lanes after the last row keep their earlier values, and their results are dropped.
        let mut sums = SoftmaxSums::new();
        let mut items = [[0.0; ROWS_PER_BATCH]; MAX_K];
        let items = &mut items[..k];
        let mut buffer = [0.0; LOGITS_PER_BLOCK];
        for first in (0..row_count).step_by(ROWS_PER_BATCH) {
            let count = ROWS_PER_BATCH.min(row_count - first);
            let slots = first * k..(first + count) * k;
            for lane in 0..count {
                (rows[lane], sums.temperatures[lane]) = input(out.rows.start + first + lane);
            }
            let tokens = &mut out.tokens[slots.clone()];
            for (slot, logits) in items.iter_mut().enumerate() {
                for (lane, (logit, &row)) in logits.iter_mut().zip(&rows[..count]).enumerate() {
                    *logit = read_logit_or_pad(row, &mut tokens[lane * k + slot]);
                }
            }
            sums.best_logits = items[0];
            sums.sum_bodies::<S, K>(&rows[..count], &mut buffer);
            sums.add_tails::<S, K>(&rows[..count]);

            let log_probabilities = &mut out.log_probabilities[slots];
            for (slot, logits) in items.iter_mut().enumerate() {
                sums.convert_to_log_probabilities::<S>(logits);
                for (lane, &log_probability) in logits[..count].iter().enumerate() {
                    log_probabilities[lane * k + slot] = log_probability;
                }
            }
            if let Some(log_sum_exps) = out.log_sum_exps.get_mut(first..first + count) {
                log_sum_exps.copy_from_slice(&sums.log_sum_exps::<S>()[..count]);
            }
            if (0..ROWS_PER_BATCH).fold(false, |any, lane| any | sums.is_unsupported(lane)) {
                for lane in (0..count).filter(|&lane| sums.is_unsupported(lane)) {
                    out.write_row(first + lane, rows[lane], sums.temperatures[lane]);
                }
            }
        }
    }
}

/// The parameters of each row's softmax, and the total of its terms.
#[repr(align(64))]
struct SoftmaxSums {
    best_logits: PerRow<f32>,
    temperatures: PerRow<f32>,
    /// The two halves of each row's [normalised](WideSum::normalized) total. In a loop that loads or stores
    /// 64-bit integers, the floats would fill only half of each vector.
    totals: [PerRow<u32>; 2],
}

impl SoftmaxSums {
    #[inline(always)]
    const fn new() -> Self {
        Self { best_logits: [0.0; _], temperatures: [1.0; _], totals: [[0; _]; 2] }
    }

    #[inline(always)]
    fn softmax<S: Simd>(&self, lane: usize) -> Softmax<impl Fn(f32, f32, f32) -> f32 + Copy + use<S>> {
        softmax_for::<S>(self.best_logits[lane], self.temperatures[lane])
    }

    /// Returns whether a row is in the [fast range](SamplingRule::is_in_fast_range).
    #[inline(always)]
    const fn is_in_fast_range(&self, lane: usize) -> bool {
        // This repeats how `Softmax::new` treats the temperature. The compiler then sees that both test the
        // same condition, and leaves the divisions for the other rows out of the loop in `add_tails`.
        let temperature = if self.temperatures[lane] > 0.0 { self.temperatures[lane] } else { 0.0 };
        SamplingRule { temperature, ..SamplingRule::plain_softmax(self.best_logits[lane]) }.is_in_fast_range()
    }

    /// Returns whether a row's results are invalid, because it has a NaN or is outside the fast range.
    #[inline(always)]
    const fn is_unsupported(&self, lane: usize) -> bool {
        !self.is_in_fast_range(lane) | (self.totals[0][lane] & NAN_FLAG != 0)
    }

    /// Returns a row's total. Without the NaN flag, both halves fit in 32 bits, and SIMD units convert such
    /// numbers to floats much faster than 64-bit ones.
    #[inline(always)]
    const fn total(&self, lane: usize) -> WideSum {
        WideSum([(self.totals[0][lane] & !NAN_FLAG) as u64, self.totals[1][lane] as u64])
    }

    /// Adds a result of [`Softmax::accumulate`] to a row's total.
    #[inline(always)]
    const fn add(&mut self, lane: usize, sum: WideSum) {
        let WideSum([high, low]) = sum.normalized();
        // `accumulate` reports a NaN in the upper bits of the high half.
        let flag = if high >> 32 != 0 { NAN_FLAG } else { 0 };
        let low_total = self.totals[1][lane].wrapping_add(low as u32);
        let carry = low_total < low as u32;
        self.totals[0][lane] = (self.totals[0][lane] + high as u32 + carry as u32) | flag;
        self.totals[1][lane] = low_total;
    }

    /// Sets the totals to the sums of the rows' [bodies](body_len).
    #[inline(always)]
    fn sum_bodies<S: Simd, K: Logit>(
        &mut self,
        rows: &[HostLogitRow<'_, K>],
        buffer: &mut [f32; LOGITS_PER_BLOCK],
    ) {
        self.totals = [[0; _]; 2];
        let length = body_len(rows[0].length);
        if length == 0 {
            return;
        }
        for (lane, &row) in (0..ROWS_PER_BATCH).zip(rows) {
            let softmax = self.softmax::<S>(lane);
            self.add(lane, HostLogitRow { length, ..row }.sum_blocks(softmax, buffer));
        }
    }

    /// Adds the terms of the rows' [tails](body_len) to the totals.
    #[inline(always)]
    fn add_tails<S: Simd, K: Logit>(&mut self, rows: &[HostLogitRow<'_, K>]) {
        let HostLogitRow { length, stride, .. } = rows[0];
        let tail = body_len(length)..length;
        if tail.is_empty() {
            return;
        }
        // The bits after the end of the row are clear, which hides the stale logits of the last step.
        let in_row = u32::MAX >> (length.wrapping_neg() % TOKENS_PER_WORD);
        let mut allowed = [in_row; ROWS_PER_BATCH];
        for (word, row) in allowed.iter_mut().zip(rows) {
            if let Some(words) = row.mask {
                *word &= words[tail.start / TOKENS_PER_WORD];
            }
        }
        let mut stored = [[K::NEG_INFINITY_LOGIT; ROWS_PER_BATCH]; LOGITS_PER_STEP];
        let mut buffer = [0.0; LOGITS_PER_STEP * ROWS_PER_BATCH];
        for first in tail.step_by(LOGITS_PER_STEP) {
            for (token, stored) in (first..length).zip(&mut stored) {
                for (logit, row) in stored.iter_mut().zip(rows) {
                    *logit = row.elements[token * stride];
                }
            }
            let logits = as_f32(stored.as_flattened(), &mut buffer).as_chunks::<ROWS_PER_BATCH>().0;
            for lane in 0..ROWS_PER_BATCH {
                let mut terms = [0.0; LOGITS_PER_STEP];
                for (i, term) in terms.iter_mut().enumerate() {
                    let is_allowed = allowed[lane] & 1 << (first % TOKENS_PER_WORD + i) != 0;
                    *term = select_unpredictable(is_allowed, logits[i][lane], f32::NEG_INFINITY);
                }
                let softmax = self.softmax::<S>(lane);
                let zero = WideSum::default();
                self.add(
                    lane,
                    if self.is_in_fast_range(lane) { softmax.accumulate(zero, &terms) } else { zero },
                );
            }
        }
    }

    /// Converts one logit of each row to its log-probability.
    #[inline(always)]
    fn convert_to_log_probabilities<S: Simd>(&self, logits: &mut PerRow<f32>) {
        for (lane, logit) in logits.iter_mut().enumerate() {
            let softmax = self.softmax::<S>(lane);
            *logit = softmax.to_log_softmax(self.total(lane)).log_probability(*logit);
        }
    }

    #[inline(always)]
    fn log_sum_exps<S: Simd>(&self) -> PerRow<f32> {
        let mut log_sum_exps = [0.0; ROWS_PER_BATCH];
        for (lane, log_sum_exp) in log_sum_exps.iter_mut().enumerate() {
            let softmax = self.softmax::<S>(lane);
            *log_sum_exp = softmax.to_log_softmax(self.total(lane)).log_sum_exp();
        }
        log_sum_exps
    }
}
