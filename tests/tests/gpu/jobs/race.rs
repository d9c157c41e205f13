//! Tests sampling with scalar parameters, for which a kernel may find the likely winners of the exponential
//! race during its first pass. The other sampling tests pass per-row arrays.

use super::whole_rows::{engines, noise};
use super::{download, env, upload};
use crate::harness::Tests;
use crate::hostile::{are_changing, changing};
use cluster_topk::Gpu;
use cluster_topk::prelude::*;
use cluster_topk::sampling::{Among, Draw, sample};

pub(super) fn add(tests: &mut Tests) {
    tests.add("small::races_of_plain_calls", |device| plain_calls(device.runner.gpu()));
    tests.add("small::races_in_which_many_contend", |device| many_contend(device.runner.gpu()));
    tests.add("small::races_behind_a_long_first_pass", |device| long_rows(device.runner.gpu()));
}

/// `k`, temperature, min-p and top-p.
type Rule = (usize, f32, f32, f32);

/// Compares so many rows of the same logits and one seed with the CPU engine.
fn check(gpu: &Gpu, host: &[f32], rows: usize, (k, temperature, min_p, top_p): Rule, wants_logarithms: bool) {
    macro_rules! run {
        ($logits:expr, $out:expr, $env:expr) => {{
            let rows = Segments::rows($logits, rows, host.len()).pitch(0);
            let sampling = sample(rows, k, Draw { seed: 11, position: k as u64 }, &mut $out.0);
            let sampling = sampling.temperature(temperature).min_p(min_p).top_p(top_p);
            match wants_logarithms {
                true => sampling.log_probabilities(Among::Survivors, &mut $out.1).run($env).unwrap(),
                false => sampling.run($env).unwrap(),
            }
        }};
    }
    let mut expected = (vec![-7; rows], vec![7.0; rows]);
    let (logits, mut found) =
        (changing(upload(gpu, host)), (upload(gpu, &expected.0), upload(gpu, &expected.1)));
    run!(host, expected, &Env::cpu());
    run!(&logits, found, &env(gpu));
    let found = (download(gpu, &found.0), download(gpu, &found.1));
    assert!(
        are_changing() || found == expected,
        "{found:?} for {expected:?}, with {k} {temperature} {min_p} {top_p}"
    );
}

fn flat(token: usize) -> f32 {
    3.0 * noise(token)
}

fn peaked(token: usize) -> f32 {
    flat(token) + if token % 997 == 5 { 14.0 } else { 0.0 }
}

/// Min-p and top-k remove most favourites of the flat row, so that their threads read their tiles again.
fn plain_calls(gpu: &Gpu) {
    let rules = [(0, 1.0, 0.0, 1.0), (0, 0.7, 0.97, 1.0), (1025, 9.0, 0.0, 1.0), (0, 0.0, 0.0, 1.0)];
    let engines = engines(gpu);
    for (nth, (logit, rule)) in
        [flat, peaked].into_iter().flat_map(|logit| rules.map(|rule| (logit, rule))).enumerate()
    {
        check(&engines[nth % 3], &Vec::from_iter((0..17_000).map(logit)), 2, rule, nth % 5 == 1);
    }
}

/// The bounds of these scores tell little or nothing, in a long row and in that of a team.
fn many_contend(gpu: &Gpu) {
    type Logits = fn(usize) -> f32;
    let rows: [(Logits, f32); 5] = [
        (|token| 1e9 + 64.0 * flat(token), 100.0),
        (|token| if token % 3 == 0 { f32::MIN } else { f32::NAN }, 1.0),
        (|token| if token % 50 == 7 { f32::INFINITY } else { flat(token) }, f32::INFINITY),
        (|token| -f32::from_bits(token as u32 % 900), 1e-43),
        (|token| f32::from_bits(token as u32 % 2), 1e-36),
    ];
    let engines = engines(gpu);
    for (nth, (logit, temperature)) in rows.into_iter().enumerate() {
        for (length, rows) in [(8300, 1), (700, 3)] {
            let logits = Vec::from_iter((0..length).map(logit));
            check(&engines[nth % 3], &logits, rows, (0, temperature, 0.0, 1.0), false);
        }
    }
}

/// With so many tiles for each thread the first pass finds the favourites also before a top-p.
fn long_rows(gpu: &Gpu) {
    let [.., blocks] = engines(gpu);
    check(&blocks, &Vec::from_iter((0..90_000).map(flat)), 2, (0, 1.0, 0.0, 0.02), true);
}

/// Makes a call that reaches the barrier before the first pass, for the tests in `hostile`.
pub(super) fn reach_the_early_barrier(gpu: &Gpu) {
    for engine in &engines(gpu)[1..] {
        check(engine, &Vec::from_iter((0..17_000).map(flat)), 1, (0, 1.0, 0.0, 1.0), false);
    }
}
