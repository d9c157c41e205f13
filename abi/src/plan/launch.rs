//! The types that describe a launch of a selection kernel.

use crate::params::{LaunchParams, ServingPlan};
use crate::plan::report::{Waves, WidthReason};
use crate::plan::variant::Family;
use crate::policy::{ClusterShape, PrefillMemory};

/// Identifies a kernel by its module and its entry point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KernelName {
    /// The module's name, which consists of the kernel's base name and the key width in bits.
    pub module: &'static str,
    /// The entry point's name: the module's name, plus a suffix if the module has several kernels.
    pub entry: &'static str,
}

/// Returns the [`KernelName`] for a key width. For 32-bit keys, `kernel_for!(width, "warp", "x8")` is the
/// entry point `warp_32x8` in the module `warp_32`.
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

/// Like `kernel_for!`, but takes a `Problem`, and returns the version of the kernel that supports options if
/// the problem has any.
macro_rules! kernel_for_problem {
    ($problem:expr, $family:literal $(, $suffix:literal)*) => {
        if $problem.has_options {
            kernel_for!($problem.key_width, concat!($family, "_options") $(, $suffix)*)
        } else {
            kernel_for!($problem.key_width, $family $(, $suffix)*)
        }
    };
}

/// The dimensions of a one-dimensional launch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LaunchShape {
    /// The number of blocks in the grid.
    pub blocks: u32,
    /// The number of threads per block.
    pub threads: u32,
    /// The dynamic shared memory per block, in bytes.
    pub shared_bytes: u32,
    /// The number of blocks per cluster that the launch requests. If it is 1, the launch has no cluster
    /// attribute, and the kernel runs without clusters or with the cluster width that it was compiled for.
    pub cluster_width: u32,
}

impl LaunchShape {
    /// Returns the shape of a launch without clusters.
    pub const fn new(blocks: u32, threads: u32, shared_bytes: u32) -> Self {
        Self { blocks, threads, shared_bytes, cluster_width: 1 }
    }
}

/// The planned launch of a cluster radix kernel. The kernel divides a segment into *chunks* of a fixed size,
/// and each block of the cluster owns some of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RadixPlan {
    /// The cluster width, and the dynamic shared memory per block.
    pub shape: ClusterShape,
    /// The number of stages per block, which is at least 1. A stage is a buffer in shared memory for one
    /// chunk.
    pub stages: u32,
    /// Whether the kernel *streams* its chunks. In every pass over the keys, a streaming block copies all of
    /// its chunks through a ring of at most
    /// [`pipeline_stages`](crate::policy::ClusterPolicy::pipeline_stages) stages. Without streaming, each
    /// stage keeps its chunk, and the threads load the other chunks from global memory.
    ///
    /// The kernel for large k always streams. Otherwise a block can stream only if it has more chunks than
    /// stages, and the policy's [`Streaming`](crate::policy::Streaming) setting decides whether it does.
    pub is_streaming: bool,
    /// Whether the kernel for large k runs, which reads all keys twice and uses no delegates. (A *delegate*
    /// is the best of a few keys, and the k-th best delegate bounds the k-th key.)
    ///
    /// That kernel is chosen if the keys are contiguous, k is too large for delegates to give a bound, and
    /// the selected items do not fit in the candidate buffers. It is never chosen for short segments that get
    /// a single block, in a portable launch, or if the policy forbids streaming.
    pub uses_large_k_kernel: bool,
    /// The maximum number of a segment's chunks that one block (one *rank* of the cluster) owns.
    pub chunks_per_rank: u32,
    /// The waves in which the segments are processed. The device is not queried, and this is `None`, under
    /// [`ClusterSizing::Portable`](crate::policy::ClusterSizing::Portable).
    pub waves: Option<Waves>,
    /// Why this cluster width was chosen.
    pub reason: WidthReason,
}

impl RadixPlan {
    /// Returns how many of a block's [chunks](Self::chunks_per_rank) fit in its stages. They stay in shared
    /// memory unless the launch [streams](Self::is_streaming).
    #[must_use]
    pub const fn resident_chunks_per_rank(&self) -> u32 {
        if self.chunks_per_rank < self.stages { self.chunks_per_rank } else { self.stages }
    }

    /// Returns how many of a block's [chunks](Self::chunks_per_rank) do not fit in its stages. Every pass
    /// over all keys reads these chunks from global memory. One such pass is enough if the resident chunks
    /// give a good bound on the k-th key.
    #[must_use]
    pub const fn reread_chunks_per_rank(&self) -> u32 {
        self.chunks_per_rank.saturating_sub(self.stages)
    }

    /// Returns whether every segment fits in the stages of its cluster.
    #[must_use]
    pub const fn is_resident(&self) -> bool {
        self.reread_chunks_per_rank() == 0
    }
}

/// A launch of a selection kernel, with everything that the planner has decided about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SelectionLaunch {
    /// The family that the kernel belongs to.
    pub family: Family,
    /// The kernel to launch.
    pub kernel: KernelName,
    /// The shape of the launch.
    pub shape: LaunchShape,
    /// The kernel's launch parameters. The host fills in the address of the workspace.
    pub params: LaunchParams,
    /// The number of one segment's keys that a block is sized for. For gather with clusters and for the
    /// serving kernel, this is the segment length divided by the cluster width, even if the block does not
    /// store all of those keys. For the grid kernel, it is the capacity of the candidate buffer. For the
    /// network kernel, it is the number of slots of one row. For the other kernels, it is the number of keys
    /// of one segment that a block can hold.
    pub key_capacity: u32,
    /// The bytes of workspace that the kernel needs.
    pub workspace_bytes: u64,
    /// The number of bytes at the start of the kernel's workspace that must be zero when the kernel starts.
    pub zeroed_bytes: u64,
    /// The details of the launch, if the family is [`Family::ClusterRadix`].
    pub radix_plan: Option<RadixPlan>,
    /// The details of the launch, if it runs the serving kernel.
    pub serving_plan: Option<ServingPlan>,
    /// The layout of a block's shared memory, if the launch runs the prefill kernel.
    pub prefill_memory: Option<PrefillMemory>,
}

impl SelectionLaunch {
    /// Returns a launch that needs no workspace, and has none of the family-specific details.
    pub(super) const fn new(
        family: Family,
        kernel: KernelName,
        shape: LaunchShape,
        params: LaunchParams,
        key_capacity: u32,
    ) -> Self {
        Self {
            family,
            kernel,
            shape,
            params,
            key_capacity,
            workspace_bytes: 0,
            zeroed_bytes: 0,
            radix_plan: None,
            serving_plan: None,
            prefill_memory: None,
        }
    }

    /// Returns whether `other`, a launch of the same family, has the same shape and parameters.
    pub(super) fn is_equivalent_to(&self, other: &Self) -> bool {
        self.shape == other.shape && self.params == other.params && self.serving_plan == other.serving_plan
    }
}
