//! Sampling, routing from logits and merging on a GPU: against their references, and bit for bit against the
//! CPU engine.

use super::harness::Tests;
use super::hostile::changing;
use cluster_topk::cudarc::driver::sys::{CUgraphInstantiate_flags, CUstreamCaptureMode};
use cluster_topk::cudarc::driver::{CudaGraph, CudaSlice, DeviceRepr};
use cluster_topk::merging::{Accumulator, Lists, merge};
use cluster_topk::prelude::*;
use cluster_topk::routing::GroupedRouter;
use cluster_topk::sampling::{Among, Draw, filter_logits, filter_logits_in_place, sample, sample_all};
use cluster_topk::{BufferName, Direction, Error, Gpu, Job, Key, Logit, Mask, MaskBits, gpu::DeviceMemory};
use cluster_topk_abi::params::DrawRule;
use cluster_topk_tests::{logit_routing, merging, sampling};
use half::{bf16, f16};

pub(crate) fn add(tests: &mut Tests) {
    tests.add("few::jobs", |device| {
        let gpu = device.runner.gpu();
        for seed in 0..12 {
            // Threads with no candidate, with one, and with several.
            let shapes = [(6, 40, 40), (6, 300, 50), (4, 900, 700), (2, 4200, 4096), (3, 5, 0)];
            draw(gpu, seed, shapes[seed as usize % 5]);
            route(gpu, seed);
            // Lists with more places than a block has threads, too.
            let (longest, k) = [(30, 9), (30, 25), (300, 140)][seed as usize % 3];
            merge_parts(gpu, seed, longest, k);
        }
    });
    tests.add("few::routers_of_every_size", |device| routers_of_every_size(device.runner.gpu()));
    tests.add("few::faint_scores", |device| faint_scores(device.runner.gpu()));
    tests.add("few::draws_from_a_long_tail", |device| draws_from_a_long_tail(device.runner.gpu()));
    tests.add("few::draws_without_a_sort", |device| draws_without_a_sort(device.runner.gpu()));
    tests.add("few::draws_at_the_edges", |device| draws_at_the_edges(device.runner.gpu()));
    tests.add("few::draws_from_scattered_rows", |device| draws_from_scattered_rows(device.runner.gpu()));
    tests.add("few::draws_in_a_graph", |device| draws_in_a_graph(device.runner.gpu()));
    tests.add("few::draws_with_wrong_numbers", |device| draws_with_wrong_numbers(device.runner.gpu()));
    tests.add("few::filters", |device| filters(device.runner.gpu()));
    tests.add("few::filters_with_a_row_map", |device| filters_with_a_row_map(device.runner.gpu()));
    tests.add("few::filters_in_a_graph", |device| filters_in_a_graph(device.runner.gpu()));
    tests.add("few::routes_with_flags_and_a_pitch", |device| {
        routes_with_flags_and_a_pitch(device.runner.gpu())
    });
    tests.add("few::chunks_with_empty_places", |device| {
        (0..12).for_each(|seed| with_empty_places(device.runner.gpu(), seed));
    });
    tests.add("few::merges_by_magnitude", |device| merges_by_magnitude(device.runner.gpu()));
    tests.add("few::merges_in_a_graph", |device| merges_in_a_graph(device.runner.gpu()));
    tests.add("few::every_job", |device| every_job(device.runner.gpu()));
    tests.add("few::unsigned_indices", |device| unsigned_indices(device.runner.gpu()));
}

fn env(gpu: &Gpu) -> Env<Gpu> {
    Env::gpu(gpu.clone())
}

fn every_job(gpu: &Gpu) {
    fn serve<'w>(job: impl Job<'w, Env<Gpu>, Memory = DeviceMemory>, env: &Env<Gpu>) -> [u64; 3] {
        let (plan, bytes) = (job.plan(env).unwrap(), job.workspace_bytes(env).unwrap());
        let job = job.workspace(Box::leak(Box::new(upload(env.engine(), &vec![0u8; bytes]))));
        job.prepare(env).unwrap();
        job.run(env).unwrap();
        [plan.num_segments, plan.max_segment_size, plan.max_k]
    }
    cluster_topk_tests::every_job!(&env(gpu), serve, |elements| upload(gpu, elements), |buffer| download(
        gpu, buffer
    ));
}

/// There are no empty buffers on a device, so one element follows.
fn upload<T: DeviceRepr + Default + Copy>(gpu: &Gpu, elements: &[T]) -> CudaSlice<T> {
    gpu.stream().clone_htod(&[elements, &[T::default()]].concat()).unwrap()
}

fn download<T: DeviceRepr + Default + Copy + PartialEq>(gpu: &Gpu, buffer: &CudaSlice<T>) -> Vec<T> {
    let mut elements = gpu.stream().clone_dtoh(buffer).unwrap();
    assert!(elements.pop() == Some(T::default()), "the element behind an output was written");
    elements
}

