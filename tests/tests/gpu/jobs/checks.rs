//! Tests sampling from long rows in the mode where the kernel samples first and then verifies the winner.

use super::sampling::drawn;
use super::whole_rows::engines;
use crate::emulated;
use crate::harness::Tests;
use crate::hostile::are_changing;
use cluster_topk::Gpu;
use cluster_topk_tests::checked_draws::{
    assert_tokens_match_full_sort, at_the_edge_of_top_k, at_the_edge_of_top_p,
    with_a_second_leader_at_the_edge, with_removed_leaders, without_exact_weight_outputs,
};
use cluster_topk_tests::sampling::Case;
use cluster_topk_tests::stored_draws::{Batch, Kind, LENGTHS, RULES};
use cluster_topk_tests::with_logit_type;

pub(super) fn add(tests: &mut Tests) {
    tests.add("small::checks_at_the_edge_of_top_p", |device| edge_of_top_p(device.runner.gpu()));
    tests.add("small::checks_at_the_edge_of_top_k", |device| edge_of_top_k(device.runner.gpu()));
    tests.add("small::checks_give_stored_tokens", |device| stored_tokens(device.runner.gpu()));
    tests.add("small::checks_of_later_leaders", |device| later_leaders(device.runner.gpu()));
    tests.add("small::checks_of_many_races", |device| many_races(device.runner.gpu()));
}

/// The shortest row that a cluster shares, or on a GPU a whole vocabulary.
fn length() -> usize {
    if emulated::is_used() { 16_500 } else { LENGTHS[1] }
}

fn edge_of_top_p(gpu: &Gpu) {
    let engines = engines(gpu);
    for (nth, (kind, min_p)) in
        [(Kind::Flat, 0.0), (Kind::FlatBf16, 0.01), (Kind::Tied, 0.0)].iter().enumerate()
    {
        let case = at_the_edge_of_top_p(*kind, length(), *min_p, 0.75);
        with_logit_type!(kind, convert => assert_tokens_match_full_sort(&case, |case| drawn(&engines[nth], case, convert).0));
    }
}

fn edge_of_top_k(gpu: &Gpu) {
    let engines = engines(gpu);
    let cases = [(Kind::Flat, 50), (Kind::FlatBf16, 300), (Kind::OddF16, 20), (Kind::Masked, 64)];
    for (nth, (kind, k)) in cases.into_iter().enumerate() {
        let case = at_the_edge_of_top_k(kind, length(), k);
        let engine = &engines[nth % 3];
        with_logit_type!(kind, convert => assert_tokens_match_full_sort(&case, |case| drawn(engine, case, convert).0));
    }
}

fn stored_tokens(gpu: &Gpu) {
    let (engines, all) = (engines(gpu), Vec::from_iter(0..RULES.len()));
    let (length, rules) =
        if emulated::is_used() { (LENGTHS[0], &[0, 4][..]) } else { (LENGTHS[1], &all[..]) };
    for (nth, kind) in Kind::ALL.into_iter().enumerate() {
        let batch = Batch { kind, length, rules };
        let case = without_exact_weight_outputs(batch.case());
        with_logit_type!(kind, convert => batch.check_tokens(&drawn(&engines[nth % 3], &case, convert).0));
    }
}

/// With the least top-p that is checked, three rows of ten lose their first leader, and some the next ones.
fn many_races(gpu: &Gpu) {
    let rows = if emulated::is_used() { 12 } else { 300 };
    for (engine, kind) in engines(gpu)[1..].iter().zip([Kind::Flat, Kind::Peaked]) {
        let case = Batch { kind, length: 16_500, rules: &vec![0; rows] }.case();
        compare(engine, Case { seeds: (0..rows as u64).collect(), top_ps: vec![0.7; rows], ..case });
    }
}

/// The fifth race is the last before a search. The pass that removes a leader also checks the next.
fn later_leaders(gpu: &Gpu) {
    let engines = engines(gpu);
    for (engine, leaders) in engines.iter().zip([4, 5, 5]) {
        compare(engine, with_removed_leaders(16_500, leaders));
    }
    let case = with_a_second_leader_at_the_edge(16_500);
    assert_tokens_match_full_sort(&case, |case| drawn(&engines[1], case, |logit| logit).0);
}

fn compare(gpu: &Gpu, case: Case) {
    let expected = case.on_cpu(|logit| logit).0;
    let found = drawn(gpu, &without_exact_weight_outputs(case), |logit| logit).0;
    assert!(are_changing() || found == expected, "{found:?} for {expected:?}");
}

/// Makes calls that reach every barrier of the verification, for the tests in `hostile`. They have a rejected
/// winner, a winner that needs the exact search, and a winner at the limit of top-k.
pub(super) fn reach_every_barrier(gpu: &Gpu) {
    let edge = at_the_edge_of_top_p(Kind::Flat, 16_500, 0.0, 0.75);
    let row = |top_p| Case { rows: 1, top_ps: vec![top_p], ..edge.clone() };
    // All logits are the best, and the first is not the leader.
    let equal = Case { logits: vec![1.0; 16_501], ..row(0.8) };
    for engine in &engines(gpu)[1..] {
        let joint = at_the_edge_of_top_k(Kind::Flat, 16_500, 50);
        for case in [row(0.7), row(edge.top_ps[5]), equal.clone(), Case { rows: 1, ..joint }] {
            compare(engine, case);
        }
    }
}
