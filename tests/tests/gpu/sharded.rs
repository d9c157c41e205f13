//! Tests sharded calls on device buffers: with several ranks on one GPU that communicate through host memory,
//! and with a single NCCL rank.

use super::device::{Device, untracked};
use super::harness::{Outcome, Skip, Tests};
use super::long::LongKey;
use bytemuck::cast_slice;
use cluster_topk::cudarc::driver::sys::{CUgraphInstantiate_flags, CUstreamCaptureMode};
use cluster_topk::cudarc::driver::{CudaContext, DevicePtr};
use cluster_topk::gpu::DeviceViewMut;
use cluster_topk::prelude::*;
use cluster_topk::sharded::{Communicator, Nccl, NcclId, Place, Sharded, Threads, ThroughHost};
use cluster_topk::{Error, Gpu, ShardError, ShardTerm};
use cluster_topk_tests::generators::{Distribution, keys, rng};
use half::bf16;
use std::assert_matches;
use std::thread;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("sharded::keys_and_indices", |_| {
        for lengths in [&[50][..], &[30, 0, 45], &[3, 200, 1, 70]] {
            for (rows, k) in [(1, 1), (1, 60), (3, 5), (3, 400)] {
                keys_and_indices::<f32>(lengths, rows, k);
            }
        }
    });
    tests.add("sharded::samples", |_| {
        keys_and_indices::<f32>(&[700, 0, 900, 30, 1200], 3, 640);
        keys_and_indices::<f32>(&[5000; 4], 1, 3000);
        keys_and_indices::<u8>(&[900, 1200], 1, 640);
        keys_and_indices::<bf16>(&[900, 1200], 1, 640);
        keys_and_indices::<i64>(&[900, 1200], 1, 640);
    });
    tests.add("sharded::narrow_keys_with_values", |_| narrow_keys_with_values());
    tests.add("sharded::workspaces", |_| workspaces());
    tests.add("sharded::refused_before_the_exchange", |_| refused_before_the_exchange());
    tests.add("sharded::other_memory", |_| other_memory());
    tests.add("sharded::samples_out_of_order", |_| samples_out_of_order());
    tests.add("sharded::long_shards", |_| keys_and_indices::<f32>(&[9000, 17_000], 1, 2500));
    tests.add_skippable("sharded::one_rank_of_nccl", one_rank_of_nccl);
}

/// A rank to which samples are worth an exchange as soon as they save a byte.
struct Eager(Threads);

impl Communicator for Eager {
    fn place(&self) -> Place {
        self.0.place()
    }
    fn all_reduce_sum(&self, words: &mut [u32]) -> Result<(), Error> {
        self.0.all_reduce_sum(words)
    }
    fn bandwidth_delay(&self) -> usize {
        0
    }
}

/// Runs `work` on a thread for each rank, with a stream of its own.
fn each_rank<T: Send>(ranks: usize, work: impl Fn(ThroughHost<Eager>, Gpu) -> T + Sync) -> Vec<T> {
    thread::scope(|scope| {
        let work = &work;
        let start = |rank| {
            scope.spawn(move || {
                let context = CudaContext::new(0).expect("there is a device");
                let stream = context.new_stream().expect("a stream can be made");
                work(ThroughHost(Eager(rank)), Gpu::on(stream).expect("the device is served"))
            })
        };
        let ranks: Vec<_> = Threads::group(ranks).into_iter().map(start).collect();
        ranks.into_iter().map(|rank| rank.join().expect("it does not panic")).collect()
    })
}

/// The columns of a rank, row by row; one element at least, since there are no empty buffers on a device.
fn shard<T: Copy + Default>(all: &[T], row: usize, start: usize, len: usize) -> Vec<T> {
    let columns = all.chunks_exact(row).flat_map(|row| row[start..start + len].iter().copied());
    let mut columns: Vec<T> = columns.collect();
    columns.resize(columns.len().max(1), T::default());
    columns
}

