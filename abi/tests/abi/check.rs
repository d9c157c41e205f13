//! Tests the approximate sums with which the sampler checks that the winning token passes the filters.

use cluster_topk_abi::sampling::{ApproximateSums, CheckOutcome, SamplingRule, SurvivalCheck};

const TEMPERATURES: [f32; 7] = [1e-6, 0.013, 0.6, 0.7, 1.0, 3.3, 1e6];

fn check(rule: SamplingRule) -> SurvivalCheck {
    SurvivalCheck::new(rule, [1000, 1000], false).unwrap()
}

/// The safety margin of the check depends on this error bound.
#[test]
fn a_rough_weight_is_within_256_roundings_of_the_rules() {
    let ways: [fn(f32, f32, f32) -> f32; 2] = [f32::mul_add, |a, b, c| a * b + c];
    for (temperature, best) in TEMPERATURES.into_iter().zip([0.0, 17.25, -300.0, 4.1, 0.0, 9.0, 1e7]) {
        let rule = SamplingRule { temperature, ..SamplingRule::plain_softmax(best) };
        for step in 0..100_000u32 {
            let logit = best - 42.99 * temperature * (step as f32 / 1e5);
            assert!(check(rule).counts_in_total(logit));
            for way in ways {
                let ratio =
                    f64::from(check(rule).approximate_weight(logit, way)) / f64::from(rule.weight(logit));
                assert!((ratio - 1.0).abs() < 256.0 / f64::from(1 << 24), "{logit} of {rule:?}: {ratio}");
            }
        }
    }
}

#[test]
fn the_total_has_exactly_the_tokens_that_min_p_admits() {
    let spread = (1e-18f32.to_bits()..1f32.to_bits()).step_by(100_003).map(f32::from_bits);
    for min_p in spread.chain([0.05, 0.1, 0.5, 1f32.next_down(), 1.0]) {
        for temperature in TEMPERATURES {
            let rule = SamplingRule { best_logit: 0.0, ..SamplingRule::new([temperature, min_p, 0.9]) };
            let cut = (rule.min_exponent * temperature).to_bits();
            for logit in (cut - 6..=cut + 6).map(f32::from_bits).chain([0.0, f32::NEG_INFINITY, f32::NAN]) {
                assert_eq!(
                    check(rule).counts_in_total(logit),
                    rule.passes_min_p(logit),
                    "{logit} of {rule:?}"
                );
            }
        }
    }
}

#[test]
fn a_token_is_before_the_leader_if_its_place_is() {
    let logits = [f32::INFINITY, 2.0, 1f32.next_up(), 1.0, 1e-45, 0.0, -0.0, -1e-45, -1.0, f32::MIN];
    for (logit, of_leader) in logits.into_iter().flat_map(|one| logits.map(|other| (one, other))) {
        let leader = SamplingRule::sort_key(of_leader, 5);
        for token in [4, 5, 6] {
            let is_before = SamplingRule::sort_key(logit, token) < leader;
            assert_eq!(
                SurvivalCheck::precedes_winner(logit, token, leader),
                is_before,
                "{logit} {token} {of_leader}"
            );
            assert_eq!(
                logit >= SurvivalCheck::min_logit_before_winner(token, leader),
                is_before,
                "{logit} {token} {of_leader}"
            );
        }
        assert!(!SurvivalCheck::precedes_winner(f32::NAN, 0, leader));
    }
}

#[test]
fn sums_near_the_limit_get_no_verdict() {
    let check = check(SamplingRule { top_p: 0.5, ..SamplingRule::plain_softmax(0.0) });
    let verdict = |weight_before, additions| {
        check.outcome(ApproximateSums { total_weight: 2.0, weight_before, tokens_before: 0 }, additions)
    };
    // The largest error of two sums, each of which is off by 256 roundings plus one for each addition.
    let off = |additions: f32| 2.0 * (256.0 + additions) / (1 << 24) as f32;
    for additions in [0, 1000, 1 << 21] {
        for before in [1.0 - off(additions as f32), 1.0, 1.0 + off(additions as f32)] {
            assert_eq!(verdict(before, additions), CheckOutcome::Inconclusive);
        }
    }
    assert_eq!([0.0, 0.999, 1.001].map(|before| verdict(before, 1000)), {
        use CheckOutcome::{Removed, Survives};
        [Survives, Survives, Removed]
    });
}

#[test]
fn top_p_of_what_top_k_leaves_has_no_check() {
    let rule = SamplingRule { top_p: 0.9, ..SamplingRule::plain_softmax(0.0) };
    assert!(SurvivalCheck::new(rule, [50, 1000], false).is_none());
    let joint = SurvivalCheck::new(rule, [50, 1000], true).unwrap();
    let verdict = |tokens_before| {
        joint.outcome(ApproximateSums { total_weight: 1e3, weight_before: 50.0, tokens_before }, 0)
    };
    assert_eq!([49, 50].map(verdict), [CheckOutcome::Survives, CheckOutcome::Removed]);
}
