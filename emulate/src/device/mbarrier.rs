//! Barriers in shared memory (`mbarrier`), and the bulk copies that complete on them.
//!
//! A barrier is identified by its byte offset in the block's own shared memory.

use crate::operation::{rendezvous, step};
use crate::site::Op;

/// Initialises a barrier that expects `arrivals` arrivals per phase, like `mbarrier.init`.
#[track_caller]
pub fn init(offset: u32, arrivals: u32) {
    step(Op::MbarrierInit, |m| m.mbarrier_init(offset, arrivals));
}

/// Invalidates a barrier, so that its memory can be reused, like `mbarrier.inval`.
#[track_caller]
pub fn invalidate(offset: u32) {
    step(Op::MbarrierInvalidate, |m| m.mbarrier_invalidate(offset));
}

/// Arrives at a barrier, like `mbarrier.arrive`.
#[track_caller]
pub fn arrive(offset: u32) {
    step(Op::MbarrierArrive, |m| m.mbarrier_arrive(offset, 0));
}

/// Arrives, and makes the current phase expect `bytes` more bytes, like `mbarrier.arrive.expect_tx`.
#[track_caller]
pub fn arrive_expect(offset: u32, bytes: u32) {
    step(Op::MbarrierArriveExpect, |m| m.mbarrier_arrive(offset, bytes));
}

/// Waits for the phase with the given parity to complete, like `mbarrier.try_wait.parity`. Sometimes it gives
/// up and returns `false` instead.
#[track_caller]
pub fn try_wait(offset: u32, parity: u32) -> bool {
    rendezvous(Op::MbarrierTryWait, |m| m.mbarrier_try_wait(offset, parity)) != 0
}

/// Starts a bulk copy of `bytes` bytes from global address `from`, like `cp.async.bulk`. The destination is
/// an array of `capacity` bytes at shared offset `to`. The copy completes on the barrier at offset `barrier`.
#[track_caller]
pub fn bulk_copy(to: u32, capacity: u32, from: u64, bytes: u32, barrier: u32) {
    step(Op::BulkCopy, |m| m.bulk_copy(to, capacity, from, bytes, barrier));
}

/// Emulates `cp.async.bulk.prefetch.L2`, by only checking the alignment and bounds of the source.
#[track_caller]
pub fn bulk_prefetch(from: u64, bytes: u32) {
    step(Op::BulkPrefetch, |m| m.prefetch(from, bytes));
}
