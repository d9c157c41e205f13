//! Tests `log_softmax_topk`: its accuracy, its handling of NaNs, its reproducibility and its errors.

use super::too_short;
use cluster_topk::env::Cpu;
use cluster_topk::prelude::*;
use cluster_topk::sampling::{Among, Draw, log_softmax_topk, sample_all};
use cluster_topk::{ArgumentName, BufferName, Error, Mask};
use cluster_topk_tests::floats::Floats;
use cluster_topk_tests::generators::rng;
use cluster_topk_tests::log_softmax::Scoring;
use cluster_topk_tests::sampling::Case;
use half::{bf16, f16};
use rand::RngExt;
use std::assert_matches;

#[test]
fn random_rows_match_the_reference() {
    let shapes = [(5, 9, 3), (4, 300, 50), (3, 9000, 20), (3, 20, 0), (2, 700, 700), (4, 3, 8), (6, 1, 1)];
    for seed in 0..280 {
        let call = Scoring::random(seed, shapes[seed as usize % 7]);
        let of_f32 = call.on_cpu(|logit| logit);
        assert!(call.on_cpu(f16::from_f32) == of_f32 && call.on_cpu(bf16::from_f32) == of_f32, "seed {seed}");
        let _ = Scoring { rows: call.rows.spread(), ..call }.on_cpu(|logit| logit);
    }
}

/// Equal logits make the rounding errors of their terms add up.
#[test]
fn long_flat_tails_stay_accurate() {
    let random = &mut rng(1);
    for _ in 0..150 {
        let (best, temperature) = (random.random_range(-40.0..40f32), random.random_range(0.1..3f32));
        let mut logits = vec![best - temperature * random.random_range(0.0..24f32); 100_000];
        (logits[7], logits[9]) = (best, best - 150.3);
        let _ = Scoring::of_row(&logits, temperature, 3).on_cpu(|logit| logit);
    }
    // The terms of the tail are far below the precision of a float beside 1, but not their sum.
    let mut logits = vec![-26.0; 1 << 22];
    logits[0] = 0.0;
    assert!(Scoring::of_row(&logits, 1.0, 1).on_cpu(|logit| logit).0[0] < -2e-5);
}

#[test]
fn extreme_numbers_match_the_reference() {
    let logits = [f32::MAX, 2e38, 1e30, 1e9, 77.7, 1e-30, 1e-44, 0.0, -0.0, -1e-9, -200.3, -1e30, f32::MIN];
    for first in 0..logits.len() {
        for temperature in [0.0, 1e-40, 1e-7, 1e-6, 0.7, 1.0, 1e6, 1e7, 1e38, f32::INFINITY] {
            let _ = Scoring::of_row(&logits[first..], temperature, logits.len()).on_cpu(|logit| logit);
        }
    }
}

#[test]
fn special_values() {
    let (none, infinite, nan) = (f32::NEG_INFINITY, f32::INFINITY, f32::NAN);
    let results =
        |best: [f32; 3], tokens: [i64; 3], sum| (Floats(best.into()), tokens.into(), Floats(vec![sum]));
    let scored = |logits: &[f32]| Scoring::of_row(logits, 1.0, 3).on_cpu(|logit| logit);
    assert_eq!(scored(&[none, none]), results([none; 3], [-1; 3], none));
    assert_eq!(scored(&[none, 5.0, none]), results([0.0, none, none], [1, -1, -1], 5.0));
    assert_eq!(scored(&[none, nan]), results([nan; 3], [-1; 3], nan));
    assert_eq!(scored(&[nan, 5.0, infinite]), results([nan; 3], [2, 1, -1], nan));
    let half = -std::f32::consts::LN_2;
    assert_eq!(scored(&[1.0, infinite, infinite]), results([half, half, none], [1, 2, 0], infinite));
}

