//! Which backend serves a request on a given GPU: a pure function of three facts.
//!
//! It is `const`: a library that declares the architectures it serves checks a request against the whole list
//! in a `const` item, and what cannot be served does not compile.

use core::fmt;

use crate::MAX_SEGMENT_SIZE;
use crate::arch::ComputeCapability;

/// The longest segment that the baseline serves, in keys: its largest tile.
pub const BASELINE_MAX_SEGMENT_SIZE: u64 = 16_384;

/// A strategy for running a request on a GPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Backend {
    /// Uses one warp or one thread block per segment, and keeps the keys in registers. Runs on any GPU, but
    /// only supports segments that fit in one block.
    Baseline,
    /// Uses one thread block cluster per segment. Requires compute capability 9.0 or newer, and supports
    /// segments of any length.
    Cluster,
    /// Uses any number of thread blocks per segment, up to the whole GPU. Runs on any GPU, and supports
    /// segments of any length.
    Grid,
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Baseline => "baseline",
            Self::Cluster => "cluster",
            Self::Grid => "grid",
        })
    }
}

/// Whether the library chooses the GPU backend, or the caller forces a specific one.
///
/// If a forced backend does not support a request, the call fails instead of falling back to another backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum BackendOverride {
    /// The library chooses the backend.
    #[default]
    Automatic,
    /// Always uses the baseline backend.
    ForceBaseline,
    /// Always uses the cluster backend.
    ForceCluster,
    /// Always uses the grid backend.
    ForceGrid,
}

/// Why no backend serves a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum UnsupportedRequest {
    /// No backend takes segments longer than [`MAX_SEGMENT_SIZE`].
    SegmentTooLong {
        /// The upper bound of their length, in keys.
        max_segment_size: u64,
    },
    /// The baseline was forced, and does not cover segments of this length.
    BaselineTooSmall {
        /// The upper bound of their length, in keys.
        max_segment_size: u64,
    },
    /// The cluster backend was forced, and this GPU has no clusters.
    ForcedClusterNeedsClusters {
        /// The GPU.
        cc: ComputeCapability,
    },
}

impl fmt::Display for UnsupportedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const FIRST: ComputeCapability = ComputeCapability::FIRST_WITH_CLUSTERS;
        match *self {
            Self::SegmentTooLong { max_segment_size } => write!(
                f,
                "rows of up to {max_segment_size} keys: no backend takes more than {MAX_SEGMENT_SIZE}"
            ),
            Self::BaselineTooSmall { max_segment_size } => write!(
                f,
                "the baseline was forced, but it covers {BASELINE_MAX_SEGMENT_SIZE} keys, not {max_segment_size}"
            ),
            Self::ForcedClusterNeedsClusters { .. } => {
                write!(f, "the cluster backend was forced, which needs compute capability {FIRST}")
            }
        }
    }
}

impl core::error::Error for UnsupportedRequest {}

/// The backend for segments of up to `max_segment_size` keys on a GPU of compute capability `cc`:
///
/// | | below 9.0 | 9.0 and newer |
/// | --- | --- | --- |
/// | the baseline covers them | baseline | baseline |
/// | it does not | grid | cluster |
///
/// Where this says cluster, the engine takes the grid backend if that is
/// [faster](crate::plan::Planner::choose) and has the workspace that it needs. Where this says baseline, a
/// call with a workspace goes to the backend of longer segments if it sorts more items than the baseline's
/// [bucket sort holds](crate::policy::BlockMemory::sorted_capacity), and a block cannot sort all its keys.
/// All backends serve every contract, so it does not matter here. A forced backend is taken where it can
/// serve the request, and never replaced by another one.
///
/// # Errors
///
/// If no backend serves the request there.
pub const fn select_backend(
    cc: ComputeCapability,
    max_segment_size: u64,
    backend: BackendOverride,
) -> Result<Backend, UnsupportedRequest> {
    let baseline_covers = max_segment_size <= BASELINE_MAX_SEGMENT_SIZE;
    if max_segment_size > MAX_SEGMENT_SIZE {
        return Err(UnsupportedRequest::SegmentTooLong { max_segment_size });
    }
    match backend {
        BackendOverride::Automatic | BackendOverride::ForceBaseline if baseline_covers => {
            Ok(Backend::Baseline)
        }
        BackendOverride::ForceBaseline => Err(UnsupportedRequest::BaselineTooSmall { max_segment_size }),
        BackendOverride::ForceCluster if !cc.cluster_capable() => {
            Err(UnsupportedRequest::ForcedClusterNeedsClusters { cc })
        }
        BackendOverride::Automatic if !cc.cluster_capable() => Ok(Backend::Grid),
        BackendOverride::ForceGrid => Ok(Backend::Grid),
        BackendOverride::Automatic | BackendOverride::ForceCluster => Ok(Backend::Cluster),
    }
}

/// Whether every GPU of a list serves the request; an empty list serves anything of legal length.
///
/// # Errors
///
/// The reason of the first GPU that does not.
pub const fn check_all_supported(
    ccs: &[ComputeCapability],
    max_segment_size: u64,
    backend: BackendOverride,
) -> Result<(), UnsupportedRequest> {
    if max_segment_size > MAX_SEGMENT_SIZE {
        return Err(UnsupportedRequest::SegmentTooLong { max_segment_size });
    }
    let mut rest = ccs;
    while let [cc, tail @ ..] = rest {
        if let Err(reason) = select_backend(*cc, max_segment_size, backend) {
            return Err(reason);
        }
        rest = tail;
    }
    Ok(())
}
