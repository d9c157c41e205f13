//! [`Planner`], which holds everything that a choice depends on other than the call itself.

use crate::arch::{ComputeCapability, MAX_PORTABLE_CLUSTER_WIDTH};
use crate::plan::device::DeviceLimits;
use crate::plan::problem::Problem;
use crate::plan::variant::Family;
use crate::policy::ClusterPolicy;

/// How the serving kernel reads its rows. The modes other than `Default` exist for measurements and tests.
/// Only `Default` and `LoadAfterLength` use the kernel's *fast path*, which handles the most common calls.
/// Its *general path* handles all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServingMode {
    /// The library's normal behaviour.
    Default,
    /// No key is loaded before the length of its row is known.
    LoadAfterLength,
    /// Every row takes the general path.
    GeneralPath,
    /// On the general path, a block with more than 8,192 keys streams them (it keeps only the candidates),
    /// even if all of its keys would fit in shared memory.
    ForceStreaming,
    /// Like `ForceStreaming`, but about half of the time, fewer than k keys pass the bound from the key
    /// sample.
    UnreliableSample,
}

/// A device together with the caller's settings. [`choose`](Self::choose) plans a call for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Planner {
    /// The device's architecture.
    pub capability: ComputeCapability,
    /// The device's resources.
    pub limits: DeviceLimits,
    /// The caller's restrictions on clusters, which are called *cluster caps*.
    pub policy: ClusterPolicy,
    /// A family that is chosen for every call that it supports. Only measurements and tests set it.
    pub forced_family: Option<Family>,
    /// How the serving kernel reads its rows. Only measurements and tests change it.
    pub serving_mode: ServingMode,
}

impl Planner {
    /// The planner for an H200 with default settings.
    pub const H200: Self = Self {
        capability: ComputeCapability::new(9, 0),
        limits: DeviceLimits::H200,
        policy: ClusterPolicy::DEFAULT,
        forced_family: None,
        serving_mode: ServingMode::Default,
    };

    /// Returns the widest cluster that both the device and the caller allow.
    pub fn max_allowed_width(&self) -> u32 {
        self.policy.max_allowed_width().min(self.limits.max_cluster_width)
    }

    /// Returns the widest cluster that the gather algorithm may use. Returns `None` if the device, the
    /// cluster caps or k rule out such clusters. In that case the serving kernel may not use clusters either.
    pub(super) fn max_gather_width(&self, problem: &Problem) -> Option<u32> {
        if !self.capability.cluster_capable() {
            return None;
        }
        // The gather kernel is one of the kernels that the policy calls *read-once*.
        let max_policy_width = self.policy.read_once_width(problem.max_items().into())?;
        Some(max_policy_width.min(self.limits.max_cluster_width))
    }
}

impl ClusterPolicy {
    /// Returns the widest cluster that the caller allows, which is `max_cluster_width`, or else
    /// `forced_width`, or else 8 blocks. The default is 8 because a wider cluster needs nearly a whole GPC to
    /// be free, and would stall while a communication kernel runs.
    pub(super) fn max_allowed_width(&self) -> u32 {
        self.max_cluster_width.or(self.forced_width).unwrap_or(MAX_PORTABLE_CLUSTER_WIDTH)
    }
}
