//! The `k`, temperature, min-p and top-p of a row that is searched.
//!
//! One thread copies them to shared memory while the others begin the first pass. So these neither wait for
//! them afterwards, nor each take the many instructions that the forms of a parameter need.

use super::search::is_accountant;
use super::{floats_of, group};
use crate::primitives::region::Region;
use crate::primitives::segment::read;
use cluster_topk_abi::params::{RowParameter, ScalarSource, SearchMemory};
use cluster_topk_abi::sampling::DrawRule;

pub(super) struct Parameters(Region<u32>);

impl Parameters {
    /// Those of this group's row. The `floats` are temperature, min-p and top-p.
    ///
    /// # Safety
    ///
    /// The launch provides [`SearchMemory`], and the arguments describe live device memory. Each thread calls
    /// it once, and a barrier of the block follows.
    #[inline(always)]
    pub(super) unsafe fn fetch(floats: [&RowParameter; 3], k: &ScalarSource, max_k: u32) -> Self {
        let mut region = Region::new(SearchMemory::PARAMETERS, 4);
        if is_accountant() {
            // All loads begin before the first is used.
            let floats = floats_of(floats, group::row());
            let k = DrawRule::top_k(read(k, group::row().into()), max_k);
            let DrawRule { temperature, least_exponent, top_p, .. } = DrawRule::new(floats);
            let all = [temperature.to_bits(), least_exponent.to_bits(), top_p.to_bits(), k];
            let words = region.get_mut();
            (0..).zip(&all).for_each(|(at, &word)| words.store(at, word));
        }
        Self(region)
    }

    /// The rule if the row has this `best` logit, and its `k`.
    #[inline(always)]
    pub(super) fn with(&self, best: f32) -> (DrawRule, i64) {
        let words = self.0.get();
        let [temperature, least_exponent, top_p] = [0, 1, 2].map(|at| f32::from_bits(words.load(at)));
        (DrawRule { best, temperature, least_exponent, top_p }, words.load(3).into())
    }
}
