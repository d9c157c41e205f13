//! What keeps the serving kernel from a call, apart from its rows. The planner acts on it, and a plan names
//! it.

use crate::key_order::KeyWidth;
use crate::plan::planner::Planner;
use crate::plan::problem::Problem;
use crate::policy::{ClusterPolicy, GridPolicy};
use crate::selector::BackendOverride;

/// Why the serving kernel does not compete for a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServingExclusion {
    /// Keys of 8 and 64 bits are rare, and have no kernel that lists its items.
    UnsupportedKeyWidth,
    /// A block cannot list so many items.
    TooManyItems,
    /// A caller who chooses a backend asks for its plain kernels.
    ForcedBackend,
    /// So does one who shapes its clusters.
    ClusterCaps,
}

impl Problem {
    /// What rules out the kernels that list their items.
    pub const fn serving_exclusion(&self) -> Option<ServingExclusion> {
        if !matches!(self.key_width, KeyWidth::W16 | KeyWidth::W32) {
            Some(ServingExclusion::UnsupportedKeyWidth)
        } else if self.max_items() > GridPolicy::MAX_LIST_ITEMS {
            Some(ServingExclusion::TooManyItems)
        } else {
            None
        }
    }

    /// Whether the serving kernel and the forms with options take it: they list their items.
    pub(super) const fn supports_item_list(&self) -> bool {
        self.serving_exclusion().is_none()
    }
}

impl Planner {
    /// Which of the caller's settings keeps the serving kernel from plain calls.
    pub fn serving_exclusion(&self, wanted: BackendOverride) -> Option<ServingExclusion> {
        if wanted != BackendOverride::Automatic {
            Some(ServingExclusion::ForcedBackend)
        } else if self.policy != ClusterPolicy::DEFAULT {
            Some(ServingExclusion::ClusterCaps)
        } else {
            None
        }
    }
}
