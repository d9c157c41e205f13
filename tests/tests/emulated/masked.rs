//! Keys under a mask: a few scores among many that are minus infinity. They must not cost much more than random keys do.

use crate::agents::AGENTS;
use crate::grid::cooperative;
use crate::group_order::{Grouped, ORDER_AGENTS};
use crate::runner::{self, judge};
use crate::{cluster_filter, cluster_tile};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_emulate::{Report, Schedule};
use cluster_topk_tests::generators::rng;
use cluster_topk_tests::request::{Order, Pair, Request, Requirement};
use rand::RngExt;

/// `len` keys, of which about `scores` are not masked.
fn masked(len: usize, scores: usize) -> Vec<f32> {
    let rng = &mut rng(1);
    let mut key = || {
        let score = rng.random_range(-3.0..3.0);
        if rng.random_range(0..len) < scores { score } else { f32::NEG_INFINITY }
    };
    (0..len).map(|_| key()).collect()
}

fn requests(k: usize) -> [Request; 3] {
    [
        (Pair::NotGuaranteed, Order::Unsorted),
        (Pair::Smaller, Order::StableSorted),
        (Pair::Larger, Order::StableSorted),
    ]
    .map(|(pair, order)| Request { requirement: Requirement::of(pair, order), ..Request::single(k) })
}

/// Whether a launch has passed a barrier in this file of the device crate.
fn visits(report: &Report, file: &str) -> bool {
    format!("{:?}", report.sites).contains(file)
}

/// With fewer scores than k, no radix pass narrows an interval down to the ties, and no network sorts them.
#[test]
fn blocks_of_the_baseline() {
    for agent in AGENTS.iter().filter(|agent| agent.width == KeyWidth::W32 && agent.capacity >= 4096) {
        let len = agent.capacity as usize;
        for request in requests(200) {
            let run = |keys: &[f32]| {
                let options = Schedule::nth(1).into();
                judge(&request, keys, |inputs, out| runner::run(agent, options, &request, inputs, out))
                    .unwrap()
            };
            let report = run(&masked(len, 30));
            for file in ["tile/search.rs", "primitives/sort.rs"] {
                assert!(!visits(&report, file), "{file}: {}, {request:?}", agent.name);
            }
        }
    }
}

/// The block that selects from the candidates writes sorted items without a second sort, whose barrier lies in `select_candidates`.
#[test]
fn blocks_that_select_from_candidates() {
    let schedule = Schedule::nth(1);
    let filter =
        cluster_filter::Emulated { agent: &cluster_filter::AGENTS[2], width: 2, spare: 2000, schedule };
    let tile = cluster_tile::Emulated {
        agent: cluster_tile::AGENTS.last().unwrap(),
        width: 8,
        spare: 100,
        schedule,
    };
    for request in &requests(250)[1..] {
        for scores in [1, 100, 240, 300] {
            let keys = masked(20_000, scores);
            let by_filter =
                judge(request, &keys, |inputs, out| filter.launch(schedule.into(), request, inputs, out));
            let keys = masked(3000, scores);
            let by_tile =
                judge(request, &keys, |inputs, out| tile.launch(schedule.into(), request, inputs, out));
            for report in [by_filter, by_tile] {
                assert!(!visits(&report.unwrap(), "gather/finish.rs"), "{scores} scores, {request:?}");
            }
        }
    }
}

/// Buckets of equal width would hold all ties in one, which a single block would sort by radix passes.
#[test]
fn groups_that_sort() {
    let grouped = Grouped { agent: &ORDER_AGENTS[1], groups: 1, members: 4, schedule: Schedule::nth(1) };
    for request in &requests(1500)[1..] {
        for scores in [1, 100, 1000] {
            let (keys, options) = (masked(50_000, scores), cooperative(grouped.schedule));
            let report = judge(request, &keys, |inputs, out| grouped.launch(options, request, inputs, out));
            assert!(!visits(&report.unwrap(), "radix_sort.rs"), "{scores} scores, {request:?}");
        }
    }
}
