//! Tests `merge` and `Accumulator` against a sort of all keys, and tests their errors.

use super::{outside, too_short};
use cluster_topk::Direction::{Largest, Smallest};
use cluster_topk::merging::{Accumulator, Lists, merge};
use cluster_topk::prelude::*;
use cluster_topk::{ArgumentName, BufferName, Error, Key, Mask, MaskBits, NanOrder};
use cluster_topk_tests::merging::Case;
use half::bf16;
use std::assert_matches;

fn cases() -> impl Iterator<Item = Case> {
    (0..500).map(|seed| Case::random(seed, 30, seed as usize % 25))
}

#[test]
fn merged_lists_are_the_best_of_all_keys() {
    for case in cases() {
        let env = Env::cpu().require_contract(case.contract).unwrap();
        let shape = [case.parts.len(), case.queries, case.k];
        let mut best = (vec![1; case.queries * case.k], vec![-7; case.queries * case.k]);

        let (keys, ids) = case.lists(|column, _| case.ids[column]);
        merge(case.direction, Lists::new(&keys, &ids, shape), case.k, &mut best.0, &mut best.1)
            .run(&env)
            .unwrap();
        assert_eq!(best, case.expected(|column| case.ids[column]), "{case:?}");

        let (keys, indices) = case.lists(|column, first| (column - first) as i64);
        let indices = Vec::from_iter(indices.iter().map(|&index| index as u32));
        let firsts = Vec::from_iter(case.parts.iter().map(|part| (1 << 40) + part.start as u64));
        let lists = Lists::new(&keys, &indices, shape).id_offsets(DeferredSequence::new(&firsts));
        merge(case.direction, lists, case.k, &mut best.0, &mut best.1).run(&env).unwrap();
        assert_eq!(best, case.expected(|column| (1 << 40) + column as i64), "{case:?}");
    }
}

/// The lists of 16 queries are copied together.
#[test]
fn many_queries_keep_their_own_lists() {
    for shape @ [parts, queries, length] in [[5, 16, 1], [70, 37, 1], [3, 33, 2]] {
        let all = parts * queries * length;
        // Distinct, since the modulus is a prime above their number.
        let keys = Vec::from_iter((0..all).map(|at| (at * 1237 % 3001) as u32));
        let (ids, mut best) = (Vec::from_iter(0..all as i64), (vec![0; queries * 2], vec![0; queries * 2]));
        merge(Smallest, Lists::new(&keys, &ids, shape), 2, &mut best.0, &mut best.1)
            .run(&Env::cpu())
            .unwrap();
        for query in 0..queries {
            let own = (0..all).filter(|at| at / length % queries == query);
            let mut expected = Vec::from_iter(own.map(|at| (keys[at], ids[at])));
            expected.sort_unstable();
            let found = [2 * query, 2 * query + 1].map(|at| (best.0[at], best.1[at]));
            assert_eq!(found, expected[..2], "query {query} of {shape:?}");
        }
    }
}

#[test]
fn accumulated_chunks_are_the_best_of_all_keys() {
    for (case, number) in cases().zip(0..) {
        let (env, has_ids) = (Env::cpu().require_contract(case.contract).unwrap(), number % 2 == 0);
        let mut best = (vec![1; case.queries * case.k], vec![7; case.queries * case.k]);
        let mut accumulator =
            Accumulator::new(case.direction, [case.queries, case.k], &mut best.0, &mut best.1);
        for (nth, part) in case.parts.iter().enumerate() {
            if nth == 2 {
                accumulator =
                    Accumulator::new(case.direction, [case.queries, case.k], &mut best.0, &mut best.1)
                        .resume(part.start as u64);
            }
            let (keys, mask) = case.chunk(part);
            let adding = accumulator.add(Segments::rows(&keys, case.queries, part.len())).mask(mask.mask());
            if has_ids { adding.ids(&case.ids[part.clone()]) } else { adding }.run(&env).unwrap();
        }
        assert_eq!(
            best,
            case.expected(|column| if has_ids { case.ids[column] } else { column as i64 }),
            "{case:?}"
        );
    }
}

