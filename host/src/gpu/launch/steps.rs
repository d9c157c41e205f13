//! Turns a planned call into a list of memory fills and kernel launches.

use super::planned::PlannedCall;
use super::{compact, map_indices};
use crate::gpu::lower::compact::CompactionLayout;
use arrayvec::ArrayVec;
use cluster_topk_abi::params::ColumnPass;
use cluster_topk_abi::plan::{
    AuxiliaryLaunches, Choice, KernelName, LaunchShape, SelectionLaunch, SortLaunch, SortTailLaunch,
};
use cluster_topk_abi::selector::Backend;
use std::ops::Range;

/// The steps of a call, in the order in which they are enqueued.
///
/// The capacity is that of a compaction that sorts by index, which has the most steps: up to two launches
/// before its selections, a fill, three steps for the main selection, five for the index sort, and five
/// launches after them.
#[derive(Default)]
pub(in crate::gpu) struct Steps(pub(super) ArrayVec<Step, 16>);

/// One memory fill or kernel launch.
pub(super) struct Step {
    pub(super) action: StepAction,
    /// The byte range of the workspace that the step uses.
    pub(super) workspace_range: Range<u64>,
}

pub(super) enum StepAction {
    /// Sets every 32-bit word in the step's workspace range to this value.
    Fill(u32),
    Launch {
        kind: LaunchKind,
        kernel: KernelName,
        shape: LaunchShape,
    },
}

/// The purpose of a launch, which determines its parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LaunchKind {
    /// Runs the selection kernel.
    Select(SelectionRole),
    /// The [warp kernel](Choice::short_row_launch) that handles the short rows before the selection kernel
    /// runs.
    SelectShortRows(SelectionRole),
    /// Sorts the selected items.
    Sort(SelectionRole),
    /// Sorts [the last segments](SortLaunch::tail_launch), if the first sort launch does not cover them all.
    SortTail(SelectionRole),
    /// Runs one of the kernels before or after the inner calls of a compaction.
    Compaction(compact::CompactionKernel),
    /// Applies the index offset and the page table to the selected indices.
    MapIndices,
    /// Selects from short columns and writes their items, without any other launch.
    ShortColumns,
    /// Runs one of the column kernel's launches, of which there are up to two.
    Columns(ColumnPass),
}

/// Which of the two selections of a [`PlannedCall`] a launch belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SelectionRole {
    /// The selection that finds the items.
    Main,
    /// The inner call of a compaction that sorts the selected positions.
    IndexSort,
}

impl Steps {
    /// Returns the size of the workspace that the steps need.
    pub(in crate::gpu) fn workspace_bytes(&self) -> u64 {
        self.0.iter().map(|step| step.workspace_range.end).max().unwrap_or(0)
    }

    /// Returns the launches in order, without the fills.
    pub(super) fn launches(&self) -> impl Iterator<Item = (LaunchKind, KernelName, LaunchShape)> {
        self.0.iter().filter_map(|step| match step.action {
            StepAction::Fill(_) => None,
            StepAction::Launch { kind, kernel, shape, .. } => Some((kind, kernel, shape)),
        })
    }

    fn push_fill(&mut self, workspace_range: Range<u64>, word: u32) {
        if !workspace_range.is_empty() {
            self.0.push(Step { action: StepAction::Fill(word), workspace_range });
        }
    }

    fn push_launch(
        &mut self,
        kind: LaunchKind,
        kernel: KernelName,
        shape: LaunchShape,
        workspace_range: Range<u64>,
    ) {
        self.0.push(Step { action: StepAction::Launch { kind, kernel, shape }, workspace_range });
    }
}

/// Returns the range of `bytes` bytes from `start`. Its end saturates on overflow, which gives a size that no
/// workspace has.
const fn byte_range(start: u64, bytes: u64) -> Range<u64> {
    start..start.saturating_add(bytes)
}

impl PlannedCall {
    pub(in crate::gpu) fn steps(&self) -> Steps {
        let mut steps = Steps::default();
        if let Some(plan) = &self.columns {
            for &pass in plan.passes() {
                let workspace = 0..plan.workspace_bytes();
                steps.push_launch(LaunchKind::Columns(pass), plan.kernel(), plan.shape(pass), workspace);
            }
            return steps;
        }
        match (&self.short_columns, &self.compaction) {
            (Some(columns), _) => {
                steps.push_launch(LaunchKind::ShortColumns, columns.kernel, columns.shape, 0..0)
            }
            (None, None) => self.add_direct_call(&mut steps),
            (None, Some(layout)) => self.add_compaction(&mut steps, layout),
        }
        steps
    }

