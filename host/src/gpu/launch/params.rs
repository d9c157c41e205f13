//! The parameters of each launch of a call.

use super::planned::{PlannedCall, PlannedSelection};
use super::steps::{LaunchKind, SelectionRole};
use super::{map_indices, sort};
use crate::error::Error;
use crate::gpu::Counters;
use crate::gpu::lower::{LoweredParams, lower};
use cluster_topk_abi::params::{
    CollectParams, GridSortParams, KernelParams, KthParams, LaunchParams, MapIndicesParams, PrefillParams,
    ServingParams, SortParams, SplitRowExchange, TransposeParams, WriteItemsParams,
};
use cluster_topk_abi::plan::{Choice, SelectionLaunch};

/// The parameters of a kernel.
#[allow(clippy::large_enum_variant, reason = "it lives for one launch, and a call allocates nothing")]
pub(super) enum AnyKernelParams {
    Select(KernelParams),
    Serving(ServingParams),
    Prefill(PrefillParams),
    Sort(GridSortParams),
    Collect(CollectParams),
    Transpose(TransposeParams),
    Kth(KthParams),
    WriteItems(WriteItemsParams),
    MapIndices(MapIndicesParams),
}

/// A call whose buffers have addresses, and have been checked.
pub(in crate::gpu) struct LoweredCall<'p> {
    planned: &'p PlannedCall,
    whole_call: LoweredParams,
    selection_params: KernelParams,
    index_sort_params: Option<KernelParams>,
}

impl<'p> LoweredCall<'p> {
    pub(in crate::gpu) fn new(planned: &'p PlannedCall, workspace_bytes: u64) -> Result<Self, Error> {
        let PlannedCall { call: numbers, shape, selection: items, compaction, index_sort, .. } = planned;
        let whole_call = lower(numbers, shape, workspace_bytes)?;
        let Some(layout) = compaction else {
            return Ok(Self {
                planned,
                selection_params: whole_call.params,
                whole_call,
                index_sort_params: None,
            });
        };
        let selection_params =
            lower(&layout.selection_call(numbers, shape, numbers.workspace), &items.shape, 0)?.params;
        let index_sort_params = match (layout.index_sort_call(numbers, shape, numbers.workspace), index_sort)
        {
            (Some(sorting), Some(places)) => Some(lower(&sorting, &places.shape, 0)?.params),
            _ => None,
        };
        Ok(Self { planned, whole_call, selection_params, index_sort_params })
    }

    /// The address of the workspace.
    pub(super) const fn workspace_address(&self) -> u64 {
        self.whole_call.workspace_address
    }

    fn selection(&self, part: SelectionRole) -> Option<(&PlannedSelection, KernelParams)> {
        match part {
            SelectionRole::Main => Some((&self.planned.selection, self.selection_params)),
            SelectionRole::IndexSort => self.planned.index_sort.as_ref().zip(self.index_sort_params),
        }
    }

    /// Those of a job whose part of the workspace starts at `address`. None if the call has no such job.
    pub(super) fn params(&self, job: LaunchKind, address: u64) -> Option<AnyKernelParams> {
        let PlannedCall { call: numbers, shape, compaction, .. } = self.planned;
        Some(match job {
            LaunchKind::Select(part) => {
                let (PlannedSelection { choice, .. }, call) = self.selection(part)?;
                self.selection_launch_params(call, choice, &choice.launch, address)
            }
            LaunchKind::SelectShortRows(part) => {
                let (PlannedSelection { choice, .. }, call) = self.selection(part)?;
                self.selection_launch_params(call, choice, choice.short_row_launch.as_ref()?, address)
            }
            LaunchKind::Sort(part) => {
                let (PlannedSelection { choice, .. }, call) = self.selection(part)?;
                AnyKernelParams::Sort(sort::first_launch_params(call, &choice.sort?, address))
            }
            LaunchKind::SortTail(part) => {
                let (PlannedSelection { choice, .. }, call) = self.selection(part)?;
                AnyKernelParams::Sort(sort::tail_launch_params(call, &choice.sort?, address)?)
            }
            LaunchKind::Compaction(job) => job.params(compaction.as_ref()?, numbers, shape, &self.whole_call),
            LaunchKind::ShortColumns => {
                AnyKernelParams::WriteItems(self.planned.short_columns?.params(shape, self.whole_call.params))
            }
            LaunchKind::MapIndices => {
                AnyKernelParams::MapIndices(map_indices::params(shape, self.whole_call.params))
            }
        })
    }

    /// Those of a `launch` of the choice: its selecting kernel, or the warps in front of that.
    fn selection_launch_params(
        &self,
        mut call: KernelParams,
        choice: &Choice,
        launch: &SelectionLaunch,
        workspace: u64,
    ) -> AnyKernelParams {
        if let Some(sort) = choice.sort {
            // The selection leaves its items to the sort, at the front of their common workspace.
            let start = self.workspace_address()
                + self.planned.compaction.map_or(0, |layout| layout.inner_workspace_offset);
            call = SortParams::new(call, sort.index_rows, start).selection_params();
        }
        let has_options = choice.problem.has_options;
        if let Some(plan) = launch.serving_plan {
            let handover = self.split_row_exchange(launch, workspace);
            return AnyKernelParams::Serving(ServingParams::new(call, plan, has_options, handover));
        }
        if let Some(memory) = launch.prefill_memory {
            return AnyKernelParams::Prefill(PrefillParams::new(call, memory, has_options));
        }
        if has_options {
            call = call.with_options();
        }
        call.launch = LaunchParams { workspace, ..launch.params };
        AnyKernelParams::Select(call)
    }

    /// Where the blocks of a divided launch meet: at the engine's counters, or at those in the workspace.
    const fn split_row_exchange(&self, launch: &SelectionLaunch, workspace: u64) -> SplitRowExchange {
        let slabs = workspace + launch.zeroed_bytes;
        match self.planned.counters_address {
            Some(counters) => {
                SplitRowExchange { counters, persistent_slabs: Counters::MAX_SPLIT_ROWS, slabs }
            }
            None => SplitRowExchange { counters: workspace, persistent_slabs: 0, slabs },
        }
    }
}
