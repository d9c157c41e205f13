//! The planner prices only some variants. Its choice must be the one that pricing all of them gives.

use crate::inputs::{call, planner_of, ragged};
use cluster_topk_abi::arch::{ComputeCapability, MAX_PORTABLE_CLUSTER_WIDTH};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{CallFlags, Choice, Demand, Loads, Planner, RowLengths, Variant};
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

fn any_demand() -> impl Strategy<Value = Demand> {
    use CallFlags as F;
    let usual = [F::SORTED, F::LENGTHS, F::FLOAT_ROWS].map(|flag| select(vec![flag, F::empty()]));
    let options =
        prop_oneof![Just(vec![]), prop::collection::vec(select(Vec::from_iter(F::all().iter_names())), 1..3)];
    let shape = (select(KeyWidth::ALL.to_vec()), number(16), number(25), number(17));
    let (is_strided, is_ragged) = (prop::bool::weighted(0.1), prop::bool::weighted(0.3));
    (shape, usual, options, is_strided, is_ragged).prop_map(
        |((width, segments, length, k), usual, options, is_strided, is_ragged)| {
            let flags = options.into_iter().map(|(_, flag)| flag).chain(usual).collect();
            let loads = if is_strided { Loads::Plain } else { Loads::Bulk };
            let rows = call(width, [segments, length, k], loads, flags);
            if is_ragged && rows.lengths_vary { ragged(rows) } else { rows }
        },
    )
}

fn any_limit() -> impl Strategy<Value = Option<u32>> {
    prop::option::of(select(vec![0, 2, 8, 66]))
}

const fn with_limit(mut planner: Planner, limit: Option<u32>) -> Planner {
    planner.limits.max_cooperative_blocks = limit;
    planner
}

/// Of the plain offers of all rivals, each of which is priced. Wide clusters are no rivals under a limit.
fn fastest(planner: &Planner, demand: &Demand, workspace: u64) -> Option<Choice> {
    let may_be_short = demand.lengths_vary && planner.policy.sizing != ClusterSizing::Portable;
    let lengths = if may_be_short { RowLengths::MayBeShort } else { RowLengths::Full };
    let has_limit = planner.limits.max_cooperative_blocks.is_some();
    with_limit(*planner, None)
        .rivals(demand)
        .filter(|rival| !has_limit || rival.variant.width <= MAX_PORTABLE_CLUSTER_WIDTH)
        .filter_map(|rival| planner.offer(rival.variant, demand, lengths))
        .filter(|offer| offer.whole_workspace() <= workspace)
        .min_by_key(|offer| offer.time)
}

fn is_within(limit: u32, Choice { variant, launch, sort, .. }: &Choice) -> bool {
    (!launch.is_cooperative || launch.shape.blocks <= limit)
        && sort.is_none_or(|sort| sort.members == 1 || sort.shape.blocks <= limit)
        && sort.and_then(|sort| sort.rest).is_none_or(|rest| rest.shape.blocks <= limit)
        && variant.width <= MAX_PORTABLE_CLUSTER_WIDTH
}

/// The fastest without the limit if it is within that. Otherwise the fastest under it, in no less time.
fn expected(planner: &Planner, demand: &Demand, workspace: u64) -> Option<Choice> {
    let unlimited = fastest(&with_limit(*planner, None), demand, workspace);
    let Some(limit) = planner.limits.max_cooperative_blocks else { return unlimited };
    unlimited.filter(|one| is_within(limit, one)).or_else(|| {
        let limited = fastest(planner, demand, workspace)?;
        let time = limited.time.max(unlimited.map_or(0, |one| one.time));
        Some(Choice { time, is_changed_by_limit: true, ..limited })
    })
}

fn assert_chooses_the_fastest(planner: &Planner, demand: &Demand, workspace: u64) {
    let Some(ideal) = expected(planner, demand, u64::MAX) else {
        assert_eq!(planner.rivals(demand).next(), None);
        return;
    };
    let choose = |workspace| Choice { why: "", ..planner.choose(demand, Automatic, workspace).unwrap() };
    assert_eq!(choose(u64::MAX), ideal);
    // No limit makes a rival look faster than the choice.
    assert!(planner.next_best(&ideal, demand, Automatic).is_none_or(|next| next.time >= ideal.time));

    let (choice, wanted) = (choose(workspace), ideal.whole_workspace());
    if wanted <= workspace {
        assert_eq!(choice, ideal);
    } else if let Some(substitute) = expected(planner, demand, workspace) {
        assert_eq!(choice, Choice { wanted_workspace: Some(wanted), ..substitute });
    } else {
        // No rival fits. Some other launch does, or the call asks for more.
        let fits = choice.whole_workspace() <= workspace && choice.wanted_workspace == Some(wanted);
        assert!(fits || choice == ideal, "{choice:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(30_000))]

    #[test]
    fn no_offer_is_below_its_bound(whole in any_planner(), demand in any_demand(), limit in any_limit()) {
        let planner = with_limit(whole, limit);
        for variant in Variant::all() {
            for lengths in [RowLengths::Full, RowLengths::MayBeShort] {
                let bound = planner.least_time(variant, &demand, lengths);
                for offer in [whole, planner].iter().filter_map(|one| one.offer(variant, &demand, lengths)) {
                    prop_assert!(bound.is_some_and(|bound| bound <= offer.time), "{bound:?} for {offer:?}");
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

/// The limit slows the sort behind every variant, also behind those whose own launches it keeps.
#[test]
fn a_limit_prices_all_rivals_with_the_same_sort_by_index() {
    for (width, shape, flags, limit) in [
        (KeyWidth::W32, [59, 1_048_575, 26_683], CallFlags::LENGTHS | CallFlags::FLOAT_ROWS, 66),
        (KeyWidth::W32, [1, 2_097_153, 466_639], CallFlags::empty(), 8),
        (KeyWidth::W64, [2, 27_482_433, 599_374], CallFlags::empty(), 0),
    ] {
        let demand = Demand::of(width, shape, flags | CallFlags::BY_INDEX);
        assert_chooses_the_fastest(&with_limit(Planner::H200, Some(limit)), &demand, u64::MAX);
    }
}

/// Bounds of 0 would pass the other tests.
#[test]
fn most_rivals_lose_by_their_bounds() {
    let (mut rivals, mut priced) = (0, 0);
    for [rows, length, k] in
        [[8, 256, 8], [32, 4096, 64], [1, 151_936, 50], [64, 131_072, 2048], [1, 1 << 24, 1024]]
    {
        let demand = Demand::of(KeyWidth::W32, [rows, length, k], CallFlags::FLOAT_ROWS | CallFlags::SORTED);
        let time = fastest(&Planner::H200, &demand, u64::MAX).unwrap().time;
        for rival in Planner::H200.rivals(&demand) {
            rivals += 1;
            priced +=
                usize::from(Planner::H200.least_time(rival.variant, &demand, RowLengths::Full) <= Some(time));
        }
    }
    assert!(2 * priced < rivals, "{priced} of {rivals}");
}
