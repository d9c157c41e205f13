//! The planner prices only some variants. Its choice must be the one that pricing all of them gives.

use crate::inputs::{call, planner_of, ragged};
use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{AssumedLengths, CallFlags, Choice, LoadMethod, Planner, Problem, Variant};
use cluster_topk_abi::policy::{ClusterPolicy, ClusterSizing};
use cluster_topk_abi::selector::BackendOverride::Automatic;
use proptest::prelude::*;
use proptest::sample::select;

/// Up to 2^`bits`, with every order of magnitude as likely, and often a power of two or beside one.
fn number(bits: u32) -> impl Strategy<Value = u64> {
    (0..=bits).prop_flat_map(|bits| prop_oneof![0..=1u64 << bits, (1u64 << bits) - 1..=(1 << bits) + 1])
}

fn any_planner() -> impl Strategy<Value = Planner> {
    let gpus =
        vec![(9, 0, 132), (9, 0, 132), (9, 0, 16), (8, 0, 108), (8, 9, 58), (10, 0, 148), (12, 0, 170)];
    let policies = vec![
        ClusterPolicy { max_cluster_width: Some(4), ..ClusterPolicy::DEFAULT },
        ClusterPolicy { max_resident_chunks: Some(2), min_chunks_per_block: 3, ..ClusterPolicy::DEFAULT },
        ClusterPolicy { sizing: ClusterSizing::Portable, ..ClusterPolicy::DEFAULT },
    ];
    let policy = prop_oneof![5 => Just(ClusterPolicy::DEFAULT), 1 => select(policies)];
    (select(gpus), policy).prop_map(|((major, minor, multiprocessors), policy)| Planner {
        policy,
        ..planner_of(ComputeCapability::new(major, minor), multiprocessors)
    })
}

fn any_demand() -> impl Strategy<Value = Problem> {
    use CallFlags as F;
    let usual =
        [F::SORTED, F::LENGTHS_ON_DEVICE, F::PLAIN_FLOAT_ROWS].map(|flag| select(vec![flag, F::empty()]));
    let options =
        prop_oneof![Just(vec![]), prop::collection::vec(select(Vec::from_iter(F::all().iter_names())), 1..3)];
    let shape = (select(KeyWidth::ALL.to_vec()), number(16), number(25), number(17));
    let (is_strided, is_ragged) = (prop::bool::weighted(0.1), prop::bool::weighted(0.3));
    (shape, usual, options, is_strided, is_ragged).prop_map(
        |((width, segments, length, k), usual, options, is_strided, is_ragged)| {
            let flags = options.into_iter().map(|(_, flag)| flag).chain(usual).collect();
            let loads = if is_strided { LoadMethod::Strided } else { LoadMethod::Bulk };
            let rows = call(width, [segments, length, k], loads, flags);
            if is_ragged && rows.has_device_lengths { ragged(rows) } else { rows }
        },
    )
}

fn any_limit() -> impl Strategy<Value = Option<u32>> {
    prop::option::of(select(vec![0, 2, 8, 66]))
}

const fn with_limit(mut planner: Planner, limit: Option<u32>) -> Planner {
    planner.limits.max_grid_kernel_blocks = limit;
    planner
}

/// Of the plain offers of all rivals, each of which is priced.
fn fastest(planner: &Planner, demand: &Problem, workspace: u64) -> Option<Choice> {
    let may_be_short = demand.has_device_lengths && planner.policy.sizing != ClusterSizing::Portable;
    let lengths = if may_be_short { AssumedLengths::MayBeShort } else { AssumedLengths::Full };
    planner
        .feasible_variants(demand)
        .filter_map(|rival| planner.evaluate(rival.variant, demand, lengths))
        .filter(|offer| offer.total_workspace_bytes() <= workspace)
        .min_by_key(Choice::cost)
}

