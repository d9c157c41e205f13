//! The cluster agent under tiny policies, whose corners come up in segments of a few hundred keys, or a few thousand.

use crate::params::prepare;
use crate::runner::{run_prepared, runs_by_launch};
use crate::some;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::layout::TileGeometry;
use cluster_topk_abi::params::{Flags, KernelParams};
use cluster_topk_abi::policy::{OrderMemory, OrderPolicy};
use cluster_topk_emulate::{Fault, Launch, Mode, Options, Report, Schedule};
pub(crate) use cluster_topk_test_kernels::cluster::{AGENTS, Agent, Family};
use cluster_topk_tests::check::check;
use cluster_topk_tests::generators::{Distribution, case, keys, pick, rng};
use cluster_topk_tests::harness;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::layout::Layout;
use cluster_topk_tests::request::{Direction, Order, Pair, Request, Requirement};
use cluster_topk_tests::runner::{Inputs, Outputs, values_for};
use rand::RngExt;

/// The agent of a policy's name.
pub(crate) fn agent(name: &str) -> &'static Agent {
    AGENTS.iter().find(|one| one.name == name).expect("an agent of that name")
}

/// An agent at random.
pub(crate) fn any_agent(seed: u64) -> usize {
    rng(seed ^ 0xa9e7).random_range(0..AGENTS.len())
}

/// Agents to which 600 keys of any type are several chunks.
fn small_chunks() -> impl Iterator<Item = &'static Agent> {
    AGENTS.iter().filter(|agent| agent.policy.chunk_bytes <= 300)
}

/// How the agent is launched.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub(crate) width: u32,
    pub(crate) stages: u32,
    pub(crate) family: Family,
    pub(crate) single_block_max_seg_size: u32,
    pub(crate) min_chunks_per_block: u32,
}

impl Shape {
    /// One at random: from a single block with one stage to the widest cluster with more than enough.
    pub(crate) fn random(seed: u64) -> Self {
        let rng = &mut rng(seed ^ 0x5eed);
        Self {
            width: pick(rng, &[1, 2, 3, 4, 8, 16]),
            stages: pick(rng, &[1, 2, 3, 5, 20]),
            family: pick(rng, &Family::ALL),
            single_block_max_seg_size: pick(rng, &[0, 0, 30, 1000]),
            min_chunks_per_block: pick(rng, &[1, 1, 2]),
        }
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
        let (kernel, shape) = self.configure::<K>(&mut prepared.params);
        // What the kernel sorts itself.
        let (mut shape, items) = (shape, prepared.max_k.min(prepared.max_size));
        if prepared.params.flags.contains(Flags::SORTED) {
            let (policy, word) = (self.agent.policy.order(), size_of::<K>().max(4) as u32);
            assert!(items <= policy.capacity().into(), "{request:?}");
            prepared.params.launch.listed = items as u32;
            shape.shared_bytes += OrderMemory::of(policy, word, items as u32).bytes;
        }
        run_prepared(kernel, shape, prepared, options, request, inputs, out)
    }

    /// The kernel for keys of type `K` and its launch, which the parameters are told of.
    pub(crate) fn configure<K>(&self, params: &mut KernelParams) -> (unsafe fn(&KernelParams), Launch) {
        let Shape { width, stages, single_block_max_seg_size, min_chunks_per_block, .. } = self.shape;
        // Other keys than adjacent ones cannot.
        let family = if params.key_element_stride == 1 { self.shape.family } else { Family::Resident };
        let streams = family != Family::Resident;
        let stages = if streams { stages.min(self.agent.policy.pipeline_stages) } else { stages };
        params.launch.stages = stages;
        params.launch.single_block_max_seg_size = single_block_max_seg_size;
        params.launch.min_chunks_per_block = min_chunks_per_block;
        let at = size_of::<K>().trailing_zeros() as usize;
        let geometry = TileGeometry::of(&self.agent.policy, KeyWidth::ALL[at], 0);
        let shape = Launch {
            blocks: params.num_segments * width,
            threads: self.agent.policy.threads_per_block,
            cluster_width: width,
            // What the stages reach up to where memory starts on a line, as it does; a launch has more for where it does not.
            shared_bytes: geometry.stages_base(0) as u32 + stages * self.agent.policy.chunk_bytes,
        };
        (self.agent.kernel::<K>(family), shape)
    }
}

impl Emulated {
    /// What a launch did, whose answer is right.
    ///
    /// # Panics
    ///
    /// When it ends in a fault, or the answer is wrong.
    pub(crate) fn report<K: TestKey>(&self, request: &Request, keys: &[K]) -> Report {
        let mut out = Outputs::canaries(request, Layout::of(request, keys.len()).elements);
        let inputs = Inputs { keys, values: &values_for(request, keys.len()) };
        let context = || format!("{} {:?} {request:?}", self.agent.name, self.shape);
        let report = self.launch(self.schedule.into(), request, inputs, &mut out);
        let report = report.unwrap_or_else(|fault| panic!("{}: {fault}", context()));
        check(request, keys, &out).unwrap_or_else(|wrong| panic!("{}: {wrong}", context()));
        report
    }
}

