//! Tests `sample`: its survivors against an `f64` reference, its token frequencies, its precision and its
//! errors.

use super::too_short;
use cluster_topk::prelude::*;
use cluster_topk::sampling::{Among, Draw, IntoParameter, sample, sample_all};
use cluster_topk::{ArgumentName, BufferName, Error};
use cluster_topk_tests::sampling::Case;
use half::{bf16, f16};

const DRAW: Draw<u64, u64> = Draw { seed: 1, position: 2 };

#[test]
fn survivors_are_those_of_a_reference_in_f64() {
    let small = (0..400).map(|seed| (seed, 1 + seed as usize % 90, seed as usize % 47));
    for (seed, length, k) in small.chain((0..4).map(|seed| (seed, 9000, 4096))) {
        let case = Case::random(seed, 5, length, k.min(length));
        let drawn = case.on_cpu(|logit| logit);
        case.check(&drawn);
        assert_eq!(case.on_cpu(f16::from_f32), drawn);
        assert_eq!(case.on_cpu(bf16::from_f32), drawn);
    }
}

#[test]
fn a_draw_without_a_sort_gives_the_tokens_of_one_with() {
    for seed in 0..60 {
        let length = 4097 + 53 * seed as usize;
        let case = Case::random(seed, 5, length, if seed % 4 == 0 { 4097 } else { length });
        let case = if seed % 3 == 0 { case.spread() } else { case };
        let drawn = case.on_cpu(|logit| logit);
        case.check(&drawn);
        let (case, expected) = case.without_survivors(drawn);
        let found = match seed % 3 {
            0 => case.on_cpu(|logit| logit),
            1 => case.on_cpu(f16::from_f32),
            _ => case.on_cpu(bf16::from_f32),
        };
        assert_eq!((found.0, found.3), (expected.0, expected.3), "seed {seed}");
    }
}

/// The first call sorts, since it returns the survivors.
#[test]
fn a_short_row_draws_the_same_without_a_sort() {
    for (seed, length) in (0..150).zip([12, 13, 33, 100, 511, 513, 1100].into_iter().cycle()) {
        let case = Case::random(seed, 5, length, length);
        let (mask, mut sorted) = (case.mask(), (vec![0; 5 * length], vec![0.0; 5 * length]));
        let [expected, found] = [Some(&mut sorted), None].map(|survivors| {
            let (mut tokens, mut log_probabilities) = ([9; 5], [9.0; 5]);
            let rows = Segments::rows(&case.logits, 5, length).pitch(length + 1);
            let draw = Draw { seed: DeferredSequence::new(&case.seeds), position: 0 };
            let mut sampling = sample_all(rows, draw, &mut tokens)
                .temperature(DeferredSequence::new(&case.temperatures))
                .top_p(DeferredSequence::new(&case.top_ps))
                .top_p_among([Among::Survivors, Among::Vocabulary][seed as usize % 2])
                .log_probabilities(case.among, &mut log_probabilities);
            if let Some((tokens, probabilities)) = survivors {
                sampling = sampling.survivors(tokens, probabilities);
            }
            if let Some(mask) = &mask {
                sampling = sampling.mask(mask.mask());
            }
            sampling.run(&Env::cpu()).unwrap();
            (tokens, log_probabilities.map(f32::to_bits))
        });
        assert_eq!(found, expected, "seed {seed}");
    }
}

/// Sorted and not, against the reference, and against a filter by top-p with a draw behind it.
#[test]
fn a_top_p_of_the_vocabulary_draws_the_tokens_of_two_calls() {
    let small = (0..200).map(|seed| (seed, 1 + seed as usize % 90, seed as usize % 47));
    let large = (0..16).map(|seed| (seed, 4097 + 53 * seed as usize, [50, 9000][seed as usize % 2]));
    let mut differing = 0;
    for (seed, length, k) in small.chain(large) {
        let plain = Case { among: Among::Survivors, ..Case::random(seed, 5, length, k.min(length)) };
        let case = plain.clone().among_vocabulary();
        let drawn = case.on_cpu(|logit| logit);
        case.check(&drawn);
        assert!(case.with_top_p_already_applied().on_cpu(|logit| logit) == drawn, "seed {seed}");
        differing += usize::from(plain.on_cpu(|logit| logit).1 != drawn.1);
        let (case, expected) = case.without_survivors(drawn);
        assert!(case.on_cpu(bf16::from_f32) == expected, "seed {seed}, without survivors");
    }
    assert!(differing > 20, "the choice has changed the survivors of {differing} cases");
}

