//! Tests rows that send the serving kernel down each of its code paths.

use super::device::Device;
use super::eligible::{run_anywhere, run_case};
use super::harness::Tests;
use super::kernels::forcing;
use super::long_rows;
use cluster_topk::NanOrder;
use cluster_topk_abi::plan::ServingBlockSize::{T256, T512, T1024};
use cluster_topk_abi::plan::{Family, ServingMode};
use cluster_topk_tests::generators::{Case, Shape};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Direction, Mask, Order, Requirement};
use half::{bf16, f16};

pub(crate) fn add(tests: &mut Tests) {
    tests.add("small::rows_of_the_best_bits", |device| {
        rows_of_the_best_bits::<f16>(device);
        rows_of_the_best_bits::<bf16>(device);
        rows_of_the_best_bits::<f32>(device);
    });
    tests.add("small::many_items_in_any_order", many_items_in_any_order);
    tests.add("small::fast_rows", |device| fast_rows(device, 0..4)).long();
    tests.add("sanitized::fast_rows", |device| fast_rows(device, 4..8)).long();
    tests.add("serving::fast_rows", |device| fast_rows(device, 8..200)).rehearsed().lengthy();
}

/// In each kernel, with keys that are loaded early and late.
fn fast_rows(device: &Device, seeds: core::ops::Range<u64>) {
    for (first, (family, row, k)) in (0..).step_by(1000).zip([
        (Family::Serving(T256), 4096, 512),
        (Family::Serving(T512), 8192, 2048),
        (Family::Serving(T1024), 16_384, 100),
        (Family::ServingCluster(T256), 16_000, 4096),
        (Family::ServingCluster(T512), 24_000, 1),
        (Family::ServingCluster(T1024), 20_000, 2048),
    ]) {
        let Some(gpu) = forcing(device.runner.gpu(), family) else { continue };
        for seed in seeds.clone().map(|seed| first + seed) {
            let mode = if seed % 4 == 3 { ServingMode::LoadAfterLength } else { ServingMode::Default };
            let gpu = gpu.clone().with_variant(mode);
            let shape = Shape { segments: 2, row, k };
            run_case(&gpu, &Case::<f32>::of_indexer(seed, shape));
            if seed % 2 == 0 {
                run_case(&gpu, &Case::<f32>::of_indexer(seed, shape).into_prefill(shape));
            }
            // Odd seeds put the buffer anywhere, so that a full row may leave no room for its head.
            let unaligned = Shape { segments: 3, row: row - seed as usize / 2 % 2, k };
            run_anywhere(&gpu, &Case::<f32>::of_indexer(seed, unaligned).with_any_fast_form());
            match seed % 2 {
                0 => run_case(&gpu, &Case::<bf16>::of_indexer(seed + 500, shape)),
                _ => run_case(&gpu, &Case::<f16>::of_indexer(seed + 500, shape)),
            };
        }
    }
}

/// If any order is allowed, a short row has another end once the threads select a key each.
fn many_items_in_any_order(device: &Device) {
    let gpu = device.runner.gpu().clone().with_variant(Family::Serving(T256));
    // Even seeds give prefills, whose starts lead to the other end.
    for seed in (1..2 * long_rows::KINDS).step_by(2) {
        let shape = Shape { segments: 2, row: 4096, k: [256, 600][seed as usize / 2 % 2] };
        let case = || long_rows::case::<f32>(seed, shape);
        for mut case in [case(), case().with_wide_indices(), case().with_skipped_keys()] {
            case.request.requirement.order = Some(Order::Unsorted);
            assert_eq!(run_case(&gpu, &case), "serving_32_t256");
        }
        let mut narrow = long_rows::case::<bf16>(seed, shape);
        narrow.request.requirement.order = Some(Order::Unsorted);
        assert_eq!(run_case(&gpu, &narrow), "serving_16_t256");
    }
}

/// No key is better than these, so a filter that drops their ties must let none pass.
fn rows_of_the_best_bits<K: TestKey>(device: &Device) {
    let gpu =
        device.runner.gpu().clone().with_max_multiprocessors(2).unwrap().with_variant(Family::Serving(T512));
    for (direction, bits) in [(Direction::Smallest, u64::MAX), (Direction::Largest, (1 << (K::BITS - 1)) - 1)]
    {
        for (row, has_mask) in [(40_000, true), (70_000, false)] {
            let mut case = Case::<K>::of_full_rows(0, Shape { segments: 3, row, k: 2 });
            case.keys.fill(K::from_bits64(bits));
            case.request.options.nans = NanOrder::BySignAndPayload;
            case.request.options.mask = has_mask.then(|| Mask::shared(vec![u32::MAX; row.div_ceil(32)]));
            case.request.requirement = Requirement::DEFAULT;
            case.request.direction = direction;
            assert!(run_case(&gpu, &case).starts_with("serving"));
        }
    }
}
