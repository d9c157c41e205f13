//! The file of each family says whether a variant can serve a call, with which launch, and what the time of
//! that launch depends on.

mod block;
mod cluster_radix;
mod network;
mod prefill;
mod sampled_cluster;
mod sampled_grid;
mod segment_sort;
mod serving;
mod subwarp;
mod tiles;
mod warp;

pub use cluster_radix::plan_cluster_radix;
pub(super) use serving::split_off_short_rows;
pub use tiles::{TILES, TileSpec};

use crate::params::{LaunchParams, RowAssignment};
use crate::plan::cost::{BlockWork, CostBound, Costs, LaunchWork, Model, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::SelectionLaunch;
use crate::plan::planner::Planner;
use crate::plan::problem::Problem;
use crate::plan::variant::{Family, Variant};
use crate::selector::Backend;

impl Family {
    /// The launch that it would be chosen with for full rows if it were forced, if it can serve the demand.
    pub fn launch_if_forced(self, planner: &Planner, demand: &Problem) -> Option<SelectionLaunch> {
        let rows = UniformRows::new(demand, demand.num_segments, demand.typical_len());
        let launches = Variant::for_family(self)
            .filter(|one| one.is_eligible_when_forcing(self))
            .filter_map(|variant| variant.launch(planner, demand));
        launches.min_by_key(|launch| Costs::H200.time(&work(launch, rows, demand, planner)) as u64)
    }
}

impl Variant {
    /// Whether it may have a [launch](Self::launch) for the call, by tests that take next to no time.
    pub(super) fn may_support(self, planner: &Planner, call: &Problem) -> bool {
        match self.family {
            family if family.backend() == Backend::Cluster && !planner.capability.cluster_capable() => false,
            Family::Network | Family::Subwarp | Family::Warp | Family::Block | Family::BlockOfMoreThreads => {
                call.max_len() <= tiles::MAX_TILE_KEYS
            }
            Family::ClusterRadix => cluster_radix::may_have_width(self.width, &planner.policy, call),
            Family::Serving(_) | Family::ServingCluster(_) | Family::Prefill(_) => call.supports_item_list(),
            Family::Sort | Family::SampledCluster | Family::SampledCooperative => true,
        }
    }

    /// Its launch, if it can serve the demand.
    pub(super) fn launch(self, planner: &Planner, demand: &Problem) -> Option<SelectionLaunch> {
        match self.family {
            Family::Network => network::launch(demand),
            Family::Subwarp => subwarp::launch(demand),
            Family::Warp => warp::launch(demand),
            Family::Block | Family::BlockOfMoreThreads => block::launch(self.family, demand),
            Family::Sort => segment_sort::launch(planner, demand),
            Family::SampledCluster => sampled_cluster::launch(self.width, planner, demand),
            Family::SampledCooperative => Some(sampled_grid::launch(self.style, demand, &planner.limits)),
            Family::ClusterRadix => cluster_radix::launch(self, planner, demand),
            Family::Serving(size) | Family::ServingCluster(size) => {
                serving::launch(self, size, planner, demand)
            }
            Family::Prefill(size) => prefill::launch(size, planner, demand),
        }
    }
}

/// What the time of a launch depends on, if it serves these `rows` of the demand.
pub(super) fn work(
    launch: &SelectionLaunch,
    rows: UniformRows,
    demand: &Problem,
    planner: &Planner,
) -> LaunchWork {
    let limits = &planner.limits;
    let mut work = match (launch.family, &launch.serving_plan, &launch.radix_plan) {
        (_, Some(plan), _) => serving::work((launch.shape, plan), rows, demand, limits),
        (_, _, Some(plan)) => cluster_radix::work(plan, &planner.policy, rows, demand, limits),
        (Family::Network, ..) => return network::work(launch, rows, demand, limits),
        (Family::Sort, ..) => return segment_sort::work(launch, rows, demand, limits),
        (Family::Subwarp, ..) => return subwarp::work(launch, rows, demand, limits),
        (Family::Warp, ..) => warp::work(launch, rows, demand, limits),
        (Family::SampledCluster, ..) => sampled_cluster::work(launch, rows, demand, limits),
        (Family::SampledCooperative, ..) => sampled_grid::work(launch, rows, demand, limits),
        (Family::Prefill(size), ..) => prefill::work(size, launch, rows, demand, limits),
        _ => block::work(launch, rows, demand, limits),
    };
    if is_copy_only(launch.family, rows, demand) {
        let LaunchParams { members, .. } = launch.params;
        let BlockWork { threads, cluster_neighbors, keys, .. } = work.block;
        work.model = Model::Copy;
        work.block = BlockWork {
            threads,
            cluster_neighbors,
            row_peers: (members - 1).into(),
            items: keys,
            ..BlockWork::default()
        };
    }
    work
}

/// What is known of that [`work`] without the launch. None for the families that take only short rows: they
/// are priced in any case.
pub(super) fn cost_bound(
    variant: Variant,
    rows: UniformRows,
    demand: &Problem,
    planner: &Planner,
) -> Option<CostBound> {
    match variant.family {
        family if is_copy_only(family, rows, demand) => None,
        Family::SampledCluster => Some(sampled_cluster::cost_bound(variant.width, rows)),
        Family::SampledCooperative => {
            Some(sampled_grid::cost_bound(variant.style, rows, demand, &planner.limits))
        }
        Family::ClusterRadix => Some(cluster_radix::cost_bound(variant.width, &planner.policy, rows, demand)),
        Family::Serving(size) | Family::ServingCluster(size) => {
            serving::cost_bound(variant, size, rows, demand, planner)
        }
        _ => None,
    }
}

/// Whether the family's kernel only copies these rows. Those that filter by a sample have no such shortcut: they
/// take all their steps, with every key as a candidate.
const fn is_copy_only(family: Family, rows: UniformRows, demand: &Problem) -> bool {
    let has_shortcut = !matches!(family, Family::SampledCluster | Family::SampledCooperative);
    has_shortcut && rows.items == rows.len && !demand.is_sorted && !demand.has_absent_keys
}

/// A step that only some launches of a kernel have.
pub(super) fn optional_step_work(
    launch: &SelectionLaunch,
    rows: UniformRows,
    demand: &Problem,
    limits: &DeviceLimits,
) -> Option<LaunchWork> {
    if launch.serving_plan.is_some_and(|plan| plan.assignment == RowAssignment::Divided) {
        return Some(serving::row_assignment_work(launch, demand, limits));
    }
    if launch.family != Family::SampledCooperative || !demand.has_options {
        return None;
    }
    // The grid's kernel for options lacks the plain one's single pass over the candidates, and may find the k-th key.
    // A partition has no such pass to lose, so magnitudes cost it no more than the k-th key does.
    let work = sampled_grid::work(launch, rows, demand, limits);
    let loses_single_pass = demand.has_only_order_options && work.model != Model::GridPartition;
    Some(LaunchWork {
        model: if loses_single_pass { Model::GridMagnitudes } else { Model::GridKthKey },
        ..work
    })
}
