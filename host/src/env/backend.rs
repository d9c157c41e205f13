//! The types that choose a GPU backend, and the compile-time check that the backend supports a request.

use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::selector::{BASELINE_MAX_SEGMENT_SIZE, UnsupportedRequest, check_all_supported};

pub use cluster_topk_abi::selector::BackendOverride;

mod sealed {
    pub trait Sealed {}
    impl Sealed for super::BackendOverride {}
    impl Sealed for super::ForceBaseline {}
    impl Sealed for super::ForceCluster {}
    impl Sealed for super::ForceGrid {}
}

/// A backend choice for [`Env::backend`](super::Env::backend).
///
/// Use a token such as [`ForceCluster`] to choose at compile time, or a [`BackendOverride`] to choose at run
/// time. This trait is sealed.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a choice of backend",
    label = "not a choice of backend",
    note = "write `ForceBaseline`, `ForceCluster` or `ForceGrid` of `cluster_topk::env`, or a \
            `BackendOverride` that is known at run time only"
)]
pub trait BackendChoice: sealed::Sealed + Copy {
    /// The choice as known at compile time. It is [`Automatic`](BackendOverride::Automatic) for a run-time
    /// choice.
    const STATIC: BackendOverride;

    /// Returns the chosen backend.
    fn choice(self) -> BackendOverride {
        Self::STATIC
    }
}

impl BackendChoice for BackendOverride {
    const STATIC: BackendOverride = Self::Automatic;

    fn choice(self) -> BackendOverride {
        self
    }
}

/// Forces the baseline backend, which uses at most one thread block per segment.
#[derive(Clone, Copy, Debug, Default)]
pub struct ForceBaseline;
impl BackendChoice for ForceBaseline {
    const STATIC: BackendOverride = BackendOverride::ForceBaseline;
}

/// Forces the cluster backend, which uses one thread-block cluster per segment.
#[derive(Clone, Copy, Debug, Default)]
pub struct ForceCluster;
impl BackendChoice for ForceCluster {
    const STATIC: BackendOverride = BackendOverride::ForceCluster;
}

/// Forces the grid backend, which can use any number of thread blocks per segment.
#[derive(Clone, Copy, Debug, Default)]
pub struct ForceGrid;
impl BackendChoice for ForceGrid {
    const STATIC: BackendOverride = BackendOverride::ForceGrid;
}

const FORCED_BASELINE_MESSAGE: &str = "the baseline is forced, and cannot serve this request: its rows must be statically bounded by \
     16384 keys; bound the size, drop the override, or make the environment `.lenient()`";
const FORCED_CLUSTER_MESSAGE: &str = "the cluster backend is forced, and one of the target architectures has no clusters, which start with \
     sm_90; drop the target or the override, or make the environment `.lenient()`";
const NO_BACKEND_MESSAGE: &str = "no backend serves this request on one of the target architectures; drop the target, or make the environment \
     `.lenient()`";

// `FORCED_BASELINE_MESSAGE` quotes this limit.
const _: () = assert!(BASELINE_MAX_SEGMENT_SIZE == 16_384);

/// Returns the compile error to report if `backend` cannot handle segments of `static_max_segment_size` keys
/// on one of the `architectures`, or `None` if it can on all of them.
pub(crate) const fn rejection(
    architectures: &[ComputeCapability],
    static_max_segment_size: i64,
    backend: BackendOverride,
) -> Option<&'static str> {
    match check_all_supported(architectures, static_max_segment_size as u64, backend) {
        Ok(()) => None,
        Err(UnsupportedRequest::BaselineTooSmall { .. }) => Some(FORCED_BASELINE_MESSAGE),
        Err(UnsupportedRequest::ForcedClusterNeedsClusters { .. }) => Some(FORCED_CLUSTER_MESSAGE),
        Err(_) => Some(NO_BACKEND_MESSAGE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use BackendOverride::{Automatic, ForceBaseline as Baseline, ForceCluster as Cluster, ForceGrid as Grid};

    const AMPERE: ComputeCapability = ComputeCapability::new(8, 0);
    const HOPPER: ComputeCapability = ComputeCapability::new(9, 0);
    const BLACKWELL: ComputeCapability = ComputeCapability::new(12, 0);

    /// Tries all lists of one to three architectures. Of these, only Ampere has no clusters.
    #[test]
    fn request_must_be_supported_on_every_listed_architecture() {
        let all = [AMPERE, HOPPER, BLACKWELL];
        for (a, b, c) in (0..27).map(|i| (all[i / 9], all[i / 3 % 3], all[i % 3])) {
            for list in [&[a][..], &[a, b], &[a, b, c]] {
                let all_have_clusters = !list.contains(&AMPERE);
                let error_for = |size, backend| rejection(list, size, backend);
                for size in [0, 16_384, 16_385, i64::from(i32::MAX)] {
                    let fits_baseline = size <= 16_384;
                    assert_eq!(error_for(size, Automatic), None, "{list:?} {size}");
                    assert_eq!(error_for(size, Grid), None, "{list:?} {size}");
                    let expected = (!fits_baseline).then_some(FORCED_BASELINE_MESSAGE);
                    assert_eq!(error_for(size, Baseline), expected, "{list:?} {size}");
                    let expected = (!all_have_clusters).then_some(FORCED_CLUSTER_MESSAGE);
                    assert_eq!(error_for(size, Cluster), expected, "{list:?} {size}");
                }
                assert_eq!(error_for(1 << 31, Automatic), Some(NO_BACKEND_MESSAGE));
            }
        }
    }

    #[test]
    fn only_tokens_choose_a_backend_at_compile_time() {
        assert_eq!((ForceBaseline.choice(), ForceBaseline::STATIC), (Baseline, Baseline));
        assert_eq!((ForceCluster.choice(), ForceCluster::STATIC), (Cluster, Cluster));
        assert_eq!((ForceGrid.choice(), ForceGrid::STATIC), (Grid, Grid));
        for choice in [Automatic, Baseline, Cluster, Grid] {
            assert_eq!((choice.choice(), BackendOverride::STATIC), (choice, Automatic));
        }
    }
}
