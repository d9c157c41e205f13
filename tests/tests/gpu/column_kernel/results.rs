//! Tests the column kernel's results for every key type, contract, output and option.

use super::cases::{
    DIRECTIONS, ORDERS, PAIRS, Sharing, along_axis, check, check_shared, k_per_segment, mask_with_rows,
    with_random_options,
};
use crate::eligible::run_case;
use crate::harness::Tests;
use cluster_topk::NanOrder;
use cluster_topk_tests::each_key_type;
use cluster_topk_tests::generators::{Distribution, keys, rng};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Filling, Int, Mask, Number, Request, Requirement, Written};
use cluster_topk_tests::runner::gpu::GpuRunner;
use half::bf16;

pub(super) fn add(tests: &mut Tests) {
    tests.add("small::column_kernel_orders_every_key_type", |device| {
        macro_rules! test {
            ($name:ident, $key:ty) => {
                key_orders::<$key>(&device.runner);
            };
        }
        each_key_type!(test);
    });
    tests
        .add("small::column_kernel_shares_columns_of_every_key_type", |device| {
            macro_rules! test {
                ($name:ident, $key:ty) => {
                    for (seed, sharing) in (0..12).zip(Sharing::ALL.into_iter().cycle()) {
                        let case = along_axis::<$key>(seed, sharing.shape(), 1 + seed as usize % 4);
                        check_shared(&device.runner, sharing, &with_random_options(case));
                    }
                };
            }
            each_key_type!(test);
        })
        .long();
    tests.add("small::column_kernel_keeps_every_contract", |device| contracts::<f32>(&device.runner));
    tests
        .add("small::column_kernel_keeps_every_contract_for_other_widths", |device| {
            contracts::<i8>(&device.runner);
            contracts::<bf16>(&device.runner);
            contracts::<f64>(&device.runner);
        })
        .long();
    tests.add("small::column_kernel_writes_every_output", |device| outputs(&device.runner));
    tests.add("small::column_kernel_pads_its_rows", |device| padding(&device.runner));
    tests.add("small::column_kernel_reads_bitmasks", |device| bitmasks(&device.runner));
    tests.add("small::column_kernel_leaves_other_options_alone", |device| other_options(&device.runner));
}

/// The columns are short, so that most keys are selected and not only the extremes.
fn key_orders<K: TestKey>(runner: &GpuRunner) {
    let nan_orders = if K::FLOAT { &NanOrder::ALL[..] } else { &[NanOrder::default()] };
    let mut case = along_axis::<K>(0, [2, 6, 100], 4);
    case.keys = [Distribution::Special, Distribution::Bits].map(|each| keys(&mut rng(0), each, 600)).concat();
    for &nans in nan_orders {
        for direction in DIRECTIONS {
            for by_magnitude in [false, true] {
                case.request.direction = direction;
                (case.request.options.nans, case.request.options.by_magnitude) = (nans, by_magnitude);
                check(runner.with(runner.gpu().clone()), &case);
            }
        }
    }
}

/// A `k` of 3 leaves one slot of the list unused. The keys have ties within a thread, between threads and
/// between blocks.
fn contracts<K: TestKey>(runner: &GpuRunner) {
    let requirements = PAIRS.into_iter().flat_map(|pair| ORDERS.map(|order| Requirement::of(pair, order)));
    for (seed, requirement) in (0..).zip(requirements.chain([Requirement::DEFAULT])) {
        for sharing in Sharing::ALL {
            let mut case = along_axis::<K>(seed, sharing.shape(), 3);
            case.keys = keys(&mut rng(seed), Distribution::FewDistinct, case.keys.len());
            (case.request.requirement, case.request.direction) = (requirement, DIRECTIONS[seed as usize % 2]);
            check_shared(runner, sharing, &case);
        }
    }
}

fn outputs(runner: &GpuRunner) {
    for (seed, written) in (0..).zip(Written::ALL) {
        for sharing in Sharing::ALL {
            let mut case = along_axis::<f32>(seed, sharing.shape(), 2);
            case.request.written = written;
            case.request.k = k_per_segment(case.request.form.count(), 2);
            check_shared(runner, sharing, &case);
        }
    }
}

/// A row is short either because its column is, or because of a mask. Only a call with padding needs a list
/// of `k` slots or less.
fn padding(runner: &GpuRunner) {
    for (seed, fill) in (0..).zip(Filling::ALL) {
        let k = if fill.fills() { 16 } else { 1000 };
        for written in Written::ALL {
            let mut case = along_axis::<f32>(seed, [2, 3, 5], k);
            (case.request.fill, case.request.written) = (fill, written);
            check(runner.with(runner.gpu().clone()), &case);
        }
        for sharing in Sharing::ALL {
            let mut case = along_axis::<f32>(seed, sharing.shape(), 4);
            let request = &mut case.request;
            request.options.mask = Some(mask_with_rows(1, request.form.count(), sharing.shape()[1]));
            (request.fill, request.output_pitch) = (fill, Some(6));
            check_shared(runner, sharing, &case);
        }
    }
}

fn bitmasks(runner: &GpuRunner) {
    for sharing in Sharing::ALL {
        let [outer, len, inner] = sharing.shape();
        // A negative entry leaves its segment without a mask.
        let row_map = Some((0..outer * inner).map(|segment| (segment % 5) as i32 - 1).collect());
        let masks = [
            Mask::shared(mask_with_rows(0, 1, len).words),
            mask_with_rows(0, outer * inner, len),
            Mask { row_map, ..mask_with_rows(0, 4, len) },
        ];
        for (seed, mask) in (0..).zip(masks.iter().cycle().take(6)) {
            let mut case = along_axis::<f32>(seed, sharing.shape(), 4);
            case.request.options.mask = Some(mask.clone());
            case.request.requirement = Requirement::of(PAIRS[3 + seed as usize % 2], ORDERS[2]);
            check_shared(runner, sharing, &case);
        }
    }
}

/// The column kernel would ignore these options, and has no list for this `k`.
fn other_options(runner: &GpuRunner) {
    let changes: [fn(&mut Request); 11] = [
        |request| request.k = Number::plain(17),
        |request| request.options.always_first = 1,
        |request| request.options.always_last = 1,
        |request| request.options.skips_negative_infinity = true,
        |request| request.options.writes_kth_keys = true,
        |request| (request.options.writes_kth_keys, request.options.writes_tie_counts) = (true, true),
        |request| request.options.writes_raw_indices = true,
        |request| request.options.writes_item_counts = true,
        |request| request.options.keys_pitch = Some(5),
        |request| (request.options.fills_to_pitch, request.output_pitch) = (true, Some(5)),
        |request| request.index_map.offset = Some(Number::Immediate(3, Int::U32, None)),
    ];
    for change in changes {
        let mut case = along_axis::<bf16>(1, [2, 600, 3], 2);
        change(&mut case.request);
        let kernel = run_case(runner.gpu(), &case);
        assert!(!kernel.starts_with("columns"), "{:?}", case.request);
    }
}
