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
mod report;
mod sampled_cluster;
mod sampled_grid;
mod serving;
mod sort;
mod subwarp;
mod tiles;
mod warp;

pub use choose::{Choice, Planner};
pub use cluster_radix::{CLUSTER_WIDTHS, ClusterPlan, plan_cluster};
pub use cost::{CostModel, ReadCosts, ServingCosts, Time};
pub use demand::{Demand, Loads};
pub use device::DeviceLimits;
use device::SMEM_RESERVED_PER_BLOCK;
pub use launch::{KernelName, Launch, LaunchShape};
pub use report::{GridMethod, NoPlan, Waves, WidthReason};
pub use serving::ServingVariant;
pub use sort::SortLaunch;
pub use tiles::{TILES, Tile};

use crate::selector::Backend;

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

            /// Its name in measurements; the backend that a plan reports; and who works on a segment, in a plan's words.
            pub const fn words(self) -> (&'static str, Backend, &'static str) {
                match self {
                    $(Self::$family => ($name, Backend::$backend, $worker),)*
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
