//! The planner evaluates only some variants, and rules out the others by lower bounds. These tests check that
//! it makes the same choice as if it had evaluated all of them.

use crate::inputs::{any_number, planner_for, problem_with_loads, ragged};
use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{
    AssumedLengths, CallFlags, Choice, LoadMethod, Planner, Problem, ProblemSize, Variant,
};
use cluster_topk_abi::policy::{ClusterPolicy, ClusterSizing};
use cluster_topk_abi::selector::BackendOverride::Automatic;
use proptest::prelude::*;
use proptest::sample::select;

fn any_planner() -> impl Strategy<Value = Planner> {
    let gpus =
        vec![(9, 0, 132), (9, 0, 132), (9, 0, 16), (8, 0, 108), (8, 9, 58), (10, 0, 148), (12, 0, 170)];
    let policies = vec![
        ClusterPolicy { max_cluster_width: Some(4), ..ClusterPolicy::DEFAULT },
        ClusterPolicy { max_resident_chunks: Some(2), min_chunks_per_block: 3, ..ClusterPolicy::DEFAULT },
        ClusterPolicy { sizing: ClusterSizing::Portable, ..ClusterPolicy::DEFAULT },
    ];
    let policy = prop_oneof![5 => Just(ClusterPolicy::DEFAULT), 1 => select(policies)];
    (select(gpus), policy).prop_map(|((major, minor, sm_count), policy)| Planner {
        policy,
        ..planner_for(ComputeCapability::new(major, minor), sm_count)
    })
}

fn any_problem() -> impl Strategy<Value = Problem> {
    use CallFlags as F;
    let common_flags =
        [F::SORTED, F::LENGTHS_ON_DEVICE, F::PLAIN_FLOAT_ROWS].map(|flag| select(vec![flag, F::empty()]));
    let options =
        prop_oneof![Just(vec![]), prop::collection::vec(select(Vec::from_iter(F::all().iter_names())), 1..3)];
    let size = (select(KeyWidth::ALL.to_vec()), any_number(16), any_number(25), any_number(17));
    let (is_strided, is_ragged) = (prop::bool::weighted(0.1), prop::bool::weighted(0.3));
    (size, common_flags, options, is_strided, is_ragged).prop_map(
        |((width, num_segments, max_segment_size, max_k), common_flags, options, is_strided, is_ragged)| {
            let flags = options.into_iter().map(|(_, flag)| flag).chain(common_flags).collect();
            let loads = if is_strided { LoadMethod::Strided } else { LoadMethod::Bulk };
            let rows = problem_with_loads(
                width,
                ProblemSize { num_segments, max_segment_size, max_k },
                loads,
                flags,
            );
            if is_ragged && rows.has_device_lengths { ragged(rows) } else { rows }
        },
    )
}

fn any_grid_limit() -> impl Strategy<Value = Option<u32>> {
    prop::option::of(select(vec![0, 2, 8, 66]))
}

const fn with_grid_limit(mut planner: Planner, limit: Option<u32>) -> Planner {
    planner.limits.max_grid_kernel_blocks = limit;
    planner
}

/// The oracle: evaluates every feasible variant, and returns the fastest that fits in `workspace`.
fn fastest(planner: &Planner, problem: &Problem, workspace: u64) -> Option<Choice> {
    let may_be_short = problem.has_device_lengths && planner.policy.sizing != ClusterSizing::Portable;
    let lengths = if may_be_short { AssumedLengths::MayBeShort } else { AssumedLengths::Full };
    planner
        .feasible_variants(problem)
        .filter_map(|feasible| planner.evaluate(feasible.variant, problem, lengths))
        .filter(|choice| choice.total_workspace_bytes() <= workspace)
        .min_by_key(Choice::cost)
}

