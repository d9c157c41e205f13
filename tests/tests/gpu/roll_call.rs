//! Tests the roll call of the grid kernels, on a GPU where another kernel occupies some SMs indefinitely.

use super::device::Device;
use super::eligible::run_case;
use super::harness::Tests;
use super::kernels::plain;
use super::work::{counted, stream};
use cluster_topk::Gpu;
use cluster_topk::prelude::*;
use cluster_topk_abi::plan::{Family, Variant};
use cluster_topk_tests::cover::PAIRS;
use cluster_topk_tests::generators::{Distribution, Shape, deferred_sizes, keys, normal, rng};
use cluster_topk_tests::harness::run;
use cluster_topk_tests::request::{Filling, Form, Order, Pair, Request, Requirement};
use half::bf16;

pub(crate) fn add(tests: &mut Tests) {
    for free in ["1", "2", "3", "9"] {
        let settings = [("EMULATED_MULTIPROCESSORS", "9"), ("EMULATED_FREE_MULTIPROCESSORS", free)];
        let name = |what: &str| format!("roll_call::{what}_on_{free}_of_9_sms");
        tests.add_on_emulated(&name("selections"), &settings, selections).long_if(free != "2");
        tests.add_on_emulated(&name("sorts_and_fills"), &settings, sorts_and_fills).long_if(free != "3");
        tests.add_on_emulated(&name("the_same_ties"), &settings, the_same_ties).long();
    }
    // From 32 members on, a group takes its sample together.
    for free in ["14", "33"] {
        let settings = [("EMULATED_MULTIPROCESSORS", "42"), ("EMULATED_FREE_MULTIPROCESSORS", free)];
        let test = || {
            run_case(&gpu(), &plain::<f32>(1, Shape { segments: 1, row: 400_000, k: 30 }));
        };
        tests.add_on_emulated(&format!("roll_call::a_sample_on_{free}_of_42_sms"), &settings, test).long();
    }
    let settings = [
        ("EMULATED_PROFILE", concat!(env!("CARGO_TARGET_TMPDIR"), "/work/half_of_the_sms")),
        ("EMULATED_FREE_MULTIPROCESSORS", "4"),
    ];
    tests.add_on_emulated("roll_call::half_of_the_sms_read_the_keys_once", &settings, one_read).long();
}

fn gpu() -> Gpu {
    Device::get().unwrap().runner.gpu().clone().with_variant(Family::SampledCooperative)
}

/// The filter and the partition, of one row and of several, under each tie-break and with the k-th key.
fn selections() {
    let shapes =
        [(1, 40_001, 7), (2, 40_001, 2048), (1, 70_000, 35_000), (3, 20_000, 5000), (1, 40_001, 300)];
    for (seed, (segments, row, k)) in (0..).zip(shapes) {
        for variant in Variant::for_family(Family::SampledCooperative) {
            let mut case = plain::<f32>(seed, Shape { segments, row, k });
            let order = if k <= 2048 { Order::StableSorted } else { Order::Unsorted };
            case.request.requirement = Requirement::of(PAIRS[seed as usize % PAIRS.len()], order);
            case.request.options.writes_kth_keys = seed == 4;
            assert!(run_case(&gpu().with_variant(variant), &case).starts_with("sampled_cooperative"));
        }
    }
}

/// Blocks that are too late for the roll call still do their part of the fill.
fn sorts_and_fills() {
    const LEN: usize = 30_000;
    let runner = Device::get().unwrap().runner.with(gpu());
    let form = Form::Rows { count: 2, size: deferred_sizes(&[17_000, 100], LEN), pitch: None };
    for order in [Order::StableSorted, Order::Unsorted] {
        let requirement = Requirement::of(Pair::Smaller, order);
        let request =
            Request { requirement, form: form.clone(), fill: Filling::Named, ..Request::single(LEN - 5) };
        run(&runner, &request, &keys::<bf16>(&mut rng(0), Distribution::Runs, 2 * LEN));
    }
    assert!(runner.launched().iter().any(|(kernel, _)| kernel.starts_with("sort_grid")));
}

/// These contracts leave the choice among ties open, but it must not depend on the blocks that are present.
fn the_same_ties() {
    let keys = keys::<f32>(&mut rng(3), Distribution::FewDistinct, 50_000);
    for (pair, k) in [(Pair::RunToRun, 1000), (Pair::GpuToGpu, 1000), (Pair::RunToRun, 20_000)] {
        let request = Request { requirement: Requirement::of(pair, Order::Unsorted), ..Request::single(k) };
        let [together, alone] = [gpu(), gpu().without_cooperative_launches()].map(|gpu| {
            let mut set = run(&Device::get().unwrap().runner.with(gpu), &request, &keys).selected.remove(0);
            set.sort_unstable();
            set
        });
        assert!(together == alone, "{pair:?}, k = {k}");
    }
}

/// Each block then has twice the candidates, which must still fit its buffer.
fn one_read() {
    const LEN: usize = 1 << 20;
    let stream = stream();
    let filter = Variant::for_family(Family::SampledCooperative).next().unwrap();
    let env = Env::gpu(Gpu::on(stream.clone()).unwrap().with_variant(filter));
    let env = env.require((NotGuaranteed, Unspecified, Unsorted));
    let keys = stream.clone_htod(&normal(0, LEN)).unwrap();
    for k in [100, 50_000] {
        let mut out = stream.alloc_zeros::<u32>(k).unwrap();
        let request = max_indices(&keys, k, &mut out);
        let mut workspace = stream.alloc_zeros::<u8>(request.workspace_bytes(&env).unwrap()).unwrap();
        let work = counted(&stream, &keys, || request.workspace(&mut workspace).run(&env).unwrap());
        assert!(work.stages.contains("filter") && !work.stages.contains("count"), "k = {k}: {work:?}");
        // A quarter of the keys, the sample, and the candidates once more.
        assert!((LEN..LEN * 5 / 4).contains(&work.most_read), "k = {k}: {work:?}");
    }
}
