//! Decides which *variant* runs a call, that is, which kernel with which launch configuration.
//!
//! There are three sources, in order of precedence: a variant that is *pinned* to the engine by a test, a
//! benchmark or the tuner; the tuning table's entry; and the planner's choice. Recent decisions are cached
//! per thread, because planning takes longer than all other host work of a call.

use crate::gpu::tuning::{ResolvedTable, TableAdvice};
use cluster_topk_abi::plan::{AuxiliaryLaunches, Choice, PlanError, Planner, Problem, Variant};
use cluster_topk_abi::selector::BackendOverride;
use std::cell::RefCell;
use std::ops::RangeInclusive;

/// The number of cached decisions. Planning a compaction takes up to three: one for the whole call, and one
/// for each inner call.
///
/// `python/benches/gpu_overhead.py` times uncached calls by cycling through 40 shapes, so the capacity must
/// stay below 40.
const CACHE_CAPACITY: usize = 32;

/// The sources of a variant that take precedence over the planner. A pinned variant also overrides the table.
#[derive(Clone, Copy, Default)]
pub(super) struct VariantOverrides<'t> {
    pub(super) pinned_variant: Option<Variant>,
    pub(super) table: Option<&'t ResolvedTable>,
}

/// The launches that were chosen for a problem, and how the choice was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gpu) struct LaunchDecision {
    pub(in crate::gpu) choice: Choice,
    /// Whether the inner selection of a compaction must use the variant in `choice`, instead of being planned
    /// on its own. This is true if `choice` has a compaction, and its variant is a pinned or tuned one that
    /// differs from the planner's choice.
    pub(super) overrides_inner_selection: bool,
    /// Whether the tuning table's entry was used or ignored. It is `None` if there is no entry for the call,
    /// or if the table was not consulted, as with a pinned variant or a forced backend.
    pub(in crate::gpu) table_advice: Option<TableAdvice>,
}

/// The cache key: everything that a decision depends on, except for the size of the workspace.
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
    /// The workspace sizes, in bytes, for which the decision is valid.
    workspace_range: RangeInclusive<u64>,
    decision: LaunchDecision,
}

/// A ring buffer of recent decisions. It has a fixed size, because a call must not allocate.
struct DecisionCache {
    entries: [Option<CachedDecision>; CACHE_CAPACITY],
    /// The index of the entry that the next decision replaces.
    oldest_index: usize,
}

thread_local! {
    static DECISION_CACHE: RefCell<DecisionCache> = const { RefCell::new(DecisionCache { entries: [const { None }; CACHE_CAPACITY], oldest_index: 0 }) };
}

/// Returns the variant from `overrides` if it supports the problem and fits the workspace. Otherwise returns
/// the result of [`Planner::choose`].
pub(super) fn choose_cached(
    planner: &Planner,
    overrides: VariantOverrides<'_>,
    problem: &Problem,
    backend: BackendOverride,
    workspace_bytes: u64,
) -> Result<LaunchDecision, PlanError> {
    let query = PlanQuery {
        problem: *problem,
        backend,
        planner: *planner,
        pinned_variant: overrides.pinned_variant,
        table_id: overrides.table.map(|table| table.id),
    };
    DECISION_CACHE.with_borrow_mut(|cache| {
        let is_match = |entry: &&CachedDecision| {
            entry.query == query && entry.workspace_range.contains(&workspace_bytes)
        };
        if let Some(entry) = cache.entries.iter().flatten().find(is_match) {
            return Ok(entry.decision);
        }
        let decision = query.decide(overrides.table, workspace_bytes)?;
        // The fastest launches remain the best choice for any workspace that is large enough. A call that
        // first asks for its workspace size, and then runs with that size, is therefore planned only once.
        let needed = decision.choice.total_workspace_bytes();
        let is_fastest = decision.choice.preferred_workspace_bytes.is_none() && needed <= workspace_bytes;
        let workspace_range = if is_fastest { needed..=u64::MAX } else { workspace_bytes..=workspace_bytes };
        cache.entries[cache.oldest_index] = Some(CachedDecision { query, workspace_range, decision });
        cache.oldest_index = (cache.oldest_index + 1) % CACHE_CAPACITY;
        Ok(decision)
    })
}

