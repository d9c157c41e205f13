//! Tests the ascending form of the serving kernel, which writes items in index order: its results, and its
//! cost compared with unsorted output.

use super::device::Device;
use super::eligible::run_case;
use super::harness::Tests;
use super::kernels::{calls, forcing, kernels_of, named};
use super::work::indexer::Indexer;
use cluster_topk::Gpu;
use cluster_topk::requirement::OutputOrdering;
use cluster_topk_abi::plan::ServingBlockSize::T256;
use cluster_topk_abi::plan::{Family, ServingMode};
use cluster_topk_tests::generators::{Case, Shape};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Direction, Order, Pair, Requirement};
use half::bf16;
use std::collections::BTreeSet;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("small::ascending_in_every_kernel", |device| every_kernel(device, 1)).long();
    tests.add("ascending::in_every_kernel", |device| every_kernel(device, 48)).rehearsed().lengthy();
    tests.add("small::ascending_ties", ties);
    tests.add("small::ascending_runs", runs);
    macro_rules! add_counting {
        ($test:ident) => {
            let folder = concat!(env!("CARGO_TARGET_TMPDIR"), "/ascending/", stringify!($test));
            let settings = [("EMULATED_PROFILE", folder), ("EMULATED_GPU", "H200")];
            tests.add_on_emulated(concat!("work::ascending_", stringify!($test)), &settings, $test).long();
        };
    }
    add_counting!(instructions);
    add_counting!(instructions_of_other_keys);
}

/// Each way through each kernel of the GPU, with so many seeds.
fn every_kernel(device: &'static Device, seeds: u64) {
    fn launched<K: TestKey>(device: &Device, seeds: u64) -> BTreeSet<&'static str> {
        let mut launched = BTreeSet::new();
        let ascending = calls::<K>(device.runner.gpu()).into_iter().filter(|call| call.is_ascending);
        for (first, call) in (0..).zip(ascending) {
            launched.extend((first..first + seeds).map(|seed| run_case(&call.gpu, &call.case::<K>(seed))));
        }
        launched
    }
    let launched = &launched::<f32>(device, seeds) | &launched::<bf16>(device, seeds);
    let all = kernels_of(device.runner.gpu()).filter(|kernel| kernel.is_ascending).map(|kernel| kernel.entry);
    assert_eq!(Vec::from_iter(all.filter(|entry| !launched.contains(entry))), [""; 0]);
}

/// Selects the largest of one row in ascending order.
fn select(gpu: &Gpu, pair: Pair, keys: Vec<f32>, k: usize) {
    let mut case = Case::<f32>::of_full_rows(1, Shape { segments: 1, row: keys.len(), k });
    case.keys = keys;
    case.request.direction = Direction::Largest;
    case.request.requirement = Requirement::of(pair, Order::SortedByIndex);
    assert!(run_case(gpu, &case).contains("_ascending_"));
}

/// The k-th key has few ties, which are ranked, or is a plateau. Its selected ties lie in several blocks.
fn ties(device: &Device) {
    for (family, row) in [(Family::Serving(T256), 4096), (Family::ServingCluster(T256), 16_000)] {
        let Some(gpu) = forcing(device.runner.gpu(), family) else { continue };
        for gpu in [ServingMode::Default, ServingMode::GeneralPath].map(|mode| gpu.clone().with_variant(mode))
        {
            for pair in [Pair::Smaller, Pair::Larger] {
                // One key in 100 is better than the ties.
                for (period_of_ties, k) in [(80, row / 100 + row / 140), (4, row / 6)] {
                    let key = |index: usize| match index {
                        _ if index % 100 == 1 => 2.0 + index as f32 / 4096.0,
                        _ if index.is_multiple_of(period_of_ties) => 1.0,
                        _ => -(index as f32) / 4096.0,
                    };
                    select(&gpu, pair, (0..row).map(key).collect(), k);
                }
            }
        }
    }
}

