//! What keeps the serving kernel from a call, apart from its rows. The planner acts on it, and a plan names
//! it.

use crate::key_order::KeyWidth;
use crate::plan::demand::Demand;
use crate::plan::planner::Planner;
use crate::policy::{ClusterPolicy, GridPolicy};
use crate::selector::BackendOverride;

/// Why the serving kernel does not compete for a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exclusion {
    /// Keys of 8 and 64 bits are rare, and have no kernel that lists its items.
    KeyWidth,
    /// A block cannot list so many items.
    Items,
    /// A caller who chooses a backend asks for its plain kernels.
    ForcedBackend,
    /// So does one who shapes its clusters.
    ClusterCaps,
}

impl Demand {
    /// What rules out the kernels that list their items.
    pub const fn exclusion(&self) -> Option<Exclusion> {
        if !matches!(self.key_width, KeyWidth::W16 | KeyWidth::W32) {
            Some(Exclusion::KeyWidth)
        } else if self.items() > GridPolicy::MAX_LISTED {
            Some(Exclusion::Items)
        } else {
            None
        }
    }

    /// Whether the serving kernel and the forms with options take it: they list their items.
    pub(super) const fn can_be_listed(&self) -> bool {
        self.exclusion().is_none()
    }
}

impl Planner {
    /// Which of the caller's settings keeps the serving kernel from plain calls.
    pub fn exclusion(&self, wanted: BackendOverride) -> Option<Exclusion> {
        if wanted != BackendOverride::Automatic {
            Some(Exclusion::ForcedBackend)
        } else if self.policy != ClusterPolicy::DEFAULT {
            Some(Exclusion::ClusterCaps)
        } else {
            None
        }
    }
}
