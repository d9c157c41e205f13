//! The grid agent under tiny policies, whose corners come up in segments of a few hundred keys, or a few thousand.

use crate::cluster::{PAIRS, orders};
use crate::params::{Prepared, prepare};
use crate::runner::{launch_prepared, runs_by_launch};
use crate::some;
use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::{Flags, KernelParams, LaunchParams};
use cluster_topk_abi::plan::CostModel;
use cluster_topk_abi::plan::{Demand, DeviceLimits, Family, Loads, Planner};
use cluster_topk_abi::policy::{GridMemory, GridPolicy, GridWorkspace};
use cluster_topk_emulate::{Fault, Launch, Options, Report, Rule, Schedule, Use};
pub(crate) use cluster_topk_test_kernels::grid::{AGENTS, Agent, BATCH, DEFAULT, SINGLE};
use cluster_topk_tests::generators::{Distribution, case, keys, pick, rng};
use cluster_topk_tests::harness;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::layout::Layout;
use cluster_topk_tests::request::{Direction, Order, Pair, Request, Requirement};
use cluster_topk_tests::runner::{Inputs, Outputs, values_for};
use rand::RngExt;

/// How the agent is launched.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub(crate) members: u32,
    /// Candidates of a block, beyond one for each thread.
    pub(crate) candidates: u32,
}

impl Shape {
    /// One at random: from a single block to several.
    pub(crate) fn random(seed: u64) -> Self {
        let rng = &mut rng(seed ^ 0x9d1d);
        Self { members: pick(rng, &[1, 2, 3, 5, 8]), candidates: pick(rng, &[0, 7, 100, 1000]) }
    }
}

/// Runs requests by the agent in an emulated launch.
pub(crate) struct Emulated {
    pub(crate) agent: &'static Agent,
    pub(crate) shape: Shape,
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
        let mut prepared = prepare(request, inputs, out);
        if prepared.params.num_segments == 0 {
            return Ok(Report::default());
        }
        launch_prepared(self.configure::<K>(&mut prepared), prepared, options, request, inputs, out)
    }

    /// The kernel for keys of type `K`, its launch, and its parameters, with a workspace for them.
    pub(crate) fn configure<K>(
        &self,
        prepared: &mut Prepared,
    ) -> (unsafe fn(&KernelParams), Launch, KernelParams) {
        let Agent { policy, .. } = self.agent;
        let (Shape { members, candidates }, word) = (self.shape, size_of::<K>().max(4) as u32);
        let (groups, members) =
            (prepared.params.num_segments, if self.agent.is_single { 1 } else { members });
        let items = prepared.max_k.min(prepared.max_size) as u32;
        let sorted = if prepared.params.flags.contains(Flags::SORTED) { items } else { 0 };
        assert!(sorted <= policy.order().capacity(), "{sorted} items");
        // As in a plan, only few items are listed; the limit is smaller, since segments are.
        let listed = if items <= 2 * policy.order().capacity() { items } else { 0 };
        // What every launch has.
        let candidates = (policy.threads + candidates).max(sorted);
        let layout = GridWorkspace::of(*policy, word, groups, members, candidates);
        let mut room = vec![0xa5; layout.bytes() as usize];
        room[..layout.zeroed_bytes() as usize].fill(0);
        let workspace = prepared.memory.add("workspace", Use::Scratch, &room);
        let workspace = if members > 1 { prepared.memory.address(workspace) } else { 0 };
        let launch = LaunchParams { workspace, groups, members, candidates, listed, ..LaunchParams::NONE };
        let params = KernelParams { launch, ..prepared.params };
        let shape = Launch {
            blocks: groups * members,
            threads: policy.threads,
            cluster_width: 1,
            shared_bytes: GridMemory::of(*policy, word, candidates, listed).bytes,
        };
        (self.agent.kernel::<K>(), shape, params)
    }
}

/// A schedule of a launch whose blocks all run at once.
pub(crate) fn cooperative(schedule: Schedule) -> Options {
    Options { cooperative: true, ..schedule.into() }
}