/// No call may rely on what it holds.
fn workspace(gpu: &Gpu, bytes: Result<usize, Error>) -> CudaSlice<u8> {
    gpu.stream().clone_htod(&vec![0x7b; bytes.unwrap().max(1)]).unwrap()
}

pub(crate) fn captured(gpu: &Gpu, capture: impl FnOnce()) -> CudaGraph {
    gpu.stream().begin_capture(CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_THREAD_LOCAL).unwrap();
    capture();
    gpu.stream().end_capture(CUgraphInstantiate_flags(0)).unwrap().expect("it holds a call")
}

pub(crate) fn draw(gpu: &Gpu, seed: u64, (rows, length, k): (usize, usize, usize)) {
    let case = sampling::Case::random(seed, rows, length, k);
    match seed % 6 {
        0 => check_draw(gpu, &case.spread(), |logit| logit),
        3 => check_draw(gpu, &case, |logit| logit),
        1 | 4 => check_draw(gpu, &case, f16::from_f32),
        _ => check_draw(gpu, &case, bf16::from_f32),
    }
}

/// More candidates than one block sorts are drawn from without their survivors.
fn check_draw<K: Logit + DeviceRepr + Default>(gpu: &Gpu, case: &sampling::Case, convert: fn(f32) -> K) {
    let sorted = case.on_cpu(convert);
    case.check(&sorted);
    let (case, expected) =
        if case.max_k > 4096 { case.without_survivors(sorted) } else { (case.clone(), sorted) };
    let found = drawn(gpu, &case, convert);
    assert_eq!((&found.0, &found.3), (&expected.0, &expected.3));
    assert!(found == expected, "other survivors");
}

fn draws_without_a_sort(gpu: &Gpu) {
    for seed in 0..12 {
        draw(gpu, seed, [(4, 4097, 4097), (3, 9000, 5000)][seed as usize / 6]);
    }
    // A thread has more tiles than bits for them, and the mass lies in the last ones.
    let mut long = all_filters(1, 270_000).spread();
    long.logits[..262_000].iter_mut().for_each(|logit| *logit -= 30.0);
    check_draw(gpu, &long, |logit| logit);
    let sorted = all_filters(1, 4200);
    assert!(drawn(gpu, &sorted, |logit| logit) == sorted.on_cpu(|logit| logit), "other survivors");
}

fn draws_from_a_long_tail(gpu: &Gpu) {
    for (tail, logit) in [(4000, -20.9), (151_936, -20.9), (20_000, -23.0)] {
        let (case, token) = sampling::Case::with_tail(tail, logit, 0, DrawRule::random);
        assert_eq!(case.on_cpu(|logit| logit).0, [token]);
        check_draw(gpu, &case, |logit| logit);
    }
}

/// Rows of finite logits, from which top-k and top-p each remove some.
fn all_filters(rows: usize, length: usize) -> sampling::Case {
    sampling::Case {
        allowed: None,
        ks: vec![4100; rows],
        temperatures: vec![1.0; rows],
        min_ps: vec![0.0; rows],
        top_ps: vec![0.8; rows],
        among: Among::Survivors,
        logits: (0..rows * (length + 1)).map(|at| (at * 7 % 31) as f32 / 8.0).collect(),
        ..sampling::Case::random(0, rows, length, length)
    }
}

/// Equal logits whose share is top-p, and logits whose difference overflows.
fn draws_at_the_edges(gpu: &Gpu) {
    for length in [5, 5000] {
        let mut case = all_filters(2, length);
        (case.ks, case.temperatures[1], case.top_ps[1]) = (vec![-1; 2], 1e38, 1.0);
        case.logits.fill(-2e38);
        case.logits[length + 1] = 2e38;
        check_draw(gpu, &case, |logit| logit);
        let kept = (-case.on_cpu(|logit| logit).3[0]).exp().round();
        assert_eq!(kept as usize, length / 5 * 4);
    }
}

