//! Several segments in a warp: for up to 8 of up to 256 adjacent keys.

use super::tiles::TileSpec;
use crate::params::LaunchParams;
use crate::plan::cost::{LaunchWork, Model, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{LaunchShape, SelectionLaunch};
use crate::plan::problem::{LoadMethod, Problem};
use crate::plan::variant::Family;
use crate::policy::SubwarpPolicy;

pub(super) fn launch(demand: &Problem) -> Option<SelectionLaunch> {
    if demand.load_method != LoadMethod::Bulk || demand.max_items() > SubwarpPolicy::MAX_K {
        return None;
    }
    // There is no tile for 64-bit keys: their sorting network takes three times as many instructions.
    let (tile, kernel) = TileSpec::smallest_fitting(Family::Subwarp, demand, demand.max_segment_size)?;
    let segments_of_block = SubwarpPolicy::THREADS / tile.threads;
    let blocks = u32::try_from(demand.num_segments).ok()?.div_ceil(segments_of_block);
    let shape =
        LaunchShape::new(blocks, SubwarpPolicy::THREADS, segments_of_block * SubwarpPolicy::SEGMENT_BYTES);
    Some(SelectionLaunch::new(Family::Subwarp, kernel.name, shape, LaunchParams::NONE, tile.capacity()))
}

pub(super) fn work(
    launch: &SelectionLaunch,
    rows: UniformRows,
    demand: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    LaunchWork::new(Model::Subwarp, TileSpec::work(launch, rows, demand, limits), rows, demand, limits)
}
