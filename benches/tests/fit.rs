//! The planner chooses what was measured to be the fastest, or nearly so.

use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{CostModel, Demand, Family, Planner, ReadCosts};
use cluster_topk_abi::selector::BackendOverride;
use cluster_topk_benches::fit::{Case, fit, is_staging, measurements, shapes, variant_of};
use cluster_topk_benches::shape::Shape;

fn cases() -> Vec<Case> {
    Case::all(&measurements())
}

fn plain_cases() -> Vec<Case> {
    cases().into_iter().filter(|case| !case.demand.lengths_vary).collect()
}

/// The most that the planner's choice may take longer than the fastest, where both were measured.
const TOLERATED: f64 = 0.03;

/// The cases where the model misses that: segments, length and k, and how much longer the choice takes. Then
/// those where it does only if the caller rules out the kernels that read once.
const MISSED: [([u64; 3], f64); 4] = [
    ([100, 1 << 17, 2048], 0.07),
    ([32, 1 << 19, 65_536], 0.06),
    ([48, 1 << 19, 2048], 0.12),
    ([64, 1 << 20, 1024], 0.06),
];
const MISSED_STAGING: [([u64; 3], f64); 6] = [
    ([8, 1 << 17, 64], 0.05),
    ([32, 1 << 19, 65_536], 0.06),
    ([8, 1 << 17, 2048], 0.09),
    ([8, 1 << 18, 2048], 0.29),
    ([32, 32_000, 50], 0.04),
    ([32, 151_936, 20], 0.33),
];

#[test]
fn the_planner_chooses_well() {
    let mut judged = 0;
    for case in &plain_cases() {
        let Demand { num_segments, max_segment_size, max_k, .. } = case.demand;
        let regrets = [
            (case.regret(CostModel::H200), &MISSED[..]),
            (case.regret_of_staging(CostModel::H200), &MISSED_STAGING),
        ];
        for (regret, missed) in regrets.into_iter().filter_map(|(regret, missed)| Some((regret?, missed))) {
            let missed = missed.iter().find(|(shape, _)| *shape == [num_segments, max_segment_size, max_k]);
            assert!(
                regret <= missed.map_or(TOLERATED, |(_, most)| *most),
                "{:?} takes {regret} longer: {case:?}",
                case.choice(CostModel::H200)
            );
            judged += 1;
        }
    }
    assert!(judged >= 120, "{judged} choices were measured");
}

/// Where such kernels were measured, the planner chooses a launch that was measured: the one that reads once,
/// if only one was. It estimates the time of such a launch within a third.
#[test]
fn kernels_that_read_once_are_chosen_where_they_were_measured() {
    for case in plain_cases() {
        let reading_once = case.measured.iter().filter(|(choice, _)| !is_staging(*choice)).count();
        if reading_once == 0 {
            continue;
        }
        let chosen = case.choice(CostModel::H200);
        let measured = case.measured.iter().find(|(choice, _)| *choice == chosen);
        let &measured = measured.unwrap_or_else(|| panic!("{chosen} was not measured: {case:?}"));
        if is_staging(chosen) {
            assert!(reading_once > 1, "{chosen}: {case:?}");
            continue;
        }
        let ratios = Case { measured: vec![measured], ..case.clone() }.ratios(CostModel::H200);
        assert_eq!(ratios.len(), 1, "{case:?}");
        assert!(ratios.iter().all(|ratio| (ratio - 1.0).abs() < 1.0 / 3.0), "{ratios:?}: {case:?}");
    }
}

/// With lengths on the device, among the launches whose registers hold the rows.
#[test]
fn the_indexer_gets_the_fastest_launch_and_an_estimate_within_a_fifth() {
    let cases = Vec::from_iter(cases().into_iter().filter(|case| case.demand.lengths_vary));
    for case in &cases {
        let preferred = case.preferred(CostModel::H200).unwrap();
        assert!(case.regret_with_lengths(CostModel::H200).unwrap() <= TOLERATED, "{preferred:?}: {case:?}");
        let ratios = Case { measured: vec![preferred], ..case.clone() }.ratios(CostModel::H200);
        assert!(matches!(ratios[..], [0.8..=1.2]), "{ratios:?}: {case:?}");
    }
    assert_eq!(cases.len(), 33);
}

