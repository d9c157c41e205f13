//! The planner's answer.

use crate::plan::launch::SelectionLaunch;
use crate::plan::problem::{AuxiliaryLaunches, Problem};
use crate::plan::sort::SortLaunch;
use crate::plan::variant::Variant;
use crate::selector::Backend;

/// All launches with which a variant serves a call, and their time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The variant.
    pub variant: Variant,
    /// What the selecting kernel serves. It does not sort if another one does, and has either options or
    /// launches [around](Problem::around) it.
    pub problem: Problem,
    /// Its launch.
    pub launch: SelectionLaunch,
    /// A launch of warps in front of it, which takes the short rows.
    pub short_row_launch: Option<SelectionLaunch>,
    /// The launch that sorts its items.
    pub sort: Option<SortLaunch>,
    /// The estimated time of all launches in nanoseconds. If lengths vary, it is a mean of full rows and
    /// mixed lengths.
    pub time_ns: u64,
    /// Why it was chosen.
    pub reason: &'static str,
    /// Bytes of a workspace with which a faster family would serve the call.
    pub preferred_workspace_bytes: Option<u64>,
}

/// A `time`, and 3 % more if its clusters have over 4 blocks. Such a cluster needs more free SMs in one GPC, and so
/// is the first to stall beside a kernel that holds most of the GPU.
pub const fn with_width_penalty(time: u64, width: u32) -> u64 {
    if width > 4 { time.saturating_add(time / 100 * 3) } else { time }
}

impl Choice {
    /// What the planner minimises: the time, [weighed](with_width_penalty) by the width of the clusters.
    pub const fn cost(&self) -> u64 {
        with_width_penalty(self.time_ns, self.variant.width)
    }

    /// Where the selecting kernel's part of the workspace starts: behind that of the sort.
    pub fn selection_workspace_offset(&self) -> u64 {
        self.sort_workspace_bytes().saturating_add(15) & !15
    }

    /// Bytes of workspace that the whole call needs.
    pub fn total_workspace_bytes(&self) -> u64 {
        let around = if let AuxiliaryLaunches::Compaction { workspace_bytes: bytes, .. } =
            self.problem.auxiliary_launches
        {
            bytes
        } else {
            0
        };
        self.select_and_sort_workspace_bytes().saturating_add(around)
    }

    /// Bytes of workspace that selecting and sorting need.
    pub fn select_and_sort_workspace_bytes(&self) -> u64 {
        if self.launch.family.backend() == Backend::Grid || self.launch.workspace_bytes > 0 {
            return self.selection_workspace_offset().saturating_add(self.launch.workspace_bytes);
        }
        self.sort_workspace_bytes()
    }

    fn sort_workspace_bytes(&self) -> u64 {
        self.sort.map_or(0, |sort| sort.workspace_bytes)
    }
}
