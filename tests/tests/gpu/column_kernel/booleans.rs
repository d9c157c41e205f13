//! Tests masks with one byte per key, which only the column kernel reads.

use super::cases::{Sharing, along_axis, on_one_sm};
use super::direct::DeviceCase;
use crate::harness::Tests;
use cluster_topk::Direction::Largest;
use cluster_topk::cudarc::driver::CudaSlice;
use cluster_topk::env::BackendOverride;
use cluster_topk::gpu::{BooleanRows, DeviceMemory};
use cluster_topk::prelude::*;
use cluster_topk::sparsity::sparsify;
use cluster_topk::{Error, Gpu, Mask};
use cluster_topk_tests::generators::{Case, pick, rng};
use cluster_topk_tests::request::{self, Order, Pair, Requirement};
use cluster_topk_tests::runner::gpu::expect_gpu_plan;
use std::assert_matches;

pub(super) fn add(tests: &mut Tests) {
    tests.add("sanitized::column_kernel_reads_booleans", |device| layouts(&on_one_sm(device.runner.gpu())));
    tests.add("small::booleans_must_cover_the_keys", |device| too_short(device.runner.gpu()));
    tests.add("small::booleans_need_the_column_kernel", |device| unsupported(device.runner.gpu()));
}

fn layouts(gpu: &Gpu) {
    for sharing in Sharing::ALL {
        let [outer, len, inner] = sharing.shape();
        let all_strides = [
            // Like the keys; transposed, with gaps; then broadcast along the first, last, both, and the
            // selected axis.
            [len * inner, 1, inner],
            [inner * (2 * len + 1), 2 * len + 1, 2],
            [0, 1, inner],
            [len, 0, 1],
            [0, 0, 1],
            [inner, 1, 0],
        ];
        for (seed, strides) in (0..).zip(all_strides) {
            let layout = BooleanRows { shape: [outer, inner, len], strides };
            check_booleans(gpu, along_axis(seed, sharing.shape(), 4), layout);
        }
    }
    // Ordinary rows. The first two dimensions of the mask need not be those of the keys.
    for (seed, strides) in (0..).zip([[60 * 23, 23, 1], [0, 23, 1], [23, 0, 1]]) {
        let layout = BooleanRows { shape: [5, 60, 23], strides };
        check_booleans(gpu, along_axis(seed, [300, 23, 1], 1), layout);
    }
}

/// Runs a case with random booleans, and gives the oracle the equivalent bitmask. The buffer of the booleans
/// starts at an odd address, and ends with the last of them.
fn check_booleans(gpu: &Gpu, mut case: Case<f32>, layout: BooleanRows) {
    let (BooleanRows { shape: [outer, inner, len], strides }, seed) = (layout, case.request.seed);
    let offset =
        |row: usize, key: usize| 1 + row / inner * strides[0] + row % inner * strides[1] + key * strides[2];
    let (rng, pitch) = (&mut rng(seed), len.div_ceil(32));
    let random_byte = |_| pick(rng, &[0u8, 0, 0, 0, 0, 1, 2, 128]);
    let bytes = Vec::from_iter((0..=offset(outer * inner - 1, len - 1)).map(random_byte));
    let mut words = vec![0; outer * inner * pitch];
    for (row, key) in (0..outer * inner).flat_map(|row| (0..len).map(move |key| (row, key))) {
        words[row * pitch + key / 32] |= u32::from(bytes[offset(row, key)] != 0) << (key % 32);
    }
    case.request.options.mask = Some(request::Mask { pitch: Some(pitch), row_map: None, words });
    case.request.requirement =
        Requirement::of([Pair::Smaller, Pair::Larger][seed as usize % 2], Order::StableSorted);

    let (mut call, stream) = (DeviceCase::new(gpu, case), gpu.stream());
    let (env, bytes) = (call.env.clone(), stream.clone_htod(&bytes).unwrap());
    let bytes = bytes.slice(1..);
    let request = call.request().mask(Mask::booleans(&bytes, layout));
    let mut workspace = stream.alloc_zeros::<u8>(request.workspace_bytes(&env).unwrap().max(1)).unwrap();
    let request = request.workspace(&mut workspace);
    assert!(expect_gpu_plan(&request.plan(&env).unwrap()).kernel.starts_with("columns"));
    request.run(&env).unwrap();
    call.assert_correct();
}

