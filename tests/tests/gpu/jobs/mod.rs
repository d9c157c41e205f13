//! Tests of sampling, filtering, routing from logits, merging and mask packing on a GPU. The results are
//! compared with the references, and bit for bit with the CPU engine.

mod checks;
mod filtering;
mod log_softmax;
mod masks;
mod merging;
mod race;
mod routing;
mod sampling;
mod short_rows;
mod token_ids;
mod whole_rows;

pub(crate) use filtering::filter;
pub(crate) use log_softmax::log_softmax_of_long_rows;
pub(crate) use merging::{merge_parts, merge_several_spans};
pub(crate) use routing::route;
pub(crate) use sampling::draw;
pub(crate) use short_rows::reach_every_team;
pub(crate) use token_ids::reach_every_kernel_with_ids;
pub(crate) use whole_rows::reach_every_step;

use crate::harness::Tests;
use cluster_topk::cudarc::driver::sys::{CUgraphInstantiate_flags, CUstreamCaptureMode};
use cluster_topk::cudarc::driver::{CudaGraph, CudaSlice, DeviceRepr};
use cluster_topk::prelude::*;
use cluster_topk::{Error, Gpu, Job, gpu::DeviceMemory};
use std::assert_matches;

pub(crate) fn add(tests: &mut Tests) {
    sampling::add(tests);
    race::add(tests);
    checks::add(tests);
    token_ids::add(tests);
    filtering::add(tests);
    log_softmax::add(tests);
    short_rows::add(tests);
    whole_rows::add(tests);
    routing::add(tests);
    merging::add(tests);
    masks::add(tests);
    tests.add("small::jobs", |device| {
        let gpu = device.runner.gpu();
        for seed in 0..12 {
            // Threads with no candidate, with one, and with several.
            let shapes = [(6, 40, 40), (6, 300, 50), (4, 900, 700), (2, 4200, 4096), (3, 5, 0)];
            draw(gpu, seed, shapes[seed as usize % 5]);
            route(gpu, seed);
            // Lists with more places than a block has threads, too.
            let (longest, k) = [(30, 9), (30, 25), (300, 140)][seed as usize % 3];
            merge_parts(gpu, seed, longest, k);
        }
    });
    tests.add("small::every_job", |device| every_job(device.runner.gpu()));
    tests.add("small::ambiguous_calls", |device| ambiguous_calls(device.runner.gpu()));
    tests.add("small::default_calls", |device| default_calls(device.runner.gpu()));
    tests.add("small::unsigned_indices", |device| unsigned_indices(device.runner.gpu()));
}

fn env(gpu: &Gpu) -> Env<Gpu> {
    Env::gpu(gpu.clone())
}

fn every_job(gpu: &Gpu) {
    fn serve<'w>(job: impl Job<'w, Env<Gpu>, Memory = DeviceMemory>, env: &Env<Gpu>) -> [u64; 3] {
        let (plan, bytes) = (job.plan(env).unwrap(), job.workspace_bytes(env).unwrap());
        let job = job.workspace(Box::leak(Box::new(upload(env.engine(), &vec![0u8; bytes]))));
        job.prepare(env).unwrap();
        job.run(env).unwrap();
        [plan.num_segments, plan.max_segment_size, plan.max_k]
    }
    cluster_topk_tests::every_job!(&env(gpu), serve, |elements| upload(gpu, elements), |buffer| download(
        gpu, buffer
    ));
}

fn default_calls(gpu: &Gpu) {
    let stream = gpu.stream();
    cluster_topk_tests::default_calls!(
        &env(gpu),
        |elements| stream.clone_htod(elements).unwrap(),
        |buffer| stream.clone_dtoh(buffer).unwrap()
    );
}

fn ambiguous_calls(gpu: &Gpu) {
    cluster_topk_tests::ambiguous_calls!(
        &env(gpu),
        |elements| upload(gpu, elements),
        |buffer| download(gpu, buffer),
        1
    );

    // No inherent method may hide that of `Job`, and consume the job.
    let (scores, mut experts, mut weights) =
        (upload(gpu, &[1.0, 2.0]), upload(gpu, &[9]), upload(gpu, &[0.0]));
    let router = cluster_topk::routing::GroupedRouter { experts: 2, groups: 1, best_groups: 1, k: 1 };
    let routing = router.route(&scores, 1, &mut experts, &mut weights);
    routing.prepare(&env(gpu)).unwrap();
    routing.run(&env(gpu)).unwrap();
    assert_eq!(download(gpu, &experts), [1]);
}

/// Copies `elements` to the device, and appends one guard element. This also avoids empty buffers, which a
/// device cannot allocate.
fn upload<T: DeviceRepr + Default + Copy>(gpu: &Gpu, elements: &[T]) -> CudaSlice<T> {
    gpu.stream().clone_htod(&[elements, &[T::default()]].concat()).unwrap()
}

/// Copies a buffer from [`upload`] to the host. It asserts that the guard element is unchanged, and removes
/// it.
fn download<T: DeviceRepr + Default + Copy + PartialEq>(gpu: &Gpu, buffer: &CudaSlice<T>) -> Vec<T> {
    let mut elements = gpu.stream().clone_dtoh(buffer).unwrap();
    assert!(elements.pop() == Some(T::default()), "the element behind an output was written");
    elements
}

/// Allocates a workspace that is filled with garbage, because no call may rely on its contents.
fn workspace(gpu: &Gpu, bytes: Result<usize, Error>) -> CudaSlice<u8> {
    gpu.stream().clone_htod(&vec![0x7b; bytes.unwrap().max(1)]).unwrap()
}

/// Returns a graph of the work that `capture` enqueues on the stream of `gpu`.
pub(crate) fn captured(gpu: &Gpu, capture: impl FnOnce()) -> CudaGraph {
    gpu.stream().begin_capture(CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_THREAD_LOCAL).unwrap();
    capture();
    gpu.stream().end_capture(CUgraphInstantiate_flags(0)).unwrap().expect("it holds a call")
}

fn unsigned_indices(gpu: &Gpu) {
    let (keys, mut indices) = (upload(gpu, &[1, 5]), upload(gpu, &[9usize; 3]));
    let rows = Segments::rows(&keys, 1, 2);
    max_indices(rows, 3, &mut indices).fill_with(usize::MAX).run(&env(gpu)).unwrap();
    let refused = max_indices(rows, 2, &mut indices).index_offsets(-1).run(&env(gpu));
    assert_matches!(refused, Err(Error::OutOfBounds { lo: 0, value: -1, .. }));
    assert_eq!(download(gpu, &indices), [1, 0, usize::MAX]);
}
