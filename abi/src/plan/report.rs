//! The parts of a plan that are reported to the user, and the errors of planning.

use crate::selector::UnsupportedRequest;
use core::fmt;

/// The reason why the planner chose a cluster width.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum WidthReason {
    /// The longest segment is short and fits in a single thread block.
    SingleBlock,
    /// A kernel that normally reads the keys only once (gather or serving) has the lowest estimated run time.
    ReadsOnce,
    /// This width has the lowest estimated run time of all widths that were searched.
    LeastTime,
    /// [`ClusterSizing::Portable`](crate::policy::ClusterSizing::Portable) was requested. The plan uses a
    /// fixed width that every GPU with clusters supports, and the device was not queried.
    Portable,
}

impl fmt::Display for WidthReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::SingleBlock => "the longest row is short and fits one block",
            Self::ReadsOnce => "least time by estimate, if keys are read once",
            Self::LeastTime => "least time by estimate, of all widths",
            Self::Portable => {
                "portable: the width and the shared memory that every device with clusters launches"
            }
        })
    }
}

/// How many segments the GPU processes concurrently, and how many waves it needs for the whole batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Waves {
    /// The number of clusters that run concurrently, which is at least 1. Each cluster processes one segment.
    pub clusters: u32,
    /// The number of waves: the number of segments divided by `clusters`, rounded up.
    pub count: u64,
}

/// Why a call could not be planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum PlanError {
    /// A block's shared memory is too small for cluster radix to buffer even one chunk of keys.
    TooLittleSharedMemory {
        /// The bytes that a block needs to buffer one chunk.
        required: u64,
        /// The bytes that a block may use.
        available: u32,
    },
    /// The segments need more blocks than a grid can have, even with the narrowest clusters.
    TooManySegments {
        /// The number of segments.
        given: u64,
        /// The maximum number of segments: [`MAX_GRID_BLOCKS`](crate::MAX_GRID_BLOCKS) divided by the width.
        limit: u64,
        /// The narrowest cluster width: 8 if the caller asks for portable clusters, and 1 otherwise.
        cluster_width: u32,
    },
    /// No allowed launch can run on the device, for example because the occupancy query returned 0 for every
    /// allowed cluster width.
    NothingLaunchable,
    /// No backend supports the call, or the forced backend does not.
    Unsupported(UnsupportedRequest),
}

impl fmt::Display for PlanError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::TooLittleSharedMemory { required, available } => write!(
                f,
                "one chunk needs {required} bytes of shared memory, and a block of this device has at most \
                 {available}"
            ),
            Self::TooManySegments { given, limit, cluster_width } => {
                write!(f, "{given} rows are too many: at most {limit} at cluster width {cluster_width}")
            }
            Self::Unsupported(reason) => reason.fmt(f),
            Self::NothingLaunchable => f.write_str("the device runs no cluster of any width that is allowed"),
        }
    }
}

impl core::error::Error for PlanError {}