runs_by_launch!(Emulated, Options::from, |own| "{} {:?}", own.agent.name, own.shape);

pub(crate) const PAIRS: [Pair; 5] =
    [Pair::NotGuaranteed, Pair::RunToRun, Pair::GpuToGpu, Pair::Smaller, Pair::Larger];

/// The orders in which a kernel that sorts like this can give the items of a request.
pub(crate) fn orders(request: &Request, policy: OrderPolicy) -> &'static [Order] {
    if request.k.upper() <= policy.capacity() as usize {
        &[Order::Unsorted, Order::Sorted, Order::StableSorted]
    } else {
        &[Order::Unsorted]
    }
}

/// Cases of `seeds`, of up to `max_keys` keys, each by one agent in one shape.
pub(crate) fn cases<K: TestKey>(seeds: core::ops::Range<u64>, max_keys: usize) {
    for seed in seeds {
        let case = case::<K>(seed, max_keys);
        let agent = &AGENTS[any_agent(seed)];
        let orders = orders(&case.request, agent.policy.order());
        let requirement =
            Requirement::of(PAIRS[seed as usize % 5], orders[seed as usize / 15 % orders.len()]);
        let request = Request { requirement, ..case.request };
        let runner = Emulated { agent, shape: Shape::random(seed), schedule: Schedule::nth(seed) };
        harness::run(&runner, &request, &case.keys);
    }
}

macro_rules! every_form {
    ($name:ident, $key:ty) => {
        #[test]
        fn $name() {
            cases::<$key>(0..some(250), 600);
        }
    };
}
cluster_topk_tests::each_key_type!(every_form);

/// One long segment, with ties across blocks and around the boundary of k.
fn long<K: TestKey>(seeds: core::ops::Range<u64>) {
    for seed in seeds {
        let rng = &mut rng(seed);
        let agent = &AGENTS[any_agent(seed)];
        let len = rng.random_range(300..3000);
        let distribution = Distribution::ALL[seed as usize % Distribution::ALL.len()];
        let keys: Vec<K> = keys(rng, distribution, len);
        let k = pick(rng, &[1, 2, len / 100, len / 10, len / 3, len - 1]);
        let requirement = Requirement::of(PAIRS[seed as usize % 5], Order::Unsorted);
        let direction = pick(rng, &[Direction::Largest, Direction::Smallest]);
        let request = Request { requirement, direction, seed, ..Request::single(k) };
        // More than the keys fill, as far as there is shared memory.
        let stages = pick(rng, &[1, 4, 200]).min(200_000 / agent.policy.chunk_bytes);
        let shape = Shape { stages, ..Shape::random(seed) };
        harness::run(&Emulated { agent, shape, schedule: Schedule::nth(seed) }, &request, &keys);
    }
}

#[test]
fn long_segments() {
    long::<u8>(0..some(60));
    long::<half::f16>(0..some(60));
    long::<f32>(0..some(120));
    long::<i64>(0..some(60));
}

/// Whatever the width, the stages and the schedule: the set of a deterministic request is that of the tie-break.
#[test]
fn sets_do_not_depend_on_the_launch() {
    for seed in 0..some(20) {
        let rng = &mut rng(seed);
        let keys: Vec<f32> = keys(rng, Distribution::ALL[seed as usize % Distribution::ALL.len()], 700);
        for pair in [Pair::RunToRun, Pair::GpuToGpu] {
            let k = rng.random_range(1..700);
            let request =
                Request { requirement: Requirement::of(pair, Order::Unsorted), seed, ..Request::single(k) };
            let mut sets = (0..6).map(|launch| {
                let agent = &AGENTS[launch as usize % AGENTS.len()];
                let shape = Shape::random(seed * 6 + launch);
                let schedule = Schedule::nth(seed + launch);
                let mut selected =
                    harness::run(&Emulated { agent, shape, schedule }, &request, &keys).selected;
                selected.iter_mut().for_each(|row| row.sort_unstable());
                selected
            });
            let first = sets.next().unwrap();
            assert!(sets.all(|set| set == first), "seed {seed}, k = {k}, {pair:?}");
        }
    }
}

