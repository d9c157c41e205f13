//! The steps of a draw or a filter that follow the selection. None of them sorts or copies a row of logits.

mod cutoff_search;
mod log_softmax;
mod race;
mod row;
mod sorted;
mod verify;

pub(crate) use cutoff_search::HostCutoffSearch;
pub(crate) use race::RowRace;
pub(crate) use row::{RaceWinner, RowSampler, SamplingScratch};
pub(crate) use sorted::SortedCandidates;

use crate::cpu::io::eligible::replace_masked;
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use crate::cpu::runtime::strided::read_strided;
use crate::logit::{Logit, convert_logits_to_f32, find_max_logit};
use cluster_topk_abi::logits::is_above_neg_infinity;
use cluster_topk_abi::sampling::{FilterRule, SamplingRule, WideSum};

/// So many logits are widened at a time. It is a multiple of the 32 that a word of a mask stands for.
const LOGITS_PER_BLOCK: usize = 512;

/// The logits of a row, where they lie.
#[derive(Clone, Copy)]
pub(crate) struct HostLogitRow<'a, K> {
    /// From the first logit on.
    pub(crate) elements: &'a [K],
    pub(crate) stride: usize,
    pub(crate) length: usize,
    /// The tokens whose bit is not set are impossible.
    pub(crate) mask: Option<&'a [u32]>,
}

impl<K: Logit> HostLogitRow<'_, K> {
    pub(crate) fn logit(self, token: usize) -> f32 {
        let is_allowed = self.mask.is_none_or(|words| words[token / 32] >> (token % 32) & 1 == 1);
        if is_allowed { self.elements[token * self.stride].into() } else { f32::NEG_INFINITY }
    }

    /// The logit of a token, and −∞ for a NaN or for a token behind the row.
    #[inline]
    pub(crate) fn logit_or_neg_infinity(self, token: usize) -> f32 {
        let logit = (token < self.length).then(|| self.logit(token));
        logit.filter(|&logit| is_above_neg_infinity(logit)).unwrap_or(f32::NEG_INFINITY)
    }

    /// The whole row, if it needs no conversion.
    #[inline(always)]
    fn as_f32_slice(&self) -> Option<&[f32]> {
        let is_plain = size_of::<K>() == size_of::<f32>() && self.stride == 1 && self.mask.is_none();
        is_plain.then(|| bytemuck::cast_slice(&self.elements[..self.length]))
    }

    /// The logits of the block that begins with token `first`. They are copied to `room` if need be.
    #[inline(always)]
    fn load_block<'b>(&'b self, first: usize, room: &'b mut [f32; LOGITS_PER_BLOCK]) -> &'b [f32] {
        let room = &mut room[..LOGITS_PER_BLOCK.min(self.length - first)];
        if let Some(whole) = self.as_f32_slice() {
            return &whole[first..][..room.len()];
        }
        if self.stride > 1 {
            read_strided(&self.elements[first * self.stride..], self.stride, room, Into::into);
        } else {
            let logits = &self.elements[first..][..room.len()];
            convert_logits_to_f32(bytemuck::cast_slice(logits), K::TYPE, room);
        }
        if let Some(words) = self.mask {
            replace_masked(room, &words[first / 32..], f32::NEG_INFINITY);
        }
        room
    }

    /// The first token that has the best logit, unless none is possible.
    pub(crate) fn best_token(self) -> Option<usize> {
        let (best, first) = dispatch(MaxLogitOp(self));
        let (first, mut room) = (first?, [0.0; LOGITS_PER_BLOCK]);
        self.load_block(first, &mut room).iter().position(|&logit| logit == best).map(|nth| first + nth)
    }

    /// The units of all tokens, whatever min-p makes of them.
    pub(crate) fn total_fixed_weight(self, rule: SamplingRule) -> WideSum {
        self.fixed_weight_after_min_p(SamplingRule { min_exponent: f32::NEG_INFINITY, ..rule })
    }

    /// Those of the tokens that min-p leaves.
    pub(crate) fn fixed_weight_after_min_p(self, rule: SamplingRule) -> WideSum {
        dispatch(TotalWeightOp { row: self, rule })
    }
}

/// Finds the best logit, or −∞, and where the first block begins that has it.
struct MaxLogitOp<'a, K>(HostLogitRow<'a, K>);

impl<K: Logit> SimdOp for MaxLogitOp<'_, K> {
    type Output = (f32, Option<usize>);

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) -> Self::Output {
        let (mut best, mut its_block, mut room) = (f32::NEG_INFINITY, None, [0.0; LOGITS_PER_BLOCK]);
        for first in (0..self.0.length).step_by(LOGITS_PER_BLOCK) {
            let own = find_max_logit(self.0.load_block(first, &mut room));
            (best, its_block) = if own > best { (own, Some(first)) } else { (best, its_block) };
        }
        (best, its_block)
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
        let (mut high, mut whole, mut room, mut weights) =
            (0u64, 0u64, [0.0; LOGITS_PER_BLOCK], [0.0; LOGITS_PER_BLOCK]);
        for first in (0..self.row.length).step_by(LOGITS_PER_BLOCK) {
            for &weight in compute_weights(self.rule, self.row.load_block(first, &mut room), &mut weights) {
                let units = SamplingRule::weight_to_fixed(weight);
                (high, whole) = (high.wrapping_add(units >> 32), whole.wrapping_add(units));
            }
        }
        // The sum of the low halves has fewer than 64 bits, so what has wrapped around cancels.
        WideSum([high, whole.wrapping_sub(high << 32)])
    }
}

/// The [admitted weights](SamplingRule::weight_after_min_p) of a block. In a loop with integers of 64 bits the
/// floats would get half of each vector.
#[inline(always)]
fn compute_weights<'w>(
    rule: SamplingRule,
    logits: &[f32],
    weights: &'w mut [f32; LOGITS_PER_BLOCK],
) -> &'w [f32] {
    let weights = &mut weights[..logits.len()];
    // The steps of a weight wait for each other, so those of several vectors are interleaved.
    let ((chunks, rest), (of_chunks, of_rest)) = (logits.as_chunks::<64>(), weights.as_chunks_mut::<64>());
    for (weights, logits) in of_chunks.iter_mut().zip(chunks) {
        for at in 0..64 {
            weights[at] = rule.weight_after_min_p(logits[at]);
        }
    }
    for (weight, &logit) in of_rest.iter_mut().zip(rest) {
        *weight = rule.weight_after_min_p(logit);
    }
    weights
}

/// Replaces the logits of a row that do not survive by −∞.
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
        let (Self { logits, rule, cutoff }, mut wide) = (self, [0.0; LOGITS_PER_BLOCK]);
        for (first, chunk) in (0u32..).step_by(LOGITS_PER_BLOCK).zip(logits.chunks_mut(LOGITS_PER_BLOCK)) {
            convert_logits_to_f32(bytemuck::cast_slice(chunk), K::TYPE, &mut wide[..chunk.len()]);
            for (at, (given, &logit)) in chunk.iter_mut().zip(&wide).enumerate() {
                *given =
                    if rule.keeps(logit, first + at as u32, cutoff) { *given } else { K::NEG_INFINITY_LOGIT };
            }
        }
    }
}
