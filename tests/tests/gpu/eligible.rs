//! Tests masks, keys that are always selected, and NaN orders. Also has the helpers with which other modules
//! run a generated case.

use super::device::Device;
use super::harness::Tests;
use super::hostile;
use cluster_topk::env::BestAvailable;
use cluster_topk::prelude::*;
use cluster_topk::{Gpu, Mask, NanOrder, PageTable, cudarc};
use cluster_topk_abi::plan::Family;
use cluster_topk_tests::check::check_outside_rows;
use cluster_topk_tests::generators::Case;
use cluster_topk_tests::harness::{Failure, run, run_unchecked, try_run};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::layout::{Layout, UNTOUCHED};
use cluster_topk_tests::masked_outputs::outputs_agree;
use cluster_topk_tests::runner::gpu::{GpuRunner, Planned};
use core::ops::RangeInclusive;
use cudarc::driver::CudaContext;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("small::outputs_under_a_mask", |device| {
        outputs_agree(&Env::new(BestAvailable::with(Ok(device.runner.gpu().clone()))));
    });
    tests.add("small::as_many_buffers_as_there_can_be", |_| as_many_buffers_as_there_can_be());
    tests.add("small::a_long_masked_segment", a_long_masked_segment);
    tests.add("small::the_largest_k", the_largest_k);
    tests.add("small::all_keys_by_index", all_keys_by_index);
    tests.add("small::keys_are_filled_without_indices", keys_are_filled_without_indices);
    tests.add("small::a_pitch_for_keys", |device| {
        a_pitch_for_keys(device, 1);
        a_pitch_for_keys(device, 3);
    });
    // As many as the emulated driver runs in seconds.
    tests.add("small::eligible", |device| {
        all(device, 12, 0..=300);
        all(device, 2, 1000..=1100);
        // Several blocks collect the keys of a segment.
        all(device, 2, 9000..=9100);
    });
}

fn all(device: &'static Device, cases: u64, lengths: RangeInclusive<usize>) {
    for seed in 0..cases {
        one::<f32>(device, seed, lengths.clone());
        one::<half::bf16>(device, seed + 1000, lengths.clone());
        one::<f64>(device, seed + 2000, lengths.clone());
        one::<i8>(device, seed + 3000, lengths.clone());
    }
}

fn one<K: TestKey>(device: &'static Device, seed: u64, lengths: RangeInclusive<usize>) {
    run_case(device.runner.gpu(), &Case::<K>::with_options(seed, lengths, 4));
}

/// Runs and checks a case on aligned buffers. Returns the name of the selection kernel.
///
/// A failing input is not shrunk, because that takes thousands of calls, and a smaller input would get a
/// different kernel.
pub(crate) fn run_case<K: TestKey>(gpu: &Gpu, case: &Case<K>) -> &'static str {
    run_case_on(GpuRunner::on(gpu.clone()).aligned(), case).kernel
}

/// Like [`run_case`], but with the alignment of `runner`. Returns a summary of the plan.
pub(crate) fn run_case_on<K: TestKey>(mut runner: GpuRunner, case: &Case<K>) -> Planned {
    let request = &case.request;
    // Without any key the host would see that there is nothing to launch.
    let one_key = [K::default()];
    let keys = if case.keys.is_empty() { &one_key[..] } else { &case.keys[..] };

    let checked = if hostile::are_changing() {
        runner = runner.with_changing_keys(hostile::change_keys);
        let out = run_unchecked(&runner, request, keys);
        check_outside_rows(request, &Layout::of(request, keys.len()), &out).map_err(Failure::Wrong)
    } else {
        try_run(&runner, request, keys).map(drop)
    };
    if let Err(failure) = checked {
        panic!("{} keys, {:?}: {failure}", K::NAME, runner.last_call());
    }

    let call = runner.last_call().expect("the call was made");
    // Ties are counted among collected keys.
    let counts_ties = request.options.writes_tie_counts && !case.keys.is_empty() && request.k.upper() > 0;
    assert!(call.workspace_bytes > 0 || !counts_ties, "{request:?}");
    call
}