/// Chunks without empty places are merged as sorted lists, once the rows are full.
#[test]
fn plain_chunks_are_accumulated_with_their_ties_in_order() {
    for (length, k) in [1, 5, 32, 33].into_iter().flat_map(|length| [1, 4, 40].map(|k| (length, k))) {
        let key = |query: usize, column: usize| ((query + 1) * column * 7 % 11) as u32;
        let (mut keys, mut ids) = (vec![99; 3 * k], vec![99; 3 * k]);
        let mut accumulator = Accumulator::new(Smallest, [3, k], &mut keys, &mut ids);
        for first in (0..40).map(|chunk| chunk * length) {
            let chunk = Vec::from_iter((0..3 * length).map(|at| key(at / length, first + at % length)));
            accumulator.add(Segments::rows(&chunk, 3, length)).run(&Env::cpu()).unwrap();
        }
        for query in 0..3 {
            let mut expected =
                Vec::from_iter((0..40 * length).map(|column| (key(query, column), column as i64)));
            expected.sort_unstable();
            let found = Vec::from_iter((query * k..(query + 1) * k).map(|at| (keys[at], ids[at])));
            assert_eq!(found, expected[..k], "{k} of chunks of {length}");
        }
    }
}

#[test]
fn an_accumulator_resumes_from_rows_in_any_order() {
    let (mut keys, mut ids) = ([1, 9, 5], [0, 1, 2]);
    let mut accumulator = Accumulator::new(Largest, [1, 3], &mut keys, &mut ids).resume(3);
    accumulator.add(Segments::rows(&[7, 0], 1, 2)).run(&Env::cpu()).unwrap();
    assert_eq!((keys, ids), ([9, 7, 5], [1, 3, 2]));
}

#[test]
fn each_query_has_its_own_ids() {
    for case in cases() {
        let env = Env::cpu().require_contract(case.contract).unwrap();
        let mut best = (vec![1; case.queries * case.k], vec![7; case.queries * case.k]);
        let mut accumulator =
            Accumulator::new(case.direction, [case.queries, case.k], &mut best.0, &mut best.1);
        let ids = case.id_rows();
        for part in &case.parts {
            let (keys, mask) = case.chunk(part);
            let adding = accumulator.add(Segments::rows(&keys, case.queries, part.len())).mask(mask.mask());
            adding.id_rows(&ids[part.start..], case.ids.len()).run(&env).unwrap();
        }
        assert_eq!(best, case.expected_by_id_rows(), "{case:?}");
    }
    let (mut keys, mut ids) = ([9; 2], [9; 2]);
    let mut best = Accumulator::new(Largest, [2, 1], &mut keys, &mut ids);
    let refused = best.add(Segments::rows(&[1; 4], 2, 2)).id_rows(&[0; 4], 3).run(&Env::cpu());
    assert_eq!(refused, too_short(BufferName::Ids, 5, 4));
}

#[test]
fn the_id_minus_one_is_an_empty_place_of_a_chunk() {
    for (case, number) in cases().zip(0..) {
        let env = Env::cpu().require_contract(case.contract).unwrap();
        let (ids, allowed) = case.with_empty_places(number % 3 == 2);
        let ids = ids.repeat(case.queries);
        let mut best = (vec![1; case.queries * case.k], vec![7; case.queries * case.k]);
        let mut accumulator =
            Accumulator::new(case.direction, [case.queries, case.k], &mut best.0, &mut best.1);
        for part in &case.parts {
            let keys = case.chunk(part).0;
            let mask = MaskBits::from_bools(&allowed[part.clone()]);
            let adding = accumulator.add(Segments::rows(&keys, case.queries, part.len()));
            let adding = match number % 3 {
                0 => adding.ids(&ids[part.clone()]),
                1 => adding.id_rows(&ids[part.start..], case.ids.len()),
                _ => adding.ids(&ids[part.clone()]).mask(mask.mask()),
            };
            adding.run(&env).unwrap();
        }
        assert_eq!(best, case.expected(|column| case.ids[column]), "{case:?}");
    }
}

#[test]
fn magnitudes_keep_their_signs_and_the_worst_is_zero() {
    let keys = [1i8, -128, /*  */ 3, -3];
    let (mut best, mut ids) = ([7; 5], [7; 5]);
    let lists = Lists::new(&keys, &[10, 11, 12, 13], [2, 1, 2]);
    merge(Largest, lists, 5, &mut best, &mut ids).by_magnitude().run(&Env::cpu()).unwrap();
    assert_eq!((best, ids), ([-128, 3, -3, 1, 0], [11, 12, 13, 10, -1]));

    for (direction, expected) in [(Largest, (-128, 1)), (Smallest, (1, 0))] {
        let mut accumulator = Accumulator::new(direction, [1, 1], &mut best, &mut ids).by_magnitude();
        keys.chunks(2).for_each(|chunk| accumulator.add(chunk).run(&Env::cpu()).unwrap());
        assert_eq!((best[0], ids[0]), expected);
    }
}

