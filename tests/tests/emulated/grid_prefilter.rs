//! The grid agent whose blocks prefilter their keys, with small blocks.

use crate::cluster::PAIRS;
use crate::held_tile::{Holder, cases, largest_in_one_block, long};
use crate::params::Prepared;
use crate::runner::{Configured, judge, launch_twice, runs_by_launch};
use crate::some;
use cluster_topk_abi::params::{KernelParams, LaunchParams, Step};
use cluster_topk_abi::policy::{GridMemory, OrderPolicy, Prefilter, SegmentLines};
use cluster_topk_emulate::{Fault, Launch, Options, Report, Schedule, Use};
use cluster_topk_test_kernels::grid::Agent;
pub(crate) use cluster_topk_test_kernels::grid::PREFILTER_AGENTS as AGENTS;
use cluster_topk_tests::generators::{Distribution, keys, pick, rng};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Direction, Order, Request, Requirement};
use cluster_topk_tests::runner::{Inputs, Outputs};
use rand::RngExt;

/// Runs requests by the agent in an emulated launch.
#[derive(Clone, Copy)]
pub(crate) struct Emulated {
    pub(crate) agent: &'static Agent,
    /// Blocks of a segment.
    pub(crate) blocks: u32,
    pub(crate) schedule: Schedule,
}

impl Emulated {
    /// The kernel for keys of type `K`, its two launches, and their parameters, with a workspace for them.
    pub(crate) fn configure<K>(&self, prepared: &mut Prepared) -> [Configured; 2] {
        let (policy, members, call) = (self.agent.policy, self.blocks, prepared.params);
        let (key_bytes, groups) = (size_of::<K>() as u32, call.num_segments);
        let (word, selected) = (key_bytes.max(4), prepared.max_k.min(prepared.max_size) as u32);
        let candidates = policy.threads * Prefilter::DELEGATES;
        let rows = Prefilter::of(key_bytes, selected, members).segment_bytes(word, members);
        let room = vec![0xa5; (rows * u64::from(groups)) as usize];
        let workspace = prepared.memory.add("workspace", Use::Scratch, &room);
        let workspace = prepared.memory.address(workspace);
        let shape = Launch {
            blocks: groups * members,
            threads: policy.threads,
            cluster_width: 1,
            shared_bytes: GridMemory::of(policy, word, candidates, selected).bytes,
        };
        [Step::Find, Step::Select].map(|step| {
            let launch = LaunchParams {
                workspace,
                groups,
                members,
                candidates,
                listed: selected,
                step,
                ..call.launch
            };
            let blocks = if step == Step::Find { shape.blocks } else { groups };
            (self.agent.kernel::<K>(), Launch { blocks, ..shape }, KernelParams { launch, ..call })
        })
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

    /// Judges a request, and tells whether the kernel has read keys again.
    fn falls_back<K: TestKey>(&self, request: &Request, keys: &[K]) -> bool {
        let options = Options::from(self.schedule);
        let report = judge(request, keys, |inputs, out| self.launch(options, request, inputs, out));
        let report = report.unwrap_or_else(|fault| panic!("{} blocks, {request:?}: {fault}", self.blocks));
        report.sites.iter().any(|site| site.at.file().ends_with("reread.rs"))
    }
}

impl Holder for Emulated {
    /// An agent at random: any of them serves any length.
    fn random<K>(seed: u64, _: u64) -> Self {
        let rng = &mut rng(seed ^ 0x51f7);
        let agent = &AGENTS[rng.random_range(0..AGENTS.len())];
        Self { agent, blocks: pick(rng, &[2, 2, 3, 5, 9]), schedule: Schedule::nth(seed) }
    }

    fn order<K>(&self) -> OrderPolicy {
        self.agent.policy.order()
    }
}

runs_by_launch!(Emulated, Options::from, |own| "{:?} by {} blocks", own.agent.policy, own.blocks);

macro_rules! every_form {
    ($name:ident, $key:ty) => {
        #[test]
        fn $name() {
            cases::<Emulated, $key>(0..some(60), 600);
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

/// Groups of several vectors, with each distribution and tie-break. The fallback would hide a prefilter that keeps too little, so it must not happen.
fn groups_of_vectors<K: TestKey>() {
    for seed in 0..some(60) {
        let rng = &mut rng(seed);
        let runner =
            Emulated { agent: &AGENTS[0], blocks: pick(rng, &[3, 5]), schedule: Schedule::nth(seed) };
        let len = rng.random_range(40_000..90_000) / size_of::<K>();
        let keys: Vec<K> = keys(rng, Distribution::ALL[seed as usize % Distribution::ALL.len()], len);
        let (k, direction) =
            (pick(rng, &[1, 7, 40, 128]), pick(rng, &[Direction::Largest, Direction::Smallest]));
        let requirement =
            Requirement::of(pick(rng, &PAIRS), pick(rng, &[Order::Unsorted, Order::StableSorted]));
        let request = Request { requirement, direction, seed, ..Request::single(k) };
        assert!(!runner.falls_back(&request, &keys), "{request:?}");
    }
}

#[test]
fn no_distribution_needs_the_fallback() {
    groups_of_vectors::<i8>();
    groups_of_vectors::<half::bf16>();
    groups_of_vectors::<f32>();
    groups_of_vectors::<u64>();
}

/// A block has more of the k best than it writes.
#[test]
fn missing_candidates_are_found() {
    for seed in 0..some(30) {
        let runner = Emulated { agent: &AGENTS[1], blocks: 9, schedule: Schedule::nth(seed) };
        let requirement = Requirement::of(PAIRS[seed as usize % 5], Order::Unsorted);
        let request = Request { requirement, seed, ..Request::single(900 + seed as usize % 7 * 30) };
        assert!(runner.falls_back(
            &request,
            &largest_in_one_block(seed, 20_000, |len, rank| SegmentLines::of(len, rank, 9))
        ));
    }
}

/// The best keys lie in a single group of a thread, so that one delegate stands for them all.
#[test]
fn whole_groups_are_reloaded() {
    for seed in 0..some(20) {
        let runner = Emulated { agent: &AGENTS[0], blocks: 2, schedule: Schedule::nth(seed) };
        let (period, start) = (4 * 2 * 32 * Prefilter::DELEGATES as usize, 37 * seed as usize);
        let key =
            |index: usize| if index % period == start % period { 2.0 } else { (index % 101) as f32 / 101.0 };
        let keys: Vec<f32> = (0..10 * period + seed as usize).map(key).collect();
        let requirement = Requirement::of(PAIRS[seed as usize % 5], Order::Unsorted);
        assert!(!runner.falls_back(&Request { requirement, seed, ..Request::single(8) }, &keys));
    }
}