/// Like [`run_case`], but if the case's seed is odd, the buffers may be misaligned.
pub(crate) fn run_anywhere<K: TestKey>(gpu: &Gpu, case: &Case<K>) -> &'static str {
    if case.request.seed.is_multiple_of(2) {
        return run_case(gpu, case);
    }
    let runner = GpuRunner::on(gpu.clone());
    run(&runner, &case.request, &case.keys);
    runner.last_call().expect("the call was made").kernel
}

/// No kernel may take a list of all keys for a sorted one. A mask of one word leaves 32 keys of any row.
fn all_keys_by_index(device: &'static Device) {
    let stream = device.stream();
    let mask = stream.clone_htod(&[u32::MAX]).expect("the GPU has room");
    for (&family, len) in Family::ALL.iter().flat_map(|family| [(family, 2u32), (family, 16_385)]) {
        let gpu = device.runner.gpu().clone().with_variant(family);
        let env = Env::gpu(gpu).require((GpuToGpu, PreferSmallerIndex, SortedByIndex));
        let (keys, length) =
            (stream.clone_htod(&Vec::from_iter(0..len)).unwrap(), stream.clone_htod(&[len]).unwrap());
        let mut out = stream.alloc_zeros::<u32>(len.min(32) as usize).expect("the GPU has room");
        let mut workspace = stream.alloc_zeros::<u8>(4 << 20).expect("the GPU has room");
        let rows = Segments::rows(&keys, 1, DeferredSequence::new(&length).bounds(0..=len));
        let request = max_indices(rows, len.min(32), &mut out).mask(Mask::shared(&mask));
        request.workspace(&mut workspace).run(&env).expect("it is in order");
        assert_eq!(stream.clone_dtoh(&out).unwrap(), Vec::from_iter(0..len.min(32)), "{family:?}");
    }
}

/// The row of indices has no element, and that of keys has two.
fn keys_are_filled_without_indices(device: &'static Device) {
    let [keys, mut best, mut indices] = [(); 3].map(|()| device.stream().clone_htod(&[5u32; 3]).unwrap());
    let request = max_keys_and_indices(Segments::single(&keys), 0, &mut best, &mut indices);
    let request = request.output_pitch(0).keys_pitch(2).fill_with(7, 9).fill_to_pitch();
    let mut workspace = device.stream().alloc_zeros::<u8>(1 << 10).expect("the GPU has room");
    request.workspace(&mut workspace).run(&Env::gpu(device.runner.gpu().clone())).expect("it is in order");
    assert_eq!([best, indices].map(|out| device.stream().clone_dtoh(&out).unwrap()), [[7, 7, 5], [5; 3]]);
}

/// The work depends on the number of items and not on `k`. On the emulated driver, a loop up to this `k`
/// would take hours.
fn the_largest_k(device: &'static Device) {
    let stream = device.stream();
    let env = Env::gpu(device.runner.gpu().clone()).require((GpuToGpu, PreferSmallerIndex, StableSorted));
    let keys = stream.clone_htod(&[3.0, f32::NAN, 4.0, 2.0]).expect("the GPU has room");
    let mut out = stream.clone_htod(&[UNTOUCHED; 5]).expect("the GPU has room");
    let mut workspace = stream.alloc_zeros::<u8>(1 << 20).expect("the GPU has room");
    let request =
        max_indices(Segments::single(&keys), i32::MAX, &mut out).nan_order(NanOrder::Last).without_fill();
    request.workspace(&mut workspace).run(&env).expect("it is in order");
    assert_eq!(stream.clone_dtoh(&out).expect("the GPU failed"), [2, 0, 3, 1, UNTOUCHED]);
}

