//! Clusters that read the keys once.

use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::policy::{ClusterFilter, word_bytes};
use cluster_topk_device::select::gather::sampled_cluster;

/// The agent with a number of threads.
#[derive(Clone, Copy, Debug)]
pub struct Agent {
    /// Threads of a block.
    pub threads: u32,
    kernels: [unsafe fn(&KernelParams); 4],
}

impl Agent {
    /// The kernel for keys of type `K`.
    #[must_use]
    pub const fn kernel<K>(&self) -> unsafe fn(&KernelParams) {
        self.kernels[size_of::<K>().trailing_zeros() as usize]
    }

    /// What it is compiled with for keys of this width.
    #[must_use]
    pub const fn policy(&self, width: KeyWidth) -> ClusterFilter {
        ClusterFilter { threads: self.threads, word_bytes: word_bytes(width) }
    }
}

const fn agent<const THREADS: u32>() -> Agent {
    Agent {
        threads: THREADS,
        kernels: [
            sampled_cluster::run::<u8, THREADS>,
            sampled_cluster::run::<u16, THREADS>,
            sampled_cluster::run::<u32, THREADS>,
            sampled_cluster::run::<u64, THREADS>,
        ],
    }
}

/// The agent as the kernels are compiled.
pub static DEFAULT: Agent = agent::<{ ClusterFilter::THREADS }>();

/// Agents of few threads, whose corners come up in segments of a few hundred keys.
pub static AGENTS: &[Agent] = &[agent::<32>(), agent::<64>(), agent::<128>()];
