//! The agents of a warp or a block per segment.

use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::{Flags, KernelParams};
use cluster_topk_emulate::Launch;
pub(crate) use cluster_topk_test_kernels::baseline::{AGENTS, Agent, SUBWARPS};

/// The launch of an agent for up to `selected` items a segment, which the parameters are told of.
pub(crate) fn configure(agent: &Agent, params: &mut KernelParams, selected: u32) -> Launch {
    let shared_bytes = (agent.shared_bytes)(selected, params.flags.contains(Flags::SORTED));
    params.launch.warp_bytes = shared_bytes / agent.segments;
    let blocks = params.num_segments.div_ceil(agent.segments);
    Launch { blocks, threads: agent.threads, cluster_width: 1, shared_bytes }
}

/// The agents of a key width whose tiles hold `keys` keys.
pub(crate) fn agents(width: KeyWidth, keys: usize) -> impl Iterator<Item = &'static Agent> {
    AGENTS.iter().filter(move |agent| agent.width == width && agent.capacity as usize >= keys)
}
