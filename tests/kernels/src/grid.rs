//! Any number of blocks per segment.

use cluster_topk_abi::params::{GroupOrderParams, KernelParams};
use cluster_topk_abi::policy::{GridPolicy, Prefilter};
use cluster_topk_device::select::gather::cooperative::{run, run_single};
use cluster_topk_device::select::gather::delegates_workspace;
use cluster_topk_device::sort::grid as sort_grid;

/// The agent with its compile-time parameters.
#[derive(Clone, Copy, Debug)]
pub struct Agent {
    /// Threads and buckets.
    pub policy: GridPolicy,
    /// Whether its groups are single blocks.
    pub is_single: bool,
    kernels: [unsafe fn(&KernelParams); 4],
}

impl Agent {
    /// The kernel for keys of type `K`.
    #[must_use]
    pub const fn kernel<K>(&self) -> unsafe fn(&KernelParams) {
        self.kernels[size_of::<K>().trailing_zeros() as usize]
    }
}

/// Several blocks that sort what has been selected.
#[derive(Clone, Copy, Debug)]
pub struct OrderAgent {
    /// Threads and buckets.
    pub policy: GridPolicy,
    kernels: [unsafe fn(&GroupOrderParams); 4],
}

impl OrderAgent {
    /// The kernel for keys of type `K`.
    #[must_use]
    pub const fn kernel<K>(&self) -> unsafe fn(&GroupOrderParams) {
        self.kernels[size_of::<K>().trailing_zeros() as usize]
    }
}

/// The agent as the kernels are compiled.
pub static DEFAULT: Agent = Agent {
    policy: GridPolicy::DEFAULT,
    is_single: false,
    kernels: [run::<u8, 1024, 2048>, run::<u16, 1024, 2048>, run::<u32, 1024, 2048>, run::<u64, 1024, 2048>],
};

/// The agent for many segments as its kernels are compiled.
pub static BATCH: Agent = Agent {
    policy: GridPolicy::BATCH,
    is_single: true,
    kernels: [
        run_single::<u8, 256, 1024>,
        run_single::<u16, 256, 1024>,
        run_single::<u32, 256, 1024>,
        run_single::<u64, 256, 1024>,
    ],
};

/// The agent for many segments under a tiny policy.
pub static SINGLE: Agent = Agent {
    policy: GridPolicy { threads: 64, buckets: 128 },
    is_single: true,
    kernels: [
        run_single::<u8, 64, 128>,
        run_single::<u16, 64, 128>,
        run_single::<u32, 64, 128>,
        run_single::<u64, 64, 128>,
    ],
};

macro_rules! agents {
    ($($threads:literal x $buckets:literal),*) => {
        /// Agents of tiny policies, whose corners come up in segments of a few hundred keys.
        pub static AGENTS: &[Agent] = &[$(Agent {
            policy: GridPolicy { threads: $threads, buckets: $buckets },
            is_single: false,
            kernels: [
                run::<u8, $threads, $buckets>,
                run::<u16, $threads, $buckets>,
                run::<u32, $threads, $buckets>,
                run::<u64, $threads, $buckets>,
            ],
        }),*];
        /// Agents of the same policies that sort.
        pub static ORDER_AGENTS: &[OrderAgent] = &[$(OrderAgent {
            policy: GridPolicy { threads: $threads, buckets: $buckets },
            kernels: [
                sort_grid::run::<u8, $threads, $buckets>,
                sort_grid::run::<u16, $threads, $buckets>,
                sort_grid::run::<u32, $threads, $buckets>,
                sort_grid::run::<u64, $threads, $buckets>,
            ],
        }),*];
    };
}
agents! { 32 x 16, 64 x 128 }

const fn prefilter<const THREADS: u32>() -> Agent {
    use delegates_workspace::run;
    Agent {
        policy: GridPolicy { threads: THREADS, ..Prefilter::POLICY },
        is_single: false,
        kernels: [run::<u8, THREADS>, run::<u16, THREADS>, run::<u32, THREADS>, run::<u64, THREADS>],
    }
}

/// Small blocks that prefilter their keys.
pub static PREFILTER_AGENTS: &[Agent] = &[prefilter::<32>(), prefilter::<64>()];
