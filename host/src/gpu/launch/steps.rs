//! A call as a list of fills and launches.

use super::planned::Planned;
use super::{compact, map_indices};
use crate::gpu::lower::compact::WorkspaceLayout;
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
    pub(super) work: Work,
    /// The bytes of the workspace that it is given.
    pub(super) workspace: Range<u64>,
}

pub(super) enum Work {
    /// Sets each word of these bytes.
    Fill(u32),
    Launch {
        job: Job,
        kernel: KernelName,
        shape: LaunchShape,
    },
}

/// What a launch does, which decides its parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Job {
    Select(Part),
    /// The [warps](Choice::warps) that take the short rows.
    SelectShort(Part),
    /// Sorts what has been selected.
    Sort(Part),
    /// Sorts the [rest](SortLaunch::tail_launch) of the segments.
    SortRest(Part),
    Compact(compact::Job),
    MapIndices,
    /// Selects from short segments along an axis, and writes their items.
    ShortColumns,
}

/// One of the selections of a [`Planned`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Items,
    Places,
}

impl Steps {
    /// Bytes of device memory that the call needs beside its outputs.
    pub(in crate::gpu) fn workspace_bytes(&self) -> u64 {
        self.0.iter().map(|step| step.workspace.end).max().unwrap_or(0)
    }

    /// The launches.
    pub(super) fn launches(&self) -> impl Iterator<Item = (Job, KernelName, LaunchShape)> {
        self.0.iter().filter_map(|step| match step.work {
            Work::Fill(_) => None,
            Work::Launch { job, kernel, shape, .. } => Some((job, kernel, shape)),
        })
    }

    fn fill(&mut self, workspace: Range<u64>, word: u32) {
        if !workspace.is_empty() {
            self.0.push(Step { work: Work::Fill(word), workspace });
        }
    }

    fn launch(&mut self, job: Job, kernel: KernelName, shape: LaunchShape, workspace: Range<u64>) {
        self.0.push(Step { work: Work::Launch { job, kernel, shape }, workspace });
    }
}

/// So many bytes from `start` on. Where a sum exceeds 64 bits, it exceeds every device.
const fn span(start: u64, bytes: u64) -> Range<u64> {
    start..start.saturating_add(bytes)
}

impl Planned {
    pub(in crate::gpu) fn steps(&self) -> Steps {
        let mut steps = Steps::default();
        match (&self.short_columns, &self.compact) {
            (Some(columns), _) => steps.launch(Job::ShortColumns, columns.kernel, columns.shape, 0..0),
            (None, None) => self.add_direct_call(&mut steps),
            (None, Some(layout)) => self.add_compaction(&mut steps, layout),
        }
        steps
    }

    /// The steps of a call whose selecting kernel writes the items.
    fn add_direct_call(&self, steps: &mut Steps) {
        self.add_selection(steps, Part::Items, &self.items.choice, 0);
        if self.items.choice.problem.auxiliary_launches == AuxiliaryLaunches::MapIndices {
            steps.launch(Job::MapIndices, map_indices::KERNEL, map_indices::shape(&self.shape), 0..0);
        }
    }

    /// The steps of a call whose items go through the workspace.
    fn add_compaction(&self, steps: &mut Steps, layout: &WorkspaceLayout) {
        self.add_compacting_jobs(steps, layout, &compact::Job::BEFORE);
        if self.places.is_some() {
            // What is behind the last item of a shorter row is sorted to its end.
            steps.fill(layout.selected_offset..layout.sorted_offset, u32::MAX);
        }
        // The two selections use the same memory, one after the other.
        self.add_selection(steps, Part::Items, &self.items.choice, layout.rest_offset);
        if let Some(places) = &self.places {
            self.add_selection(steps, Part::Places, &places.choice, layout.rest_offset);
        }
        self.add_compacting_jobs(steps, layout, &compact::Job::AFTER);
    }

    /// Those of the `jobs` that the call needs.
    fn add_compacting_jobs(&self, steps: &mut Steps, layout: &WorkspaceLayout, jobs: &[compact::Job]) {
        for &job in jobs {
            if let Some((kernel, shape)) = job.launch(layout, &self.numbers, &self.shape) {
                steps.launch(Job::Compact(job), kernel, shape, 0..layout.rest_offset);
            }
        }
    }

    /// The steps of a selection whose workspace starts at `start`.
    fn add_selection(&self, steps: &mut Steps, part: Part, choice: &Choice, start: u64) {
        let SelectionLaunch { family, kernel, shape, workspace_bytes, zeroed_bytes, .. } = choice.launch;
        let has_workspace = workspace_bytes > 0 || family.backend() == Backend::Grid;
        let own_start =
            if has_workspace { start.saturating_add(choice.selection_workspace_offset()) } else { start };
        let workspace = span(own_start, workspace_bytes);

        // The engine's counters replace those in the workspace of a divided launch, and need no fill.
        let uses_counters = family.is_serving() && self.counters.is_some();
        if !uses_counters {
            steps.fill(span(own_start, zeroed_bytes), 0);
        }
        if let Some(warps) = choice.short_row_launch {
            steps.launch(Job::SelectShort(part), warps.kernel, warps.shape, 0..0);
        }
        steps.launch(Job::Select(part), kernel, shape, workspace);
        if let Some(sort) = choice.sort {
            add_sort(steps, part, sort, start);
        }
    }
}

/// The steps of a sort whose workspace starts at `start`.
fn add_sort(steps: &mut Steps, part: Part, sort: SortLaunch, start: u64) {
    let SortLaunch { kernel, shape, exchange_offset, workspace_bytes, .. } = sort;
    steps.fill(span(start.saturating_add(exchange_offset), workspace_bytes - exchange_offset), 0);
    steps.launch(Job::Sort(part), kernel, shape, span(start, workspace_bytes));
    if let Some(SortTailLaunch { shape, .. }) = sort.tail_launch {
        steps.launch(Job::SortRest(part), kernel, shape, span(start, workspace_bytes));
    }
}