/// The kernels that read whole rows follow starts, a stride and a row map as the selection does.
fn draws_from_scattered_rows(gpu: &Gpu) {
    let (length, pitch, starts, map) = (4200, 8500, [3, 0, 40], [1, -1, 0]);
    let mut case = all_filters(3, length).spread();
    let words = Vec::from_iter((0..2 * 132u32).map(|word| word.wrapping_mul(0x9E37_79B9)));
    let mut scattered = vec![99.0; 3 * pitch];
    let mut allowed = Vec::new();
    for (row, token) in (0..3).flat_map(|row| (0..length).map(move |token| (row, token))) {
        scattered[row * pitch + 2 * (starts[row] as usize + token)] = case.logits[row * (length + 1) + token];
        allowed.push(map[row] < 0 || words[map[row] as usize * 132 + token / 32] >> (token % 32) & 1 == 1);
    }
    (case.allowed, case.ks, case.among) = (Some(allowed), vec![-1; 3], Among::Vocabulary);
    let expected = case.on_cpu(|logit| logit);
    case.check(&expected);
    macro_rules! sampling {
        ($logits:expr, $starts:expr, $words:expr, $map:expr, $seeds:expr, $positions:expr, $out:expr) => {{
            let rows = Segments::rows($logits, 3, length).pitch(pitch).starts($starts).element_stride(2);
            let draw =
                Draw { seed: DeferredSequence::new($seeds), position: DeferredSequence::new($positions) };
            let sampling = sample_all(rows, draw, &mut $out.0).mask(Mask::rows($words, 132).row_map($map));
            sampling.top_p(0.8).log_probabilities(Among::Vocabulary, &mut $out.1)
        }};
    }
    let mut out = (vec![-7; 3], vec![7.0; 3]);
    sampling!(&scattered, &starts, &words, &map, &case.seeds, &case.positions, out).run(&Env::cpu()).unwrap();
    assert_eq!(out, (expected.0, expected.3));

    let (logits, words) = (upload(gpu, &scattered), gpu.stream().clone_htod(&words).unwrap());
    let [starts, map] = [starts, map].map(|each| upload(gpu, &each));
    let [seeds, positions] = [&case.seeds, &case.positions].map(|each| upload(gpu, each));
    let (env, mut found) = (env(gpu), (upload(gpu, &[-7; 3]), upload(gpu, &[7.0; 3])));
    let sampling = sampling!(&logits, &starts, &words, &map, &seeds, &positions, found);
    let mut workspace = workspace(gpu, sampling.workspace_bytes(&env));
    sampling.prepare(&env).unwrap();
    // SAFETY: everything lives until the graph has been launched and waited for, and only this stream uses
    // it.
    let graph = captured(gpu, || unsafe { sampling.workspace(&mut workspace).capture(&env) }.unwrap());
    graph.launch().unwrap();
    assert_eq!((download(gpu, &found.0), download(gpu, &found.1)), out);
}

fn drawn<K: Logit + DeviceRepr + Default>(
    gpu: &Gpu,
    case: &sampling::Case,
    convert: fn(f32) -> K,
) -> sampling::Drawn {
    let logits = changing(upload(gpu, &Vec::from_iter(case.logits.iter().copied().map(convert))));
    let [temperatures, min_ps, top_ps] =
        [&case.temperatures, &case.min_ps, &case.top_ps].map(|each| upload(gpu, each));
    let (ks, seeds, positions) =
        (upload(gpu, &case.ks), upload(gpu, &case.seeds), upload(gpu, &case.positions));
    let mask = case.mask().map(|mask| (upload(gpu, mask.words()), mask));
    let unwritten = case.unwritten();
    let mut out = (upload(gpu, &unwritten.0), upload(gpu, &unwritten.1), upload(gpu, &unwritten.2));
    let mut log_probabilities = upload(gpu, &unwritten.3);
    let rows = Segments::rows(&logits, case.rows, case.length).pitch(case.length + 1);
    let draw = Draw { seed: DeferredSequence::new(&seeds), position: DeferredSequence::new(&positions) };
    let mut sampling = sample(rows, DeferredSequence::new(&ks).bounds(0..=case.max_k), draw, &mut out.0)
        .temperature(DeferredSequence::new(&temperatures))
        .min_p(DeferredSequence::new(&min_ps))
        .top_p(DeferredSequence::new(&top_ps))
        .log_probabilities(case.among, &mut log_probabilities);
    if case.wants_survivors {
        sampling = sampling.survivors(&mut out.1, &mut out.2);
    }
    if let Some((words, mask)) = &mask {
        sampling = sampling.mask(mask.mask_in(words));
    }
    let mut workspace = workspace(gpu, sampling.workspace_bytes(&env(gpu)));
    sampling.workspace(&mut workspace).run(&env(gpu)).unwrap();
    (download(gpu, &out.0), download(gpu, &out.1), download(gpu, &out.2), download(gpu, &log_probabilities))
}

fn draws_with_wrong_numbers(gpu: &Gpu) {
    let valid = sampling::Case {
        allowed: None,
        ks: vec![20; 6],
        temperatures: vec![0.0, 0.0, 1.0, 1.0, 1.0, f32::MAX],
        min_ps: vec![0.0; 6],
        top_ps: vec![1.0, 1.0, 1.0, 0.0, 0.0, 1.0],
        logits: (0..6 * 31).map(|at| (at * 7 % 31 / 2) as f32 / 4.0).collect(),
        ..sampling::Case::random(0, 6, 30, 20)
    };
    let wrong = sampling::Case {
        ks: vec![20, 20, -1, 21, 20, 20],
        temperatures: vec![-1.0, f32::NAN, 1.0, 1.0, 1.0, f32::INFINITY],
        min_ps: vec![0.0, 0.0, f32::NAN, 7.0, -1.0, 0.0],
        top_ps: vec![1.0, 1.0, f32::NAN, 2.0, -1.0, 1.0],
        ..valid.clone()
    };
    assert_eq!(drawn(gpu, &wrong, |logit| logit), valid.on_cpu(|logit| logit));
    let [valid, wrong] = [valid, wrong].map(with_gaps);
    assert_eq!(
        filtered(gpu, &wrong, |logit| logit, false, false),
        valid.filtered_on_cpu(|logit| logit, false)
    );
}

