//! The plan that a user sees.

use super::planned::PlannedCall;
use super::short_columns::ShortColumnsLaunch;
use super::steps::{LaunchKind, SelectionRole, Steps};
use crate::call::{Call, EnvSpec};
use crate::error::Error;
use crate::gpu::lower::SegmentsForm;
use crate::gpu::lower::compact::{CompactionLayout, KeyCopy};
use crate::gpu::tuning::TableAdvice;
use crate::gpu::{DeviceMemory, Gpu};
use crate::key::Key;
use crate::plan::{
    Backend, ClusterPlan, EnginePlan, Estimates, GpuPlan, GridPlan, KernelPath, OrderPlan, Plan, WidthReason,
};
use cluster_topk_abi::plan::{Choice, FamilyDescription, LaunchStyle, SortLaunch};

impl Gpu {
    pub(crate) fn plan<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
        reason: &str,
    ) -> Result<Plan, Error> {
        let planned = self.plan_call(call, spec)?;
        let max_length_assumed = matches!(
            planned.call.segments,
            SegmentsForm::Ragged { max_length: None, .. } | SegmentsForm::Windows { max_length: None, .. }
        );
        Ok(Plan { max_length_assumed, ..self.describe(&planned, spec, reason) })
    }

    pub(crate) fn describe(&self, planned: &PlannedCall, spec: &EnvSpec, reason: &str) -> Plan {
        let PlannedCall { call: numbers, shape, decision, .. } = planned;
        let engine = match planned.short_columns {
            Some(columns) => self.describe_short_columns(columns),
            None => self.describe_selection(planned, spec),
        };
        Plan {
            contract: spec.contract,
            direction: numbers.direction,
            key_type: numbers.key_type,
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

    fn describe_short_columns(
        &self,
        ShortColumnsLaunch { kernel, shape, slots_per_segment }: ShortColumnsLaunch,
    ) -> GpuPlan {
        let words = ["a thread block or a part of one", "the rows are too few and short to pay for a copy"];
        GpuPlan {
            path: KernelPath::Other,
            ..self.describe_single_launch(kernel, shape, words, slots_per_segment.into())
        }
    }

    fn describe_selection(&self, planned: &PlannedCall, spec: &EnvSpec) -> GpuPlan {
        let steps = planned.steps();
        let choice = &planned.selection.choice;
        // Warps take most rows, if there are any.
        let launch = choice.short_row_launch.unwrap_or(choice.launch);
        let FamilyDescription { backend, worker, .. } = launch.family.description();
        let for_copy = self.workspace_for_copy(planned, spec);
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
            wanted_workspace: for_copy.or_else(|| preferred_workspace_bytes(planned, &steps)),
            copies_keys: planned.compaction.is_some_and(|layout| layout.key_copy != KeyCopy::None),
            wants_copy: for_copy.is_some(),
            estimates: Some(Estimates::new(choice, next_best)),
            max_cooperative_blocks: self.planner.limits.max_grid_kernel_blocks,
            widest_cluster: steps.launches().map(|(.., shape)| shape.cluster_width).max().unwrap_or(1),
            code: self.kernel_cache.kernel_code(launch.kernel.module),
            path: self.kernel_path(planned, spec.backend),
        }
    }

    /// Bytes of a workspace with which interleaved rows would be copied, if they are read in place for want
    /// of it.
    fn workspace_for_copy(&self, planned: &PlannedCall, spec: &EnvSpec) -> Option<u64> {
        let layout = CompactionLayout::for_interleaved_rows(&planned.call, &planned.shape)?;
        if planned.compaction == Some(layout) {
            return None;
        }
        Some(self.plan_kernels(planned.call, spec, u64::MAX).ok()?.steps().workspace_bytes())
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
        let gathering = ClusterPlan {
            width_reason: WidthReason::ReadsOnce,
            waves: None,
            chunk_bytes: launch.key_capacity.saturating_mul(problem.key_width.bytes()),
            chunks_per_block: 1,
            resident_chunks: 1,
            reread_chunks: 0,
            streams: false,
            sorted_items: problem.max_sorted_items(),
        };
        let Some(radix) = launch.radix_plan else { return gathering };
        ClusterPlan {
            width_reason: radix.reason,
            waves: radix.waves,
            chunk_bytes: self.planner.policy.chunk_bytes,
            chunks_per_block: radix.chunks_per_rank,
            resident_chunks: radix.resident_chunks_per_rank(),
            reread_chunks: radix.reread_chunks_per_rank(),
            streams: radix.is_streaming,
            ..gathering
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

/// The kernels that the other fields of a plan do not name, in the order of their launches.
fn auxiliary_kernel_names(steps: &Steps, items: &Choice) -> Vec<&'static str> {
    let mut kernels = Vec::new();
    for (job, kernel, _) in steps.launches() {
        let is_named = match job {
            // If there are warps, the plan describes these.
            LaunchKind::Select(SelectionRole::Main) => items.short_row_launch.is_none(),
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

/// Bytes of a workspace with which the call would get faster launches.
fn preferred_workspace_bytes(planned: &PlannedCall, steps: &Steps) -> Option<u64> {
    let PlannedCall { decision, selection, compaction, index_sort, .. } = planned;
    let by_items = selection.choice.preferred_workspace_bytes;
    let by_places = index_sort.as_ref().and_then(|places| places.choice.preferred_workspace_bytes);
    let is_entry_passed_over = matches!(decision.table_advice, Some(TableAdvice::Ignored(_)));
    let by_table = if is_entry_passed_over { decision.choice.preferred_workspace_bytes } else { None };
    // `None` is less than any number.
    let by_selections = by_items.max(by_places);
    let Some(layout) = compaction else { return by_selections.max(by_table) };
    // The selections' part lies behind that of the compaction.
    let by_selections = by_selections.map(|bytes| bytes.saturating_add(layout.inner_workspace_offset));
    let wanted = by_selections.max(by_table)?;
    Some(wanted.max(steps.workspace_bytes()))
}
