//! Reports whether a planned call takes the serving kernel's fast path or the prefill kernel, and if not, why
//! not.

use super::planned::PlannedCall;
use crate::gpu::Gpu;
use crate::plan::{KernelPath, Obstacle};
use cluster_topk_abi::params::StartMode;
use cluster_topk_abi::plan::ServingExclusion;
use cluster_topk_abi::selector::BackendOverride;

impl Gpu {
    /// Returns whether the call takes the serving kernel's fast path or the prefill kernel. If it takes
    /// neither, the result names the first [`Obstacle`] to the fast path, if there is one.
    pub(super) fn kernel_path(&self, planned: &PlannedCall, backend: BackendOverride) -> KernelPath {
        let PlannedCall { call, shape, problem, selection, compaction, .. } = planned;
        // If the keys are transposed, report the path of the inner selection, which runs on ordinary rows.
        // Any other compaction does not count as the fast path, even if its inner selection takes that path.
        let (call, shape, problem, launch) = match compaction {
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
            // Report what rules out the prefill kernel only if the planner would otherwise choose it.
            let prefill_would_win = self.planner.would_choose_prefill(problem);
            let no_prefill = call.obstacle_to_prefill(shape).filter(|_| prefill_would_win);
            return KernelPath::Serving { no_prefill };
        }
        // If the serving kernel runs, it takes its general path here. For a sorted call without another
        // obstacle, the reason is that the keys of the sorted items do not fit in shared memory.
        let sorts_on_general_path =
            problem.is_sorted && launch.is_some_and(|launch| launch.serving_plan.is_some());
        let device_obstacle =
            Obstacle::first_unmet([(!sorts_on_general_path, "`k`", "fewer sorted items on this GPU")]);
        let size_obstacle = problem.serving_exclusion().map(exclusion_to_obstacle);
        let argument_obstacle = call.obstacle_to_fast_path(shape);
        let engine_obstacle = self.planner.serving_exclusion(backend).map(exclusion_to_obstacle);
        size_obstacle
            .or(argument_obstacle)
            .or(engine_obstacle)
            .or(device_obstacle)
            .map_or(KernelPath::Other, KernelPath::RuledOut)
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
