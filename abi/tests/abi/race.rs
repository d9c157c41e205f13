//! Tests the random variates of the exponential race, the bounds on its scores, and the min-p cutoff.

use cluster_topk_abi::sampling::{ExponentialRace, SamplingRule, ScoreBounds};

/// Returns how many standard deviations Pearson's chi-squared statistic is from its mean. `cells` holds the
/// counts of equally likely outcomes.
fn deviations(cells: &[u32]) -> f64 {
    let expected = f64::from(cells.iter().sum::<u32>()) / cells.len() as f64;
    let squares: f64 = cells.iter().map(|&found| (f64::from(found) - expected).powi(2) / expected).sum();
    let freedom = cells.len() as f64 - 1.0;
    (squares - freedom) / (2.0 * freedom).sqrt()
}

/// Maps an exponential variate to one of `cells` equally likely cells.
fn cell(variate: f32, cells: usize) -> usize {
    ((-(-f64::from(variate)).exp_m1() * cells as f64) as usize).min(cells - 1)
}

/// Runs a chi-squared test on the pairs of variates that `pair` returns for the inputs 0, 1, 2 and so on.
fn assert_independent(name: &str, pair: impl Fn(u64) -> [f32; 2]) {
    let mut cells = [0; 256];
    for [first, second] in (0..40_000).map(pair) {
        cells[16 * cell(first, 16) + cell(second, 16)] += 1;
    }
    assert!(deviations(&cells).abs() < 4.5, "{name}: {}", deviations(&cells));
}

fn race(seed: u64, position: u64) -> ExponentialRace {
    ExponentialRace::new(seed, position, 0, false)
}

#[test]
fn tokens_that_differ_by_a_power_of_two_are_independent() {
    for (bit, token) in (0..31).flat_map(|bit| [(bit, 0), (bit, 0x2b5c_3d17)]) {
        let tokens = [token, token ^ 1 << bit];
        assert_independent(&format!("{tokens:?}"), |seed| {
            tokens.map(|token| race(seed, 0).random_variate(token))
        });
    }
}

/// Small variates are tested separately, because only they can win.
#[test]
fn a_small_variate_says_nothing_about_that_of_another_token() {
    for bit in 0..18 {
        let mut cells = [0; 64];
        for race in (0..4000).map(|seed| race(seed, 1)) {
            for token in
                (0..256).map(|token| 1031 * token).filter(|&token| race.random_variate(token) < 1.0 / 64.0)
            {
                cells[cell(race.random_variate(token ^ 1 << bit), 64)] += 1;
            }
        }
        assert!(deviations(&cells).abs() < 4.5, "bit {bit}: {}", deviations(&cells));
    }
}

#[test]
fn neighbouring_seeds_positions_and_rows_are_independent() {
    for step in [1, 1 << 32] {
        assert_independent("seeds", |nth| {
            [0, 1].map(|next| race((2 * nth + next) * step, 3).random_variate(7))
        });
        assert_independent("positions", |nth| {
            [0, 1].map(|next| race(3, (2 * nth + next) * step).random_variate(7))
        });
        let of_row = |seed, row| ExponentialRace::new(seed, 0, row, true).random_variate(7);
        assert_independent("a row and a seed", |nth| {
            [of_row(2 * nth * step, 1), of_row((2 * nth + 1) * step, 0)]
        });
    }
    assert_independent("rows", |nth| {
        [0, 1].map(|next| ExponentialRace::new(42, 0, 2 * nth as u32 + next, true).random_variate(7))
    });
    assert_independent("both", |nth| {
        [race(nth, nth + 1).random_variate(7), race(nth + 1, nth).random_variate(7)]
    });
}

/// Returns `race` with the third word of its key changed, such that `token` gets the smallest of all 2^32
/// random words. The third word is added last, so over its range the variate wraps around exactly once. A
/// bisection finds that point.
fn with_smallest_word(race: ExponentialRace, token: u32) -> ExponentialRace {
    let variate = |word: u32| with_third_word(race, word).random_variate(token);
    let (mut low, mut high) = (0, 1u64 << 32);
    while high - low > 1 {
        let middle = low.midpoint(high);
        *(if variate(middle as u32) < variate(0) / 2.0 { &mut high } else { &mut low }) = middle;
    }
    with_third_word(race, high as u32)
}

fn with_third_word(mut race: ExponentialRace, word: u32) -> ExponentialRace {
    race.key[2] = word;
    race
}

/// A token with a probability of 2^−40 can win only with a variate this small.
#[test]
fn variates_below_the_least_word_are_spread_evenly() {
    let mut cells = [0; 512];
    for seed in 0..50_000 {
        let key = race(seed, 0);
        // The bisection needs a starting point from which the variate drops only once.
        if !(0.3..3.0).contains(&with_third_word(key, 0).random_variate(9)) {
            continue;
        }
        let scaled = f64::from(with_smallest_word(key, 9).random_variate(9)) * 2f64.powi(31);
        if scaled < 1.0 {
            cells[(scaled * 512.0) as usize] += 1;
        }
    }
    assert!(cells.iter().sum::<u32>() > 10_000 && deviations(&cells).abs() < 4.5, "{}", deviations(&cells));
}