#[test]
fn one_allowed_nan_makes_its_row_nan() {
    for (length, k) in [(1, 1), (3, 0), (5, 2), (300, 20), (9000, 3)] {
        let call = Scoring::with_single_nans(length, k);
        let (_, _, log_sum_exps) = call.on_cpu(bf16::from_f32);
        let are_nan = Vec::from_iter(log_sum_exps.iter().map(|sum| sum.is_nan()));
        assert_eq!(are_nan, [true, true, true, false, true, false]);

        // Sampling takes its log-probabilities from the raw logits, so a masked NaN shows there too.
        let sampling = Case { among: Among::Vocabulary, ..call.rows };
        let drawn = sampling.on_cpu(|logit| logit);
        assert!(drawn.3.iter().all(|log_probability| log_probability.is_nan()));
        assert_eq!(drawn.0, Case { among: Among::Survivors, ..sampling }.on_cpu(|logit| logit).0);
    }
}

#[test]
fn a_row_gives_the_same_bits_in_any_batch_on_any_threads_and_as_a_draw() {
    let (random, rows, length) = (&mut rng(2), 40, 20_001);
    let logits = Vec::from_iter((0..rows * length).map(|_| random.random_range(-9.0..9f32)));
    let scored = |logits: &[f32], threads: usize| {
        let rows = logits.len() / length;
        let (mut best, mut tokens) = (vec![0.0; rows * 4], vec![0u32; rows * 4]);
        let call = log_softmax_topk(Segments::rows(logits, rows, length), 4, &mut best, &mut tokens);
        call.run(&Env::new(Cpu::with_threads(threads).unwrap())).unwrap();
        best
    };
    let together = scored(&logits, 3);
    assert_eq!(Vec::from_iter(logits.chunks(length).flat_map(|row| scored(row, 1))), together);
    let (mut token, mut drawn) = ([0], [0.0]);
    let greedy = sample_all(&logits[..length], Draw { seed: 0, position: 0 }, &mut token).temperature(0.0);
    greedy.log_probabilities(Among::Vocabulary, &mut drawn).run(&Env::cpu()).unwrap();
    assert_eq!(drawn[0], together[0]);
}

#[test]
fn wrong_calls_write_nothing() {
    let (logits, env) = ([1f32, 2.0, 3.0, 4.0], Env::cpu());
    let (mut best, mut tokens, mut sums) = ([7.0; 4], [-7i32; 4], [7.0]);
    let rows = Segments::rows(&logits, 2, 2);
    let refused = log_softmax_topk(rows, 3, &mut best, &mut tokens).run(&env);
    assert_eq!(refused, too_short(BufferName::LogProbabilities, 6, 4));
    let refused = log_softmax_topk(rows, 2, &mut best, &mut tokens[..3]).run(&env);
    assert_eq!(refused, too_short(BufferName::Tokens, 4, 3));
    let refused = log_softmax_topk(rows, 2, &mut best, &mut tokens).log_sum_exps(&mut sums).run(&env);
    assert_eq!(refused, too_short(BufferName::LogSumExps, 2, 1));
    let refused = log_softmax_topk(rows, usize::MAX, &mut best, &mut tokens).run(&env);
    assert_matches!(refused, Err(Error::OutOfBounds { argument: ArgumentName::K, .. }));
    let temperatures = DeferredSequence::new(&[1.0, -1.0]);
    let refused = log_softmax_topk(rows, 2, &mut best, &mut tokens).temperature(temperatures).run(&env);
    assert_matches!(
        refused,
        Err(Error::BadParameter { argument: ArgumentName::Temperature, segment: Some(1), .. })
    );
    let beyond = Mask::rows(&[3u32], 1).row_map(&[0, 99]);
    for k in [0, 1] {
        let refused = log_softmax_topk(rows, k, &mut best, &mut tokens).mask(beyond).run(&env);
        assert_matches!(refused, Err(Error::OutOfBounds { argument: ArgumentName::MaskRow, .. }));
    }
    let sampling = sample_all(rows, Draw { seed: 0, position: 0 }, &mut tokens);
    let refused = sampling.ids(&[5, -1]).mask(beyond).run(&env);
    assert_matches!(refused, Err(Error::OutOfBounds { argument: ArgumentName::MaskRow, .. }));
    assert_eq!((best, tokens, sums), ([7.0; 4], [-7; 4], [7.0]));

    // Rows without logits are valid.
    log_softmax_topk(Segments::rows(&logits, 2, 0).pitch(5), 2, &mut best, &mut tokens).run(&env).unwrap();
    assert_eq!((best, tokens), ([f32::NEG_INFINITY; 4], [-1; 4]));
}
