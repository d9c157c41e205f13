//! The sample of a streamed row: how sparse it may be, and how many candidates it leaves.

use super::layout::ServingLayoutPlanner;
use crate::params::KeySamplePlan;
use crate::plan::planner::ServingMode;

/// The step of the densest sample that is taken.
const MIN_SAMPLE_STEP: u32 = 8;

impl ServingLayoutPlanner<'_> {
    /// For each test, the sparsest sample that is worth taking and whose candidates `fit`, or else the
    /// densest of all.
    pub(super) fn sparsest_samples(&self, fit: impl Fn(u32) -> [bool; 2]) -> [KeySamplePlan; 2] {
        // A round of a sample takes no longer than a part of one, and four rounds are in flight together.
        let for_one_round = self.problem.typical_len().div_ceil(4 * self.threads);
        let for_four_rounds = for_one_round / 4;
        // The last block of a split row takes all candidates alone, so it pays to have fewer of them.
        let usual_step = if self.is_divided && self.problem.max_items() > 1024 { 64 } else { 128 };
        let mut step = for_one_round.min(usual_step).max(for_four_rounds).clamp(MIN_SAMPLE_STEP, 4096);
        let k = self.problem.max_items();
        let mut found = [None; 2];
        loop {
            let safe = KeySamplePlan { step, rank: safe_rank(k, step) };
            // Without a margin the bound leaves too few keys about every other time.
            let rank = if self.mode == ServingMode::UnreliableSample { k / step + 1 } else { safe.rank };
            for (sample, fits) in found.iter_mut().zip(fit(self.candidates_for_sample(safe))) {
                if fits || step <= MIN_SAMPLE_STEP {
                    sample.get_or_insert(KeySamplePlan { step, rank });
                }
            }
            if let [Some(first), Some(second)] = found {
                return [first, second];
            }
            step -= step / 8;
        }
    }

    /// The slots that all blocks of a row need together for the candidates of a sample with this step.
    pub(super) fn candidates_for_step(&self, step: u32) -> u32 {
        self.candidates_for_sample(KeySamplePlan { step, rank: safe_rank(self.problem.max_items(), step) })
    }

    fn candidates_for_sample(&self, KeySamplePlan { step, rank }: KeySamplePlan) -> u32 {
        // The search for the bound has some slack, and sampled keys share columns.
        let lost_in_columns = rank * rank / (6 * self.threads);
        let expected = (rank + KeySamplePlan::rank_slack(rank) + lost_in_columns) * step;
        let four_deviations = (4 * rank.isqrt() + 6) * step;
        let turn_of_ties = self.keys_per_round() + step;
        let to_spare = four_deviations.max(turn_of_ties);
        (expected + to_spare).min(self.problem.max_len())
    }

    /// The slots that one of `members` blocks needs for `all` candidates of a row. Their shares differ.
    pub(super) fn candidates_per_member(&self, all: u32, members: u32) -> u32 {
        if members == 1 { all } else { all * 4 / 3 / members + self.keys_per_round() }
    }
}

/// The rank of the sampled key that bounds the `k` best. Their count in a sample is Poisson's, and the rank
/// has four standard deviations to spare.
fn safe_rank(k: u32, step: u32) -> u32 {
    (k + 4 * (k * step).isqrt()) / step + 4
}
