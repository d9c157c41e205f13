//! The CPU's passes over a row of logits, for sampling a token, filtering logits and computing
//! log-probabilities. None of them sorts a whole row.
//!
//! [`cluster_topk_abi::sampling`] has the arithmetic, and defines the terms *weight*, *fixed-point weight*,
//! *sort key*, *candidate*, *survivor* and *cutoff*.

mod cutoff_search;
mod log_softmax;
mod log_softmax_batch;
mod race;
mod row;
mod sorted;
mod verify;

pub(crate) use cutoff_search::HostCutoffSearch;
pub(crate) use log_softmax_batch::LogSoftmaxOutputs;
pub(crate) use race::RowRace;
pub(crate) use row::{RaceWinner, RowSampler, SamplingScratch};
pub(crate) use sorted::SortedCandidates;

use crate::cpu::io::eligible::replace_masked;
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use crate::cpu::runtime::strided::read_strided;
use crate::logit::{Logit, convert_logits_to_f32, find_max_logit};
use cluster_topk_abi::logits::is_above_neg_infinity;
use cluster_topk_abi::sampling::{FilterRule, SamplingRule, WideSum};

/// The number of logits in a *block*, which is converted to `f32` at once. It is a multiple of 32, so that
/// each block starts at a word of the mask.
const LOGITS_PER_BLOCK: usize = 512;

/// Returns `logits` as `f32` if they already have that type.
#[inline(always)]
fn borrow_as_f32<K: Logit>(logits: &[K]) -> Option<&[f32]> {
    (size_of::<K>() == size_of::<f32>()).then(|| bytemuck::cast_slice(logits))
}

/// A view of one row of logits in host memory.
#[derive(Clone, Copy)]
pub(crate) struct HostLogitRow<'a, K> {
    /// The buffer, starting at the row's first logit. The logit of token `i` is element `i * stride`.
    pub(crate) elements: &'a [K],
    pub(crate) stride: usize,
    pub(crate) length: usize,
    /// A bit for each token. A token whose bit is clear is treated as having the logit −∞.
    pub(crate) mask: Option<&'a [u32]>,
}

impl<K: Logit> HostLogitRow<'_, K> {
    #[inline]
    pub(crate) fn logit(self, token: usize) -> f32 {
        let is_allowed = self.mask.is_none_or(|words| words[token / 32] >> (token % 32) & 1 == 1);
        if is_allowed { self.elements[token * self.stride].into() } else { f32::NEG_INFINITY }
    }

    /// Returns the logit of a token, or −∞ if the logit is NaN or the token is past the end of the row.
    #[inline]
    pub(crate) fn logit_or_neg_infinity(self, token: usize) -> f32 {
        let logit = (token < self.length).then(|| self.logit(token));
        logit.filter(|&logit| is_above_neg_infinity(logit)).unwrap_or(f32::NEG_INFINITY)
    }

    /// Returns the whole row as a slice if it is contiguous, unmasked, and already of type `f32`.
    #[inline(always)]
    fn as_f32_slice(&self) -> Option<&[f32]> {
        let is_plain = self.stride == 1 && self.mask.is_none();
        if is_plain { borrow_as_f32(&self.elements[..self.length]) } else { None }
    }

    /// Returns the logits of the block that begins at token `first`, with −∞ for the tokens that the mask
    /// excludes. If they need converting, they are stored in `buffer`.
    #[inline(always)]
    fn load_block<'b>(&'b self, first: usize, buffer: &'b mut [f32; LOGITS_PER_BLOCK]) -> &'b [f32] {
        let buffer = &mut buffer[..LOGITS_PER_BLOCK.min(self.length - first)];
        if let Some(row_logits) = self.as_f32_slice() {
            return &row_logits[first..][..buffer.len()];
        }
        if self.stride > 1 {
            read_strided(&self.elements[first * self.stride..], self.stride, buffer, Into::into);
        } else {
            let logits = &self.elements[first..][..buffer.len()];
            convert_logits_to_f32(bytemuck::cast_slice(logits), K::TYPE, buffer);
        }
        if let Some(words) = self.mask {
            replace_masked(buffer, &words[first / 32..], f32::NEG_INFINITY);
        }
        buffer
    }

    /// Returns the first token that has the largest logit, or `None` if no logit is above −∞.
    pub(crate) fn best_token(self) -> Option<usize> {
        let (best, block_start) = dispatch(MaxLogitOp(self));
        let block_start = block_start?;
        let mut buffer = [0.0; LOGITS_PER_BLOCK];
        self.load_block(block_start, &mut buffer)
            .iter()
            .position(|&logit| logit == best)
            .map(|i| block_start + i)
    }

    /// Returns the total fixed-point weight of all tokens, ignoring min-p.
    pub(crate) fn total_fixed_weight(self, rule: SamplingRule) -> WideSum {
        self.fixed_weight_after_min_p(SamplingRule { min_exponent: f32::NEG_INFINITY, ..rule })
    }

    /// Returns the total fixed-point weight of the tokens that pass min-p.
    pub(crate) fn fixed_weight_after_min_p(self, rule: SamplingRule) -> WideSum {
        dispatch(TotalWeightOp { row: self, rule })
    }
}

