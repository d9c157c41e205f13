//! Plans the subwarp kernel, which gives each warp several segments. It supports contiguous segments of up to
//! 256 keys, and k up to 8. The keys of one segment are held in registers as a [*tile*](super::tiles).

use super::tiles::{FittingTile, TileSpec};
use crate::params::LaunchParams;
use crate::plan::cost::{LaunchWork, Model, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{LaunchShape, SelectionLaunch};
use crate::plan::problem::{LoadMethod, Problem};
use crate::plan::variant::Family;
use crate::policy::SubwarpPolicy;

pub(super) fn launch(problem: &Problem) -> Option<SelectionLaunch> {
    if problem.load_method != LoadMethod::Bulk || problem.max_items() > SubwarpPolicy::MAX_K {
        return None;
    }
    // This returns `None` for 64-bit keys. The kernel is not compiled for them, because sorting them would
    // take three times as many instructions.
    let FittingTile { tile, kernel } =
        TileSpec::smallest_fitting(Family::Subwarp, problem, problem.max_segment_size)?;
    let segments_per_block = SubwarpPolicy::THREADS / tile.threads;
    let blocks = u32::try_from(problem.num_segments).ok()?.div_ceil(segments_per_block);
    let shape =
        LaunchShape::new(blocks, SubwarpPolicy::THREADS, segments_per_block * SubwarpPolicy::SEGMENT_BYTES);
    Some(SelectionLaunch::new(Family::Subwarp, kernel.name, shape, LaunchParams::NONE, tile.capacity()))
}

pub(super) fn work(
    launch: &SelectionLaunch,
    rows: UniformRows,
    problem: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    TileSpec::work(Model::Subwarp, launch, rows, problem, limits)
}
