//! The families, and what is known of each without a call.

use super::LaunchStyle;
use crate::selector::Backend;

/// The widths that cluster radix tries, widest first.
pub const CLUSTER_WIDTHS: [u32; 5] = [16, 8, 4, 2, 1];

/// The threads of a block of the serving kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ServingBlockSize {
    /// 256 threads.
    T256,
    /// 512 threads.
    T512,
    /// 1,024 threads.
    T1024,
}

impl ServingBlockSize {
    /// Their number.
    pub const fn threads(self) -> u32 {
        match self {
            Self::T256 => 256,
            Self::T512 => 512,
            Self::T1024 => 1024,
        }
    }
}

/// The threads of a block of the prefill kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PrefillBlockSize {
    /// 32 threads.
    T32,
    /// 64 threads.
    T64,
    /// 128 threads.
    T128,
    /// 256 threads.
    T256,
}

/// What a family is called.
#[derive(Clone, Copy, Debug)]
pub struct FamilyDescription {
    /// Its name in measurements and in saved tables.
    pub name: &'static str,
    /// The backend that a plan reports.
    pub backend: Backend,
    /// Who works on a segment, in a plan's words.
    pub worker: &'static str,
}

/// A way to select: kernels that differ only in the width of their keys, or in how many they hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Family {
    /// Several short rows in a warp, each of which is sorted whole.
    Network,
    /// Several short segments in a warp, of which few keys are selected.
    Subwarp,
    /// A warp for each segment.
    Warp,
    /// A block of few threads for each segment.
    Block,
    /// The same with more threads, for few segments.
    BlockOfMoreThreads,
    /// A block sorts all keys of a segment.
    Sort,
    /// A cluster keeps the keys within a bound from a sample.
    SampledCluster,
    /// One block does that, or several that cooperate.
    SampledCooperative,
    /// A cluster selects by radix passes. It takes any k.
    ClusterRadix,
    /// The serving kernel, with blocks of this size and no clusters.
    Serving(ServingBlockSize),
    /// The serving kernel, with a cluster of such blocks for each segment.
    ServingCluster(ServingBlockSize),
    /// The prefill kernel, with a block of this size for each segment.
    Prefill(PrefillBlockSize),
}

impl Family {
    /// All of them, with every block size. Of two variants with equal estimates the earlier one is chosen.
    pub const ALL: &[Self] = &[
        Self::Network,
        Self::Subwarp,
        Self::Warp,
        Self::Block,
        Self::BlockOfMoreThreads,
        Self::Sort,
        Self::SampledCluster,
        Self::SampledCooperative,
        Self::ClusterRadix,
        Self::Serving(ServingBlockSize::T256),
        Self::Serving(ServingBlockSize::T512),
        Self::Serving(ServingBlockSize::T1024),
        Self::ServingCluster(ServingBlockSize::T256),
        Self::ServingCluster(ServingBlockSize::T512),
        Self::ServingCluster(ServingBlockSize::T1024),
        Self::Prefill(PrefillBlockSize::T32),
        Self::Prefill(PrefillBlockSize::T64),
        Self::Prefill(PrefillBlockSize::T128),
        Self::Prefill(PrefillBlockSize::T256),
    ];

    /// Whether it launches the serving kernel.
    pub const fn is_serving(self) -> bool {
        matches!(self, Self::Serving(_) | Self::ServingCluster(_))
    }

    /// Whether it launches the prefill kernel.
    pub const fn is_prefill(self) -> bool {
        matches!(self, Self::Prefill(_))
    }

    /// Whether it has kernels that serve masks and translate indices, among other options.
    pub const fn has_options_form(self) -> bool {
        matches!(self, Self::Warp) || self.is_serving() || self.is_prefill()
    }

    /// The backend that it belongs to.
    pub const fn backend(self) -> Backend {
        match self {
            Self::SampledCluster | Self::ClusterRadix | Self::ServingCluster(_) => Backend::Cluster,
            Self::SampledCooperative => Backend::Grid,
            _ => Backend::Baseline,
        }
    }

    /// The widths of its clusters.
    pub(super) const fn widths(self) -> &'static [u32] {
        match self {
            Self::SampledCluster => &[1, 2, 4, 8],
            Self::ClusterRadix => &CLUSTER_WIDTHS,
            Self::ServingCluster(_) => &[2, 4, 8, 16],
            _ => &[1],
        }
    }

    /// The styles of each width.
    pub(super) const fn styles(self) -> &'static [LaunchStyle] {
        match self {
            Self::ClusterRadix => &[LaunchStyle::Default, LaunchStyle::HalfSharedMemory],
            Self::SampledCooperative => &[LaunchStyle::Default, LaunchStyle::Partition],
            Self::Serving(ServingBlockSize::T512) => {
                &[LaunchStyle::Default, LaunchStyle::LateLoads, LaunchStyle::Divided]
            }
            Self::Serving(ServingBlockSize::T1024) => &[LaunchStyle::Default, LaunchStyle::Divided],
            _ => &[LaunchStyle::Default],
        }
    }

    /// What it is called.
    pub const fn description(self) -> FamilyDescription {
        let worker = match (self, self.backend()) {
            (Self::Network, _) => "a sorting network for several rows in a warp",
            (Self::Subwarp, _) => "a part of a warp per row",
            (Self::Warp, _) => "a warp per row",
            (_, Backend::Baseline) => "a thread block per row",
            (_, Backend::Cluster) => "a cluster of thread blocks per row",
            (_, Backend::Grid) => "a group of thread blocks per row",
        };
        FamilyDescription { name: self.name(), backend: self.backend(), worker }
    }

    /// Saved tables hold these names, so they must not change.
    const fn name(self) -> &'static str {
        match self {
            Self::Network => "network",
            Self::Subwarp => "subwarp",
            Self::Warp => "warp",
            Self::Block => "block",
            Self::BlockOfMoreThreads => "block-more-threads",
            Self::Sort => "sort",
            Self::SampledCluster => "sampled-cluster",
            Self::SampledCooperative => "sampled-cooperative",
            Self::ClusterRadix => "cluster-radix",
            Self::Serving(ServingBlockSize::T256) => "serving-t256",
            Self::Serving(ServingBlockSize::T512) => "serving-t512",
            Self::Serving(ServingBlockSize::T1024) => "serving-t1024",
            Self::ServingCluster(ServingBlockSize::T256) => "serving-cluster-t256",
            Self::ServingCluster(ServingBlockSize::T512) => "serving-cluster-t512",
            Self::ServingCluster(ServingBlockSize::T1024) => "serving-cluster-t1024",
            Self::Prefill(PrefillBlockSize::T32) => "prefill-t32",
            Self::Prefill(PrefillBlockSize::T64) => "prefill-t64",
            Self::Prefill(PrefillBlockSize::T128) => "prefill-t128",
            Self::Prefill(PrefillBlockSize::T256) => "prefill-t256",
        }
    }
}