fn draws_in_a_graph(gpu: &Gpu) {
    let (env, host) = (env(gpu), Vec::from_iter((0..60).map(|at| (at % 7) as f32 / 4.0)));
    let (logits, mut position, mut tokens) = (upload(gpu, &host), upload(gpu, &[0u64]), upload(gpu, &[9; 2]));
    macro_rules! sampling {
        ($logits:expr, $position:expr, $tokens:expr) => {
            sample(Segments::rows($logits, 2, 30), 20, Draw { seed: 3, position: $position }, $tokens)
                .temperature(0.7)
                .top_p(0.9)
                .min_p(0.1)
        };
        () => {
            sampling!(&logits, Deferred::new(&position), &mut tokens)
        };
    }
    let required = sampling!().workspace_bytes(&env).unwrap();
    let mut workspace = workspace(gpu, Ok(required));
    assert_eq!(sampling!().run(&env), Err(Error::WorkspaceMissing { required: required as u64 }));
    let refused = sampling!().workspace(&mut workspace.slice_mut(16..)).run(&env);
    assert!(matches!(refused, Err(Error::BufferTooShort { buffer: BufferName::Workspace, .. })));
    // SAFETY: nothing is captured, so nothing is launched.
    assert_eq!(unsafe { sampling!().capture(&env) }, Err(Error::NotCapturing));
    assert_eq!(download(gpu, &tokens), [9; 2]);

    sampling!().prepare(&env).unwrap();
    let graph = captured(gpu, || {
        assert_eq!(sampling!().workspace(&mut workspace).run(&env), Err(Error::Capturing));
        // SAFETY: everything lives until the graph has been launched and waited for, and only this stream
        // uses it.
        unsafe { sampling!().workspace(&mut workspace).capture(&env) }.unwrap();
    });
    for step in 0..4 {
        gpu.stream().memcpy_htod(&[step], &mut position).unwrap();
        graph.launch().unwrap();
        let mut expected = [0; 2];
        sampling!(&host, step, &mut expected).run(&Env::cpu()).unwrap();
        assert_eq!(download(gpu, &tokens), expected);
    }
}

pub(crate) fn filter(gpu: &Gpu, seed: u64, (rows, length, k): (usize, usize, usize)) {
    let (case, keeps_ties) = (sampling::Case::random(seed, rows, length, k), seed.is_multiple_of(2));
    match seed % 3 {
        0 => check_filter(gpu, &case.spread(), |logit| logit, keeps_ties),
        1 => check_filter(gpu, &case, f16::from_f32, keeps_ties),
        _ => check_filter(gpu, &case, bf16::from_f32, keeps_ties),
    }
}

fn filters(gpu: &Gpu) {
    // A `k` that the threads' best logits bound, and others; one tile, and several.
    let shapes = [(4, 40, 40), (4, 1500, 50), (3, 9000, 1023), (3, 5000, 5000), (2, 5, 0)];
    (0..20).for_each(|seed| filter(gpu, seed, shapes[seed as usize % 5]));
    // Top-p ends among the ties of the k-th; top-k among logits that are too low to have a weight; exactly
    // `k` logits are within the bound.
    let mut case = sampling::Case { ks: vec![300, 300, 300, 4], ..all_filters(4, 4200) };
    (case.top_ps, case.temperatures[2]) = (vec![0.95, 1.0, 1.0, 1.0], 1e-3);
    case.logits[3 * 4201..][..4].fill(9.0);
    for keeps_ties in [false, true] {
        check_filter(gpu, &case, |logit| logit, keeps_ties);
    }
}

/// The same case, whose gaps hold what those of a filter's output do.
fn with_gaps(mut case: sampling::Case) -> sampling::Case {
    case.logits.iter_mut().skip(case.length).step_by(case.length + 1).for_each(|gap| *gap = 99.0);
    case
}

fn check_filter<K: Logit + DeviceRepr + Default + PartialEq>(
    gpu: &Gpu,
    case: &sampling::Case,
    convert: fn(f32) -> K,
    keeps_ties: bool,
) {
    for case in with_gaps(case.clone()).without_and_with_mask() {
        let expected = case.filtered_on_cpu(convert, keeps_ties);
        case.check_filtered(&expected, keeps_ties);
        for is_in_place in [false, true] {
            assert!(filtered(gpu, &case, convert, keeps_ties, is_in_place) == expected, "other survivors");
        }
    }
}