impl PlanQuery {
    fn decide(
        &self,
        table: Option<&ResolvedTable>,
        workspace_bytes: u64,
    ) -> Result<LaunchDecision, PlanError> {
        if let Some(variant) = self.pinned_variant {
            // `try_variant` reports its outcome as a table's advice, but no table was consulted.
            return Ok(LaunchDecision { table_advice: None, ..self.try_variant(variant, workspace_bytes)? });
        }
        match table.and_then(|table| table.advice(&self.problem, &self.planner, self.backend)) {
            Some(TableAdvice::UseVariant(variant)) => self.try_variant(variant, workspace_bytes),
            table_advice => Ok(LaunchDecision {
                choice: self.planner_choice(workspace_bytes)?,
                overrides_inner_selection: false,
                table_advice,
            }),
        }
    }

    fn planner_choice(&self, workspace_bytes: u64) -> Result<Choice, PlanError> {
        self.planner.choose(&self.problem, self.backend, workspace_bytes)
    }

    /// Chooses `variant` if it supports the problem and fits the workspace. Otherwise falls back to the
    /// planner's choice, and records the reason in `table_advice`.
    fn try_variant(&self, variant: Variant, workspace_bytes: u64) -> Result<LaunchDecision, PlanError> {
        let advice_if_used = Some(TableAdvice::UseVariant(variant));
        let Some(requested) = self.planner.plan_variant(variant, &self.problem, self.backend) else {
            let table_advice = Some(TableAdvice::Ignored("its launch cannot serve this call"));
            return Ok(LaunchDecision {
                choice: self.planner_choice(workspace_bytes)?,
                overrides_inner_selection: false,
                table_advice,
            });
        };
        if requested.total_workspace_bytes() <= workspace_bytes {
            let compacts =
                matches!(requested.problem.auxiliary_launches, AuxiliaryLaunches::Compaction { .. });
            let overrides_inner_selection = compacts && self.planner_choice(u64::MAX)?.variant != variant;
            let choice = Choice { reason: "the least time by measurement", ..requested };
            return Ok(LaunchDecision { choice, overrides_inner_selection, table_advice: advice_if_used });
        }
        let fallback = self.planner_choice(workspace_bytes)?;
        if fallback.variant == variant && fallback.preferred_workspace_bytes.is_none() {
            // No variant fits the workspace, so the planner has returned its fastest one, which is the
            // requested variant too. The request therefore does not count as ignored.
            return Ok(LaunchDecision {
                choice: fallback,
                overrides_inner_selection: false,
                table_advice: advice_if_used,
            });
        }
        Ok(LaunchDecision {
            choice: Choice { preferred_workspace_bytes: Some(requested.total_workspace_bytes()), ..fallback },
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
    fn cached_choices_match_the_planner() {
        let planners = [Planner::H200, Planner { capability: ComputeCapability::new(8, 0), ..Planner::H200 }];
        let backends = [BackendOverride::Automatic, BackendOverride::ForceCluster];
        // Each length occurs twice in a row, so that the second round hits the cache.
        for length in (8..24).flat_map(|bits| [1 << bits; 2]) {
            let problem = Problem::for_plain_rows(KeyWidth::W32, 2, length, 100);
            for (planner, backend) in
                planners.iter().flat_map(|planner| backends.map(|backend| (planner, backend)))
            {
                let needed = planner
                    .choose(&problem, backend, u64::MAX)
                    .map_or(0, |choice| choice.total_workspace_bytes());
                for bytes in [0, u64::MAX, needed, needed.saturating_sub(1), needed + 1, 0] {
                    assert_eq!(
                        choose_cached(planner, VariantOverrides::default(), &problem, backend, bytes)
                            .map(|decision| decision.choice),
                        planner.choose(&problem, backend, bytes)
                    );
                }
            }
        }
    }
}
