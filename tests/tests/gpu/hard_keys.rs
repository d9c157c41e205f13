//! Tests keys that are hard for a kernel. The result must be correct, and must take little more work than for
//! random keys, as counted by the emulated driver.

use super::device::Device;
use super::harness::Tests;
use cluster_topk::gpu::{ClusterCaps, Streaming};
use cluster_topk_abi::plan::Family;
use cluster_topk_tests::generators::rng;
use cluster_topk_tests::harness::try_run;
use cluster_topk_tests::request::{Order, Pair, Request, Requirement};
use rand::RngExt;
use std::fs;

const FOLDER: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/hard_keys");

const ANY: Requirement = Requirement::of(Pair::NotGuaranteed, Order::Unsorted);
const LARGER: Requirement = Requirement::of(Pair::Larger, Order::Unsorted);
const SORTED: Requirement = Requirement::of(Pair::Smaller, Order::StableSorted);
const LARGER_SORTED: Requirement = Requirement::of(Pair::Larger, Order::StableSorted);

/// The family that is forced, the multiprocessors that it gets, the number of keys, and `k`.
type Call = (Family, u32, usize, usize, Requirement);

/// A call, its keys, and the most that its last launch may take: instructions of the busiest block, as a
/// multiple of those for random keys; the share of the keys that one block reads; barriers of the cluster.
#[rustfmt::skip]
const CASES: &[(Call, &[&str], [f64; 3])] = &[
    ((Family::Block, 4, 8192, 200, ANY), &["equal", "4 values", "masked"], [1.25, 1.1, 0.0]),
    ((Family::Block, 4, 8192, 200, ANY), &["in one thread"], [1.9, 1.1, 0.0]),
    ((Family::Block, 4, 8192, 200, LARGER), &["800 values"], [1.25, 1.1, 0.0]),
    ((Family::Block, 4, 8192, 100, SORTED), &["equal", "4 values"], [1.45, 1.1, 0.0]),
    ((Family::Block, 4, 8192, 200, LARGER_SORTED), &["equal", "4 values", "masked"], [1.45, 1.1, 0.0]),
    // Ties take the sort another round.
    ((Family::Sort, 4, 8192, 2148, SORTED), &["equal", "4 values", "masked"], [1.55, 1.05, 0.0]),
    ((Family::Block, 4, 2000, 2100, ANY), &[], [1.0, 1.1, 0.0]),
    ((Family::SampledCluster, 4, 131_072, 200, LARGER_SORTED), &["equal", "ascending", "masked"], [1.5, 0.35, 2.0]),
    ((Family::SampledCluster, 4, 131_072, 200, ANY), &["sampled lines"], [2.0, 0.7, 5.0]),
    ((Family::SampledCooperative, 4, 65_536, 50, SORTED), &["equal", "ascending", "descending", "masked"], [1.5, 1.1, 0.0]),
    ((Family::SampledCluster, 4, 65_536, 600, ANY), &["two masks"], [2.6, 0.45, 2.0]),
    // So many blocks take the sample together.
    ((Family::SampledCooperative, 32, 131_072, 3, SORTED), &["equal"], [1.25, 0.4, 0.0]),
    // The ring: a bound from the first chunks saves a pass, and no pass copies the chunks that the last one has left.
    ((Family::ClusterRadix, 4, 32_768, 3, LARGER), &[], [1.0, 1.01, 6.0]),
    ((Family::ClusterRadix, 4, 32_768, 3, LARGER), &["equal", "ascending"], [2.6, 2.3, 12.0]),
    // Large k takes two passes, unless the sample misleads.
    ((Family::ClusterRadix, 4, 65_536, 20_000, ANY), &["equal"], [1.4, 0.9, 4.0]),
    ((Family::ClusterRadix, 4, 65_536, 20_000, ANY), &["low samples", "high samples"], [1.8, 1.65, 8.0]),
    // The sorts: by one block, in which ties take further rounds; by several blocks.
    ((Family::ClusterRadix, 1, 65_536, 3000, SORTED), &["equal"], [1.25, 0.1, 0.0]),
    ((Family::ClusterRadix, 1, 20_000, 3000, SORTED), &["masked"], [1.8, 0.2, 0.0]),
    ((Family::ClusterRadix, 1, 20_000, 5000, SORTED), &["800 values"], [2.2, 0.3, 0.0]),
    // A block's polls at the grid's barrier count, too. Their number follows the emulator's schedule, and so the launches above.
    ((Family::ClusterRadix, 4, 65_536, 5000, SORTED), &["masked"], [2.5, 0.1, 0.0]),
];

