//! Draws and filters that search whole vocabularies, by a block or a cluster for each row.

use super::filtering::{filter, filtered};
use super::sampling::{draw, drawn};
use super::{captured, download, env, upload};
use crate::device::Device;
use crate::emulated;
use crate::harness::{Tests, quietly};
use crate::hostile::are_changing;
use cluster_topk::gpu::ClusterCaps;
use cluster_topk::prelude::*;
use cluster_topk::sampling::{Draw, filter_logits, sample_all};
use cluster_topk::{BufferName, Error, Gpu, Mask};
use cluster_topk_tests::runner::gpu::of_gpu;
use cluster_topk_tests::stored_draws::{Batch, Kind, LENGTHS, RULES};
use cluster_topk_tests::with_logit_type;

const SHORT: usize = LENGTHS[0];
const LONG: usize = LENGTHS[1];

pub(super) fn add(tests: &mut Tests) {
    tests.add("small::whole_rows_give_stored_results", |device| some_of_each_kind(device.runner.gpu()));
    tests.add("small::whole_rows_with_every_rule", |device| every_rule(device.runner.gpu()));
    tests.add("small::whole_rows_with_random_rules", |device| random_rules(device.runner.gpu()));
    tests.add("small::whole_rows_need_no_workspace", |device| without_a_workspace(device.runner.gpu()));
    // The widest clusters; narrow ones; the least shared memory, with clusters and without.
    let gpus = [
        ("H200", 16, Kind::Flat),
        ("H100-MIG-1g", 4, Kind::MaskedBf16),
        ("RTX-5090", 8, Kind::FlatBf16),
        ("RTX-3090", 1, Kind::Peaked),
    ];
    for (name, width, kind) in gpus {
        tests.add_on_emulated(&format!("gpus::whole_rows_on_{name}"), &[("EMULATED_GPU", name)], move || {
            let gpu = Device::get().unwrap().runner.gpu();
            assert_eq!(width_for_one_row(gpu, LONG), width);
            check(gpu, Batch { kind, length: LONG, rules: &[0] }, &[Call::Draw, Call::Filter]);
        });
    }
}

#[derive(Clone, Copy)]
enum Call {
    Draw,
    Filter,
    /// In place, too.
    FilterWithTies,
}

const CALLS: [Call; 3] = [Call::Draw, Call::Filter, Call::FilterWithTies];

fn check(gpu: &Gpu, batch: Batch<'_>, calls: &[Call]) {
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
    of_gpu(&sampling.plan(&env(gpu)).unwrap()).cluster_width
}

/// The engine as it is, with clusters of up to three blocks, and with the kernels of GPUs without clusters.
fn engines(gpu: &Gpu) -> [Gpu; 3] {
    let narrow = ClusterCaps { max_cluster_width: Some(3), ..ClusterCaps::NONE };
    [gpu.clone(), gpu.clone().with_cluster_caps(narrow).unwrap(), gpu.clone().treated_as(8, 0)]
}

/// Each kind of logits with two rules, and so each rule, on the engines in turn.
fn some_of_each_kind(gpu: &Gpu) {
    let engines = engines(gpu);
    if emulated::is_used() {
        assert_eq!(engines.each_ref().map(|engine| width_for_one_row(engine, SHORT)), [4, 3, 1]);
    }
    for (nth, kind) in Kind::ALL.into_iter().enumerate() {
        let batch = |rules| Batch { kind, length: SHORT, rules };
        let [one, other] = [[nth], [nth + 1]];
        check(&engines[nth % 3], batch(&one), &[Call::Draw, Call::FilterWithTies]);
        check(&engines[(nth + 1) % 3], batch(&other), &[Call::Draw, Call::Filter]);
    }
}

/// All that is stored. The emulated driver takes the short rows, each with one engine.
fn every_rule(gpu: &Gpu) {
    let (engines, rules) = (engines(gpu), Vec::from_iter(0..RULES.len()));
    for (nth, kind) in Kind::ALL.into_iter().enumerate() {
        if emulated::is_used() {
            for (turn, rules) in rules.chunks(2).enumerate() {
                let calls = [Call::Draw, CALLS[1 + (nth + turn) % 2]];
                check(&engines[1 + (nth / 2 + turn) % 2], Batch { kind, length: SHORT, rules }, &calls);
            }
            continue;
        }
        // Batches of several sizes get clusters of each width.
        let batches = rules.chunks(1).map(Vec::from).chain([1, 2, 4, 20].map(|times| rules.repeat(times)));
        for rules in batches {
            for (engine, length) in engines.iter().flat_map(|engine| LENGTHS.map(|length| (engine, length))) {
                if rules.len() <= 32 || length == SHORT {
                    check(engine, Batch { kind, length, rules: &rules }, &CALLS);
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

/// For the tests in `hostile`: calls that reach every barrier, with a cluster and with a block for a row.
pub(crate) fn reach_every_step(gpu: &Gpu) {
    let [_, narrow, blocks] = engines(gpu);
    // Both lists; a bound and ties; a bucket that a list has no room for; a greedy row.
    let rows =
        [(Kind::Flat, 0), (Kind::Tied, 1), (Kind::Peaked, 5), (Kind::FlatBf16, 1), (Kind::MaskedBf16, 7)];
    for (engine, (kind, rule)) in
        [&narrow, &blocks].into_iter().flat_map(|engine| rows.map(|row| (engine, row)))
    {
        let case = Batch { kind, length: SHORT, rules: &[rule] };
        for call in CALLS.into_iter().filter(|call| are_changing() || !matches!(call, Call::Filter)) {
            let result = quietly(|| check(engine, case, &[call]));
            gpu.stream().synchronize().expect("no kernel faults");
            assert!(are_changing() || result.is_ok(), "{result:?}");
        }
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
    assert!(matches!(refused, Err(Error::BufferTooShort { buffer: BufferName::Mask, .. })), "{refused:?}");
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
        // Programs allocate that many bytes, and cudarc refuses 0.
        assert_eq!(sampling.workspace_bytes(&env), Ok(1));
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
