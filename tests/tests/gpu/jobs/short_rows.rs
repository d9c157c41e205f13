//! Tests sampling and filtering of short rows, which a team of threads holds in registers. The results are
//! compared with the CPU engine, which sorts such rows instead.

use super::filtering::{check_filter, filtered, with_gaps};
use super::sampling::{all_filters, drawn};
use super::whole_rows::{CALLS, check_case, check_stored, noise};
use super::{captured, download, env, upload, workspace};
use crate::device::Device;
use crate::harness::Tests;
use crate::hostile::are_changing;
use cluster_topk::cudarc::driver::DeviceRepr;
use cluster_topk::prelude::*;
use cluster_topk::sampling::{Among, Draw, filter_logits, sample, sample_all};
use cluster_topk::{BufferName, Error, Gpu, Logit};
use cluster_topk_tests::runner::gpu::expect_gpu_plan;
use cluster_topk_tests::sampling::{Case, RARE_SEEDS};
use cluster_topk_tests::stored_draws::{Batch, Kind, RULES, TEAM_LENGTHS};
use half::{bf16, f16};
use std::assert_matches;

pub(super) fn add(tests: &mut Tests) {
    tests.add("small::short_rows_in_every_team", |device| every_team(device.runner.gpu()));
    tests.add("small::short_rows_with_hard_logits", |device| hard_logits(device.runner.gpu()));
    tests.add("small::short_rows_close_to_a_limit", |device| close_to_a_limit(device.runner.gpu()));
    tests.add("small::short_rows_need_no_workspace", |device| without_a_workspace(device.runner.gpu()));
    tests.add("small::short_rows_give_stored_results", |device| stored_results(device.runner.gpu()));
    // A process of its own has loaded no kernel.
    tests.add_on_emulated("small::short_rows_are_captured_in_any_batch", &[], || {
        few_rows_after_many(&crowded(Device::get().unwrap().runner.gpu()));
    });
    for k in [100, 800] {
        let name = format!("gpus::short_rows_with_a_small_workspace_prepared_for_{k}");
        tests
            .add_on_emulated(&name, &[("EMULATED_GPU", "H200")], move || {
                with_the_workspace_of_a_larger_k(Device::get().unwrap().runner.gpu(), k);
            })
            .long();
    }
}

/// An engine for which a few rows are many, so that they get the smallest teams.
fn crowded(gpu: &Gpu) -> Gpu {
    gpu.clone().with_max_multiprocessors(1).unwrap()
}

/// The kernel of a draw with a top-p and no workspace, its blocks, and their threads.
fn launch_of(gpu: &Gpu, rows: usize, length: usize) -> (&'static str, usize, usize) {
    let (logits, mut tokens) = (upload(gpu, &vec![0.0f32; rows * length]), upload(gpu, &vec![0; rows]));
    let seeds = upload(gpu, &vec![0; rows]);
    let draw = Draw { seed: DeferredSequence::new(&seeds), position: 0 };
    let sampling = sample_all(Segments::rows(&logits, rows, length), draw, &mut tokens).top_p(0.5);
    let plan = sampling.plan(&env(gpu)).unwrap();
    let plan = expect_gpu_plan(&plan);
    (plan.kernel, plan.blocks as usize, plan.threads_per_block as usize)
}

fn check<K: Logit + DeviceRepr + Default + PartialEq>(
    gpu: &Gpu,
    case: &Case,
    convert: fn(f32) -> K,
    keeps_ties: bool,
) {
    let sorted = case.on_cpu(convert);
    case.check(&sorted);
    let (unsorted, expected) = case.without_survivors(sorted);
    let found = drawn(gpu, &unsorted, convert);
    assert_eq!((found.0, found.3), (expected.0, expected.3), "rows of {}", case.length);
    check_filter(gpu, case, convert, keeps_ties);
}

