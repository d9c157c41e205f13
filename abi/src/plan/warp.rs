//! A warp for each segment of up to 1,024 keys.

use super::{Demand, Family, Launch, LaunchShape, Planner};
use crate::params::LaunchParams;
use crate::policy::{WarpMemory, word_bytes};

pub(super) fn launch(_: &Planner, demand: &Demand) -> Option<Launch> {
    let keys_of_lane = demand.len().div_ceil(32).next_power_of_two().max(2);
    let kernel = kernel_among!(demand.key_width, "warp", keys_of_lane, 2, 4, 8, 16, 32);
    let selecting_bytes =
        WarpMemory::of(word_bytes(demand.key_width), keys_of_lane).bytes(demand.items(), demand.sorts);
    let warps = WarpMemory::WARPS_PER_BLOCK;
    let shape = LaunchShape::of(
        u32::try_from(demand.num_segments).ok()?.div_ceil(warps),
        32 * warps,
        warps * selecting_bytes,
    );
    Some(Launch::of(
        Family::Warp,
        kernel,
        shape,
        LaunchParams { selecting_bytes, ..LaunchParams::NONE },
        32 * keys_of_lane,
    ))
}
