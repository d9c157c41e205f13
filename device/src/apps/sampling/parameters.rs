//! Stages a long row's `k`, temperature, min-p and top-p in shared memory.
//!
//! One thread loads the parameters while the other threads begin the first pass. Those threads then need not
//! wait for global memory later. They also skip the many instructions that handle the different ways of
//! passing a parameter, such as an immediate or an array.

use super::cutoff_search::is_control_thread;
use super::{group, load_float_parameters};
use crate::primitives::region::SharedRegion;
use crate::primitives::segment::read_segment_scalar;
use cluster_topk_abi::params::{CutoffSearchLayout, RowParameter, ScalarSource};
use cluster_topk_abi::sampling::SamplingRule;

/// A row's temperature, min-p (as [`SamplingRule::min_exponent`]), top-p and `k`, stored as four words of
/// shared memory.
pub(super) struct StagedParameters(SharedRegion<u32>);

impl StagedParameters {
    /// Makes the control thread load the parameters of this group's row into shared memory. `floats` are the
    /// temperature, min-p and top-p.
    ///
    /// # Safety
    ///
    /// The launch must provide the shared memory of [`CutoffSearchLayout`], and the arguments must describe
    /// live device memory. Each thread must call this once, and a block barrier must precede any use of the
    /// result.
    #[inline(always)]
    pub(super) unsafe fn fetch(floats: [&RowParameter; 3], k: &ScalarSource, max_k: u32) -> Self {
        let mut region = SharedRegion::new(CutoffSearchLayout::PARAMETERS_OFFSET, 4);
        if is_control_thread() {
            // Issue all loads before using any of them, so that their latencies overlap.
            let floats = load_float_parameters(floats, group::row());
            let k = SamplingRule::effective_top_k(read_segment_scalar(k, group::row().into()), max_k);
            let SamplingRule { temperature, min_exponent, top_p, .. } = SamplingRule::new(floats);
            let values = [temperature.to_bits(), min_exponent.to_bits(), top_p.to_bits(), k];
            let words = region.get_mut();
            (0..).zip(&values).for_each(|(i, &word)| words.store(i, word));
        }
        Self(region)
    }

    /// Returns the row's sampling rule, completed with `best_logit`, and the row's
    /// [effective `k`](SamplingRule::effective_top_k).
    #[inline(always)]
    pub(super) fn rule_and_k(&self, best_logit: f32) -> (SamplingRule, i64) {
        let words = self.0.get();
        let [temperature, min_exponent, top_p] = [0, 1, 2].map(|i| f32::from_bits(words.load(i)));
        (SamplingRule { best_logit, temperature, min_exponent, top_p }, words.load(3).into())
    }
}
