//! The planner: which kernel serves a call, and how it is launched. Pure functions; no kernel uses them.
//!
//! A [`Family`] is one way to select. Its file says whether it *can* serve a [`Demand`], with which [`Launch`], and in what estimated time.
//! [`Planner::choose`] alone says which one *does*. `abi/plans.txt` shows its answers.

#[macro_use]
mod launch;

mod block;
mod choose;
mod cluster_radix;
mod cost;
mod delegates_workspace;
mod demand;
mod device;
mod held_cluster;
mod held_workspace;
mod offer;
mod report;
mod sampled_cluster;
mod sampled_grid;
mod serving;
mod sort;
mod subwarp;
mod tiles;
mod warp;

pub use choose::Planner;
pub use cluster_radix::{CLUSTER_WIDTHS, ClusterPlan, plan_cluster};
use cost::GUESSED;
pub use cost::{CostModel, ReadCosts, ServingCosts, Time};
pub use demand::{Around, Demand, Loads};
pub use device::{DeviceLimits, SMEM_RESERVED_PER_BLOCK};
pub use launch::{KernelName, Launch, LaunchShape};
pub use offer::Choice;
pub use report::{GridMethod, NoPlan, Waves, WidthReason};
pub use serving::ServingVariant;
pub use sort::SortLaunch;
pub use tiles::{TILES, Tile};

use crate::selector::Backend;

/// What a family is called.
#[derive(Clone, Copy, Debug)]
pub struct FamilyWords {
    /// Its name in measurements.
    pub name: &'static str,
    /// The backend that a plan reports.
    pub backend: Backend,
    /// Who works on a segment, in a plan's words.
    pub worker: &'static str,
}

impl Family {
    /// Whether it launches the serving kernel.
    pub fn is_serving(self) -> bool {
        self.words().name.starts_with("serving")
    }

    /// Whether it has kernels that serve options.
    pub fn has_options_form(self) -> bool {
        self.is_serving() || matches!(self, Self::Warp | Self::DelegatesWorkspace | Self::SampledCooperative)
    }
}

macro_rules! families {
    ($($family:ident $name:literal $backend:ident $worker:literal $launch:path;)*) => {
        /// A way to select: kernels that differ only in the width of their keys, or in how many they hold.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Family {
            $(#[doc = $worker] $family,)*
        }

        impl Family {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$family),*];

            /// What it is called.
            pub const fn words(self) -> FamilyWords {
                match self {
                    $(Self::$family => FamilyWords { name: $name, backend: Backend::$backend, worker: $worker },)*
                }
            }

            /// Its launch, if it can serve the demand.
            pub fn launch(self, planner: &Planner, demand: &Demand) -> Option<Launch> {
                match self {
                    $(Self::$family => $launch(planner, demand),)*
                }
            }
        }
    };
}

families! {
    Subwarp            "subwarp"             Baseline "a part of a warp per segment"                 subwarp::launch;
    Warp               "warp"                Baseline "a warp per segment"                           warp::launch;
    Block              "block"               Baseline "a thread block per segment"                   block::launch;
    BlockOfMoreThreads "block-more-threads"  Baseline "a thread block per segment"                   block::of_more_threads;
    BlockPipelined     "block-pipelined"     Baseline "a thread block for one segment after another" block::pipelined;
    HeldCluster        "held-cluster"        Cluster  "a cluster per segment"                        held_cluster::launch;
    HeldClusterLong    "held-cluster-long"   Cluster  "a cluster per segment"                        held_cluster::long;
    HeldWorkspace      "held-workspace"      Grid     "a group of thread blocks per segment"         held_workspace::launch;
    DelegatesWorkspace "delegates-workspace" Grid     "a group of thread blocks per segment"         delegates_workspace::launch;
    SampledCluster     "sampled-cluster"     Cluster  "a cluster per segment"                        sampled_cluster::launch;
    SampledBlock       "sampled-block"       Grid     "a group of thread blocks per segment"         sampled_grid::by_blocks;
    SampledCooperative "sampled-cooperative" Grid     "a group of thread blocks per segment"         sampled_grid::cooperative;
    ClusterRadix       "cluster-radix"       Cluster  "a cluster per segment"                        cluster_radix::launch;
    ServingSmall       "serving-t256"        Baseline "a thread block per segment"                   serving::by_block::<256>;
    Serving            "serving-t512"        Baseline "a thread block per segment"                   serving::by_block::<512>;
    ServingLarge       "serving-t1024"       Baseline "a thread block per segment"                   serving::by_block::<1024>;
    ServingClusterSmall "serving-cluster-t256" Cluster "a cluster per segment"                       serving::by_cluster::<256>;
    ServingCluster     "serving-cluster-t512" Cluster "a cluster per segment"                        serving::by_cluster::<512>;
    ServingClusterLarge "serving-cluster-t1024" Cluster "a cluster per segment"                      serving::by_cluster::<1024>;
}
