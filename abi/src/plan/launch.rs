//! A launch of a selecting kernel.

use crate::params::{LaunchParams, ServingPlan};
use crate::plan::report::{Waves, WidthReason};
use crate::plan::variant::Family;
use crate::policy::{ClusterShape, PrefillMemory};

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
macro_rules! kernel_for_problem {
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
    pub const fn new(blocks: u32, threads: u32, shared_bytes: u32) -> Self {
        Self { blocks, threads, shared_bytes, cluster_width: 1 }
    }
}

/// What the search of cluster radix has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RadixPlan {
    /// Cluster width and dynamic shared memory per block.
    pub shape: ClusterShape,
    /// Stages of one block: at least 1.
    pub stages: u32,
    /// Whether the streaming kernel runs: every pass over the keys copies all chunks of a block through its
    /// stages, a ring of at most [`pipeline_stages`](crate::policy::ClusterPolicy::pipeline_stages).
    /// [`Streaming`](crate::policy::Streaming) says when; it takes a block that owns more chunks than
    /// stages. Otherwise a chunk that has a stage stays there, and the threads load the others from
    /// global memory.
    pub is_streaming: bool,
    /// Whether the kernel for large k runs, which reads all keys twice and uses no delegates: for adjacent
    /// keys, where k is too large for delegates to bound the k-th key and the selected items do not fit
    /// the candidate buffers. Short segments that one block takes alone are excepted.
    pub uses_large_k_kernel: bool,
    /// The most chunks that a block owns of any segment.
    pub chunks_per_rank: u32,
    /// The waves in which the segments are served; unknown under
    /// [`ClusterSizing::Portable`](crate::policy::ClusterSizing::Portable).
    pub waves: Option<Waves>,
    /// Why this width.
    pub reason: WidthReason,
}

impl RadixPlan {
    /// Chunks that stay in shared memory, of the [`chunks_per_rank`](Self::chunks_per_rank).
    #[must_use]
    pub const fn resident_chunks_per_rank(&self) -> u32 {
        if self.chunks_per_rank < self.stages { self.chunks_per_rank } else { self.stages }
    }

    /// The others of the [`chunks_per_rank`](Self::chunks_per_rank): every pass over all keys reads them from
    /// global memory. There is one such pass if the resident chunks bound the k-th key well, and more
    /// otherwise.
    #[must_use]
    pub const fn reread_chunks_per_rank(&self) -> u32 {
        self.chunks_per_rank.saturating_sub(self.stages)
    }

    /// Whether every segment stays in shared memory once it is read.
    #[must_use]
    pub const fn is_resident(&self) -> bool {
        self.reread_chunks_per_rank() == 0
    }
}

/// How a family serves a demand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SelectionLaunch {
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
    pub key_capacity: u32,
    /// Bytes of its workspace.
    pub workspace_bytes: u64,
    /// How many at the front of these must be zero when it starts.
    pub zeroed_bytes: u64,
    /// What the search of [`Family::ClusterRadix`] has found.
    pub radix_plan: Option<RadixPlan>,
    /// What the serving kernel is told.
    pub serving_plan: Option<ServingPlan>,
    /// The shared memory of a block of the prefill kernel.
    pub prefill_memory: Option<PrefillMemory>,
}

impl SelectionLaunch {
    /// One ordinary launch without a workspace.
    pub(super) const fn new(
        family: Family,
        kernel: KernelName,
        shape: LaunchShape,
        params: LaunchParams,
        block_keys: u32,
    ) -> Self {
        Self {
            family,
            kernel,
            shape,
            params,
            key_capacity: block_keys,
            workspace_bytes: 0,
            zeroed_bytes: 0,
            radix_plan: None,
            serving_plan: None,
            prefill_memory: None,
        }
    }

    /// Whether another launch of the family has this shape, and tells its kernel the same.
    pub(super) fn is_equivalent_to(&self, other: &Self) -> bool {
        self.shape == other.shape && self.params == other.params && self.serving_plan == other.serving_plan
    }
}
