//! Several blocks per segment that hold all keys in registers: a cluster, or any number.

use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::policy::{HeldTile, word_bytes};
use cluster_topk_device::select::gather::{held_cluster, held_workspace};

/// An agent with its compile-time parameters. Its kernels take parameters of type `P`.
#[derive(Clone, Copy, Debug)]
pub struct Agent<P: 'static> {
    /// Threads of a block.
    threads: u32,
    /// Keys of a thread.
    keys: u32,
    kernels: [unsafe fn(&P); 4],
}

impl<P> Agent<P> {
    /// The kernel for keys of type `K`.
    #[must_use]
    pub const fn kernel<K>(&self) -> unsafe fn(&P) {
        self.kernels[size_of::<K>().trailing_zeros() as usize]
    }

    /// What it is compiled with for keys of this width.
    #[must_use]
    pub const fn tile(&self, width: KeyWidth) -> HeldTile {
        HeldTile { threads: self.threads, keys_per_thread: self.keys, word_bytes: word_bytes(width) }
    }
}

macro_rules! agents {
    ($(#[$doc:meta])* $name:ident($params:ty) = $agent:ident: $($keys:literal / $groups:literal x $threads:literal),*) => {
        $(#[$doc])*
        pub static $name: &[Agent<$params>] = &[$(Agent {
            threads: $threads,
            keys: $keys,
            kernels: [
                $agent::run::<u8, $keys, $groups, $threads>,
                $agent::run::<u16, $keys, $groups, $threads>,
                $agent::run::<u32, $keys, $groups, $threads>,
                $agent::run::<u64, $keys, $groups, $threads>,
            ],
        }),*];
    };
}
agents! {
    /// Clusters of small tiles, whose corners come up in segments of a few hundred keys.
    CLUSTERS(KernelParams) = held_cluster: 2 / 1 x 32, 4 / 2 x 64, 16 / 8 x 32
}
agents! {
    /// The same for any number of blocks.
    GRIDS(KernelParams) = held_workspace: 2 / 1 x 32, 4 / 2 x 64, 16 / 4 x 32
}
