//! Tests the results for rows that are split among several blocks, if a block has to recover from a NaN or
//! from too many candidates. Most of the keys are tailored to the kernel's sample or to the way it splits a
//! row. `work::serving` checks that they do trigger the recovery.

use super::device::Device;
use super::eligible::run_case;
use super::harness::Tests;
use super::kernels::divided;
use super::long_rows::of_scores;
use cluster_topk::Gpu;
use cluster_topk_abi::hash_u32;
use cluster_topk_abi::plan::ServingBlockSize::T512;
use cluster_topk_abi::plan::{Family, ServingMode};
use cluster_topk_tests::generators::{Case, Shape};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Form, Mask, Order};
use half::{bf16, f16};
use std::ops::Range;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("small::split_rows_in_trouble", |device| in_trouble(device.runner.gpu(), 0..2));
    tests.add("small::many_split_rows_in_trouble", |device| in_trouble(device.runner.gpu(), 2..12)).long();
    tests.add("small::split_rows_with_all_candidates_in_one_block", in_one_block);
}

/// A shape for which blocks of 512 threads sample one run of 32 keys in every 1,024 keys.
pub(crate) const SHAPE: Shape = Shape { segments: 1, row: 65_536, k: 100 };

/// One of `0..count`, by the high bits of a hash.
fn drawn(hash: u32, count: usize) -> usize {
    ((u64::from(hash) * count as u64) >> 32) as usize
}

fn is_sampled(index: usize) -> bool {
    index / 32 % 32 == drawn(hash_u32(!(index as u32 / 1024)), 32)
}

/// The key of an index, from a standard normal number.
type Keys = fn(usize, f32) -> f32;

fn with_nan(index: usize, key: f32) -> f32 {
    if index % 11_000 == 7000 && !is_sampled(index) { f32::NAN } else { key }
}

/// Named key distributions, each of which makes the fast path start a recovery.
pub(crate) const RECOVERY_INPUTS: [(&str, Keys); 7] = [
    ("NaNs", with_nan),
    ("good keys outside the sample", |i, z| if is_sampled(i) { z } else { z + 10.0 }),
    ("rising keys outside the sample", |i, z| if is_sampled(i) { z } else { 10.0 + i as f32 }),
    ("equal keys outside the sample", |i, z| if is_sampled(i) { z } else { 10.0 }),
    ("good keys only in the sample", |i, z| with_nan(i, if is_sampled(i) { z + 10.0 } else { z })),
    ("NaNs behind a ReLU", |i, z| with_nan(i, if z > 3.0 { z } else { 0.0 })),
    ("NaNs under a mask", |i, z| with_nan(i, if z > 3.0 { z } else { f32::NEG_INFINITY })),
];

/// A divided launch with two blocks for each of so many multiprocessors.
fn dividing(gpu: &Gpu, multiprocessors: u32) -> Gpu {
    let family = Family::Serving(T512);
    gpu.clone()
        .with_max_multiprocessors(multiprocessors)
        .unwrap()
        .with_variant(family)
        .with_variant(divided(family))
}

/// A call whose contract, direction and order of NaNs depend on the seed.
fn case<K: TestKey>(seed: u64, shape: Shape, key: impl Fn(usize, f32) -> f32) -> Case<K> {
    let mut case = of_scores::<K>(seed, shape, key);
    let orders = [Order::Unsorted, Order::SortedByIndex, Order::StableSorted];
    case.request.requirement.order = Some(orders[seed as usize % if shape.k <= 1024 { 3 } else { 2 }]);
    case.request.options.by_magnitude = false;
    case
}

fn in_trouble(gpu: &Gpu, rounds: Range<u64>) {
    fn select<K: TestKey>(gpu: &Gpu, seed: u64, key: Keys) {
        let mut case = case::<K>(seed, SHAPE, key);
        case.request.options.skips_negative_infinity = seed % 4 < 2;
        let case = if seed % 5 == 4 { case.into_prefill(SHAPE) } else { case };
        assert!(run_case(gpu, &case).starts_with("serving_divided"));
    }
    for round in rounds {
        let mode = if round % 3 == 1 { ServingMode::GeneralPath } else { ServingMode::Default };
        let gpu = &dividing(gpu, 2).with_variant(mode);
        for (seed, (_, key)) in (round * 101..).zip(RECOVERY_INPUTS) {
            match (seed + round) % 4 {
                1 => select::<bf16>(gpu, seed, key),
                2 => select::<f16>(gpu, seed, key),
                _ => select::<f32>(gpu, seed, key),
            }
        }
    }
}

/// Keys that are good in the pieces of the first of eight blocks on the general path, whose vectors begin
/// with the row.
fn good_in_first_block(index: usize, normal: f32) -> f32 {
    let (round, place) = (index / 512 / 8, index / 512 % 8);
    if place == drawn((round as u32).wrapping_mul(0x9E37_79B1), 8) { normal + 10.0 } else { normal }
}

/// No sample prevents that. Here the general path has a mask, keys outside its vectors, or no vectors at all.
fn in_one_block(device: &Device) {
    let gpu = &dividing(device.runner.gpu(), 4).with_variant(ServingMode::GeneralPath);
    let shape = Shape { row: 65_539, k: 3000, ..SHAPE };
    for seed in 0..2 {
        let is_edge = |index: usize| index < 4 || index + 4 >= shape.row;
        let key = |index, normal| if is_edge(index) { 20.0 } else { good_in_first_block(index, normal) };
        let mut adjacent = case::<f32>(seed, shape, key);
        adjacent.request.options.mask = Some(Mask::shared(vec![0xffef_ffff; shape.row.div_ceil(32)]));
        adjacent.request.options.always_first = seed as usize;
        assert!(run_case(gpu, &adjacent).starts_with("serving"));

        let mut strided = case::<f32>(seed, shape, |i, z| if i / 32 % 8 == 0 { z + 10.0 } else { z });
        strided.keys = strided.keys.iter().flat_map(|&key| [key, f32::NAN]).collect();
        strided.request.stride = 2;
        if let Form::Rows { pitch, .. } = &mut strided.request.form {
            *pitch = Some(2 * shape.row);
        }
        assert!(run_case(gpu, &strided).starts_with("serving"));
    }
}