runs_by_launch!(Emulated, cooperative, |own| "{:?} {:?}", own.agent.policy, own.shape);

/// Cases of `seeds`, of up to `max_keys` keys, each by one agent in one shape.
pub(crate) fn cases<K: TestKey>(seeds: core::ops::Range<u64>, max_keys: usize) {
    for seed in seeds {
        let case = case::<K>(seed, max_keys);
        let agent = if seed % 7 == 3 { &SINGLE } else { &AGENTS[seed as usize % AGENTS.len()] };
        let orders = orders(&case.request, agent.policy.order());
        let requirement =
            Requirement::of(PAIRS[seed as usize % 5], orders[seed as usize / 10 % orders.len()]);
        let request = Request { requirement, ..case.request };
        let runner = Emulated { agent, shape: Shape::random(seed), schedule: Schedule::nth(seed) };
        harness::run(&runner, &request, &case.keys);
    }
}

macro_rules! every_form {
    ($name:ident, $key:ty) => {
        #[test]
        fn $name() {
            cases::<$key>(0..some(150), 600);
        }
    };
}
cluster_topk_tests::each_key_type!(every_form);

/// One long segment of every distribution, with few or many selected.
fn long<K: TestKey>(seeds: core::ops::Range<u64>) {
    for seed in seeds {
        let rng = &mut rng(seed);
        let agent = &AGENTS[seed as usize % AGENTS.len()];
        let len = rng.random_range(1000..9000);
        let distribution = Distribution::ALL[seed as usize % Distribution::ALL.len()];
        let keys: Vec<K> = keys(rng, distribution, len);
        let k = pick(rng, &[1, 2, len / 100, len / 10, len / 3, len - 1]);
        let order = if k <= agent.policy.order().capacity() as usize && seed % 3 == 0 {
            Order::StableSorted
        } else {
            Order::Unsorted
        };
        let requirement = Requirement::of(PAIRS[seed as usize % 5], order);
        let direction = pick(rng, &[Direction::Largest, Direction::Smallest]);
        let request = Request { requirement, direction, seed, ..Request::single(k) };
        let runner = Emulated { agent, shape: Shape::random(seed), schedule: Schedule::nth(seed) };
        harness::run(&runner, &request, &keys);
    }
}

#[test]
fn long_segments() {
    long::<u8>(0..some(40));
    long::<half::f16>(0..some(40));
    long::<f32>(0..some(80));
    long::<i64>(0..some(40));
}

/// So many blocks for a segment that they take its sample together, unless k is too large for that.
fn sampled_together<K: TestKey>(seeds: core::ops::Range<u64>) {
    for seed in seeds {
        let rng = &mut rng(seed);
        let len = rng.random_range(20_000..60_000);
        let keys: Vec<K> = keys(rng, Distribution::ALL[seed as usize % Distribution::ALL.len()], len);
        let order = if seed % 2 == 0 { Order::StableSorted } else { Order::Unsorted };
        let request = Request {
            requirement: Requirement::of(PAIRS[seed as usize % 5], order),
            seed,
            ..Request::single(pick(rng, &[1, 3, 9, 30]))
        };
        let members = 2 * GridPolicy::SAMPLING_TOGETHER + seed as u32 % 7;
        let shape = Shape { members, candidates: pick(rng, &[100, 1000]) };
        let runner = Emulated { agent: &AGENTS[0], shape, schedule: Schedule::nth(seed) };
        harness::run(&runner, &request, &keys);
    }
}

#[test]
fn many_blocks_sample_together() {
    sampled_together::<u8>(0..some(20));
    sampled_together::<half::bf16>(0..some(20));
    sampled_together::<f32>(0..some(40));
    sampled_together::<i64>(0..some(20));
}

