//! A call as a list of fills and launches.

use super::planned::PlannedCall;
use super::{compact, map_indices};
use crate::gpu::lower::compact::CompactionLayout;
use arrayvec::ArrayVec;
use cluster_topk_abi::plan::{
    AuxiliaryLaunches, Choice, KernelName, LaunchShape, SelectionLaunch, SortLaunch, SortTailLaunch,
};
use cluster_topk_abi::selector::Backend;
use std::ops::Range;

/// The steps of a call, in the order of the stream.
#[derive(Default)]
pub(in crate::gpu) struct Steps(pub(super) ArrayVec<Step, 16>);

/// A fill or a launch.
pub(super) struct Step {
    pub(super) action: StepAction,
    /// The bytes of the workspace that it is given.
    pub(super) workspace_range: Range<u64>,
}

pub(super) enum StepAction {
    /// Sets each word of these bytes.
    Fill(u32),
    Launch {
        job: LaunchKind,
        kernel: KernelName,
        shape: LaunchShape,
    },
}

/// What a launch does, which decides its parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LaunchKind {
    Select(SelectionRole),
    /// The [warps](Choice::warps) that take the short rows.
    SelectShortRows(SelectionRole),
    /// Sorts what has been selected.
    Sort(SelectionRole),
    /// Sorts the [rest](SortLaunch::tail_launch) of the segments.
    SortTail(SelectionRole),
    Compaction(compact::CompactionKernel),
    MapIndices,
    /// Selects from short segments along an axis, and writes their items.
    ShortColumns,
}

/// One of the selections of a [`PlannedCall`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SelectionRole {
    Main,
    IndexSort,
}

impl Steps {
    /// Bytes of device memory that the call needs beside its outputs.
    pub(in crate::gpu) fn workspace_bytes(&self) -> u64 {
        self.0.iter().map(|step| step.workspace_range.end).max().unwrap_or(0)
    }

    /// The launches.
    pub(super) fn launches(&self) -> impl Iterator<Item = (LaunchKind, KernelName, LaunchShape)> {
        self.0.iter().filter_map(|step| match step.action {
            StepAction::Fill(_) => None,
            StepAction::Launch { job, kernel, shape, .. } => Some((job, kernel, shape)),
        })
    }

    fn push_fill(&mut self, workspace_range: Range<u64>, word: u32) {
        if !workspace_range.is_empty() {
            self.0.push(Step { action: StepAction::Fill(word), workspace_range });
        }
    }

    fn push_launch(
        &mut self,
        job: LaunchKind,
        kernel: KernelName,
        shape: LaunchShape,
        workspace_range: Range<u64>,
    ) {
        self.0.push(Step { action: StepAction::Launch { job, kernel, shape }, workspace_range });
    }
}

/// So many bytes from `start` on. Where a sum exceeds 64 bits, it exceeds every device.
const fn byte_range(start: u64, bytes: u64) -> Range<u64> {
    start..start.saturating_add(bytes)
}

impl PlannedCall {
    pub(in crate::gpu) fn steps(&self) -> Steps {
        let mut steps = Steps::default();
        match (&self.short_columns, &self.compaction) {
            (Some(columns), _) => {
                steps.push_launch(LaunchKind::ShortColumns, columns.kernel, columns.shape, 0..0)
            }
            (None, None) => self.add_direct_call(&mut steps),
            (None, Some(layout)) => self.add_compaction(&mut steps, layout),
        }
        steps
    }

    /// The steps of a call whose selecting kernel writes the items.
    fn add_direct_call(&self, steps: &mut Steps) {
        self.add_selection(steps, SelectionRole::Main, &self.selection.choice, 0);
        if self.selection.choice.problem.auxiliary_launches == AuxiliaryLaunches::MapIndices {
            steps.push_launch(
                LaunchKind::MapIndices,
                map_indices::KERNEL,
                map_indices::launch_shape(&self.shape),
                0..0,
            );
        }
    }

    /// The steps of a call whose items go through the workspace.
    fn add_compaction(&self, steps: &mut Steps, layout: &CompactionLayout) {
        self.add_compaction_kernels(steps, layout, &compact::CompactionKernel::BEFORE_SELECTION);
        if self.index_sort.is_some() {
            // What is behind the last item of a shorter row is sorted to its end.
            steps.push_fill(layout.selected_offset..layout.sorted_offset, u32::MAX);
        }
        // The two selections use the same memory, one after the other.
        self.add_selection(steps, SelectionRole::Main, &self.selection.choice, layout.inner_workspace_offset);
        if let Some(places) = &self.index_sort {
            self.add_selection(
                steps,
                SelectionRole::IndexSort,
                &places.choice,
                layout.inner_workspace_offset,
            );
        }
        self.add_compaction_kernels(steps, layout, &compact::CompactionKernel::AFTER_SELECTION);
    }

    /// Those of the `jobs` that the call needs.
    fn add_compaction_kernels(
        &self,
        steps: &mut Steps,
        layout: &CompactionLayout,
        jobs: &[compact::CompactionKernel],
    ) {
        for &job in jobs {
            if let Some((kernel, shape)) = job.launch_if_needed(layout, &self.call, &self.shape) {
                steps.push_launch(
                    LaunchKind::Compaction(job),
                    kernel,
                    shape,
                    0..layout.inner_workspace_offset,
                );
            }
        }
    }

    /// The steps of a selection whose workspace starts at `start`.
    fn add_selection(&self, steps: &mut Steps, part: SelectionRole, choice: &Choice, start: u64) {
        let SelectionLaunch { family, kernel, shape, workspace_bytes, zeroed_bytes, .. } = choice.launch;
        let has_workspace = workspace_bytes > 0 || family.backend() == Backend::Grid;
        let own_start =
            if has_workspace { start.saturating_add(choice.selection_workspace_offset()) } else { start };
        let workspace = byte_range(own_start, workspace_bytes);

        // The engine's counters replace those in the workspace of a divided launch, and need no fill.
        let uses_counters = family.is_serving() && self.counters_address.is_some();
        if !uses_counters {
            steps.push_fill(byte_range(own_start, zeroed_bytes), 0);
        }
        if let Some(warps) = choice.short_row_launch {
            steps.push_launch(LaunchKind::SelectShortRows(part), warps.kernel, warps.shape, 0..0);
        }
        steps.push_launch(LaunchKind::Select(part), kernel, shape, workspace);
        if let Some(sort) = choice.sort {
            add_sort(steps, part, sort, start);
        }
    }
}

/// The steps of a sort whose workspace starts at `start`.
fn add_sort(steps: &mut Steps, part: SelectionRole, sort: SortLaunch, start: u64) {
    let SortLaunch { kernel, shape, exchange_offset, workspace_bytes, .. } = sort;
    steps.push_fill(byte_range(start.saturating_add(exchange_offset), workspace_bytes - exchange_offset), 0);
    steps.push_launch(LaunchKind::Sort(part), kernel, shape, byte_range(start, workspace_bytes));
    if let Some(SortTailLaunch { shape, .. }) = sort.tail_launch {
        steps.push_launch(LaunchKind::SortTail(part), kernel, shape, byte_range(start, workspace_bytes));
    }
}