/// An unsorted result would lose the order of equal keys, by which the next chunk's ties are broken.
#[test]
fn weaker_orders_keep_the_ties() {
    let env = Env::cpu().require((GpuToGpu, PreferLargerIndex, Unsorted));
    let (mut keys, mut ids) = ([0; 3], [0; 3]);
    let mut best = Accumulator::new(Largest, [1, 3], &mut keys, &mut ids);
    for chunk in [&[1, 1, 1, 1][..], &[2], &[1]] {
        best.add(chunk).run(&env).unwrap();
    }
    assert_eq!(ids, [4, 3, 5]);
}

#[test]
fn empty_places_have_the_worst_number_and_come_behind_nans() {
    fn worst<K: Key>() -> [K; 2] {
        [Largest, Smallest].map(|direction| {
            let mut key = [K::zeroed()];
            merge(direction, Lists::new(&[], &[0u8; 0], [0, 1, 5]), 1, &mut key, &mut [0])
                .run(&Env::cpu())
                .unwrap();
            key[0]
        })
    }
    assert_eq!((worst(), worst()), ([i16::MIN, i16::MAX], [0, u64::MAX]));
    assert_eq!(
        (worst(), worst()),
        ([f64::NEG_INFINITY, f64::INFINITY], [bf16::NEG_INFINITY, bf16::INFINITY])
    );

    let (mut keys, mut ids) = ([0.0; 4], [0; 4]);
    let mut best = Accumulator::new(Smallest, [1, 4], &mut keys, &mut ids).nan_order(NanOrder::Last);
    for key in [-f32::NAN, f32::INFINITY, 1.0] {
        best.add(&[key]).run(&Env::cpu()).unwrap();
    }
    assert_eq!(ids, [2, 1, 0, -1]);
}

#[test]
fn wrong_arguments_are_refused_and_nothing_is_written() {
    let (env, keys, ids) = (Env::cpu(), [1u8; 4], [0, 1, 2, 3]);
    let (mut best, mut best_ids) = ([9; 2], [9; 2]);
    let most = i64::MAX.into();
    let mut merged = |lists, k| merge(Largest, lists, k, &mut best, &mut best_ids).run(&env);
    let lists = Lists::new(&keys, &ids, [2, 1, 2]);
    assert_eq!(merged(lists, 3), too_short(BufferName::KeysOut, 3, 2));
    assert_eq!(merged(Lists::new(&keys, &ids, [3, 1, 2]), 2), too_short(BufferName::Keys, 6, 4));
    assert_eq!(merged(Lists::new(&keys, &ids[1..], [2, 1, 2]), 2), too_short(BufferName::Ids, 4, 3));
    assert_eq!(
        merged(lists.id_offsets(DeferredSequence::new(&[0])), 2),
        too_short(BufferName::IdOffsets, 2, 1)
    );
    assert_eq!(merged(lists.id_offsets(i64::MAX), 2), outside(ArgumentName::Id, [0, most], most + 1));
    assert_eq!(merged(lists.id_offsets(-2), 2), outside(ArgumentName::Id, [0, most], -1));
    for shape in [[usize::MAX; 3], [usize::MAX, 1, usize::MAX], [0, usize::MAX, 0]] {
        assert!(merged(Lists::new(&keys, &ids, shape), usize::MAX).is_err());
    }

    let mut accumulator = Accumulator::new(Largest, [1, 2], &mut best, &mut best_ids);
    assert_eq!(
        accumulator.add(Segments::rows(&keys, 2, 2)).run(&env),
        outside(ArgumentName::SegmentCount, [1, 1], 2)
    );
    assert_eq!(accumulator.add(&keys).ids(&[1, 2, 3]).run(&env), too_short(BufferName::Ids, 4, 3));
    let beyond = Mask::shared(&[1u32]).row_map(&[1]);
    let refused = accumulator.add(&keys).ids(&[-1; 4]).mask(beyond).run(&env);
    assert_matches!(refused, Err(Error::OutOfBounds { argument: ArgumentName::MaskRow, .. }));
    assert_eq!(accumulator.add(Segments::ragged(&keys, &[0, 4])).run(&env), Err(Error::NotRows));
    assert_eq!(
        accumulator.resume(i64::MAX as u64).add(&keys).run(&env),
        outside(ArgumentName::Id, [0, most], most + 3)
    );
    assert_eq!((best, best_ids), ([9; 2], [9; 2]));
}
