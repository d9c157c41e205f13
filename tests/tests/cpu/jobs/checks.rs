//! Tests that sampling first and then verifying the winner gives the same tokens as a full sort, even if the
//! winner is right at a filter's limit.

use cluster_topk_tests::checked_draws::{
    assert_tokens_match_full_sort, at_the_edge_of_top_k, at_the_edge_of_top_p, without_exact_weight_outputs,
};
use cluster_topk_tests::sampling::Case;
use cluster_topk_tests::stored_draws::Kind;
use cluster_topk_tests::with_logit_type;

#[test]
fn top_p_within_rounding_of_the_leaders_sum() {
    for kind in Kind::ALL {
        for (length, min_p, share) in [(2000, 0.0, 0.3), (20_011, 0.0, 0.8), (9000, 1e-3, 0.5)] {
            let case = at_the_edge_of_top_p(kind, length, min_p, share);
            with_logit_type!(kind, convert => assert_tokens_match_full_sort(&case, |case| case.on_cpu(convert).0));
        }
    }
}

#[test]
fn top_k_that_ends_at_the_leader() {
    for kind in [Kind::Flat, Kind::FlatBf16, Kind::OddF16, Kind::Tied] {
        // Sorted candidates race, and the whole row.
        for (length, k) in [(5000, 1), (5000, 50), (3000, 1500)] {
            let case = at_the_edge_of_top_k(kind, length, k);
            with_logit_type!(kind, convert => assert_tokens_match_full_sort(&case, |case| case.on_cpu(convert).0));
        }
    }
}

#[test]
fn random_rules() {
    for seed in 0..300 {
        let case = Case::random(seed, 6, 256 + 9 * seed as usize, [0, 0, 40][seed as usize % 3]);
        let case = if seed % 2 == 0 { case.among_vocabulary() } else { case };
        let case = if seed % 5 == 0 { case.spread() } else { case };
        let sorted = case.on_cpu(|logit| logit);
        case.check(&sorted);
        assert_eq!(without_exact_weight_outputs(case).on_cpu(|logit| logit).0, sorted.0, "seed {seed}");
    }
}
