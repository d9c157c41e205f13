//! The streamed rows of a server's calls: their instructions, and the counters of divided launches.

use super::harness::Tests;
use super::hostile::change;
use super::kernels::divided;
use super::work::{Work, counted, counting, stream};
use cluster_topk::cudarc::driver::{CudaContext, CudaSlice, DeviceRepr};
use cluster_topk::prelude::*;
use cluster_topk::{Key, NanOrder, PageTable};
use cluster_topk_abi::plan::BlockSize::T512;
use cluster_topk_abi::plan::Family;
use cluster_topk_tests::generators::rng;
use half::bf16;
use rand::RngExt;

const K: usize = 2048;
const PAGE: usize = 64;

pub(crate) fn add(tests: &mut Tests) {
    macro_rules! add {
        ($name:literal, $test:expr) => {
            let folder = concat!(env!("CARGO_TARGET_TMPDIR"), "/streamed/", $name);
            let settings = [("EMULATED_PROFILE", folder), ("EMULATED_GPU", "H200")];
            tests.add_on_emulated(concat!("streamed::", $name), &settings, $test);
        };
    }
    add!("instructions_of_f32", || instructions(|score| score, NanOrder::BySignAndPayload));
    add!("instructions_of_bf16", || instructions(bf16::from_f32, NanOrder::BySignAndPayload));
    add!("instructions_in_the_order_of_python", || instructions(|score| score, NanOrder::Largest));
    let settings = [("EMULATED_MULTIPROCESSORS", "8")];
    tests.add_on_emulated("streamed::changing_lengths_spoil_no_other_call", &settings, changing_lengths);
}

/// The instructions of the busiest block, in the planner's launch. No long row is a multiple of four keys.
fn instructions<T: Key + DeviceRepr + Into<f32>>(key_of: fn(f32) -> T, nans: NanOrder) {
    // 21 of 256 rows are long, and get six blocks each. The 26 of `gpu-bench --lengths mixed` get five, whose
    // streams take one more dependent load.
    let mixed = |row: usize, long: usize| if row % 12 == 5 { long } else { K / 2 + row * 2731 % (7 * K / 2) };
    for (rows, pitch, is_mixed, most) in [
        (128, 32_768, false, 50_000.0),
        (64, 131_072, false, 55_000.0),
        (1, 1 << 20, false, 50_000.0),
        (64, 131_072, true, 55_000.0),
        (256, 262_144, true, 55_000.0),
    ] {
        let long = |row: usize| pitch - 1 - row % 3;
        let lengths =
            Vec::from_iter((0..rows).map(|row| if is_mixed { mixed(row, long(row)) } else { long(row) }));
        let work = indexer(&lengths, pitch, key_of, nans);
        assert!(work.steps.len() == 1 && work.busiest <= most, "{rows} x {pitch}: {work:?}");
        let [block_barriers, cluster_barriers, loads] = work.path;
        assert!(block_barriers + cluster_barriers <= 12 && loads <= 8, "{rows} x {pitch}: {work:?}");
    }
}

/// Runs and checks an indexer's call on normally distributed scores, with a page table that changes no index.
fn indexer<T: Key + DeviceRepr + Into<f32>>(
    lengths: &[usize],
    pitch: usize,
    key_of: fn(f32) -> T,
    nans: NanOrder,
) -> Work {
    let (stream, rng) = (&stream(), &mut rng(3));
    let rows = lengths.len();
    let mut normal = || {
        (-2.0 * (1.0 - rng.random::<f32>()).ln()).sqrt() * rng.random_range(0.0..std::f32::consts::TAU).cos()
    };
    let mut scores = vec![key_of(0.0); rows * pitch];
    for (row, &len) in scores.chunks_mut(pitch).zip(lengths) {
        row[..len].fill_with(|| key_of(normal()));
    }
    let pages = pitch / PAGE;
    let keys = stream.clone_htod(&scores).unwrap();
    let sizes = stream.clone_htod(&Vec::from_iter(lengths.iter().map(|&len| len as i32))).unwrap();
    let table = stream.clone_htod(&Vec::from_iter((0..rows * pages).map(|at| (at % pages) as u32))).unwrap();
    let mut out = stream.alloc_zeros::<u32>(rows * K).unwrap();

    let env = Env::gpu(counting(stream)).require((NotGuaranteed, Unspecified, Unsorted));
    let segments = Segments::rows(&keys, rows, DeferredSequence::new(&sizes).bounds(0..=pitch)).pitch(pitch);
    let request = max_indices(segments, K, &mut out).paged(PageTable::rows(&table, pages), PAGE);
    let request = request.fill_with(u32::MAX).nan_order(nans);
    let mut workspace = stream.alloc_zeros::<u8>(request.workspace_bytes(&env).unwrap().max(16)).unwrap();
    let work = counted(stream, &keys, || request.workspace(&mut workspace).run(&env).unwrap());

    let out = stream.clone_dtoh(&out).unwrap();
    for ((row, &len), indices) in scores.chunks(pitch).zip(lengths).zip(out.chunks(K)) {
        assert_are_best(&Vec::from_iter(row[..len].iter().map(|&key| key.into())), &indices[..K.min(len)]);
    }
    work
}

fn assert_are_best(row: &[f32], indices: &[u32]) {
    let mut is_selected = vec![false; row.len()];
    for &index in indices {
        assert!(!std::mem::replace(&mut is_selected[index as usize], true), "{index} is there twice");
    }
    let worst = indices.iter().map(|&index| row[index as usize]).min_by(f32::total_cmp).unwrap();
    assert!(row.iter().zip(is_selected).all(|(&key, is_selected)| is_selected || key <= worst));
}

/// The blocks of a divided launch then disagree about who reads which row. Its result is arbitrary, but the
/// next call's is not.
fn changing_lengths() {
    let (rows, pitch, k) = (3, 60_000, 100);
    let stream = &CudaContext::new(0).unwrap().new_stream().unwrap();
    let gpu = counting(stream).with_variant(divided(Family::Serving(T512)));
    let env = Env::gpu(gpu).require((NotGuaranteed, Unspecified, Unsorted));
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
    let others = [[60_000i32, 0, 0], [500, 60_000, 30_000], [0; 3]];
    change(&changing, &others.map(|lengths| bytemuck::cast_slice(&lengths).to_vec()));

    let mut spoiled = 0;
    for round in 0..24 {
        let racing = run(&changing);
        // Both sets of tallies are used after a race.
        for _ in 0..1 + round % 2 {
            let out = run(&steady);
            scores.chunks(pitch).zip(out.chunks(k)).for_each(|(row, indices)| assert_are_best(row, indices));
            spoiled += usize::from(racing.iter().sum::<u32>() != out.iter().sum());
        }
    }
    assert!(spoiled > 0, "the lengths have changed");
}
