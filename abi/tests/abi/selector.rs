//! Tests the choice of a backend on both sides of every threshold.

use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::selector::BackendOverride::{self, Automatic, ForceBaseline, ForceCluster, ForceGrid};
use cluster_topk_abi::selector::{Backend, UnsupportedRequest, check_all_supported, select_backend};

const CC_80: ComputeCapability = ComputeCapability::new(8, 0);
const CC_89: ComputeCapability = ComputeCapability::new(8, 9);
const CC_90: ComputeCapability = ComputeCapability::new(9, 0);
const CC_100: ComputeCapability = ComputeCapability::new(10, 0);
const CC_120: ComputeCapability = ComputeCapability::new(12, 0);
const ALL: [ComputeCapability; 5] = [CC_80, CC_89, CC_90, CC_100, CC_120];

/// Returns one letter for each compute capability in `ALL`: `b` for baseline, `c` for cluster, `g` for grid,
/// and `-` for unsupported.
fn row(max_segment_size: u64, backend: BackendOverride) -> String {
    ALL.iter()
        .map(|&cc| match select_backend(cc, max_segment_size, backend) {
            Ok(Backend::Baseline) => 'b',
            Ok(Backend::Cluster) => 'c',
            Ok(Backend::Grid) => 'g',
            Err(_) => '-',
        })
        .collect()
}

#[test]
fn what_is_served() {
    for (max, backend, served) in [
        (0, Automatic, "bbbbb"),
        (8192, Automatic, "bbbbb"),
        (16384, Automatic, "bbbbb"),
        (16385, Automatic, "ggccc"),
        ((1 << 31) - 1, Automatic, "ggccc"),
        (1 << 31, Automatic, "-----"),
        (u64::MAX, Automatic, "-----"),
        (16384, ForceBaseline, "bbbbb"),
        (16385, ForceBaseline, "-----"),
        (1, ForceCluster, "--ccc"),
        (16385, ForceCluster, "--ccc"),
        ((1 << 31) - 1, ForceCluster, "--ccc"),
        (1 << 31, ForceCluster, "-----"),
        (1, ForceGrid, "ggggg"),
        ((1 << 31) - 1, ForceGrid, "ggggg"),
        (1 << 31, ForceGrid, "-----"),
    ] {
        assert_eq!(row(max, backend), served, "{max} {backend:?}");
    }
}

#[test]
fn why_not() {
    let long = 20_000;
    for (cc, max_segment_size, backend, reason, text) in [
        (
            CC_90,
            1 << 31,
            Automatic,
            UnsupportedRequest::SegmentTooLong { max_segment_size: 1 << 31 },
            "up to 2147483648 keys: no backend takes more than 2147483647",
        ),
        (
            CC_90,
            long,
            ForceBaseline,
            UnsupportedRequest::BaselineTooSmall { max_segment_size: long },
            "the baseline was forced, but it covers 16384 keys, not 20000",
        ),
        (
            CC_89,
            10,
            ForceCluster,
            UnsupportedRequest::ForcedClusterNeedsClusters { cc: CC_89 },
            "the cluster backend was forced, which needs compute capability 9.0",
        ),
    ] {
        let found = select_backend(cc, max_segment_size, backend).unwrap_err();
        assert_eq!(found, reason);
        assert!(found.to_string().contains(text), "{found}");
    }
}

#[test]
fn a_list_is_served_only_as_a_whole() {
    assert_eq!(check_all_supported(&ALL, 16_384, Automatic), Ok(()));
    assert_eq!(check_all_supported(&ALL, 16_385, Automatic), Ok(()));
    let reason = UnsupportedRequest::ForcedClusterNeedsClusters { cc: CC_89 };
    assert_eq!(check_all_supported(&[CC_90, CC_89, CC_80], 16_385, ForceCluster), Err(reason));
    assert_eq!(check_all_supported(&ALL[2..], 16_385, ForceCluster), Ok(()));
    // The limit on the segment length applies to any list of architectures.
    assert_eq!(check_all_supported(&[], (1 << 31) - 1, Automatic), Ok(()));
    assert_eq!(
        check_all_supported(&[], 1 << 31, Automatic),
        Err(UnsupportedRequest::SegmentTooLong { max_segment_size: 1 << 31 })
    );
}

#[test]
fn backends_have_names() {
    assert_eq!(
        [Backend::Baseline, Backend::Cluster, Backend::Grid].map(|backend| backend.to_string()),
        ["baseline", "cluster", "grid"]
    );
}

/// Checks that the selector can be evaluated at compile time, which is why its functions are `const`.
const _: () = {
    assert!(check_all_supported(&[CC_90, CC_100, CC_120], 1 << 20, ForceCluster).is_ok());
    assert!(check_all_supported(&[CC_89, CC_90], 1 << 20, ForceCluster).is_err());
};
