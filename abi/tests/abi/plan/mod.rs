//! Compares the cluster radix search with a brute-force oracle, on models of several GPUs.

mod brute_force;
mod device;

use crate::inputs::problem_with_loads;
use brute_force::{AllowedPlan, EVERY_PASS, brute_force, read_count, sort_smem_bytes};
use cluster_topk_abi::MAX_GRID_BLOCKS;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::layout::TileGeometry;
use cluster_topk_abi::plan::{
    CallFlags, DeviceLimits, Family, LoadMethod, PlanError, Planner, Problem, ProblemSize, RadixPlan, Waves,
    WidthReason, plan_cluster_radix,
};
use cluster_topk_abi::policy::{ClusterPolicy, ClusterShape, Streaming};
use cluster_topk_abi::selector::BackendOverride;
use device::{DEVICES, Device};
use proptest::prelude::*;

const MAX_LEN: u64 = (1 << 31) - 1;
const SORTED: CallFlags = CallFlags::SORTED;
const UNSORTED: CallFlags = CallFlags::empty();

/// Runs the search on a device model, and checks that its occupancy queries are few and within the device's
/// limits.
fn plan(device: &Device, policy: &ClusterPolicy, problem: &Problem) -> Result<RadixPlan, PlanError> {
    let mut queries = Vec::new();
    let plan = plan_cluster_radix(policy, problem, &device.limits(), |shape| {
        queries.push(shape);
        let ClusterShape { cluster_width, dynamic_smem_bytes } = shape;
        assert!(dynamic_smem_bytes <= device.limits().smem_per_block_optin_bytes);
        assert!(cluster_width <= device.limits().max_cluster_width);
        device.active_clusters(policy.threads_per_block, cluster_width, dynamic_smem_bytes.into())
    });
    assert!(queries.len() <= 21, "{queries:?}");
    plan
}

#[track_caller]
fn assert_matches_oracle(device: &Device, policy: &ClusterPolicy, problem: &Problem) {
    assert_eq!(policy.validate(), Ok(()));
    let context = || format!("{} {problem:?} {policy:?}", device.name);
    let (plan, allowed_plans) = (plan(device, policy, problem), brute_force(device, policy, problem));
    let (plan, allowed_plans) = match (plan, allowed_plans) {
        (Ok(plan), Some(allowed_plans)) => (plan, allowed_plans),
        (plan, allowed_plans) => {
            assert_eq!((plan.ok(), allowed_plans), (None, None), "{}", context());
            return;
        }
    };
    let is_planned = |allowed: &&AllowedPlan| {
        (allowed.width, allowed.stages, allowed.large_k)
            == (plan.shape.cluster_width, plan.stages.into(), plan.uses_large_k_kernel)
    };
    // Both sizes of shared memory can give the same number of stages, if only one of the two plans streams.
    let found =
        allowed_plans.iter().filter(is_planned).min_by_key(|allowed| allowed.may_stream != plan.is_streaming);
    let &AllowedPlan { width, stages, chunks_per_block, large_k, may_stream, reason } =
        found.unwrap_or_else(|| panic!("{plan:?} is none of {allowed_plans:?}: {}", context()));
    let geometry = TileGeometry::of(policy, problem.key_width, 0);
    assert_eq!(plan.reason, reason, "{}", context());
    let bytes = geometry.bytes_for_stages(stages) + u64::from(sort_smem_bytes(policy, problem));
    assert_eq!(u64::from(plan.shape.dynamic_smem_bytes), bytes, "{}", context());
    assert_eq!(u128::from(plan.chunks_per_rank), chunks_per_block, "{}", context());
    let clusters = device.active_clusters(policy.threads_per_block, width, bytes);
    let waves = Waves { clusters, count: problem.num_segments.div_ceil(clusters.into()) };
    assert_eq!(plan.waves, Some(waves), "{}", context());
    let concurrent_blocks = u128::from(problem.num_segments).min(clusters.into()) * u128::from(width);
    let is_streaming_worthwhile = match policy.streaming {
        Streaming::Estimated => {
            concurrent_blocks > device.gpc_sizes.iter().sum::<u64>().into()
                || read_count(policy, problem, width, stages) >= EVERY_PASS
        }
        Streaming::Always | Streaming::Never => true,
    };
    let streams = large_k || may_stream && is_streaming_worthwhile;
    assert_eq!(plan.is_streaming, streams, "{}", context());
    let resident = chunks_per_block.min(stages.into());
    assert_eq!(u128::from(plan.resident_chunks_per_rank()), resident, "{}", context());
    assert_eq!(u128::from(plan.reread_chunks_per_rank()), chunks_per_block - resident, "{}", context());
    assert_eq!(plan.is_resident(), chunks_per_block <= stages.into(), "{}", context());
}

