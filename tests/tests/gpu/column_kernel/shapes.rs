//! Tests the column kernel on every layout of segments, and with every way in which threads share a segment.

use super::cases::{
    ORDERS, Sharing, along_axis, check, check_shared, mask_with_rows, on_one_sm, with_form,
    with_random_options,
};
use crate::harness::Tests;
use cluster_topk::Gpu;
use cluster_topk_tests::generators::{Case, Distribution, deferred_sizes, keys, log_uniform, pick, rng};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Form, Int, Number, Order, Pair, Requirement};
use cluster_topk_tests::runner::gpu::GpuRunner;
use core::ops::Range;
use half::{bf16, f16};

pub(super) fn add(tests: &mut Tests) {
    tests.add("small::column_kernel_with_every_list_length", |device| {
        every_list_length::<i8>(&device.runner);
        every_list_length::<bf16>(&device.runner);
        every_list_length::<i32>(&device.runner);
        every_list_length::<f64>(&device.runner);
    });
    tests.add("small::column_kernel_with_any_number_of_columns", |device| {
        adjacent_columns(&device.runner, [2, 3, 4, 7, 8, 9, 31, 32, 33, 255, 256, 257, 300]);
    });
    tests
        .add("small::column_kernel_with_every_number_of_columns", |device| {
            adjacent_columns(&device.runner, 2..=300);
        })
        .long();
    tests.add("small::column_kernel_with_an_element_stride", |device| element_strides(&device.runner));
    tests.add("small::column_kernel_on_interleaved_rows", |device| interleaved_rows(&device.runner));
    tests.add("small::column_kernel_on_short_rows", |device| short_rows(&device.runner));
    tests.add("small::column_kernel_on_many_short_rows", |device| many_short_rows(&device.runner)).long();
    tests.add("small::column_kernel_on_ragged_rows", |device| ragged_rows(&device.runner));
    tests.add("small::column_kernel_with_ties_across_parts", |device| ties_across_parts(&device.runner));
    tests.add("small::column_kernel_splits_narrow_keys", |device| narrow_keys_in_parts(&device.runner));
    tests.add("small::column_kernel_splits_wide_keys", |device| wide_keys_in_parts(&device.runner));
    tests.add("small::column_kernel_beyond_16_bit_positions", |device| {
        // Two parts would be enough to fill the SM.
        beyond_16_bit_positions(&device.runner, [1, 2 * 65_536 + 9, 2]);
    });
    tests
        .add("small::column_kernel_at_the_last_16_bit_position", |device| {
            // So many columns fill the SM, and only the width of a position can be a reason to split them.
            for len in [65_535, 65_536] {
                beyond_16_bit_positions(&device.runner, [1, len, 17]);
            }
        })
        .long();
    tests.add("sanitized::column_kernel", |device| random_cases(device.runner.gpu(), 0..6));
    tests
        .add("small::column_kernel_on_random_cases", |device| random_cases(device.runner.gpu(), 6..100))
        .long();
    tests.add("columns::large_arrays", |device| large_arrays(device.runner.gpu())).rehearsed();
}

/// Runs all five kernels for the width of `K`, with one thread per column and with several.
pub(crate) fn every_list_length<K: TestKey>(runner: &GpuRunner) {
    for k in [1, 2, 3, 5, 16] {
        // A list of more than four wide keys needs many columns.
        let shapes = [(Sharing::OneThread, [1, 19, 515]), (Sharing::SeveralThreads, [1, 35, 256])];
        for (seed, (sharing, shape)) in (2 * k..).zip(shapes) {
            check_shared(runner, sharing, &with_random_options(along_axis::<K>(seed, shape, k as usize)));
        }
    }
}

/// Checks random shapes and options for each seed, with one key width per seed, and on one SM or on all.
pub(crate) fn random_cases(gpu: &Gpu, seeds: Range<u64>) {
    fn random_case<K: TestKey>(gpu: &Gpu, seed: u64) {
        let (runner, rng) = (GpuRunner::on(gpu.clone()), &mut rng(seed));
        for sharing in Sharing::ALL {
            let case = along_axis::<K>(seed, sharing.shape(), pick(rng, &[1, 2, 3, 4]));
            check_shared(&runner, sharing, &with_random_options(case));
        }
        let (outer, inner) = (1 + log_uniform(rng, 8), 2 + log_uniform(rng, 298));
        let len = 1 + log_uniform(rng, 60_000 / (outer * inner));
        // Shorter columns may be sorted instead, if the list is long.
        let max_k = if len > 512 && K::BITS <= 16 { 16 } else { 4 };
        let case = along_axis::<K>(seed, [outer, len, inner], 1 + log_uniform(rng, max_k - 1));
        check(runner, &with_random_options(case));
    }
    for seed in seeds {
        let for_each_width = [random_case::<f32>, random_case::<f16>, random_case::<i64>, random_case::<u8>];
        for_each_width[seed as usize % 4](gpu, seed);
    }
}

