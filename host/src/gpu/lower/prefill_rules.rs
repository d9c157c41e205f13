//! Decides whether the prefill kernel supports a call. The rules use no addresses, because a call is planned
//! before the addresses of its buffers are looked up.

use super::{DeviceCall, DeviceShape};
use crate::plan::Obstacle;

impl DeviceCall {
    /// Returns the first of this call's arguments that the prefill kernel does not support, if any. The
    /// planner checks the key width and the sizes separately.
    pub(in crate::gpu) fn obstacle_to_prefill(&self, shape: &DeviceShape) -> Option<Obstacle> {
        // The kernel checks that each row ends within the key buffer.
        let unchecked_keys = 0;
        self.common_obstacle(shape, unchecked_keys).or(Obstacle::first_unmet([
            (self.eligible.skipped_key == 0, "`skip_negative_infinity`", "a call without it"),
            (!self.contract.is_sorted(), "the order", "unsorted items, or items sorted by index"),
        ]))
    }
}