/// The shape of the keys in the tests of errors.
const SHAPE: [usize; 3] = [2, 40, 3];
/// A mask that is laid out like the keys of [`SHAPE`].
const LAYOUT: BooleanRows = BooleanRows { shape: [2, 3, 40], strides: [120, 1, 3] };

fn booleans(bytes: &CudaSlice<u8>) -> Mask<'_, DeviceMemory> {
    Mask::booleans(bytes, LAYOUT)
}

fn too_short(gpu: &Gpu) {
    let mut call = DeviceCase::new(gpu, along_axis(0, SHAPE, 2));
    let (env, bytes) = (call.env.clone(), gpu.stream().clone_htod(&[1u8; 240]).unwrap());
    for (len, layout) in [
        (239, LAYOUT),
        (240, BooleanRows { shape: [2, 2, 40], ..LAYOUT }),
        (240, BooleanRows { shape: [2, 3, 39], ..LAYOUT }),
        (240, BooleanRows { shape: [0, 3, 40], ..LAYOUT }),
        (240, BooleanRows { strides: [usize::MAX; 3], ..LAYOUT }),
    ] {
        let result = call.request().mask(Mask::booleans(&bytes.slice(..len), layout)).run(&env);
        assert_matches!(result, Err(Error::BufferTooShort { .. }), "{layout:?}");
    }
    call.assert_untouched();
}

/// Any other kernel would read the bytes as a bitmask, or ignore them.
fn unsupported(gpu: &Gpu) {
    let stream = gpu.stream();
    let (bytes, row_map) = (stream.clone_htod(&[1u8; 240]).unwrap(), stream.clone_htod(&[0i32; 6]).unwrap());
    let mut workspace = stream.alloc_zeros::<u8>(1 << 20).unwrap();
    let [mut call, mut large_k] = [2, 17].map(|k| DeviceCase::new(gpu, along_axis(0, SHAPE, k)));
    let env = call.env.clone();
    let baseline = env.clone().backend(BackendOverride::ForceBaseline);

    assert_rejected(large_k.request().mask(booleans(&bytes)).workspace(&mut workspace).run(&env));
    assert_rejected(
        call.request().mask(booleans(&bytes)).always_first(1).workspace(&mut workspace).run(&env),
    );
    assert_rejected(
        call.request().mask(booleans(&bytes).row_map(&row_map)).workspace(&mut workspace).run(&env),
    );
    assert_rejected(call.request().mask(booleans(&bytes)).workspace(&mut workspace).run(&baseline));
    call.assert_untouched();
    large_k.assert_untouched();

    let [keys, mut sparse] = [(); 2].map(|()| stream.alloc_zeros::<f32>(240).unwrap());
    let job = sparsify(Largest, Segments::rows(&keys, 6, 40), 2, &mut sparse).mask(booleans(&bytes));
    assert_rejected(job.workspace(&mut workspace).run(&env));

    let (keys, bytes, mut indices) = ([0f32; 240], [1u8; 240], [0u32; 12]);
    let on_host = max_indices(Segments::axis(&keys, SHAPE), 2, &mut indices);
    assert_rejected(on_host.mask(Mask::booleans(&bytes, LAYOUT)).run(&Env::cpu()));
}

#[track_caller]
fn assert_rejected(result: Result<(), Error>) {
    assert_matches!(result, Err(Error::Unsupported { reason }) if reason.contains("booleans"));
}
