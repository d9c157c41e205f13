//! The kernel families, and their properties that do not depend on a call.

use super::LaunchStyle;
use crate::selector::Backend;

/// All cluster widths that a launch can have, widest first. Cluster radix has variants for each of them.
pub const CLUSTER_WIDTHS: [u32; 5] = [16, 8, 4, 2, 1];

/// The block sizes that the serving kernel is compiled for.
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
    /// Returns the number of threads per block.
    pub const fn threads(self) -> u32 {
        match self {
            Self::T256 => 256,
            Self::T512 => 512,
            Self::T1024 => 1024,
        }
    }
}

/// The block sizes that the prefill kernel is compiled for.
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

/// How plans, measurements and tuning tables describe a family.
#[derive(Clone, Copy, Debug)]
pub struct FamilyDescription {
    /// The family's name in measurements and in saved tuning tables.
    pub name: &'static str,
    /// The backend that a plan reports.
    pub backend: Backend,
    /// Which threads work on a segment, as a phrase for the printed plan, such as "a warp per row".
    pub worker: &'static str,
}

/// A set of selection kernels that the planner treats alike. They differ in their key width, in how many keys
/// they hold, or in features such as support for options.
///
/// Most families are named after their algorithm in `docs/design.md`. The others match the names in saved
/// tuning tables, which cannot change:
///
/// | family | algorithm |
/// | --- | --- |
/// | `SampledCluster` | gather, with a cluster. "Sampled" refers to the key sample that gives the bound |
/// | `SampledCooperative` | gather, with a grid. Its blocks cooperate, but it is not a CUDA cooperative launch |
/// | `BlockOfMoreThreads` | block, with more threads than `Block` |
/// | `Sort` | the interpolation sort, used to select |
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Family {
    /// Each warp fully sorts several short rows with a sorting network.
    Network,
    /// Each warp selects a few keys from each of several short segments.
    Subwarp,
    /// One warp holds each segment in registers.
    Warp,
    /// One block with few threads holds each segment in registers.
    Block,
    /// Like `Block`, but with two to four times as many threads, which is faster if there are few segments.
    BlockOfMoreThreads,
    /// One block sorts all keys of each segment.
    Sort,
    /// The gather algorithm with a cluster per segment. The blocks keep only the keys that pass a bound,
    /// which they estimate from a key sample.
    SampledCluster,
    /// The gather algorithm without clusters, also called the *grid kernel*. Each segment gets one block, or
    /// a group of blocks that exchange results through the workspace.
    SampledCooperative,
    /// A cluster selects from each segment by radix passes. It supports any k.
    ClusterRadix,
    /// The serving kernel, with blocks of this size and no clusters.
    Serving(ServingBlockSize),
    /// The serving kernel, with blocks of this size and a cluster for each segment.
    ServingCluster(ServingBlockSize),
    /// The prefill kernel, with a block of this size for each segment.
    Prefill(PrefillBlockSize),
}

impl Family {
    /// All families, with every block size. If two variants have equal estimates, the earlier one is chosen.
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

    /// Returns whether the family runs the serving kernel.
    pub const fn is_serving(self) -> bool {
        matches!(self, Self::Serving(_) | Self::ServingCluster(_))
    }

    /// Returns whether the family runs the prefill kernel.
    pub const fn is_prefill(self) -> bool {
        matches!(self, Self::Prefill(_))
    }

    /// Returns whether the family has kernels that apply options such as masks or index translation. The
    /// network and grid kernels do not count: they support only a few options of other kinds, such as
    /// selection by magnitude.
    pub const fn has_options_form(self) -> bool {
        matches!(self, Self::Warp) || self.is_serving() || self.is_prefill()
    }

    /// Returns the backend that the family belongs to.
    pub const fn backend(self) -> Backend {
        match self {
            Self::SampledCluster | Self::ClusterRadix | Self::ServingCluster(_) => Backend::Cluster,
            Self::SampledCooperative => Backend::Grid,
            _ => Backend::Baseline,
        }
    }

    /// Returns the cluster widths of the family's variants. A family without clusters has the width 1.
    pub(super) const fn widths(self) -> &'static [u32] {
        match self {
            Self::SampledCluster => &[1, 2, 4, 8],
            Self::ClusterRadix => &CLUSTER_WIDTHS,
            Self::ServingCluster(_) => &[2, 4, 8, 16],
            _ => &[1],
        }
    }

    /// Returns the launch styles that the family has at each cluster width.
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

    /// Returns the family's name, and how a plan describes it.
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

    /// Returns the family's name. Saved tuning tables contain these names, so they must not change.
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
