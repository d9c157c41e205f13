//! The launch of a call: the table's or the planner's. The latest are kept, since planning takes longer
//! than all else that the library does for a call on the host.

use crate::gpu::tuning::{Advice, Tuned};
use cluster_topk_abi::plan::{AuxiliaryLaunches, Choice, PlanError, Planner, Problem, Variant};
use cluster_topk_abi::selector::BackendOverride;
use std::cell::RefCell;
use std::ops::RangeInclusive;

/// A call whose items go through the workspace takes up to three. To time new shapes, `python/benches` takes
/// 40 in turn, which must be more than are kept.
const KEPT: usize = 32;

/// What is asked before the planner.
#[derive(Clone, Copy, Default)]
pub(super) struct Preference<'t> {
    pub(super) pinned: Option<Variant>,
    pub(super) table: Option<&'t Tuned>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gpu) struct Chosen {
    pub(in crate::gpu) choice: Choice,
    /// Whether the selection within a compaction takes this variant, too, and not the planner's.
    pub(super) overrules: bool,
    /// If a table has an entry for the call: what has become of it.
    pub(in crate::gpu) entry: Option<Advice>,
}

/// All that a choice depends on, beside the workspace.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Question {
    demand: Problem,
    backend: BackendOverride,
    planner: Planner,
    pinned: Option<Variant>,
    table_id: Option<u64>,
}

struct Answer {
    question: Question,
    /// The sizes of the workspace for which it holds.
    workspace: RangeInclusive<u64>,
    chosen: Chosen,
}

/// An array, since a call allocates nothing.
struct Latest {
    answers: [Option<Answer>; KEPT],
    oldest: usize,
}

thread_local! {
    static LATEST: RefCell<Latest> = const { RefCell::new(Latest { answers: [const { None }; KEPT], oldest: 0 }) };
}

/// [`Planner::choose`], unless the preference names a variant that can serve the call.
pub(super) fn choose(
    planner: &Planner,
    preference: Preference<'_>,
    demand: &Problem,
    backend: BackendOverride,
    workspace: u64,
) -> Result<Chosen, PlanError> {
    let question = Question {
        demand: *demand,
        backend,
        planner: *planner,
        pinned: preference.pinned,
        table_id: preference.table.map(|table| table.id),
    };
    LATEST.with_borrow_mut(|latest| {
        let holds = |answer: &&Answer| answer.question == question && answer.workspace.contains(&workspace);
        if let Some(answer) = latest.answers.iter().flatten().find(holds) {
            return Ok(answer.chosen);
        }
        let chosen = question.answer(preference.table, workspace)?;
        // The fastest launches stay so with any workspace that holds them. So a call that has asked for its
        // workspace is not planned again when it comes with that.
        let needed = chosen.choice.total_workspace_bytes();
        let is_fastest = chosen.choice.preferred_workspace_bytes.is_none() && needed <= workspace;
        let workspace = if is_fastest { needed..=u64::MAX } else { workspace..=workspace };
        latest.answers[latest.oldest] = Some(Answer { question, workspace, chosen });
        latest.oldest = (latest.oldest + 1) % KEPT;
        Ok(chosen)
    })
}

impl Question {
    fn answer(&self, table: Option<&Tuned>, workspace: u64) -> Result<Chosen, PlanError> {
        if let Some(variant) = self.pinned {
            // No table has had a say.
            return Ok(Chosen { entry: None, ..self.with_variant(variant, workspace)? });
        }
        match table.and_then(|table| table.advice(&self.demand, &self.planner, self.backend)) {
            Some(Advice::Take(variant)) => self.with_variant(variant, workspace),
            entry => Ok(Chosen { choice: self.planned(workspace)?, overrules: false, entry }),
        }
    }

    fn planned(&self, workspace: u64) -> Result<Choice, PlanError> {
        self.planner.choose(&self.demand, self.backend, workspace)
    }

    /// That variant, or the planner's choice and the reason for it.
    fn with_variant(&self, variant: Variant, workspace: u64) -> Result<Chosen, PlanError> {
        let taken = Some(Advice::Take(variant));
        let Some(offer) = self.planner.plan_variant(variant, &self.demand, self.backend) else {
            let entry = Some(Advice::PassedOver("its launch cannot serve this call"));
            return Ok(Chosen { choice: self.planned(workspace)?, overrules: false, entry });
        };
        if offer.total_workspace_bytes() <= workspace {
            let compacts = matches!(offer.problem.auxiliary_launches, AuxiliaryLaunches::Compaction { .. });
            let overrules = compacts && self.planned(u64::MAX)?.variant != variant;
            let choice = Choice { reason: "the least time by measurement", ..offer };
            return Ok(Chosen { choice, overrules, entry: taken });
        }
        let planned = self.planned(workspace)?;
        if planned.variant == variant && planned.preferred_workspace_bytes.is_none() {
            // The call needs that workspace in any case.
            return Ok(Chosen { choice: planned, overrules: false, entry: taken });
        }
        Ok(Chosen {
            choice: Choice { preferred_workspace_bytes: Some(offer.total_workspace_bytes()), ..planned },
            overrules: false,
            entry: Some(Advice::PassedOver("its launch needs a larger workspace")),
        })
    }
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
            let demand = Problem::for_plain_rows(KeyWidth::W32, 2, length, 100);
            for (planner, backend) in planners.iter().flat_map(|one| backends.map(|backend| (one, backend))) {
                let wanted = planner
                    .choose(&demand, backend, u64::MAX)
                    .map_or(0, |choice| choice.total_workspace_bytes());
                for bytes in [0, u64::MAX, wanted, wanted.saturating_sub(1), wanted + 1, 0] {
                    assert_eq!(
                        choose(planner, Preference::default(), &demand, backend, bytes)
                            .map(|chosen| chosen.choice),
                        planner.choose(&demand, backend, bytes)
                    );
                }
            }
        }
    }
}
