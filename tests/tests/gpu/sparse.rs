//! Tests selection by magnitude, and the jobs that write sparse or packed rows.

use super::eligible::run_case;
use super::harness::Tests;
use super::jobs::captured;
use super::kernels::named;
use cluster_topk::Direction::Largest;
use cluster_topk::cudarc::driver::{CudaSlice, DeviceRepr};
use cluster_topk::gpu::{DeviceMemory, DeviceViewMut};
use cluster_topk::prelude::*;
use cluster_topk::sparsity::sparsify_in_place;
use cluster_topk::{Error, Gpu};
use cluster_topk_abi::plan::ServingBlockSize::T512;
use cluster_topk_abi::plan::{Family, ServingMode};
use cluster_topk_tests::check_sparse_jobs;
use cluster_topk_tests::generators::{Case, FormKind, Shape};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Form, Mask, Number, Part};
use half::{bf16, f16};
use std::assert_matches;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("small::magnitudes", |device| {
        let gpu = device.runner.gpu();
        magnitudes::<f32>(gpu, 0);
        magnitudes::<bf16>(gpu, 100);
        magnitudes::<i16>(gpu, 200);
        magnitudes::<i32>(gpu, 300);
        magnitudes::<i8>(gpu, 400);
        magnitudes::<f64>(gpu, 500);
    });
    tests.add("small::magnitudes_without_a_workspace", |device| {
        // Warps take a copy of the magnitudes, and the rows are too long for the network.
        let gpu = device.runner.gpu().clone().with_variant(named("warp-around"));
        let (keys, mut best) = (upload(&gpu, &[1, -3, 2].repeat(10_000)), upload(&gpu, &[0; 100]));
        let (request, env) =
            (max_keys(Segments::rows(&keys, 100, 300), 1, &mut best).by_magnitude(), Env::gpu(gpu.clone()));
        assert!(request.workspace_bytes(&env).unwrap() > 0);
        request.run(&env).unwrap();
        assert_eq!(download(&gpu, &best), [-3; 100]);
    });
    tests
        .add("small::sparse_and_packed_rows", |device| {
            let gpu = device.runner.gpu();
            let shapes = [(3, 40, 7), (40, 300, 200), (1, 3000, 5000), (2, 0, 3), (5, 9, 0)];
            for (seed, (segments, row, k)) in (0..).step_by(4).zip(shapes) {
                let shape = Shape { segments, row, k };
                jobs::<f32>(gpu, seed, shape);
                jobs::<f16>(gpu, seed + 1, shape);
                jobs::<i8>(gpu, seed + 2, shape);
                jobs::<i64>(gpu, seed + 3, shape);
            }
            of_two_tiles(gpu);
        })
        .long();
    tests
        .add("small::sparse_and_packed_rows_under_a_mask", |device| {
            let gpu = device.runner.gpu();
            let shapes = [(3, 40, 7), (12, 300, 200), (2, 0, 3), (5, 9, 0), (6, 70, 70)];
            for (seed, (segments, row, k)) in (0..).step_by(4).zip(shapes) {
                for form in [FormKind::Rows, FormKind::Ragged] {
                    let shape = Shape { segments, row, k };
                    job::<f32>(gpu, &Case::of_sparse_jobs(seed, form, shape).masked());
                    job::<f16>(gpu, &Case::of_sparse_jobs(seed + 1, form, shape).masked());
                    job::<i8>(gpu, &Case::of_sparse_jobs(seed + 2, form, shape).masked());
                    job::<i64>(gpu, &Case::of_sparse_jobs(seed + 3, form, shape).masked());
                }
            }
            under_a_long_mask(gpu);
        })
        .long();
    tests.add("small::packed_rows_with_wrong_numbers", |device| wrong_numbers(device.runner.gpu()));
    tests.add("small::sparse_rows_in_a_graph", |device| in_a_graph(device.runner.gpu()));
    tests.add("small::a_workspace_for_packed_rows", |device| packed_workspace(device.runner.gpu()));
}

