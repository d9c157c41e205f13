//! Tests on the emulated driver's models of common GPUs. Each model must accept every planned launch, and
//! give the right result for an indexer's call.

use super::device::Device;
use super::eligible::run_case;
use super::harness::Tests;
use cluster_topk::gpu::{DeviceView, DeviceViewMut};
use cluster_topk::prelude::*;
use cluster_topk::requirement::{Contract, OutputOrdering};
use cluster_topk::{Gpu, Key, PageTable};
use cluster_topk_abi::plan::{Family, ServingBlockSize};
use cluster_topk_tests::generators::{Case, Shape};
use cluster_topk_tests::request::{Pages, Part};
use cluster_topk_tests::runner::gpu::expect_gpu_plan;
use emulated_driver::GPUS;
use half::bf16;
use std::collections::BTreeSet;

pub(crate) fn add(tests: &mut Tests) {
    for (name, _) in GPUS {
        let checks = [("EMULATED_GPU", name), ("EMULATED_RUNS_KERNELS", "0")];
        tests.add_on_emulated(&format!("gpus::{name}_takes_every_launch"), &checks, every_launch).long();
        tests
            .add_on_emulated(&format!("gpus::{name}_answers_the_indexer"), &checks[..1], the_indexers_call)
            .long_if(name != "A100");
    }
}

/// Every kind of call that `abi/plans.txt` has, for whichever architecture.
fn every_launch() {
    let shape = |line: &str| {
        let numbers = line.split([' ', 'x', ':']).skip(1).take(4).map(|number| number.parse().ok());
        <[usize; 4]>::try_from(numbers.collect::<Option<Vec<_>>>()?).ok()
    };
    let shapes: BTreeSet<_> = include_str!("../../../abi/plans.txt").lines().filter_map(shape).collect();
    assert!(shapes.len() > 1000);
    let gpu = Gpu::new(0).unwrap();
    for [bits, segments, row, k] in shapes {
        let launch = match bits {
            8 => launch::<u8>,
            16 => launch::<bf16>,
            32 => launch::<f32>,
            _ => launch::<f64>,
        };
        launch(&gpu, Shape { segments, row, k });
        gpu.stream().synchronize().unwrap();
    }
}

/// Launches a shape with and without lengths on the device, options and an order, and as ragged segments.
fn launch<K: Key>(gpu: &Gpu, shape @ Shape { segments, row, k }: Shape) {
    // SAFETY: no kernel runs, so none is accessed.
    let keys = unsafe { DeviceView::<K>::from_raw(1 << 44, segments * row) };
    // SAFETY: as above.
    let numbers = unsafe { DeviceView::<u32>::from_raw(2 << 44, segments * row.div_ceil(64) + 1) };
    // SAFETY: as above.
    let out = || unsafe { DeviceViewMut::<u32>::from_raw(3 << 44, segments * k) };
    // SAFETY: as above.
    let workspace = || unsafe { DeviceViewMut::<u8>::from_raw(4 << 44, 1 << 42) };
    // SAFETY: as above.
    let offsets = unsafe { DeviceView::<u64>::from_raw(5 << 44, segments + 1) };
    for (contract, is_paged, is_masked) in [
        (Contract::WEAKEST, false, false),
        (Contract::DEFAULT, false, false),
        (Contract::WEAKEST, true, false),
        (Contract::DEFAULT, false, true),
        (Contract { ordering: OutputOrdering::SortedByIndex, ..Contract::DEFAULT }, true, false),
    ] {
        let env = Env::gpu(gpu.clone()).require_contract(contract).unwrap();
        macro_rules! launch {
            ($segments:expr, $is_paged:expr) => {
                let mut request = max_indices($segments, k, out()).always_last(is_masked.into());
                if $is_paged {
                    request = request.paged(PageTable::rows(numbers, row.div_ceil(64)), 64);
                }
                let request = request.workspace(workspace());
                let plan = request.plan(&env).unwrap_or_else(|error| panic!("{shape:?}: {error}"));
                request.run(&env).unwrap_or_else(|error| panic!("{shape:?}: {error}\n{plan}"));
            };
        }
        launch!(Segments::rows(keys, segments, row), is_paged);
        let lengths = DeferredSequence::new(numbers).bounds(0..=row);
        launch!(Segments::rows(keys, segments, lengths).pitch(row), is_paged);
        launch!(Segments::ragged(keys, offsets).max_length((segments * row).min(1 << 30)), false);
    }
}

/// One long row with its length on the device: the answer is right, and the fast path can take the call.
fn the_indexers_call() {
    let (gpu, shape) = (Device::get().unwrap().runner.gpu(), Shape { segments: 1, row: 131_072, k: 2048 });
    macro_rules! check {
        ($key:ty) => {
            let mut case = Case::<$key>::of_full_rows(1, shape);
            case.request.remove(&[Part::IndexOffsets, Part::RawIndices, Part::ItemCounts, Part::FillToPitch]);
            case.request.index_map.pages = Some(Pages::descending(2048, 2048, 64));
            run_case(gpu, &case);

            let stream = gpu.stream();
            let keys = stream.alloc_zeros::<$key>(shape.row).unwrap();
            let [numbers, mut out] = [(); 2].map(|()| stream.alloc_zeros::<u32>(2048).unwrap());
            let mut workspace = stream.alloc_zeros::<u8>(1 << 20).unwrap();
            let rows = Segments::rows(&keys, 1, DeferredSequence::new(&numbers).bounds(0..=shape.row));
            let request =
                max_indices(rows, shape.k, &mut out).paged(PageTable::rows(&numbers, 2048), 64).fill_with(0);
            let env = Env::gpu(gpu.clone().with_variant(Family::Serving(ServingBlockSize::T512)))
                .require_contract(Contract::WEAKEST)
                .unwrap();
            let plan = request.workspace(&mut workspace).plan(&env).unwrap();
            assert!(expect_gpu_plan(&plan).path.is_fast(), "{plan}");
        };
    }
    check!(f32);
    check!(bf16);
}
