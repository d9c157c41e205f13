//! Generates segments whose best keys are close together or evenly spaced.
//!
//! Kernels estimate the k-th key from a sample, or from the best key of each thread. For keys in random
//! order, the estimate is almost always good. For these keys it is often wrong, which exercises the code that
//! detects a wrong estimate and recovers.

use super::{Case, Distribution, keys, log_uniform, pick, rng};
use crate::key::TestKey;
use crate::request::{Direction, Request, Requirement};
use rand::RngExt;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha12Rng;

/// Returns a case with one segment of `len` keys, where `len` is at least 1. Its random choices are
/// independent of each other.
#[must_use]
pub fn skewed<K: TestKey>(seed: u64, len: usize) -> Case<K> {
    let rng = &mut rng(seed ^ 0x5ce3);
    let k = if rng.random() { 1 + log_uniform(rng, len - 1) } else { rng.random_range(1..=len.min(100)) };
    let direction = pick(rng, &[Direction::Largest, Direction::Smallest]);
    let requirement = pick(rng, &Requirement::meanings().collect::<Vec<_>>());
    let distribution = if rng.random() { Distribution::Bits } else { Distribution::random(rng) };

    let mut sorted: Vec<K> = keys(rng, distribution, len);
    sorted.sort_by(|&l, &r| if direction == Direction::Largest { r.order(l) } else { l.order(r) });
    let count = pick(rng, &[k / 2, k - 1, k, k + 1, 2 * k, 4 * k, 20 * k]).clamp(1, len);
    let (best, others) = sorted.split_at_mut(count);
    if rng.random_bool(0.6) {
        // The last of them tie, or all.
        let ties = &mut best[pick(rng, &[0, 0, count.min(k) / 2, count.min(k) - 1])..];
        ties.fill(ties[0]);
    }
    reorder(rng, best);
    reorder(rng, others);

    let mut is_best = places(rng, len, count);
    if rng.random() {
        is_best.reverse();
    }
    let (mut best, mut others) = (best.iter(), others.iter());
    let keys = is_best.iter().filter_map(|&is_best| if is_best { best.next() } else { others.next() });
    let request = Request { requirement, direction, seed, ..Request::single(k) };
    Case { keys: keys.copied().collect(), request }
}

/// Leaves sorted keys as they are, reverses them, or shuffles them.
fn reorder<K>(rng: &mut ChaCha12Rng, keys: &mut [K]) {
    match rng.random_range(0..4) {
        0 => {}
        1 => keys.reverse(),
        _ => keys.shuffle(rng),
    }
}

/// Marks `count` of `len` places: one run, or runs with a power of two as their period, so that few threads
/// or blocks get all of them.
fn places(rng: &mut ChaCha12Rng, len: usize, count: usize) -> Vec<bool> {
    let run: usize = if rng.random() { len } else { pick(rng, &[1, 2, 4, 16, 32, 128]) };
    let period = run << rng.random_range(1..8);
    let start = if rng.random_bool(0.2) { 0 } else { rng.random_range(0..len) };
    let (in_runs, between): (Vec<usize>, Vec<usize>) = (0..len).partition(|step| step % period < run);
    let mut marks = vec![false; len];
    for step in in_runs.into_iter().chain(between).take(count) {
        marks[(start + step) % len] = true;
    }
    marks
}