/// A row of 140,000 keys has buckets of 256 here. Runs of up to 7 items compare their indices, and longer
/// ones have a bitmap.
fn runs(device: &Device) {
    let gpu = device.runner.gpu().clone().with_variant(Family::Serving(T256));
    for lengths in [&[1, 7, 8, 9, 255, 256, 257][..], &[4096]] {
        let mut keys = Vec::from_iter((0..140_000).map(|index| -1.0 - (index * 7919 % 1000) as f32));
        for (nth, &len) in lengths.iter().enumerate() {
            // The first run ends the row.
            let end = keys.len() - nth * 17_000;
            keys[end - len..end].fill(1.0);
        }
        select(&gpu, Pair::Smaller, keys, lengths.iter().sum());
    }
}

/// From two to six times 2,048 keys, as `gpu-bench --lengths short` has them.
fn short_lengths(rows: usize) -> Vec<usize> {
    Vec::from_iter((0..rows).map(|row| 6 * 2048 - row * 2731 % (4 * 2048)))
}

/// The busiest block on normally distributed scores, in the launches that suit an H200.
fn instructions() {
    let mut too_costly = Vec::new();
    // The most instructions, and the most barriers of the block and of the cluster.
    for (lengths, pitch, k, launch, most, barriers) in [
        (vec![4096], 4096, 512, "serving-t256", 8000.0, [7, 0]),
        (vec![131_072], 131_072, 2048, "serving-cluster-t512-w16", 17_200.0, [9, 3]),
        (short_lengths(32), 131_072, 2048, "serving-cluster-t512-w4", 20_000.0, [8, 3]),
        // The first block of each cluster has its row alone.
        (short_lengths(32), 131_072, 2048, "serving-cluster-t1024-w2", 31_000.0, [7, 0]),
        (vec![32_768; 128], 32_768, 2048, "serving-t1024", 57_500.0, [9, 0]),
        (vec![1 << 20], 1 << 20, 2048, "serving-t1024-divided", 60_200.0, [19, 0]),
    ] {
        let call = Indexer {
            ordering: OutputOrdering::SortedByIndex,
            forced: Some(named(launch)),
            ..Indexer::of(&lengths, pitch, k)
        };
        let work = call.work(|_, score| score);
        let has_few_barriers = work.path[0] <= barriers[0] && work.path[1] <= barriers[1];
        if work.steps.len() != 1 || work.busiest > most || !has_few_barriers {
            too_costly.push(format!("{} x {pitch}: {work:?}", lengths.len()));
        }
    }
    assert!(too_costly.is_empty(), "{too_costly:#?}");
}

/// No keys make the order cost much more. One row stands for a batch whose rows have a block each.
fn instructions_of_other_keys() {
    for (len, pitch, k, launch) in [
        (4096, 4096, 512, "serving-t256"),
        (131_072, 131_072, 2048, "serving-cluster-t512-w16"),
        (12_000, 131_072, 2048, "serving-t1024"),
        (32_768, 32_768, 2048, "serving-t1024"),
        (1 << 20, 1 << 20, 2048, "serving-cluster-t1024-w16"),
    ] {
        let lengths = [len];
        let call = Indexer { forced: Some(named(launch)), ..Indexer::of(&lengths, pitch, k) };
        let in_both_orders = [call, Indexer { ordering: OutputOrdering::SortedByIndex, ..call }];
        let of_f32 = |key: &dyn Fn(usize, f32) -> f32| in_both_orders.map(|call| call.work(key));
        let in_runs = |run: usize| {
            of_f32(&|index, score| if index % (len / (k / run)) < run { score + 20.0 } else { score })
        };
        for (name, [any, ascending]) in [
            ("bf16", in_both_orders.map(|call| call.work(|_, score| bf16::from_f32(score)))),
            ("a plateau", of_f32(&|_, score| if score > 3.0 { score } else { 0.0 })),
            ("one run", in_runs(k)),
            // The most items that compare their indices in the longest row.
            ("runs of 7", in_runs(7)),
        ] {
            assert!(
                ascending.steps
                    == [any.steps[0].replacen("_32", "_ascending_32", 1).replacen("_16", "_ascending_16", 1)]
                    && ascending.busiest <= 1.32 * any.busiest
                    && ascending.path[1] <= any.path[1] + 1,
                "{len} keys, {name}: {ascending:?}, {any:?}"
            );
        }
    }
}