#[test]
fn the_default_policy_on_every_device() {
    let around = |n: u64| [n - 1, n, n + 1];
    let mut sizes: Vec<u64> = (1..31).flat_map(|exponent| around(1 << exponent)).collect();
    sizes.extend([0, 3000, 8191, 8193, 100_000, MAX_LEN - 1, MAX_LEN]);
    for device in &DEVICES {
        for key_width in KeyWidth::ALL {
            for &max_segment_size in sizes.iter().filter(|&&size| size < 1 << 24 || size % 4 == 3) {
                for num_segments in [0, 1, 2, 8, 33, 64, 132, 133, 1000, 65_536, MAX_LEN / 16, MAX_LEN] {
                    for loads in [LoadMethod::Bulk, LoadMethod::Strided] {
                        for (max_k, flags) in [
                            (1, UNSORTED),
                            (100, SORTED),
                            (2048, SORTED),
                            (2048, UNSORTED),
                            (1 << 20, UNSORTED),
                        ] {
                            let problem = problem_with_loads(
                                key_width,
                                ProblemSize { num_segments, max_segment_size, max_k },
                                loads,
                                flags,
                            );
                            assert_matches_oracle(device, &ClusterPolicy::DEFAULT, &problem);
                        }
                    }
                }
            }
        }
    }
}

fn any_policy() -> impl Strategy<Value = ClusterPolicy> {
    let chunk =
        proptest::sample::select(vec![(64u32, 16u32), (48, 16), (128, 128), (384, 128), (16 << 10, 128)]);
    let cap = |max: u32| proptest::option::of(1..=max);
    let single_block_size = prop_oneof![Just(0u32), 0u32..4000, Just(MAX_LEN as u32)];
    let streaming = proptest::sample::select(vec![Streaming::Estimated, Streaming::Always, Streaming::Never]);
    (
        chunk,
        cap(16),
        cap(20),
        1u32..=32,
        1u32..6,
        single_block_size,
        proptest::sample::select(vec![32u32, 64, 512]),
        streaming,
    )
        .prop_map(
            |(
                (chunk_bytes, load_align_bytes),
                width,
                max_resident,
                stages,
                min_chunks,
                single_block_size,
                threads,
                streaming,
            )| {
                ClusterPolicy {
                    chunk_bytes,
                    load_align_bytes,
                    max_cluster_width: width,
                    max_resident_chunks: max_resident,
                    pipeline_stages: stages,
                    streaming,
                    min_chunks_per_block: min_chunks,
                    single_block_max_seg_size: single_block_size,
                    threads_per_block: threads,
                    ..ClusterPolicy::DEFAULT
                }
            },
        )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    #[test]
    fn any_policy_on_any_device(
        policy in any_policy(),
        device in proptest::sample::select(DEVICES.to_vec()),
        key_width in proptest::sample::select(KeyWidth::ALL.to_vec()),
        max_segment_size in prop_oneof![0u64..200, 0u64..100_000],
        num_segments in prop_oneof![0u64..400, 0..=MAX_LEN],
        loads in proptest::sample::select(vec![LoadMethod::Bulk, LoadMethod::Strided]),
        max_k in prop_oneof![0u64..300, 0..=MAX_LEN],
        sorts in proptest::bool::ANY,
    ) {
        let flags = if sorts && max_k <= 128 { SORTED } else { UNSORTED };
        let size = ProblemSize { num_segments, max_segment_size, max_k };
        assert_matches_oracle(&device, &policy, &problem_with_loads(key_width, size, loads, flags));
    }
}

