//! Asynchronous bulk copies and prefetches from global memory (PTX `cp.async.bulk`; sm_90).

use super::global::Global;
use super::mbarrier::Mbarrier;
use super::shared::Shared;
use crate::arch::Scalar;
use cluster_topk_emulate::device::mbarrier;

/// The addresses and the byte count of a bulk copy must be multiples of this value.
pub const ALIGN: u32 = 16;

/// Starts copying all of `from` to the beginning of `to` (PTX
/// `cp.async.bulk.shared::cluster.global.mbarrier::complete_tx::bytes`; sm_90, PTX ISA 8.0).
///
/// A single thread issues the copy, and returns immediately. The data is visible to a thread once it has seen
/// the current phase of `barrier` complete.
///
/// # Safety
///
/// * Both addresses and the byte count must be multiples of [`ALIGN`].
/// * `from` must not be empty, and must fit in `to`.
/// * The current phase of `barrier` must expect the copied bytes.
/// * Every thread that has made an ordinary access to the destination must since have synchronised with the
///   calling thread, for example at a block barrier. A thread that wrote to the destination must also have
///   called [`super::fence::proxy_async`] between its writes and that synchronisation.
/// * No thread may access the destination until the phase completes.
/// * No thread may write to the source while the kernel runs.
///
/// We assume that earlier reads of the destination need no proxy fence. The PTX ISA does not say so
/// explicitly, but the pipelines of NVIDIA's CUTLASS make the same assumption.
#[track_caller]
pub unsafe fn copy<T: Scalar>(to: Shared<T>, from: Global<T>, barrier: Mbarrier) {
    let destination_bytes = to.len().saturating_mul(T::BYTES);
    mbarrier::bulk_copy(to.offset(0), destination_bytes, from.address(0), byte_len(from), barrier.offset());
}

/// Prefetches all of `from` into the L2 cache (PTX `cp.async.bulk.prefetch.L2.global`; sm_90, PTX ISA 8.0). A
/// single thread issues the prefetch.
///
/// # Safety
///
/// The address and the byte count of `from` must be multiples of [`ALIGN`], and `from` must not be empty.
#[track_caller]
pub unsafe fn prefetch<T: Scalar>(from: Global<T>) {
    mbarrier::bulk_prefetch(from.address(0), byte_len(from));
}

fn byte_len<T: Scalar>(from: Global<T>) -> u32 {
    (from.len() as u32).wrapping_mul(T::BYTES)
}
