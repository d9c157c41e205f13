//! Groups of blocks that sort what the oracle has selected.

use crate::cluster::PAIRS;
use crate::grid::cooperative;
use crate::ordered::by_oracle;
use crate::params::prepare;
use crate::runner::{judge, launch_prepared, runs_by_launch};
use crate::some;
use cluster_topk_abi::params::{GroupOrderParams, OrderParams};
use cluster_topk_abi::policy::{GridWorkspace, GroupOrderMemory, Workspace};
use cluster_topk_emulate::{Fault, Launch, Options, Report, Schedule, Use};
pub(crate) use cluster_topk_test_kernels::grid::{ORDER_AGENTS, OrderAgent};
use cluster_topk_tests::generators::{Distribution, case, keys, pick, rng};
use cluster_topk_tests::harness;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Direction, Order, Pair, Request, Requirement};
use cluster_topk_tests::runner::{Inputs, Outputs};
use rand::RngExt;

/// Runs sorted requests whose items the oracle has selected.
pub(crate) struct Grouped {
    pub(crate) agent: &'static OrderAgent,
    pub(crate) groups: u32,
    pub(crate) members: u32,
    pub(crate) schedule: Schedule,
}

impl Grouped {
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
        let Self { agent, groups, members, .. } = *self;
        let (word_bytes, policy) = (size_of::<K>().max(4) as u32, agent.policy);
        let workspace = Workspace::with_halves(word_bytes, prepared.max_k.min(prepared.max_size));
        let bytes = workspace.bytes(prepared.params.num_segments.into()) as usize;
        let room = prepared.memory.add("workspace", Use::Scratch, &vec![0xEE; bytes]);
        by_oracle(&mut prepared, room, workspace, request, inputs);
        let zeros = vec![0; (4 * GridWorkspace::exchange_words(policy.buckets) * groups) as usize];
        let exchange = prepared.memory.add("exchange", Use::Scratch, &zeros);
        let params = GroupOrderParams {
            order: OrderParams::of(prepared.params, workspace, prepared.memory.address(room)),
            exchange: prepared.memory.address(exchange),
            groups,
            members,
        };
        let shape = Launch {
            blocks: groups * members,
            threads: policy.threads,
            cluster_width: 1,
            shared_bytes: GroupOrderMemory::of(policy, word_bytes).bytes,
        };
        launch_prepared((agent.kernel::<K>(), shape, params), prepared, options, request, inputs, out)
    }
}

runs_by_launch!(Grouped, cooperative, |own| "{:?} {}", own.agent.policy, own.members);

fn grouped(seed: u64) -> Grouped {
    let agent = &ORDER_AGENTS[seed as usize % ORDER_AGENTS.len()];
    let rng = &mut rng(seed ^ 0x50f7);
    // Each member has four buckets for its words.
    let members = pick(rng, &[2, 3, 4]);
    Grouped { agent, groups: pick(rng, &[1, 2]), members, schedule: Schedule::nth(seed) }
}

fn requirement(seed: u64) -> Requirement {
    let order = if seed.is_multiple_of(3) { Order::Sorted } else { Order::StableSorted };
    Requirement::of(PAIRS[seed as usize % 5], order)
}

/// Cases of `seeds`: every form of segments and of k, every output.
fn cases<K: TestKey>(seeds: core::ops::Range<u64>) {
    for seed in seeds {
        let case = case::<K>(seed, 400);
        let request = Request { requirement: requirement(seed), ..case.request };
        harness::run(&grouped(seed), &request, &case.keys);
    }
}

macro_rules! every_form {
    ($name:ident, $key:ty) => {
        #[test]
        fn $name() {
            cases::<$key>(0..some(60));
        }
    };
}
cluster_topk_tests::each_key_type!(every_form);

/// More items than a block sorts in shared memory, of every distribution: close together, equal, far apart.
#[test]
fn many_items() {
    fn of<K: TestKey>(seeds: core::ops::Range<u64>) {
        for seed in seeds {
            let rng = &mut rng(seed);
            let len = rng.random_range(600..4000);
            let distribution = Distribution::ALL[seed as usize % Distribution::ALL.len()];
            let keys: Vec<K> = keys(rng, distribution, len);
            let direction = pick(rng, &[Direction::Largest, Direction::Smallest]);
            let request = Request {
                requirement: requirement(seed),
                direction,
                seed,
                ..Request::single(pick(rng, &[300, len / 2, len]))
            };
            harness::run(&grouped(seed), &request, &keys);
        }
    }
    of::<u8>(0..some(20));
    of::<f32>(0..some(40));
    of::<f64>(0..some(30));
}

/// The selected ties are the first or the last keys of a long segment. The buckets divide only their indices, so every run fits shared memory.
#[test]
fn adjacent_ties_take_no_radix_passes() {
    let keys = vec![1.5f32; 200_000];
    for (seed, pair) in [(0, Pair::Smaller), (1, Pair::Larger)] {
        let request =
            Request { requirement: Requirement::of(pair, Order::StableSorted), ..Request::single(1500) };
        let grouped = grouped(seed);
        let options = cooperative(grouped.schedule);
        let report = judge(&request, &keys, |inputs, out| grouped.launch(options, &request, inputs, out));
        let sites = format!("{:?}", report.unwrap().sites);
        assert!(sites.contains("bucket_sort.rs") && !sites.contains("radix_sort.rs"), "{sites}");
    }
}
