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

pub use cluster_radix::plan_cluster;
pub(super) use serving::hand_short_rows_to_warps;
pub use tiles::{TILES, Tile};

use crate::params::{Assignment, LaunchParams};
use crate::plan::cost::{BlockWork, Costs, Model, Outline, Rows, Work};
use crate::plan::demand::Demand;
use crate::plan::device::DeviceLimits;
use crate::plan::launch::Launch;
use crate::plan::planner::Planner;
use crate::plan::variant::{Family, Variant};
use crate::selector::Backend;

impl Family {
    /// The launch that it would be chosen with for full rows if it were forced, if it can serve the demand.
    pub fn launch(self, planner: &Planner, demand: &Demand) -> Option<Launch> {
        let rows = Rows::of(demand, demand.num_segments, demand.usual_len());
        let launches = Variant::of(self)
            .filter(|one| one.is_forced_by(self))
            .filter_map(|variant| variant.launch(planner, demand));
        launches.min_by_key(|launch| Costs::H200.time(&work(launch, rows, demand, planner)) as u64)
    }
}

impl Variant {
    /// Whether it may have a [launch](Self::launch) for the call, by tests that take next to no time.
    pub(super) fn may_serve(self, planner: &Planner, call: &Demand) -> bool {
        match self.family {
            family if family.backend() == Backend::Cluster && !planner.capability.cluster_capable() => false,
            Family::Network | Family::Subwarp | Family::Warp | Family::Block | Family::BlockOfMoreThreads => {
                call.len() <= tiles::LARGEST
            }
            Family::ClusterRadix => cluster_radix::may_have_width(self.width, &planner.policy, call),
            Family::Serving(_) | Family::ServingCluster(_) | Family::Prefill(_) => call.can_be_listed(),
            Family::Sort | Family::SampledCluster | Family::SampledCooperative => true,
        }
    }

    /// Its launch, if it can serve the demand.
    pub(super) fn launch(self, planner: &Planner, demand: &Demand) -> Option<Launch> {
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
pub(super) fn work(launch: &Launch, rows: Rows, demand: &Demand, planner: &Planner) -> Work {
    let limits = &planner.limits;
    let mut work = match (launch.family, &launch.serving, &launch.radix) {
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
    if are_copied(launch.family, rows, demand) {
        let LaunchParams { members, .. } = launch.params;
        let BlockWork { threads, neighbours, keys, .. } = work.block;
        work.model = Model::Copy;
        work.block = BlockWork {
            threads,
            neighbours,
            peers: (members - 1).into(),
            items: keys,
            ..BlockWork::default()
        };
    }
    work
}

/// What is known of that [`work`] without the launch. None for the families that take only short rows: they
/// are priced in any case.
pub(super) fn outline(variant: Variant, rows: Rows, demand: &Demand, planner: &Planner) -> Option<Outline> {
    match variant.family {
        family if are_copied(family, rows, demand) => None,
        Family::SampledCluster => Some(sampled_cluster::outline(variant.width, rows)),
        Family::SampledCooperative => {
            Some(sampled_grid::outline(variant.style, rows, demand, &planner.limits))
        }
        Family::ClusterRadix => Some(cluster_radix::outline(variant.width, &planner.policy, rows, demand)),
        Family::Serving(size) | Family::ServingCluster(size) => {
            serving::outline(variant, size, rows, demand, planner)
        }
        _ => None,
    }
}

/// Whether the family's kernel only copies these rows. Those that filter by a sample have no such shortcut: they
/// take all their steps, with every key as a candidate.
const fn are_copied(family: Family, rows: Rows, demand: &Demand) -> bool {
    let has_shortcut = !matches!(family, Family::SampledCluster | Family::SampledCooperative);
    has_shortcut && rows.items == rows.len && !demand.sorts && !demand.has_absent_keys
}

/// A step that only some launches of a kernel have.
pub(super) fn further_work(
    launch: &Launch,
    rows: Rows,
    demand: &Demand,
    limits: &DeviceLimits,
) -> Option<Work> {
    if launch.serving.is_some_and(|plan| plan.assignment == Assignment::Divided) {
        return Some(serving::work_of_division(launch, demand, limits));
    }
    if launch.family != Family::SampledCooperative || !demand.has_options {
        return None;
    }
    // The grid's kernel for options lacks the plain one's single pass over the candidates, and may find the k-th key.
    // A partition has no such pass to lose, so magnitudes cost it no more than the k-th key does.
    let work = sampled_grid::work(launch, rows, demand, limits);
    let loses_single_pass = demand.has_only_orders && work.model != Model::Partition;
    Some(Work { model: if loses_single_pass { Model::MagnitudesOfGrid } else { Model::KthOfGrid }, ..work })
}