/// By the compaction, and by the serving kernel with keys that it holds and that it streams.
fn magnitudes<K: TestKey>(gpu: &Gpu, first: u64) {
    let holding = gpu.clone().with_variant(Family::Serving(T512));
    let streaming = holding.clone().with_variant(ServingMode::ForceStreaming);
    for seed in first..first + 8 {
        let (gpu, row) =
            [(&streaming, 9000), (&holding, 300), (&holding, 300), (gpu, 300)][seed as usize % 4];
        let mut case = Case::<K>::of_shape(seed, Shape { segments: 2, row, k: 50 });
        let request = &mut case.request;
        request.options.by_magnitude = true;
        let are_side_by_side = matches!(request.form, Form::Axis { inner: 2.., .. });
        let is_listed =
            seed % 4 < 3 && !are_side_by_side && matches!(K::BITS, 16 | 32) && request.k.upper() > 0;
        if is_listed {
            request.remove(&[Part::TieCounts, Part::KeysPitch]);
        }
        let kernel = run_case(gpu, &case);
        assert!(!is_listed || kernel.starts_with("serving"), "{kernel}");
    }
}

/// Checks the sparsity jobs on random rows, and the packed selection on random ragged segments.
pub(crate) fn jobs<K: TestKey + DeviceRepr>(gpu: &Gpu, seed: u64, shape: Shape) {
    [FormKind::Rows, FormKind::Ragged]
        .into_iter()
        .for_each(|form| job::<K>(gpu, &Case::of_sparse_jobs(seed, form, shape)));
}

/// Checks a packed selection with more segments than there are threads in the block that computes their
/// offsets.
pub(crate) fn of_two_tiles(gpu: &Gpu) {
    job::<f32>(gpu, &Case::of_sparse_jobs(4, FormKind::Ragged, Shape { segments: 1100, row: 3, k: 2 }));
}

/// Checks a packed selection whose mask has more words than there are threads in the block that counts their
/// bits. `k` exceeds the number of allowed keys.
pub(crate) fn under_a_long_mask(gpu: &Gpu) {
    let mut case =
        Case::<f32>::of_sparse_jobs(0, FormKind::Ragged, Shape { segments: 1, row: 8300, k: 1000 });
    case.request.options.mask = Some(Mask::shared(vec![0x0100_0001; 260]));
    case.request.k = Number::plain(case.request.k.upper());
    job(gpu, &case);
}

fn job<K: TestKey + DeviceRepr>(gpu: &Gpu, case: &Case<K>) {
    check_sparse_jobs!(K, case, gpu.clone(), |job, env| run(gpu, job, env), |all| upload(gpu, all), |all| {
        download(gpu, all)
    });
}

fn upload<T: DeviceRepr>(gpu: &Gpu, elements: &[T]) -> CudaSlice<T> {
    gpu.stream().clone_htod(elements).unwrap()
}

fn download<T: DeviceRepr>(gpu: &Gpu, buffer: &CudaSlice<T>) -> Vec<T> {
    gpu.stream().clone_dtoh(buffer).unwrap()
}

/// With a workspace that holds anything, and is no larger than asked for.
fn run<'w, V>(gpu: &Gpu, job: impl Job<'w, V, Memory = DeviceMemory>, env: &V) {
    let bytes = job.workspace_bytes(env).unwrap();
    let workspace = upload(gpu, &vec![0x7bu8; bytes.max(1)]);
    let address = cluster_topk::cudarc::driver::DevicePtr::device_ptr(&workspace, gpu.stream()).0;
    // SAFETY: it lives on the engine's stream until that has been waited for.
    job.workspace(unsafe { DeviceViewMut::from_raw(address, bytes) }).run(env).unwrap();
    gpu.stream().synchronize().unwrap();
}

