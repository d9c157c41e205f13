//! Several blocks for each segment, which bound their best keys by delegates while they read. A second launch
//! selects from their candidates.

use super::{Demand, Family, Launch, LaunchShape, Planner, ReadLaunch};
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
pub(super) fn launch(planner: &Planner, demand: &Demand) -> Option<Launch> {
    let Planner { policy, limits, .. } = planner;
    let k = demand.items();
    let key_bytes = demand.key_width.bytes();
    // For narrow keys the form with options would take five times as long to compile as `sampled_cluster_32`.
    let lacks_kernel = demand.has_options && key_bytes != 4;
    if lacks_kernel || policy.read_once_max_k == 0 || k > GridPolicy::MAX_LISTED {
        return None;
    }
    let segments = u32::try_from(demand.num_segments).ok()?.max(1);
    let members = blocks_of_segment(demand, limits.multiprocessors / segments)?;
    let threads = Prefilter::POLICY.threads;
    let prefilter = Prefilter::of(key_bytes, k, members);
    // The bound would be loose, and many groups would have several keys within it.
    if prefilter.rank > threads * Prefilter::DELEGATES / 3 {
        return None;
    }
    let word = word_bytes(demand.key_width);
    let shared_bytes = |candidates| GridMemory::of(Prefilter::POLICY, word, candidates, k).bytes;
    let candidates = CANDIDATES
        .into_iter()
        .find(|&candidates| shared_bytes(candidates) <= limits.smem_per_block_optin_bytes)?;

    let kernel = kernel_of!(demand, "delegates_workspace");
    let shape = LaunchShape::of(segments * members, threads, shared_bytes(candidates));
    let params = LaunchParams { groups: segments, members, candidates, listed: k, ..LaunchParams::NONE };
    let reading = ReadLaunch {
        candidates: prefilter.rank * members,
        members,
        resident_blocks: 1,
        multiprocessors: limits.multiprocessors,
    };
    let time = limits.costs.delegates.time(demand, limits, &reading);
    Some(Launch {
        second_blocks: Some(segments),
        workspace_bytes: prefilter.segment_bytes(word, members) * u64::from(segments),
        ..Launch::of(Family::DelegatesWorkspace, kernel, shape, params, candidates, time)
    })
}

/// As many blocks as a segment has `multiprocessors`, if each thread gets a vector of 16 bytes. None for
/// fewer than two.
fn blocks_of_segment(demand: &Demand, multiprocessors: u32) -> Option<u32> {
    let vectors = demand.len() / (16 / demand.key_width.bytes());
    let blocks = multiprocessors.min(MAX_BLOCKS).min(vectors / Prefilter::POLICY.threads);
    match blocks {
        ..2 => None,
        2..=8 => Some(blocks),
        // An odd number is what was timed.
        _ if blocks.is_multiple_of(2) => Some(blocks - 1),
        _ => Some(blocks),
    }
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
