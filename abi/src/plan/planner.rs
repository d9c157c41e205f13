//! What a choice depends on, beside the call.

use crate::arch::{ComputeCapability, MAX_PORTABLE_CLUSTER_WIDTH};
use crate::plan::demand::Demand;
use crate::plan::device::DeviceLimits;
use crate::plan::variant::Family;
use crate::policy::ClusterPolicy;

/// How the serving kernel reads its rows. All but the first are for measurements and tests, and all but the
/// first two leave out the fast path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServingMode {
    /// What the library does.
    Usual,
    /// No key is loaded before the length of its row is known.
    AfterLength,
    /// The general path as it is.
    General,
    /// A block streams more than 8,192 keys, even if it could hold them.
    Streams,
    /// The same, with a sample that misleads in every other attempt. For tests.
    Misled,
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
    pub forced: Option<Family>,
    /// How the serving kernel reads its rows: for measurements and tests, too.
    pub serving_mode: ServingMode,
}

impl Planner {
    /// That of an H200 without caps.
    pub const H200: Self = Self {
        capability: ComputeCapability::new(9, 0),
        limits: DeviceLimits::H200,
        policy: ClusterPolicy::DEFAULT,
        forced: None,
        serving_mode: ServingMode::Usual,
    };

    /// The widest cluster that the device and the caller allow.
    pub fn widest_cluster(&self) -> u32 {
        self.policy.widest_cluster().min(self.limits.max_cluster_width)
    }

    /// The widest cluster that gathers candidates; `None` if the device, the caps or k allow none.
    pub(super) fn gathering_width(&self, demand: &Demand) -> Option<u32> {
        if !self.capability.cluster_capable() {
            return None;
        }
        let within_caps = self.policy.read_once_width(demand.items().into())?;
        Some(within_caps.min(self.limits.max_cluster_width))
    }
}

impl ClusterPolicy {
    /// A cluster of more than 8 blocks needs nearly a whole GPC to be free, and would stall beside a communication
    /// kernel. So the caller must ask for it.
    pub(super) fn widest_cluster(&self) -> u32 {
        self.max_cluster_width.or(self.forced_width).unwrap_or(MAX_PORTABLE_CLUSTER_WIDTH)
    }
}
