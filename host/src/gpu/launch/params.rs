//! Computes the parameters of each launch of a planned call.

use super::planned::{PlannedCall, PlannedSelection};
use super::steps::{LaunchKind, SelectionRole};
use super::{map_indices, sort};
use crate::error::Error;
use crate::gpu::Counters;
use crate::gpu::lower::{LoweredParams, lower};
use cluster_topk_abi::params::{
    CollectParams, ColumnParams, GridSortParams, KernelParams, KthParams, LaunchParams, MapIndicesParams,
    PrefillParams, ServingParams, SortParams, SplitRowExchange, TransposeParams, WriteItemsParams,
};
use cluster_topk_abi::plan::{Choice, SelectionLaunch};

/// The parameter struct of any kernel that a selection launches.
#[allow(clippy::large_enum_variant, reason = "it is short-lived, and a call must not allocate")]
pub(super) enum AnyKernelParams {
    Select(KernelParams),
    Serving(ServingParams),
    Prefill(PrefillParams),
    Columns(ColumnParams),
    Sort(GridSortParams),
    Collect(CollectParams),
    Transpose(TransposeParams),
    Kth(KthParams),
    WriteItems(WriteItemsParams),
    MapIndices(MapIndicesParams),
}

/// A planned call whose buffers have been acquired and checked, so that its launches can get their
/// parameters.
pub(in crate::gpu) struct LoweredCall<'p> {
    planned: &'p PlannedCall,
    /// The parameters of the call as the caller made it, with all of its options.
    whole_call: LoweredParams,
    /// The parameters of the main selection. They differ from `whole_call` only if the call uses compaction.
    selection_params: KernelParams,
    /// The parameters of the inner call that sorts the selected positions, if there is one.
    index_sort_params: Option<KernelParams>,
}

impl<'p> LoweredCall<'p> {
    /// Checks the addresses of a planned call, and [lowers](lower) it and its inner calls.
    ///
    /// `workspace_bytes` is the size that the call's steps need. If it is 0, the workspace is not checked.
    pub(in crate::gpu) fn new(planned: &'p PlannedCall, workspace_bytes: u64) -> Result<Self, Error> {
        let PlannedCall { call, shape, selection, compaction, index_sort, .. } = planned;
        let whole_call = lower(call, shape, workspace_bytes)?;
        let Some(layout) = compaction else {
            return Ok(Self {
                planned,
                selection_params: whole_call.params,
                whole_call,
                index_sort_params: None,
            });
        };
        // The inner calls ask `lower` for no workspace, because the whole workspace has just been checked.
        let selection_params =
            lower(&layout.selection_call(call, shape, call.workspace), &selection.shape, 0)?.params;
        let index_sort_params = match (layout.index_sort_call(call, shape, call.workspace), index_sort) {
            (Some(sort_call), Some(index_sort)) => Some(lower(&sort_call, &index_sort.shape, 0)?.params),
            _ => None,
        };
        Ok(Self { planned, whole_call, selection_params, index_sort_params })
    }

    pub(super) const fn workspace_address(&self) -> u64 {
        self.whole_call.workspace_address
    }

    fn selection(&self, role: SelectionRole) -> Option<(&PlannedSelection, KernelParams)> {
        match role {
            SelectionRole::Main => Some((&self.planned.selection, self.selection_params)),
            SelectionRole::IndexSort => self.planned.index_sort.as_ref().zip(self.index_sort_params),
        }
    }

    /// Returns the parameters of a launch whose part of the workspace starts at the device address `address`.
    /// Returns `None` if the call has no launch of this kind.
    pub(super) fn params(&self, kind: LaunchKind, address: u64) -> Option<AnyKernelParams> {
        let PlannedCall { call: device_call, shape, compaction, .. } = self.planned;
        Some(match kind {
            LaunchKind::Select(role) => {
                let (PlannedSelection { choice, .. }, call) = self.selection(role)?;
                self.selection_launch_params(call, choice, &choice.launch, address)
            }
            LaunchKind::SelectShortRows(role) => {
                let (PlannedSelection { choice, .. }, call) = self.selection(role)?;
                self.selection_launch_params(call, choice, choice.short_row_launch.as_ref()?, address)
            }
            LaunchKind::Sort(role) => {
                let (PlannedSelection { choice, .. }, call) = self.selection(role)?;
                AnyKernelParams::Sort(sort::first_launch_params(call, &choice.sort?, address))
            }
            LaunchKind::SortTail(role) => {
                let (PlannedSelection { choice, .. }, call) = self.selection(role)?;
                AnyKernelParams::Sort(sort::tail_launch_params(call, &choice.sort?, address)?)
            }
            LaunchKind::Compaction(kernel) => {
                kernel.params(compaction.as_ref()?, device_call, shape, &self.whole_call)
            }
            LaunchKind::ShortColumns => {
                AnyKernelParams::WriteItems(self.planned.short_columns?.params(shape, self.whole_call.params))
            }
            LaunchKind::Columns(pass) => {
                let LoweredParams { params, booleans, .. } = self.whole_call;
                AnyKernelParams::Columns(
                    self.planned.columns?.params(pass, params, shape.axis, booleans, address),
                )
            }
            LaunchKind::MapIndices => {
                AnyKernelParams::MapIndices(map_indices::params(shape, self.whole_call.params))
            }
        })
    }

    /// Returns the parameters of `launch`, which is either the selection kernel of `choice` or its warp
    /// kernel for short rows. `workspace` is the device address of that launch's part of the workspace.
    fn selection_launch_params(
        &self,
        mut call: KernelParams,
        choice: &Choice,
        launch: &SelectionLaunch,
        workspace: u64,
    ) -> AnyKernelParams {
        if let Some(sort) = choice.sort {
            // A sort follows, so the selection kernel writes only indices. They go to the sort's part of the
            // workspace, which precedes the kernel's own part.
            let sort_workspace = self.workspace_address()
                + self.planned.compaction.map_or(0, |layout| layout.inner_workspace_offset);
            call = SortParams::new(call, sort.index_rows, sort_workspace).selection_params();
        }
        let has_options = choice.problem.has_options;
        if let Some(plan) = launch.serving_plan {
            let exchange = self.split_row_exchange(launch, workspace);
            return AnyKernelParams::Serving(ServingParams::new(call, plan, has_options, exchange));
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

    /// Returns the memory through which blocks that share a row communicate. Only a *divided* launch of the
    /// serving kernel uses it, which assigns blocks to rows by their lengths.
    ///
    /// It consists of counters, and of *slabs* that hold the blocks' candidates. The counters are the
    /// engine's persistent [`Counters`] if there are any, and start at the device address `workspace`
    /// otherwise.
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
