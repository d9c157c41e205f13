//! Tests sampling and filtering of whole vocabularies without a sort, with one block or one cluster per row.

use super::filtering::{filter, filtered, with_gaps};
use super::sampling::{all_filters, draw, drawn};
use super::{captured, download, env, upload};
use crate::device::Device;
use crate::emulated;
use crate::harness::{Tests, quietly};
use crate::hostile::are_changing;
use cluster_topk::gpu::ClusterCaps;
use cluster_topk::prelude::*;
use cluster_topk::sampling::{Draw, filter_logits, sample_all};
use cluster_topk::{BufferName, Error, Gpu, Mask};
use cluster_topk_tests::runner::gpu::expect_gpu_plan;
use cluster_topk_tests::sampling::Case;
use cluster_topk_tests::stored_draws::{Batch, Kind, LENGTHS, RULES};
use cluster_topk_tests::with_logit_type;
use std::assert_matches;

const SHORT: usize = LENGTHS[0];
const LONG: usize = LENGTHS[1];

pub(super) fn add(tests: &mut Tests) {
    tests.add("small::whole_rows_give_stored_results", some_of_each_kind);
    tests.add("small::whole_rows_with_every_rule", |device| every_rule(device.runner.gpu())).long();
    tests.add("small::whole_rows_with_random_rules", |device| random_rules(device.runner.gpu())).long();
    tests
        .add("small::whole_rows_with_a_top_p_of_the_vocabulary", |device| {
            among_the_vocabulary(device.runner.gpu())
        })
        .long();
    tests.add("small::whole_rows_with_flat_logits", |device| flat_rows(device.runner.gpu())).long();
    tests.add("small::whole_rows_need_no_workspace", |device| without_a_workspace(device.runner.gpu()));
    // The widest clusters; narrow ones; the least shared memory, with clusters and without.
    let gpus = [
        ("H200", 8, Kind::Flat),
        ("H100-MIG-1g", 4, Kind::MaskedBf16),
        ("RTX-5090", 8, Kind::FlatBf16),
        ("RTX-3090", 1, Kind::Peaked),
    ];
    for (name, width, kind) in gpus {
        tests
            .add_on_emulated(&format!("gpus::whole_rows_on_{name}"), &[("EMULATED_GPU", name)], move || {
                let gpu = Device::get().unwrap().runner.gpu();
                assert_eq!(width_for_one_row(gpu, LONG), width);
                check_stored(gpu, Batch { kind, length: LONG, rules: &[0] }, &[Call::Draw, Call::Filter]);
            })
            .long();
    }
}

/// A call whose result is recorded in `tests/stored-draws.txt`.
#[derive(Clone, Copy)]
pub(super) enum Call {
    Draw,
    Filter,
    /// A filter that keeps ties, and that normally runs in place.
    FilterWithTies,
}

pub(super) const CALLS: [Call; 3] = [Call::Draw, Call::Filter, Call::FilterWithTies];

/// Makes each of `calls` on `batch`, and compares the results with the stored ones.
pub(super) fn check_stored(gpu: &Gpu, batch: Batch<'_>, calls: &[Call]) {
    let case = batch.case();
    with_logit_type!(batch.kind, convert => for call in calls {
        match call {
            Call::Draw => batch.check_drawn(&drawn(gpu, &case, convert)),
            Call::Filter => batch.check_filtered(&filtered(gpu, &case, convert, false, false), false),
            Call::FilterWithTies => {
                // Only logits that are not also the output can be made to change.
                let is_in_place = !are_changing();
                batch.check_filtered(&filtered(gpu, &case, convert, true, is_in_place), true);
            }
        }
    });
}

fn width_for_one_row(gpu: &Gpu, length: usize) -> u32 {
    let (logits, mut token) = (upload(gpu, &vec![0.0f32; length]), upload(gpu, &[0]));
    let sampling = sample_all(Segments::rows(&logits, 1, length), Draw { seed: 0, position: 0 }, &mut token);
    expect_gpu_plan(&sampling.plan(&env(gpu)).unwrap()).cluster_width
}

/// Returns three versions of the engine: unchanged, with clusters of at most three blocks, and with the
/// kernels for GPUs without clusters.
pub(super) fn engines(gpu: &Gpu) -> [Gpu; 3] {
    let narrow = ClusterCaps { max_cluster_width: Some(3), ..ClusterCaps::NONE };
    [
        gpu.clone(),
        gpu.clone().with_cluster_caps(narrow).unwrap(),
        gpu.clone().with_max_compute_capability(8, 0),
    ]
}

/// Each kind of logits with two rules, and so each rule, on the engines in turn.
fn some_of_each_kind(device: &Device) {
    let engines = engines(device.runner.gpu());
    if emulated::is_used() {
        let widths = [4, 3, 1].map(|width| device.widest_cluster().min(width));
        assert_eq!(engines.each_ref().map(|engine| width_for_one_row(engine, SHORT)), widths);
    }
    for (nth, kind) in Kind::ALL.into_iter().enumerate() {
        let batch = |rules| Batch { kind, length: SHORT, rules };
        let [one, other] = [[nth], [nth + 1]];
        check_stored(&engines[nth % 3], batch(&one), &[Call::Draw, Call::FilterWithTies]);
        check_stored(&engines[(nth + 1) % 3], batch(&other), &[Call::Draw, Call::Filter]);
    }
}

