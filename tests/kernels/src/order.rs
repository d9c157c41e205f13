//! A block that sorts what a cluster has selected.

use cluster_topk_abi::params::OrderParams;
use cluster_topk_abi::policy::OrderPolicy;
use cluster_topk_device::sort::block::run;

/// The agent with its compile-time parameters.
#[derive(Clone, Copy, Debug)]
pub struct Agent {
    /// Threads and items.
    pub policy: OrderPolicy,
    kernels: [unsafe fn(&OrderParams); 4],
}

impl Agent {
    /// The kernel for keys of type `K`.
    #[must_use]
    pub const fn kernel<K>(&self) -> unsafe fn(&OrderParams) {
        self.kernels[size_of::<K>().trailing_zeros() as usize]
    }
}

macro_rules! agents {
    ($($threads:literal x $items:literal),*) => {
        /// Every agent: that of the kernels, and smaller ones that sort by radix passes sooner.
        pub static AGENTS: &[Agent] = &[$(Agent {
            policy: OrderPolicy { threads: $threads, items_per_thread: $items },
            kernels: [
                run::<u8, $threads, $items>,
                run::<u16, $threads, $items>,
                run::<u32, $threads, $items>,
                run::<u64, $threads, $items>,
            ],
        }),*];
    };
}
agents! { 32 x 1, 64 x 2, 128 x 1, 512 x 2, 1024 x 4 }