    /// Adds the steps of a call without compaction, whose selection kernel or sort writes the items.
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

    /// Adds the steps of a call that uses compaction.
    fn add_compaction(&self, steps: &mut Steps, layout: &CompactionLayout) {
        self.add_compaction_kernels(steps, layout, &compact::CompactionKernel::BEFORE_SELECTION);
        if self.index_sort.is_some() {
            // Fill the rows of selected positions, because a segment may have too few items to fill its row.
            // The index sort then moves the unused slots, which hold `u32::MAX`, to the end.
            steps.push_fill(layout.selected_offset..layout.sorted_offset, u32::MAX);
        }
        // The two selections run one after the other, so they can use the same part of the workspace.
        self.add_selection(steps, SelectionRole::Main, &self.selection.choice, layout.inner_workspace_offset);
        if let Some(index_sort) = &self.index_sort {
            self.add_selection(
                steps,
                SelectionRole::IndexSort,
                &index_sort.choice,
                layout.inner_workspace_offset,
            );
        }
        self.add_compaction_kernels(steps, layout, &compact::CompactionKernel::AFTER_SELECTION);
    }

    /// Adds each of the `launches` that the call needs.
    fn add_compaction_kernels(
        &self,
        steps: &mut Steps,
        layout: &CompactionLayout,
        launches: &[compact::CompactionKernel],
    ) {
        for &launch in launches {
            if let Some((kernel, shape)) = launch.launch_if_needed(layout, &self.call, &self.shape) {
                steps.push_launch(
                    LaunchKind::Compaction(launch),
                    kernel,
                    shape,
                    0..layout.inner_workspace_offset,
                );
            }
        }
    }

    /// Adds the steps of one selection, including its sort. Its workspace begins at the byte offset `start`.
    fn add_selection(&self, steps: &mut Steps, role: SelectionRole, choice: &Choice, start: u64) {
        let SelectionLaunch { family, kernel, shape, workspace_bytes, zeroed_bytes, .. } = choice.launch;
        // The sort's part of the workspace comes first, and the selection kernel's part follows it after
        // alignment padding. As in `Choice::select_and_sort_workspace_bytes`, the padding is left out if the
        // kernel needs no workspace and is not a grid kernel.
        let includes_padding = workspace_bytes > 0 || family.backend() == Backend::Grid;
        let kernel_start =
            if includes_padding { start.saturating_add(choice.selection_workspace_offset()) } else { start };
        let workspace = byte_range(kernel_start, workspace_bytes);

        // A *divided* launch of the serving kernel splits long rows among blocks, which coordinate through
        // counters. If the engine has persistent `Counters`, the launch uses those and needs no fill.
        let uses_counters = family.is_serving() && self.counters_address.is_some();
        if !uses_counters {
            steps.push_fill(byte_range(kernel_start, zeroed_bytes), 0);
        }
        if let Some(short_rows) = choice.short_row_launch {
            steps.push_launch(LaunchKind::SelectShortRows(role), short_rows.kernel, short_rows.shape, 0..0);
        }
        steps.push_launch(LaunchKind::Select(role), kernel, shape, workspace);
        if let Some(sort) = choice.sort {
            add_sort(steps, role, sort, start);
        }
    }
}

/// Adds the steps of a sort whose workspace begins at the byte offset `start`.
fn add_sort(steps: &mut Steps, role: SelectionRole, sort: SortLaunch, start: u64) {
    let SortLaunch { kernel, shape, exchange_offset, workspace_bytes, .. } = sort;
    // The blocks of a segment communicate through the end of the sort's workspace, which must start as zero.
    steps.push_fill(byte_range(start.saturating_add(exchange_offset), workspace_bytes - exchange_offset), 0);
    steps.push_launch(LaunchKind::Sort(role), kernel, shape, byte_range(start, workspace_bytes));
    if let Some(SortTailLaunch { shape, .. }) = sort.tail_launch {
        steps.push_launch(LaunchKind::SortTail(role), kernel, shape, byte_range(start, workspace_bytes));
    }
}
