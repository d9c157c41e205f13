//! The errors of sharded calls.

use super::ArgumentName;
use super::names::define_name_enum;

/// An error that is specific to [sharded](crate::sharded) calls.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ShardError {
    /// Another rank has made a different request than this rank.
    #[error("the ranks disagree about {term}: rank {rank} asks for {theirs}, this one for {ours}")]
    Disagreement {
        /// The other rank.
        rank: usize,
        /// The property that differs.
        term: ShardTerm,
        /// The value on the other rank.
        theirs: String,
        /// The value on this rank.
        ours: String,
    },
    /// A call differs from the request that the ranks agreed on.
    #[error("this call differs from what the ranks have agreed on: {term} was {agreed}, and is {given}")]
    NotAgreed {
        /// The property that differs.
        term: ShardTerm,
        /// The agreed value.
        agreed: String,
        /// The value in this call.
        given: String,
    },
    /// The length or `k` is not a scalar that the host knows. The host has to send both to the other ranks.
    #[error("a sharded call needs {argument} as one number for all rows, which the host knows")]
    NotOneNumber {
        /// The argument in question.
        argument: ArgumentName,
    },
    /// The request uses an option that sharded calls do not support.
    #[error("a sharded call does not support `{method}`")]
    Unsupported {
        /// The name of the method that sets the option.
        method: &'static str,
    },
    /// The request of another rank is invalid. The error on that rank gives the reason.
    #[error("rank {rank} has refused its request")]
    Refused {
        /// The first rank whose request is invalid.
        rank: usize,
    },
    /// Another rank has dropped or left its communicator, and will not take part in the call.
    #[error("another rank has given up its communicator before it took part")]
    Left,
    /// Two ranks have called [`Communicator::all_reduce_sum`](crate::sharded::Communicator::all_reduce_sum)
    /// with a different number of words.
    #[error("the ranks add up a different number of words: one has {theirs}, this one {ours}")]
    UnequalWords {
        /// The number of words on the other rank.
        theirs: usize,
        /// The number of words on this rank.
        ours: usize,
    },
    /// A rank index is not less than the number of ranks.
    #[error("there is no rank {rank} among {ranks}")]
    NoSuchRank {
        /// The invalid rank index.
        rank: usize,
        /// The number of ranks.
        ranks: usize,
    },
    /// A custom communicator has failed.
    #[error("the communicator has failed: {reason}")]
    Communicator {
        /// The communicator's error message.
        reason: String,
    },
    /// The engine and the communicator use different streams.
    #[error("the engine's stream is not the one that the communicator was made for")]
    OtherStream,
    /// The NCCL library was not found on this machine.
    #[error(
        "NCCL was not found: neither `libnccl.so.2` nor `libnccl.so` is where the system looks for libraries"
    )]
    NoNccl,
    /// The installed NCCL lacks a required function.
    #[error("the NCCL that was found has no function `{function}`")]
    NcclTooOld {
        /// The name of the missing function.
        function: &'static str,
    },
    /// A call into NCCL has failed.
    #[error("{call} failed: {message} (code {code})")]
    Nccl {
        /// The name of the NCCL function.
        call: &'static str,
        /// NCCL's result code.
        code: i32,
        /// NCCL's description of the error.
        message: String,
    },
    /// An earlier call failed after this rank had begun to exchange data, or the communicator was aborted.
    #[error(
        "this rank is out of step with the others after an earlier failure or abort: make a new communicator on every rank"
    )]
    OutOfStep,
    /// The other ranks did not respond within the communicator's time limit. The communicator has been
    /// aborted.
    #[error("the other ranks have not answered within {limit:?}; the communicator is aborted")]
    TimedOut {
        /// The time limit.
        limit: core::time::Duration,
    },
}

define_name_enum! {
    /// A property of a sharded request. All ranks must agree on each property, except for the shard length.
    ShardTerm {
        /// The key type.
        KeyType = "the key type",
        /// Whether the largest or the smallest keys are selected.
        Direction = "the direction",
        /// Determinism, tie-break and ordering.
        Contract = "the contract",
        /// The type of the indices or payloads that are written with the keys.
        PayloadType = "the payload",
        /// The number of segments.
        SegmentCount = "the number of rows",
        /// The number of items to select.
        K = "k",
        /// Where NaNs rank among the keys.
        NanOrder = "the order of NaNs",
        /// The number of keys that this rank holds of each segment.
        Length = "the length of the shard",
        /// Whether the buffers are in host or device memory.
        Memory = "the memory of the buffers",
    }
}
