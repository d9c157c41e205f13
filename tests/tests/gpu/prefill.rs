//! Tests the results of the prefill kernel. `work::prefill` counts its passes, and `fuzz::prefill` tests it
//! with random shapes.

use super::device::Device;
use super::eligible::run_anywhere;
use super::emulated::has_checkable_result;
use super::graphs::{begin, end};
use super::harness::{Outcome, Tests};
use super::limits::has_room;
use cluster_topk::plan::Plan;
use cluster_topk::prelude::*;
use cluster_topk::{Gpu, PageTable};
use cluster_topk_abi::plan::{Family, PrefillBlockSize};
use cluster_topk_abi::policy::PrefillMemory;
use cluster_topk_tests::generators::{Case, KINDS_OF_PREFILL, Shape, normal};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Direction, Pages};
use cluster_topk_tests::runner::gpu::expect_gpu_plan;
use half::{bf16, f16};
use std::ops::Range;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("small::prefill", |device| in_each_size(device.runner.gpu(), 0..KINDS_OF_PREFILL, 3));
    tests.add("sanitized::prefill", |device| in_each_size(device.runner.gpu(), 6..12, 3)).long();
    tests
        .add("prefill::many_rows", |device| in_each_size(device.runner.gpu(), 12..24, 200))
        .rehearsed()
        .lengthy();
    tests.add("small::prefill_of_tiny_rows", |device| tiny_rows(device.runner.gpu()));
    tests.add("small::prefill_of_sorted_rows", |device| sorted_rows(device.runner.gpu()));
    tests.add("small::prefill_of_the_longest_row", |device| longest_row(device.runner.gpu()));
    tests.add("small::prefill_cuts_wrong_numbers", |device| wrong_numbers(device.runner.gpu()));
    tests.add("small::prefill_in_a_graph", in_a_graph);
    tests
        .add_skippable("prefill::starts_above_4_gib", |device| far_starts(device, (1 << 30) + 3))
        .rehearsed();
    tests.add_skippable("prefill::starts_below_4_gib", |device| far_starts(device, 40_003));
}

fn forcing(gpu: &Gpu, size: PrefillBlockSize) -> Gpu {
    gpu.clone().with_variant(Family::Prefill(size))
}

fn check<K: TestKey>(gpu: &Gpu, case: &Case<K>) {
    let kernel = run_anywhere(gpu, case);
    assert!(kernel.starts_with("prefill"), "{kernel} has served {:?}", case.request);
}

fn in_each_size(gpu: &Gpu, seeds: Range<u64>, segments: usize) {
    let shapes = [(800, 170), (2100, 512), (3000, 1500), (9000, 700)];
    for (nth, (size, (row, k))) in (0..).zip(PrefillBlockSize::ALL.into_iter().zip(shapes)) {
        let (gpu, shape) = (&forcing(gpu, size), Shape { segments, row, k });
        for seed in seeds.clone().map(|seed| seed + 1001 * nth) {
            check(gpu, &Case::<f32>::of_prefill(seed, shape));
            if (seed / 2).is_multiple_of(2) {
                check(gpu, &Case::<bf16>::of_prefill(seed + 501, shape));
            } else {
                check(gpu, &Case::<f16>::of_prefill(seed + 501, shape));
            }
        }
    }
}

/// Rows that have no whole vector, or a single one, at every distance from a multiple of 16 bytes.
fn tiny_rows(gpu: &Gpu) {
    let gpu = &forcing(gpu, PrefillBlockSize::T32);
    for (seed, row) in (0..).zip([1, 2, 3, 5, 7, 9, 15, 17, 31, 33]) {
        let shape = Shape { segments: 8, row, k: row.div_ceil(3) };
        check(gpu, &Case::<f32>::of_prefill(seed, shape));
        check(gpu, &Case::<bf16>::of_prefill(seed + 1, shape));
    }
}

/// Whole chunks are selected, which the kernel lists in a way of their own.
fn sorted_rows(gpu: &Gpu) {
    fn of<K: TestKey>(gpu: &Gpu, seed: u64) {
        let mut case = Case::<K>::of_full_rows(seed, Shape { segments: 2, row: 1500, k: 700 });
        case.keys.sort_by(|one, other| one.order(*other));
        check(gpu, &case);
    }
    for (seed, size) in (0..).zip(PrefillBlockSize::ALL) {
        of::<f32>(&forcing(gpu, size), seed);
        of::<bf16>(&forcing(gpu, size), seed + 1);
    }
}

/// Its last index has all 16 bits set. A page may have more keys than a reciprocal of 16 bits would allow.
fn longest_row(gpu: &Gpu) {
    let row = PrefillMemory::MAX_LEN as usize;
    for (seed, page_size) in [(0, 1), (2, 65_535)] {
        let mut case = Case::<f32>::of_full_rows(seed, Shape { segments: 1, row, k: 4096 });
        // The best keys of either direction lie at the end.
        case.keys[row - 2..].copy_from_slice(&[f32::INFINITY, f32::NEG_INFINITY]);
        case.keys.swap(row - 1, row - 1 - usize::from(case.request.direction == Direction::Largest));
        let pitch = row.div_ceil(page_size);
        case.request.index_map.offset = None;
        case.request.index_map.pages = Some(Pages::descending(pitch, pitch, page_size));
        check(&forcing(gpu, PrefillBlockSize::T256), &case);
    }
}

fn is_prefill(plan: Result<Plan, cluster_topk::Error>) -> bool {
    expect_gpu_plan(&plan.expect("the call is fine")).kernel.starts_with("prefill")
}