/// The other kernels were timed on these calls, and the usual path for long rows was not. Its estimate has a
/// margin of a quarter, so it may exceed their time a little.
#[test]
fn a_plain_call_takes_the_path_for_long_rows_only_if_its_estimate_matches_the_others_times() {
    let mut taken = 0;
    for case in plain_cases() {
        let demand = Demand { has_usual_rows: true, ..case.demand };
        let choice = Planner::H200.choose(&demand, BackendOverride::Automatic, u64::MAX).unwrap();
        if choice.launch.serving.is_some_and(|plan| plan.readers > 0) {
            let fastest = case.measured.iter().map(|(_, time)| *time).min_by(f64::total_cmp).unwrap();
            assert!(choice.time as f64 / 1000.0 <= 1.06 * fastest, "{choice:?}: {case:?}");
            taken += 1;
        }
    }
    assert!(taken >= 10, "{taken}");
}

/// What `gpu-bench --fit` writes is read as the same launch, and it measures the shapes of all cases again.
#[test]
fn measurements_can_be_repeated() {
    let cases = cases();
    let numbers = |shape: Shape| {
        [
            shape.segments,
            shape.length,
            shape.k,
            shape.dtype.name()[1..].trim_start_matches('f').parse().unwrap(),
        ]
        .map(|number| number as u64)
    };
    let shapes = Vec::from_iter(shapes().into_iter().map(numbers));
    for Demand { num_segments, max_segment_size, max_k, key_width, .. } in
        cases.iter().map(|case| case.demand)
    {
        assert!(shapes.contains(&[num_segments, max_segment_size, max_k, key_width.bits().into()]));
    }
    for &(choice, _) in cases.iter().flat_map(|case| &case.measured) {
        assert_eq!(variant_of(&format!("ours-pairs-nondet-{choice}")), Some(choice));
    }
}

/// Measurements and model have not been changed without `cargo xtask plan fit`.
#[test]
fn the_model_is_the_fitted_one() {
    assert_eq!(fit(&cases(), CostModel::H200), CostModel::H200);
}

/// The search finds a way back from a model that is wrong.
#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn a_wrong_model_gets_better() {
    let cases = plain_cases();
    let total = |costs| cases.iter().filter_map(|case| case.regret(costs)).sum::<f64>();
    let slow = |costs| ReadCosts { fixed: 30_000, ..costs };
    let right = CostModel::H200;
    for wrong in [
        CostModel { delegates: slow(right.delegates), ..right },
        CostModel { sampled_cluster: slow(right.sampled_cluster), ..right },
    ] {
        assert!(total(wrong) > 3.0 * total(right));
        let fitted = fit(&cases, wrong);
        assert!(total(fitted) <= 2.0 * total(right), "{} with {fitted:?}", total(fitted));
    }
}

/// Earlier launches of the filter on an H200, their blocks for each segment, and how long they took.
#[test]
fn measured_times_are_estimated_within_a_third() {
    for (key_width, num_segments, max_segment_size, max_k, width, measured) in [
        (KeyWidth::W32, 64, 1 << 17, 64, 2, 17_800),
        (KeyWidth::W32, 64, 1 << 17, 2048, 2, 24_200),
        (KeyWidth::W32, 64, 1 << 17, 4096, 2, 31_700),
        (KeyWidth::W32, 140, 1 << 17, 64, 1, 28_700),
        (KeyWidth::W32, 256, 1 << 17, 64, 1, 40_800),
        (KeyWidth::W32, 512, 1 << 17, 2048, 1, 111_000),
        (KeyWidth::W16, 512, 1 << 17, 2048, 1, 73_200),
        (KeyWidth::W16, 64, 1 << 17, 64, 2, 13_600),
        (KeyWidth::W32, 128, 1 << 20, 1024, 2, 162_000),
        (KeyWidth::W32, 256, 1 << 20, 100, 1, 261_000),
    ] {
        let demand = Demand::rows(key_width, num_segments, max_segment_size, max_k);
        let launch = Family::SampledCluster.launch(&Planner::H200, &demand).unwrap();
        assert_eq!(launch.shape.cluster_width, width, "{demand:?}");
        assert!((3 * launch.time).abs_diff(3 * measured) < measured, "{demand:?}: {launch:?}");
    }
}
