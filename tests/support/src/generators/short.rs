//! Generates requests on short segments, either with a small `k`, as in expert routing, or with any `k`.

use super::{Case, Distribution, Shape, keys, pick, rng};
use crate::key::TestKey;
use crate::request::Filling;
use crate::request::{Bound, Direction, Form, IndexType, Int, Number, Order, Request, Requirement, Written};
use cluster_topk::NanOrder;
use rand::RngExt;

/// Returns a random case that selects up to `max_k` items from each of `count` segments, which have up to
/// `longest` contiguous keys. `longest` must be more than 16.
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
        fill: Filling::random(rng),
        ..Request::single(0)
    };
    let distribution = Distribution::random(rng);
    Case { keys: keys(rng, distribution, count * pitch), request }
}

/// Returns a case whose row length and `k` are known on the host, with a random contract, stride and output.
/// Half of the cases also have a random NaN order, and may compare magnitudes or sort their items by index.
#[must_use]
pub fn known_rows<K: TestKey>(seed: u64, Shape { segments, row, k }: Shape) -> Case<K> {
    let rng = &mut rng(seed);
    let stride = pick(rng, &[1, 1, 1, 3]);
    let pitch = row * stride + pick(rng, &[0, 0, 1, 16]);
    let mut request = Request {
        seed,
        form: Form::Rows { count: segments, size: Number::plain(row), pitch: Some(pitch) },
        stride,
        k: Number::plain(k),
        output_pitch: pick(rng, &[None, None, Some(k + 3)]),
        requirement: pick(rng, &Vec::from_iter(Requirement::meanings())),
        direction: pick(rng, &[Direction::Largest, Direction::Smallest]),
        written: pick(rng, &Written::ALL),
        fill: Filling::random(rng),
        ..Request::single(0)
    };
    if rng.random() {
        request.written = Written::KeysAndIndices(IndexType::U32);
        request.options.nans = pick(rng, &NanOrder::ALL);
        request.options.by_magnitude = rng.random();
        if rng.random_bool(0.3) {
            request.requirement.order = Some(Order::SortedByIndex);
        }
    }
    let distribution = Distribution::random(rng);
    Case { keys: keys(rng, distribution, segments * pitch), request }
}
