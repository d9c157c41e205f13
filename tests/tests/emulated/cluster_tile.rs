//! The cluster agent whose blocks hold all keys in registers, with small tiles.

use crate::cluster::PAIRS;
use crate::held_tile::{Holder, cases, cluster_barriers, largest_in_one_block, long, order, width_of};
use crate::params::{Prepared, prepare};
use crate::runner::{judge, run_prepared, runs_by_launch};
use crate::some;
use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::policy::{ClusterLists, OrderPolicy, SegmentLines};
use cluster_topk_emulate::{Fault, Launch, Options, Report, Schedule};
use cluster_topk_test_kernels::held_tile::Agent;
pub(crate) use cluster_topk_test_kernels::held_tile::CLUSTERS as AGENTS;
use cluster_topk_tests::generators::{pick, rng};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Order, Request, Requirement};
use cluster_topk_tests::runner::{Inputs, Outputs};

/// Runs requests by the agent in an emulated launch.
pub(crate) struct Emulated {
    pub(crate) agent: &'static Agent<KernelParams>,
    /// Blocks of a cluster.
    pub(crate) width: u32,
    /// Candidates that a row has room for, beyond the selected items.
    pub(crate) spare: u32,
    pub(crate) schedule: Schedule,
}

impl Emulated {
    /// The kernel for keys of type `K` and its launch, which the parameters are told of.
    pub(crate) fn configure<K>(&self, prepared: &mut Prepared) -> (unsafe fn(&KernelParams), Launch) {
        let k = prepared.max_k.min(prepared.max_size) as u32;
        let params = &mut prepared.params;
        let len = prepared.max_size as u32;
        params.launch.candidates = SegmentLines::of(len, 0, self.width).candidates(k, len) + self.spare;
        params.launch.listed = k;
        let tile = self.agent.tile(width_of::<K>());
        let memory = ClusterLists::of_tile(tile, self.width, params.launch.candidates, k);
        params.launch.selecting_bytes = memory.headers;
        let shape = Launch {
            blocks: params.num_segments * self.width,
            threads: tile.threads,
            cluster_width: self.width,
            shared_bytes: memory.bytes,
        };
        (self.agent.kernel::<K>(), shape)
    }

    pub(crate) fn launch<K: TestKey>(
        &self,
        options: Options,
        request: &Request,
        inputs: Inputs<'_, K>,
        out: &mut Outputs<K>,
    ) -> Result<Report, Box<Fault>> {
        let mut prepared = prepare(request, inputs, out);
        let (kernel, shape) = self.configure::<K>(&mut prepared);
        run_prepared(kernel, shape, prepared, options, request, inputs, out)
    }
}

impl Holder for Emulated {
    /// An agent, a width and a row at random: the narrowest cluster that holds segments of `len` keys, or a wider one.
    fn random<K>(seed: u64, len: u64) -> Self {
        let rng = &mut rng(seed ^ 0x711e);
        let fits = |agent: &Agent<KernelParams>, width: u32| {
            SegmentLines::of(len as u32, 0, width).keys <= agent.tile(width_of::<K>()).capacity()
        };
        let all = AGENTS.iter().flat_map(|agent| [1, 2, 4, 8, 16].map(|width| (agent, width)));
        let fitting: Vec<_> = all.filter(|(agent, width)| fits(agent, *width)).collect();
        let (agent, width) = pick(rng, &fitting);
        Self { agent, width, spare: pick(rng, &[0, 3, 30, 100]), schedule: Schedule::nth(seed) }
    }

    fn order<K>(&self) -> OrderPolicy {
        order::<K, _>(self.agent)
    }
}

runs_by_launch!(
    Emulated,
    Options::from,
    |own| "{:?} by {} blocks, {} spare",
    own.agent,
    own.width,
    own.spare
);

macro_rules! every_form {
    ($name:ident, $key:ty) => {
        #[test]
        fn $name() {
            cases::<Emulated, $key>(0..some(250), 600);
        }
    };
}
cluster_topk_tests::each_key_type!(every_form);

/// One barrier of the cluster for the start, which nobody waits for long, one for the candidates, and one that lets the other blocks go.
#[test]
fn three_barriers_of_the_cluster() {
    cluster_barriers(3, AGENTS, 127, |agent, width, schedule, request, keys| {
        let runner = Emulated { agent, width, spare: 100, schedule };
        judge(request, keys, |inputs, out| runner.launch(schedule.into(), request, inputs, out))
    });
}

#[test]
fn long_segments() {
    long::<Emulated, u8>(0..some(60));
    long::<Emulated, half::f16>(0..some(60));
    long::<Emulated, f32>(0..some(120));
    long::<Emulated, i64>(0..some(60));
}

/// The lines of a block, by the length and its rank.
pub(crate) fn lines(agent: &Agent<KernelParams>, width: u32) -> impl Fn(u32, u32) -> SegmentLines {
    move |len, rank| SegmentLines::shuffled(len, rank, width, agent.tile(width_of::<f32>()).threads / 32)
}

/// A block has more of the k best than it writes: the whole cluster selects again.
#[test]
fn missing_candidates_are_found() {
    for seed in 0..some(30) {
        let runner = Emulated { agent: &AGENTS[1], width: 8, spare: 0, schedule: Schedule::nth(seed) };
        let order = [Order::Unsorted, Order::StableSorted][seed as usize % 2];
        let requirement = Requirement::of(PAIRS[seed as usize % 5], order);
        let request = Request { requirement, seed, ..Request::single(130 + seed as usize % 7 * 20) };
        let keys = largest_in_one_block(seed, 2000, lines(runner.agent, 8));
        let report = judge(&request, &keys, |inputs, out| {
            runner.launch(runner.schedule.into(), &request, inputs, out)
        });
        assert!(report.unwrap().cluster_barriers > 3);
    }
}
