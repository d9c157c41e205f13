//! What can go wrong between the ranks of a sharded call.

use super::ArgumentName;
use super::names::names;

/// Why a [sharded](crate::sharded) call failed where a call on one device would not have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ShardError {
    /// Two ranks ask for different things.
    #[error("the ranks disagree about {term}: rank {rank} asks for {theirs}, this one for {ours}")]
    Disagreement {
        /// The other rank.
        rank: usize,
        /// What differs.
        term: ShardTerm,
        /// What the other rank asks for.
        theirs: String,
        /// What this rank asks for.
        ours: String,
    },
    /// A call differs from the request that the ranks have agreed on.
    #[error("this call differs from what the ranks have agreed on: {term} was {agreed}, and is {given}")]
    NotAgreed {
        /// What differs.
        term: ShardTerm,
        /// What was agreed on.
        agreed: String,
        /// What the call asks for.
        given: String,
    },
    /// A length or `k` is not one number that the host knows. Other ranks need these numbers, too.
    #[error("a sharded call needs {argument} as one number for all rows, which the host knows")]
    NotOneNumber {
        /// Which argument.
        argument: ArgumentName,
    },
    /// A method of the request that sharded calls do not support.
    #[error("a sharded call does not support `{method}`")]
    Unsupported {
        /// The method.
        method: &'static str,
    },
    /// Another rank has refused its request, and has the reason.
    #[error("rank {rank} has refused its request")]
    Refused {
        /// The first rank that did.
        rank: usize,
    },
    /// Another rank has given up its communicator, so it will not take part.
    #[error("another rank has given up its communicator before it took part")]
    Left,
    /// Two ranks have called [`Communicator::all_reduce_sum`](crate::sharded::Communicator::all_reduce_sum)
    /// with a different number of words.
    #[error("the ranks add up a different number of words: one has {theirs}, this one {ours}")]
    UnequalWords {
        /// The other rank's.
        theirs: usize,
        /// This rank's.
        ours: usize,
    },
    /// A rank that is not below the number of ranks.
    #[error("there is no rank {rank} among {ranks}")]
    NoSuchRank {
        /// The rank.
        rank: usize,
        /// How many ranks there are.
        ranks: usize,
    },
    /// A communicator of your own has failed.
    #[error("the communicator has failed: {reason}")]
    Communicator {
        /// What it says.
        reason: String,
    },
    /// The engine works on another stream than the communicator.
    #[error("the engine's stream is not the one that the communicator was made for")]
    OtherStream,
    /// There is no NCCL on this machine.
    #[error(
        "NCCL was not found: neither `libnccl.so.2` nor `libnccl.so` is where the system looks for libraries"
    )]
    NoNccl,
    /// The NCCL that was found lacks a function.
    #[error("the NCCL that was found has no function `{function}`")]
    NcclTooOld {
        /// The function.
        function: &'static str,
    },
    /// A call into NCCL has failed.
    #[error("{call} failed: {message} (code {code})")]
    Nccl {
        /// NCCL's function.
        call: &'static str,
        /// NCCL's result.
        code: i32,
        /// NCCL's explanation.
        message: String,
    },
    /// An earlier call failed after this rank had begun to exchange data, or the communicator was aborted.
    #[error(
        "this rank is out of step with the others after an earlier failure or abort: make a new communicator on every rank"
    )]
    OutOfStep,
    /// The other ranks have not done their part within the communicator's time limit. The communicator is
    /// aborted.
    #[error("the other ranks have not answered within {limit:?}; the communicator is aborted")]
    TimedOut {
        /// The time limit.
        limit: core::time::Duration,
    },
}

names! {
    /// What all ranks of a sharded call have in common, and the length of a shard, which they have not.
    ShardTerm {
        /// The type of the keys.
        KeyType = "the key type",
        /// Largest or smallest.
        Direction = "the direction",
        /// Determinism, tie-break and ordering.
        Contract = "the contract",
        /// What is written beside the keys.
        PayloadType = "the payload",
        /// The number of segments.
        SegmentCount = "the number of rows",
        /// How many items to select.
        K = "k",
        /// Where NaNs stand among the keys.
        NanOrder = "the order of NaNs",
        /// The keys that a rank has of each segment.
        Length = "the length of the shard",
        /// Where the buffers of the call are.
        Memory = "the memory of the buffers",
    }
}