/// Teams of each size, with full threads and with idle ones. The rows of a warp have different rules, and the
/// last block has teams without a row.
fn every_team(gpu: &Gpu) {
    let crowded = crowded(gpu);
    let threads_and_lengths = [
        (1, 5),
        (1, 32),
        (2, 61),
        (4, 65),
        (8, 256),
        (16, 269),
        (32, 1024),
        (64, 1100),
        (96, 3000),
        (256, 8192),
    ];
    for (seed, (threads, length)) in (0..).zip(threads_and_lengths) {
        // With a top-p, only a long queue of such rows goes to teams.
        let rows = if length > 4096 { 17 } else { 128 / threads + 2 };
        let block = if threads > 32 { threads } else { 128 };
        assert_eq!(
            launch_of(&crowded, rows, length),
            ("draw_32_short", (rows * threads).div_ceil(block), block)
        );
        let case = Case::random(seed, rows, length, length);
        check(&crowded, &case.clone().spread(), |logit| logit, seed % 2 == 0);
        match seed % 2 {
            0 => check(&crowded, &case.among_vocabulary(), bf16::from_f32, seed % 4 == 0),
            _ => check(&crowded, &case, f16::from_f32, seed % 4 == 1),
        }
    }
    // Few rows get larger teams.
    for (seed, length) in (20..).zip([1, 3, 18, 130, 380]) {
        check(gpu, &Case::random(seed, 3, length, length), bf16::from_f32, seed % 2 == 0);
    }
}

/// All that is stored for such rows, with large teams and with small ones in turn.
fn stored_results(gpu: &Gpu) {
    let (engines, rules) = ([gpu.clone(), crowded(gpu)], Vec::from_iter(0..RULES.len()));
    for length in TEAM_LENGTHS {
        for (engine, kind) in engines.iter().cycle().zip(Kind::ALL) {
            let is_block_faster = length > 384 && rules.len() <= engine.sm_count() as usize;
            assert_eq!(launch_of(engine, rules.len(), length).0 == "draw_32_short", !is_block_faster);
            check_stored(engine, Batch { kind, length, rules: &rules }, &CALLS);
        }
    }
}

/// Logits that a bisection parts late or never, each with each filter that can end among them.
fn hard_logits(gpu: &Gpu) {
    let kinds: [fn(usize) -> f32; 8] = [
        |_| 3.0,
        |token| [0.0, f32::NEG_INFINITY, -0.0, f32::NAN][token % 7 % 4],
        |token| if token % 9 == 7 { f32::MIN } else { noise(token) / 1000.0 },
        |token| if token % 25 == 3 { f32::INFINITY } else { noise(token) },
        |token| [f32::MAX, f32::MIN, noise(token)][token % 3],
        |token| f32::from_bits(token as u32 % 7),
        |token| f32::from_bits(1f32.to_bits() + token as u32 * 7 % 50),
        |token| -(0.5f32.powi(token as i32 * 7 % 140)),
    ];
    let rules = [(-1, 1.0), (-1, 0.6), (17, 1.0), (40, 0.9)];
    for (length, gpu) in [(50, &crowded(gpu)), (300, gpu)] {
        let rows = kinds.iter().flat_map(|kind| rules.map(|rule| (kind, rule)));
        let mut case = all_filters(kinds.len() * rules.len(), length);
        case.logits = rows.clone().flat_map(|(kind, _)| (0..=length).map(kind)).collect();
        (case.ks, case.top_ps) = rows.map(|(_, rule)| rule).unzip();
        check_case(gpu, &case, length == 50);
    }
    // The drawn token is far less likely than the rounding errors of a sum of floats.
    let (seed, token) = RARE_SEEDS[0];
    let case = Case::with_tail(2000, -25.0, seed);
    assert_eq!(drawn(gpu, &Case { wants_survivors: false, ..case }, |logit| logit).0, [token]);
}

