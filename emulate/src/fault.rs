//! Faults: the reports with which the emulator stops a launch that breaks a rule.

use crate::schedule::Schedule;
use crate::site::Site;
use std::fmt;

/// A rule that device code must follow. Each variant describes how the rule is broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Rule {
    /// Shared memory, or an output, is read before it is written.
    Uninitialised,
    /// An access is outside its array, its allocation, or the launch's shared memory.
    OutOfBounds,
    /// An address, or the byte count of a bulk copy, is misaligned.
    Misaligned,
    /// Two accesses conflict, and neither happens before the other.
    Race,
    /// Two atomic accesses are unordered, and the scope of one does not include the other's thread.
    Scope,
    /// An output is written a second time.
    WrittenTwice,
    /// An input is written.
    InputWritten,
    /// A load that assumes read-only memory reads a location that the launch has written.
    NotConstant,
    /// A barrier waits for a thread that waits elsewhere.
    BarrierNotReached,
    /// A warp operation waits for a lane that has exited or waits elsewhere.
    LaneMissing,
    /// Threads that must make one call together make different ones.
    Diverged,
    /// An operation gets an invalid argument.
    Argument,
    /// A thread accesses the shared memory of a block that may not have started.
    PeerNotStarted,
    /// A thread accesses the shared memory of a block that may already have exited.
    PeerExited,
    /// An mbarrier is used before it is initialised, or after it is invalidated.
    MbarrierNotInitialised,
    /// The memory of a live mbarrier is reused, or an mbarrier is invalidated while it is still needed.
    MbarrierInUse,
    /// An mbarrier's phase gets more arrivals than it expects.
    MbarrierPhase,
    /// The byte count that an mbarrier's phase expects differs from that of its copies, or is too large.
    ExpectTx,
    /// There is no proxy fence between a bulk copy and an earlier write to its destination, or the
    /// initialisation of its mbarrier.
    ProxyFence,
    /// The destination of a bulk copy is accessed before its phase is seen to complete.
    BulkNotComplete,
    /// A block exits, and none of its threads has seen a bulk copy into it complete.
    BulkInFlight,
    /// The destination of a `cp.async` is accessed before its thread has waited for it.
    CopyNotComplete,
    /// A thread exits without waiting for its `cp.async`. No other thread can wait for that copy, so it may
    /// outlast the block.
    CopyInFlight,
    /// All running blocks wait, while others cannot start until one of them exits.
    NotResident,
    /// Threads wait for each other in loops, or the launch has run longer than it may.
    NoProgress,
    /// The device code panicked.
    Panic,
}

/// The position of a thread in a launch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ThreadId {
    /// The block's index in the grid.
    pub block: u32,
    /// The warp's index in the block.
    pub warp: u32,
    /// The thread's index in the warp.
    pub lane: u32,
}

impl fmt::Display for ThreadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "block {} warp {} lane {}", self.block, self.warp, self.lane)
    }
}

/// The memory location of a faulting access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// A byte of a block's shared memory.
    Shared {
        /// The block's index in the grid.
        block: u32,
        /// The byte offset in the block's shared memory.
        offset: u32,
    },
    /// A global address.
    Global {
        /// The address.
        address: u64,
        /// The name of the buffer at or just before the address, if there is one, and the byte offset from
        /// its start.
        buffer: Option<(String, u64)>,
    },
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shared { block, offset } => write!(f, "shared byte {offset} of block {block}"),
            Self::Global { buffer: Some((name, offset)), .. } => write!(f, "byte {offset} of `{name}`"),
            Self::Global { address, buffer: None } => write!(f, "global address {address:#x}"),
        }
    }
}

/// A report of a broken rule, with the schedule that reproduces it.
#[derive(Clone, Debug)]
pub struct Fault {
    /// The rule that was broken.
    pub rule: Rule,
    /// The thread that broke the rule.
    pub thread: ThreadId,
    /// The operation that the thread was executing.
    pub site: Site,
    /// The memory location, if the fault concerns one.
    pub place: Option<Place>,
    /// The other thread and operation involved, such as the earlier access of a race.
    pub other: Option<(ThreadId, Site)>,
    /// A description for people to read.
    pub detail: String,
    /// The schedule under which the fault occurred.
    pub schedule: Schedule,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {} by {}", self.rule, self.site, self.thread)?;
        if let Some(place) = &self.place {
            write!(f, ", {place}")?;
        }
        write!(f, ": {}", self.detail)?;
        if let Some((thread, site)) = &self.other {
            write!(f, "; the other is {site} by {thread}")?;
        }
        write!(f, " ({})", self.schedule)
    }
}

impl std::error::Error for Fault {}