/// Thirteen buffers that cudarc tracks.
fn as_many_buffers_as_there_can_be() {
    let stream = CudaContext::new(0).expect("there is a device").new_stream().expect("a stream can be made");
    let env = Env::gpu(Gpu::on(stream.clone()).expect("the device is supported"));
    let copied = |numbers: &[u32]| stream.clone_htod(numbers).expect("the GPU has room");
    let keys = copied(&[3, 1, 4, 1, /*  */ 5, 9, 2, 6]);
    let (begins, ends, ks) = (copied(&[0, 4]), copied(&[4, 8]), copied(&[2, 1]));
    let (mask, offsets) = (copied(&[0b0111, 0b1101, 0, 0]), copied(&[1, 0]));
    let pages = copied(&[5, 6, 7, /*  */ 8, 9, 10, /*  */ 0, 0, 0]);
    let [mut best, mut slots] = [(); 2].map(|()| copied(&[0; 6]));
    let [mut kth, mut better, mut ties] = [(); 3].map(|()| copied(&[0; 2]));
    macro_rules! request {
        () => {{
            let k = DeferredSequence::new(&ks).bounds(0..=3);
            max_keys_and_indices(Segments::windows(&keys, &begins, &ends), k, &mut best, &mut slots)
                .mask(Mask::rows(&mask, 1))
                .index_offsets(DeferredSequence::new(&offsets))
                .paged(PageTable::rows(&pages, 3), 2)
                .kth_keys(&mut kth)
                .better_counts(&mut better)
                .tie_counts(&mut ties)
        }};
    }
    let bytes = request!().workspace_bytes(&env).expect("it is in order");
    let mut workspace = stream.alloc_zeros::<u8>(bytes).expect("the GPU has room");
    request!().workspace(&mut workspace).run(&env).expect("it is in order");
    let found =
        [&best, &slots, &kth, &better, &ties].map(|out| stream.clone_dtoh(out).expect("the GPU failed"));
    stream.synchronize().expect("the GPU failed");
    let expected: [&[u32]; 5] = [&[4, 3, 0, 6, 0, 0], &[13, 11, 0, 19, 0, 0], &[3, 6], &[1, 0], &[1, 1]];
    assert_eq!(found, expected);
}

/// So many keys that eligible ones are counted by a launch of its own, and so many items that several blocks
/// look for the k-th.
fn a_long_masked_segment(device: &'static Device) {
    const KEYS: usize = 140_001;
    const K: usize = 5000;
    let scores: Vec<u16> = (0..KEYS as u64).map(|i| ((i * i * 48_271) >> 7) as u16).collect();
    let mask: Vec<u32> =
        (0..KEYS.div_ceil(32) as u32).map(|i| i.wrapping_mul(0x9E37_79B9) | 1 << (i % 32)).collect();
    let stream = device.stream();
    let gpu = Env::gpu(device.runner.gpu().clone()).require((GpuToGpu, PreferLargerIndex, SortedByIndex));
    let cpu = Env::cpu().require((GpuToGpu, PreferLargerIndex, SortedByIndex));
    let (scores_in, mask_in) = (stream.clone_htod(&scores), stream.clone_htod(&mask));
    let (scores_in, mask_in) = (scores_in.expect("the GPU has room"), mask_in.expect("the GPU has room"));
    let (mut indices, mut kth, mut better, mut ties) = (vec![0u32; K], [0u16], [0u32], [0u32]);
    let mut indices_out = stream.clone_htod(&indices).expect("the GPU has room");
    let mut kth_out = stream.clone_htod(&kth).expect("the GPU has room");
    let [mut better_out, mut ties_out] =
        [(); 2].map(|()| stream.clone_htod(&[0u32]).expect("the GPU has room"));
    let mut workspace = stream.alloc_zeros::<u8>(4 << 20).expect("the GPU has room");
    macro_rules! request {
        ($scores:expr, $mask:expr, $out:expr, $kth:expr, $better:expr, $ties:expr) => {
            max_indices(Segments::single($scores), K, $out)
                .mask(Mask::shared($mask))
                .kth_keys($kth)
                .better_counts($better)
                .tie_counts($ties)
        };
    }
    request!(&scores, &mask, &mut indices, &mut kth, &mut better, &mut ties)
        .run(&cpu)
        .expect("it is in order");
    request!(&scores_in, &mask_in, &mut indices_out, &mut kth_out, &mut better_out, &mut ties_out)
        .workspace(&mut workspace)
        .run(&gpu)
        .expect("it is in order");
    assert_eq!(stream.clone_dtoh(&indices_out).expect("the GPU failed"), indices);
    assert_eq!(stream.clone_dtoh(&kth_out).expect("the GPU failed"), kth);
    let counts = [better_out, ties_out].map(|out| stream.clone_dtoh(&out).expect("the GPU failed"));
    assert_eq!(counts, [better, ties]);
}

