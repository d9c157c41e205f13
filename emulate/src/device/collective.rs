//! Operations that threads execute together.

use crate::machine::{Collective, Reduction};
use crate::operation::{order, rendezvous, step};
use crate::site::Op;

/// `barrier.sync 0`.
#[track_caller]
pub fn block_sync() {
    rendezvous(Op::BlockSync, |m| m.arrive(Reduction::None, false));
}

/// [`block_sync`], and whether one thread passed `true`.
#[track_caller]
pub fn block_any(predicate: bool) -> bool {
    rendezvous(Op::BlockAny, |m| m.arrive(Reduction::Any, predicate)) != 0
}

/// [`block_sync`], and whether all threads passed `true`.
#[track_caller]
pub fn block_all(predicate: bool) -> bool {
    rendezvous(Op::BlockAll, |m| m.arrive(Reduction::All, predicate)) != 0
}

/// `barrier.cluster.arrive`, which releases what the thread wrote.
#[track_caller]
pub fn cluster_arrive() {
    order(Op::ClusterArrive, |m| m.cluster_arrive(true));
}

/// `barrier.cluster.arrive.relaxed`.
#[track_caller]
pub fn cluster_arrive_relaxed() {
    step(Op::ClusterArriveRelaxed, |m| m.cluster_arrive(false));
}

/// `barrier.cluster.wait`.
#[track_caller]
pub fn cluster_wait() {
    rendezvous(Op::ClusterWait, |m| m.cluster_wait());
}

/// `bar.warp.sync`.
#[track_caller]
pub fn warp_sync(mask: u32) {
    rendezvous(Op::WarpSync, |m| m.collective(Collective::Sync, mask, 0, 0));
}

/// How a shuffle names the lane that is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum From {
    /// By its index, modulo 32.
    Lane(u32),
    /// This many below.
    Below(u32),
    /// By the bits in which its index differs.
    Xor(u32),
}

/// `shfl.sync`.
#[track_caller]
pub fn shuffle(mask: u32, value: u64, from: From) -> u64 {
    let (op, what, arg) = match from {
        From::Lane(lane) => (Op::Shuffle, Collective::Shuffle, lane),
        From::Below(delta) => (Op::ShuffleUp, Collective::ShuffleUp, delta),
        From::Xor(bits) => (Op::ShuffleXor, Collective::ShuffleXor, bits),
    };
    rendezvous(op, |m| m.collective(what, mask, value, arg))
}

/// What lanes compute of a value each.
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

/// `vote.sync`, `redux.sync` and `elect.sync`, over 32-bit values; a predicate is 0 or 1.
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