fn assert_chooses_the_fastest(planner: &Planner, problem: &Problem, workspace: u64) {
    let Some(ideal) = fastest(planner, problem, u64::MAX) else {
        assert_eq!(planner.feasible_variants(problem).next(), None);
        return;
    };
    let choose = |workspace| Choice { reason: "", ..planner.choose(problem, Automatic, workspace).unwrap() };
    assert_eq!(choose(u64::MAX), ideal);
    assert!(planner.next_best(&ideal, problem, Automatic).is_none_or(|next| next.cost() >= ideal.cost()));

    let (choice, preferred_bytes) = (choose(workspace), ideal.total_workspace_bytes());
    if preferred_bytes <= workspace {
        assert_eq!(choice, ideal);
    } else if let Some(substitute) = fastest(planner, problem, workspace) {
        assert_eq!(choice, Choice { preferred_workspace_bytes: Some(preferred_bytes), ..substitute });
    } else {
        // No feasible variant fits. Either a fallback launch fits, or the call asks for more workspace.
        let fits = choice.total_workspace_bytes() <= workspace
            && choice.preferred_workspace_bytes == Some(preferred_bytes);
        assert!(fits || choice == ideal, "{choice:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(30_000))]

    #[test]
    fn no_offer_is_below_its_bound(whole in any_planner(), problem in any_problem(), limit in any_grid_limit()) {
        let planner = with_grid_limit(whole, limit);
        for variant in Variant::all() {
            for lengths in [AssumedLengths::Full, AssumedLengths::MayBeShort] {
                let bound = planner.time_lower_bound(variant, &problem, lengths);
                if let Some(offer) = planner.evaluate(variant, &problem, lengths) {
                    prop_assert!(bound.is_some_and(|bound| bound <= offer.time_ns), "{bound:?} for {offer:?}");
                }
            }
        }
    }

    #[test]
    fn the_choice_is_the_fastest_of_all_rivals(
        whole in any_planner(),
        problem in any_problem(),
        workspace in prop_oneof![Just(u64::MAX), Just(0), any_number(24)],
        limit in any_grid_limit(),
    ) {
        assert_chooses_the_fastest(&with_grid_limit(whole, limit), &problem, workspace);
    }
}

#[test]
fn a_cluster_of_4_wins_within_3_percent_of_one_of_8() {
    let mut won = 0;
    let shapes = (1..40).flat_map(|rows| (2..200).map(move |steps| (rows, steps << 11)));
    for ((rows, length), k) in shapes.flat_map(|shape| [64, 2048].map(|k| (shape, k))) {
        let size = ProblemSize { num_segments: rows, max_segment_size: length, max_k: k };
        let problem = Problem::new(KeyWidth::W32, size, CallFlags::PLAIN_FLOAT_ROWS);
        let choice = Planner::H200.choose(&problem, Automatic, u64::MAX).unwrap();
        let least = |width| {
            Planner::H200
                .feasible_variants(&problem)
                .filter(|rival| rival.variant.width == width)
                .map(|rival| rival.time_ns)
                .min()
        };
        if let (Some(of_4), Some(of_8)) = (least(4), least(8))
            && (of_8..of_8 * 102 / 100).contains(&of_4)
        {
            assert_ne!(choice.variant.width, 8, "{problem:?}");
            won += usize::from(choice.variant.width == 4);
        }
    }
    assert!(won > 0);
}

/// Checks that the lower bounds are useful, because bounds of 0 would pass the other tests.
#[test]
fn most_rivals_lose_by_their_bounds() {
    let (mut rivals, mut priced) = (0, 0);
    for [rows, length, k] in
        [[8, 256, 8], [32, 4096, 64], [1, 151_936, 50], [64, 131_072, 2048], [1, 1 << 24, 1024]]
    {
        let size = ProblemSize { num_segments: rows, max_segment_size: length, max_k: k };
        let problem = Problem::new(KeyWidth::W32, size, CallFlags::PLAIN_FLOAT_ROWS | CallFlags::SORTED);
        let time = fastest(&Planner::H200, &problem, u64::MAX).unwrap().time_ns;
        for rival in Planner::H200.feasible_variants(&problem) {
            rivals += 1;
            priced += usize::from(
                Planner::H200.time_lower_bound(rival.variant, &problem, AssumedLengths::Full) <= Some(time),
            );
        }
    }
    assert!(2 * priced < rivals, "{priced} of {rivals}");
}
