//! The rough sums by which a draw checks the leader of its race.

use cluster_topk_abi::sampling::{Check, DrawRule, RoughSums, Verdict};

const TEMPERATURES: [f32; 7] = [1e-6, 0.013, 0.6, 0.7, 1.0, 3.3, 1e6];

fn check(rule: DrawRule) -> Check {
    Check::of(rule, [1000, 1000], false).unwrap()
}

/// The margin of a verdict rests on this bound.
#[test]
fn a_rough_weight_is_within_256_roundings_of_the_rules() {
    let ways: [fn(f32, f32, f32) -> f32; 2] = [f32::mul_add, |a, b, c| a * b + c];
    for (temperature, best) in TEMPERATURES.into_iter().zip([0.0, 17.25, -300.0, 4.1, 0.0, 9.0, 1e7]) {
        let rule = DrawRule { temperature, ..DrawRule::plain(best) };
        for step in 0..100_000u32 {
            let logit = best - 42.99 * temperature * (step as f32 / 1e5);
            assert!(check(rule).counts(logit));
            for way in ways {
                let ratio = f64::from(check(rule).rough_weight(logit, way)) / f64::from(rule.weight(logit));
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
            let rule = DrawRule { best: 0.0, ..DrawRule::new([temperature, min_p, 0.9]) };
            let cut = (rule.least_exponent * temperature).to_bits();
            for logit in (cut - 6..=cut + 6).map(f32::from_bits).chain([0.0, f32::NEG_INFINITY, f32::NAN]) {
                assert_eq!(check(rule).counts(logit), rule.admits(logit), "{logit} of {rule:?}");
            }
        }
    }
}

#[test]
fn a_token_is_before_the_leader_if_its_place_is() {
    let logits = [f32::INFINITY, 2.0, 1f32.next_up(), 1.0, 1e-45, 0.0, -0.0, -1e-45, -1.0, f32::MIN];
    for (logit, of_leader) in logits.into_iter().flat_map(|one| logits.map(|other| (one, other))) {
        let leader = DrawRule::place(of_leader, 5);
        for token in [4, 5, 6] {
            let is_before = DrawRule::place(logit, token) < leader;
            assert_eq!(Check::is_before(logit, token, leader), is_before, "{logit} {token} {of_leader}");
            assert_eq!(logit >= Check::least_before(token, leader), is_before, "{logit} {token} {of_leader}");
        }
        assert!(!Check::is_before(f32::NAN, 0, leader));
    }
}

#[test]
fn sums_near_the_limit_get_no_verdict() {
    let check = check(DrawRule { top_p: 0.5, ..DrawRule::plain(0.0) });
    let verdict =
        |before, additions| check.verdict(RoughSums { all: 2.0, before, tokens_before: 0 }, additions);
    // Two sums that are each off by 256 roundings and those of the additions.
    let off = |additions: f32| 2.0 * (256.0 + additions) / (1 << 24) as f32;
    for additions in [0, 1000, 1 << 21] {
        for before in [1.0 - off(additions as f32), 1.0, 1.0 + off(additions as f32)] {
            assert_eq!(verdict(before, additions), Verdict::Unclear);
        }
    }
    assert_eq!([0.0, 0.999, 1.001].map(|before| verdict(before, 1000)), {
        use Verdict::{Removed, Survives};
        [Survives, Survives, Removed]
    });
}

#[test]
fn top_p_of_what_top_k_leaves_has_no_check() {
    let rule = DrawRule { top_p: 0.9, ..DrawRule::plain(0.0) };
    assert!(Check::of(rule, [50, 1000], false).is_none());
    let joint = Check::of(rule, [50, 1000], true).unwrap();
    let verdict = |tokens_before| joint.verdict(RoughSums { all: 1e3, before: 50.0, tokens_before }, 0);
    assert_eq!([49, 50].map(verdict), [Verdict::Survives, Verdict::Removed]);
}