/// Rows end with the outputs, and keep their best items. Offsets that go back make segments overlap.
fn wrong_numbers(gpu: &Gpu) {
    let (env, keys) = (Env::gpu(gpu.clone()), upload(gpu, &Vec::from_iter(0..100u32)));
    let packed = |offsets: &[i32], ks: &[i32], room: usize| {
        let (offsets, ks, mut best) = (upload(gpu, offsets), upload(gpu, ks), upload(gpu, &[7u32; 6]));
        let (mut indices, mut rows) = (upload(gpu, &[7; 6]), upload(gpu, &vec![7; offsets.len()]));
        let selection =
            select(Largest, Segments::ragged(&keys, &offsets), DeferredSequence::new(&ks).bounds(0..=3));
        run(gpu, selection.packed(&mut best.slice_mut(..room), &mut indices, &mut rows), &env);
        (download(gpu, &best), download(gpu, &rows))
    };
    assert_eq!(
        packed(&[-5, 10, 20, 30, 999], &[9, -1, 3, 3], 5),
        (vec![9, 8, 7, 29, 28, 7], vec![0, 3, 3, 5, 5])
    );
    assert_eq!(packed(&[0], &[1], 5), (vec![7; 6], vec![0]));
    let (best, rows) = packed(&[0, 100].repeat(10), &[1; 19], 5);
    assert_eq!((best[0], best[5], rows[19]), (99, 7, 5));
}

fn in_a_graph(gpu: &Gpu) {
    let (env, mut keys, offsets) = (Env::gpu(gpu.clone()), upload(gpu, &[0; 4]), upload(gpu, &[0, 1, 4]));
    let (mut best, mut indices, mut rows) =
        (upload(gpu, &[9; 3]), upload(gpu, &[9; 3]), upload(gpu, &[9; 3]));
    let mut workspace = upload(gpu, &[0x7bu8; 4096]);
    macro_rules! jobs {
        ($job:ident => $then:expr) => {{
            let $job = sparsify_in_place(Largest, &mut keys, [1, 4], 2).by_magnitude();
            $then;
            let $job = select(Largest, Segments::ragged(&keys, &offsets), 2).packed(
                &mut best,
                &mut indices,
                &mut rows,
            );
            $then;
        }};
    }
    jobs!(job => assert_matches!(job.run(&env), Err(Error::WorkspaceMissing { .. })));
    assert_eq!(download(gpu, &rows), [9; 3]);
    jobs!(job => job.prepare(&env).unwrap());
    let graph = captured(gpu, || {
        jobs!(job => {
            // SAFETY: everything lives until the graph has been launched and waited for, and only this stream uses it.
            unsafe { job.workspace(&mut workspace).capture(&env) }.unwrap()
        })
    });
    for (given, expected) in [([-5, 1, 2, 3], [-5, 3, 0]), ([1, 8, -2, 9], [0, 9, 8])] {
        gpu.stream().memcpy_htod(&given, &mut keys).unwrap();
        graph.launch().unwrap();
        assert_eq!(download(gpu, &best), expected);
    }
}

/// Half of each of 1,000 graphs of 30 nodes and of one of 20,000. Rows of one pitch have 10 million places.
fn packed_workspace(gpu: &Gpu) {
    let (keys, offsets, ks) =
        (upload(gpu, &[0f32; 50_000]), upload(gpu, &[0; 1002]), upload(gpu, &[0; 1001]));
    let (mut best, mut indices, mut rows) =
        (upload(gpu, &[0f32]), upload(gpu, &[0]), upload(gpu, &[0; 1002]));
    let selection =
        select(Largest, Segments::ragged(&keys, &offsets), DeferredSequence::new(&ks).bounds(0..=10_000));
    let bytes =
        selection.packed(&mut best, &mut indices, &mut rows).workspace_bytes(&Env::gpu(gpu.clone())).unwrap();
    assert!(bytes < 10 << 20, "{bytes}");
}