/// Runs a sharded call in which rank `i` has `lengths[i]` keys of each row. Every rank's outputs must equal
/// those of the CPU engine for the whole rows, including any slots that are not written.
pub(crate) fn keys_and_indices<K: LongKey>(lengths: &[usize], rows: usize, k: usize) {
    let row: usize = lengths.iter().sum();
    let all = keys::<K>(&mut rng(row as u64), Distribution::Boundary, rows * row);
    let other = all[0];
    let (mut best, mut place) = (vec![other; rows * k], vec![7i64; rows * k]);
    max_keys_and_indices(Segments::rows(&all, rows, row), k, &mut best, &mut place).run(&Env::cpu()).unwrap();
    let answers = each_rank(lengths.len(), |communicator, gpu| {
        let rank = communicator.place().rank;
        let (start, len) = (lengths[..rank].iter().sum(), lengths[rank]);
        let (env, stream) = (Env::gpu(gpu.clone()), gpu.stream());
        let own = stream.clone_htod(&shard(&all, row, start, len)).unwrap();
        let mut best = stream.clone_htod(&vec![other; rows * k]).unwrap();
        let mut place = stream.clone_htod(&vec![7i64; rows * k]).unwrap();
        let request = max_keys_and_indices(Segments::rows(&own, rows, len), k, &mut best, &mut place);
        let sharded = Sharded::agree(communicator, &request, &env).unwrap();
        let bytes = sharded.workspace_bytes(&request, &env).unwrap();
        // Not all zeros.
        let mut workspace = stream.clone_htod(&vec![0xA5u8; bytes]).unwrap();
        sharded.run(request.workspace(&mut workspace), &env).unwrap();
        // Freed before the work is done, as far as the host knows.
        drop((sharded, workspace, own));
        (stream.clone_dtoh(&best).unwrap(), stream.clone_dtoh(&place).unwrap())
    });
    for (rank, answer) in answers.iter().enumerate() {
        assert!(
            cast_slice::<K, u8>(&answer.0) == cast_slice::<K, u8>(&best),
            "keys of rank {rank} of {lengths:?}, {rows} rows, k = {k}"
        );
        assert!(answer.1 == place, "indices of rank {rank} of {lengths:?}, {rows} rows, k = {k}");
    }
}

/// Several ranks write into the same words, and the last words are not full.
fn narrow_keys_with_values() {
    const LENGTHS: [usize; 3] = [7, 5, 9];
    const ROW: usize = 21;
    let all: Vec<u8> = (0..3 * ROW).map(|i| (i * 7 % 5) as u8).collect();
    let values: Vec<u16> = (0..3 * ROW as u16).map(|i| i * 257).collect();
    let (mut best, mut theirs) = (vec![9u8; 3 * 11], vec![9u16; 3 * 11]);
    let rows = Segments::rows(&all, 3, ROW);
    let later = (GpuToGpu, PreferLargerIndex);
    min_pairs(rows, &values, 11, &mut best, &mut theirs).run(&Env::cpu().require(later)).unwrap();
    let answers = each_rank(3, |communicator, gpu| {
        let rank = communicator.place().rank;
        let (start, len) = (LENGTHS[..rank].iter().sum(), LENGTHS[rank]);
        let (env, stream) = (Env::gpu(gpu.clone()).require(later), gpu.stream());
        let own = stream.clone_htod(&shard(&all, ROW, start, len)).unwrap();
        let values = stream.clone_htod(&shard(&values, ROW, start, len)).unwrap();
        let mut best = stream.clone_htod(&[9u8; 3 * 11]).unwrap();
        let mut theirs = stream.clone_htod(&[9u16; 3 * 11]).unwrap();
        let request = min_pairs(Segments::rows(&own, 3, len), &values, 11, &mut best, &mut theirs);
        let sharded = Sharded::agree(communicator, &request, &env).unwrap();
        let bytes = sharded.workspace_bytes(&request, &env).unwrap();
        let mut workspace = stream.clone_htod(&vec![0xA5u8; bytes]).unwrap();
        sharded.run(request.workspace(&mut workspace), &env).unwrap();
        (stream.clone_dtoh(&best).unwrap(), stream.clone_dtoh(&theirs).unwrap())
    });
    assert!(answers.into_iter().all(|answer| answer == (best.clone(), theirs.clone())));
}

