//! The grid agent whose blocks hold all keys in registers, with small tiles.

use crate::cluster::PAIRS;
use crate::held_tile::{Holder, cases, largest_in_one_block, long, order, width_of};
use crate::params::Prepared;
use crate::runner::{Configured, launch_twice, runs_by_launch};
use crate::some;
use cluster_topk_abi::params::{KernelParams, LaunchParams, Step};
use cluster_topk_abi::policy::{GridTileWorkspace, OrderPolicy, SegmentLines};
use cluster_topk_emulate::{Fault, Launch, Options, Report, Schedule, Use};
use cluster_topk_test_kernels::held_tile::Agent;
pub(crate) use cluster_topk_test_kernels::held_tile::GRIDS as AGENTS;
use cluster_topk_tests::generators::{pick, rng};
use cluster_topk_tests::harness;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Order, Request, Requirement};
use cluster_topk_tests::runner::{Inputs, Outputs};

/// Runs requests by the agent in an emulated launch.
#[derive(Clone, Copy)]
pub(crate) struct Emulated {
    pub(crate) agent: &'static Agent<KernelParams>,
    /// Blocks of a segment.
    pub(crate) blocks: u32,
    pub(crate) schedule: Schedule,
}

impl Emulated {
    /// The kernel for keys of type `K`, its two launches, and their parameters, with a workspace for them.
    pub(crate) fn configure<K>(&self, prepared: &mut Prepared) -> [Configured; 2] {
        let (tile, call) = (self.agent.tile(width_of::<K>()), prepared.params);
        let selected = prepared.max_k.min(prepared.max_size) as u32;
        let segment_bytes =
            GridTileWorkspace::segment_bytes(tile.word_bytes, self.blocks, GridTileWorkspace::ROW_LEN);
        let room = vec![0xa5; (segment_bytes * u64::from(call.num_segments)) as usize];
        let workspace = prepared.memory.add("workspace", Use::Scratch, &room);
        let launch = LaunchParams {
            workspace: prepared.memory.address(workspace),
            groups: call.num_segments,
            members: self.blocks,
            // Sometimes too few, so that the second attempt reads the keys in every pass.
            candidates: if self.blocks.is_multiple_of(3) { 8 } else { GridTileWorkspace::reread(selected) },
            listed: selected,
            ..call.launch
        };
        let params = |step| KernelParams { launch: LaunchParams { step, ..launch }, ..call };
        let shape = Launch {
            blocks: call.num_segments * self.blocks,
            threads: tile.threads,
            cluster_width: 1,
            shared_bytes: GridTileWorkspace::shared_bytes(tile, selected),
        };
        let kernel = self.agent.kernel::<K>();
        let second = Launch { blocks: call.num_segments, ..shape };
        [(kernel, shape, params(Step::Find)), (kernel, second, params(Step::Select))]
    }

    pub(crate) fn launch<K: TestKey>(
        &self,
        options: Options,
        request: &Request,
        inputs: Inputs<'_, K>,
        out: &mut Outputs<K>,
    ) -> Result<Report, Box<Fault>> {
        launch_twice(|prepared| self.configure::<K>(prepared), options, request, inputs, out)
    }
}

impl Holder for Emulated {
    /// An agent at random, with as many blocks as hold segments of `len` keys, or more.
    fn random<K>(seed: u64, len: u64) -> Self {
        let rng = &mut rng(seed ^ 0x711f);
        let fits = |agent: &Agent<KernelParams>, blocks: u32| {
            let tile = agent.tile(width_of::<K>());
            SegmentLines::of(len as u32, 0, blocks).keys <= tile.capacity()
                && blocks <= GridTileWorkspace::max_blocks(tile.threads)
        };
        let all = AGENTS.iter().flat_map(|agent| [1, 2, 3, 5, 8, 9, 13, 18].map(|blocks| (agent, blocks)));
        let fitting: Vec<_> = all.filter(|(agent, blocks)| fits(agent, *blocks)).collect();
        let (agent, blocks) = pick(rng, &fitting);
        Self { agent, blocks, schedule: Schedule::nth(seed) }
    }

    fn order<K>(&self) -> OrderPolicy {
        order::<K, _>(self.agent)
    }
}

runs_by_launch!(Emulated, Options::from, |own| "{:?} by {} blocks", own.agent, own.blocks);

macro_rules! every_form {
    ($name:ident, $key:ty) => {
        #[test]
        fn $name() {
            cases::<Emulated, $key>(0..some(250), 600);
        }
    };
}
cluster_topk_tests::each_key_type!(every_form);

#[test]
fn long_segments() {
    long::<Emulated, u8>(0..some(60));
    long::<Emulated, half::f16>(0..some(60));
    long::<Emulated, f32>(0..some(120));
    long::<Emulated, i64>(0..some(60));
}

/// A block has more of the k best than it writes.
#[test]
fn missing_candidates_are_found() {
    for seed in 0..some(30) {
        let runner = Emulated { agent: &AGENTS[1], blocks: 5, schedule: Schedule::nth(seed) };
        let requirement = Requirement::of(PAIRS[seed as usize % 5], Order::Unsorted);
        let k = 60 + seed as usize % 7 * 30;
        let request = Request { requirement, seed, ..Request::single(k) };
        harness::run(
            &runner,
            &request,
            &largest_in_one_block(seed, 1200, |len, rank| SegmentLines::short(len, rank, 5, 4)),
        );
    }
}
