//! The `k`, temperature, min-p and top-p of a row that is searched.
//!
//! One thread copies them to shared memory while the others begin the first pass. So these neither wait for
//! them afterwards, nor each take the many instructions that the forms of a parameter need.

use super::cutoff_search::is_control_thread;
use super::{group, load_float_parameters};
use crate::primitives::region::SharedRegion;
use crate::primitives::segment::read_segment_scalar;
use cluster_topk_abi::params::{CutoffSearchLayout, RowParameter, ScalarSource};
use cluster_topk_abi::sampling::SamplingRule;

pub(super) struct StagedParameters(SharedRegion<u32>);

impl StagedParameters {
    /// Those of this group's row. The `floats` are temperature, min-p and top-p.
    ///
    /// # Safety
    ///
    /// The launch provides [`CutoffSearchLayout`], and the arguments describe live device memory. Each thread calls
    /// it once, and a barrier of the block follows.
    #[inline(always)]
    pub(super) unsafe fn fetch(floats: [&RowParameter; 3], k: &ScalarSource, max_k: u32) -> Self {
        let mut region = SharedRegion::new(CutoffSearchLayout::PARAMETERS_OFFSET, 4);
        if is_control_thread() {
            // All loads begin before the first is used.
            let floats = load_float_parameters(floats, group::row());
            let k = SamplingRule::effective_top_k(read_segment_scalar(k, group::row().into()), max_k);
            let SamplingRule { temperature, min_exponent, top_p, .. } = SamplingRule::new(floats);
            let all = [temperature.to_bits(), min_exponent.to_bits(), top_p.to_bits(), k];
            let words = region.get_mut();
            (0..).zip(&all).for_each(|(at, &word)| words.store(at, word));
        }
        Self(region)
    }

    /// The rule if the row has this `best` logit, and its `k`.
    #[inline(always)]
    pub(super) fn rule_and_k(&self, best_logit: f32) -> (SamplingRule, i64) {
        let words = self.0.get();
        let [temperature, min_exponent, top_p] = [0, 1, 2].map(|at| f32::from_bits(words.load(at)));
        (SamplingRule { best_logit, temperature, min_exponent, top_p }, words.load(3).into())
    }
}