/// An agent as its kernels are compiled, launched as the library plans it for `num_segments` segments on a device of few multiprocessors. One of
/// the segments is there.
fn as_planned<K: TestKey>(
    agent: &'static Agent,
    num_segments: u32,
    lengths: &[usize],
    seeds: core::ops::Range<u64>,
) {
    for seed in seeds {
        let rng = &mut rng(seed);
        let len = pick(rng, lengths) + seed as usize % 9;
        let keys: Vec<K> = keys(rng, Distribution::ALL[seed as usize % Distribution::ALL.len()], len);
        let k = pick(rng, &[1, 100, 1000, len / 20, len / 2]);
        let sortable = k <= agent.policy.order().capacity().min(2048) as usize;
        let order = if sortable && seed % 2 == 0 { Order::StableSorted } else { Order::Unsorted };
        let requirement = Requirement::of(PAIRS[seed as usize % 5], order);
        let request = Request { requirement, seed, ..Request::single(k) };
        let limits = DeviceLimits {
            smem_per_block_optin_bytes: ComputeCapability::new(8, 6)
                .limits()
                .unwrap()
                .smem_per_block_optin_bytes,
            max_cluster_width: 1,
            multiprocessors: 3,
            cooperative: true,
            costs: CostModel::H200,
        };
        let demand = Demand {
            key_width: KeyWidth::ALL[size_of::<K>().trailing_zeros() as usize],
            max_segment_size: len as u64,
            num_segments: num_segments.into(),
            loads: Loads::Bulk,
            max_k: k as u64,
            sorts: order != Order::Unsorted,
            lengths_vary: false,
            has_options: false,
            by_index: false,
            has_absent_keys: false,
            around: cluster_topk_abi::plan::Around::Nothing,
            is_known: true,
            mean_length: None,
        };
        let family = if agent.is_single { Family::SampledBlock } else { Family::SampledCooperative };
        let plan = family.launch(&Planner { limits, ..Planner::H200 }, &demand).unwrap();
        let LaunchParams { groups, members, candidates, .. } = plan.params;
        assert_eq!(plan.shape.threads, agent.policy.threads);
        assert_eq!((groups, members > 1), (num_segments, num_segments == 1), "{plan:?}");
        let shape = Shape { members, candidates: candidates - agent.policy.threads };
        harness::run(&Emulated { agent, shape, schedule: Schedule::nth(seed) }, &request, &keys);
    }
}

#[test]
fn as_the_library_plans_it() {
    as_planned::<u8>(&DEFAULT, 1, &[70_000], 0..some(2));
    as_planned::<f32>(&DEFAULT, 1, &[17_000, 50_000], 0..some(6));
    as_planned::<u64>(&DEFAULT, 1, &[17_000], 0..some(3));
}

#[test]
fn a_block_for_each_segment() {
    as_planned::<u8>(&BATCH, 6, &[70_000], 0..some(4));
    as_planned::<half::bf16>(&BATCH, 6, &[17_000], 0..some(4));
    as_planned::<f32>(&BATCH, 6, &[300, 5000, 17_000, 50_000], 0..some(20));
    as_planned::<u64>(&BATCH, 6, &[17_000], 0..some(6));
}

/// A block may wait for others only if these are known to run.
#[test]
fn a_launch_that_promises_nothing_is_refused() {
    let request =
        Request { requirement: Requirement::of(Pair::GpuToGpu, Order::Unsorted), ..Request::single(9) };
    let keys: Vec<f32> = keys(&mut rng(1), Distribution::Bits, 2000);
    let mut out = Outputs::canaries(&request, Layout::of(&request, keys.len()).elements);
    let values = values_for(&request, keys.len());
    let schedule = Schedule::nth(1);
    let runner =
        |members| Emulated { agent: &AGENTS[0], shape: Shape { members, candidates: 100 }, schedule };
    let inputs = Inputs { keys: &keys, values: &values };
    let fault = runner(3).launch(schedule.into(), &request, inputs, &mut out).unwrap_err();
    assert_eq!(fault.rule, Rule::NotCooperative, "{fault}");
    // A block that is alone waits for nobody.
    runner(1).launch(schedule.into(), &request, inputs, &mut out).unwrap();
}
