//! Tests the network kernel, which fully sorts rows of up to 256 keys.

use super::device::Device;
use super::eligible::run_anywhere;
use super::harness::Tests;
use cluster_topk_abi::plan::Family;
use cluster_topk_abi::policy::NetworkPolicy;
use cluster_topk_tests::generators::{Case, Shape, known_rows, rng};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::Filling;
use cluster_topk_tests::request::{Form, Number, Order, Pair, Request, Requirement};
use half::{bf16, f16};
use rand::RngExt;

/// Each power of two, and lengths that leave few or many slots of a row empty.
const LENGTHS: [usize; 18] = [1, 2, 3, 4, 5, 8, 13, 16, 17, 32, 33, 63, 64, 100, 128, 129, 255, 256];

pub(crate) fn add(tests: &mut Tests) {
    for group in ["small", "sanitized"] {
        tests
            .add(format!("{group}::rows_sorted_whole"), |device| {
                every_length::<f32>(device, 0..6);
                every_length::<i32>(device, 6..9);
                every_length::<bf16>(device, 9..12);
                every_length::<f16>(device, 12..13);
                every_length::<i8>(device, 13..15);
            })
            .long_if(group == "sanitized");
    }
    tests.add("small::empty_rows_are_filled_by_the_network", |device| {
        let form = Form::Rows { count: 600, size: Number::plain(0), pitch: Some(1) };
        run(
            device,
            &Case {
                keys: vec![1u16; 600],
                request: Request { form, fill: Filling::Named, ..Request::single(9) },
            },
        );
    });
    tests.add("small::keys_that_differ_in_their_lowest_bits", lowest_bits);
}

fn run<K: TestKey>(device: &Device, case: &Case<K>) {
    let kernel = run_anywhere(&device.runner.gpu().clone().with_variant(Family::Network), case);
    assert!(kernel.starts_with("network"), "{kernel} has served {:?}", case.request);
}

/// A full tile, and one that is not.
fn rows_of_two_tiles(row: usize) -> usize {
    NetworkPolicy::SLOTS_PER_WARP as usize / row.next_power_of_two() + 1
}

fn every_length<K: TestKey>(device: &Device, rounds: std::ops::Range<u64>) {
    for (round, row) in rounds.flat_map(|round| LENGTHS.map(|row| (round, row))) {
        let seed = 1001 * round + row as u64;
        let k = [1, row.div_ceil(2), row, row + 2, (row - 1).max(1)][rng(seed).random_range(0..5)];
        run(device, &known_rows::<K>(seed, Shape { segments: rows_of_two_tiles(row), row, k }));
    }
}

/// Tests keys that differ only in their lowest bits, which the kernel's first sort cannot tell apart. A
/// single such pair at the k-th position must trigger the second sort. So must keys that are close to the
/// worst possible key, which also fills the empty slots.
pub(crate) fn lowest_bits(device: &'static Device) {
    for row in [2, 4, 7, 16, 17, 100, 256] {
        let (segments, k) = (rows_of_two_tiles(row), row / 2);
        let one_pair = |index: usize| match (row - index) as u32 * 1024 {
            key if index == k => key + 1025,
            key => key,
        };
        let all: [&dyn Fn(usize) -> u32; 2] = [&one_pair, &|index| (index * 7 % 3) as u32];
        for (key, pair) in all.into_iter().flat_map(|key| [(key, Pair::Smaller), (key, Pair::Larger)]) {
            let request = Request {
                form: Form::Rows { count: segments, size: Number::plain(row), pitch: None },
                requirement: Requirement::of(pair, Order::StableSorted),
                ..Request::single(k)
            };
            run(device, &Case { keys: (0..segments * row).map(|at| key(at % row)).collect(), request });
        }
    }
}
