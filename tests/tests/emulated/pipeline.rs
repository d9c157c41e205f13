//! The agent whose blocks select from one segment after another, and read ahead.

use crate::params::prepare;
use crate::runner::{run_prepared, runs_by_launch};
use crate::some;
use cluster_topk_abi::params::Flags;
use cluster_topk_abi::policy::StageMemory;
use cluster_topk_emulate::{Fault, Launch, Options, Report, Schedule};
use cluster_topk_test_kernels::baseline::Agent;
pub(crate) use cluster_topk_test_kernels::baseline::PIPELINES as AGENTS;
use cluster_topk_tests::generators::{Distribution, keys, pick, rng};
use cluster_topk_tests::harness;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Direction, Form, IndexType, Number, Order, Request, Requirement, Written};
use cluster_topk_tests::runner::{Inputs, Outputs};
use rand::RngExt;

/// Runs requests by an agent in an emulated launch.
pub(crate) struct Emulated {
    pub(crate) agent: &'static Agent,
    /// The most blocks of the launch.
    pub(crate) blocks: u32,
    pub(crate) schedule: Schedule,
}

impl Emulated {
    pub(crate) fn launch<K: TestKey>(
        &self,
        options: Options,
        request: &Request,
        inputs: Inputs<'_, K>,
        out: &mut Outputs<K>,
    ) -> Result<Report, Box<Fault>> {
        let (agent, mut prepared) = (self.agent, prepare(request, inputs, out));
        let params = &mut prepared.params;
        assert!(params.flags.contains(Flags::CHECKED));
        let selected = prepared.max_k.min(prepared.max_size) as u32;
        let selecting = (agent.shared_bytes)(selected, params.flags.contains(Flags::SORTED));
        params.launch.selecting_bytes = selecting.next_multiple_of(16);
        let shape = Launch {
            blocks: params.num_segments.min(self.blocks),
            threads: agent.threads,
            cluster_width: 1,
            shared_bytes: params.launch.selecting_bytes
                + StageMemory::of(agent.width.bytes(), agent.capacity).bytes,
        };
        run_prepared(agent.run, shape, prepared, options, request, inputs, out)
    }
}

runs_by_launch!(Emulated, Options::from, |own| "{} by {} blocks", own.agent.name, own.blocks);

/// Rows of equal lengths, which start at any address, and their keys.
pub(crate) fn rows<K: TestKey>(seed: u64, agent: &Agent, requirement: Requirement) -> (Request, Vec<K>) {
    let rng = &mut rng(seed);
    let capacity = agent.capacity as usize;
    let len = pick(rng, &[capacity, capacity - 1, capacity / 2 + 3, 17, 3, 2]);
    let (count, pitch) = (rng.random_range(1..8), len + pick(rng, &[0, 0, 1, 5]));
    let mut k = pick(rng, &[1, len / 20 + 1, len / 3 + 1, len - 1, len, len + 2]);
    if requirement.ordering() == Order::Unsorted {
        // Other agents copy all keys.
        k = k.min(len - 1);
    }
    let form = Form::Rows { count, size: Number::plain(len), pitch: Some(pitch) };
    let direction = pick(rng, &[Direction::Largest, Direction::Smallest]);
    let written = pick(rng, &[Written::KeysAndIndices(IndexType::U32), Written::Keys, Written::Pairs(3)]);
    let keys = keys(rng, Distribution::ALL[seed as usize % Distribution::ALL.len()], count * pitch);
    (Request { requirement, form, direction, written, seed, fill: rng.random(), ..Request::single(k) }, keys)
}

pub(crate) fn cases<K: TestKey>(seeds: core::ops::Range<u64>) {
    let all: Vec<Requirement> = Requirement::meanings().collect();
    for agent in AGENTS.iter().filter(|agent| agent.width == K::TYPE.width()) {
        for seed in seeds.clone() {
            let (request, keys) = rows::<K>(seed, agent, all[seed as usize % all.len()]);
            let blocks = 1 + seed as u32 % 3;
            let runner = Emulated { agent, blocks, schedule: Schedule::nth(seed) };
            harness::run(&runner, &request, &keys);
        }
    }
}

#[test]
fn rows_one_after_another() {
    cases::<u8>(0..some(80));
    cases::<half::bf16>(0..some(80));
    cases::<f32>(0..some(120));
    cases::<i64>(0..some(80));
}
