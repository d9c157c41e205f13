//! Barriers, shuffles and votes, which the threads of a warp, block or cluster execute together.

use crate::machine::{Collective, Reduction};
use crate::operation::{order, rendezvous, step};
use crate::site::Op;

/// Waits for all threads of the block, like `barrier.sync 0`.
#[track_caller]
pub fn block_sync() {
    rendezvous(Op::BlockSync, |m| m.arrive(Reduction::None, false));
}

/// Waits like [`block_sync`], and returns whether any thread passed `true`.
#[track_caller]
pub fn block_any(predicate: bool) -> bool {
    rendezvous(Op::BlockAny, |m| m.arrive(Reduction::Any, predicate)) != 0
}

/// Waits like [`block_sync`], and returns whether all threads passed `true`.
#[track_caller]
pub fn block_all(predicate: bool) -> bool {
    rendezvous(Op::BlockAll, |m| m.arrive(Reduction::All, predicate)) != 0
}

/// Arrives at the cluster barrier and releases the thread's earlier accesses, like `barrier.cluster.arrive`.
#[track_caller]
pub fn cluster_arrive() {
    order(Op::ClusterArrive, |m| m.cluster_arrive(true));
}

/// Arrives at the cluster barrier without a release, like `barrier.cluster.arrive.relaxed`.
#[track_caller]
pub fn cluster_arrive_relaxed() {
    step(Op::ClusterArriveRelaxed, |m| m.cluster_arrive(false));
}

/// Waits until all threads of the cluster have arrived, like `barrier.cluster.wait`.
#[track_caller]
pub fn cluster_wait() {
    rendezvous(Op::ClusterWait, |m| m.cluster_wait());
}

/// Waits for the lanes in `mask` and orders their accesses, like `bar.warp.sync`.
#[track_caller]
pub fn warp_sync(mask: u32) {
    rendezvous(Op::WarpSync, |m| m.collective(Collective::Sync, mask, 0, 0));
}

/// The lane from which a shuffle reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum From {
    /// The lane with this index, modulo 32.
    Lane(u32),
    /// The lane whose index is the caller's minus this distance.
    Below(u32),
    /// The lane whose index is the caller's XOR these bits.
    Xor(u32),
}

/// Exchanges values among the lanes in `mask` and returns the value of lane `from`, like `shfl.sync`.
#[track_caller]
pub fn shuffle(mask: u32, value: u64, from: From) -> u64 {
    let (op, what, arg) = match from {
        From::Lane(lane) => (Op::Shuffle, Collective::Shuffle, lane),
        From::Below(delta) => (Op::ShuffleUp, Collective::ShuffleUp, delta),
        From::Xor(bits) => (Op::ShuffleXor, Collective::ShuffleXor, bits),
    };
    rendezvous(op, |m| m.collective(what, mask, value, arg))
}

/// An operation that combines one value from each lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names say it")]
pub enum Vote {
    Ballot,
    All,
    Add,
    Min,
    Max,
    Elect,
}

/// Combines the values of the lanes in `mask`, like `vote.sync`, `redux.sync` or `elect.sync`. A predicate is
/// passed as 0 or 1.
#[track_caller]
pub fn vote(mask: u32, vote: Vote, value: u32) -> u32 {
    let (op, what) = match vote {
        Vote::Ballot => (Op::Ballot, Collective::Ballot),
        Vote::All => (Op::All, Collective::All),
        Vote::Add => (Op::ReduceAdd, Collective::ReduceAdd),
        Vote::Min => (Op::ReduceMin, Collective::ReduceMin),
        Vote::Max => (Op::ReduceMax, Collective::ReduceMax),
        Vote::Elect => (Op::Elect, Collective::Elect),
    };
    rendezvous(op, |m| m.collective(what, mask, value.into(), 0)) as u32
}
