//! The planner's latest choices. It prices every family of kernels, which takes longer than all else that a call does on the host.

use cluster_topk_abi::plan::{Choice, Demand, NoPlan, Planner};
use cluster_topk_abi::selector::BackendOverride;
use std::cell::RefCell;

/// A call that asks for its workspace first takes two.
const KEPT: usize = 32;

/// All that a choice depends on.
type Question = (Demand, BackendOverride, u64, Planner);
/// An array, since a call allocates nothing.
type Answers = [Option<(Question, Choice)>; KEPT];

thread_local! {
    /// With the place of the oldest.
    static LATEST: RefCell<(Answers, usize)> = const { RefCell::new(([None; KEPT], 0)) };
}

/// [`Planner::choose`].
pub(super) fn choose(
    planner: &Planner,
    demand: &Demand,
    backend: BackendOverride,
    workspace: u64,
) -> Result<Choice, NoPlan> {
    let question = (*demand, backend, workspace, *planner);
    LATEST.with_borrow_mut(|(latest, oldest)| {
        if let Some((_, choice)) = latest.iter().flatten().find(|(asked, _)| *asked == question) {
            return Ok(*choice);
        }
        let choice = planner.choose(demand, backend, workspace)?;
        latest[*oldest] = Some((question, choice));
        *oldest = (*oldest + 1) % KEPT;
        Ok(choice)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_topk_abi::arch::ComputeCapability;
    use cluster_topk_abi::key_order::KeyWidth;

    #[test]
    fn each_question_gets_its_own_answer_again() {
        let planners = [Planner::H200, Planner { capability: ComputeCapability::new(8, 0), ..Planner::H200 }];
        let backends = [BackendOverride::Automatic, BackendOverride::ForceCluster];
        for length in (8..24).flat_map(|bits| [1 << bits; 2]) {
            let demand = Demand::rows(KeyWidth::W32, 2, length, 100);
            for (planner, backend) in planners.iter().flat_map(|one| backends.map(|backend| (one, backend))) {
                for bytes in [0, u64::MAX] {
                    assert_eq!(
                        choose(planner, &demand, backend, bytes),
                        planner.choose(&demand, backend, bytes)
                    );
                }
            }
        }
    }
}