#[test]
fn one_case_under_many_schedules() {
    for mode in Mode::ALL {
        for seed in 0..some(40) {
            let rng = &mut rng(3);
            let keys: Vec<f32> = keys(rng, Distribution::ALL[4], 400);
            for (pair, agent) in [(Pair::NotGuaranteed, &AGENTS[2]), (Pair::Larger, &AGENTS[1])] {
                let request =
                    Request { requirement: Requirement::of(pair, Order::Unsorted), ..Request::single(37) };
                let shape = Shape {
                    width: 4,
                    stages: 2,
                    family: Family::ALL[seed as usize % 3],
                    single_block_max_seg_size: 0,
                    min_chunks_per_block: 1,
                };
                harness::run(&Emulated { agent, shape, schedule: Schedule { mode, seed } }, &request, &keys);
            }
        }
    }
}

/// What one launch over one segment did, whose answer is right.
fn report<K: TestKey>(agent: &'static Agent, shape: Shape, keys: &[K], k: usize) -> Report {
    ordered_report(agent, shape, keys, k, Order::Unsorted)
}

/// The same, sorted or not.
fn ordered_report<K: TestKey>(
    agent: &'static Agent,
    shape: Shape,
    keys: &[K],
    k: usize,
    order: Order,
) -> Report {
    let requirement = Requirement::of(Pair::Smaller, order);
    let request = Request { requirement, ..Request::single(k) };
    Emulated { agent, shape, schedule: Schedule::nth(0) }.report(&request, keys)
}

/// Two barriers of the cluster for each pass, one for the start and one for the placement; none where a block is alone.
#[test]
fn barriers_of_the_cluster() {
    let shape = |width| Shape {
        width,
        stages: 50,
        family: Family::Resident,
        single_block_max_seg_size: 0,
        min_chunks_per_block: 1,
    };
    for agent in small_chunks() {
        // Equal keys are told apart by no pass, and too many to be settled: each pass decides its bits, or the last one fewer.
        let passes = |bits: u32| u64::from(bits.div_ceil(agent.policy.bits_per_pass.min(bits)));
        for width in [2, 3, 16] {
            // All but one are wanted, so nothing bounds the k-th before the first pass.
            assert_eq!(report(agent, shape(width), &[7u8; 600], 599).cluster_barriers, 2 * passes(8) + 2);
            assert_eq!(report(agent, shape(width), &[7u16; 600], 599).cluster_barriers, 2 * passes(16) + 2);
            assert_eq!(report(agent, shape(width), &[7u64; 600], 599).cluster_barriers, 2 * passes(64) + 2);
        }
        assert_eq!(report(agent, shape(1), &[7u16; 600], 599).cluster_barriers, 0);
        let collapsed = Shape { single_block_max_seg_size: 700, ..shape(4) };
        assert_eq!(report(agent, collapsed, &[7u8; 600], 599).cluster_barriers, 0);
        // All, none: copied or left, without a barrier.
        assert_eq!(report(agent, shape(4), &[7u16; 600], 600).cluster_barriers, 0);
        assert_eq!(report(agent, shape(4), &[7u16; 600], 0).cluster_barriers, 0);
    }
}

/// A bound counts as a pass; sorted selected items that gather take one barrier more; few candidates are settled by the barrier of the
/// counts, or by two more if they turn out to be many. Chunks that pass through the stages take none.
#[test]
fn barriers_of_the_bound_and_of_the_order() {
    let far: Vec<u8> = (0..900).map(|i| if i % 300 == 7 { 200 + (i / 300) as u8 } else { 0 }).collect();
    let (mut gathered, mut settled, mut tried) = (0, 0, 0);
    for agent in small_chunks() {
        for (width, stages, family) in
            [(2, 50, Family::Resident), (4, 2, Family::Resident), (4, 2, Family::Streaming)]
        {
            let shape =
                Shape { width, stages, family, single_block_max_seg_size: 0, min_chunks_per_block: 1 };
            for (keys, k) in
                [&[7; 900][..], &far].into_iter().flat_map(|keys| [1, 2, 3, 20].map(|k| (keys, k)))
            {
                let [unsorted, sorted] = [Order::Unsorted, Order::StableSorted]
                    .map(|order| ordered_report(agent, shape, keys, k, order).cluster_barriers);
                let context = || format!("{} {shape:?} k = {k}: {unsorted}, {sorted}", agent.name);
                // A pass or a bound at least.
                assert!(unsorted >= 4 && unsorted.is_multiple_of(2), "{}", context());
                if sorted == unsorted + 1 {
                    gathered += 1;
                } else if sorted == unsorted + 3 {
                    tried += 1;
                } else {
                    // The bound, the start and the counts.
                    assert_eq!(sorted, 4, "{}", context());
                    settled += 1;
                }
                if agent.policy.bits_per_pass >= 8 && k == 3 && keys == far && shape.stages == 50 {
                    // The bound and a pass.
                    assert_eq!(unsorted, 2 * 2 + 2, "{}", context());
                }
            }
        }
    }
    assert!(gathered > 0 && settled > 0 && tried > 0, "{gathered} {settled} {tried}");
}
