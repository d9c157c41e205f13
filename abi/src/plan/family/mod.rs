//! The families. The file of each says whether a variant can serve a call, with which launch, and in what
//! estimated time. `table.rs` has what is known of them without a call.

mod block;
mod cluster_radix;
pub(super) mod network;
pub(super) mod prefill;
mod sampled_cluster;
mod sampled_grid;
mod segment_sort;
pub(super) mod serving;
mod subwarp;
mod table;
mod tiles;
mod warp;

pub(super) use block::sorts_by_network;
pub use cluster_radix::{CLUSTER_WIDTHS, ClusterPlan, plan_cluster};
pub use prefill::PrefillSize;
pub(super) use segment_sort::selects_by_sorting;
pub use serving::{BlockSize, ServingMode};
pub use table::FamilyWords;
pub use tiles::{TILES, Tile};

use super::cost::{ReadLaunch, WaveCosts};
use super::rank::Score;
use super::{Demand, DeviceLimits, Form, GUESSED, KernelName, Launch, LaunchShape, Loads, Planner, Variant};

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
    /// One block does that, or several in a cooperative launch.
    SampledCooperative,
    /// A cluster selects by radix passes. It takes any k.
    ClusterRadix,
    /// The serving kernel, with blocks of this size and no clusters.
    Serving(BlockSize),
    /// The serving kernel, with a cluster of such blocks for each segment.
    ServingCluster(BlockSize),
    /// The prefill kernel, with a block of this size for each segment.
    Prefill(PrefillSize),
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
        Self::Serving(BlockSize::T256),
        Self::Serving(BlockSize::T512),
        Self::Serving(BlockSize::T1024),
        Self::ServingCluster(BlockSize::T256),
        Self::ServingCluster(BlockSize::T512),
        Self::ServingCluster(BlockSize::T1024),
        Self::Prefill(PrefillSize::T32),
        Self::Prefill(PrefillSize::T64),
        Self::Prefill(PrefillSize::T128),
        Self::Prefill(PrefillSize::T256),
    ];

    /// Whether it launches the serving kernel.
    pub const fn is_serving(self) -> bool {
        matches!(self, Self::Serving(_) | Self::ServingCluster(_))
    }

    /// Whether it launches the prefill kernel.
    pub const fn is_prefill(self) -> bool {
        matches!(self, Self::Prefill(_))
    }

    /// The launch that it would be chosen with, if it can serve the demand.
    pub fn launch(self, planner: &Planner, demand: &Demand) -> Option<Launch> {
        let launches = Variant::of(self).filter_map(|variant| variant.launch(planner, demand));
        launches.min_by_key(Score::within_family)
    }
}

impl Variant {
    /// Its launch, if it can serve the demand.
    pub(super) fn launch(self, planner: &Planner, demand: &Demand) -> Option<Launch> {
        match self.family {
            Family::Network => network::launch(planner, demand),
            Family::Subwarp => subwarp::launch(planner, demand),
            Family::Warp => warp::launch(planner, demand),
            Family::Block => block::of_few_threads(planner, demand),
            Family::BlockOfMoreThreads => block::of_more_threads(planner, demand),
            Family::Sort => segment_sort::launch(planner, demand),
            Family::SampledCluster => sampled_cluster::launch(self.width, planner, demand),
            Family::SampledCooperative => Some(sampled_grid::launch(self.form, demand, &planner.limits)),
            Family::ClusterRadix => cluster_radix::launch(self, planner, demand),
            Family::Serving(size) | Family::ServingCluster(size) => {
                serving::launch(self, size, planner, demand)
            }
            Family::Prefill(size) => prefill::launch(size, planner, demand),
        }
    }
}