/// A block owns five chunks of the longest segment and has memory for six. But it owns all seven chunks of a
/// shorter segment, which gets fewer blocks.
#[test]
fn the_longest_segment_fits_but_a_shorter_one_does_not() {
    let policy = ClusterPolicy { threads_per_block: 32, pipeline_stages: 1, ..ClusterPolicy::DEFAULT };
    let policy = ClusterPolicy { min_chunks_per_block: 4, ..policy };
    let problem = Problem::for_plain_rows(KeyWidth::W32, 67, 53_280, 0);
    assert_matches_oracle(&DEVICES[0], &policy, &problem);
}

/// Plans `segments` segments of `size` 32-bit keys on `DEVICES[device]`. Returns the cluster width, the
/// stages, the number of waves, and the clusters per wave.
fn summarize(device: usize, policy: &ClusterPolicy, segments: u64, size: u64) -> (u32, u32, u64, u32) {
    let problem = Problem::for_plain_rows(KeyWidth::W32, segments, size, 64);
    let plan = plan(&DEVICES[device], policy, &problem).unwrap();
    let waves = plan.waves.unwrap();
    (plan.shape.cluster_width, plan.stages, waves.count, waves.clusters)
}

/// These answers were worked out by hand, in case the oracle and the search have the same bug.
#[test]
fn known_answers() {
    let default = ClusterPolicy::DEFAULT;
    let capped = |width| ClusterPolicy { max_cluster_width: Some(width), ..default };
    // The first stage starts at byte 24,224. After that offset, 12 stages of 16 KiB fit in 227 KiB, 4 in
    // 99 KiB, and 5 in 113 KiB.
    assert_eq!(summarize(0, &capped(16), 1, 1 << 20), (16, 12, 1, 8));
    assert_eq!(summarize(0, &default, 1, 1 << 20).0, 8);
    // A segment of two chunks gets a single block. With one more key, it gets a cluster.
    assert_eq!(summarize(0, &default, 1000, 8192), (1, 2, 2, 528));
    assert_eq!(summarize(0, &default, 1, 8193), (2, 1, 1, 264));
    // Eight segments of 32 chunks fit in one wave even with the widest clusters, whose blocks own two chunks
    // each.
    let widest = ClusterPolicy { forced_width: Some(16), ..default };
    assert_eq!(summarize(0, &widest, 8, 131_072), (16, 2, 1, 32));
    // 64 segments run at once with two blocks each, and each block has all shared memory of its SM.
    assert_eq!(summarize(0, &default, 64, 131_072), (2, 12, 1, 66));
    // 256 segments run at once with two blocks per SM. With more shared memory per block, they would not.
    assert_eq!(summarize(0, &default, 256, 131_072), (1, 5, 1, 264));
    assert_eq!(summarize(0, &capped(1), 64, 131_072), (1, 12, 1, 132));
    // A cap that is not a power of two is rounded down to one.
    assert_eq!(summarize(0, &capped(15), 8, 131_072), (8, 4, 1, 32));
    // This device rejects clusters of 16 blocks.
    assert_eq!(summarize(3, &capped(16), 8, 131_072).0, 8);
    // Five chunks get eight blocks, and four chunks get four.
    assert_eq!(summarize(0, &default, 1, 5 * 4096).0, 8);
    assert_eq!(summarize(0, &default, 1, 4 * 4096).0, 4);
    // Without segments there are no waves.
    assert_eq!(summarize(0, &default, 0, 131_072).2, 0);
}

#[test]
fn the_search_takes_the_least_time_of_all_widths() {
    for (segments, size, k) in
        [(1, 1 << 20, 1024), (16, 1 << 20, 65_536), (64, 1 << 17, 8192), (512, 1 << 16, 64)]
    {
        let problem = Problem::for_plain_rows(KeyWidth::W32, segments, size, k);
        let all = Planner::H200.supported_variants(&problem, BackendOverride::Automatic);
        let fastest =
            all.filter(|one| one.variant.family == Family::ClusterRadix).min_by_key(|one| one.time_ns);
        assert_eq!(Planner::H200.fastest_radix_launch(&problem).ok(), fastest.map(|one| one.launch));
    }
}

