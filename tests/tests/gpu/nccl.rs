//! Tests what happens when an NCCL rank fails, using the emulated driver's mock of NCCL. The mock aborts the
//! test's process if a wait would never end.

use super::device::untracked;
use super::harness::Tests;
use cluster_topk::cudarc::driver::sys::{CUgraphInstantiate_flags, CUstreamCaptureMode};
use cluster_topk::cudarc::driver::{CudaContext, CudaSlice};
use cluster_topk::prelude::*;
use cluster_topk::sharded::{Communicator, Nccl, NcclId, Place, Sharded};
use cluster_topk::{Error, Gpu, ShardError};
use std::assert_matches;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

const PLACE: Place = Place { rank: 0, ranks: 1 };
const LIMIT: Duration = Duration::from_millis(300);
const TIMED_OUT: Result<(), Error> = Err(Error::Shard(ShardError::TimedOut { limit: LIMIT }));
const OUT_OF_STEP: Result<(), Error> = Err(Error::Shard(ShardError::OutOfStep));

pub(crate) fn add(tests: &mut Tests) {
    tests.add_on_emulated("nccl::a_rank_never_connects", &[("EMULATED_PEERS", "absent")], || {
        let connected = Nccl::with_time_limit(&Gpu::new(0).unwrap(), PLACE, NcclId::new().unwrap(), LIMIT);
        assert_eq!(connected.map(drop), TIMED_OUT);
    });
    tests.add_on_emulated("nccl::calls_in_progress", &[("NCCL_COMM_BLOCKING", "0")], || {
        let mut rank = Rank::new(None);
        assert_eq!([rank.run(), rank.run(), rank.nccl().wait()], [Ok(()), Ok(()), Ok(())]);
        assert_eq!(rank.env.engine().stream().clone_dtoh(&rank.best).unwrap(), [1]);
    });
    tests.add_on_emulated("nccl::a_rank_dies", &[], || {
        let mut rank = Rank::beside("dead", None);
        let waited = rank.nccl().wait();
        assert_matches!(waited, Err(Error::Shard(ShardError::Nccl { code: 6, .. })));
        rank.is_aborted();
    });
    tests.add_on_emulated("nccl::a_rank_falls_silent", &[], || {
        let mut rank = Rank::beside("silent", Some(LIMIT));
        assert_eq!(rank.nccl().all_reduce_sum(&mut [1]), TIMED_OUT);
        rank.is_aborted();
    });
    tests.add_on_emulated("nccl::abort", &[], || {
        let mut rank = Rank::beside("silent", None);
        rank.nccl().abort();
        rank.is_aborted();
    });
    tests.add_on_emulated("nccl::dropped_beside_a_dead_rank", &[], || drop(Rank::beside("dead", None)));
    tests.add_on_emulated("nccl::dropped_beside_a_silent_rank", &[], || {
        drop(Rank::beside("silent", Some(LIMIT)))
    });
    tests.add_on_emulated("nccl::dropped_before_its_graph", &[], dropped_before_its_graph);
    tests.add_on_emulated("nccl::another_stream", &[], || {
        let mut rank = Rank::new(None);
        let other = Env::gpu(Gpu::on(rank.keys.context().new_stream().unwrap()).unwrap());
        let own = std::mem::replace(&mut rank.env, other);
        assert_eq!(rank.run(), Err(ShardError::OtherStream.into()));
        rank.env = own;
        assert_eq!(rank.run(), Ok(()));
    });
}

struct Rank {
    sharded: Sharded<Nccl>,
    env: Env<Gpu>,
    keys: CudaSlice<i32>,
    best: CudaSlice<u32>,
    workspace: CudaSlice<u8>,
}

impl Rank {
    fn new(limit: Option<Duration>) -> Self {
        let (stream, id) = (untracked(&CudaContext::new(0).unwrap()), NcclId::new().unwrap());
        let env = Env::gpu(Gpu::on(stream.clone()).unwrap());
        let nccl = match limit {
            Some(limit) => Nccl::with_time_limit(env.engine(), PLACE, id, limit),
            None => Nccl::new(env.engine(), PLACE, id),
        };
        let (keys, mut best) = (stream.clone_htod(&[3, 9, 4]).unwrap(), stream.alloc_zeros(1).unwrap());
        let request = max_indices(&keys, 1, &mut best);
        let sharded = Sharded::agree(nccl.unwrap(), &request, &env).unwrap();
        let workspace = stream.alloc_zeros(sharded.workspace_bytes(&request, &env).unwrap()).unwrap();
        Self { sharded, env, keys, best, workspace }
    }

    /// A rank that has enqueued a call in which the others take no part.
    fn beside(peers: &str, limit: Option<Duration>) -> Self {
        let mut rank = Self::new(limit);
        // SAFETY: the process has no other thread yet.
        let become_so = |peers| unsafe { std::env::set_var("EMULATED_PEERS", peers) };
        become_so("silent");
        rank.run().unwrap();
        become_so(peers);
        rank
    }

    fn nccl(&self) -> &Nccl {
        self.sharded.communicator()
    }

    fn run(&mut self) -> Result<(), Error> {
        self.sharded.run(max_indices(&self.keys, 1, &mut self.best).workspace(&mut self.workspace), &self.env)
    }

    fn is_aborted(&mut self) {
        self.env.engine().stream().synchronize().unwrap();
        assert_eq!([self.run(), self.nccl().wait()], [OUT_OF_STEP, OUT_OF_STEP]);
    }
}

fn dropped_before_its_graph() {
    let Rank { sharded, env, keys, mut best, mut workspace } = Rank::new(None);
    let stream = env.engine().stream();
    stream.begin_capture(CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_THREAD_LOCAL).unwrap();
    // SAFETY: the graph is never launched.
    unsafe { sharded.capture(max_indices(&keys, 1, &mut best).workspace(&mut workspace), &env) }.unwrap();
    let _graph = stream.end_capture(CUgraphInstantiate_flags(0)).unwrap();
    let (done, is_dropped) = mpsc::channel();
    thread::spawn(move || {
        drop(sharded);
        done.send(())
    });
    assert_eq!(is_dropped.recv_timeout(Duration::from_secs(60)), Ok(()), "it waits for the graph");
}
