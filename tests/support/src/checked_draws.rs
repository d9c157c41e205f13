//! Draws that check the leader of their race by rough sums, with limits that only exact ones can tell.

use crate::sampling::Case;
use crate::stored_draws::{Batch, Kind};
use cluster_topk::sampling::Among;
use cluster_topk_abi::sampling::ExponentialRace;

/// Steps of an `f32` from the share of the tokens before the leader. Top-p begins to keep it at about 8.
const STEPS: [i32; 9] = [-9000, -300, 0, 6, 7, 8, 9, 10, 9000];

/// A row of this kind whose first leader is removed by the first rows' top-p, and kept by the last rows'. The
/// tokens before it have at least the `share`.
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

/// The same for the joint filters: the first row's top-k ends just before the leader, and the second one's with it.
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

/// A row whose top-p of 0.7 removes so many `leaders`, one after the other.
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

/// Rows whose first leader is removed, and whose second lies at the edge: of top-p, or in the last two of top-k.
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

/// Compares what `draw` gives without the survivors, so that it may check its leaders, with the tokens of a full
/// sort. The first and the last row must differ in those.
///
/// # Panics
///
/// If not.
pub fn assert_as_sorted(case: &Case, draw: impl FnOnce(&Case) -> Vec<i32>) {
    let sorted = Case { wants_survivors: true, ..case.clone() };
    let expected = sorted.on_cpu(|logit| logit);
    sorted.check(&expected);
    assert_ne!(expected.0.first(), expected.0.last(), "the rows do not cross the edge");
    assert_eq!(draw(&unweighed(case.clone())), expected.0);
}

/// The same case without any result that takes the exact weight of the survivors.
#[must_use]
pub fn unweighed(case: Case) -> Case {
    Case { wants_survivors: false, among: Among::Vocabulary, ..case }
}
