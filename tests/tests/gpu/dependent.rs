//! Tests programmatic dependent launch. A kernel may start before the previous kernel has finished, but must
//! not read data that the previous kernel has yet to write.

use super::device::Device;
use super::emulated;
use super::emulated::leaves_out_check;
use super::graphs::{begin, end};
use super::harness::{Outcome, Tests};
use super::kernels::divided;
use cluster_topk::cudarc::driver::CudaSlice;
use cluster_topk::prelude::*;
use cluster_topk::{Error, Gpu};
use cluster_topk_abi::plan::{Family, ServingBlockSize, Variant};
use cluster_topk_tests::check::assert_are_best;
use cluster_topk_tests::generators::normal;

const ROWS: usize = 3;

/// The keys of a row, and how many of them each call leaves to the next one: for clusters, blocks and warps.
const LEFT: [usize; 6] = [40_000, 4_000, 900, 200, 60, 5];

type Engine = Env<Gpu, (NotGuaranteed, Unspecified, Unsorted)>;

pub(crate) fn add(tests: &mut Tests) {
    tests.add_skippable("sanitized::dependent_launches", |device| chain(device, 3));
    tests
        .add_skippable("dependent::calls_read_what_the_call_before_has_written", |device| {
            chain(device, emulated::rounds(100))
        })
        .long();
    tests.add_skippable("sanitized::dependent_long_rows", |device| {
        streaming().into_iter().try_for_each(|variant| indexer(device, Some(variant), 40_000, 1))
    });
    tests
        .add_skippable("dependent::an_indexer_reads_what_the_call_before_has_written", |device| {
            let rounds = emulated::rounds(20);
            [8192, 40_000, 140_000, 1 << 20]
                .into_iter()
                .try_for_each(|len| indexer(device, None, len, rounds))?;
            streaming().into_iter().try_for_each(|variant| indexer(device, Some(variant), 140_000, rounds))
        })
        .rehearsed();
}

/// A block, a cluster and a divided launch whose registers hold at most 16,384 keys.
fn streaming() -> [Variant; 3] {
    let narrowest = |family| Variant::for_family(family).next().expect("a family has a variant");
    let blocks = Family::Serving(ServingBlockSize::T512);
    [narrowest(blocks), narrowest(Family::ServingCluster(ServingBlockSize::T512)), divided(blocks)]
}

/// Enqueues the calls. Each selects from the keys that the one before it has written.
fn enqueue(env: &Engine, buffers: &mut [CudaSlice<f32>], captures: bool) -> Result<(), Error> {
    for (number, &[size, k]) in LEFT.array_windows().enumerate() {
        let [from, to] = &mut buffers[number..number + 2] else {
            unreachable!("there is one more than calls")
        };
        let call = max_keys(Segments::rows(&*from, ROWS, size), k, to);
        if captures {
            // SAFETY: engine and buffers outlive the graph's last launch.
            unsafe { call.capture(env) }?;
        } else {
            call.run(env)?;
        }
    }
    Ok(())
}

fn chain(device: &'static Device, rounds: u64) -> Outcome {
    device.has_clusters()?;
    let gpu = device.runner.gpu().clone().with_dependent_launches();
    let env = Env::gpu(gpu).require((NotGuaranteed, Unspecified, Unsorted));
    let stream = device.stream();
    let room = |left| stream.alloc_zeros::<f32>(ROWS * left).expect("the GPU has room");
    let mut buffers = LEFT.map(room);
    enqueue(&env, &mut buffers, false).expect("the calls are fine");
    begin(stream);
    enqueue(&env, &mut buffers, true).expect("the calls can be captured");
    let graph = end(stream).expect("the capture holds launches");
    for seed in 0..rounds {
        let keys = normal(seed, ROWS * LEFT[0]);
        stream.memcpy_htod(&keys, &mut buffers[0]).expect("the copy is fine");
        if seed % 2 == 0 {
            enqueue(&env, &mut buffers, false).expect("the calls are fine");
        } else {
            graph.launch().expect("the GPU failed");
        }
        let mut found = stream.clone_dtoh(&buffers[LEFT.len() - 1]).expect("the GPU failed");
        stream.synchronize().expect("the GPU failed");
        for (row, found) in keys.chunks(LEFT[0]).zip(found.chunks_mut(LEFT[LEFT.len() - 1])) {
            let mut sorted = row.to_vec();
            sorted.sort_unstable_by(|a, b| b.total_cmp(a));
            found.sort_unstable_by(|a, b| b.total_cmp(a));
            assert_eq!(found, &sorted[..found.len()], "round {seed}");
        }
    }
    Ok(())
}

/// The adapters' call, for ascending indices, selects from rows of `len` keys that the call before it writes.
fn indexer(device: &'static Device, variant: Option<Variant>, len: usize, rounds: u64) -> Outcome {
    const K: usize = 2048;
    device.has_clusters()?;
    let gpu = device.runner.gpu().clone().with_dependent_launches();
    let copying = Env::gpu(gpu.clone()).require((NotGuaranteed, Unspecified, Unsorted));
    let gpu = variant.map_or_else(|| gpu.clone(), |variant| gpu.clone().with_variant(variant));
    let selecting = Env::gpu(gpu).require((GpuToGpu, PreferSmallerIndex, SortedByIndex));
    let stream = device.stream();
    let lengths = stream.clone_htod(&[len as i32; ROWS]).expect("the GPU has room");
    let mut scores = stream.alloc_zeros::<f32>(ROWS * len).expect("the GPU has room");
    let mut out = stream.alloc_zeros::<u32>(ROWS * K).expect("the GPU has room");
    let mut workspace = stream.alloc_zeros::<u8>(32 << 20).expect("the GPU has room");
    for seed in 0..rounds {
        let keys = stream.clone_htod(&normal(seed, ROWS * len)).expect("the GPU has room");
        let copy = max_keys(Segments::rows(&keys, ROWS, len), len, &mut scores);
        copy.workspace(&mut workspace).run(&copying).expect("the call is fine");
        let rows = Segments::rows(&scores, ROWS, DeferredSequence::new(&lengths).bounds(0..=len));
        max_indices(rows, K, &mut out).workspace(&mut workspace).run(&selecting).expect("the call is fine");
        // `sanitized::dependent_long_rows` has these checks on the emulated driver.
        if leaves_out_check() {
            continue;
        }
        let written = stream.clone_dtoh(&scores).expect("the GPU failed");
        let found = stream.clone_dtoh(&out).expect("the GPU failed");
        stream.synchronize().expect("the GPU failed");
        for (row, indices) in written.chunks(len).zip(found.chunks(K)) {
            assert_are_best(row, indices);
            assert!(indices.is_sorted(), "round {seed}");
        }
    }
    Ok(())
}
