//! Whether a planned call takes the fast path, and why not.

use super::planned::PlannedCall;
use crate::gpu::Gpu;
use crate::plan::{KernelPath, Obstacle};
use cluster_topk_abi::params::StartMode;
use cluster_topk_abi::plan::ServingExclusion;
use cluster_topk_abi::selector::BackendOverride;

impl Gpu {
    pub(super) fn kernel_path(&self, planned: &PlannedCall, backend: BackendOverride) -> KernelPath {
        let PlannedCall { call, shape, problem, selection, compaction, .. } = planned;
        // Transposed keys are plain rows, so their selection has the path. That within any other compaction
        // may be fast, but the call is not.
        let (numbers, shape, demand, launch) = match compaction {
            None => (*call, shape, problem, Some(&selection.choice.launch)),
            Some(layout) if layout.transposes() => (
                layout.selection_call(call, shape, None),
                &selection.shape,
                &selection.choice.problem,
                Some(&selection.choice.launch),
            ),
            Some(_) => (*call, shape, problem, None),
        };
        if launch.is_some_and(|launch| launch.prefill_memory.is_some()) {
            return KernelPath::Prefill;
        }
        if launch
            .and_then(|launch| launch.serving_plan)
            .is_some_and(|plan| plan.start_mode != StartMode::GeneralPath)
        {
            let is_for_prefill = self.planner.would_choose_prefill(demand);
            let no_prefill = numbers.obstacle_to_prefill(shape).filter(|_| is_for_prefill);
            return KernelPath::Serving { no_prefill };
        }
        // The serving kernel takes the general path if a block has no room for the keys of its sorted items.
        let sorts_on_general_path =
            demand.is_sorted && launch.is_some_and(|launch| launch.serving_plan.is_some());
        let of_device =
            Obstacle::first_unmet([(!sorts_on_general_path, "`k`", "fewer sorted items on this GPU")]);
        let of_size = demand.serving_exclusion().map(exclusion_to_obstacle);
        let of_rows = numbers.obstacle_to_fast_path(shape);
        let of_engine = self.planner.serving_exclusion(backend).map(exclusion_to_obstacle);
        of_size.or(of_rows).or(of_engine).or(of_device).map_or(KernelPath::Other, KernelPath::RuledOut)
    }
}

const fn exclusion_to_obstacle(exclusion: ServingExclusion) -> Obstacle {
    let (argument, needed) = match exclusion {
        ServingExclusion::UnsupportedKeyWidth => ("the type of the keys", "floats of 16 or 32 bits"),
        ServingExclusion::TooManyItems => ("`k`", "at most 4,096 items of a row"),
        ServingExclusion::ForcedBackend => ("the forced backend", "the planner's choice"),
        ServingExclusion::ClusterCaps => ("the cluster caps", "an engine without caps"),
    };
    Obstacle { argument, needed }
}
