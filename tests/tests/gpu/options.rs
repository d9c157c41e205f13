//! Compares random combinations of options with the oracle, in the kernels that apply options themselves, and
//! in the launches that assign rows to blocks by length.

use super::device::Device;
use super::eligible::run_case;
use super::harness::Tests;
use super::kernels::{divided, forcing, kernels_of};
use cluster_topk::Gpu;
use cluster_topk_abi::params::ServingPlan;
use cluster_topk_abi::plan::Family;
use cluster_topk_abi::plan::ServingBlockSize::{T256, T512, T1024};
use cluster_topk_tests::generators::Case;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Form, Int, Number, Part};
use core::ops::RangeInclusive;
use std::collections::BTreeSet;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("small::options_in_every_kernel", |device| every_kernel(device, 5)).long();
    tests.add("options::in_every_kernel", |device| every_kernel(device, 150)).rehearsed().lengthy();
    tests.add("small::rows_by_length", |device| by_length(device, 6)).long();
    tests.add("options::rows_by_length", |device| by_length(device, 200)).rehearsed().lengthy();
}

/// A case that a selecting kernel serves.
fn case<K: TestKey>(seed: u64, lengths: RangeInclusive<usize>, width: usize) -> Case<K> {
    let is_served = |case: &Case<K>| {
        !matches!(case.request.form, Form::Axis { .. }) && (1..=2048).contains(&case.request.k.upper())
    };
    let mut cases = (seed << 16..).map(|seed| Case::<K>::with_options(seed, lengths.clone(), width));
    let mut case = cases.find(is_served).expect("there are more seeds");
    case.request.remove(&[Part::KeysPitch, Part::TieCounts]);
    case.request.index_map.offset.get_or_insert(Number::Immediate(0, Int::U32, None));
    case
}

fn every_kernel(device: &'static Device, cases: u64) {
    let mut launched = of::<f32>(device, cases);
    launched.extend(of::<half::bf16>(device, cases.div_ceil(2)));
    let with_options = kernels_of(device.runner.gpu())
        .filter(|kernel| kernel.is_serving || kernel.has_options && !kernel.entry.ends_with("_by_length"))
        // The tests `ascending::` run these.
        .filter(|kernel| !kernel.is_ascending)
        .map(|kernel| kernel.entry);
    let missing: Vec<_> = with_options.filter(|entry| !launched.contains(entry)).collect();
    assert!(missing.is_empty(), "{missing:?} were not launched");
}

fn of<K: TestKey>(device: &'static Device, cases: u64) -> BTreeSet<&'static str> {
    let mut launched = BTreeSet::new();
    let families = [
        (Family::Warp, 40..=256),
        (Family::Warp, 600..=1024),
        (Family::Serving(T256), 1100..=9000),
        (Family::Serving(T512), 1100..=20_000),
        (Family::Serving(T1024), 1100..=20_000),
        (Family::ServingCluster(T256), 9000..=20_000),
        (Family::ServingCluster(T512), 9000..=20_000),
        (Family::ServingCluster(T1024), 16_500..=20_000),
    ];
    let gpu = device.runner.gpu();
    let usual = families.map(|(family, lengths)| (gpu.clone(), family, lengths));
    let dividing = [T512, T1024]
        .map(Family::Serving)
        .map(|family| (gpu.clone().with_variant(divided(family)), family, 25_000..=28_000));
    for (number, (gpu, family, lengths)) in (0..).zip(usual.into_iter().chain(dividing)) {
        let Some(gpu) = forcing(&gpu, family) else { continue };
        // Only of rows does the planner know how long they are at most.
        let all = (number * 1000..)
            .map(|seed| case::<K>(seed, lengths.clone(), 1))
            .filter(|case| matches!(case.request.form, Form::Rows { .. }));
        let serve = all.take(20 * cases as usize).map(|case| run_case(&gpu, &case));
        launched.extend(
            serve
                .filter(|kernel| kernel.contains(&family.description().name.replace('-', "_")[..4]))
                .filter(|kernel| !kernel.contains("_ascending_"))
                .take(cases as usize),
        );
    }
    launched
}

/// Rows of every length in one call, so that warps, blocks and clusters each take some.
fn by_length(device: &'static Device, cases: u64) {
    for (number, (lengths, width)) in (0..).zip([(1100..=4000, 8), (8200..=16_000, 4), (17_000..=80_000, 3)])
    {
        let all = (number * 10_000..).map(|seed| case(seed, lengths.clone(), width));
        let vary = all.filter(|case| {
            !matches!(case.request.form, Form::Rows { .. }) || case.request.row_starts.is_some()
        });
        for (nth, case) in vary.take(cases as usize).enumerate() {
            run_every_other_plain::<f32>(device.runner.gpu(), nth, case);
        }
    }
    let gpu = device.runner.gpu();
    warps_first::<f32>(gpu, cases as usize / 20 + 4);
    // Fewer multiprocessors need fewer rows, which take long to generate.
    warps_first::<half::bf16>(&gpu.clone().with_max_multiprocessors(4).unwrap(), cases as usize / 20 + 4);
}

/// Odd cases lose their options. Returns the first kernel.
fn run_every_other_plain<K: TestKey>(gpu: &Gpu, nth: usize, mut case: Case<K>) -> &'static str {
    if nth % 2 == 1 {
        case.request.remove(&Part::ALL);
    }
    run_case(gpu, &case)
}

/// One of 32 ragged segments keeps its length. None if their mean is still too long for warps to go first.
fn mostly_short<K: TestKey>(mut case: Case<K>) -> Option<Case<K>> {
    let lengths = case.layout().lengths();
    let Form::Ragged { offsets, .. } = &mut case.request.form else { return None };
    let mut end = 0;
    for (segment, &len) in lengths.iter().enumerate() {
        end += if segment % 32 == 5 { len } else { len / 24 };
        offsets[segment + 1] = end as i128;
    }
    case.keys.truncate(end * case.request.stride);
    (end / lengths.len() <= ServingPlan::MAX_WARP_ROW_LEN as usize / 2).then_some(case)
}

/// So many segments that each gets a warp first.
fn warps_first<K: TestKey>(gpu: &Gpu, cases: usize) {
    let blocks = gpu.clone().with_variant(Family::Serving(T512));
    let many = 8 * gpu.sm_count() as usize;
    let all = (0..).map(|seed| case::<K>(seed, 9000..=12_000, 2 * many));
    let ragged = all.filter(|case| case.request.form.count() >= many).filter_map(mostly_short);
    let run = |(nth, case)| run_every_other_plain(&blocks, nth, case);
    let kernels = BTreeSet::from_iter(ragged.take(cases).enumerate().map(run));
    for name in ["warp", "warp_options"].map(|family| format!("{family}_{}_by_length", K::BITS)) {
        assert!(kernels.contains(name.as_str()), "{name} is not among {kernels:?}");
    }
}
