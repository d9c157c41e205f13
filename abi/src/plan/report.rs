//! What a plan tells its user, and why there may be none.

use crate::selector::UnsupportedRequest;
use core::fmt;

/// The reason why the planner chose a cluster width.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum WidthReason {
    /// The longest segment is short and fits in a single thread block.
    SingleBlock,
    /// The single-read algorithm, which reads the keys only once, has the lowest estimated run time.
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

/// Why there is no plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum PlanError {
    /// A block cannot have the shared memory of a single stage.
    TooLittleSharedMemory {
        /// What one stage needs, in bytes.
        required: u64,
        /// What a block may have, in bytes.
        available: u32,
    },
    /// More segments than a grid has room for, even with the narrowest clusters allowed.
    TooManySegments {
        /// The number of segments.
        given: u64,
        /// The most that fit: [`MAX_GRID_BLOCKS`](crate::MAX_GRID_BLOCKS) over the width.
        limit: u64,
        /// The narrowest width.
        cluster_width: u32,
    },
    /// The occupancy query answered 0 for every width.
    NothingLaunchable,
    /// No backend serves the call, or not the one that was forced.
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
