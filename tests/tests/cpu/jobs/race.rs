//! Tests that the exponential race samples each token with the right frequency, and that rounding and filters
//! rarely or never change its winner. The tests of `abi` cover its random variates.

use cluster_topk::prelude::*;
use cluster_topk::sampling::{Draw, IntoParameter, filter_logits, sample, sample_all};
use cluster_topk_tests::generators::rng;
use cluster_topk_tests::sampling::{Case, RARE_SEEDS};
use half::bf16;
use rand::RngExt;

/// So many draws from one row: the seeds count up, or the positions, or the rows of one seed.
fn drawn(logits: &[f32], draws: usize) -> [Vec<i32>; 3] {
    let counted = Vec::from_iter(0..draws as u64);
    let each = || DeferredSequence::new(&counted).into_parameter();
    let (fives, one) = (vec![5; draws], || 5.into_parameter());
    [(each(), one()), (DeferredSequence::new(&fives).into_parameter(), each()), (one(), one())].map(
        |(seed, position)| {
            let (rows, mut tokens) = (Segments::rows(logits, draws, logits.len()).pitch(0), vec![-7; draws]);
            sample_all(rows, Draw { seed, position }, &mut tokens).run(&Env::cpu()).unwrap();
            tokens
        },
    )
}

/// Pearson's statistic of the cells that `cell_of` gives, which have these weights.
fn chi_squared(tokens: &[i32], weights: &[f64], cell_of: impl Fn(i32) -> usize) -> f64 {
    let mut found = vec![0.0; weights.len()];
    tokens.iter().for_each(|&token| found[cell_of(token)] += 1.0);
    let per_weight = tokens.len() as f64 / weights.iter().sum::<f64>();
    found
        .iter()
        .zip(weights)
        .map(|(found, weight)| (found - weight * per_weight).powi(2) / (weight * per_weight))
        .sum()
}

#[test]
fn light_tokens_beside_a_heavy_one_are_drawn_at_their_rate() {
    let mut logits = vec![-12.5; 150_001];
    logits[150_000] = 0.0;
    let mut weights = [30_000.0 * (-12.5f64).exp(); 6];
    weights[5] = 1.0;
    for tokens in drawn(&logits, 1500) {
        // The quantile 0.999 for five degrees of freedom.
        let found = chi_squared(&tokens, &weights, |token| token as usize / 30_000);
        assert!(found < 20.52, "{found}");
    }
}

#[test]
fn tokens_that_differ_by_powers_of_two_are_drawn_at_their_rate() {
    let mut logits = vec![f32::NEG_INFINITY; (1 << 15) + 1];
    for nth in 0..17 {
        logits[1 << nth >> 1] = nth as f32 / -8.0;
    }
    let weights = Vec::from_iter((0..17).map(|nth| (f64::from(nth) / -8.0).exp()));
    for tokens in drawn(&logits, 10_000) {
        // The quantile 0.999 for 16 degrees of freedom.
        let found = chi_squared(&tokens, &weights, |token| token.cast_unsigned().bit_width() as usize);
        assert!(found < 39.25, "{found}");
    }
}

/// Only the bits of a variate beyond its first word let such a token win.
#[test]
fn a_token_with_a_probability_of_2_to_the_minus_36_can_win() {
    for (seed, token) in RARE_SEEDS {
        for tail in [2000, 151_936] {
            let case = Case::with_tail(tail, -25.0, seed);
            let drawn = case.on_cpu(|logit| logit);
            case.check(&drawn);
            assert_eq!(drawn.0, [token], "a tail of {tail}");
            let (unsorted, expected) = case.without_survivors(drawn);
            assert!(unsorted.on_cpu(|logit| logit) == expected, "a tail of {tail}, without a sort");
        }
        assert_eq!(Case::with_tail(2000, -32.0, seed).on_cpu(|logit| logit).0, [0]);
    }
}

const ROWS: usize = 1000;
const LENGTH: usize = 2000;

fn tokens_of(logits: &[f32], (k, min_p, top_p): (usize, f32, f32)) -> Vec<i32> {
    let mut tokens = vec![-7; ROWS];
    let sampling =
        sample(Segments::rows(logits, ROWS, LENGTH), k, Draw { seed: 3, position: 1 }, &mut tokens);
    sampling.min_p(min_p).top_p(top_p).run(&Env::cpu()).unwrap();
    tokens
}

fn random_logits(seed: u64, scale: f32) -> Vec<f32> {
    let random = &mut rng(seed);
    (0..ROWS * LENGTH).map(|_| scale * (random.random::<f32>() + random.random::<f32>() - 1.0)).collect()
}

/// A draw by a cumulative sum would change nearly all of them.
#[test]
fn other_rounding_changes_few_tokens() {
    let (logits, noise) = (random_logits(1, 6.0), random_logits(2, 0.025));
    let rounded = |logit: f32| bf16::from_f32(logit).to_f32();
    let other = Vec::from_iter(logits.iter().zip(noise).map(|(logit, noise)| rounded(logit + noise)));
    let logits = Vec::from_iter(logits.into_iter().map(rounded));
    for filters in [(0, 0.0, 1.0), (0, 0.0, 0.9)] {
        let both = tokens_of(&logits, filters).into_iter().zip(tokens_of(&other, filters));
        let changed = both.filter(|(one, other)| one != other).count();
        assert!((1..30).contains(&changed), "{changed} of {ROWS} with {filters:?}");
    }
}

#[test]
fn a_filter_that_keeps_the_winner_does_not_change_the_token() {
    let logits = random_logits(4, 6.0);
    let unfiltered = tokens_of(&logits, (0, 0.0, 1.0));
    for filters @ (k, min_p, top_p) in [(50, 0.0, 1.0), (1100, 0.0, 0.8), (0, 0.1, 1.0), (0, 0.0, 0.6)] {
        let mut kept = vec![0.0; logits.len()];
        let filtering = filter_logits(Segments::rows(&logits, ROWS, LENGTH), k, &mut kept);
        filtering.min_p(min_p).top_p(top_p).run(&Env::cpu()).unwrap();
        let tokens = tokens_of(&logits, filters);
        assert_eq!(tokens, tokens_of(&kept, (0, 0.0, 1.0)), "{filters:?}");
        let keeps = Vec::from_iter(
            (0..ROWS).filter(|&row| kept[row * LENGTH + unfiltered[row] as usize].is_finite()),
        );
        assert!((200..ROWS).contains(&keeps.len()), "{filters:?}");
        assert!(keeps.iter().all(|&row| tokens[row] == unfiltered[row]), "{filters:?}");
    }
}