/// What was agreed on with buffers in host memory has nothing that a call on the device needs.
fn other_memory() {
    let keys = [3u32, 1, 2];
    each_rank(2, |communicator, gpu| {
        let (mut best, env) = ([0u32; 2], Env::gpu(gpu.clone()));
        let sharded = Sharded::agree(communicator, &max_indices(&keys, 2, &mut best), &Env::cpu())
            .expect("the ranks agree");
        let keys = gpu.stream().clone_htod(&keys).unwrap();
        let mut best = gpu.stream().alloc_zeros::<u32>(2).unwrap();
        let mut workspace = gpu.stream().alloc_zeros::<u8>(1 << 20).unwrap();
        let given = sharded.run(max_indices(&keys, 2, &mut best).workspace(&mut workspace), &env);
        assert_matches!(given, Err(Error::Shard(ShardError::NotAgreed { term: ShardTerm::Memory, .. })));
    });
}

/// Samples that are not sorted, which another rank must have caused, give a wrong answer, but nothing is read
/// or written out of bounds.
fn samples_out_of_order() {
    let keys: Vec<u32> = (0..3 * 6400).map(|i: u32| i.wrapping_mul(2_654_435_761) % 1000).collect();
    each_rank(2, |ThroughHost(Eager(rank)), gpu| {
        let communicator = ThroughHost(Garbled(rank));
        let (env, stream) = (Env::gpu(gpu.clone()), gpu.stream());
        let own = stream.clone_htod(&keys).unwrap();
        let mut best = stream.alloc_zeros::<u32>(3 * 3200).unwrap();
        let request = min_indices(Segments::rows(&own, 3, 6400), 3200, &mut best);
        let sharded = Sharded::agree(communicator, &request, &env).unwrap();
        let bytes = sharded.workspace_bytes(&request, &env).unwrap();
        let mut workspace = stream.alloc_zeros::<u8>(bytes).unwrap();
        sharded.run(request.workspace(&mut workspace), &env).unwrap();
        stream.synchronize().unwrap();
    });
}

/// A rank that gets other samples than were sent.
struct Garbled(Threads);

impl Communicator for Garbled {
    fn place(&self) -> Place {
        self.0.place()
    }
    fn all_reduce_sum(&self, words: &mut [u32]) -> Result<(), Error> {
        self.0.all_reduce_sum(words)?;
        // Three rows of 32 samples of both ranks. No sample has 31 before it.
        if words.len() == 3 * 2 * 32 {
            for row in words.as_chunks_mut::<{ 2 * 32 }>().0 {
                let (first, second) = row.split_at_mut(32);
                first.iter_mut().zip(0..).for_each(|(word, i)| *word = 2 * i);
                second.fill(19);
                second[21] = 1000;
            }
        }
        Ok(())
    }
    fn bandwidth_delay(&self) -> usize {
        0
    }
}

/// A workspace that is missing or too short is an error before the ranks wait for each other.
fn workspaces() {
    each_rank(2, |communicator, gpu| {
        let (env, stream) = (Env::gpu(gpu.clone()), gpu.stream());
        let keys = stream.clone_htod(&[3u32, 1, 2]).unwrap();
        let mut best = stream.alloc_zeros::<u32>(4).unwrap();
        let sharded = Sharded::agree(communicator, &max_indices(&keys, 4, &mut best), &env).unwrap();
        let required = sharded.workspace_bytes(&max_indices(&keys, 4, &mut best), &env).unwrap();
        let missing = sharded.run(max_indices(&keys, 4, &mut best), &env);
        assert_eq!(missing, Err(Error::WorkspaceMissing { required: required as u64 }));
        let mut short = stream.alloc_zeros::<u8>(required - 1).unwrap();
        let given = sharded.run(max_indices(&keys, 4, &mut best).workspace(&mut short), &env);
        assert_matches!(given, Err(Error::BufferTooShort { .. }));
    });
}