#[test]
fn an_infinite_temperature_makes_the_candidates_equally_likely() {
    for (seed, length) in (0..12).zip([30, 5000].into_iter().cycle()) {
        let case = Case { temperatures: vec![f32::INFINITY; 3], ..Case::random(seed, 3, length, length) };
        let drawn = case.on_cpu(|logit| logit);
        case.check(&drawn);
        case.check_filtered(&case.filtered_on_cpu(|logit| logit, false), false);
        let (case, expected) = case.without_survivors(drawn);
        assert!(case.on_cpu(|logit| logit) == expected, "seed {seed}");
    }
    let (mut token, mut survivors, mut probabilities) = ([9], [9; 3], [9.0; 3]);
    let sampling =
        sample(&[-3e38f32, 3e38, f32::NEG_INFINITY], 3, DRAW, &mut token).temperature(f32::INFINITY);
    sampling.survivors(&mut survivors, &mut probabilities).run(&Env::cpu()).unwrap();
    assert_eq!((survivors, probabilities), ([1, 0, -1], [0.5, 0.5, 0.0]));
}

/// Sums of 64 bits would have to weigh so many tokens more coarsely.
#[test]
fn the_length_of_a_row_costs_no_precision() {
    let (mut logits, mut token, mut found) = (vec![-25f32; (1 << 23) + 1], [9], [9.0]);
    logits[0] = 0.0;
    let sampling = sample_all(&logits, DRAW, &mut token).log_probabilities(Among::Survivors, &mut found);
    sampling.run(&Env::cpu()).unwrap();
    let expected = -(f64::from(1 << 23) * (-25f64).exp()).ln_1p();
    assert!(token == [0] && (f64::from(found[0]) - expected).abs() < 2e-7, "{found:?} for {expected}");
}

#[test]
fn a_small_top_p_is_not_rounded() {
    let (logits, mut token, mut found) = (vec![3f32; 100_000], [9], [9.0]);
    let sampling = sample_all(&logits, DRAW, &mut token).top_p(1.000_005e-5);
    sampling.log_probabilities(Among::Survivors, &mut found).run(&Env::cpu()).unwrap();
    assert_eq!((-found[0]).exp().round(), 2.0);
}

#[test]
fn the_log_softmax_counts_a_long_tail() {
    let (mut logits, mut token, mut found) = (vec![-21.6f32; 200_000], [9], [9.0]);
    logits[5] = 0.0;
    let sampling = sample(&logits, 1, DRAW, &mut token).log_probabilities(Among::Vocabulary, &mut found);
    sampling.run(&Env::cpu()).unwrap();
    let expected = -(199_999.0 * (-21.6f64).exp()).ln_1p();
    assert!(token == [5] && (f64::from(found[0]) - expected).abs() < 2e-7, "{found:?} for {expected}");
}

#[test]
fn a_share_within_rounding_reaches_top_p() {
    for all in (2..40).chain([5000]) {
        for kept in (1..all).step_by(1 + all / 40) {
            let (mut token, mut found) = ([9], [9.0]);
            let logits = vec![3f32; all];
            let sampling = sample_all(&logits, DRAW, &mut token).top_p(kept as f32 / all as f32);
            sampling.log_probabilities(Among::Survivors, &mut found).run(&Env::cpu()).unwrap();
            assert_eq!((-found[0]).exp().round(), kept as f32, "of {all}");
        }
    }
}

#[test]
fn the_difference_of_huge_logits_does_not_overflow() {
    let (mut token, mut survivors, mut probabilities) = ([9], [9; 2], [9.0; 2]);
    let sampling = sample_all(&[-2e38f32, 2e38], DRAW, &mut token).temperature(1e38);
    sampling.survivors(&mut survivors, &mut probabilities).run(&Env::cpu()).unwrap();
    assert_eq!(survivors, [1, 0]);
    assert!((f64::from(probabilities[1]) - 1.0 / (1.0 + 4f64.exp())).abs() < 1e-7, "{probabilities:?}");
}

