//! The types that logits may have.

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

/// Converts the bytes of logits of a type, as many as `to` has room for.
#[inline(always)]
pub(crate) fn convert_logits_to_f32(logits: &[u8], of: KeyType, to: &mut [f32]) {
    match of {
        KeyType::F16 => bytemuck::cast_slice::<_, f16>(logits).convert_to_f32_slice(to),
        // That of `half` is not compiled for the caller's vector unit.
        KeyType::BF16 => {
            for (to, &bits) in to.iter_mut().zip(bytemuck::cast_slice::<_, u16>(logits)) {
                *to = logit_from_bits(bits.into(), 2, true);
            }
        }
        _ => to.copy_from_slice(bytemuck::cast_slice(logits)),
    }
}

/// The largest logit that is no NaN, or −∞. Of the two zeros it may be either.
#[inline(always)]
pub(crate) fn find_max_logit(logits: &[f32]) -> f32 {
    let larger = |best: f32, &logit: &f32| if logit > best { logit } else { best };
    // The compiler would not reorder one chain of comparisons, so each lane of a vector has its own.
    let mut lanes = [f32::NEG_INFINITY; 16];
    let (chunks, rest) = logits.as_chunks::<16>();
    for chunk in chunks {
        lanes.iter_mut().zip(chunk).for_each(|(best, logit)| *best = larger(*best, logit));
    }
    for half in [8, 4, 2, 1] {
        (0..half).for_each(|lane| lanes[lane] = larger(lanes[lane], &lanes[lane + half]));
    }
    rest.iter().fold(lanes[0], larger)
}