fn filtered<K: Logit + DeviceRepr + Default + PartialEq>(
    gpu: &Gpu,
    case: &sampling::Case,
    convert: fn(f32) -> K,
    keeps_ties: bool,
    is_in_place: bool,
) -> Vec<u32> {
    let (host, pitch) = (Vec::from_iter(case.logits.iter().copied().map(convert)), case.length + 1);
    let (mut logits, mut copy) = (upload(gpu, &host), upload(gpu, &vec![convert(99.0); host.len()]));
    let [temperatures, min_ps, top_ps] =
        [&case.temperatures, &case.min_ps, &case.top_ps].map(|each| upload(gpu, each));
    let ks = upload(gpu, &case.ks);
    let ks = DeferredSequence::new(&ks).bounds(0..=case.max_k);
    let mask = case.mask().map(|mask| (upload(gpu, mask.words()), mask));
    let filtering = if is_in_place {
        filter_logits_in_place(&mut logits, [case.rows, case.length], ks)
    } else {
        logits = changing(logits);
        filter_logits(Segments::rows(&logits, case.rows, case.length).pitch(pitch), ks, &mut copy)
    };
    let filtering = if keeps_ties { filtering.keep_ties() } else { filtering }
        .temperature(DeferredSequence::new(&temperatures))
        .min_p(DeferredSequence::new(&min_ps))
        .top_p(DeferredSequence::new(&top_ps));
    let filtering =
        if let Some((words, mask)) = &mask { filtering.mask(mask.mask_in(words)) } else { filtering };
    filtering.output_pitch(pitch).run(&env(gpu)).unwrap();
    sampling::bits_of(&download(gpu, if is_in_place { &logits } else { &copy }))
}

/// A row beyond the mask counts as its last. If it has none, no token is left.
fn filters_with_a_row_map(gpu: &Gpu) {
    let gone = f32::NEG_INFINITY;
    let logits = upload(gpu, &[1.0f32, 2.0]);
    let words = upload(gpu, &[0b10u32, 0b01]);
    let map = upload(gpu, &[-1, 0, 9]);
    let mut out = upload(gpu, &[7.0; 6]);
    for (count, expected) in [(2, [1.0, 2.0, gone, 2.0, 1.0, gone]), (0, [1.0, 2.0, gone, gone, gone, gone])]
    {
        let words = words.slice(..count);
        let rows = Segments::rows(&logits, 3, 2).pitch(0);
        filter_logits(rows, 2, &mut out).mask(Mask::rows(&words, 1).row_map(&map)).run(&env(gpu)).unwrap();
        assert_eq!(download(gpu, &out), expected);
    }
    let rows = Segments::rows(&logits, 3, 2).pitch(0);
    let refused = filter_logits(rows, 2, &mut out).mask(Mask::rows(&words, 2)).run(&env(gpu));
    assert!(matches!(refused, Err(Error::BufferTooShort { buffer: BufferName::Mask, .. })));
}

/// With starts and a stride, too.
fn filters_in_a_graph(gpu: &Gpu) {
    let (env, gone) = (env(gpu), f32::NEG_INFINITY);
    let logits = upload(gpu, &[9.0f32, 9.0, 1.0, 9.0, 2.0, 9.0, /*  */ 3.0, 9.0, 3.0, 9.0, 9.0]);
    let (starts, mut k, mut out) = (upload(gpu, &[1, 0]), upload(gpu, &[0]), upload(gpu, &[7.0; 4]));
    let rows = Segments::rows(&logits, 2, 2).pitch(6).starts(&starts).element_stride(2);
    let filtering = filter_logits(rows, Deferred::new(&k).bounds(0..=2), &mut out);
    filtering.prepare(&env).unwrap();
    // SAFETY: everything lives until the graph has been launched and waited for, and only this stream uses
    // it.
    let graph = captured(gpu, || unsafe { filtering.capture(&env) }.unwrap());
    for (now, expected) in [(1, [gone, 2.0, 3.0, gone]), (0, [gone; 4]), (-1, [1.0, 2.0, 3.0, 3.0])] {
        gpu.stream().memcpy_htod(&[now], &mut k).unwrap();
        graph.launch().unwrap();
        assert_eq!(download(gpu, &out), expected);
    }
}

