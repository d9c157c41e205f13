//! Chooses the backend for a request, from the GPU's compute capability, the maximum segment length and the
//! caller's override.
//!
//! The functions are `const`. A library that declares its target architectures can therefore check a request
//! against all of them in a `const` item, so that an unsupported request fails to compile.

use core::fmt;

use crate::MAX_SEGMENT_SIZE;
use crate::arch::ComputeCapability;

/// Maximum segment length, in keys, for which the baseline backend is the default or can be forced. It is the
/// largest number of keys that one of that backend's blocks holds in its registers.
pub const BASELINE_MAX_SEGMENT_SIZE: u64 = 16_384;

/// A strategy for running a request on a GPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Backend {
    /// Normally uses at most one thread block per segment, and runs on any GPU. Most of its kernels keep the
    /// keys in registers, so it can be forced only for segments that fit in one block. A plan also reports
    /// this backend for the serving kernel without clusters and for the prefill kernel, which support longer
    /// segments. A divided launch of the serving kernel can also give a segment several blocks.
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

/// The reason why no backend supports a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum UnsupportedRequest {
    /// The segments may be longer than [`MAX_SEGMENT_SIZE`], which no backend supports.
    SegmentTooLong {
        /// The upper bound on the segment length, in keys.
        max_segment_size: u64,
    },
    /// The baseline backend was forced, but the segments may be longer than [`BASELINE_MAX_SEGMENT_SIZE`].
    BaselineTooSmall {
        /// The upper bound on the segment length, in keys.
        max_segment_size: u64,
    },
    /// The cluster backend was forced, but the GPU does not support clusters.
    ForcedClusterNeedsClusters {
        /// The compute capability of the GPU.
        cc: ComputeCapability,
    },
}

impl fmt::Display for UnsupportedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MIN_CC: ComputeCapability = ComputeCapability::FIRST_WITH_CLUSTERS;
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
                write!(f, "the cluster backend was forced, which needs compute capability {MIN_CC}")
            }
        }
    }
}

impl core::error::Error for UnsupportedRequest {}

/// Returns the forced backend, or else the default backend for segments of up to `max_segment_size` keys, on
/// a GPU of compute capability `cc`.
///
/// | segment length | below 9.0 | 9.0 and newer |
/// | --- | --- | --- |
/// | up to [`BASELINE_MAX_SEGMENT_SIZE`] | baseline | baseline |
/// | longer | grid | cluster |
///
/// The default does not restrict the planner. Unless the caller forces a backend or portable clusters, the
/// planner [chooses](crate::plan::Planner::choose) the fastest kernel of any backend.
///
/// All backends support every [contract](crate::requirement::Contract), so the contract does not affect the
/// choice. A forced backend is used if it supports the request, and is never replaced by another backend.
///
/// # Errors
///
/// Returns an error if the segments are too long for any backend, or if a forced backend does not support the
/// request.
pub const fn select_backend(
    cc: ComputeCapability,
    max_segment_size: u64,
    backend: BackendOverride,
) -> Result<Backend, UnsupportedRequest> {
    let fits_baseline = max_segment_size <= BASELINE_MAX_SEGMENT_SIZE;
    if max_segment_size > MAX_SEGMENT_SIZE {
        return Err(UnsupportedRequest::SegmentTooLong { max_segment_size });
    }
    match backend {
        BackendOverride::Automatic | BackendOverride::ForceBaseline if fits_baseline => Ok(Backend::Baseline),
        BackendOverride::ForceBaseline => Err(UnsupportedRequest::BaselineTooSmall { max_segment_size }),
        BackendOverride::ForceCluster if !cc.cluster_capable() => {
            Err(UnsupportedRequest::ForcedClusterNeedsClusters { cc })
        }
        BackendOverride::Automatic if !cc.cluster_capable() => Ok(Backend::Grid),
        BackendOverride::ForceGrid => Ok(Backend::Grid),
        BackendOverride::Automatic | BackendOverride::ForceCluster => Ok(Backend::Cluster),
    }
}

/// Checks that a GPU of each compute capability in `ccs` supports the request. With an empty list, only the
/// segment length is checked.
///
/// # Errors
///
/// Returns the error for the first compute capability that does not support the request.
pub const fn check_all_supported(
    ccs: &[ComputeCapability],
    max_segment_size: u64,
    backend: BackendOverride,
) -> Result<(), UnsupportedRequest> {
    if max_segment_size > MAX_SEGMENT_SIZE {
        return Err(UnsupportedRequest::SegmentTooLong { max_segment_size });
    }
    let mut unchecked = ccs;
    while let [cc, tail @ ..] = unchecked {
        if let Err(reason) = select_backend(*cc, max_segment_size, backend) {
            return Err(reason);
        }
        unchecked = tail;
    }
    Ok(())
}