/// Ten classes of 420 equal logits. Top-p ends within the eighth.
#[test]
fn frequencies_without_top_k_pass_a_chi_squared_test() {
    const DRAWS: usize = 1500;
    let logits = Vec::from_iter((0..4200).map(|token| (token % 10) as f32 / -4.0));
    let weights = Vec::from_iter((0..10).map(|class| (f64::from(class) / -4.0 / 1.25).exp()));
    let nucleus = 0.9 * weights.iter().sum::<f64>();
    let (seeds, mut tokens) = (Vec::from_iter(0..DRAWS as u64), vec![0; DRAWS]);
    let draw = Draw { seed: DeferredSequence::new(&seeds), position: 3 };
    let sampling = sample_all(Segments::rows(&logits, DRAWS, 4200).pitch(0), draw, &mut tokens);
    sampling.temperature(1.25).top_p(0.9).run(&Env::cpu()).unwrap();
    // A cell is the first or the second half of a class.
    let (mut left, mut chi_squared) = (nucleus, 0.0);
    for cell in 0..20 {
        let share = (weights[cell as usize / 2] / 2.0).clamp(0.0, left);
        left -= share;
        let expected = DRAWS as f64 * share / nucleus;
        let found = tokens.iter().filter(|&&token| token % 10 * 2 + token / 2100 == cell).count() as f64;
        chi_squared += if found == expected { 0.0 } else { (found - expected).powi(2) / expected };
    }
    // The quantile 0.999 for 15 degrees of freedom.
    assert!(chi_squared < 37.70, "{chi_squared}");
}

#[test]
fn top_p_keeps_the_fewest_that_reach_it() {
    for (top_p, expected) in [(0.5, [0, 1, -1, -1]), (0.500_001, [0, 1, 2, -1]), (0.0, [0, -1, -1, -1])] {
        let (mut survivors, mut token, mut probabilities) = ([9; 4], [9], [9.0; 4]);
        let sampling = sample(&[3f32; 6], 4, DRAW, &mut token).top_p(top_p);
        sampling.survivors(&mut survivors, &mut probabilities).run(&Env::cpu()).unwrap();
        assert_eq!(survivors, expected);
    }
}

/// Whether the seed counts up or the position, and in whichever half.
#[test]
fn frequencies_pass_a_chi_squared_test() {
    const DRAWS: usize = 20_000;
    let logits = [0.5f32, 2.0, f32::NAN, -1.0, 1.0, 1.5, -9.0, 0.0];
    // Top-k removes −9, and top-p then −1.
    let weights = [0.5f64, 2.0, -1e9, -1e9, 1.0, 1.5, -1e9, 0.0].map(|logit| (logit / 1.25).exp());
    let expected = weights.map(|weight| DRAWS as f64 * weight / weights.iter().sum::<f64>());
    for (shift, counts_seeds) in [(0, true), (32, true), (0, false), (32, false)] {
        let counted = Vec::from_iter((0..DRAWS as u64).map(|number| number << shift));
        let (mut seed, mut position) =
            (DeferredSequence::new(&counted).into_parameter(), Deferred::new(&[5]).into_parameter());
        if !counts_seeds {
            (seed, position) = (position, seed);
        }
        let mut tokens = vec![0; DRAWS];
        let sampling =
            sample(Segments::rows(&logits, DRAWS, 8).pitch(0), 6, Draw { seed, position }, &mut tokens);
        sampling.temperature(1.25).top_p(0.95).run(&Env::cpu()).unwrap();
        let squares = (0..).zip(expected).map(|(token, expected)| {
            let found = tokens.iter().filter(|&&drawn| drawn == token).count() as f64;
            if found == expected { 0.0 } else { (found - expected).powi(2) / expected }
        });
        // The quantile 0.999 for four degrees of freedom.
        let chi_squared: f64 = squares.sum();
        assert!(chi_squared < 18.47, "{chi_squared}");
    }
}

