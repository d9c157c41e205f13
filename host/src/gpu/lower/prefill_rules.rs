//! Whether the prefill kernel can take the rows of a call. The planner must know before any address is.

use super::{DeviceCall, DeviceShape};
use crate::plan::Obstacle;

impl DeviceCall {
    /// What keeps it from having [`PrefillRowParams`](cluster_topk_abi::params::PrefillRowParams), or which of its
    /// options or outputs the kernel lacks.
    pub(in crate::gpu) fn obstacle_to_prefill(&self, shape: &DeviceShape) -> Option<Obstacle> {
        self.common_obstacle(shape, 0).or(Obstacle::first_unmet([
            (self.eligible.skipped_key == 0, "`skip_negative_infinity`", "a call without it"),
            (!self.contract.is_sorted(), "the order", "unsorted items, or items sorted by index"),
        ]))
    }
}
