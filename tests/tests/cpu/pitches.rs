//! Tests calls whose key output and index output have different pitches.

use cluster_topk::prelude::*;
use cluster_topk::{ArgumentName, BufferName, Error};

const SEGMENTS: usize = 6;
const LENGTH: usize = 5;
const K: usize = 3;
const SCORES: [i16; SEGMENTS * LENGTH] =
    [3, 1, 4, 1, 5, 9, 2, 6, 5, 3, 5, 8, 9, 7, 9, 3, 2, 3, 8, 4, 6, 2, 6, 4, 3, 3, 8, 3, 2, 7];

/// `rows` at a pitch, as lines of an output of so many `inner` columns; other elements are −1.
fn spread(rows: &[i64], pitch: usize, inner: usize) -> Vec<i64> {
    let mut out = vec![-1; SEGMENTS * pitch];
    for (at, &item) in rows.iter().enumerate() {
        let (segment, rank) = (at / K, at % K);
        out[segment / inner * pitch * inner + rank * inner + segment % inner] = item;
    }
    out
}

#[test]
fn keys_have_a_pitch_of_their_own() {
    let env = Env::cpu();
    let values: Vec<i64> = (100..100 + SCORES.len() as i64).collect();
    for inner in [1, 2, 3] {
        let segments = || Segments::axis(&SCORES, [SEGMENTS / inner, LENGTH, inner]);
        let (mut keys, mut indices, mut selected) =
            ([0; SEGMENTS * K], [0i64; SEGMENTS * K], [0i64; SEGMENTS * K]);
        // As ordinary rows: the segments one after another.
        for segment in 0..SEGMENTS {
            let (outer, column) = (segment / inner, segment % inner);
            let row: Vec<i16> =
                (0..LENGTH).map(|i| SCORES[outer * LENGTH * inner + i * inner + column]).collect();
            let to = segment * K..(segment + 1) * K;
            max_keys_and_indices(&row, K, &mut keys[to.clone()], &mut indices[to.clone()]).run(&env).unwrap();
            for at in to {
                selected[at] = values[outer * LENGTH * inner + indices[at] as usize * inner + column];
            }
        }
        let keys = keys.map(i64::from);
        for (pitch, keys_pitch) in [(3, 3), (3, 7), (7, 3), (4, 5)] {
            let context = format!("{inner} columns, pitches {pitch} and {keys_pitch}");
            let mut keys_out = vec![-1i16; SEGMENTS * keys_pitch];
            let mut out = vec![-1i64; SEGMENTS * pitch];
            max_keys_and_indices(segments(), K, &mut keys_out, &mut out)
                .output_pitch(pitch)
                .keys_pitch(keys_pitch)
                .run(&env)
                .unwrap();
            assert_eq!(out, spread(&indices, pitch, inner), "{context}");
            let found: Vec<i64> = keys_out.iter().copied().map(i64::from).collect();
            assert_eq!(found, spread(&keys, keys_pitch, inner), "{context}");

            out.fill(-1);
            max_pairs(segments(), &values, K, &mut keys_out, &mut out)
                .output_pitch(pitch)
                .keys_pitch(keys_pitch)
                .run(&env)
                .unwrap();
            assert_eq!(out, spread(&selected, pitch, inner), "{context}");
        }
    }
}

/// With a pitch of 1 the output along an axis is the same as that of rows. The elements of a segment with `k`
/// = 0 keep what they held.
#[test]
fn at_most_one_item_along_an_axis() {
    const INNER: usize = 3;
    let ks = [1u32, 0, 1, 1, 1, 0];
    // The indices and the keys of the largest key in each column.
    let (best, largest) = ([4, 4, 1, 1, 2, 3], [9, 7, 9, 8, 6, 8]);
    for (pitch, keys_pitch) in [(1, 1), (1, 2), (2, 1), (2, 2)] {
        let expected = |items: [i64; SEGMENTS], pitch: usize| {
            let mut out = vec![-1; SEGMENTS * pitch];
            for segment in (0..SEGMENTS).filter(|&segment| ks[segment] > 0) {
                out[segment / INNER * pitch * INNER + segment % INNER] = items[segment];
            }
            out
        };
        let (mut keys, mut indices) = (vec![-1i16; SEGMENTS * keys_pitch], vec![-1i64; SEGMENTS * pitch]);
        let segments = Segments::axis(&SCORES, [SEGMENTS / INNER, LENGTH, INNER]);
        max_keys_and_indices(segments, DeferredSequence::new(&ks).bounds(0..=1), &mut keys, &mut indices)
            .output_pitch(pitch)
            .keys_pitch(keys_pitch)
            .run(&Env::cpu())
            .unwrap();
        let keys: Vec<i64> = keys.into_iter().map(i64::from).collect();
        assert_eq!((indices, keys), (expected(best, pitch), expected(largest, keys_pitch)));
    }
}

#[test]
fn both_pitches_are_checked() {
    let run = |keys: usize, indices: usize, keys_pitch| {
        let (mut keys, mut indices) = (vec![0i16; keys], vec![0u32; indices]);
        let request = max_keys_and_indices(Segments::rows(&SCORES, 6, 5), 3, &mut keys, &mut indices);
        request.output_pitch(4).keys_pitch(keys_pitch).run(&Env::cpu())
    };
    assert_eq!(run(5 * 6 + 3, 5 * 4 + 3, 6), Ok(()));
    let short = |buffer, required, given| Err(Error::BufferTooShort { buffer, required, given });
    assert_eq!(run(5 * 6 + 2, 5 * 4 + 3, 6), short(BufferName::KeysOut, 33, 32));
    assert_eq!(run(5 * 6 + 3, 5 * 4 + 2, 6), short(BufferName::IndicesOut, 23, 22));
    assert_eq!(
        run(99, 99, 2),
        Err(Error::PitchTooSmall { argument: ArgumentName::KeysPitch, required: 3, given: 2 })
    );
}