#[test]
fn a_row_draws_the_same_in_any_batch_and_under_any_contract() {
    let case = Case { allowed: None, ..Case::random(3, 40, 50, 20) };
    let env = Env::cpu().require((GpuToGpu, PreferLargerIndex, Unsorted));
    for (row, expected) in case.on_cpu(|logit| logit).0.into_iter().enumerate() {
        let (draw, mut token) = (Draw { seed: case.seeds[row], position: case.positions[row] }, [9]);
        let k = (case.ks[row] as u32).min(20);
        let sampling = sample(&case.logits[row * 51..][..50], k, draw, &mut token);
        sampling
            .temperature(case.temperatures[row])
            .min_p(case.min_ps[row])
            .top_p(case.top_ps[row])
            .run(&env)
            .unwrap();
        assert_eq!(token, [expected]);
    }
}

#[test]
fn wrong_arguments_are_refused_and_nothing_is_written() {
    let (env, logits, mut tokens) = (Env::cpu(), [0f32; 6], [9; 2]);
    let rows = Segments::rows(&logits, 2, 3);
    let draw = || Draw { seed: DeferredSequence::new(&[1, 2]), position: 2 };
    let text = |result: Result<(), Error>| result.unwrap_err().to_string();
    let refused =
        sample(rows, 2, draw(), &mut tokens).temperature(DeferredSequence::new(&[1.0, f32::NAN])).run(&env);
    assert_eq!(text(refused), "the temperature of row 1 is NaN: it must be 0 or more");
    assert_eq!(
        text(sample(rows, 2, draw(), &mut tokens).top_p(1.5).run(&env)),
        "top-p is 1.5: it must be from 0 to 1"
    );
    let refused = sample(rows, 2, draw(), &mut tokens).min_p(Deferred::new(&[-0.5])).run(&env);
    assert_eq!(text(refused), "min-p is -0.5: it must be from 0 to 1");
    for (k, row) in [(&[2, 0], 1), (&[-1, 1], 0), (&[1, 3], 1)] {
        let refused = sample(rows, DeferredSequence::new(k).bounds(1..=2), draw(), &mut tokens).run(&env);
        let (argument, value) = (ArgumentName::K, k[row].into());
        assert_eq!(refused, Err(Error::OutOfBounds { argument, segment: Some(row), lo: 1, hi: 2, value }));
    }
    assert_eq!(sample(rows, 2, draw(), &mut tokens[..1]).run(&env), too_short(BufferName::Tokens, 2, 1));
    let one_seed = Draw { seed: DeferredSequence::new(&[1]), position: 0 };
    assert_eq!(sample(rows, 2, one_seed, &mut tokens).run(&env), too_short(BufferName::Seeds, 2, 1));
    let refused = sample(rows, 2, draw(), &mut tokens).top_p(Deferred::new(&[])).run(&env);
    assert_eq!(refused, too_short(BufferName::TopPs, 1, 0));
    let refused = sample(rows, 2, draw(), &mut tokens).survivors(&mut [0; 4], &mut [0.0; 3]).run(&env);
    assert_eq!(refused, too_short(BufferName::Probabilities, 4, 3));
    let refused =
        sample_all(rows, draw(), &mut tokens).log_probabilities(Among::Survivors, &mut [0.0]).run(&env);
    assert_eq!(refused, too_short(BufferName::LogProbabilities, 2, 1));
    let ragged = Segments::ragged(&logits, &[0, 3, 6]);
    assert_eq!(sample_all(ragged, draw(), &mut tokens).run(&env), Err(Error::NotRows));
    // Before the candidates are allocated.
    let huge = Segments::rows(&logits, 2, i32::MAX);
    assert_eq!(
        sample(huge, i32::MAX, draw(), &mut tokens).run(&env),
        too_short(BufferName::Keys, (1 << 32) - 2, 6)
    );
    assert_eq!(sample(ragged, 1, draw(), &mut tokens).run(&env), Err(Error::NotRows));
    assert_eq!(sample(Segments::rows(&logits, 0, 3), 1, draw(), &mut tokens).run(&env), Ok(()));
    assert_eq!(tokens, [9; 2]);
}
