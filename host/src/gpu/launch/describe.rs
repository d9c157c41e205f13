//! Describes a planned call as the public [`Plan`].

use super::planned::PlannedCall;
use super::short_columns::ShortColumnsLaunch;
use super::steps::{LaunchKind, SelectionRole, Steps};
use crate::call::{Call, EnvSpec};
use crate::error::Error;
use crate::gpu::lower::DeviceSegmentLayout;
use crate::gpu::lower::compact::KeyCopy;
use crate::gpu::tuning::TableAdvice;
use crate::gpu::{DeviceMemory, Gpu};
use crate::key::Key;
use crate::plan::{
    Backend, ClusterPlan, EnginePlan, Estimates, GpuPlan, GridPlan, KernelPath, OrderPlan, Plan, WidthReason,
};
use cluster_topk_abi::plan::{Choice, ColumnPlan, FamilyDescription, LaunchStyle, SortLaunch};

impl Gpu {
    /// Plans a call on device buffers, and returns its public plan. `reason` says why the GPU engine was
    /// chosen.
    pub(crate) fn plan<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
        reason: &str,
    ) -> Result<Plan, Error> {
        let planned = self.plan_call(call, spec)?;
        let max_length_assumed = matches!(
            planned.call.segments,
            DeviceSegmentLayout::Ragged { max_length: None, .. }
                | DeviceSegmentLayout::Windows { max_length: None, .. }
        );
        Ok(Plan { max_length_assumed, ..self.describe(&planned, spec, reason) })
    }

    /// Returns the public plan of a planned call. `reason` says why the GPU engine was chosen.
    pub(crate) fn describe(&self, planned: &PlannedCall, spec: &EnvSpec, reason: &str) -> Plan {
        let PlannedCall { call, shape, decision, .. } = planned;
        let engine = match (planned.columns, planned.short_columns) {
            (Some(columns), _) => self.describe_columns(&columns),
            (None, Some(columns)) => self.describe_short_columns(columns),
            (None, None) => self.describe_selection(planned, spec),
        };
        Plan {
            contract: spec.contract,
            direction: call.direction,
            key_type: call.key_type,
            num_segments: shape.num_segments,
            max_segment_size: shape.max_segment_size,
            max_length_assumed: false,
            max_k: shape.max_k,
            output_pitch: shape.output_pitch,
            engine: EnginePlan::Gpu(engine),
            reason: match decision.table_advice {
                None => reason.into(),
                Some(advice) => format!("{reason}; {}", advice.describe()),
            },
        }
    }

    fn describe_columns(&self, plan: &ColumnPlan) -> GpuPlan {
        let (first_pass, is_split) = (plan.passes()[0], plan.parts > 1);
        let worker = match plan.block(first_pass).slices.get() {
            _ if is_split => "threads of several blocks",
            1 => "a thread",
            _ => "several threads",
        };
        let worker_and_reason = [worker, "a small k, and rows that are strided or short"];
        let (kernel, shape) = (plan.kernel(), plan.shape(first_pass));
        GpuPlan {
            further_kernels: Vec::from_iter(is_split.then_some(kernel.entry)),
            workspace_bytes: plan.workspace_bytes(),
            path: KernelPath::Other,
            ..self.describe_single_launch(kernel, shape, worker_and_reason, plan.columns.len.into())
        }
    }

    fn describe_short_columns(
        &self,
        ShortColumnsLaunch { kernel, shape, slots_per_segment }: ShortColumnsLaunch,
    ) -> GpuPlan {
        let worker_and_reason =
            ["a thread block or a part of one", "the rows are too few and short to pay for a copy"];
        GpuPlan {
            path: KernelPath::Other,
            ..self.describe_single_launch(kernel, shape, worker_and_reason, slots_per_segment.into())
        }
    }

    /// Describes a call that runs a selection kernel, with or without a compaction.
    fn describe_selection(&self, planned: &PlannedCall, spec: &EnvSpec) -> GpuPlan {
        let steps = planned.steps();
        let choice = &planned.selection.choice;
        // If a warp kernel handles the short rows, the plan describes that kernel, which is expected to get
        // most of the rows.
        let launch = choice.short_row_launch.unwrap_or(choice.launch);
        let FamilyDescription { backend, worker, .. } = launch.family.description();
        let with_more_workspace = self.plan_interleaved_rows_with_workspace(planned, spec);
        let next_best = self.planner.next_best(choice, &planned.selection.problem, spec.backend);
        GpuPlan {
            compute_capability: self.planner.capability,
            backend,
            why: choice.reason,
            worker: if choice.variant.style == LaunchStyle::Divided && choice.short_row_launch.is_none() {
                "a wave of thread blocks, divided by the lengths"
            } else {
                worker
            },
            kernel: launch.kernel.entry,
            keys_per_worker: u64::from(launch.params.members) * u64::from(launch.key_capacity),
            blocks: launch.shape.blocks,
            threads_per_block: launch.shape.threads,
            cluster_width: if backend == Backend::Cluster { launch.params.members } else { 1 },
            shared_bytes_per_block: launch.shape.shared_bytes,
            cluster: (backend == Backend::Cluster).then(|| self.describe_clusters(choice)),
            grid: (backend == Backend::Grid).then(|| self.describe_grid(choice)),
            order: choice.sort.map(describe_sort),
            further_kernels: auxiliary_kernel_names(&steps, choice),
            workspace_bytes: steps.workspace_bytes(),
            wanted_workspace: match &with_more_workspace {
                Some(faster) => Some(faster.steps().workspace_bytes()),
                None => preferred_workspace_bytes(planned, &steps),
            },
            copies_keys: planned.compaction.is_some_and(|layout| layout.key_copy != KeyCopy::None),
            wants_copy: with_more_workspace.is_some_and(|faster| faster.transposes()),
            estimates: Some(Estimates::new(choice, next_best)),
            max_cooperative_blocks: self.planner.limits.max_grid_kernel_blocks,
            widest_cluster: steps.launches().map(|(.., shape)| shape.cluster_width).max().unwrap_or(1),
            code: self.kernel_cache.kernel_code(launch.kernel.module),
            path: self.kernel_path(planned, spec.backend),
        }
    }

    /// Returns how a call with interleaved rows would run with an unlimited workspace, if it would then
    /// transpose the rows or use the column kernel. Returns `None` otherwise, and if `planned` already
    /// transposes them.
    fn plan_interleaved_rows_with_workspace(
        &self,
        planned: &PlannedCall,
        spec: &EnvSpec,
    ) -> Option<PlannedCall> {
        if !planned.shape.has_interleaved_rows(&planned.call) || planned.transposes() {
            return None;
        }
        let unlimited = self.plan_kernels(planned.call, spec, u64::MAX).ok()?;
        (unlimited.transposes() || unlimited.columns.is_some()).then_some(unlimited)
    }

    fn describe_grid(&self, choice: &Choice) -> GridPlan {
        let Choice { launch, problem, .. } = choice;
        GridPlan {
            blocks_per_segment: launch.params.members,
            segments_at_once: launch.params.groups.min(self.planner.limits.sm_count),
            method: "sample",
            sorted_items: problem.max_sorted_items(),
            workspace_bytes: choice.select_and_sort_workspace_bytes(),
        }
    }

    fn describe_clusters(&self, choice: &Choice) -> ClusterPlan {
        let Choice { launch, problem, .. } = *choice;
        // Only the cluster radix kernel has a `radix_plan`. The other cluster kernels are described as
        // reading a single chunk per block, once.
        let read_once_plan = ClusterPlan {
            width_reason: WidthReason::ReadsOnce,
            waves: None,
            chunk_bytes: launch.key_capacity.saturating_mul(problem.key_width.bytes()),
            chunks_per_block: 1,
            resident_chunks: 1,
            reread_chunks: 0,
            streams: false,
            sorted_items: problem.max_sorted_items(),
        };
        let Some(radix) = launch.radix_plan else { return read_once_plan };
        ClusterPlan {
            width_reason: radix.reason,
            waves: radix.waves,
            chunk_bytes: self.planner.policy.chunk_bytes,
            chunks_per_block: radix.chunks_per_rank,
            resident_chunks: radix.resident_chunks_per_rank(),
            reread_chunks: radix.reread_chunks_per_rank(),
            streams: radix.is_streaming,
            ..read_once_plan
        }
    }
}

