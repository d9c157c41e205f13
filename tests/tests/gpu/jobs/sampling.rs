//! Tests `sample` against the reference, and bit for bit against the CPU engine.

use super::filtering::{check_filter, filtered, with_gaps};
use super::{captured, download, env, upload, workspace};
use crate::harness::Tests;
use crate::hostile::{are_changing, changing};
use cluster_topk::cudarc::driver::DeviceRepr;
use cluster_topk::prelude::*;
use cluster_topk::sampling::{Among, Draw, sample, sample_all};
use cluster_topk::{BufferName, Error, Gpu, Logit, Mask};
use cluster_topk_tests::floats::Floats;
use cluster_topk_tests::sampling;
use half::{bf16, f16};
use std::assert_matches;

pub(super) fn add(tests: &mut Tests) {
    tests.add("small::draws_from_a_long_tail", |device| draws_from_a_long_tail(device.runner.gpu()));
    tests.add("small::draws_without_a_sort", |device| draws_without_a_sort(device.runner.gpu())).long();
    tests.add("small::draws_among_the_vocabulary", |device| draws_among_the_vocabulary(device.runner.gpu()));
    tests.add("small::draws_at_the_edges", |device| draws_at_the_edges(device.runner.gpu()));
    tests.add("small::draws_from_scattered_rows", |device| draws_from_scattered_rows(device.runner.gpu()));
    tests.add("small::draws_in_a_graph", |device| draws_in_a_graph(device.runner.gpu()));
    tests.add("small::draws_with_wrong_numbers", |device| draws_with_wrong_numbers(device.runner.gpu()));
}

/// Checks the sampling of one random case. The seed also chooses the logit type.
pub(crate) fn draw(gpu: &Gpu, seed: u64, (rows, length, k): (usize, usize, usize)) {
    let case = sampling::Case::random(seed, rows, length, k);
    match seed % 6 {
        0 => check_draw(gpu, &case.spread(), |logit| logit),
        3 => check_draw(gpu, &case, |logit| logit),
        1 | 4 => check_draw(gpu, &case, f16::from_f32),
        _ => check_draw(gpu, &case, bf16::from_f32),
    }
}

