//! Hard cases for a sampler that samples first and then verifies the winner with approximate sums (see
//! `docs/design.md`). In most of them, a filter's limit is so close to the winner that only exact sums can
//! decide.
//!
//! The *leader* is the current winner of the exponential race. If a filter rejects it, the sampler repeats
//! the race among the more likely tokens, which gives the next leader.

use crate::sampling::Case;
use crate::stored_draws::{Batch, Kind};
use cluster_topk::sampling::Among;
use cluster_topk_abi::sampling::ExponentialRace;

/// Steps of an `f32` from the share of the tokens before the leader. Top-p begins to keep it at about 8.
const STEPS: [i32; 9] = [-9000, -300, 0, 6, 7, 8, 9, 10, 9000];

/// Returns copies of one row, each with a slightly larger top-p. The first rows reject the first leader, and
/// the last rows keep it. The tokens that are more likely than the leader have a probability mass of at least
/// `share`.
#[must_use]
pub fn at_the_edge_of_top_p(kind: Kind, length: usize, min_p: f32, share: f64) -> Case {
    let case = Batch { kind, length, rules: &[0; STEPS.len()] }.case();
    let mut candidates = case.candidates(0, false);
    candidates.retain(|&(_, weight)| weight >= min_p.into());
    let before = |seed| weight(&candidates[..leader(&candidates, seed)]) / weight(&candidates);
    let seed = (0..).find(|&seed| (share..0.995).contains(&before(seed))).unwrap();
    Case {
        top_ps: around(before(seed)).into(),
        min_ps: vec![min_p; STEPS.len()],
        seeds: vec![seed; STEPS.len()],
        ..case
    }
}

/// Returns two copies of one row, with a top-k and a top-p over the whole vocabulary. The first row's top-k
/// ends just before the leader, and the second row's top-k ends with the leader.
#[must_use]
pub fn at_the_edge_of_top_k(kind: Kind, length: usize, k: usize) -> Case {
    let case = Batch { kind, length, rules: &[0; 2] }.case().among_vocabulary();
    let candidates = case.candidates(0, false);
    let seed = (0..).find(|&seed| leader(&candidates[..=k], seed) == k).unwrap();
    Case { ks: vec![k as i32, k as i32 + 1], top_ps: vec![0.9999; 2], seeds: vec![seed; 2], ..case }
}

/// So many rows, in each of which only `count` tokens are possible, and about equally likely.
fn of_few_tokens(rows: usize, length: usize, count: usize) -> Case {
    let mut case = Batch { kind: Kind::Flat, length, rules: &vec![0; rows] }.case();
    for row in case.logits.chunks_mut(length + 1) {
        row[..length].fill(f32::NEG_INFINITY);
        (0..count).for_each(|rank| row[rank * 7919 % length] = rank as f32 / -4096.0);
    }
    case
}

/// Returns a row whose top-p of 0.7 rejects the first `leaders` leaders.
#[must_use]
pub fn with_removed_leaders(length: usize, leaders: usize) -> Case {
    let case = of_few_tokens(1, length, 60);
    let candidates = case.candidates(0, false);
    let loses = |&seed: &u64| {
        (0..leaders)
            .try_fold(60, |racing, _| Some(leader(&candidates[..racing], seed)).filter(|&rank| rank > 42))
            .is_some()
    };
    Case { seeds: Vec::from_iter((0..).find(loses)), top_ps: vec![0.7], ..case }
}

/// Returns rows whose first leader is rejected, and whose second leader is right at a filter's limit. That
/// filter is top-k in the last two rows, and top-p in the others.
#[must_use]
pub fn with_a_second_leader_at_the_edge(length: usize) -> Case {
    let (rows, rank) = (STEPS.len() + 2, 9);
    let case = of_few_tokens(rows, length, 12).among_vocabulary();
    let candidates = case.candidates(0, false);
    let is_second = |&seed: &u64| leader(&candidates, seed) == 10 && leader(&candidates[..10], seed) == rank;
    let share = weight(&candidates[..rank]) / weight(&candidates);
    Case {
        top_ps: around(share).into_iter().chain([0.9999; 2]).collect(),
        ks: [-1; STEPS.len()].into_iter().chain([rank as i32, rank as i32 + 1]).collect(),
        seeds: vec![(0..).find(is_second).unwrap(); rows],
        ..case
    }
}

fn weight(tokens: &[(i32, f64)]) -> f64 {
    tokens.iter().map(|(_, weight)| weight).sum()
}

fn around(share: f64) -> [f32; STEPS.len()] {
    STEPS.map(|step| f32::from_bits((share as f32).to_bits().wrapping_add_signed(step)))
}

/// The rank of the first in the race.
fn leader(candidates: &[(i32, f64)], seed: u64) -> usize {
    let race = ExponentialRace::new(seed, 0, 0, false);
    let scores =
        candidates.iter().map(|&(token, weight)| weight / f64::from(race.random_variate(token as u32)));
    scores.enumerate().max_by(|one, other| one.1.total_cmp(&other.1)).unwrap().0
}

/// Asserts that `draw` samples the same tokens as a full sort. `draw` gets the case without the survivor
/// outputs, so that it can sample first and then verify.
///
/// # Panics
///
/// Panics if the tokens differ. It also panics if the first and the last row give the same token, because the
/// rows then do not cross the filter's limit.
pub fn assert_tokens_match_full_sort(case: &Case, draw: impl FnOnce(&Case) -> Vec<i32>) {
    let sorted = Case { wants_survivors: true, ..case.clone() };
    let expected = sorted.on_cpu(|logit| logit);
    sorted.check(&expected);
    assert_ne!(expected.0.first(), expected.0.last(), "the rows do not cross the edge");
    assert_eq!(draw(&without_exact_weight_outputs(case.clone())), expected.0);
}

/// Returns `case` without the outputs that need the exact total weight of the survivors.
#[must_use]
pub fn without_exact_weight_outputs(case: Case) -> Case {
    Case { wants_survivors: false, among: Among::Vocabulary, ..case }
}