fn describe_sort(sort: SortLaunch) -> OrderPlan {
    OrderPlan {
        kernel: sort.kernel.entry,
        blocks: sort.shape.blocks,
        blocks_per_segment: sort.members,
        threads_per_block: sort.shape.threads,
        shared_bytes_per_block: sort.shape.shared_bytes,
        in_shared_memory: sort.index_rows.row_capacity <= sort.capacity,
        workspace_bytes: sort.workspace_bytes,
    }
}

/// Returns the kernels for [`GpuPlan::further_kernels`], in launch order. These are the launches that no
/// other field of the plan describes. Consecutive launches of one kernel are listed once.
fn auxiliary_kernel_names(steps: &Steps, main_choice: &Choice) -> Vec<&'static str> {
    let mut kernels = Vec::new();
    for (kind, kernel, _) in steps.launches() {
        let is_named = match kind {
            // If a warp kernel handles the short rows, the plan names that kernel instead.
            LaunchKind::Select(SelectionRole::Main) => main_choice.short_row_launch.is_none(),
            LaunchKind::SelectShortRows(SelectionRole::Main) | LaunchKind::Sort(SelectionRole::Main) => true,
            _ => false,
        };
        if !is_named {
            kernels.push(kernel.entry);
        }
    }
    kernels.dedup();
    kernels
}

/// Returns the workspace size with which the call's selections would get faster variants, or `None` if they
/// would not. Whether a larger workspace would allow a transposition is not considered here.
fn preferred_workspace_bytes(planned: &PlannedCall, steps: &Steps) -> Option<u64> {
    let PlannedCall { decision, selection, compaction, index_sort, .. } = planned;
    let for_main_selection = selection.choice.preferred_workspace_bytes;
    let for_index_sort = index_sort.as_ref().and_then(|sort| sort.choice.preferred_workspace_bytes);
    let is_entry_ignored = matches!(decision.table_advice, Some(TableAdvice::Ignored(_)));
    let for_table_entry = if is_entry_ignored { decision.choice.preferred_workspace_bytes } else { None };
    // `None` compares less than any `Some`.
    let for_selections = for_main_selection.max(for_index_sort);
    let Some(layout) = compaction else { return for_selections.max(for_table_entry) };
    // The inner calls' workspace follows the compaction's own arrays.
    let for_selections = for_selections.map(|bytes| bytes.saturating_add(layout.inner_workspace_offset));
    let preferred = for_selections.max(for_table_entry)?;
    Some(preferred.max(steps.workspace_bytes()))
}