pub(crate) fn add(tests: &mut Tests) {
    let settings = [("EMULATED_PROFILE", FOLDER), ("EMULATED_MULTIPROCESSORS", "132")];
    tests
        .add_on_emulated("hard_keys::cost_little_more", &settings, || {
            fs::create_dir_all(FOLDER).unwrap();
            for &(call, names, most) in CASES {
                let random = work(call, "random");
                let hard = names.iter().map(|&name| (name, work(call, name)));
                for (name, [instructions, read, barriers]) in hard.chain([("random", random)]) {
                    let found = [instructions / random[0], read, barriers];
                    assert!(
                        found.iter().zip(most).all(|(&found, most)| found <= most),
                        "{call:?}, {name}: {found:?}"
                    );
                }
            }
        })
        .long();
}

/// Key `index` of `len`, given a random number from 0 to 4.
fn key(name: &str, index: usize, len: usize, random: f32) -> f32 {
    match name {
        "equal" => 1.0,
        "ascending" => index as f32,
        "descending" => -(index as f32),
        "4 values" => random.ceil(),
        "800 values" => (200.0 * random).ceil(),
        "masked" | "two masks" if index % 199 == 7 => random,
        "two masks" if index % 199 == 8 => f32::MIN,
        "masked" | "two masks" => f32::NEG_INFINITY,
        "in one thread" if index % 256 == 7 => random + 9.0,
        "low samples" if index % (len / 64) < 8 => random - 9.0,
        "high samples" if index % (len / 64) < 8 => random + 9.0,
        // Of every 16 lines the one that `stages::bound::sample` takes, so that too few keys are within the
        // bound.
        "sampled lines" if index / 32 % 16 == (index / 512 + 1) * 0x9e37_79b9 / (1 << 28) % 16 => {
            random + 9.0
        }
        _ => random,
    }
}

/// Checks the answer, and returns what the last launch took.
fn work(call @ (family, multiprocessors, len, k, requirement): Call, name: &str) -> [f64; 3] {
    let (runner, rng) = (&Device::get().unwrap().runner, &mut rng(1));
    let mut gpu = runner.gpu().clone().with_max_multiprocessors(multiprocessors).unwrap();
    if family == Family::ClusterRadix {
        let (max_cluster_width, max_resident_chunks, streaming) = (Some(2), Some(2), Streaming::Always);
        let caps = ClusterCaps { max_cluster_width, max_resident_chunks, streaming, ..ClusterCaps::NONE };
        gpu = gpu.with_cluster_caps(caps).unwrap();
    }
    let keys = Vec::from_iter((0..len).map(|index| key(name, index, len, rng.random_range(0.0..4.0))));
    let (request, file) = (Request { requirement, ..Request::single(k) }, format!("{FOLDER}/work.csv"));
    fs::write(&file, "").unwrap();
    if let Err(failure) = try_run(&runner.with(gpu.with_variant(family)), &request, &keys) {
        panic!("{call:?}, {name}: {failure}");
    }
    let launches = super::work::records(file);
    let field = |nth: usize| launches.last().unwrap()[nth].parse::<f64>().unwrap();
    [field(3), field(4) / (4 * len) as f64, field(6)]
}
