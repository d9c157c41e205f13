//! A cluster per segment, under tiny policies, whose corners come up in segments of a few hundred keys, and under that of the kernels.

use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::policy::ClusterPolicy;
use cluster_topk_device::select::cluster_radix::{DefaultTuning, LargeK, Streaming, Tuning, run};

macro_rules! tunings {
    ($($name:ident: $threads:literal threads, $chunk:literal bytes a chunk, $line:literal a line, $bits:literal bits, $stages:literal stages, $list:literal listed;)*) => {
        $(
            #[derive(Clone, Copy, Debug)]
            struct $name;
            impl Tuning for $name {
                const POLICY: ClusterPolicy = ClusterPolicy {
                    threads_per_block: $threads,
                    chunk_bytes: $chunk,
                    load_align_bytes: $line,
                    bits_per_pass: $bits,
                    pipeline_stages: $stages,
                    list_capacity: $list,
                    ..ClusterPolicy::DEFAULT
                };
                cluster_topk_device::cluster_sort!($threads);
            }
            const _: () = assert!($name::POLICY.is_valid());
        )*

        /// Agents of tiny policies.
        pub static AGENTS: &[Agent] = &[$(Agent::of::<$name>(stringify!($name)),)*];
    };
}
tunings! {
    OneLine: 32 threads, 16 bytes a chunk, 16 a line, 2 bits, 1 stages, 8 listed;
    TwoLines: 64 threads, 64 bytes a chunk, 32 a line, 4 bits, 3 stages, 100 listed;
    Wide: 128 threads, 192 bytes a chunk, 64 a line, 8 bits, 8 stages, 400 listed;
    // As in the kernels, a vector of every thread is half of a chunk.
    Halves: 64 threads, 2048 bytes a chunk, 16 a line, 4 bits, 3 stages, 40 listed;
    // The same, but a third.
    Thirds: 32 threads, 1536 bytes a chunk, 16 a line, 4 bits, 2 stages, 60 listed;
}

/// The agent as the kernels are compiled.
pub static DEFAULT: Agent = Agent::of::<DefaultTuning>("DefaultTuning");

/// The agent as compiled for one policy.
#[derive(Clone, Copy, Debug)]
pub struct Agent {
    /// The policy's name.
    pub name: &'static str,
    /// The policy.
    pub policy: ClusterPolicy,
    /// By family and key width.
    kernels: [[unsafe fn(&KernelParams); 4]; 3],
}

/// The kernels of a policy that differ in how they look at the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// Chunks that fit the stages stay there.
    Resident,
    /// Chunks pass through the stages, of which there are then no more than stages.
    Streaming,
    /// So they do, and the search is that for large k, whatever k is.
    LargeK,
}

impl Family {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Resident, Self::Streaming, Self::LargeK];
}

impl Agent {
    const fn of<T: Tuning>(name: &'static str) -> Self {
        let kernels = [kernels::<T>(), kernels::<Streaming<T>>(), kernels::<LargeK<T>>()];
        Self { name, policy: T::POLICY, kernels }
    }

    /// The kernel for keys of type `K`.
    #[must_use]
    pub const fn kernel<K>(&self, family: Family) -> unsafe fn(&KernelParams) {
        self.kernels[family as usize][size_of::<K>().trailing_zeros() as usize]
    }
}

const fn kernels<T: Tuning>() -> [unsafe fn(&KernelParams); 4] {
    [run::<u8, T>, run::<u16, T>, run::<u32, T>, run::<u64, T>]
}