/// With fewer than 32 adjacent columns, a block takes several strips of them. With more, its columns can span
/// two indices of the first axis.
fn adjacent_columns(runner: &GpuRunner, counts: impl IntoIterator<Item = usize>) {
    for inner in counts {
        let (seed, shape) = (inner as u64, [2 + 70 / inner, 37, inner]);
        let gpu = on_one_sm(runner.gpu());
        check(runner.with(gpu.clone()), &with_random_options(along_axis::<f32>(seed, shape, 2)));
        check(runner.with(gpu), &with_random_options(along_axis::<u8>(seed + 1000, shape, 2)));
    }
}

fn element_strides(runner: &GpuRunner) {
    for (seed, sharing) in (0..6).zip(Sharing::ALL.into_iter().cycle()) {
        let ([outer, length, inner], stride) = (sharing.shape(), 2 + seed as usize % 2);
        let elements = (outer * length * inner - 1) * stride + 1;
        let mut case = with_form::<f32>(seed, Form::Axis { outer, length, inner }, elements, 4);
        case.request.stride = stride;
        check_shared(runner, sharing, &with_random_options(case));
    }
}

/// The rows are the first columns of a wider matrix. Their lengths are either full, or in device memory. Those
/// lengths leave some threads and some parts without keys.
fn interleaved_rows(runner: &GpuRunner) {
    for (seed, sharing) in (0..12).zip(Sharing::ALL.into_iter().cycle()) {
        let [outer, len, inner] = sharing.shape();
        let (count, stride) = (outer * inner, outer * inner + 2);
        let lengths = [len, 0, len / 2, 1, len - 1, 3].into_iter().cycle().skip(seed as usize / 3);
        let size = if seed < 3 {
            Number::plain(len)
        } else {
            deferred_sizes(&Vec::from_iter(lengths.take(count)), len)
        };
        let form = Form::Rows { count, size, pitch: Some(1) };
        let mut case = with_form::<f32>(seed, form, (len - 1) * stride + count, 4);
        case.request.stride = stride;
        check_shared(runner, sharing, &with_random_options(case));
    }
}

/// Returns a case with `count` rows of `len` keys and a gap after each. For odd seeds, `len` is only the upper
/// bound of lengths in device memory.
fn rows<K: TestKey>(seed: u64, count: usize, len: usize, k: usize) -> Case<K> {
    let lengths = Vec::from_iter((0..count).map(|row| len - row * 7 % (len + 1)));
    let size = if seed.is_multiple_of(2) { Number::plain(len) } else { deferred_sizes(&lengths, len) };
    with_form(seed, Form::Rows { count, size, pitch: Some(len + 1) }, count * (len + 1), k)
}

/// Gives each segment of a case its own mask row, for `len` keys.
fn masked<K: TestKey>(mut case: Case<K>, len: usize) -> Case<K> {
    case.request.options.mask = Some(mask_with_rows(case.request.seed, case.request.form.count(), len));
    case
}

/// The kernel takes ordinary rows if they have a mask, or 64-bit keys and at least 60 rows per SM.
fn short_rows(runner: &GpuRunner) {
    let one_sm = || runner.with(on_one_sm(runner.gpu()));
    for (seed, (count, len)) in (0..).zip([(600, 5), (300, 32), (1, 64), (40, 64), (70, 23), (70, 23)]) {
        let k = 1 + seed as usize % 4;
        check(one_sm(), &with_random_options(rows::<f64>(seed, count.max(60), len, k)));
        check(one_sm(), &with_random_options(masked(rows::<f32>(seed, count, len, k), len)));
    }
    for seed in 0..2 {
        check(one_sm(), &with_random_options(masked(rows::<bf16>(seed, 5, 1024, 4), 1024)));
    }
    // If the lengths are in device memory, the keys past the end of a mask row are absent.
    for pair in [Pair::Smaller, Pair::Larger] {
        let mut case = masked(rows::<f32>(1, 40, 100, 4), 64);
        case.request.requirement = Requirement::of(pair, Order::StableSorted);
        check(one_sm(), &case);
    }
}

/// Lists of more than four items need many rows per SM.
fn many_short_rows(runner: &GpuRunner) {
    for (seed, k) in [(0, 8), (1, 16)] {
        let gpu = runner.gpu().clone().with_max_multiprocessors(128).unwrap();
        check(runner.with(gpu.clone()), &with_random_options(rows::<u64>(seed, 8192, 20, k)));
        check(runner.with(gpu), &with_random_options(masked(rows::<f16>(seed, 8192, 20, k), 20)));
    }
}

