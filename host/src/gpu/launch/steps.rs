//! A call as a list of fills and launches.

use super::planned::Planned;
use super::{compact, map_indices};
use arrayvec::ArrayVec;
use cluster_topk_abi::params;
use cluster_topk_abi::plan::{Around, Choice, KernelName, LaunchShape};
use cluster_topk_abi::selector::Backend;
use std::ops::Range;

/// The steps of a call, in the order of the stream.
#[derive(Default)]
pub(super) struct Steps(pub(super) ArrayVec<Step, 16>);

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
        is_cooperative: bool,
    },
}

/// What a launch does, which decides its parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Job {
    Select(Part, params::Step),
    /// The [warps](Choice::warps) that take the short rows.
    SelectShort(Part),
    /// Sorts what has been selected.
    Sort(Part),
    Compact(compact::Job),
    MapIndices,
}

/// One of the selections of a [`Planned`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Items,
    Places,
}

impl Steps {
    /// Bytes of device memory that the call needs beside its outputs.
    pub(super) fn workspace_bytes(&self) -> u64 {
        self.0.iter().map(|step| step.workspace.end).max().unwrap_or(0)
    }

    /// The launches.
    pub(super) fn launches(&self) -> impl Iterator<Item = (Job, KernelName, LaunchShape)> {
        self.0.iter().filter_map(|step| match step.work {
            Work::Fill(_) => None,
            Work::Launch { job, kernel, shape, .. } => Some((job, kernel, shape)),
        })
    }

    pub(super) fn fill(&mut self, workspace: Range<u64>, word: u32) {
        self.0.extend((!workspace.is_empty()).then_some(Step { work: Work::Fill(word), workspace }));
    }

    pub(super) fn launch(
        &mut self,
        job: Job,
        (kernel, shape): (KernelName, LaunchShape),
        is_cooperative: bool,
        workspace: Range<u64>,
    ) {
        self.0.push(Step { work: Work::Launch { job, kernel, shape, is_cooperative }, workspace });
    }

    /// Adds the steps of a selection whose workspace starts at `start`. If the engine `has_counters`, a
    /// divided launch needs none there.
    fn select(&mut self, part: Part, choice: &Choice, start: u64, has_counters: bool) {
        let span = |from: u64, bytes: u64| {
            start.saturating_add(from)..start.saturating_add(from).saturating_add(bytes)
        };
        let launch = choice.launch;
        let from = if launch.workspace_bytes > 0 || launch.family.words().backend == Backend::Grid {
            choice.selecting_workspace()
        } else {
            0
        };
        let own = span(from, launch.workspace_bytes);
        if !has_counters || launch.serving.is_none() {
            self.fill(span(from, launch.zeroed_bytes), 0);
        }
        if let Some(warps) = choice.warps {
            self.launch(Job::SelectShort(part), (warps.kernel, warps.shape), false, 0..0);
        }
        self.launch(
            Job::Select(part, params::Step::Find),
            (launch.kernel, launch.shape),
            launch.is_cooperative,
            own.clone(),
        );
        if let Some(blocks) = launch.second_blocks {
            self.launch(
                Job::Select(part, params::Step::Select),
                (launch.kernel, LaunchShape { blocks, ..launch.shape }),
                false,
                own,
            );
        }
        if let Some(sort) = choice.sort {
            self.fill(span(sort.exchange, sort.workspace_bytes - sort.exchange), 0);
            self.launch(
                Job::Sort(part),
                (sort.kernel, sort.shape),
                sort.members > 1,
                span(0, sort.workspace_bytes),
            );
        }
    }
}

impl Planned {
    pub(super) fn steps(&self) -> Steps {
        let (Self { numbers, shape, items, places, .. }, mut steps) = (self, Steps::default());
        let Some(layout) = &self.compact else {
            steps.select(Part::Items, &items.choice, 0, self.counters.is_some());
            if items.choice.demand.around == Around::MapIndices {
                steps.launch(Job::MapIndices, map_indices::launch(shape), false, 0..0);
            }
            return steps;
        };
        let compact = |steps: &mut Steps, jobs: &[compact::Job]| {
            for (job, launch) in
                jobs.iter().filter_map(|&job| Some((job, job.launch(layout, numbers, shape)?)))
            {
                steps.launch(Job::Compact(job), launch, false, 0..layout.rest_offset);
            }
        };
        compact(&mut steps, &compact::Job::BEFORE);
        if places.is_some() {
            // What is behind the last item of a shorter row is sorted to its end.
            steps.fill(layout.selected_offset..layout.sorted_offset, u32::MAX);
        }
        // The two selections use the same memory, one after the other.
        steps.select(Part::Items, &items.choice, layout.rest_offset, self.counters.is_some());
        places.iter().for_each(|places| {
            steps.select(Part::Places, &places.choice, layout.rest_offset, self.counters.is_some())
        });
        compact(&mut steps, &compact::Job::AFTER);
        steps
    }
}
