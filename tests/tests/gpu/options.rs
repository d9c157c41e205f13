//! The kernels that serve options themselves, and the launches that share rows by their lengths: random
//! combinations against the oracle.

use super::device::Device;
use super::eligible::run_case;
use super::harness::{Outcome, Tests};
use cluster_topk::cudarc::driver::{DeviceRepr, ValidAsZeroBits};
use cluster_topk_abi::plan::BlockSize::{T256, T512, T1024};
use cluster_topk_abi::plan::Family;
use cluster_topk_device::KERNELS;
use cluster_topk_tests::eligible::{Case, Form};
use cluster_topk_tests::key::TestKey;
use core::ops::RangeInclusive;
use std::collections::BTreeSet;

pub(crate) fn add(tests: &mut Tests) {
    tests.add_skippable("few::options_in_every_kernel", |device| every_kernel(device, 5));
    tests.add_skippable("options::in_every_kernel", |device| every_kernel(device, 150));
    tests.add("few::rows_by_length", |device| by_length(device, 6));
    tests.add("options::rows_by_length", |device| by_length(device, 200));
}

/// A case that a selecting kernel serves.
fn case<K: TestKey>(seed: u64, lengths: RangeInclusive<usize>, width: usize) -> Case<K> {
    let cases = (seed << 16..).map(|seed| Case::<K>::with_width(seed, lengths.clone(), width));
    let mut cases = cases.filter(|case| case.form != Form::Axis && (1..=2048).contains(&case.k));
    let case = cases.next().expect("there are more seeds");
    Case { keys_pitch: case.pitch, tells_ties: false, offset: case.offset.or(Some(0)), ..case }
}

fn every_kernel(device: &'static Device, cases: u64) -> Outcome {
    device.has_clusters()?;
    let mut launched = of::<f32>(device, cases);
    launched.extend(of::<half::bf16>(device, cases.div_ceil(2)));
    let with_options = KERNELS
        .iter()
        .filter(|kernel| kernel.is_serving || kernel.has_options && !kernel.entry.ends_with("_by_length"))
        .map(|kernel| kernel.entry);
    let missing: Vec<_> = with_options.filter(|entry| !launched.contains(entry)).collect();
    assert!(missing.is_empty(), "{missing:?} were not launched");
    Ok(())
}

fn of<K: TestKey + DeviceRepr + ValidAsZeroBits>(
    device: &'static Device,
    cases: u64,
) -> BTreeSet<&'static str> {
    let mut launched = BTreeSet::new();
    for (number, (family, lengths)) in (0..).zip([
        (Family::Warp, 40..=256),
        (Family::Warp, 600..=1024),
        (Family::Serving(T256), 1100..=9000),
        (Family::Serving(T512), 1100..=20_000),
        (Family::Serving(T1024), 1100..=20_000),
        (Family::ServingCluster(T256), 9000..=20_000),
        (Family::ServingCluster(T512), 9000..=20_000),
        (Family::ServingCluster(T1024), 16_500..=20_000),
        (Family::DelegatesWorkspace, 16_500..=20_000),
        (Family::SampledCooperative, 16_500..=20_000),
    ]) {
        let gpu = device.runner.gpu().clone().with_variant(family);
        // Only of rows does the planner know how long they are at most.
        let all = (number * 1000..)
            .map(|seed| case::<K>(seed, lengths.clone(), 1))
            .filter(|case| case.form == Form::Rows);
        let serve = all.take(20 * cases as usize).map(|case| run_case(&gpu, &case));
        launched.extend(
            serve
                .filter(|kernel| kernel.contains(&family.words().name.replace('-', "_")[..4]))
                .take(cases as usize),
        );
    }
    launched
}

/// Rows of every length in one call, so that warps, blocks and clusters each take some.
fn by_length(device: &'static Device, cases: u64) {
    let mut kernels = BTreeSet::new();
    let mut run = |nth: usize, case: Case<f32>| {
        kernels.insert(run_case(
            device.runner.gpu(),
            &if nth.is_multiple_of(2) {
                case
            } else {
                let mut case = case;
                cluster_topk_tests::eligible::Part::ALL.into_iter().for_each(|part| case.remove(part));
                case
            },
        ));
    };
    for (number, (lengths, width)) in (0..).zip([(1100..=4000, 8), (8200..=16_000, 4), (17_000..=80_000, 3)])
    {
        let all = (number * 10_000..).map(|seed| case(seed, lengths.clone(), width));
        let vary = all.filter(|case| case.form != Form::Rows || case.starts.is_some());
        vary.take(cases as usize).enumerate().for_each(|(nth, case)| run(nth, case));
    }
    // So many that each gets a warp first. One of 32 keeps its length.
    let many = 8 * device.multiprocessors();
    let all = (0..).map(|seed| case::<f32>(seed, 9000..=12_000, 2 * many));
    let ragged = all.filter(|case| case.form == Form::Ragged && case.begins.len() >= many);
    for (nth, mut case) in ragged.take(cases as usize / 20 + 4).enumerate() {
        let mut next = 0;
        for (segment, (begin, end)) in case.begins.iter_mut().zip(&mut case.ends).enumerate() {
            let len = (*end - *begin) / if segment % 32 == 5 { 1 } else { 24 };
            (*begin, *end, next) = (next, next + len, next + len);
        }
        case.keys.truncate(next as usize * case.stride);
        run(nth, case);
    }
    for name in ["warp_32_by_length", "warp_options_32_by_length"] {
        assert!(kernels.contains(name), "{name} is not among {kernels:?}");
    }
}