/// All that is stored. The emulated driver takes the short rows, each with one engine.
fn every_rule(gpu: &Gpu) {
    let (engines, rules) = (engines(gpu), Vec::from_iter(0..RULES.len()));
    for (nth, kind) in Kind::ALL.into_iter().enumerate() {
        if emulated::is_used() {
            for (turn, rules) in rules.chunks(2).enumerate() {
                let calls = [Call::Draw, CALLS[1 + (nth + turn) % 2]];
                check_stored(
                    &engines[1 + (nth / 2 + turn) % 2],
                    Batch { kind, length: SHORT, rules },
                    &calls,
                );
            }
            continue;
        }
        // Batches of several sizes get clusters of each width.
        let batches = rules.chunks(1).map(Vec::from).chain([1, 2, 4, 20].map(|times| rules.repeat(times)));
        for rules in batches {
            for (engine, length) in engines.iter().flat_map(|engine| LENGTHS.map(|length| (engine, length))) {
                if rules.len() <= 32 || length == SHORT {
                    check_stored(engine, Batch { kind, length, rules: &rules }, &CALLS);
                }
            }
        }
    }
}

/// Extreme temperatures, infinities and rows without a token, in clusters, against the oracle.
fn random_rules(gpu: &Gpu) {
    let [_, narrow, _] = engines(gpu);
    for seed in 20..if emulated::is_used() { 26 } else { 60 } {
        draw(&narrow, seed, (1, 16_500, 16_500));
        filter(&narrow, seed, (1, 16_500, [40, 3000, 16_500][seed as usize / 2 % 3]));
    }
}

/// Samples and filters `case`, and compares both results with the reference and the CPU engine.
pub(super) fn check_case(gpu: &Gpu, case: &Case, keeps_ties: bool) {
    let case = with_gaps(Case { wants_survivors: true, ..case.clone() });
    let sorted = case.on_cpu(|logit| logit);
    case.check(&sorted);
    let (case, expected) = case.without_survivors(sorted);
    let found = drawn(gpu, &case, |logit| logit);
    assert_eq!((found.0, found.3), (expected.0, expected.3));
    let expected = case.filtered_on_cpu(|logit| logit, keeps_ties);
    case.check_filtered(&expected, keeps_ties);
    assert!(filtered(gpu, &case, |logit| logit, keeps_ties, true) == expected, "other survivors");
}

/// Top-k, min-p or top-p ends first; a greedy request; no top-k; no top-p.
fn among_the_vocabulary(gpu: &Gpu) {
    let engines = engines(gpu);
    let rules =
        [(50, 0.0, 0.9), (9000, 0.0, 0.3), (9000, 0.3, 0.9), (1, 0.0, 0.9), (-1, 1e-3, 0.5), (50, 0.0, 1.0)];
    let kinds = [Kind::Flat, Kind::Peaked, Kind::FlatBf16, Kind::Masked, Kind::Tied];
    for (nth, (kind, (k, min_p, top_p))) in
        kinds.into_iter().flat_map(|kind| rules.map(|rule| (kind, rule))).enumerate()
    {
        let stored = Batch { kind, length: SHORT, rules: &[0] }.case();
        let case =
            Case { ks: vec![k], min_ps: vec![min_p], top_ps: vec![top_p], ..stored }.among_vocabulary();
        let turn = nth + nth / rules.len();
        check_case(&engines[turn % 3], &case, turn % 2 == 1);
    }
    // A temperature for which the histogram takes the logits one by one.
    let hot = Case {
        temperatures: vec![1e7],
        min_ps: vec![1.0 - 4e-7],
        ks: vec![-1],
        ..row_of(|token| noise(token) * 9.0)
    };
    let expected = hot.clone().among_vocabulary().on_cpu(|logit| logit).0;
    assert_eq!(
        drawn(&engines[1], &Case { wants_survivors: false, ..hot }.among_vocabulary(), |logit| logit).0,
        expected
    );
}

/// Returns a pseudo-random number for a token, uniformly distributed between −1 and 1.
pub(super) fn noise(token: usize) -> f32 {
    ((token as u32).wrapping_mul(0x9E37_79B9) >> 8) as f32 / (1 << 23) as f32 - 1.0
}

/// A short row with a top-p, and a top-k that leaves most of it.
fn row_of(logit: fn(usize) -> f32) -> Case {
    Case { logits: (0..=SHORT).map(logit).collect(), ks: vec![17_000], ..all_filters(1, SHORT) }
}

/// Nearly equal logits, and one far below, which keeps the buckets wide.
fn flat_with_an_outlier(token: usize) -> f32 {
    if token == 7 { -1e9 } else { noise(token) / 1000.0 }
}

