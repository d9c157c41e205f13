//! Call sites, which identify an operation in the device code for faults, reports and mutations.

use std::cell::Cell;
use std::fmt;
use std::panic::Location;

thread_local! {
    static LINE: Cell<u32> = const { Cell::new(0) };
}

/// Sets the line that the next operations are attributed to. An interpreter calls this with the line in its
/// program, because the Rust call site is the same for all of them.
pub fn set_line(line: u32) {
    LINE.set(line);
}

/// Returns the last value passed to [`set_line`]. After a fault, that is the faulting line.
#[must_use]
pub fn line() -> u32 {
    LINE.get()
}

macro_rules! ops {
    ($($(#[$doc:meta])* $name:ident $text:literal $(, $orders:ident)?;)*) => {
        /// The kind of a device operation.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[allow(missing_docs, reason = "the names say it")]
        pub enum Op { $($name),* }

        impl Op {
            /// Returns the name of the operation in messages and reports.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$name => $text),* }
            }

            /// Returns whether the operation's purpose is to order other accesses, so that a mutation can
            /// remove it.
            #[must_use]
            pub const fn orders(self) -> bool {
                match self { $(Self::$name => ops!(@ $($orders)?)),* }
            }
        }
    };
    (@) => { false };
    (@ orders) => { true };
}

ops! {
    Start "start of the thread";
    Load "load";
    Load16 "load16";
    LoadConstant "load_constant";
    Store "store";
    Store16 "store16";
    Add "add";
    FetchAdd "fetch_add";
    LoadRelaxed "load_relaxed";
    LoadAcquire "load_acquire";
    StoreRelaxed "store_relaxed";
    StoreRelease "store_release";
    Carve "carve";
    Map "at";
    BlockSync "block::sync", orders;
    BlockAny "block::sync_any", orders;
    BlockAll "block::sync_all", orders;
    ClusterArrive "cluster::arrive", orders;
    ClusterArriveRelaxed "cluster::arrive_relaxed";
    ClusterWait "cluster::wait", orders;
    WarpSync "warp::sync", orders;
    Shuffle "warp::shuffle";
    ShuffleUp "warp::shuffle_up";
    ShuffleXor "warp::shuffle_xor";
    Ballot "warp::ballot";
    All "warp::all";
    ReduceAdd "warp::reduce_add";
    ReduceMin "warp::reduce_min";
    ReduceMax "warp::reduce_max";
    Elect "warp::elect";
    FenceBlock "fence::block", orders;
    FenceCluster "fence::cluster", orders;
    FenceDevice "fence::device", orders;
    FenceProxyAsync "fence::proxy_async", orders;
    MbarrierInit "Mbarrier::init";
    MbarrierInvalidate "Mbarrier::invalidate";
    MbarrierArrive "Mbarrier::arrive";
    MbarrierArriveExpect "Mbarrier::arrive_expect";
    MbarrierTryWait "Mbarrier::try_wait", orders;
    BulkCopy "bulk::copy";
    BulkPrefetch "bulk::prefetch";
    CopyStart "copy::start";
    CopyCommit "copy::commit";
    CopyWait "copy::wait", orders;
}

impl Op {
    /// Returns the operation that a mutation removes together with this one: a cluster wait maps to its
    /// arrival, and any other operation to itself.
    pub(crate) const fn pair(self) -> Self {
        if matches!(self, Self::ClusterWait) { Self::ClusterArrive } else { self }
    }
}

/// An operation together with its location in the source.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Site {
    /// The kind of operation.
    pub op: Op,
    /// The location of the call in Rust source.
    pub at: &'static Location<'static>,
    /// The line in an interpreted program (see [`set_line`]), or 0 if the device code is Rust.
    pub line: u32,
}

impl Site {
    #[track_caller]
    pub(crate) fn here(op: Op) -> Self {
        Self { op, at: Location::caller(), line: line() }
    }
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` at {}:{}", self.op.name(), self.at.file(), self.at.line())
    }
}

impl fmt::Debug for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