fn assert_chooses_the_fastest(planner: &Planner, demand: &Problem, workspace: u64) {
    let Some(ideal) = fastest(planner, demand, u64::MAX) else {
        assert_eq!(planner.feasible_variants(demand).next(), None);
        return;
    };
    let choose = |workspace| Choice { reason: "", ..planner.choose(demand, Automatic, workspace).unwrap() };
    assert_eq!(choose(u64::MAX), ideal);
    assert!(planner.next_best(&ideal, demand, Automatic).is_none_or(|next| next.cost() >= ideal.cost()));

    let (choice, wanted) = (choose(workspace), ideal.total_workspace_bytes());
    if wanted <= workspace {
        assert_eq!(choice, ideal);
    } else if let Some(substitute) = fastest(planner, demand, workspace) {
        assert_eq!(choice, Choice { preferred_workspace_bytes: Some(wanted), ..substitute });
    } else {
        // No rival fits. Some other launch does, or the call asks for more.
        let fits =
            choice.total_workspace_bytes() <= workspace && choice.preferred_workspace_bytes == Some(wanted);
        assert!(fits || choice == ideal, "{choice:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(30_000))]

    #[test]
    fn no_offer_is_below_its_bound(whole in any_planner(), demand in any_demand(), limit in any_limit()) {
        let planner = with_limit(whole, limit);
        for variant in Variant::all() {
            for lengths in [AssumedLengths::Full, AssumedLengths::MayBeShort] {
                let bound = planner.time_lower_bound(variant, &demand, lengths);
                if let Some(offer) = planner.evaluate(variant, &demand, lengths) {
                    prop_assert!(bound.is_some_and(|bound| bound <= offer.time_ns), "{bound:?} for {offer:?}");
                }
            }
        }
    }

    #[test]
    fn the_choice_is_the_fastest_of_all_rivals(
        whole in any_planner(),
        demand in any_demand(),
        workspace in prop_oneof![Just(u64::MAX), Just(0), number(24)],
        limit in any_limit(),
    ) {
        assert_chooses_the_fastest(&with_limit(whole, limit), &demand, workspace);
    }
}

#[test]
fn a_cluster_of_4_wins_within_3_percent_of_one_of_8() {
    let mut won = 0;
    let shapes = (1..40).flat_map(|rows| (2..200).map(move |steps| (rows, steps << 11)));
    for ((rows, length), k) in shapes.flat_map(|shape| [64, 2048].map(|k| (shape, k))) {
        let demand = Problem::new(KeyWidth::W32, [rows, length, k], CallFlags::PLAIN_FLOAT_ROWS);
        let choice = Planner::H200.choose(&demand, Automatic, u64::MAX).unwrap();
        let least = |width| {
            Planner::H200
                .feasible_variants(&demand)
                .filter(|rival| rival.variant.width == width)
                .map(|rival| rival.time_ns)
                .min()
        };
        if let (Some(of_4), Some(of_8)) = (least(4), least(8))
            && (of_8..of_8 * 102 / 100).contains(&of_4)
        {
            assert_ne!(choice.variant.width, 8, "{demand:?}");
            won += usize::from(choice.variant.width == 4);
        }
    }
    assert!(won > 0);
}

/// Bounds of 0 would pass the other tests.
#[test]
fn most_rivals_lose_by_their_bounds() {
    let (mut rivals, mut priced) = (0, 0);
    for [rows, length, k] in
        [[8, 256, 8], [32, 4096, 64], [1, 151_936, 50], [64, 131_072, 2048], [1, 1 << 24, 1024]]
    {
        let demand =
            Problem::new(KeyWidth::W32, [rows, length, k], CallFlags::PLAIN_FLOAT_ROWS | CallFlags::SORTED);
        let time = fastest(&Planner::H200, &demand, u64::MAX).unwrap().time_ns;
        for rival in Planner::H200.feasible_variants(&demand) {
            rivals += 1;
            priced += usize::from(
                Planner::H200.time_lower_bound(rival.variant, &demand, AssumedLengths::Full) <= Some(time),
            );
        }
    }
    assert!(2 * priced < rivals, "{priced} of {rivals}");
}