/// Starts, ends and rows of the page table are cut to their buffers.
fn wrong_numbers(gpu: &Gpu) {
    let stream = gpu.stream();
    let keys = stream.clone_htod(&[1.0f32, 2.0, 3.0, 0.0].repeat(5)).unwrap();
    let [starts, ends, row_map] =
        [[-5, i32::MAX, 1, 0, 2], [i32::MAX, i32::MAX, i32::MIN, 2, 9], [-1, 0, 0, i32::MAX, 1]]
            .map(|each| stream.clone_htod(&each).unwrap());
    let table = stream.clone_htod(&[10, 20]).unwrap();
    let mut out = stream.clone_htod(&[-7; 5]).unwrap();
    let rows = Segments::rows(&keys, 5, 4).starts(&starts).ends(&ends);
    let request = max_indices(rows, 1, &mut out).paged(PageTable::rows(&table, 1).row_map(&row_map), 4);
    let request = request.fill_with(-1);
    let env =
        Env::gpu(forcing(gpu, PrefillBlockSize::T64)).require((GpuToGpu, PreferSmallerIndex, SortedByIndex));
    assert!(is_prefill(request.plan(&env)));
    request.run(&env).unwrap();
    assert_eq!(stream.clone_dtoh(&out).unwrap(), [42, -1, -1, 81, 80]);
}

/// The indices of the `k` largest keys, ascending.
fn best_indices(keys: &[f32], k: usize) -> Vec<u32> {
    let mut indices = Vec::from_iter(0..keys.len() as u32);
    indices.sort_by(|&one, &other| keys[other as usize].total_cmp(&keys[one as usize]));
    indices.truncate(k);
    indices.sort_unstable();
    indices
}

/// It reads what the call before it has written, under dependent launch if the GPU has that.
fn in_a_graph(device: &'static Device) {
    const ROWS: usize = 512;
    const LEN: usize = 260;
    const K: usize = 130;
    let stream = device.stream();
    let gpu = device.runner.gpu().clone().with_dependent_launches();
    let copying = Env::gpu(gpu.clone()).require((NotGuaranteed, Unspecified, Unsorted));
    let selecting =
        Env::gpu(forcing(&gpu, PrefillBlockSize::T32)).require((GpuToGpu, PreferSmallerIndex, SortedByIndex));
    let [mut keys, mut scores] = [(); 2].map(|()| stream.alloc_zeros::<f32>(ROWS * LEN).unwrap());
    let mut out = stream.alloc_zeros::<u32>(ROWS * K).unwrap();

    max_keys(Segments::rows(&keys, ROWS, LEN), LEN, &mut scores).prepare(&copying).unwrap();
    let request = max_indices(Segments::rows(&scores, ROWS, LEN), K, &mut out);
    assert!(is_prefill(request.plan(&selecting)));
    request.prepare(&selecting).unwrap();
    begin(stream);
    // SAFETY: engine and buffers outlive the graph's launch.
    unsafe { max_keys(Segments::rows(&keys, ROWS, LEN), LEN, &mut scores).capture(&copying) }.unwrap();
    // SAFETY: as above.
    unsafe { max_indices(Segments::rows(&scores, ROWS, LEN), K, &mut out).capture(&selecting) }.unwrap();
    let graph = end(stream).expect("the capture holds launches");

    stream.memcpy_htod(&normal(1, ROWS * LEN), &mut keys).unwrap();
    graph.launch().expect("the GPU failed");
    let (written, found) = (stream.clone_dtoh(&scores).unwrap(), stream.clone_dtoh(&out).unwrap());
    stream.synchronize().expect("the GPU failed");
    for (row, found) in written.chunks(LEN).zip(found.chunks(K)) {
        assert_eq!(found, best_indices(row, K));
    }
}

/// Rows begin at least `far` keys into the buffer: by their start, by their pitch, and by both.
fn far_starts(device: &'static Device, far: usize) -> Outcome {
    const LEN: usize = 5000;
    const K: usize = 1024;
    let starts = [far, 7, 0, far];
    let pitch = far / 2 + LEN;
    let elements = 3 * pitch + far + LEN;
    has_room(device, 4 * elements)?;
    let stream = device.stream();
    let mut keys = stream.alloc_zeros::<f32>(elements).expect("the GPU has room");
    let rows = Vec::from_iter((0..starts.len() as u64).map(|seed| normal(seed, LEN)));
    for (nth, row) in rows.iter().enumerate() {
        let first = nth * pitch + starts[nth];
        stream.memcpy_htod(row, &mut keys.slice_mut(first..first + LEN)).unwrap();
    }
    let starts = stream.clone_htod(&starts.map(|start| start as i32)).unwrap();
    for size in PrefillBlockSize::ALL {
        let mut out = stream.alloc_zeros::<u32>(rows.len() * K).unwrap();
        let gpu = forcing(device.runner.gpu(), size);
        let env = Env::gpu(gpu).require((GpuToGpu, PreferSmallerIndex, SortedByIndex));
        let request =
            max_indices(Segments::rows(&keys, rows.len(), LEN).pitch(pitch).starts(&starts), K, &mut out);
        assert!(is_prefill(request.plan(&env)));
        request.run(&env).expect("the call is fine");
        if !has_checkable_result(elements) {
            continue;
        }
        for (row, found) in rows.iter().zip(stream.clone_dtoh(&out).unwrap().chunks(K)) {
            assert_eq!(found, best_indices(row, K), "{size:?}");
        }
    }
    Ok(())
}