/// Checks that the GPU samples `case` like the CPU engine and the reference. It runs the case without the
/// survivor outputs, which needs less sorting, and also with them if one block can sort the candidates.
pub(super) fn check_draw<K: Logit + DeviceRepr + Default>(
    gpu: &Gpu,
    case: &sampling::Case,
    convert: fn(f32) -> K,
) {
    let sorted = case.on_cpu(convert);
    case.check(&sorted);
    let with_survivors = (case.max_k <= 4096).then(|| (case.clone(), sorted.clone()));
    for (case, expected) in with_survivors.into_iter().chain([case.without_survivors(sorted)]) {
        let found = drawn(gpu, &case, convert);
        assert_eq!((&found.0, &found.3), (&expected.0, &expected.3));
        assert!(found == expected, "other survivors");
    }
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

/// With the survivors the candidates are sorted, and without them the row is searched, however small `k` is.
fn draws_among_the_vocabulary(gpu: &Gpu) {
    for (seed, (length, k)) in (0..).zip([(40, 40), (300, 20), (1500, 64), (5, 0), (1, 1), (90, 7)]) {
        let case = sampling::Case::random(seed, 4, length, k).among_vocabulary();
        let expected = case.on_cpu(|logit| logit);
        case.check(&expected);
        assert!(drawn(gpu, &case, bf16::from_f32) == expected, "seed {seed}");
        check_filter(gpu, &case, |logit| logit, seed % 2 == 1);
        let (case, expected) = case.without_survivors(expected);
        assert!(drawn(gpu, &case, |logit| logit) == expected, "seed {seed}, without survivors");
    }
}

fn draws_from_a_long_tail(gpu: &Gpu) {
    for (tail, (seed, token)) in [4000, 151_936, 20_000].into_iter().zip(sampling::RARE_SEEDS) {
        let case = sampling::Case::with_tail(tail, -25.0, seed);
        assert_eq!(case.on_cpu(|logit| logit).0, [token]);
        check_draw(gpu, &case, |logit| logit);
    }
}

/// Returns rows of finite logits, with a top-k of 4,100 and a top-p of 0.8.
pub(super) fn all_filters(rows: usize, length: usize) -> sampling::Case {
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
    // The shortest row of 16-bit logits that is drawn from without a sort.
    draw(gpu, 1, (1, 4097, 4097));
}

/// The kernels that read whole rows follow starts, a stride and a row map as the selection does.
fn draws_from_scattered_rows(gpu: &Gpu) {
    [70, 4200].into_iter().for_each(|length| from_scattered_rows(gpu, length));
}

fn from_scattered_rows(gpu: &Gpu, length: usize) {
    let (pitch, starts, map) = (8500, [3, 0, 40], [1, -1, 0]);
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
    assert_eq!(out, (expected.0, expected.3.0));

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

/// Samples `case` on the GPU, and returns the outputs. If short rows were sorted in a workspace, it repeats
/// the call without one, and asserts that the cutoff search gives the same result.
pub(super) fn drawn<K: Logit + DeviceRepr + Default>(
    gpu: &Gpu,
    case: &sampling::Case,
    convert: fn(f32) -> K,
) -> sampling::SamplingOutputs {
    let (drawn, has_sorted) = drawn_with(gpu, case, convert, true);
    if has_sorted && !case.wants_survivors && case.length <= 4096 {
        assert!(
            drawn_with(gpu, case, convert, false).0 == drawn || are_changing(),
            "a search differs from a sort"
        );
    }
    drawn
}

/// Also returns whether the call asks for a workspace.
fn drawn_with<K: Logit + DeviceRepr + Default>(
    gpu: &Gpu,
    case: &sampling::Case,
    convert: fn(f32) -> K,
    has_workspace: bool,
) -> (sampling::SamplingOutputs, bool) {
    let logits = changing(upload(gpu, &Vec::from_iter(case.logits.iter().copied().map(convert))));
    let [temperatures, min_ps, top_ps] =
        [&case.temperatures, &case.min_ps, &case.top_ps].map(|each| upload(gpu, each));
    let (ks, seeds, positions) =
        (upload(gpu, &case.ks), upload(gpu, &case.seeds), upload(gpu, &case.positions));
    let mask = case.mask().map(|mask| (upload(gpu, mask.words()), mask));
    let ids = case.ids.as_ref().map(|ids| upload(gpu, ids));
    let unwritten = case.unwritten();
    let mut out = (upload(gpu, &unwritten.0), upload(gpu, &unwritten.1), upload(gpu, &unwritten.2));
    let mut log_probabilities = upload(gpu, &unwritten.3);
    let rows = Segments::rows(&logits, case.rows, case.length).pitch(case.length + 1);
    let draw = Draw { seed: DeferredSequence::new(&seeds), position: DeferredSequence::new(&positions) };
    let mut sampling = sample(rows, DeferredSequence::new(&ks).bounds(case.bounds()), draw, &mut out.0)
        .temperature(DeferredSequence::new(&temperatures))
        .min_p(DeferredSequence::new(&min_ps))
        .top_p(DeferredSequence::new(&top_ps))
        .top_p_among(case.top_p_among)
        .log_probabilities(case.among, &mut log_probabilities)
        .id_offset(case.id_offset);
    if let Some(ids) = &ids {
        sampling = sampling.id_rows(ids, case.length);
    }
    if case.wants_survivors {
        sampling = sampling.survivors(&mut out.1, &mut out.2);
    }
    if let Some((words, mask)) = &mask {
        sampling = sampling.mask(mask.mask_in(words));
    }
    let bytes = sampling.workspace_bytes(&env(gpu)).unwrap();
    let mut workspace = workspace(gpu, Ok(bytes));
    if has_workspace { sampling.workspace(&mut workspace) } else { sampling }.run(&env(gpu)).unwrap();
    let [tokens, survivors] = [&out.0, &out.1].map(|out| download(gpu, out));
    ((tokens, survivors, download(gpu, &out.2), Floats(download(gpu, &log_probabilities))), bytes > 0)
}

/// In rows for a team, and in rows for a block.
fn draws_with_wrong_numbers(gpu: &Gpu) {
    [30, 8200].into_iter().for_each(|length| with_wrong_numbers(gpu, length));
}

fn with_wrong_numbers(gpu: &Gpu, length: usize) {
    let valid = sampling::Case {
        allowed: None,
        ks: vec![20; 6],
        temperatures: vec![0.0, 0.0, 1.0, 1.0, 1.0, f32::INFINITY],
        min_ps: vec![0.0; 6],
        top_ps: vec![1.0, 1.0, 1.0, 0.0, 0.0, 1.0],
        logits: (0..6 * (length + 1)).map(|at| (at * 7 % 31 / 2) as f32 / 4.0).collect(),
        ..sampling::Case::random(0, 6, length, 20)
    };
    let wrong = sampling::Case {
        ks: vec![20, 20, -1, 21, 20, 20],
        temperatures: vec![-1.0, f32::NAN, 1.0, 1.0, 1.0, f32::INFINITY],
        min_ps: vec![0.0, 0.0, f32::NAN, 7.0, -1.0, 0.0],
        top_ps: vec![1.0, 1.0, f32::NAN, 2.0, -1.0, 1.0],
        ..valid.clone()
    };
    assert_eq!(drawn(gpu, &wrong, |logit| logit), valid.on_cpu(|logit| logit));
    let (unsorted, expected) = wrong.without_survivors(valid.on_cpu(|logit| logit));
    assert_eq!(drawn(gpu, &unsorted, |logit| logit), expected);
    let [valid, wrong] = [valid, wrong].map(with_gaps);
    assert_eq!(
        filtered(gpu, &wrong, |logit| logit, false, false),
        valid.filtered_on_cpu(|logit| logit, false)
    );
}

fn draws_in_a_graph(gpu: &Gpu) {
    let (env, host) = (env(gpu), Vec::from_iter((0..8400).map(|at| (at % 7) as f32 / 4.0)));
    let (logits, mut position, mut tokens) = (upload(gpu, &host), upload(gpu, &[0u64]), upload(gpu, &[9; 2]));
    let seeds = upload(gpu, &[3u64, 4]);
    macro_rules! sampling {
        ($logits:expr, $seeds:expr, $position:expr, $tokens:expr) => {
            sample(
                Segments::rows($logits, 2, 4200),
                20,
                Draw { seed: DeferredSequence::new($seeds), position: $position },
                $tokens,
            )
            .temperature(0.7)
            .top_p(0.9)
            .min_p(0.1)
        };
        () => {
            sampling!(&logits, &seeds, Deferred::new(&position), &mut tokens)
        };
    }
    let required = sampling!().workspace_bytes(&env).unwrap();
    let mut workspace = workspace(gpu, Ok(required));
    // Only a call that wants the survivors cannot do without a workspace.
    let (mut survivors, mut shares) = (upload(gpu, &[0; 40]), upload(gpu, &[0.0; 40]));
    let refused = sampling!().survivors(&mut survivors, &mut shares).run(&env);
    assert_eq!(refused, Err(Error::WorkspaceMissing { required: required as u64 }));
    let mut small = workspace.slice_mut(16..);
    let refused = sampling!().survivors(&mut survivors, &mut shares).workspace(&mut small).run(&env);
    assert_matches!(refused, Err(Error::BufferTooShort { buffer: BufferName::Workspace, .. }));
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
        sampling!(&host, &[3, 4], step, &mut expected).run(&Env::cpu()).unwrap();
        assert_eq!(download(gpu, &tokens), expected);
    }
}
