//! The planner's answer.

use crate::plan::demand::{Around, Demand};
use crate::plan::launch::Launch;
use crate::plan::sort::SortLaunch;
use crate::plan::variant::Variant;
use crate::selector::Backend;

/// All launches with which a variant serves a call, and their time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The variant.
    pub variant: Variant,
    /// What the selecting kernel serves. It does not sort if another one does, and has either options or
    /// launches [around](Demand::around) it.
    pub demand: Demand,
    /// Its launch.
    pub launch: Launch,
    /// A launch of warps in front of it, which takes the short rows.
    pub warps: Option<Launch>,
    /// The launch that sorts its items.
    pub sort: Option<SortLaunch>,
    /// The estimated time of all launches in nanoseconds. If lengths vary, it is a mean of full rows and
    /// mixed lengths.
    pub time: u64,
    /// Why it was chosen.
    pub why: &'static str,
    /// Bytes of a workspace with which a faster family would serve the call.
    pub wanted_workspace: Option<u64>,
}

/// A `time`, and 3 % more if its clusters have over 4 blocks. Such a cluster needs more free SMs in one GPC, and so
/// is the first to stall beside a kernel that holds most of the GPU.
pub const fn weighed_by_width(time: u64, width: u32) -> u64 {
    if width > 4 { time.saturating_add(time / 100 * 3) } else { time }
}

impl Choice {
    /// What the planner minimises: the time, [weighed](weighed_by_width) by the width of the clusters.
    pub const fn cost(&self) -> u64 {
        weighed_by_width(self.time, self.variant.width)
    }

    /// Where the selecting kernel's part of the workspace starts: behind that of the sort.
    pub fn selecting_workspace(&self) -> u64 {
        self.sorting_workspace_bytes().saturating_add(15) & !15
    }

    /// Bytes of workspace that the whole call needs.
    pub fn whole_workspace(&self) -> u64 {
        let around = if let Around::Compaction { bytes, .. } = self.demand.around { bytes } else { 0 };
        self.workspace_bytes().saturating_add(around)
    }

    /// Bytes of workspace that selecting and sorting need.
    pub fn workspace_bytes(&self) -> u64 {
        if self.launch.family.backend() == Backend::Grid || self.launch.workspace_bytes > 0 {
            return self.selecting_workspace().saturating_add(self.launch.workspace_bytes);
        }
        self.sorting_workspace_bytes()
    }

    fn sorting_workspace_bytes(&self) -> u64 {
        self.sort.map_or(0, |sort| sort.workspace_bytes)
    }
}
