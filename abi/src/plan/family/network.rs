//! Rows of up to 256 keys, sorted whole by a network: for any k.

use super::{Demand, Family, Launch, LaunchShape, Planner};
use crate::key_order::KeyWidth;
use crate::params::LaunchParams;
use crate::plan::Around;
use crate::plan::cost::short_rows;
use crate::policy::Network;

/// Whether the kernel can serve the demand.
pub(in crate::plan) const fn takes(demand: &Demand) -> bool {
    demand.is_known
        && demand.len() <= Network::MAX_LEN
        // Keys of 64 bits would not fit the words that it sorts.
        && !matches!(demand.key_width, KeyWidth::W64)
        && (!demand.has_options || demand.has_only_orders)
}

/// Whether its rivals take their costs from `short_rows.rs`. Within a compaction they are compared with
/// kernels that serve the options, and the selection there is planned again.
pub(super) const fn sets_the_costs(demand: &Demand) -> bool {
    takes(demand) && !matches!(demand.around, Around::Compaction(_))
}

pub(super) fn launch(planner: &Planner, demand: &Demand) -> Option<Launch> {
    if !takes(demand) {
        return None;
    }
    let slots_log2 = Network::slots_log2(demand.len());
    let rows_of_block = Network::WARPS * (Network::SLOTS >> slots_log2);
    let blocks = u32::try_from(demand.num_segments).ok()?.div_ceil(rows_of_block);
    let shared_bytes = Network::WARPS * Network::warp_bytes(demand.key_width.bytes());
    let shape = LaunchShape::of(blocks, 32 * Network::WARPS, shared_bytes);
    let kernel = kernel_for!(demand.key_width, "network");
    let time = short_rows::network(demand).time(demand, &planner.limits);
    Some(Launch::of(Family::Network, kernel, shape, LaunchParams::NONE, 1 << slots_log2, time))
}
