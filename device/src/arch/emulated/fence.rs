//! Memory fences. A fence orders the calling thread's memory accesses, and does not wait for other threads.

use cluster_topk_emulate::{Scope, device};

/// Orders this thread's memory accesses as seen by all threads of the GPU (PTX `fence.acq_rel.gpu`).
#[track_caller]
pub fn device() {
    device::fence(Scope::Device);
}

/// Orders this thread's memory accesses as seen by all threads of the cluster (PTX `fence.acq_rel.cluster`;
/// sm_90, PTX ISA 7.8).
#[cfg(feature = "cluster")]
#[track_caller]
pub fn cluster() {
    device::fence(Scope::Cluster);
}

/// Orders this thread's ordinary accesses to shared memory, including the initialisation of an mbarrier,
/// before later bulk copies (PTX `fence.proxy.async.shared::cta`; sm_90, PTX ISA 8.0). This covers copies
/// that this thread starts, and copies that another thread starts after both threads have passed a barrier
/// that follows the fence.
///
/// The fence is needed because the *async proxy*, a separate path to memory, performs a bulk copy and signals
/// its completion on the mbarrier. Program order does not apply between that path and ordinary accesses. In
/// the PTX ISA, see *Async proxy* under *Memory Consistency Model*, and the example "Release local barrier
/// state via async proxy" under `fence`.
///
/// The CUDA Programming Guide also uses this fence after initialising an mbarrier. CUTLASS uses
/// `fence.mbarrier_init` instead, but according to the PTX ISA that fence does not order proxies, and the
/// assembler emits no instruction for it.
#[cfg(feature = "cluster")]
#[track_caller]
pub fn proxy_async() {
    device::fence_proxy_async();
}
