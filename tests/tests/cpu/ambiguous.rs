//! Tests that the CPU engine rejects ambiguous calls with helpful errors, and that its defaults are safe.

use cluster_topk::prelude::*;
use cluster_topk::{Error, MaskBits};

#[test]
fn are_refused() {
    cluster_topk_tests::ambiguous_calls!(&Env::cpu(), <[_]>::to_vec, Vec::clone, 0);
}

#[test]
fn the_defaults_are_safe() {
    cluster_topk_tests::default_calls!(&Env::cpu(), <[_]>::to_vec, Vec::clone);
}

#[test]
fn a_last_row_needs_no_padding_beside_a_pitch() {
    let mut best = [0; 2];
    let rows = Segments::rows(&[1, 2, 9, 3], 2, DeferredSequence::new(&[2, 1]).bounds(0..=3));
    let missing = Error::PitchMissing { elements: 4, rows: 2, bound: 3 };
    assert_eq!(max_keys(rows, 1, &mut best).run(&Env::cpu()), Err(missing));
    max_keys(rows.pitch(3), 1, &mut best).run(&Env::cpu()).unwrap();
    assert_eq!(best, [2, 3]);
}

#[test]
fn each_row_of_a_mask_reaches_the_end_of_its_segment() {
    let (keys, offsets, env) = ([1, 2, 3, 4, 5], [0, 2, 5], Env::cpu());
    let all = |length| MaskBits::from_bools(vec![true; length]);
    let short = Err(Error::MaskLength { segment: Some(1), mask: 2, keys: 3 });
    for (bits, expected) in [
        (all(2), short.clone()),
        (all(3), Ok([2, 5])),
        ([3, 2].map(all).into_iter().collect(), short),
        ([2, 3].map(all).into_iter().collect(), Ok([2, 5])),
    ] {
        let (segments, mut best, mut packed) = (Segments::ragged(&keys, &offsets), [0; 2], [0; 2]);
        let selected = max_keys(segments, 1, &mut best).mask(bits.mask()).run(&env);
        assert_eq!(selected.map(|()| best), expected);
        let copy = bits.words().to_vec();
        let selected = max_keys(segments, 1, &mut best).mask(bits.mask_in(&copy)).run(&env);
        assert_eq!(selected.map(|()| best), expected);
        let (mut indices, mut ends) = ([0i64; 2], [0; 3]);
        let request = select(cluster_topk::Direction::Largest, segments, 1);
        let selected = request.packed(&mut packed, &mut indices, &mut ends).mask(bits.mask()).run(&env);
        assert_eq!(selected.map(|()| packed), expected);
    }
}

#[test]
fn the_errors_say_what_to_write() {
    for (error, advice) in [
        (Error::PitchMissing { elements: 12, rows: 2, bound: 3 }, "`.pitch(…)`"),
        (
            Error::MaskLength { segment: None, mask: 3, keys: 6 },
            "a row may have 6: make a `MaskBits` of that length",
        ),
        (Error::MixedIds { has_ids: true }, "all chunks must have ids, or none"),
    ] {
        assert!(error.to_string().contains(advice), "{error}");
    }
}
