//! Tests servers' calls on rows that are streamed through shared memory. It limits their instruction counts,
//! and checks that lengths that change during a divided launch do not affect later calls.

use super::harness::Tests;
use super::hostile::change;
use super::kernels::{divided, named};
use super::work::counting;
use super::work::indexer::Indexer;
use cluster_topk::cudarc::driver::{CudaContext, CudaSlice, DeviceRepr};
use cluster_topk::prelude::*;
use cluster_topk::{Key, NanOrder};
use cluster_topk_abi::plan::Family;
use cluster_topk_abi::plan::ServingBlockSize::T512;
use cluster_topk_abi::requirement::{Contract, OutputOrdering};
use cluster_topk_tests::check::assert_are_best;
use cluster_topk_tests::generators::{rng, some};
use half::bf16;
use rand::RngExt;

const K: usize = 2048;

pub(crate) fn add(tests: &mut Tests) {
    macro_rules! add {
        ($name:literal, $test:expr) => {
            let folder = concat!(env!("CARGO_TARGET_TMPDIR"), "/streamed/", $name);
            let settings = [("EMULATED_PROFILE", folder), ("EMULATED_GPU", "H200")];
            tests.add_on_emulated(concat!("streamed::", $name), &settings, $test).long();
        };
    }
    add!("instructions_of_f32", || instructions(|score| score, NanOrder::Largest, SHAPES));
    add!("instructions_of_bf16", || instructions(bf16::from_f32, NanOrder::Largest, some_shapes()));
    add!("instructions_by_sign", || instructions(|score| score, NanOrder::BySignAndPayload, some_shapes()));
    let settings = [("EMULATED_MULTIPROCESSORS", "8")];
    tests
        .add_on_emulated("streamed::changing_lengths_spoil_no_other_call", &settings, changing_lengths)
        .long();
}

/// The launch, rows, their pitch, one in how many is long, and the most instructions, barriers and dependent
/// loads.
type Limits = (&'static str, usize, usize, usize, f64, u32, u32);

/// The first three are a launch of blocks, one of clusters, and a divided one.
const SHAPES: &[Limits] = &[
    ("serving-t1024", 128, 32_768, 1, 56_000.0, 7, 8),
    ("serving-cluster-t1024-w2", 64, 131_072, 12, 62_500.0, 9, 8),
    // These 26 long rows, as many as `gpu-bench --lengths mixed` has, get five blocks each. A warp then
    // reads seven turns of f32 keys.
    ("serving-t512-divided", 256, 262_144, 10, 60_500.0, 14, 14),
    // These 21 get six.
    ("serving-t512-divided", 256, 262_144, 12, 60_500.0, 14, 13),
    ("serving-cluster-t1024-w2", 64, 131_072, 1, 63_500.0, 9, 8),
    ("serving-cluster-t512-w16", 1, 1 << 20, 1, 55_000.0, 14, 8),
];

/// Each kind of launch once, or with all seeds every shape.
fn some_shapes() -> &'static [Limits] {
    &SHAPES[..(some(SHAPES.len() as u64) as usize).max(3)]
}

/// The instructions of the busiest block. No long row is a multiple of four keys.
fn instructions<T: Key + DeviceRepr + Into<f32>>(key_of: fn(f32) -> T, nans: NanOrder, shapes: &[Limits]) {
    for &(launch, rows, pitch, period, most, most_barriers, most_loads) in shapes {
        let is_long = |row: usize| row % period == 5 % period;
        let length =
            |row: usize| if is_long(row) { pitch - 1 - row % 3 } else { K / 2 + row * 2731 % (7 * K / 2) };
        let lengths = &Vec::from_iter((0..rows).map(length));
        let work = Indexer { nans, forced: Some(named(launch)), ..Indexer::of(lengths, pitch, K) }
            .work(|_, score| key_of(score));
        assert!(work.steps.len() == 1 && work.busiest <= most, "{rows} x {pitch}: {work:?}");
        let [block_barriers, cluster_barriers, loads] = work.path;
        assert!(block_barriers + cluster_barriers <= most_barriers, "{rows} x {pitch}: {work:?}");
        assert!(loads <= most_loads, "{rows} x {pitch}: {work:?}");
    }
}

/// The blocks of a divided launch then disagree about who reads which row. Its result is arbitrary, but the
/// next call's is not.
fn changing_lengths() {
    changing_lengths_in(Contract::WEAKEST, 60_000, 24);
    // With a bitmap, and with too many keys for one. Blocks that read the same keys make too many winners.
    let ascending = Contract { ordering: OutputOrdering::SortedByIndex, ..Contract::WEAKEST };
    changing_lengths_in(ascending, 60_000, 4);
    changing_lengths_in(ascending, 160_000, 4);
}

fn changing_lengths_in(contract: Contract, pitch: usize, rounds: usize) {
    let (rows, k) = (3, 100);
    let stream = &CudaContext::new(0).unwrap().new_stream().unwrap();
    let gpu = counting(stream).with_variant(divided(Family::Serving(T512)));
    let env = Env::gpu(gpu).require_contract(contract).unwrap();
    let rng = &mut rng(3);
    let scores = Vec::from_iter((0..rows * pitch).map(|_| rng.random::<f32>()));
    let keys = stream.clone_htod(&scores).unwrap();
    let run = |lengths: &CudaSlice<i32>| {
        let mut out = stream.alloc_zeros::<u32>(rows * k).unwrap();
        let segments =
            Segments::rows(&keys, rows, DeferredSequence::new(lengths).bounds(0..=pitch)).pitch(pitch);
        let request = max_indices(segments, k, &mut out);
        let bytes = request.workspace_bytes(&env).unwrap();
        assert!(bytes > 0, "the launch is divided");
        let mut workspace = stream.alloc_zeros::<u8>(bytes).unwrap();
        request.workspace(&mut workspace).run(&env).unwrap();
        stream.clone_dtoh(&out).unwrap()
    };
    let full = [pitch as i32; 3];
    let (steady, changing) = (stream.clone_htod(&full).unwrap(), stream.clone_htod(&full).unwrap());
    let others = [[full[0], 0, 0], [500, full[0], full[0] / 2], [0, 0, full[0]], [0; 3]];
    change(&changing, &others.map(|lengths| bytemuck::cast_slice(&lengths).to_vec()));

    let sum = |indices: &[u32]| indices.iter().copied().map(u64::from).sum::<u64>();
    let mut spoiled = 0;
    for round in 0..rounds {
        let racing = run(&changing);
        // Both sets of tallies are used after a race.
        for _ in 0..1 + round % 2 {
            let out = run(&steady);
            scores.chunks(pitch).zip(out.chunks(k)).for_each(|(row, indices)| assert_are_best(row, indices));
            spoiled += usize::from(sum(&racing) != sum(&out));
        }
    }
    assert!(spoiled > 0, "the lengths have changed");
}
