//! The cases about sizes (SZ), strides and pitches (AL), and variable lengths (VL) that only the CPU engine
//! runs. Some of them check that invalid arguments in host memory are rejected.

use cluster_topk::prelude::*;
use cluster_topk::{ArgumentName, Error};
use cluster_topk_tests::cases::DIRECTIONS;
use cluster_topk_tests::generators::{Distribution, keys, normal, rng};
use cluster_topk_tests::harness::run;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Direction, Request, Tie};
use cluster_topk_tests::runner::cpu::CpuRunner;
use cluster_topk_tests::{each_key_type, oracle};

/// Input: a negative `k`. Right: an error.
#[test]
fn sz1_a_negative_k() {
    fn of<K: TestKey>() {
        let some = [K::default(); 11];
        let mut out = [some[0]; 11];
        for negative in [-1, i64::MIN] {
            let error = max_keys(&some, negative, &mut out).run(&Env::cpu()).unwrap_err();
            let (lo, hi) = (0, i32::MAX.into());
            let expected = Error::OutOfBounds {
                argument: ArgumentName::K,
                segment: None,
                lo,
                hi,
                value: negative.into(),
            };
            assert_eq!(error, expected);
        }
    }

    macro_rules! of {
        ($name:ident, $t:ty) => {
            of::<$t>()
        };
    }
    each_key_type!(of);
}

/// The whole stable order once; every `k` must give a prefix of it.
fn boundaries<K: TestKey>(max_exponent: u32) {
    for exponent in 5..=max_exponent {
        for n in [(1 << exponent) - 1, 1 << exponent, (1 << exponent) + 1] {
            let some = keys::<K>(&mut rng(n as u64), Distribution::Bits, n);
            for direction in DIRECTIONS {
                let all = oracle::selected(&some, n, direction, Tie::Smaller);
                for k in [1, n / 2, n - 1, n] {
                    let mut out = vec![u32::MAX; k];
                    let result = match direction {
                        Direction::Largest => max_indices(&some, k, &mut out).run(&Env::cpu()),
                        Direction::Smallest => min_indices(&some, k, &mut out).run(&Env::cpu()),
                    };
                    result.unwrap();
                    let same = out.iter().zip(&all).all(|(&given, &expected)| given as usize == expected);
                    assert!(same, "n = {n}, k = {k}, {direction:?}");
                }
            }
        }
    }
}

/// Input: lengths next to powers of two. Right: what a full sort gives.
#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn sz2_long_segments() {
    boundaries::<f32>(21);
    boundaries::<i64>(18);
}

/// Input: rows with a pitch, whose buffer lacks the last key. Right: an error, and nothing is written.
#[test]
fn al1_one_key_too_few() {
    let keys = normal(1, 512 + 256);
    for k in [1, 3, 5, 7] {
        let mut out = [0.0; 64];
        assert!(max_keys(Segments::rows(&keys, 2, 257).pitch(512), k, &mut out).run(&Env::cpu()).is_err());
        assert_eq!(out, [0.0; 64]);
    }
}

/// Input: outputs that lie apart. Right: elements between them are not written.
#[test]
fn al3_outputs_apart() {
    // Outputs of one item four elements apart: three rows that end in 11, 10 and 9.
    let keys: Vec<i32> = (0..12).collect();
    let mut out = [-7; 12];
    let windows = [12usize, 11, 10];
    for (slot, len) in windows.into_iter().enumerate() {
        max_keys(&keys[..len], 1, &mut out[slot * 4..]).run(&Env::cpu()).unwrap();
    }
    assert_eq!(out, [11, -7, -7, -7, 10, -7, -7, -7, 9, -7, -7, -7]);
}

/// Input: offsets in host memory that decrease. Right: an error.
#[test]
fn vl3_decreasing_offsets() {
    let keys = normal(3, 7 * 50);
    let mut out = [-7.0; 9];
    let down = Segments::ragged(&keys, &[0, 50, 20, 70]);
    let error = max_keys(down, 3, &mut out).run(&Env::cpu()).unwrap_err();
    assert_eq!(error, Error::OffsetsNotMonotone { segment: 1, start: 50, end: 20 });
    assert_eq!(out, [-7.0; 9]);
}

/// Input: long segments, `k` up to the length. Right: what a full sort gives, and no slower than sorting.
#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn pf4_large_segments() {
    let long = normal(4, 2_000_000);
    run(&CpuRunner::default(), &Request::single(1000), &long);
    let million = 1 << 20;
    for n in [million - 1, million, million + 1] {
        for k in [128, n / 2, n] {
            let request = Request { direction: Direction::Smallest, ..Request::single(k) };
            run(&CpuRunner::default(), &request, &long[..n]);
        }
    }
}