#[test]
fn grids_have_an_end() {
    let problem = |num_segments| Problem::for_plain_rows(KeyWidth::W8, num_segments, MAX_LEN, 64);
    // A device that can launch only one width.
    let plan = |num_segments, width| {
        let only = |shape: ClusterShape| u32::from(shape.cluster_width == width);
        let any_width = ClusterPolicy { max_cluster_width: Some(16), ..ClusterPolicy::DEFAULT };
        plan_cluster_radix(&any_width, &problem(num_segments), &DEVICES[0].limits(), only)
    };
    for width in [16, 8, 4, 2] {
        let limit = MAX_GRID_BLOCKS / u64::from(width);
        assert_eq!(plan(limit, width).unwrap().shape.cluster_width, width);
        assert_eq!(plan(limit + 1, width), Err(PlanError::NothingLaunchable));
    }
    assert_eq!(plan(MAX_GRID_BLOCKS, 1).unwrap().shape.cluster_width, 1);
    assert_eq!(
        plan(MAX_GRID_BLOCKS + 1, 1),
        Err(PlanError::TooManySegments {
            given: MAX_GRID_BLOCKS + 1,
            limit: MAX_GRID_BLOCKS,
            cluster_width: 1
        })
    );
}

/// Without a workspace, the planner also tries one block per segment. That block gets all items of its
/// segment.
#[test]
fn the_most_items_overflow_no_sum_of_a_sort() {
    let flags = CallFlags::SORTED
        | CallFlags::LENGTHS_ON_DEVICE
        | CallFlags::PLAIN_FLOAT_ROWS
        | CallFlags::TRANSPOSES;
    let size = ProblemSize { num_segments: 127, max_segment_size: (1 << 31) - 1, max_k: 1 << 31 };
    let mut problem = Problem::new(KeyWidth::W64, size, flags);
    problem.mean_length = Some(26_395_597);
    let choose = |workspace| Planner::H200.choose(&problem, BackendOverride::Automatic, workspace).unwrap();
    assert_eq!(choose(0), choose(u64::MAX));
}

#[test]
fn no_plan() {
    let of_length = |max_segment_size| {
        let size = ProblemSize { num_segments: 1, max_segment_size, max_k: 5 };
        problem_with_loads(KeyWidth::W64, size, LoadMethod::Strided, UNSORTED)
    };
    let problem = of_length(9);
    let policy = ClusterPolicy::DEFAULT;
    let limits = DeviceLimits {
        smem_per_block_optin_bytes: 20_000,
        max_cluster_width: 8,
        sm_count: 132,
        ..DeviceLimits::H200
    };
    let required = TileGeometry::of(&policy, KeyWidth::W64, 0).bytes_for_stages(1);
    assert_eq!(
        plan_cluster_radix(&policy, &problem, &limits, |_| unreachable!("nothing fits")),
        Err(PlanError::TooLittleSharedMemory { required, available: 20_000 })
    );
    let limits = DEVICES[0].limits();
    assert_eq!(plan_cluster_radix(&policy, &problem, &limits, |_| 0), Err(PlanError::NothingLaunchable));
    // Even if the segment is not resident at the only width that the device can run, that width is used.
    let long = of_length(1 << 20);
    let narrow = |shape: ClusterShape| u32::from(shape.cluster_width == 2);
    let plan = plan_cluster_radix(&policy, &long, &limits, narrow).unwrap();
    assert_eq!((plan.shape.cluster_width, plan.reason), (2, WidthReason::LeastTime));
    assert!(!plan.is_resident());
}

#[test]
fn loads_go_by_the_stride() {
    assert_eq!(
        [1, 2, 7].map(LoadMethod::for_stride),
        [LoadMethod::Bulk, LoadMethod::Strided, LoadMethod::Strided]
    );
}

#[test]
fn reasons_are_told() {
    let widths =
        [WidthReason::SingleBlock, WidthReason::ReadsOnce, WidthReason::LeastTime, WidthReason::Portable];
    let told = widths.map(|reason| reason.to_string());
    for (text, part) in told.iter().zip(["fits one block", "read once", "least time", "portable"]) {
        assert!(text.contains(part), "{text}");
    }
    for (reason, text) in [
        (
            PlanError::TooLittleSharedMemory { required: 9, available: 8 },
            "one chunk needs 9 bytes of shared memory, and a block of this device has at most 8",
        ),
        (
            PlanError::TooManySegments { given: 7, limit: 6, cluster_width: 2 },
            "7 rows are too many: at most 6 at cluster width 2",
        ),
        (PlanError::NothingLaunchable, "the device runs no cluster of any width that is allowed"),
    ] {
        assert_eq!(reason.to_string(), text);
    }
}
