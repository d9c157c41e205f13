//! The parameters of each launch of a call.

use super::planned::{Planned, Selection};
use super::steps::{Job, Part};
use super::{map_indices, sort};
use crate::error::Error;
use crate::gpu::Counters;
use crate::gpu::lower::{Lowered, lower};
use cluster_topk_abi::params::{
    CollectParams, GridSortParams, KernelParams, KthParams, LaunchParams, MapIndicesParams, PrefillParams,
    ServingParams, SortParams, SplitRowExchange, TransposeParams, WriteItemsParams,
};
use cluster_topk_abi::plan::{Choice, SelectionLaunch};

/// The parameters of a kernel.
#[allow(clippy::large_enum_variant, reason = "it lives for one launch, and a call allocates nothing")]
pub(super) enum Params {
    Select(KernelParams),
    Serving(ServingParams),
    Prefill(PrefillParams),
    Sort(GridSortParams),
    Collect(CollectParams),
    Transpose(TransposeParams),
    Kth(KthParams),
    Write(WriteItemsParams),
    MapIndices(MapIndicesParams),
}

/// A call whose buffers have addresses, and have been checked.
pub(in crate::gpu) struct LoweredCall<'p> {
    planned: &'p Planned,
    whole: Lowered,
    items: KernelParams,
    places: Option<KernelParams>,
}

impl<'p> LoweredCall<'p> {
    pub(in crate::gpu) fn of(planned: &'p Planned, workspace_bytes: u64) -> Result<Self, Error> {
        let Planned { numbers, shape, items, compact, places, .. } = planned;
        let whole = lower(numbers, shape, workspace_bytes)?;
        let Some(layout) = compact else {
            return Ok(Self { planned, items: whole.params, whole, places: None });
        };
        let items = lower(&layout.selection(numbers, shape, numbers.workspace), &items.shape, 0)?.params;
        let places = match (layout.sorting(numbers, shape, numbers.workspace), places) {
            (Some(sorting), Some(places)) => Some(lower(&sorting, &places.shape, 0)?.params),
            _ => None,
        };
        Ok(Self { planned, whole, items, places })
    }

    /// The address of the workspace.
    pub(super) const fn workspace(&self) -> u64 {
        self.whole.workspace
    }

    fn selection(&self, part: Part) -> Option<(&Selection, KernelParams)> {
        match part {
            Part::Items => Some((&self.planned.items, self.items)),
            Part::Places => self.planned.places.as_ref().zip(self.places),
        }
    }

    /// Those of a job whose part of the workspace starts at `address`. None if the call has no such job.
    pub(super) fn params(&self, job: Job, address: u64) -> Option<Params> {
        let Planned { numbers, shape, compact, .. } = self.planned;
        Some(match job {
            Job::Select(part) => {
                let (Selection { choice, .. }, call) = self.selection(part)?;
                self.select(call, choice, &choice.launch, address)
            }
            Job::SelectShort(part) => {
                let (Selection { choice, .. }, call) = self.selection(part)?;
                self.select(call, choice, choice.short_row_launch.as_ref()?, address)
            }
            Job::Sort(part) => {
                let (Selection { choice, .. }, call) = self.selection(part)?;
                Params::Sort(sort::params(call, &choice.sort?, address))
            }
            Job::SortRest(part) => {
                let (Selection { choice, .. }, call) = self.selection(part)?;
                Params::Sort(sort::params_of_rest(call, &choice.sort?, address)?)
            }
            Job::Compact(job) => job.params(compact.as_ref()?, numbers, shape, &self.whole),
            Job::ShortColumns => Params::Write(self.planned.short_columns?.params(shape, self.whole.params)),
            Job::MapIndices => Params::MapIndices(map_indices::params(shape, self.whole.params)),
        })
    }

    /// Those of a `launch` of the choice: its selecting kernel, or the warps in front of that.
    fn select(
        &self,
        mut call: KernelParams,
        choice: &Choice,
        launch: &SelectionLaunch,
        workspace: u64,
    ) -> Params {
        if let Some(sort) = choice.sort {
            // The selection leaves its items to the sort, at the front of their common workspace.
            let start = self.workspace() + self.planned.compact.map_or(0, |layout| layout.rest_offset);
            call = SortParams::new(call, sort.index_rows, start).selection_params();
        }
        let has_options = choice.problem.has_options;
        if let Some(plan) = launch.serving_plan {
            let handover = self.handover(launch, workspace);
            return Params::Serving(ServingParams::new(call, plan, has_options, handover));
        }
        if let Some(memory) = launch.prefill_memory {
            return Params::Prefill(PrefillParams::new(call, memory, has_options));
        }
        if has_options {
            call = call.with_options();
        }
        call.launch = LaunchParams { workspace, ..launch.params };
        Params::Select(call)
    }

    /// Where the blocks of a divided launch meet: at the engine's counters, or at those in the workspace.
    const fn handover(&self, launch: &SelectionLaunch, workspace: u64) -> SplitRowExchange {
        let slabs = workspace + launch.zeroed_bytes;
        match self.planned.counters {
            Some(counters) => SplitRowExchange { counters, persistent_slabs: Counters::SLABS, slabs },
            None => SplitRowExchange { counters: workspace, persistent_slabs: 0, slabs },
        }
    }
}
