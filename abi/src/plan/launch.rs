//! A launch of a selecting kernel.

use super::{ClusterPlan, Family};
use crate::params::{LaunchParams, ServingPlan};
use crate::policy::PrefillMemory;

/// A kernel, by its module and its entry point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KernelName {
    /// The family and the bits of a key.
    pub module: &'static str,
    /// The module's name, and a suffix if it has several kernels.
    pub entry: &'static str,
}

/// The [`KernelName`] for keys of a width: `kernel_for!(width, "warp", "x8")` is `warp_32x8` of the module
/// `warp_32` for 32 bits.
#[macro_export]
#[doc(hidden)]
macro_rules! kernel_for {
    ($width:expr, $family:expr $(, $suffix:literal)*) => {{
        use $crate::key_order::KeyWidth::*;
        let (module, entry) = match $width {
            W8 => (concat!($family, "_8"), concat!($family, "_8" $(, $suffix)*)),
            W16 => (concat!($family, "_16"), concat!($family, "_16" $(, $suffix)*)),
            W32 => (concat!($family, "_32"), concat!($family, "_32" $(, $suffix)*)),
            W64 => (concat!($family, "_64"), concat!($family, "_64" $(, $suffix)*)),
        };
        $crate::plan::KernelName { module, entry }
    }};
}

/// The kernel of a family that serves a demand: with options, or plain.
macro_rules! kernel_of {
    ($demand:expr, $family:literal $(, $suffix:literal)*) => {
        if $demand.has_options {
            kernel_for!($demand.key_width, concat!($family, "_options") $(, $suffix)*)
        } else {
            kernel_for!($demand.key_width, $family $(, $suffix)*)
        }
    };
}

/// The shape of a launch along its only axis.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LaunchShape {
    /// Thread blocks.
    pub blocks: u32,
    /// Threads of a block.
    pub threads: u32,
    /// Dynamic shared memory of a block, in bytes.
    pub shared_bytes: u32,
    /// Blocks of a cluster that the launch asks for. 1 asks for none: there are no clusters, or those that
    /// the kernel was compiled for.
    pub cluster_width: u32,
}

impl LaunchShape {
    /// A launch without clusters.
    pub const fn of(blocks: u32, threads: u32, shared_bytes: u32) -> Self {
        Self { blocks, threads, shared_bytes, cluster_width: 1 }
    }
}

/// How a family serves a demand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Launch {
    /// The family.
    pub family: Family,
    /// Its kernel.
    pub kernel: KernelName,
    /// The shape of the launch.
    pub shape: LaunchShape,
    /// What the kernel is told, but for the address of its workspace.
    pub params: LaunchParams,
    /// The keys, or candidates, that a block has room for; a warp or a subwarp, if it has a segment to
    /// itself.
    pub block_keys: u32,
    /// Whether the blocks wait for each other, so that all must run at once.
    pub is_cooperative: bool,
    /// Bytes of its workspace.
    pub workspace_bytes: u64,
    /// How many at the front of these must be zero when it starts.
    pub zeroed_bytes: u64,
    /// The estimated time in nanoseconds.
    pub time: u64,
    /// The same if most rows are much shorter than they may be.
    pub mixed_time: u64,
    /// Whether that holds as well as the family's other estimates. If not, only the tuner chooses this
    /// launch before them.
    pub has_sound_estimate: bool,
    /// What the search of [`Family::ClusterRadix`] has found.
    pub radix: Option<ClusterPlan>,
    /// What the serving kernel is told.
    pub serving: Option<ServingPlan>,
    /// The shared memory of a block of the prefill kernel.
    pub prefill: Option<PrefillMemory>,
}

impl Launch {
    /// One ordinary launch without a workspace.
    pub(super) const fn of(
        family: Family,
        kernel: KernelName,
        shape: LaunchShape,
        params: LaunchParams,
        block_keys: u32,
        time: u64,
    ) -> Self {
        Self {
            family,
            kernel,
            shape,
            params,
            block_keys,
            is_cooperative: false,
            workspace_bytes: 0,
            zeroed_bytes: 0,
            time,
            mixed_time: time,
            has_sound_estimate: true,
            radix: None,
            serving: None,
            prefill: None,
        }
    }

    /// Whether another launch of the family has this shape, and tells its kernel the same.
    pub(super) fn is_same_work(&self, other: &Self) -> bool {
        self.shape == other.shape && self.params == other.params && self.serving == other.serving
    }
}
