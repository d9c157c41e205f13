//! Dispatches to the planning code of each kernel [`Family`]. A family's module provides these functions:
//!
//! | function | result |
//! | --- | --- |
//! | `launch` | the launch for a problem, or `None` if the variant does not support the problem |
//! | `work` | the quantities that the launch's time depends on, and the cost [`Model`] that applies |
//! | `cost_bound` (optional) | lower bounds on that work, which give a lower bound on the time |
//!
//! A [`Problem`] describes a call, and a [`Variant`] is one way to launch a family. A *width* is the number
//! of blocks per cluster. The [parent module](super) defines the planner's other terms.
//!
//! The gather algorithm has two families: `SampledCluster` is planned in [`gather_cluster`], and
//! `SampledCooperative`, the *grid kernel*, in [`gather_grid`]. [`Family`] explains their names.

mod block;
mod cluster_radix;
mod gather_cluster;
mod gather_grid;
mod network;
mod prefill;
mod segment_sort;
mod serving;
mod subwarp;
mod tiles;
mod warp;

pub use cluster_radix::{plan_cluster_radix, portable_radix_kernel};
pub(super) use serving::split_off_short_rows;
pub use tiles::{TILES, TileSpec};

use crate::params::RowAssignment;
use crate::plan::cost::{BlockWork, CostBound, Costs, LaunchWork, Model, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::SelectionLaunch;
use crate::plan::planner::Planner;
use crate::plan::problem::Problem;
use crate::plan::variant::{Family, Variant};
use crate::selector::Backend;

impl Family {
    /// Returns the launch of this family's fastest variant, assuming that every row has the length that the
    /// launch is sized for. Tests use it to learn which launch to expect when they force the family. The
    /// [styles](super::LaunchStyle) `Divided` and `LateLoads` are not considered. Returns `None` if none of
    /// the remaining variants supports the problem.
    pub fn launch_if_forced(self, planner: &Planner, problem: &Problem) -> Option<SelectionLaunch> {
        let rows = UniformRows::new(problem, problem.num_segments, problem.typical_len());
        let launches = Variant::for_family(self)
            .filter(|variant| variant.is_eligible_when_forcing(self))
            .filter_map(|variant| variant.launch(planner, problem));
        launches.min_by_key(|launch| Costs::H200.time(&work(launch, rows, problem, planner)) as u64)
    }
}

impl Variant {
    /// Returns false if a quick check shows that the variant has no [launch](Self::launch) for the call. If
    /// it returns true, planning the launch may still fail.
    pub(super) fn may_support(self, planner: &Planner, call: &Problem) -> bool {
        match self.family {
            family if family.backend() == Backend::Cluster && !planner.capability.cluster_capable() => false,
            Family::Network | Family::Subwarp | Family::Warp | Family::Block | Family::BlockOfMoreThreads => {
                call.max_len() <= tiles::MAX_TILE_KEYS
            }
            Family::ClusterRadix => cluster_radix::may_have_width(self.width, &planner.policy, call),
            Family::Serving(_) | Family::ServingCluster(_) | Family::Prefill(_) => {
                call.is_within_serving_limits()
            }
            Family::Sort | Family::SampledCluster | Family::SampledCooperative => true,
        }
    }

    /// Plans the launch of the variant's selection kernel. Returns `None` if the kernel does not support the
    /// problem.
    pub(super) fn launch(self, planner: &Planner, problem: &Problem) -> Option<SelectionLaunch> {
        match self.family {
            Family::Network => network::launch(problem),
            Family::Subwarp => subwarp::launch(problem),
            Family::Warp => warp::launch(problem),
            Family::Block | Family::BlockOfMoreThreads => block::launch(self.family, problem),
            Family::Sort => segment_sort::launch(planner, problem),
            Family::SampledCluster => gather_cluster::launch(self.width, planner, problem),
            Family::SampledCooperative => {
                // The style says whether the grid kernel first filters the keys, or partitions them at once.
                Some(gather_grid::launch(self.style, problem, &planner.limits))
            }
            Family::ClusterRadix => cluster_radix::launch(self, planner, problem),
            Family::Serving(size) | Family::ServingCluster(size) => {
                serving::launch(self, size, planner, problem)
            }
            Family::Prefill(size) => prefill::launch(size, planner, problem),
        }
    }
}

/// Returns the quantities that the time of `launch` depends on, if it processes `rows`.
pub(super) fn work(
    launch: &SelectionLaunch,
    rows: UniformRows,
    problem: &Problem,
    planner: &Planner,
) -> LaunchWork {
    let limits = &planner.limits;
    let mut work = match (launch.family, &launch.serving_plan, &launch.radix_plan) {
        (_, Some(plan), _) => serving::work(launch.shape, plan, rows, problem, limits),
        (_, _, Some(plan)) => cluster_radix::work(plan, &planner.policy, rows, problem, limits),
        // These three families return early, because `Model::Copy` never applies to them.
        (Family::Network, ..) => return network::work(launch, rows, problem, limits),
        (Family::Sort, ..) => return segment_sort::work(launch, rows, problem, limits),
        (Family::Subwarp, ..) => return subwarp::work(launch, rows, problem, limits),
        (Family::Warp, ..) => warp::work(launch, rows, problem, limits),
        (Family::SampledCluster, ..) => gather_cluster::work(launch, rows, problem, limits),
        (Family::SampledCooperative, ..) => gather_grid::work(launch, rows, problem, limits),
        (Family::Prefill(size), ..) => prefill::work(size, launch, rows, problem, limits),
        // Only the two block families remain.
        _ => block::work(launch, rows, problem, limits),
    };
    if is_copy_only(launch.family, rows, problem) {
        let blocks_per_row = launch.params.members;
        let BlockWork { threads, cluster_neighbors, keys, .. } = work.block;
        work.model = Model::Copy;
        work.block = BlockWork {
            threads,
            cluster_neighbors,
            row_peers: (blocks_per_row - 1).into(),
            // Every key that the block reads is an item.
            items: keys,
            ..BlockWork::default()
        };
    }
    work
}

/// Returns lower bounds on a variant's [`work`] without planning its launch. Returns `None` if none are
/// known, as for the prefill kernel, the sort, and the families that hold a row in registers. The caller then
/// uses 0 as the lower bound on the selection kernel's time.
pub(super) fn cost_bound(
    variant: Variant,
    rows: UniformRows,
    problem: &Problem,
    planner: &Planner,
) -> Option<CostBound> {
    match variant.family {
        family if is_copy_only(family, rows, problem) => None,
        Family::SampledCluster => Some(gather_cluster::cost_bound(variant.width, rows)),
        Family::SampledCooperative => {
            Some(gather_grid::cost_bound(variant.style, rows, problem, &planner.limits))
        }
        Family::ClusterRadix => {
            Some(cluster_radix::cost_bound(variant.width, &planner.policy, rows, problem))
        }
        Family::Serving(size) | Family::ServingCluster(size) => {
            serving::cost_bound(variant, size, rows, problem, planner)
        }
        _ => None,
    }
}

/// Returns whether the family's kernel only copies `rows`, because all keys are selected, they need not be
/// sorted by key, and no option excludes any. The result does not apply to the network, sort and subwarp
/// kernels, whose own models cover such calls. The two gather families have no such shortcut: they run all of
/// their steps, with every key as a candidate.
const fn is_copy_only(family: Family, rows: UniformRows, problem: &Problem) -> bool {
    let has_shortcut = !matches!(family, Family::SampledCluster | Family::SampledCooperative);
    has_shortcut && rows.items == rows.len && !problem.is_sorted && !problem.excludes_keys
}

/// Returns the work of a step that only some launches of a kernel have: assigning the rows in a
/// [divided](crate::plan::LaunchStyle::Divided) launch, or applying options in the grid kernel.
pub(super) fn optional_step_work(
    launch: &SelectionLaunch,
    rows: UniformRows,
    problem: &Problem,
    limits: &DeviceLimits,
) -> Option<LaunchWork> {
    if launch.serving_plan.is_some_and(|plan| plan.assignment == RowAssignment::Divided) {
        return Some(serving::row_assignment_work(launch, problem, limits));
    }
    if launch.family != Family::SampledCooperative || !problem.has_options {
        return None;
    }
    // The grid kernel supports two kinds of options: selection by magnitude, and outputs about the k-th key.
    // The version that is compiled for options lacks a shortcut, which selects from the candidates in a
    // single pass. `GridMagnitudes` is the time that a call loses without the shortcut. A partition never
    // takes the shortcut anyway, so it is charged `GridKthKey` for either option.
    let work = gather_grid::work(launch, rows, problem, limits);
    // Selection by magnitude is the only option that both the grid kernel and the network kernel support.
    let has_only_magnitude_option = problem.has_only_network_options;
    let loses_single_pass = has_only_magnitude_option && work.model != Model::GridPartition;
    Some(LaunchWork {
        model: if loses_single_pass { Model::GridMagnitudes } else { Model::GridKthKey },
        ..work
    })
}