fn routes_with_flags_and_a_pitch(gpu: &Gpu) {
    // More tokens than a part of the CPU engine has. The best experts of a token are its number and the next,
    // modulo 8.
    let (tokens, router) = (70, GroupedRouter { experts: 8, groups: 1, best_groups: 1, k: 2 });
    let scores = Vec::from_iter((0..tokens * 8).map(|at| (8 - (at + 800 - at / 8) % 8) as f32));
    let flags = Vec::from_iter((0..tokens).map(|token| [0u8, 1, 0, 0, 128][token % 5]));
    let of_token = |token: usize| match flags[token] == 0 && token < 68 {
        true => [(token as u32 % 8, 8.0), ((token as u32 + 1) % 8, 7.0), (77, 77.0)],
        false => [(u32::MAX, 0.0), (u32::MAX, 0.0), (77, 77.0)],
    };
    let expected: (Vec<u32>, Vec<f32>) = (0..tokens).flat_map(of_token).take(3 * tokens - 1).unzip();
    macro_rules! routing {
        ($scores:expr, $flags:expr, $count:expr, $out:expr) => {
            router.route($scores, tokens, &mut $out.0, &mut $out.1).padding($flags).unpadded_tokens($count)
        };
    }
    let mut out = (vec![77; 3 * tokens - 1], vec![77.0; 3 * tokens - 1]);
    let (on_gpu, count) = ((upload(gpu, &scores), upload(gpu, &flags)), upload(gpu, &[68]));
    let mut found = (upload(gpu, &out.0), upload(gpu, &out.1));
    let refused = routing!(&scores, &flags[1..], &[68], out).run(&Env::cpu());
    assert!(matches!(refused, Err(Error::BufferTooShort { buffer: BufferName::Padding, .. })));
    let refused = routing!(&scores, &flags, &[68], out).output_pitch(1).run(&Env::cpu());
    assert!(matches!(refused, Err(Error::PitchTooSmall { required: 2, given: 1, .. })));
    let refused = routing!(&on_gpu.0, &on_gpu.1, &count, found).output_pitch(4).run(&env(gpu));
    assert!(matches!(refused, Err(Error::BufferTooShort { buffer: BufferName::Experts, .. })));
    routing!(&scores, &flags, &[68], out).output_pitch(3).run(&Env::cpu()).unwrap();
    routing!(&on_gpu.0, &on_gpu.1, &count, found).output_pitch(3).run(&env(gpu)).unwrap();
    assert_eq!(out, expected);
    assert_eq!((download(gpu, &found.0), download(gpu, &found.1)), expected);
}

pub(crate) fn route(gpu: &Gpu, seed: u64) {
    check_route(gpu, &logit_routing::Case::random(3 * seed), |logit| logit);
    check_route(gpu, &logit_routing::Case::random(3 * seed + 1), f16::from_f32);
    check_route(gpu, &logit_routing::Case::random(3 * seed + 2), bf16::from_f32);
}

/// For each kernel groups that are read as whole words, and others.
fn routers_of_every_size(gpu: &Gpu) {
    let whole = [(128, 1), (256, 8), (384, 1), (512, 4), (1024, 32), (1020, 17)];
    let others = [(61, 1), (168, 8), (370, 2), (507, 3), (999, 1), (1023, 3)];
    for (seed, (experts, groups)) in (0..).step_by(4).zip(whole.into_iter().chain(others)) {
        let router = GroupedRouter { experts, groups, best_groups: groups.div_ceil(2), k: 8 };
        for (seed, activation) in (seed..).zip(logit_routing::ACTIVATIONS) {
            let case = logit_routing::Case::of(router, activation, seed);
            let case = logit_routing::Case { unpadded: 9, is_by_logits: false, ..case };
            check_route(gpu, &case, |logit| logit);
            check_route(gpu, &case, f16::from_f32);
            check_route(gpu, &logit_routing::Case { is_by_logits: true, ..case }, bf16::from_f32);
        }
    }
}

fn faint_scores(gpu: &Gpu) {
    for (case, experts) in logit_routing::Case::of_faint_scores() {
        assert_eq!(case.on_cpu(|logit| logit).0, experts);
        check_route(gpu, &case, |logit| logit);
        check_route(gpu, &case, f16::from_f32);
    }
    // In each kernel, with lanes that are not full, and with a bias in the last lane alone.
    for (seed, experts) in (0..).zip([61, 168, 370, 507, 999, 1023]) {
        let router =
            GroupedRouter { experts, groups: 1 + 2 * usize::from(experts == 1023), best_groups: 1, k: 8 };
        let mut case =
            logit_routing::Case::of(router, logit_routing::ACTIVATIONS[1 + seed as usize % 2], seed);
        (case.unpadded, case.renormalises, case.is_by_logits) = (9, true, false);
        case.logits.iter_mut().for_each(|logit| *logit -= 300.0);
        case.bias.fill(0.0);
        check_route(gpu, &case, |logit| logit);
        case.bias[experts - 1] = -1e-30;
        check_route(gpu, &case, |logit| logit);
    }
}

fn check_route<K: Logit + DeviceRepr + Default>(
    gpu: &Gpu,
    case: &logit_routing::Case,
    convert: fn(f32) -> K,
) {
    let logits = changing(upload(gpu, &Vec::from_iter(case.logits.iter().copied().map(convert))));
    let (bias, unpadded, items) =
        (upload(gpu, &case.bias), upload(gpu, &[case.unpadded]), case.tokens * case.router.k);
    let (mut experts, mut weights) = (upload(gpu, &vec![-7; items]), upload(gpu, &vec![-7.0; items]));
    let routing = case.router.route_logits(&logits, case.tokens, case.activation, &mut experts, &mut weights);
    case.options(routing).bias(&bias).unpadded_tokens(&unpadded).run(&env(gpu)).unwrap();
    let routed = (download(gpu, &experts), download(gpu, &weights));
    case.check(&routed);
    assert_eq!(routed, case.on_cpu(convert));
}

