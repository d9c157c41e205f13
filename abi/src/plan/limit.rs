//! The caller's limit on cooperative launches, which leaves room for a kernel beside the call.
//!
//! Launches within the limit stay as they are. Others are planned again, with fewer blocks. A wide cluster
//! exceeds every limit: one of 16 blocks can need nearly all of its part of the device, and stalls as a
//! cooperative launch does.

use crate::arch::MAX_PORTABLE_CLUSTER_WIDTH;
use crate::plan::choice::Choice;
use crate::plan::device::DeviceLimits;
use crate::plan::planner::Planner;

impl DeviceLimits {
    /// The widest cluster of any launch. A caller who limits cooperative launches gets no wide one.
    pub fn widest_cluster(&self) -> u32 {
        match self.max_cooperative_blocks {
            Some(_) => self.max_cluster_width.min(MAX_PORTABLE_CLUSTER_WIDTH),
            None => self.max_cluster_width,
        }
    }
}

impl Planner {
    /// The same planner without a limit on cooperative launches.
    #[must_use]
    pub const fn without_limit(mut self) -> Self {
        self.limits.max_cooperative_blocks = None;
        self
    }

    /// Whether launches that were planned without the limit are within it.
    pub(super) fn keeps(&self, choice: &Choice) -> bool {
        self.limits.max_cooperative_blocks.is_none_or(|most| {
            cooperative_blocks(choice) <= most && choice.variant.width <= MAX_PORTABLE_CLUSTER_WIDTH
        })
    }
}

/// The blocks of the largest cooperative launch, or 0.
fn cooperative_blocks(Choice { launch, sort, .. }: &Choice) -> u32 {
    let selecting = launch.is_cooperative.then_some(launch.shape);
    let sorting = sort.filter(|sort| sort.members > 1).map(|sort| sort.shape);
    let sorting_the_rest = sort.and_then(|sort| sort.rest).map(|rest| rest.shape);
    [selecting, sorting, sorting_the_rest].into_iter().flatten().map(|shape| shape.blocks).max().unwrap_or(0)
}