/// The same bits as the CPU engine writes, between the rows, too.
fn a_pitch_for_keys(device: &'static Device, inner: usize) {
    const SEGMENTS: usize = 6;
    let scores: Vec<i16> = (0..SEGMENTS as i16 * 40).map(|i| i * 37 % 101).collect();
    let values: Vec<u64> = (0..scores.len() as u64).map(|i| i << 40 | i).collect();
    let stream = device.stream();
    let gpu = Env::gpu(device.runner.gpu().clone()).require((GpuToGpu, PreferSmallerIndex, StableSorted));
    let cpu = Env::cpu().require((GpuToGpu, PreferSmallerIndex, StableSorted));
    let (scores_in, values_in) = (stream.clone_htod(&scores), stream.clone_htod(&values));
    let (scores_in, values_in) = (scores_in.expect("the GPU has room"), values_in.expect("the GPU has room"));
    // Rows of 45 are filled behind their 40 keys.
    for (k, pitch, keys_pitch) in [(7, 7, 9), (7, 8, 7), (45, 45, 50)] {
        let mut keys = vec![-1i16; SEGMENTS * keys_pitch];
        let (mut indices, mut selected) = (vec![-1i64; SEGMENTS * pitch], vec![1u64; SEGMENTS * pitch]);
        let mut keys_out = stream.clone_htod(&keys).expect("the GPU has room");
        let mut indices_out = stream.clone_htod(&indices).expect("the GPU has room");
        let mut selected_out = stream.clone_htod(&selected).expect("the GPU has room");
        let mut workspace = stream.alloc_zeros::<u8>(1 << 20).expect("the GPU has room");
        macro_rules! request {
            ($call:ident($scores:expr, $($values:expr,)? => $keys:expr, $out:expr), $fill:expr) => {
                $call(Segments::axis($scores, [SEGMENTS / inner, 40, inner]), $($values,)? k, $keys, $out)
                    .output_pitch(pitch)
                    .keys_pitch(keys_pitch)
                    .fill_with(-7, $fill)
            };
        }
        request!(max_keys_and_indices(&scores, => &mut keys, &mut indices), -9)
            .run(&cpu)
            .expect("it is in order");
        request!(max_keys_and_indices(&scores_in, => &mut keys_out, &mut indices_out), -9)
            .workspace(&mut workspace)
            .run(&gpu)
            .expect("it is in order");
        assert_eq!(stream.clone_dtoh(&keys_out).expect("the GPU failed"), keys);
        assert_eq!(stream.clone_dtoh(&indices_out).expect("the GPU failed"), indices);

        request!(min_pairs(&scores, &values, => &mut keys, &mut selected), 9)
            .run(&cpu)
            .expect("it is in order");
        request!(min_pairs(&scores_in, &values_in, => &mut keys_out, &mut selected_out), 9)
            .workspace(&mut workspace)
            .run(&gpu)
            .expect("it is in order");
        assert_eq!(stream.clone_dtoh(&keys_out).expect("the GPU failed"), keys);
        assert_eq!(stream.clone_dtoh(&selected_out).expect("the GPU failed"), selected);
    }
}