pub(crate) fn merge_parts(gpu: &Gpu, seed: u64, longest: usize, k: usize) {
    let case = merging::Case::random(seed, longest, k);
    // Wider keys in the same order, with the same extremes.
    match seed % 4 {
        0 => merged(gpu, &case, |key| key),
        1 => merged(gpu, &case, |key| u16::from_ne_bytes([key; 2])),
        2 => merged(gpu, &case, |key| u32::from_ne_bytes([key; 4])),
        _ => merged(gpu, &case, |key| u64::from_ne_bytes([key; 8])),
    }
}

fn merged<K: Key + DeviceRepr + Default + PartialEq>(gpu: &Gpu, case: &merging::Case, widen: fn(u8) -> K) {
    let env = env(gpu).require_contract(case.contract).unwrap();
    let widened = |keys: &[u8]| Vec::from_iter(keys.iter().copied().map(widen));
    let (shape, items) = ([case.parts.len(), case.queries, case.k], case.queries * case.k);
    let outputs = || (upload(gpu, &vec![widen(1); items]), upload(gpu, &vec![7i64; items]));
    let check = |best: &(CudaSlice<K>, CudaSlice<i64>), id: &dyn Fn(usize) -> i64| {
        let (keys, ids) = case.expected(id);
        assert_eq!((download(gpu, &best.0), download(gpu, &best.1)), (widened(&keys), ids), "{case:?}");
    };

    let (keys, ids) = case.lists(|column, _| case.ids[column]);
    let (keys, ids) =
        (upload(gpu, &widened(&keys)), upload(gpu, &Vec::from_iter(ids.iter().map(|&id| id as u64))));
    let indices = case.lists(|column, first| (column - first) as i64).1;
    let indices = upload(gpu, &Vec::from_iter(indices.iter().map(|&index| index as u32)));
    let firsts = upload(gpu, &Vec::from_iter(case.parts.iter().map(|part| (1 << 40) + part.start as i64)));
    let by_offsets = Lists::new(&keys, &indices, shape).id_offsets(DeferredSequence::new(&firsts));
    for (lists, has_ids) in [(Lists::new(&keys, &ids, shape), true), (by_offsets, false)] {
        let mut best = outputs();
        let merging = merge(case.direction, lists, case.k, &mut best.0, &mut best.1);
        let mut workspace = workspace(gpu, merging.workspace_bytes(&env));
        merging.workspace(&mut workspace).run(&env).unwrap();
        check(&best, &|column| if has_ids { case.ids[column] } else { (1 << 40) + column as i64 });
    }

    // Every other chunk has ids.
    let mut best = outputs();
    let mut accumulator = Accumulator::new(case.direction, [case.queries, case.k], &mut best.0, &mut best.1);
    for (nth, part) in case.parts.iter().enumerate() {
        let (keys, mask) = case.chunk(part);
        let (keys, words) = (upload(gpu, &widened(&keys)), upload(gpu, mask.words()));
        let ids = upload(gpu, &case.ids[part.clone()]);
        let adding =
            accumulator.add(Segments::rows(&keys, case.queries, part.len())).mask(mask.mask_in(&words));
        let adding = if nth % 2 == 1 { adding.ids(&ids) } else { adding };
        let mut workspace = workspace(gpu, adding.workspace_bytes(&env));
        adding.workspace(&mut workspace).run(&env).unwrap();
    }
    let has_ids = |column| case.parts.iter().skip(1).step_by(2).any(|part| part.contains(&column));
    check(&best, &|column| if has_ids(column) { case.ids[column] } else { column as i64 });

    let (mut best, ids) = (outputs(), upload(gpu, &case.id_rows()));
    let mut accumulator = Accumulator::new(case.direction, [case.queries, case.k], &mut best.0, &mut best.1);
    for part in &case.parts {
        let (keys, mask) = case.chunk(part);
        let (keys, words, ids) =
            (upload(gpu, &widened(&keys)), upload(gpu, mask.words()), ids.slice(part.start..));
        let adding =
            accumulator.add(Segments::rows(&keys, case.queries, part.len())).mask(mask.mask_in(&words));
        let adding = adding.id_rows(&ids, case.ids.len());
        let mut workspace = workspace(gpu, adding.workspace_bytes(&env));
        adding.workspace(&mut workspace).run(&env).unwrap();
    }
    let (keys, ids) = case.expected_by_id_rows();
    assert_eq!((download(gpu, &best.0), download(gpu, &best.1)), (widened(&keys), ids), "{case:?}");
}

