//! The reasons, other than the type and layout of the rows, why a call cannot use the serving kernel. The
//! host's plan reports them to the user. The planner takes the limits on the key width and k from here, and
//! has its own rule for the caller's settings in `rules.rs`.

use crate::key_order::KeyWidth;
use crate::plan::planner::Planner;
use crate::plan::problem::Problem;
use crate::policy::GridPolicy;
use crate::selector::BackendOverride;

/// Why the serving kernel does not compete for a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServingExclusion {
    /// The keys have 8 or 64 bits. Such keys are rare, so the serving kernel is not compiled for them.
    UnsupportedKeyWidth,
    /// The selected items do not fit in a block's list in shared memory.
    TooManyItems,
    /// The caller forces a backend, which is taken as a request for that backend's kernels other than the
    /// serving kernel.
    ForcedBackend,
    /// The caller has changed the default cluster policy. That is taken as a request for the kernels that
    /// the policy is meant for, such as cluster radix.
    ClusterCaps,
}

impl Problem {
    /// Returns why the key width or k rules out the serving kernel, if either does.
    pub const fn serving_exclusion(&self) -> Option<ServingExclusion> {
        if !matches!(self.key_width, KeyWidth::W16 | KeyWidth::W32) {
            Some(ServingExclusion::UnsupportedKeyWidth)
        } else if self.max_items() > GridPolicy::MAX_LIST_ITEMS {
            Some(ServingExclusion::TooManyItems)
        } else {
            None
        }
    }

    /// Returns whether the serving kernel supports the key width and k. The same limits apply to the prefill
    /// kernel and to the warp kernel with options, which also collect their items in a list in shared memory.
    pub(super) const fn is_within_serving_limits(&self) -> bool {
        self.serving_exclusion().is_none()
    }
}

impl Planner {
    /// Returns which of the caller's settings rules out the serving kernel, if any. The result is meant for
    /// calls that have neither options nor lengths in device memory.
    pub fn serving_exclusion(&self, backend: BackendOverride) -> Option<ServingExclusion> {
        if backend != BackendOverride::Automatic {
            Some(ServingExclusion::ForcedBackend)
        } else if self.has_cluster_caps() {
            Some(ServingExclusion::ClusterCaps)
        } else {
            None
        }
    }
}