/// Each token gets the highest logit for which the upper bound on its score is still below the lower bound on
/// the best token's score.
#[test]
fn a_token_below_the_bar_loses() {
    let mut close = 0;
    let bests = [0.0, 11.3, -700.0, 3e5, 1e-9, 2e37, 16_000.0, -1e9];
    for (seed, best) in (0..80_000).zip(bests.into_iter().cycle()) {
        let temperature = [1.0, 0.7, 1e-3, 40.0, 1e-12, 1e30, 1e-36][seed as usize % 7];
        let (race, rule) = (race(seed, 2), SamplingRule { temperature, ..SamplingRule::plain_softmax(best) });
        // The bounds are tight only for small variates, which few tokens have.
        let least = |first: u32| {
            (first..first + 64).min_by_key(|&token| race.random_variate(token).to_bits()).unwrap()
        };
        let (bounds, [leader, other]) = (ScoreBounds::new(race, rule), [0, 64].map(least));
        let bar = bounds.lower_bound(best, leader);
        let contends = |logit: f32| ScoreBounds::reaches_threshold(bounds.upper_bound(logit, other), bar);
        let (mut out, mut within) = (best - 50.0 * temperature - best.abs() / 1e4, best);
        if contends(out) {
            assert!(temperature < 1e-30 || bar == f32::NEG_INFINITY, "seed {seed}");
            continue;
        }
        for _ in 0..40 {
            let middle = out.midpoint(within);
            *(if contends(middle) { &mut within } else { &mut out }) = middle;
        }
        let [winning, losing] = [(best, leader), (out, other)].map(|(logit, token)| {
            (rule.race_entry(race, logit, token), race.score(rule.weight(logit), token))
        });
        assert!(winning.0 < losing.0, "seed {seed}");
        close += usize::from(losing.1 > 0.98 * winning.1);
    }
    assert!(close > 100, "only {close} cases have tried the slack");
}

/// A row that is only padding consists of such logits.
#[test]
fn few_equal_logits_contend_however_far_they_are_from_zero() {
    for best in [0.0, -16_000.0, 17_000.0, -1e9, f32::MIN] {
        let bounds = ScoreBounds::new(race(1, 0), SamplingRule::plain_softmax(best));
        let bar = (0..100_000).map(|token| bounds.lower_bound(best, token)).max_by(f32::total_cmp).unwrap();
        let contenders = (0..100_000)
            .filter(|&token| ScoreBounds::reaches_threshold(bounds.upper_bound(best, token), bar));
        assert!((1..=3).contains(&contenders.count()), "{best}");
    }
}

#[test]
fn a_token_has_the_numbers_of_its_id() {
    for (seed, first_id) in (0..2000).zip([1, 70_001, i32::MAX as u32 - 100].into_iter().cycle()) {
        let (whole, token) = (race(seed, 5), seed as u32 % 100);
        let shard = ExponentialRace { first_id, ..whole };
        assert_eq!(shard.random_variate(token).to_bits(), whole.random_variate(first_id + token).to_bits());
        let [of_shard, of_whole] = [(shard, token), (whole, first_id + token)].map(|(race, token)| {
            let bounds = ScoreBounds::new(race, SamplingRule::plain_softmax(3.0));
            [bounds.lower_bound(1.0, token), bounds.upper_bound(1.0, token)].map(f32::to_bits)
        });
        assert_eq!(of_shard, of_whole);
    }
}

/// Near the cutoff, rounding can make the weights non-monotonic in their last bit. Only there may a token's
/// weight disagree with the cutoff.
#[test]
fn min_p_cuts_at_the_logit_whose_weight_reaches_it() {
    let spread = (f32::MIN_POSITIVE.to_bits()..1f32.to_bits()).step_by(50_021).map(f32::from_bits);
    for min_p in spread.chain([1e-45, 0.05, 0.1, 0.5, 0.969_317_73, 1f32.next_down(), 1.0]) {
        let rule = SamplingRule { best_logit: 0.0, ..SamplingRule::new([1.0, min_p, 1.0]) };
        let cut = rule.min_exponent;
        assert!(
            (f64::from(cut) - f64::from(min_p).ln().clamp(-87.0, 0.0)).abs() < 2e-7 * (1.0 - f64::from(cut))
        );
        let below = if cut < -0.06 { cut.next_down() } else { cut - f32::EPSILON / 32.0 };
        assert!(rule.passes_min_p(cut) && !rule.passes_min_p(cut.next_down()), "{min_p}");
        assert!(rule.weight(cut) >= min_p, "{min_p}");
        assert!(
            rule.weight(below) < min_p || rule.weight(below) <= min_p.next_up() && min_p > 0.5,
            "{min_p}"
        );
    }
}