/// Top-p so close to the end of a token that sums of floats cannot tell on which side it lies.
fn close_to_a_limit(gpu: &Gpu) {
    let (length, steps) = (200, 24);
    let logit = |token: usize| noise(token) * 2.0;
    let mut weights = Vec::from_iter((0..length).map(|token| f64::from(logit(token)).exp()));
    weights.sort_by(|one, other| other.total_cmp(one));
    let end = weights[..90].iter().sum::<f64>() / weights.iter().sum::<f64>();
    let case = with_gaps(Case {
        logits: (0..steps).flat_map(|_| (0..=length).map(logit)).collect(),
        ks: vec![-1; steps],
        top_ps: (0..steps as u32).map(|step| f32::from_bits((end as f32).to_bits() - 4 + step)).collect(),
        ..all_filters(steps, length)
    });
    let expected = case.filtered_on_cpu(|logit| logit, false);
    let kept =
        |row: &[u32]| row[..length].iter().filter(|&&bits| bits != f32::NEG_INFINITY.to_bits()).count();
    let kept = Vec::from_iter(expected.chunks(length + 1).map(kept));
    assert_eq!([kept[0], kept[steps - 1]], [90, 91]);
    check_case(&crowded(gpu), &case, false);
}

/// A first call on a long row loads all that the capture of short ones needs.
fn without_a_workspace(gpu: &Gpu) {
    let (env, gone) = (env(gpu), f32::NEG_INFINITY);
    let mut host = vec![gone; 9000];
    (host[1], host[5]) = (2.0, 1.0);
    let (logits, mut out) = (upload(gpu, &host), upload(gpu, &host));
    let (mut tokens, mut log_probabilities) = (upload(gpu, &[-7; 2]), upload(gpu, &[7.0; 2]));
    let seeds = upload(gpu, &[1, 1]);
    let draw = || Draw { seed: DeferredSequence::new(&seeds), position: 0 };
    let (long, short) = (Segments::rows(&logits, 1, 9000), Segments::rows(&logits, 2, 3));
    sample_all(long, draw(), &mut tokens)
        .log_probabilities(Among::Vocabulary, &mut log_probabilities)
        .run(&env)
        .unwrap();
    filter_logits(long, 1, &mut out).run(&env).unwrap();
    let graph = captured(gpu, || {
        let sampling = sample(short, 2, draw(), &mut tokens)
            .log_probabilities(Among::Vocabulary, &mut log_probabilities);
        // SAFETY: everything lives until the graph has been launched and waited for, and only this stream
        // uses it.
        unsafe { sampling.capture(&env) }.unwrap();
        // SAFETY: as above.
        unsafe { filter_logits(short, 1, &mut out).capture(&env) }.unwrap();
    });
    graph.launch().unwrap();
    assert_eq!((download(gpu, &tokens), download(gpu, &log_probabilities)), (vec![1, 2], vec![0.0; 2]));
    assert_eq!(download(gpu, &out), host);

    // Rows without logits have no token.
    sample_all(Segments::rows(&logits, 2, 0), draw(), &mut tokens).run(&env).unwrap();
    assert_eq!(download(gpu, &tokens), [-1; 2]);
}

/// Many rows are searched, and few are sorted. A capture must not fail for lack of the sort's kernels.
fn few_rows_after_many(gpu: &Gpu) {
    let (env, host) = (env(gpu), Vec::from_iter((0..40 * 16).map(noise)));
    let (logits, mut tokens, mut expected) = (upload(gpu, &host), upload(gpu, &[-7; 40]), [-7; 40]);
    macro_rules! sampling {
        ($logits:expr, $rows:expr, $seed:expr, $tokens:expr) => {
            sample(Segments::rows($logits, $rows, 16), 8, Draw { seed: $seed, position: 0 }, $tokens)
                .top_p(0.9)
        };
    }
    assert_eq!(sampling!(&logits, 40, 1, &mut tokens).workspace_bytes(&env), Ok(0));
    let mut workspace = workspace(gpu, sampling!(&logits, 8, 2, &mut tokens).workspace_bytes(&env));
    assert!(workspace.len() > 1);
    sampling!(&logits, 40, 1, &mut tokens).run(&env).unwrap();
    let few = sampling!(&logits, 8, 2, &mut tokens).workspace(&mut workspace);
    // SAFETY: everything lives until the graph has been launched and waited for, and only this stream uses it.
    let graph = captured(gpu, || unsafe { few.capture(&env) }.unwrap());
    graph.launch().unwrap();
    sampling!(&host, 40, 1, &mut expected).run(&Env::cpu()).unwrap();
    sampling!(&host, 8, 2, &mut expected).run(&Env::cpu()).unwrap();
    assert_eq!(download(gpu, &tokens), expected);
}

