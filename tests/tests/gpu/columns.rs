//! Tests segments that are interleaved in memory, described either as an axis or as strided rows. The subjects
//! are the transposition and the sort of short columns. [`column_kernel`](super::column_kernel) has its own tests.

use super::eligible::run_case;
use super::harness::Tests;
use cluster_topk::Gpu;
use cluster_topk_abi::plan::{Family, ServingBlockSize};
use cluster_topk_tests::generators::{Case, Distribution, keys, log_uniform, rng};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{
    Form, IndexType, Number, Options, Order, Pair, Part, Request, Requirement, Written,
};
use core::ops::Range;
use half::f16;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("small::columns_at_the_edges_of_tiles", |device| at_the_edges(device.runner.gpu()));
    tests.add("small::columns_of_any_size", |device| of_any_size(device.runner.gpu(), 0..8, 40));
    tests
        .add("columns::of_any_size", |device| of_any_size(device.runner.gpu(), 8..300, 700))
        .rehearsed()
        .lengthy();
    tests.add("small::columns_in_one_launch", |device| in_one_launch(device.runner.gpu()));
    tests.add("small::columns_as_interleaved_rows", |device| interleaved_rows(device.runner.gpu()));
}

/// Checks one random case per key width, along the middle axis of `shape`.
pub(crate) fn of_shape(gpu: &Gpu, seed: u64, shape: [usize; 3]) {
    run_case(gpu, &Case::<f32>::along_axis(4 * seed, shape));
    run_case(gpu, &Case::<f16>::along_axis(4 * seed + 1, shape));
    run_case(gpu, &Case::<i8>::along_axis(4 * seed + 2, shape));
    run_case(gpu, &Case::<f64>::along_axis(4 * seed + 3, shape));
}

/// The planner copies short segments only if they are many, or if a family is named.
fn as_planned_and_copied(gpu: &Gpu, seed: u64, shape: [usize; 3]) {
    of_shape(gpu, seed, shape);
    of_shape(&gpu.clone().with_variant(Family::Warp), seed, shape);
}

/// Square tiles, flat ones and tall ones, which end within the array in both directions; and tiles that span
/// several indices of the first axis.
fn at_the_edges(gpu: &Gpu) {
    let shapes = [[1, 131, 67], [1, 19, 131], [1, 515, 9], [2, 1030, 3], [9, 128, 5], [3, 1, 87], [2, 0, 3]];
    (1000..).zip(shapes).for_each(|(seed, shape)| as_planned_and_copied(gpu, seed, shape));
}

/// Tests calls with a few short columns, which a single launch handles. A block gets between 1 and 256
/// columns, and the last block gets fewer than the others.
pub(crate) fn in_one_launch(gpu: &Gpu) {
    fn served<K: TestKey>(gpu: &Gpu, seed: u64, shape: [usize; 3], requirement: Requirement) {
        let mut case = Case::<K>::along_axis(seed, shape);
        let in_other_launches = [
            Part::TieCounts,
            Part::Kth,
            Part::KeysPitch,
            Part::Mask,
            Part::Always,
            Part::SkipNegativeInfinity,
        ];
        if case.request.options != Options::NONE {
            case.request.remove(&in_other_launches);
        } else if requirement.order == Some(Order::SortedByIndex) {
            // The runner does not have this order for all outputs.
            case.request.written = Written::KeysAndIndices(IndexType::I64);
        }
        if case.request.k.upper().min(shape[1]) <= 4 {
            // The column kernel would take a call with so few items, unless it has such an option.
            case.request.written = Written::KeysAndIndices(IndexType::U32);
            case.request.options.writes_item_counts = true;
        }
        case.request.requirement = requirement;
        let kernel = run_case(gpu, &case);
        let has_no_items = shape[1] == 0 || case.request.k.upper() == 0;
        assert!(kernel.ends_with("_write") || has_no_items, "{kernel}: {:?}", case.request);
    }
    let shapes = [
        [1, 3, 2],
        [2, 0, 3],
        [3, 1, 5],
        [7, 2, 39],
        [3, 19, 7],
        [1, 64, 9],
        [2, 65, 3],
        [1, 256, 3],
        [1, 257, 2],
        [1, 512, 2],
    ];
    // The last two take a second sort.
    let requirements = [
        Requirement::DEFAULT,
        Requirement::of(Pair::Larger, Order::StableSorted),
        Requirement::of(Pair::Smaller, Order::SortedByIndex),
    ];
    let mut seed = 0;
    for shape in shapes {
        for requirement in requirements {
            served::<f32>(gpu, seed, shape, requirement);
            served::<f16>(gpu, seed + 1, shape, requirement);
            served::<i8>(gpu, seed + 2, shape, requirement);
            served::<f64>(gpu, seed + 3, shape, requirement);
            seed += 4;
        }
    }
}

fn of_any_size(gpu: &Gpu, seeds: Range<u64>, most: usize) {
    for seed in seeds {
        let rng = &mut rng(seed);
        as_planned_and_copied(
            gpu,
            seed,
            [1 + log_uniform(rng, 2), log_uniform(rng, 8 * most), 2 + log_uniform(rng, most)],
        );
    }
}

/// The rows of a transposed part of a wider matrix. They have just enough keys to be copied, and are too long
/// for the block kernel.
fn interleaved_rows(gpu: &Gpu) {
    let (count, length, stride) = (13, 20_167, 16);
    let form = Form::Rows { count, size: Number::plain(length), pitch: Some(1) };
    let keys = keys::<f16>(&mut rng(0), Distribution::random(&mut rng(1)), (length - 1) * stride + count);
    let gpu = &gpu.clone().with_variant(Family::Serving(ServingBlockSize::T512));
    let kernel = run_case(gpu, &Case { request: Request { form, stride, ..Request::single(40) }, keys });
    assert!(kernel.starts_with("serving"), "{kernel}");
}