/// The columns that do not count have the id −1, or are masked.
fn with_empty_places(gpu: &Gpu, seed: u64) {
    let case = merging::Case::random(seed, 100, 9);
    let env = env(gpu).require_contract(case.contract).unwrap();
    let (all_ids, allowed) = case.with_empty_places(seed % 3 == 2);
    let all_ids = upload(gpu, &all_ids.repeat(case.queries));
    let items = case.queries * case.k;
    let mut best = (upload(gpu, &vec![1u8; items]), upload(gpu, &vec![7i64; items]));
    let mut accumulator = Accumulator::new(case.direction, [case.queries, case.k], &mut best.0, &mut best.1);
    for part in &case.parts {
        let keys = upload(gpu, &case.chunk(part).0);
        let ids = all_ids.slice(part.start..);
        let words = upload(gpu, MaskBits::from_bools(&allowed[part.clone()]).words());
        let adding = accumulator.add(Segments::rows(&keys, case.queries, part.len()));
        let adding = match seed % 3 {
            0 => adding.ids(&ids),
            1 => adding.id_rows(&ids, case.ids.len()),
            _ => adding.ids(&ids).mask(Mask::shared(&words)),
        };
        let mut workspace = workspace(gpu, adding.workspace_bytes(&env));
        adding.workspace(&mut workspace).run(&env).unwrap();
    }
    let found = (download(gpu, &best.0), download(gpu, &best.1));
    assert_eq!(found, case.expected(|column| case.ids[column]), "{case:?}");
}

fn merges_by_magnitude(gpu: &Gpu) {
    let env = env(gpu);
    let keys = upload(gpu, &[1.0f32, -9.0, /*  */ 3.0, -3.0]);
    let ids = upload(gpu, &[10i64, 11, 12, 13]);
    let expected = (vec![-9.0, 3.0, -3.0, 1.0, 0.0], vec![11, 12, 13, 10, -1]);
    let mut best = (upload(gpu, &[7.0; 5]), upload(gpu, &[7; 5]));
    let merging = merge(Direction::Largest, Lists::new(&keys, &ids, [2, 1, 2]), 5, &mut best.0, &mut best.1)
        .by_magnitude();
    let mut room = workspace(gpu, merging.workspace_bytes(&env));
    merging.workspace(&mut room).run(&env).unwrap();
    assert_eq!((download(gpu, &best.0), download(gpu, &best.1)), expected);

    let mut best = (upload(gpu, &[7.0]), upload(gpu, &[7]));
    let mut accumulator =
        Accumulator::new(Direction::Largest, [1, 1], &mut best.0, &mut best.1).by_magnitude();
    for chunk in [keys.slice(..2), keys.slice(2..4)] {
        let adding = accumulator.add(&chunk);
        let mut room = workspace(gpu, adding.workspace_bytes(&env));
        adding.workspace(&mut room).run(&env).unwrap();
    }
    assert_eq!((download(gpu, &best.0), download(gpu, &best.1)), (vec![-9.0], vec![1]));
}

/// Each launch of the graph adds the chunk that its buffers hold then.
fn merges_in_a_graph(gpu: &Gpu) {
    let env = env(gpu);
    let (mut chunk, mut ids) = (upload(gpu, &[0f32; 2]), upload(gpu, &[0i64; 2]));
    let (mut keys, mut best) = (upload(gpu, &[0f32; 3]), upload(gpu, &[-1i64; 3]));
    let mut accumulator = Accumulator::new(Direction::Smallest, [1, 3], &mut keys, &mut best).resume(0);
    let adding = accumulator.add(Segments::rows(&chunk, 1, 2)).ids(&ids);
    let mut workspace = workspace(gpu, adding.workspace_bytes(&env));
    adding.prepare(&env).unwrap();
    assert!(matches!(adding.run(&env), Err(Error::WorkspaceMissing { .. })));
    let adding = accumulator.add(Segments::rows(&chunk, 1, 2)).ids(&ids).workspace(&mut workspace);
    // SAFETY: everything lives until the graph has been launched and waited for, and only this stream uses
    // it.
    let graph = captured(gpu, || unsafe { adding.capture(&env) }.unwrap());
    for (new, new_ids, expected) in [([0.5, 0.2], [10, 11], [11, 10, -1]), ([0.5, 0.1], [3, 4], [4, 11, 10])]
    {
        gpu.stream().memcpy_htod(&new, &mut chunk).unwrap();
        gpu.stream().memcpy_htod(&new_ids, &mut ids).unwrap();
        graph.launch().unwrap();
        assert_eq!(download(gpu, &best), expected);
    }
}

fn unsigned_indices(gpu: &Gpu) {
    let (keys, mut indices) = (upload(gpu, &[1, 5]), upload(gpu, &[9usize; 3]));
    let rows = Segments::rows(&keys, 1, 2);
    max_indices(rows, 3, &mut indices).fill_with(usize::MAX).run(&env(gpu)).unwrap();
    let refused = max_indices(rows, 2, &mut indices).index_offsets(-1).run(&env(gpu));
    assert!(matches!(refused, Err(Error::OutOfBounds { lo: 0, value: -1, .. })));
    assert_eq!(download(gpu, &indices), [1, 0, usize::MAX]);
}
