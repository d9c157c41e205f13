//! The table of families. The file of each says whether a variant can serve a call, with which launch, and
//! in what estimated time.

mod block;
mod cluster_radix;
mod delegates_workspace;
mod held_cluster;
mod held_workspace;
mod sampled_cluster;
mod sampled_grid;
pub(super) mod serving;
mod subwarp;
mod tiles;
mod warp;

pub(super) use block::sorts_by_network;
pub use cluster_radix::{CLUSTER_WIDTHS, ClusterPlan, plan_cluster};
pub use serving::ServingVariant;
pub use tiles::{TILES, Tile};

use super::{Demand, DeviceLimits, Form, GUESSED, KernelName, Launch, LaunchShape, Loads, Planner, Variant};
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

bitflags::bitflags! {
    /// The calls for which the estimates of a family hold. For other calls the planner takes it only if nothing else serves them.
    #[derive(Clone, Copy)]
    pub(super) struct Trusted: u8 {
        /// Calls that the serving kernel is not made for: plain ones, and those whose keys or `k` it does not take.
        const PLAIN = 1;
        /// Its calls with options, and with lengths that the host knows.
        const OPTIONS = 2;
        /// Its calls with lengths on the device. A family that is sized for the longest row takes as long for any other.
        const LENGTHS = 4;
        /// Of all these, only calls with long rows: the family has not been timed on short ones.
        const IF_LONG = 8;
        /// Plain calls with usual rows, if the launch [suits them](serving::suits_plain_call).
        const USUAL_ROWS = 16;
    }
}

macro_rules! families {
    ($($family:ident $name:literal $backend:ident $worker:ident $launch:path, $widths:expr, [$($form:ident),*], $($trusted:ident)|*;)*) => {
        /// A way to select: kernels that differ only in the width of their keys, or in how many they hold.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Family {
            $(#[doc = concat!("`", $name, "`.")] $family,)*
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

            /// The widths of its clusters, the forms that each has beside the usual one, and the calls for which its estimates hold.
            pub(super) fn row(self) -> (&'static [u32], &'static [Form], Trusted) {
                match self {
                    $(Self::$family => (&$widths, &[$(Form::$form),*], Trusted::empty() $(| Trusted::$trusted)*),)*
                }
            }
        }

        impl Variant {
            /// Its launch, if it can serve the demand.
            pub(super) fn launch(self, planner: &Planner, demand: &Demand) -> Option<Launch> {
                match self.family {
                    $(Family::$family => $launch(self, planner, demand),)*
                }
            }
        }
    };
}

const LANES: &str = "a part of a warp per segment";
const WARP: &str = "a warp per segment";
const BLOCK: &str = "a thread block per segment";
const IN_TURN: &str = "a thread block for one segment after another";
const CLUSTER: &str = "a cluster per segment";
const GROUP: &str = "a group of thread blocks per segment";

families! {
    Subwarp             "subwarp"               Baseline LANES   subwarp::launch,             [1],            [],                        PLAIN | LENGTHS;
    Warp                "warp"                  Baseline WARP    warp::launch,                [1],            [],                        PLAIN | OPTIONS | LENGTHS;
    Block               "block"                 Baseline BLOCK   block::launch,               [1],            [],                        PLAIN;
    BlockOfMoreThreads  "block-more-threads"    Baseline BLOCK   block::of_more_threads,      [1],            [],                        PLAIN;
    BlockPipelined      "block-pipelined"       Baseline IN_TURN block::pipelined,            [1],            [],                        PLAIN;
    HeldCluster         "held-cluster"          Cluster  CLUSTER held_cluster::launch,        [1, 2, 4, 8],   [],                        PLAIN | IF_LONG;
    HeldClusterLong     "held-cluster-long"     Cluster  CLUSTER held_cluster::launch,        [1, 2, 4, 8],   [],                        PLAIN | IF_LONG;
    HeldWorkspace       "held-workspace"        Grid     GROUP   held_workspace::launch,      [1],            [],                        PLAIN | IF_LONG;
    DelegatesWorkspace  "delegates-workspace"   Grid     GROUP   delegates_workspace::launch, [1],            [],                        PLAIN | OPTIONS | IF_LONG;
    SampledCluster      "sampled-cluster"       Cluster  CLUSTER sampled_cluster::launch,     [1, 2, 4, 8],   [],                        PLAIN | IF_LONG;
    SampledCooperative  "sampled-cooperative"   Grid     GROUP   sampled_grid::cooperative,   [1],            [],                        PLAIN | OPTIONS | IF_LONG;
    ClusterRadix        "cluster-radix"         Cluster  CLUSTER cluster_radix::launch,       CLUSTER_WIDTHS, [Half],                    PLAIN | IF_LONG;
    ServingSmall        "serving-t256"          Baseline BLOCK   serving::launch::<256>,      [1],            [Late, Streamed, Divided], OPTIONS | LENGTHS | USUAL_ROWS;
    Serving             "serving-t512"          Baseline BLOCK   serving::launch::<512>,      [1],            [Late, Streamed, Divided], OPTIONS | LENGTHS | USUAL_ROWS;
    ServingLarge        "serving-t1024"         Baseline BLOCK   serving::launch::<1024>,     [1],            [Late, Streamed, Divided], OPTIONS | LENGTHS | USUAL_ROWS;
    ServingClusterSmall "serving-cluster-t256"  Cluster  CLUSTER serving::launch::<256>,      [2, 4, 8, 16],  [Late, Streamed],          OPTIONS | LENGTHS | USUAL_ROWS;
    ServingCluster      "serving-cluster-t512"  Cluster  CLUSTER serving::launch::<512>,      [2, 4, 8, 16],  [Late, Streamed],          OPTIONS | LENGTHS | USUAL_ROWS;
    ServingClusterLarge "serving-cluster-t1024" Cluster  CLUSTER serving::launch::<1024>,     [2, 4, 8, 16],  [Late, Streamed],          OPTIONS | LENGTHS | USUAL_ROWS;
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

    /// The launch that it would be chosen with, if it can serve the demand.
    pub fn launch(self, planner: &Planner, demand: &Demand) -> Option<Launch> {
        let launches = Variant::of(self).filter_map(|variant| variant.launch(planner, demand));
        launches.min_by_key(|launch| (!launch.is_trusted, launch.time))
    }
}
