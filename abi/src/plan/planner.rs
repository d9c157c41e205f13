//! What a choice depends on, beside the call.

use crate::arch::{ComputeCapability, MAX_PORTABLE_CLUSTER_WIDTH};
use crate::plan::device::DeviceLimits;
use crate::plan::problem::Problem;
use crate::plan::variant::Family;
use crate::policy::ClusterPolicy;

/// How the serving kernel reads its rows. All but the first are for measurements and tests, and all but the
/// first two leave out the fast path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServingMode {
    /// What the library does.
    Default,
    /// No key is loaded before the length of its row is known.
    LoadAfterLength,
    /// The general path as it is.
    GeneralPath,
    /// A block streams more than 8,192 keys, even if it could hold them.
    ForceStreaming,
    /// The same, with a sample that misleads in every other attempt. For tests.
    UnreliableSample,
}

/// A device and the caller's settings. It [chooses](Self::choose) the kernels of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Planner {
    /// The device's architecture.
    pub capability: ComputeCapability,
    /// What it allows.
    pub limits: DeviceLimits,
    /// The caller's caps.
    pub policy: ClusterPolicy,
    /// A family that serves every call that it can: for measurements and tests.
    pub forced_family: Option<Family>,
    /// How the serving kernel reads its rows: for measurements and tests, too.
    pub serving_mode: ServingMode,
}

impl Planner {
    /// That of an H200 without caps.
    pub const H200: Self = Self {
        capability: ComputeCapability::new(9, 0),
        limits: DeviceLimits::H200,
        policy: ClusterPolicy::DEFAULT,
        forced_family: None,
        serving_mode: ServingMode::Default,
    };

    /// The widest cluster that the device and the caller allow.
    pub fn max_allowed_width(&self) -> u32 {
        self.policy.max_allowed_width().min(self.limits.max_cluster_width)
    }

    /// The widest cluster that gathers candidates; `None` if the device, the caps or k allow none.
    pub(super) fn max_gather_width(&self, demand: &Problem) -> Option<u32> {
        if !self.capability.cluster_capable() {
            return None;
        }
        let within_caps = self.policy.read_once_width(demand.max_items().into())?;
        Some(within_caps.min(self.limits.max_cluster_width))
    }
}

impl ClusterPolicy {
    /// A cluster of more than 8 blocks needs nearly a whole GPC to be free, and would stall beside a communication
    /// kernel. So the caller must ask for it.
    pub(super) fn max_allowed_width(&self) -> u32 {
        self.max_cluster_width.or(self.forced_width).unwrap_or(MAX_PORTABLE_CLUSTER_WIDTH)
    }
}