/// Finds the largest logit of a row, and the start of the first block that contains it. If no logit is above
/// −∞, the result is `(-∞, None)`.
struct MaxLogitOp<'a, K>(HostLogitRow<'a, K>);

impl<K: Logit> SimdOp for MaxLogitOp<'_, K> {
    type Output = (f32, Option<usize>);

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) -> Self::Output {
        let mut best = f32::NEG_INFINITY;
        let mut best_block = None;
        let mut buffer = [0.0; LOGITS_PER_BLOCK];
        for first in (0..self.0.length).step_by(LOGITS_PER_BLOCK) {
            let block_max = find_max_logit(self.0.load_block(first, &mut buffer));
            (best, best_block) = if block_max > best { (block_max, Some(first)) } else { (best, best_block) };
        }
        (best, best_block)
    }
}

struct TotalWeightOp<'a, K> {
    row: HostLogitRow<'a, K>,
    rule: SamplingRule,
}

impl<K: Logit> SimdOp for TotalWeightOp<'_, K> {
    type Output = WideSum;

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) -> WideSum {
        let mut high_sum = 0u64;
        let mut wrapped_sum = 0u64;
        let mut buffer = [0.0; LOGITS_PER_BLOCK];
        let mut weights = [0.0; LOGITS_PER_BLOCK];
        for first in (0..self.row.length).step_by(LOGITS_PER_BLOCK) {
            for &weight in compute_weights(self.rule, self.row.load_block(first, &mut buffer), &mut weights) {
                let fixed_weight = SamplingRule::weight_to_fixed(weight);
                (high_sum, wrapped_sum) =
                    (high_sum.wrapping_add(fixed_weight >> 32), wrapped_sum.wrapping_add(fixed_weight));
            }
        }
        // The sum of the low halves fits in 64 bits, so it can be recovered from the wrapped sum of the whole
        // weights.
        WideSum([high_sum, wrapped_sum.wrapping_sub(high_sum << 32)])
    }
}

/// Computes the [weights after min-p](SamplingRule::weight_after_min_p) of a block. This is a separate loop,
/// because in a loop that also uses 64-bit integers, the floats would fill only half of each vector.
#[inline(always)]
fn compute_weights<'w>(
    rule: SamplingRule,
    logits: &[f32],
    weights: &'w mut [f32; LOGITS_PER_BLOCK],
) -> &'w [f32] {
    let weights = &mut weights[..logits.len()];
    // Computing a weight is a long dependency chain. Chunks of 64 let the compiler interleave several
    // vectors.
    let (chunks, remainder) = logits.as_chunks::<64>();
    let (weight_chunks, weight_remainder) = weights.as_chunks_mut::<64>();
    for (weights, logits) in weight_chunks.iter_mut().zip(chunks) {
        for i in 0..64 {
            weights[i] = rule.weight_after_min_p(logits[i]);
        }
    }
    for (weight, &logit) in weight_remainder.iter_mut().zip(remainder) {
        *weight = rule.weight_after_min_p(logit);
    }
    weights
}

/// Sets the logits of the tokens that do not survive the filters to −∞.
pub(crate) fn keep_survivors<K: Logit>(logits: &mut [K], rule: FilterRule, cutoff: u64) {
    dispatch(KeepSurvivorsOp { logits, rule, cutoff });
}

struct KeepSurvivorsOp<'a, K> {
    logits: &'a mut [K],
    rule: FilterRule,
    cutoff: u64,
}

impl<K: Logit> SimdOp for KeepSurvivorsOp<'_, K> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) {
        let Self { logits, rule, cutoff } = self;
        let mut converted = [0.0; LOGITS_PER_BLOCK];
        for (first, chunk) in (0u32..).step_by(LOGITS_PER_BLOCK).zip(logits.chunks_mut(LOGITS_PER_BLOCK)) {
            convert_logits_to_f32(bytemuck::cast_slice(chunk), K::TYPE, &mut converted[..chunk.len()]);
            for (i, (stored, &logit)) in chunk.iter_mut().zip(&converted).enumerate() {
                *stored =
                    if rule.keeps(logit, first + i as u32, cutoff) { *stored } else { K::NEG_INFINITY_LOGIT };
            }
        }
    }
}