/// Rows whose tokens would share a few buckets.
fn flat_rows(gpu: &Gpu) {
    let rows: [fn(usize) -> f32; 8] = [
        |_| 3.0,
        |token| [0.0, f32::NEG_INFINITY, -0.0, f32::NAN][token % 7 % 4],
        |token| if token == 19_000 { 2.0 } else { f32::NEG_INFINITY },
        |token| noise(token) / 50.0,
        flat_with_an_outlier,
        // Ties in a bucket that has other logits, too.
        |token| if token % 3 == 0 { flat_with_an_outlier(token + 1) } else { 0.0 },
        |token| if token % 5 == 0 { noise(token) } else { f32::INFINITY },
        |token| f32::from_bits(token as u32 % 3),
    ];
    let engines = engines(gpu);
    for (nth, logit) in rows.into_iter().enumerate() {
        let case = Case { seeds: vec![nth as u64], ..row_of(logit) };
        check_case(&engines[nth % 3], &case, nth % 2 == 0);
        let hot = Case { ks: vec![50], temperatures: vec![[40.0, f32::INFINITY][nth % 2]], ..case };
        check_case(
            &engines[(nth + 1) % 3],
            &if nth < 4 { hot.among_vocabulary() } else { hot },
            nth % 3 == 0,
        );
    }
}

/// Makes calls that reach every barrier, with a cluster per row and with a block per row, for the tests in
/// `hostile`.
pub(crate) fn reach_every_step(gpu: &Gpu) {
    let [_, narrow, blocks] = engines(gpu);
    // A list; a bound and ties; more ties than a list has room for; a greedy row.
    let rows =
        [(Kind::Flat, 0), (Kind::Tied, 1), (Kind::Peaked, 5), (Kind::FlatBf16, 1), (Kind::MaskedBf16, 7)];
    for (engine, (kind, rule)) in
        [&narrow, &blocks].into_iter().flat_map(|engine| rows.map(|row| (engine, row)))
    {
        let case = Batch { kind, length: SHORT, rules: &[rule] };
        for call in CALLS.into_iter().filter(|call| are_changing() || !matches!(call, Call::Filter)) {
            let result = quietly(|| check_stored(engine, case, &[call]));
            gpu.stream().synchronize().expect("no kernel faults");
            assert!(are_changing() || result.is_ok(), "{result:?}");
        }
    }
    super::race::reach_the_early_barrier(gpu);
    super::checks::reach_every_barrier(gpu);
    // A crowded bucket that has several logits.
    for engine in [&narrow, &blocks] {
        let case = with_gaps(Case { ks: vec![-1], wants_survivors: false, ..row_of(flat_with_an_outlier) });
        let found =
            (drawn(engine, &case, |logit| logit), filtered(engine, &case, |logit| logit, false, false));
        assert!(
            are_changing()
                || found == (case.on_cpu(|logit| logit), case.filtered_on_cpu(|logit| logit, false))
        );
    }
}

/// A first call on a short row loads all that the capture of a long one needs.
fn without_a_workspace(gpu: &Gpu) {
    let batch = Batch { kind: Kind::Flat, length: SHORT, rules: &[0] };
    let (case, env) = (batch.case(), env(gpu));
    let logits = upload(gpu, &case.logits);
    let (mut token, mut out) = (upload(gpu, &[-7]), upload(gpu, &[99.0; SHORT + 1]));
    let rows = |length: usize| Segments::rows(&logits, 1, length);
    let draw = Draw { seed: case.seeds[0], position: 0 };

    let words = upload(gpu, &[u32::MAX; 100]);
    let refused = sample_all(rows(5000), draw, &mut token).mask(Mask::shared(&words)).run(&env);
    assert_matches!(refused, Err(Error::BufferTooShort { buffer: BufferName::Mask, .. }));
    assert_eq!(sample_all(rows(5000).element_stride(0), draw, &mut token).run(&env), Err(Error::ZeroStride));
    assert_eq!(download(gpu, &token), [-7]);
    // A row map names a row of a mask that has none.
    let (no_words, map) = (words.slice(..0), upload(gpu, &[0]));
    sample_all(rows(5000), draw, &mut token)
        .mask(Mask::rows(&no_words, 157).row_map(&map))
        .run(&env)
        .unwrap();
    assert_eq!(download(gpu, &token), [-1]);
    filter_logits(rows(1), 1, &mut out).run(&env).unwrap();

    let graph = captured(gpu, || {
        let sampling = sample_all(rows(SHORT), draw, &mut token).temperature(0.8).top_p(0.95);
        assert_eq!(sampling.workspace_bytes(&env), Ok(0));
        // SAFETY: everything lives until the graph has been launched and waited for, and only this stream
        // uses it.
        unsafe { sampling.capture(&env) }.unwrap();
        let filtering = filter_logits(rows(SHORT), SHORT, &mut out).temperature(0.8).top_p(0.95);
        // SAFETY: as above.
        unsafe { filtering.capture(&env) }.unwrap();
    });
    graph.launch().unwrap();
    assert_eq!(download(gpu, &token), case.on_cpu(|logit| logit).0);
    batch.check_filtered(&Vec::from_iter(download(gpu, &out).into_iter().map(f32::to_bits)), false);
}
