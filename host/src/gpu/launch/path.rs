//! Whether a planned call takes the fast path, and why not.

use super::planned::Planned;
use crate::gpu::Gpu;
use crate::plan::{KernelPath, Obstacle};
use cluster_topk_abi::params::StartMode;
use cluster_topk_abi::plan::ServingExclusion;
use cluster_topk_abi::selector::BackendOverride;

impl Gpu {
    pub(super) fn path_of(&self, planned: &Planned, backend: BackendOverride) -> KernelPath {
        let Planned { numbers, shape, demand, items, compact, .. } = planned;
        // Transposed keys are plain rows, so their selection has the path. That within any other compaction
        // may be fast, but the call is not.
        let (numbers, shape, demand, launch) = match compact {
            None => (*numbers, shape, demand, Some(&items.choice.launch)),
            Some(layout) if layout.transposes() => (
                layout.selection(numbers, shape, None),
                &items.shape,
                &items.choice.problem,
                Some(&items.choice.launch),
            ),
            Some(_) => (*numbers, shape, demand, None),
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
        let of_device = Obstacle::first([(!sorts_on_general_path, "`k`", "fewer sorted items on this GPU")]);
        let of_size = demand.serving_exclusion().map(in_words);
        let of_rows = numbers.obstacle_to_fast_path(shape);
        let of_engine = self.planner.serving_exclusion(backend).map(in_words);
        of_size.or(of_rows).or(of_engine).or(of_device).map_or(KernelPath::Other, KernelPath::RuledOut)
    }
}

const fn in_words(exclusion: ServingExclusion) -> Obstacle {
    let (argument, needed) = match exclusion {
        ServingExclusion::UnsupportedKeyWidth => ("the type of the keys", "floats of 16 or 32 bits"),
        ServingExclusion::TooManyItems => ("`k`", "at most 4,096 items of a row"),
        ServingExclusion::ForcedBackend => ("the forced backend", "the planner's choice"),
        ServingExclusion::ClusterCaps => ("the cluster caps", "an engine without caps"),
    };
    Obstacle { argument, needed }
}
