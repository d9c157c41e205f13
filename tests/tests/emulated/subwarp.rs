//! The agent that selects from several segments with one warp.

use crate::agents::{Agent, SUBWARPS};
use crate::runner::Emulated;
use crate::seeds;
use cluster_topk_emulate::Schedule;
use cluster_topk_tests::generators::short_segments;
use cluster_topk_tests::harness;
use cluster_topk_tests::key::TestKey;

/// The agents for keys of type `K`.
pub(crate) fn agents<K: TestKey>() -> impl Iterator<Item = &'static Agent> {
    SUBWARPS.iter().filter(|agent| agent.width == K::TYPE.width())
}

fn cases<K: TestKey>() {
    for agent in agents::<K>() {
        for seed in seeds::<K>(480, 8) {
            // Up to more segments than a block has, so that warps and blocks are partly empty.
            let case = short_segments::<K>(seed, 1 + seed as usize % 37, agent.capacity as usize, 8);
            harness::run(&Emulated { agent, schedule: Schedule::nth(seed) }, &case.request, &case.keys);
        }
    }
}

#[test]
fn keys_of_8_bits() {
    cases::<u8>();
    cases::<i8>();
}

#[test]
fn keys_of_16_bits() {
    cases::<u16>();
    cases::<i16>();
    cases::<half::f16>();
    cases::<half::bf16>();
}

#[test]
fn keys_of_32_bits() {
    cases::<u32>();
    cases::<i32>();
    cases::<f32>();
}
