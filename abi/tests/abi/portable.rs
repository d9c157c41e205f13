//! Tests the portable cluster launch, which has 8 blocks with at most 48 KiB of shared memory each, and is
//! planned without querying the device.

use crate::inputs::problem_with_loads;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::layout::{TileGeometry, smem_block_tile_layout};
use cluster_topk_abi::plan::{
    CallFlags, DeviceLimits, LoadMethod, PlanError, Problem, ProblemSize, RadixPlan, WidthReason,
    plan_cluster_radix,
};
use cluster_topk_abi::policy::{ClusterPolicy, ClusterSizing};
use cluster_topk_abi::{MAX_GRID_BLOCKS, MAX_SEGMENT_SIZE};
use proptest::prelude::*;

const BUDGET: u64 = 48 << 10;
const POLICY: ClusterPolicy = ClusterPolicy { sizing: ClusterSizing::Portable, ..ClusterPolicy::DEFAULT };

/// Plans for a device whose limits allow no launch at all, and panics if the planner queries its occupancy.
fn plan(policy: &ClusterPolicy, problem: &Problem) -> Result<RadixPlan, PlanError> {
    let limits = DeviceLimits {
        smem_per_block_optin_bytes: 0,
        max_cluster_width: 0,
        sm_count: 1,
        ..DeviceLimits::H200
    };
    plan_cluster_radix(policy, problem, &limits, |shape| unreachable!("asked about {shape:?}"))
}

/// The shared memory that a block gets without opting in holds the fixed region and at least one stage.
#[test]
fn a_chunk_fits_at_every_key_width() {
    let stages = KeyWidth::ALL.map(|width| {
        let geometry = TileGeometry::of(&ClusterPolicy::DEFAULT, width, 0);
        let mut stages = 0;
        while geometry.bytes_for_stages(stages + 1) <= BUDGET {
            stages += 1;
        }
        assert_eq!(smem_block_tile_layout(BUDGET, geometry).stages, stages);
        stages
    });
    // The histogram for 8-bit keys is small. Wider keys leave space for one chunk and most of a second one.
    assert_eq!(stages, [2, 1, 1, 1]);
}

#[test]
fn the_longest_segments() {
    for key_width in KeyWidth::ALL {
        for loads in [LoadMethod::Bulk, LoadMethod::Strided] {
            let num_segments = MAX_GRID_BLOCKS / 8;
            let size = ProblemSize { num_segments, max_segment_size: MAX_SEGMENT_SIZE, max_k: 1 };
            let problem = problem_with_loads(key_width, size, loads, CallFlags::empty());
            let plan = plan(&POLICY, &problem).unwrap();
            assert_eq!((plan.shape.cluster_width, plan.reason, plan.waves), (8, WidthReason::Portable, None));
            // Each block owns an eighth of the 16 KiB chunks of 2^31 − 1 keys. The last chunk is short by a
            // key or a line, which does not change their number.
            let chunks = (u64::from(key_width.bytes()) << 31) / (16 << 10) / 8;
            assert_eq!(u64::from(plan.chunks_per_rank), chunks);
            assert!(!plan.is_resident() && plan.stages >= 1 && !plan.is_streaming);
        }
    }
}

/// A grid has at most 2^31 − 1 blocks, which is enough for 268,435,455 clusters of 8.
#[test]
fn grids_have_an_end() {
    let limit = 268_435_455;
    for max_segment_size in [0, 1, MAX_SEGMENT_SIZE] {
        let plan = |num_segments| {
            let problem = Problem::for_plain_rows(KeyWidth::W16, num_segments, max_segment_size, 1);
            plan(&POLICY, &problem).map(|plan| plan.shape.cluster_width)
        };
        for segments in [0, 1, limit - 1, limit] {
            assert_eq!(plan(segments), Ok(8), "{segments}");
        }
        for given in [limit + 1, limit + 2, MAX_GRID_BLOCKS, u64::MAX] {
            assert_eq!(plan(given), Err(PlanError::TooManySegments { given, limit, cluster_width: 8 }));
        }
    }
}

#[test]
fn a_policy_whose_chunk_does_not_fit() {
    let policy = ClusterPolicy { chunk_bytes: 32 << 10, ..POLICY };
    let problem = Problem::for_plain_rows(KeyWidth::W32, 1, 9, 1);
    let required = TileGeometry::of(&policy, KeyWidth::W32, 0).bytes_for_stages(1);
    assert_eq!(
        plan(&policy, &problem),
        Err(PlanError::TooLittleSharedMemory { required, available: 49_152 })
    );
}

proptest! {
    #[test]
    fn stages_keep_to_the_budget_and_the_caps(
        key_width in proptest::sample::select(KeyWidth::ALL.to_vec()),
        max_resident_chunks in proptest::option::of(1u32..4),
        min_chunks_per_block in 1u32..5,
        max_segment_size in prop_oneof![0u64..200_000, 0..=MAX_SEGMENT_SIZE],
        loads in proptest::sample::select(vec![LoadMethod::Bulk, LoadMethod::Strided]),
    ) {
        let policy = ClusterPolicy { max_resident_chunks, min_chunks_per_block, ..POLICY };
        prop_assert_eq!(policy.validate(), Ok(()));
        let size = ProblemSize { num_segments: 3, max_segment_size, max_k: 1 };
        let plan = plan(&policy, &problem_with_loads(key_width, size, loads, CallFlags::empty())).unwrap();
        let bytes = TileGeometry::of(&policy, key_width, 0).bytes_for_stages(plan.stages.into());
        prop_assert_eq!(u64::from(plan.shape.dynamic_smem_bytes), bytes);
        prop_assert!(bytes <= BUDGET);
        prop_assert!(plan.stages <= max_resident_chunks.unwrap_or(u32::MAX) && plan.stages >= 1);
        prop_assert!(!plan.is_streaming);
        // A block has no more stages than the longest segment can fill.
        prop_assert!(plan.stages == 1 || plan.stages <= plan.chunks_per_rank);
        prop_assert!(plan.is_resident() == (plan.chunks_per_rank <= plan.stages));
    }
}