/// Rank 0 first passes outputs that are refused. Its right call is then combined with the first call of rank
/// 1.
fn refused_before_the_exchange() {
    let answers = each_rank(2, |communicator, gpu| {
        let (rank, env, stream) = (communicator.place().rank, Env::gpu(gpu.clone()), gpu.stream());
        let keys = stream.clone_htod(&[[3u32, 1, 2], [0, 7, 1]][rank]).unwrap();
        let mut best = stream.alloc_zeros::<u32>(3).unwrap();
        let sharded = Sharded::agree(communicator, &max_keys(&keys, 2, &mut best), &env).unwrap();
        let bytes = sharded.workspace_bytes(&max_keys(&keys, 2, &mut best), &env).unwrap();
        let mut workspace = stream.alloc_zeros::<u8>(bytes).unwrap();
        if rank == 0 {
            let (unaligned, shared) = (best.device_ptr(stream).0 + 1, workspace.device_ptr(stream).0);
            let mut run = |address| {
                // SAFETY: the call is refused.
                let out = unsafe { DeviceViewMut::<u32>::from_raw(address, 2) };
                sharded.run(max_keys(&keys, 2, out).workspace(&mut workspace), &env)
            };
            assert_matches!(run(unaligned), Err(Error::Unaligned { .. }));
            assert_matches!(run(shared), Err(Error::Overlap { .. }));
            let mut per_thread = stream.context().per_thread_stream().alloc_zeros::<u32>(2).unwrap();
            let refused = sharded.run(max_keys(&keys, 2, &mut per_thread).workspace(&mut workspace), &env);
            assert_matches!(refused, Err(Error::PerThreadStream { .. }));
        }
        sharded.run(max_keys(&keys, 2, &mut best).workspace(&mut workspace), &env).unwrap();
        stream.clone_dtoh(&best).unwrap()
    });
    assert_eq!(answers, [[7, 3, 0]; 2]);
}

/// NCCL's own communicator, with a call that runs and one that is captured and launched over other keys.
fn one_rank_of_nccl(_: &'static Device) -> Outcome {
    let id = match NcclId::new() {
        Err(Error::Shard(error @ (ShardError::NoNccl | ShardError::NcclTooOld { .. }))) => {
            return Err(Skip(error.to_string()));
        }
        id => id.expect("NCCL works"),
    };
    let gpu = Gpu::on(untracked(&CudaContext::new(0).unwrap())).unwrap();
    let communicator = Nccl::new(&gpu, Place { rank: 0, ranks: 1 }, id).unwrap();
    let mut words = [3, 0, u32::MAX];
    communicator.all_reduce_sum(&mut words).unwrap();
    assert_eq!(words, [3, 0, u32::MAX]);

    let (env, stream) = (Env::gpu(gpu.clone()), gpu.stream());
    let mut shard = stream.clone_htod(&[0.5f32, 2.0, -1.0, 2.0, 0.0, 1.0]).unwrap();
    let mut place = stream.alloc_zeros::<u32>(4).unwrap();
    let request = max_indices(Segments::rows(&shard, 2, 3), 2, &mut place);
    let sharded = Sharded::agree(&communicator, &request, &env).unwrap();
    let bytes = sharded.workspace_bytes(&request, &env).unwrap();
    let mut workspace = stream.alloc_zeros::<u8>(bytes).unwrap();
    sharded.run(request.workspace(&mut workspace), &env).unwrap();
    assert_eq!(stream.clone_dtoh(&place).unwrap(), [1, 0, 0, 2]);

    stream.begin_capture(CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_THREAD_LOCAL).unwrap();
    let request = max_indices(Segments::rows(&shard, 2, 3), 2, &mut place).workspace(&mut workspace);
    // SAFETY: everything lives until the graph has been launched and waited for, and only this stream uses
    // it.
    unsafe { sharded.capture(request, &env) }.unwrap();
    let graph = stream.end_capture(CUgraphInstantiate_flags(0)).unwrap().expect("it holds a call");
    stream.memcpy_htod(&[1.0f32, 2.0, 3.0, 4.0, 4.0, 4.0], &mut shard).unwrap();
    graph.launch().unwrap();
    assert_eq!(stream.clone_dtoh(&place).unwrap(), [2, 1, 0, 1]);
    drop(graph);
    Ok(())
}