fn ragged_rows(runner: &GpuRunner) {
    const MAX_LEN: usize = 60;
    for (seed, count) in (0u64..).zip([61, 61, 600, 600]) {
        let mut offsets = vec![3];
        (0..count).for_each(|row| offsets.push(offsets[row] + (row * 7 % (MAX_LEN + 1)) as i128));
        let (elements, max_length) = (offsets[count] as usize, Some(MAX_LEN as i64));
        // Each window also covers the first key of the next one.
        let ends =
            offsets[1..].iter().zip(&offsets).map(|(&end, &begin)| (end + 1).min(begin + MAX_LEN as i128));
        let form = if seed.is_multiple_of(2) {
            Form::Ragged { offsets, int: Int::U32, max_length }
        } else {
            Form::Windows {
                ends: ends.collect(),
                begins: offsets[..count].to_vec(),
                int: Int::I64,
                max_length,
            }
        };
        let one_sm = || runner.with(on_one_sm(runner.gpu()));
        check(one_sm(), &with_random_options(with_form::<i64>(seed, form.clone(), elements + 1, 3)));
        check(one_sm(), &with_random_options(masked(with_form::<f32>(seed, form, elements + 1, 3), MAX_LEN)));
    }
}

/// Each column has six copies of its best key, spread over all parts, so that the selected ties come from
/// several parts and the merge has to drop others.
fn ties_across_parts(runner: &GpuRunner) {
    let shape @ [_, len, inner] = Sharing::SeveralBlocks.shape();
    let mut case = along_axis::<f32>(0, shape, 4);
    let key = |element: usize| f32::from((element / inner + element % inner) % (len / 6 + 1) == 5);
    case.keys = (0..len * inner).map(key).collect();
    for pair in [Pair::Smaller, Pair::Larger] {
        for order in ORDERS {
            case.request.requirement = Requirement::of(pair, order);
            check_shared(runner, Sharing::SeveralBlocks, &case);
        }
    }
}

/// Narrow keys get lists of more than four items for any number of columns.
fn narrow_keys_in_parts(runner: &GpuRunner) {
    for (seed, k) in (0..).zip([6, 16]) {
        let shape = Sharing::SeveralBlocks.shape();
        check_shared(runner, Sharing::SeveralBlocks, &with_random_options(along_axis::<u8>(seed, shape, k)));
        check_shared(runner, Sharing::SeveralBlocks, &with_random_options(along_axis::<f16>(seed, shape, k)));
    }
}

/// Wide keys get lists of 8 items from 4 columns per SM, and lists of 16 items from 120,000 keys per SM.
fn wide_keys_in_parts(runner: &GpuRunner) {
    let sharing = Sharing::SeveralBlocks;
    check_shared(runner, sharing, &with_random_options(along_axis::<f32>(0, [1, 40_001, 3], 16)));
    check_shared(runner, sharing, &with_random_options(along_axis::<f64>(1, [1, 5601, 4], 7)));
    check_shared(runner, sharing, &with_random_options(along_axis::<i32>(2, [1, 5601, 5], 8)));
}

/// A narrow key shares a register with a 16-bit position. The best keys are at both ends of each column, so
/// both tie-breaks need the largest positions. All other keys are the worst possible one.
fn beyond_16_bit_positions(runner: &GpuRunner, shape @ [_, len, inner]: [usize; 3]) {
    let mut case = along_axis::<u16>(5, shape, 5);
    case.keys.fill(0);
    case.keys[..inner].fill(1);
    case.keys[(len - 2) * inner..].fill(1);
    for pair in [Pair::Smaller, Pair::Larger] {
        case.request.requirement = Requirement::of(pair, Order::StableSorted);
        let planned = check(runner.with(on_one_sm(runner.gpu())), &case);
        assert_eq!(planned.workspace_bytes > 0, len > 65_535);
    }
}

/// Arrays that fill a real GPU: very long columns, long lists in parts, and millions of short columns.
fn large_arrays(gpu: &Gpu) {
    fn large_array<K: TestKey>(gpu: &Gpu, seed: u64, shape: [usize; 3], k: usize) {
        let mut case = along_axis::<K>(seed, shape, k);
        case.keys = keys(&mut rng(seed), Distribution::Bits, case.keys.len());
        check(GpuRunner::on(gpu.clone()), &case);
    }
    large_array::<bf16>(gpu, 0, [1, 1 << 21, 5], 2);
    // With more SMs, these would be too few keys for such long lists.
    large_array::<f32>(&gpu.clone().with_max_multiprocessors(80).unwrap(), 1, [1, 13_979, 700], 16);
    large_array::<f64>(gpu, 2, [2, 6, 1 << 19], 4);
}