/// A program sizes its workspace once, for its largest `k`. That one needs no sort, but a smaller one prefers
/// it.
fn with_the_workspace_of_a_larger_k(gpu: &Gpu, prepared_k: usize) {
    let (env, host) = (env(gpu), Vec::from_iter((0..2 * 1024).map(noise)));
    let (logits, mut tokens) = (upload(gpu, &host), upload(gpu, &[-7; 2]));
    let seeds = upload(gpu, &[3, 4]);
    macro_rules! sampling {
        ($logits:expr, $seeds:expr, $k:expr, $tokens:expr) => {
            sample(
                Segments::rows($logits, 2, 1024),
                $k,
                Draw { seed: DeferredSequence::new($seeds), position: 0 },
                $tokens,
            )
        };
        ($k:expr) => {
            sampling!(&logits, &seeds, $k, &mut tokens)
        };
    }
    let on_cpu = |k: usize| {
        let mut expected = [0; 2];
        sampling!(&host, &[3, 4], k, &mut expected).run(&Env::cpu()).unwrap();
        expected
    };
    let mut small = workspace(gpu, sampling!(800).workspace_bytes(&env));
    let mut enough = workspace(gpu, sampling!(100).workspace_bytes(&env));
    assert!(small.len() < enough.len());
    for (workspace, is_searched) in [(&mut small, true), (&mut enough, false)] {
        let plan = sampling!(50).workspace(workspace).plan(&env).unwrap();
        assert_eq!(expect_gpu_plan(&plan).kernel == "draw_32_short", is_searched);
    }

    sampling!(prepared_k).prepare(&env).unwrap();
    for workspace in [&mut small, &mut enough] {
        gpu.stream().memcpy_htod(&[-7; 2], &mut tokens).unwrap();
        // SAFETY: everything lives until the graph has been launched and waited for, and only this stream
        // uses it.
        let graph = captured(gpu, || unsafe { sampling!(100).workspace(workspace).capture(&env) }.unwrap());
        graph.launch().unwrap();
        assert_eq!(download(gpu, &tokens), on_cpu(100));
    }
    for k in [1, 50, 768, 769, 800] {
        sampling!(k).workspace(&mut small).run(&env).unwrap();
        assert_eq!(download(gpu, &tokens), on_cpu(k));
    }

    // Only a sort gives the survivors.
    let (mut survivors, mut probabilities) = (upload(gpu, &[0; 100]), upload(gpu, &[0.0; 100]));
    let refused = sampling!(50).survivors(&mut survivors, &mut probabilities).workspace(&mut small).run(&env);
    assert_matches!(refused, Err(Error::BufferTooShort { buffer: BufferName::Workspace, .. }));
}

/// Makes calls that reach every step of the kernels, for the tests in `hostile`. They use teams that are
/// smaller than a warp, and teams of several warps.
pub(crate) fn reach_every_team(gpu: &Gpu) {
    for (rows, length, top_p_among) in
        [(40, 20, Among::Survivors), (2, 380, Among::Survivors), (2, 380, Among::Vocabulary)]
    {
        // Top-p of the vocabulary ends so close to its end that units decide.
        let top_p = if top_p_among == Among::Vocabulary { 0.999_999 } else { 0.8 };
        let case = with_gaps(Case {
            ks: (0..rows).map(|row| [length as i32 / 2, -1][row % 2]).collect(),
            top_ps: vec![top_p; rows],
            top_p_among,
            among: Among::Vocabulary,
            wants_survivors: false,
            ..all_filters(rows, length)
        });
        for case in [with_gaps(case.clone().spread()), case] {
            let found = (drawn(gpu, &case, |logit| logit), filtered(gpu, &case, |logit| logit, true, false));
            assert!(
                are_changing()
                    || found == (case.on_cpu(|logit| logit), case.filtered_on_cpu(|logit| logit, true))
            );
        }
    }
}
