//! The cluster agent that reads the keys once, with few threads.

use crate::held_tile::{Holder, cases, cluster_barriers, long, width_of};
use crate::params::{Prepared, prepare};
use crate::runner::{judge, run_prepared, runs_by_launch};
use crate::some;
use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::policy::{ClusterLists, GridPolicy, OrderPolicy};
use cluster_topk_emulate::{Fault, Launch, Options, Report, Schedule};
pub(crate) use cluster_topk_test_kernels::cluster_filter::{AGENTS, Agent, DEFAULT};
use cluster_topk_tests::generators::{Distribution, keys, pick, rng};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::Request;
use cluster_topk_tests::runner::{Inputs, Outputs};

/// Runs requests by the agent in an emulated launch.
pub(crate) struct Emulated {
    pub(crate) agent: &'static Agent,
    /// Blocks of a cluster.
    pub(crate) width: u32,
    /// Candidates that a row has room for, beyond the least that there must be.
    pub(crate) spare: u32,
    pub(crate) schedule: Schedule,
}

impl Emulated {
    /// The kernel for keys of type `K` and its launch, which the parameters are told of.
    pub(crate) fn configure<K>(&self, prepared: &mut Prepared) -> (unsafe fn(&KernelParams), Launch) {
        let k = prepared.max_k.min(prepared.max_size) as u32;
        let (params, policy) = (&mut prepared.params, self.agent.policy(width_of::<K>()));
        params.launch.candidates = policy.threads.div_ceil(self.width) + self.spare;
        params.launch.listed = k;
        let memory = ClusterLists::of_filter(policy, self.width, params.launch.candidates, k);
        params.launch.selecting_bytes = memory.headers;
        let shape = Launch {
            blocks: params.num_segments * self.width,
            threads: policy.threads,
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
    /// An agent, a width and a row at random. Short rows do not hold all candidates.
    fn random<K>(seed: u64, _: u64) -> Self {
        let rng = &mut rng(seed ^ 0x711d);
        let (width, spare) = (pick(rng, &[1, 2, 4, 8]), pick(rng, &[0, 30, 100, 300, 1000]));
        Self {
            agent: pick(rng, &AGENTS.iter().collect::<Vec<_>>()),
            width,
            spare,
            schedule: Schedule::nth(seed),
        }
    }

    fn order<K>(&self) -> OrderPolicy {
        GridPolicy { threads: self.agent.threads, buckets: 2048 }.order()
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

/// One barrier of the cluster behind the sample, which nobody waits for long, and one for the candidates.
#[test]
fn two_barriers_of_the_cluster() {
    cluster_barriers(2, AGENTS, 3000, |agent, width, schedule, request, keys| {
        // With more room all keys would be candidates, and the blocks would not wait for each other.
        let runner = Emulated { agent, width, spare: 2000 / width, schedule };
        judge(request, keys, |inputs, out| runner.launch(schedule.into(), request, inputs, out))
    });
}

/// One block selects from a short segment alone: no barrier of the cluster.
#[test]
fn short_segments_without_a_barrier_of_the_cluster() {
    for agent in AGENTS {
        let len = 4 * agent.threads as usize;
        let keys: Vec<f32> = keys(&mut rng(3), Distribution::ALL[0], len);
        let runner = Emulated { agent, width: 4, spare: agent.threads, schedule: Schedule::nth(1) };
        let request = Request::single(len / 3);
        let report = judge(&request, &keys, |inputs, out| {
            runner.launch(runner.schedule.into(), &request, inputs, out)
        });
        assert_eq!(report.unwrap().cluster_barriers, 0);
    }
}

#[test]
fn long_segments() {
    long::<Emulated, u8>(0..some(60));
    long::<Emulated, half::f16>(0..some(60));
    long::<Emulated, f32>(0..some(120));
    long::<Emulated, i64>(0..some(60));
}
