//! Plans the key sample of a streamed row: how sparse the sample may be, and how many candidates pass its
//! bound.
//!
//! A sample takes one in every *step* keys, and the sampled key of a chosen *rank* becomes the bound. A
//! larger step makes the sample cheaper but its bound looser, so that the block needs more slots for
//! candidates.

use super::layout::{ServingLayoutPlanner, SlotAllocation};
use crate::params::KeySamplePlan;
use crate::plan::planner::ServingMode;

const MIN_SAMPLE_STEP: u32 = 8;
const MAX_SAMPLE_STEP: u32 = 4096;
/// The number of keys that a thread loads in one round of sampling.
const SAMPLED_KEYS_PER_ROUND: u32 = 4;
/// The number of sampling rounds whose loads are in flight together.
const ROUNDS_IN_FLIGHT: u32 = 4;

/// The key samples of a launch.
pub(super) struct SamplePlans {
    /// The sample for a row that one block streams alone.
    pub(super) single_block: KeySamplePlan,
    /// The sample for a row that several blocks stream together.
    pub(super) multi_block: KeySamplePlan,
}

impl ServingLayoutPlanner<'_> {
    /// Returns the sparsest worthwhile samples whose candidates fit in `slots`. If even the densest sample
    /// has too many candidates, it is used anyway.
    pub(super) fn sparsest_samples(&self, slots: &SlotAllocation) -> SamplePlans {
        let k = self.problem.max_items();
        let (mut single_block, mut multi_block) = (None, None);
        let mut step = self.max_useful_step();
        loop {
            let safe_sample = KeySamplePlan { step, rank: safe_rank(k, step) };
            // This test mode omits the safety margin, so fewer than k keys pass the bound about half of the
            // time.
            let rank =
                if self.mode == ServingMode::UnreliableSample { k / step + 1 } else { safe_sample.rank };
            let candidates = self.candidates_for_sample(safe_sample);
            let is_densest = step <= MIN_SAMPLE_STEP;
            if is_densest || candidates <= slots.candidate_capacity() {
                single_block.get_or_insert(KeySamplePlan { step, rank });
            }
            if is_densest || self.fits_in_several_blocks(candidates, slots) {
                multi_block.get_or_insert(KeySamplePlan { step, rank });
            }
            if let (Some(single_block), Some(multi_block)) = (single_block, multi_block) {
                return SamplePlans { single_block, multi_block };
            }
            // Try a slightly denser sample.
            step -= step / 8;
        }
    }

    /// Returns the step at which the search for a sample starts. A sparser sample would not be worthwhile.
    fn max_useful_step(&self) -> u32 {
        // In one *round*, each thread loads `SAMPLED_KEYS_PER_ROUND` keys. A partial round takes as long as a
        // full one, so the sample should fill at least one round. It should fill at most `ROUNDS_IN_FLIGHT`
        // rounds, which together take little more time than one.
        let one_round_step = self.problem.typical_len().div_ceil(SAMPLED_KEYS_PER_ROUND * self.threads);
        let all_in_flight_step = one_round_step / ROUNDS_IN_FLIGHT;
        // The last block of a split row processes all candidates alone, so a tighter bound pays off there.
        let preferred_step = if self.is_divided && self.problem.max_items() > 1024 { 64 } else { 128 };
        one_round_step.min(preferred_step).max(all_in_flight_step).clamp(MIN_SAMPLE_STEP, MAX_SAMPLE_STEP)
    }

    /// Returns whether the `candidates` of a row fit in `slots` if several blocks stream the row.
    fn fits_in_several_blocks(&self, candidates: u32, slots: &SlotAllocation) -> bool {
        // A launch without clusters shares a row only by splitting it, which takes at least two blocks.
        let per_block = self.candidates_per_block(candidates, self.cluster_width.max(2));
        // The last block of a split row takes the candidates of all blocks. By then its rings are free, so it
        // can use all slots.
        per_block <= slots.candidate_capacity() && (!self.is_divided || candidates <= slots.slot_capacity)
    }

    /// Returns the number of slots that all blocks of a row need together, for the candidates of a sample
    /// with this `step`.
    pub(super) fn candidates_for_step(&self, step: u32) -> u32 {
        self.candidates_for_sample(KeySamplePlan { step, rank: safe_rank(self.problem.max_items(), step) })
    }

    /// Returns the number of keys of a row that are expected to pass the sample's bound, plus a safety
    /// margin.
    fn candidates_for_sample(&self, KeySamplePlan { step, rank }: KeySamplePlan) -> u32 {
        // Two things loosen the bound. The kernel's search may stop a few ranks after the planned one. And a
        // thread keeps only the best of the keys that it loads into the same register in successive rounds,
        // which hides some good keys from the search.
        let hidden_keys = rank * rank / (6 * self.threads);
        let expected = (rank + KeySamplePlan::rank_slack(rank) + hidden_keys) * step;
        // The margin covers either four standard deviations, or one chunk (what a warp reads at a time) of
        // keys that equal the bound.
        let random_margin = (4 * rank.isqrt() + 6) * step;
        let tie_margin = self.keys_per_chunk() + step;
        (expected + random_margin.max(tie_margin)).min(self.problem.max_len())
    }

    /// Returns the number of slots that each of `blocks` blocks needs if their row has `total` candidates. It
    /// includes a margin of a third plus one chunk, because the candidates are not spread evenly.
    pub(super) fn candidates_per_block(&self, total: u32, blocks: u32) -> u32 {
        if blocks == 1 { total } else { total * 4 / 3 / blocks + self.keys_per_chunk() }
    }
}

/// Returns the rank of the sampled key that serves as the bound for the `k` best keys. The number of best
/// keys in the sample has a Poisson distribution with a mean of `k / step`. The rank exceeds that mean by
/// four standard deviations, plus 4.
fn safe_rank(k: u32, step: u32) -> u32 {
    // The standard deviation is √(k / step), which equals √(k × step) / step.
    (k + 4 * (k * step).isqrt()) / step + 4
}
