//! Ties must not cost a block of the baseline much more than distinct keys do.

use crate::agents::AGENTS;
use crate::runner::{self, judge};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_emulate::Schedule;
use cluster_topk_tests::generators::rng;
use cluster_topk_tests::request::{Order, Pair, Request, Requirement};
use rand::RngExt;

/// Floats that hold one, two or four integers take less than 1.25 times the operations of floats that hold a million. A few hundred
/// sorted items take up to 1.4 times as many, since distinct keys leave few candidates and ties do not.
#[test]
fn few_values_take_about_as_many_operations() {
    let agents = AGENTS.iter().filter(|agent| agent.width == KeyWidth::W32 && agent.capacity >= 4096);
    for agent in agents {
        let len = agent.capacity as usize;
        for (pair, order) in [(Pair::NotGuaranteed, Order::Unsorted), (Pair::Smaller, Order::StableSorted)] {
            for k in [200, len / 4 + 100] {
                let request = Request { requirement: Requirement::of(pair, order), ..Request::single(k) };
                let operations = |values: u32| {
                    let rng = &mut rng(1);
                    let keys: Vec<f32> = (0..len).map(|_| rng.random_range(1..=values) as f32).collect();
                    let options = Schedule::nth(1).into();
                    let report = judge(&request, &keys, |inputs, out| {
                        runner::run(agent, options, &request, inputs, out)
                    });
                    report.unwrap().operations as f64
                };
                let limit = if k == 200 && order == Order::StableSorted { 1.45 } else { 1.25 };
                let distinct = operations(1 << 20);
                for values in [1, 2, 4] {
                    let ratio = operations(values) / distinct;
                    assert!(ratio < limit, "{}, k {k}, {order:?}, {values} values: {ratio:.2}", agent.name);
                }
            }
        }
    }
}
