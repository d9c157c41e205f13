//! The cases about sizes (SZ), strides and pitches (AL), and variable lengths (VL).

use super::*;
use crate::each_key_type;
use crate::request::{Bound, Filling};
use std::collections::BTreeSet;

/// Input: a `k` of 0 or above the length; empty segments, or none. Expected: min(`k`, length) items, and
/// nothing else.
pub fn sz1_none_all_and_more_than_all(engine: &impl Engine) {
    fn of<K: TestKey>(engine: &impl Engine) {
        for lens in [&[11][..], &[0], &[0, 5, 0], &[], &[0, 0, 0], &[1500, 0, 1, 1500]] {
            let total: usize = lens.iter().sum();
            let some = keys::<K>(&mut rng(1), Distribution::Boundary, total);
            let form = Form::Ragged { offsets: offsets_of(lens), int: Int::I32, max_length: None };
            let kinds =
                [Written::Keys, Written::Pairs(4), Written::Pairs(1), Written::Indices(IndexType::I32)];
            for written in kinds {
                for (seed, k) in (0..).zip([0, 1, 11, 12, i32::MAX as usize]) {
                    // Room for hardly more than the keys, and for the fill of every `k` but the last.
                    for pitch in BTreeSet::from([total + 1, 13.max(total + 1)].map(|room| k.min(room))) {
                        let fill = if k > pitch { Filling::None } else { Filling::Default };
                        let (form, output_pitch) = (form.clone(), Some(pitch));
                        let request =
                            Request { seed, form, written, output_pitch, fill, ..Request::single(k) };
                        engine.on_every_backend(&request, &some);
                    }
                }
            }
        }
    }
    macro_rules! of {
        ($name:ident, $t:ty) => {
            of::<$t>(engine)
        };
    }
    each_key_type!(of);
}

/// Input: lengths next to powers of two, up to the longest that fits in a block. Expected: the result of a
/// full sort.
pub fn sz2_either_side_of_powers_of_two(engine: &impl Engine) {
    fn of<K: TestKey>(engine: &impl Engine) {
        for exponent in 5..=14 {
            for n in [(1 << exponent) - 1, 1 << exponent, (1 << exponent) + 1] {
                let some = keys::<K>(&mut rng(n as u64), Distribution::Bits, n);
                both_ways(engine, &some, &[1, n / 2, n - 1, n]);
            }
        }
    }
    of::<f32>(engine);
    of::<i64>(engine);
    of::<u8>(engine);
}

/// Input: segments that do not fit in a thread block or its shared memory. Expected: the result of a full
/// sort.
pub fn sz4_wide_rows(engine: &impl Engine) {
    for n in [1025, 8192, 8193, 32_000, 128_256] {
        both_ways(engine, &vec![0.0f32; n], &[50, n]);
        both_ways(engine, &normal(4, n), &[50, n]);
    }
}

/// Input: more segments than a GPU runs at once, and more than 65,535. Expected: every row is processed.
pub fn many_segments(engine: &impl Engine) {
    for (count, len, k) in [(70_000, 3, 2), (66_001, 33, 5), (2000, 300, 40), (1500, 1100, 7)] {
        let some = keys::<u16>(&mut rng(count as u64), Distribution::Bits, count * len);
        let (form, written) = (rows(count, len), Written::Indices(IndexType::U32));
        engine.on_every_backend(&Request { form, requirement: ANY, written, ..Request::single(k) }, &some);
    }
}

/// Input: rows with a pitch, in a buffer that ends at the last key, and a small `k`. Expected: only `k`
/// elements of each output row change, and nothing is read past the end of the buffer.
pub fn al1_only_the_requested_slots(engine: &impl Engine) {
    // With the seed 0 a GPU's allocation ends there, too.
    let keys = normal(1, 512 + 257);
    for k in [1, 3, 5, 7] {
        for written in Written::ALL {
            let form = Form::Rows { count: 2, size: Number::plain(257), pitch: Some(512) };
            engine.on_every_backend(
                &Request { form, written, output_pitch: Some(8), ..Request::single(k) },
                &keys,
            );
        }
    }
}

/// Input: strided keys, and rows with a pitch. Expected: the elements in the gaps are not selected.
pub fn al3_strides(engine: &impl Engine) {
    let every_other = Request { stride: 2, ..Request::single(2) };
    let answer = engine.on_every_backend(&every_other, &[0i64, -1, 1, -2, 2]);
    assert_eq!((answer.selected, answer.out.keys[..2].to_vec()), (vec![vec![2, 1]], vec![2, 1]));
    // Columns of a matrix, every start and alignment.
    let matrix = normal(3, 7 * 1000);
    for column in 0..7 {
        for direction in DIRECTIONS {
            let request = Request { seed: column, stride: 7, direction, ..Request::single(20) };
            engine.on_every_backend(&request, &matrix[column as usize..]);
        }
    }
    let wide = normal(3, 2 * 100_288 + 100_278);
    let form = Form::Rows { count: 3, size: Number::plain(100_278), pitch: Some(100_288) };
    engine.on_every_backend(&Request { form, ..Request::single(20) }, &wide);
}

/// Input: segments shorter than `k` between long segments. Expected: each segment gets the result that it
/// would get alone.
pub fn vl1_trivial_rows_between_real_ones(engine: &impl Engine) {
    for (mut lens, max_length, k) in [
        ([100_000, 3, 0, 100_000, 2048, 2049, 70_000].repeat(10), None, 2048),
        ([16_000, 3, 0, 16_000, 2048, 2049, 9000].repeat(20), Some(16_000), 2000),
        ([1000, 3, 0, 1000, 128, 129, 700].repeat(20), Some(1000), 125),
    ] {
        let keys = normal(1, lens.iter().sum());
        for _ in 0..2 {
            let form = Form::Ragged { offsets: offsets_of(&lens), int: Int::U64, max_length };
            engine.on_every_backend(&Request { form, output_pitch: Some(k), ..Request::single(k) }, &keys);
            lens.reverse();
        }
    }
}

/// Input: negative lengths. Expected: they count as 0.
pub fn vl3_negative_lengths(engine: &impl Engine) {
    let keys = normal(3, 7 * 50);
    for bound in [Bound::Runtime(0, 50), Bound::Runtime(-9, 50)] {
        let size = Number::Sequence(vec![-4, -3, -2, -1, 0, 1, 50], Int::I32, bound);
        let request = Request { form: Form::Rows { count: 7, size, pitch: None }, ..Request::single(3) };
        let answer = engine.on_every_backend(&request, &keys);
        assert_eq!(answer.selected.iter().map(Vec::len).collect::<Vec<_>>(), [0, 0, 0, 0, 0, 1, 3]);
    }
}
