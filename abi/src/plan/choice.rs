//! [`Choice`], the result of planning a call.

use crate::plan::launch::SelectionLaunch;
use crate::plan::problem::{AuxiliaryLaunches, Problem};
use crate::plan::sort::SortLaunch;
use crate::plan::variant::Variant;
use crate::selector::Backend;

/// All launches with which a variant runs a call, and their estimated time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The variant that these launches implement.
    pub variant: Variant,
    /// The part of the call that the selection kernel handles. It is unsorted if a separate launch sorts the
    /// items. If [auxiliary launches](Problem::auxiliary_launches) apply the call's options, this problem has
    /// no options.
    pub problem: Problem,
    /// The launch of the selection kernel.
    pub launch: SelectionLaunch,
    /// A launch of the warp kernel that runs first and handles the short rows. If there is one, `launch` runs
    /// the serving kernel, and skips those rows.
    pub short_row_launch: Option<SelectionLaunch>,
    /// The launch that sorts the items, if the selection kernel does not.
    pub sort: Option<SortLaunch>,
    /// The estimated time of all launches, in nanoseconds. If the rows may be short, this is the geometric
    /// mean of two times: one if all rows have the length that the launch is sized for, and one if most rows
    /// are much shorter.
    pub time_ns: u64,
    /// Why the planner made this choice, as it appears in the printed description of a plan.
    pub reason: &'static str,
    /// The bytes of workspace that a faster variant needs, if the call's workspace was too small for it.
    pub preferred_workspace_bytes: Option<u64>,
}

/// Adds 3 % to `time` if `cluster_width` is above 4. A wide cluster needs more free SMs within one GPC, so it
/// is the first to stall when another kernel occupies most of the GPU.
pub const fn with_width_penalty(time: u64, cluster_width: u32) -> u64 {
    if cluster_width > 4 { time.saturating_add(time / 100 * 3) } else { time }
}

impl Choice {
    /// Returns the value that the planner minimises: the time, plus [a penalty](with_width_penalty) for wide
    /// clusters.
    pub const fn cost(&self) -> u64 {
        with_width_penalty(self.time_ns, self.variant.width)
    }

    /// Returns the byte offset of the selection kernel's part of the workspace. It follows the sort's part,
    /// and is aligned to 16 bytes.
    pub fn selection_workspace_offset(&self) -> u64 {
        self.sort_workspace_bytes().saturating_add(15) & !15
    }

    /// Returns the bytes of workspace that the whole call needs, including any compaction.
    pub fn total_workspace_bytes(&self) -> u64 {
        let compaction_bytes = match self.problem.auxiliary_launches {
            AuxiliaryLaunches::Compaction { workspace_bytes, .. } => workspace_bytes,
            AuxiliaryLaunches::None | AuxiliaryLaunches::MapIndices => 0,
        };
        self.select_and_sort_workspace_bytes().saturating_add(compaction_bytes)
    }

    /// Returns the bytes of workspace that the selection kernel and the sort need together. This includes the
    /// padding that aligns the selection kernel's part, unless that part is empty and the kernel is not a
    /// grid kernel.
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
