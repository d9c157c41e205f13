//! Tests `log_softmax_topk` against the reference, and bit for bit against the CPU engine.

use super::whole_rows::{engines, noise};
use super::{captured, download, env, upload, workspace};
use crate::harness::Tests;
use crate::hostile::{are_changing, changing};
use cluster_topk::cudarc::driver::DeviceRepr;
use cluster_topk::prelude::*;
use cluster_topk::sampling::log_softmax_topk;
use cluster_topk::{Gpu, Logit};
use cluster_topk_tests::floats::Floats;
use cluster_topk_tests::log_softmax::Scoring;
use half::{bf16, f16};

pub(super) fn add(tests: &mut Tests) {
    tests.add("small::log_softmax_of_short_rows", |device| short_rows(device.runner.gpu()));
    tests.add("small::log_softmax_of_long_rows", |device| log_softmax_of_long_rows(device.runner.gpu()));
    tests.add("small::log_softmax_of_extreme_numbers", |device| extreme_numbers(device.runner.gpu()));
    tests.add("small::log_softmax_of_nans", |device| single_nans(device.runner.gpu()));
    tests.add("small::log_softmax_in_a_graph", |device| in_a_graph(device.runner.gpu()));
}

fn check<K: Logit + DeviceRepr + Default>(gpu: &Gpu, call: &Scoring, convert: fn(f32) -> K) {
    let case = &call.rows;
    let logits = changing(upload(gpu, &Vec::from_iter(case.logits.iter().copied().map(convert))));
    let (temperatures, unwritten) = (upload(gpu, &case.temperatures), call.unwritten());
    let mask = case.mask().map(|mask| (upload(gpu, mask.words()), mask));
    let mut out = (upload(gpu, &unwritten.0), upload(gpu, &unwritten.1), upload(gpu, &unwritten.2));
    let rows = Segments::rows(&logits, case.rows, case.length).pitch(case.length + 1);
    let job = log_softmax_topk(rows, call.k, &mut out.0, &mut out.1)
        .temperature(DeferredSequence::new(&temperatures))
        .log_sum_exps(&mut out.2);
    let job = if let Some((words, mask)) = &mask { job.mask(mask.mask_in(words)) } else { job };
    let mut workspace = workspace(gpu, job.workspace_bytes(&env(gpu)));
    job.workspace(&mut workspace).run(&env(gpu)).unwrap();
    let found = (Floats(download(gpu, &out.0)), download(gpu, &out.1), Floats(download(gpu, &out.2)));
    if !are_changing() {
        call.check(&found);
        assert!(found == call.on_cpu(convert), "other bits than the CPU's for rows of {}", case.length);
    }
}

fn check_random(gpu: &Gpu, seed: u64, shape: (usize, usize, usize)) {
    let call = Scoring::random(seed, shape);
    match seed % 3 {
        0 => check(gpu, &Scoring { rows: call.rows.spread(), ..call }, |logit| logit),
        1 => check(gpu, &call, f16::from_f32),
        _ => check(gpu, &call, bf16::from_f32),
    }
}

/// Teams of one thread up to a block, with no item, one item and several for each thread.
fn short_rows(gpu: &Gpu) {
    let shapes = [(5, 9, 3), (4, 300, 50), (3, 20, 0), (2, 700, 700), (4, 3, 8), (130, 1, 1), (2, 3000, 20)];
    (0..21).for_each(|seed| check_random(gpu, seed, shapes[seed as usize % 7]));
}

/// Tests that single blocks and clusters of several widths all give the same bits as the CPU engine.
pub(crate) fn log_softmax_of_long_rows(gpu: &Gpu) {
    let (engines, shapes) = (engines(gpu), [(1, 40_000, 20), (2, 8300, 0), (1, 9000, 1100)]);
    (0..9).for_each(|seed| check_random(&engines[seed / 3], seed as u64, shapes[(seed + seed / 3) % 3]));
}

/// Every thread of the widest team sees a NaN in rows of 8,192. The longest rows take a block or a cluster.
fn single_nans(gpu: &Gpu) {
    check(gpu, &Scoring::with_single_nans(1, 1), |logit| logit);
    check(gpu, &Scoring::with_single_nans(37, 0), f16::from_f32);
    check(gpu, &Scoring::with_single_nans(8192, 2), bf16::from_f32);
    check(gpu, &Scoring::with_single_nans(8300, 2), f16::from_f32);
}

fn extreme_numbers(gpu: &Gpu) {
    let logits = [f32::MAX, 2e38, 77.7, 1e-44, 0.0, -1e-9, -200.3, f32::MIN];
    for (first, temperature) in [(0, 1e38), (0, 1.0), (2, 1e-40), (2, 0.7), (3, 1e-6), (4, 0.0), (7, 1e7)] {
        check(gpu, &Scoring::of_row(&logits[first..], temperature, 8), |logit| logit);
    }
}

/// A graph reads the temperature anew, and takes a negative one for 0. The indices have 32 bits.
fn in_a_graph(gpu: &Gpu) {
    let (env, host) = (env(gpu), Vec::from_iter((0..9000).map(noise)));
    let (logits, mut temperature) = (upload(gpu, &host), upload(gpu, &[1.0]));
    let (mut best, mut tokens) = (upload(gpu, &[7.0; 3]), upload(gpu, &[-7i32; 3]));
    let job = log_softmax_topk(Segments::rows(&logits, 1, 9000), 3, &mut best, &mut tokens)
        .temperature(Deferred::new(&temperature));
    let mut workspace = workspace(gpu, job.workspace_bytes(&env));
    job.prepare(&env).unwrap();
    // SAFETY: everything lives until the graph has been launched and waited for, and only this stream uses it.
    let graph = captured(gpu, || unsafe { job.workspace(&mut workspace).capture(&env) }.unwrap());
    for (given, meant) in [(0.5, 0.5), (-1.0, 0.0)] {
        gpu.stream().memcpy_htod(&[given, 0.0], &mut temperature).unwrap();
        graph.launch().unwrap();
        let expected = Scoring::of_row(&host, meant, 3).on_cpu(|logit| logit);
        assert_eq!(download(gpu, &best), *expected.0);
        assert_eq!(Vec::from_iter(download(gpu, &tokens).into_iter().map(i64::from)), expected.1);
    }
}
