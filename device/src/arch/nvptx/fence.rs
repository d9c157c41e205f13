//! Fences: they order this thread's memory accesses and wait for nobody. Any thread.

use core::arch::asm;

/// Orders this thread's accesses for the whole GPU: PTX `fence.acq_rel.gpu`.
#[inline(always)]
pub fn device() {
    // SAFETY: a fence.
    unsafe { asm!("fence.acq_rel.gpu;", options(nostack, preserves_flags)) }
}

/// Orders this thread's accesses for the cluster: PTX `fence.acq_rel.cluster` (sm_90, PTX ISA 7.8).
#[cfg(feature = "cluster")]
#[inline(always)]
pub fn cluster() {
    // SAFETY: a fence.
    unsafe { asm!("fence.acq_rel.cluster;", options(nostack, preserves_flags)) }
}

/// Orders this thread's ordinary accesses to shared memory, the making of barriers among them, and the bulk
/// copies that it or, after a barrier, another thread starts: PTX `fence.proxy.async.shared::cta` (sm_90, PTX
/// ISA 8.0).
///
/// A bulk copy is performed by the *async proxy*, completing on its barrier included, and program order does
/// not reach from one proxy to another: PTX ISA, *Memory Consistency Model*, *Async proxy*, and the example
/// "Release local barrier state via async proxy" of `fence`. The CUDA Programming Guide has this fence behind
/// the making of a barrier, too. CUTLASS has `fence.mbarrier_init` in its place, which orders no proxies by
/// the PTX ISA, and of which the assembler leaves no instruction.
#[cfg(feature = "cluster")]
#[inline(always)]
pub fn proxy_async() {
    // SAFETY: a fence.
    unsafe { asm!("fence.proxy.async.shared::cta;", options(nostack, preserves_flags)) }
}
