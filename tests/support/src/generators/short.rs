//! Requests for few items of short segments, as in expert routing.

use super::{Case, Distribution, keys, pick, rng};
use crate::key::TestKey;
use crate::request::{Bound, Direction, Form, Int, Number, Request, Requirement, Written};
use rand::RngExt;

/// The case of a seed: up to `max_k` items from each of `count` segments of up to `longest` contiguous keys.
/// `longest` is more than 16.
#[must_use]
pub fn short_segments<K: TestKey>(seed: u64, count: usize, longest: usize, max_k: usize) -> Case<K> {
    let rng = &mut rng(seed);
    let any = rng.random_range(1..=longest);
    let len = pick(rng, &[longest, longest, longest - 1, longest - 16, any, any % 12 + 1]);
    // Multiples of 16 keys are whole, aligned vectors for every key type.
    let unit = pick(rng, &[1, 16]);
    let pitch = len.next_multiple_of(unit);
    let lengths: Vec<i128> = (0..count).map(|_| (rng.random_range(0..=len) / unit * unit) as i128).collect();
    let rows = |size| Form::Rows { count, size, pitch: Some(pitch) };
    let form = match rng.random_range(0..4) {
        0 => {
            let offsets = (0..=count).map(|end| lengths[..end].iter().sum()).collect();
            Form::Ragged { offsets, int: Int::I32, max_length: Some(len as i64) }
        }
        1 => rows(Number::Sequence(lengths, Int::I32, Bound::Runtime(0, len as i64))),
        _ => rows(Number::plain(len)),
    };
    let k = if rng.random_bool(0.3) {
        let ks = (0..count).map(|_| rng.random_range(0..=max_k as i128)).collect();
        Number::Sequence(ks, Int::I32, Bound::Runtime(0, max_k as i64))
    } else {
        Number::plain(rng.random_range(1..=max_k))
    };
    let request = Request {
        seed,
        form,
        k,
        requirement: pick(rng, &Requirement::meanings().collect::<Vec<_>>()),
        direction: pick(rng, &[Direction::Largest, Direction::Smallest]),
        written: pick(rng, &Written::ALL),
        fill: rng.random(),
        ..Request::single(0)
    };
    let distribution = Distribution::random(rng);
    Case { keys: keys(rng, distribution, count * pitch), request }
}
