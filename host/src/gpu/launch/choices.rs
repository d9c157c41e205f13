//! The launch of a call: the table's or the planner's. The latest are kept, since planning takes longer
//! than all else that the library does for a call on the host.

use crate::gpu::tuning::{ResolvedTable, TableAdvice};
use cluster_topk_abi::plan::{AuxiliaryLaunches, Choice, PlanError, Planner, Problem, Variant};
use cluster_topk_abi::selector::BackendOverride;
use std::cell::RefCell;
use std::ops::RangeInclusive;

/// A call whose items go through the workspace takes up to three. To time new shapes, `python/benches` takes
/// 40 in turn, which must be more than are kept.
const CACHE_CAPACITY: usize = 32;

/// What is asked before the planner.
#[derive(Clone, Copy, Default)]
pub(super) struct VariantOverrides<'t> {
    pub(super) pinned_variant: Option<Variant>,
    pub(super) table: Option<&'t ResolvedTable>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gpu) struct LaunchDecision {
    pub(in crate::gpu) choice: Choice,
    /// Whether the selection within a compaction takes this variant, too, and not the planner's.
    pub(super) overrides_inner_selection: bool,
    /// If a table has an entry for the call: what has become of it.
    pub(in crate::gpu) table_advice: Option<TableAdvice>,
}

/// All that a choice depends on, beside the workspace.
#[derive(Clone, Copy, PartialEq, Eq)]
struct PlanQuery {
    problem: Problem,
    backend: BackendOverride,
    planner: Planner,
    pinned_variant: Option<Variant>,
    table_id: Option<u64>,
}

struct CachedDecision {
    query: PlanQuery,
    /// The sizes of the workspace for which it holds.
    workspace_range: RangeInclusive<u64>,
    decision: LaunchDecision,
}

/// An array, since a call allocates nothing.
struct DecisionCache {
    entries: [Option<CachedDecision>; CACHE_CAPACITY],
    oldest_index: usize,
}

thread_local! {
    static DECISION_CACHE: RefCell<DecisionCache> = const { RefCell::new(DecisionCache { entries: [const { None }; CACHE_CAPACITY], oldest_index: 0 }) };
}

/// [`Planner::choose`], unless the preference names a variant that can serve the call.
pub(super) fn choose_cached(
    planner: &Planner,
    preference: VariantOverrides<'_>,
    demand: &Problem,
    backend: BackendOverride,
    workspace: u64,
) -> Result<LaunchDecision, PlanError> {
    let query = PlanQuery {
        problem: *demand,
        backend,
        planner: *planner,
        pinned_variant: preference.pinned_variant,
        table_id: preference.table.map(|table| table.id),
    };
    DECISION_CACHE.with_borrow_mut(|latest| {
        let holds =
            |answer: &&CachedDecision| answer.query == query && answer.workspace_range.contains(&workspace);
        if let Some(answer) = latest.entries.iter().flatten().find(holds) {
            return Ok(answer.decision);
        }
        let decision = query.decide(preference.table, workspace)?;
        // The fastest launches stay so with any workspace that holds them. So a call that has asked for its
        // workspace is not planned again when it comes with that.
        let needed = decision.choice.total_workspace_bytes();
        let is_fastest = decision.choice.preferred_workspace_bytes.is_none() && needed <= workspace;
        let workspace_range = if is_fastest { needed..=u64::MAX } else { workspace..=workspace };
        latest.entries[latest.oldest_index] = Some(CachedDecision { query, workspace_range, decision });
        latest.oldest_index = (latest.oldest_index + 1) % CACHE_CAPACITY;
        Ok(decision)
    })
}

impl PlanQuery {
    fn decide(&self, table: Option<&ResolvedTable>, workspace: u64) -> Result<LaunchDecision, PlanError> {
        if let Some(variant) = self.pinned_variant {
            // No table has had a say.
            return Ok(LaunchDecision { table_advice: None, ..self.try_variant(variant, workspace)? });
        }
        match table.and_then(|table| table.advice(&self.problem, &self.planner, self.backend)) {
            Some(TableAdvice::UseVariant(variant)) => self.try_variant(variant, workspace),
            table_advice => Ok(LaunchDecision {
                choice: self.planner_choice(workspace)?,
                overrides_inner_selection: false,
                table_advice,
            }),
        }
    }

    fn planner_choice(&self, workspace: u64) -> Result<Choice, PlanError> {
        self.planner.choose(&self.problem, self.backend, workspace)
    }

    /// That variant, or the planner's choice and the reason for it.
    fn try_variant(&self, variant: Variant, workspace: u64) -> Result<LaunchDecision, PlanError> {
        let taken = Some(TableAdvice::UseVariant(variant));
        let Some(offer) = self.planner.plan_variant(variant, &self.problem, self.backend) else {
            let table_advice = Some(TableAdvice::Ignored("its launch cannot serve this call"));
            return Ok(LaunchDecision {
                choice: self.planner_choice(workspace)?,
                overrides_inner_selection: false,
                table_advice,
            });
        };
        if offer.total_workspace_bytes() <= workspace {
            let compacts = matches!(offer.problem.auxiliary_launches, AuxiliaryLaunches::Compaction { .. });
            let overrides_inner_selection = compacts && self.planner_choice(u64::MAX)?.variant != variant;
            let choice = Choice { reason: "the least time by measurement", ..offer };
            return Ok(LaunchDecision { choice, overrides_inner_selection, table_advice: taken });
        }
        let planned = self.planner_choice(workspace)?;
        if planned.variant == variant && planned.preferred_workspace_bytes.is_none() {
            // The call needs that workspace in any case.
            return Ok(LaunchDecision {
                choice: planned,
                overrides_inner_selection: false,
                table_advice: taken,
            });
        }
        Ok(LaunchDecision {
            choice: Choice { preferred_workspace_bytes: Some(offer.total_workspace_bytes()), ..planned },
            overrides_inner_selection: false,
            table_advice: Some(TableAdvice::Ignored("its launch needs a larger workspace")),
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
                        choose_cached(planner, VariantOverrides::default(), &demand, backend, bytes)
                            .map(|chosen| chosen.choice),
                        planner.choose(&demand, backend, bytes)
                    );
                }
            }
        }
    }
}
