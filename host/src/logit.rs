//! The supported logit types, and helpers that process logits on the CPU.

use crate::key::{Key, KeyType};
use cluster_topk_abi::logits::logit_from_bits;
use half::slice::HalfFloatSliceExt;
use half::{bf16, f16};

/// A supported logit type: `f32`, `f16` or `bf16`. All arithmetic on logits is done in `f32`.
#[diagnostic::on_unimplemented(
    message = "logits cannot be of type `{Self}`",
    label = "not a type of logits",
    note = "logits are f32, half::f16 or half::bf16; a literal such as `0.5` is an f64 unless it is written `0.5f32`"
)]
pub trait Logit: Key + Into<f32> {
    #[doc(hidden)]
    const NEG_INFINITY_LOGIT: Self;
}

impl Logit for f32 {
    const NEG_INFINITY_LOGIT: Self = Self::NEG_INFINITY;
}
impl Logit for f16 {
    const NEG_INFINITY_LOGIT: Self = Self::NEG_INFINITY;
}
impl Logit for bf16 {
    const NEG_INFINITY_LOGIT: Self = Self::NEG_INFINITY;
}

/// Converts logits of type `logit_type`, given as `bytes`, to `f32`. The type must be that of a [`Logit`],
/// and `out` must have one element per logit.
#[inline(always)]
pub(crate) fn convert_logits_to_f32(bytes: &[u8], logit_type: KeyType, out: &mut [f32]) {
    match logit_type {
        KeyType::F16 => bytemuck::cast_slice::<_, f16>(bytes).convert_to_f32_slice(out),
        // Unlike the `half` crate's conversion of a slice, this loop is inlined, and so is compiled with the
        // caller's SIMD features.
        KeyType::BF16 => {
            let (bytes_per_logit, is_bf16) = (2, true);
            for (logit, &bits) in out.iter_mut().zip(bytemuck::cast_slice::<_, u16>(bytes)) {
                *logit = logit_from_bits(bits.into(), bytes_per_logit, is_bf16);
            }
        }
        _ => out.copy_from_slice(bytemuck::cast_slice(bytes)),
    }
}

/// Returns the largest logit, ignoring NaNs. Returns −∞ if `logits` is empty or holds only NaNs. If both −0.0
/// and +0.0 are the largest, either may be returned.
#[inline(always)]
pub(crate) fn find_max_logit(logits: &[f32]) -> f32 {
    let larger = |best: f32, &logit: &f32| if logit > best { logit } else { best };
    // The compiler would not vectorise a single chain of float comparisons, so keep one maximum per SIMD
    // lane.
    let mut lane_maxima = [f32::NEG_INFINITY; 16];
    let (chunks, remainder) = logits.as_chunks::<16>();
    for chunk in chunks {
        lane_maxima.iter_mut().zip(chunk).for_each(|(best, logit)| *best = larger(*best, logit));
    }
    // Fold the upper half of the lanes onto the lower half, until lane 0 holds the maximum of all 16.
    for distance in [8, 4, 2, 1] {
        (0..distance)
            .for_each(|lane| lane_maxima[lane] = larger(lane_maxima[lane], &lane_maxima[lane + distance]));
    }
    remainder.iter().fold(lane_maxima[0], larger)
}
