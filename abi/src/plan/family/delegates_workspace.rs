//! Several blocks for each segment, which bound their best keys by delegates while they read. A second launch
//! selects from their candidates.

use super::{Demand, Family, Launch, LaunchShape, Planner, Variant};
use crate::params::LaunchParams;
use crate::policy::{GridMemory, GridPolicy, Prefilter, word_bytes};

/// Candidates that a block has room for at a second attempt, if the device allows it, or else. More would
/// take memory from the L1 cache, through which the keys pass.
const CANDIDATES: [u32; 2] = [8192, Prefilter::POLICY.threads * Prefilter::DELEGATES];

/// The most blocks of a segment: the block that selects has four threads for the candidates of each.
const MAX_BLOCKS: u32 = Prefilter::POLICY.threads / 4;

/// Plans a launch in which all blocks run at once, with at least two for each segment. None if the policy
/// does not allow it, if the device has too few multiprocessors or too little shared memory, or if k is too
/// large for the delegates of a block.
pub(super) fn launch(_: Variant, planner: &Planner, demand: &Demand) -> Option<Launch> {
    let Planner { policy, limits, .. } = planner;
    let (segments, len) = (u32::try_from(demand.num_segments).ok()?.max(1), demand.len());
    let k = demand.items();
    let (key_bytes, word) = (demand.key_width.bytes(), word_bytes(demand.key_width));
    let threads = Prefilter::POLICY.threads;
    let blocks = (limits.multiprocessors / segments).min(MAX_BLOCKS).min(len / (16 / key_bytes) / threads);
    // For narrow keys the form with options would take five times as long to compile as `sampled_cluster_32`.
    let lacks_form = demand.has_options && key_bytes != 4;
    if lacks_form || policy.read_once_max_k == 0 || blocks < 2 || k > GridPolicy::MAX_LISTED {
        return None;
    }
    // An odd number is what was timed.
    let blocks = if blocks > 8 { (blocks - 1) | 1 } else { blocks };
    let prefilter = Prefilter::of(key_bytes, k, blocks);
    let bytes = |candidates| GridMemory::of(Prefilter::POLICY, word, candidates, k).bytes;
    let candidates =
        CANDIDATES.into_iter().find(|&candidates| bytes(candidates) <= limits.smem_per_block_optin_bytes)?;
    // Otherwise the bound is loose, and many groups have several keys within it.
    let are_few = prefilter.rank <= threads * Prefilter::DELEGATES / 3;
    let shape = LaunchShape::of(segments * blocks, threads, bytes(candidates));
    let params =
        LaunchParams { groups: segments, members: blocks, candidates, listed: k, ..LaunchParams::NONE };
    let (kernel, kept) = (kernel_of!(demand, "delegates_workspace"), prefilter.rank * blocks);
    let time = limits.costs.delegates.time(demand, limits, kept, [blocks, 1, limits.multiprocessors]);
    are_few.then_some(Launch {
        second_blocks: Some(segments),
        workspace_bytes: prefilter.segment_bytes(word, blocks) * u64::from(segments),
        ..Launch::of(Family::DelegatesWorkspace, kernel, shape, params, candidates, time)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key_order::KeyWidth;
    use crate::plan::family::sampled_grid::tests::demand;

    /// What the documentation of `workspace_bytes` says.
    #[test]
    fn the_workspace_is_small() {
        for (key_width, segments) in
            KeyWidth::ALL.into_iter().flat_map(|width| (1..=66).map(move |n| (width, n)))
        {
            let demand = Demand { key_width, ..demand(segments, 1 << 30, 4096, false) };
            assert!(
                Family::DelegatesWorkspace
                    .launch(&Planner::H200, &demand)
                    .is_none_or(|launch| launch.workspace_bytes <= segments * (825 << 10))
            );
        }
    }

    #[test]
    fn segments_share_the_multiprocessors() {
        let blocks = |num_segments, max_segment_size, max_k| {
            let demand = demand(num_segments, max_segment_size, max_k, max_k <= 2048);
            Some(Family::DelegatesWorkspace.launch(&Planner::H200, &demand)?.params.members)
        };
        let of_segments = [1, 2, 8, 16, 66, 67].map(|segments| blocks(segments, 1 << 24, 1024));
        assert_eq!(of_segments, [Some(127), Some(65), Some(15), Some(8), Some(2), None]);
        // Each thread has at least one vector.
        assert_eq!([4095, 4096, 20_000].map(|len| blocks(1, len, 10)), [None, Some(2), Some(9)]);
        assert_eq!([4096, 4097].map(|k| blocks(1, 1 << 24, k)), [Some(127), None]);
        assert_eq!([2048, 4096].map(|k| blocks(66, 1 << 24, k)), [Some(2), None]);
    }
}
