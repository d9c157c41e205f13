//! Tests merging lists of items, and accumulating chunks of keys, on the GPU.

use super::{captured, download, env, upload, workspace};
use crate::harness::Tests;
use cluster_topk::cudarc::driver::{CudaSlice, DeviceRepr};
use cluster_topk::merging::{Accumulator, Lists, merge};
use cluster_topk::prelude::*;
use cluster_topk::{Direction, Error, Gpu, Key, Mask, MaskBits};
use cluster_topk_abi::policy::SortWorkspace;
use cluster_topk_tests::generators::rng;
use cluster_topk_tests::merging;
use rand::RngExt;
use std::assert_matches;
use std::cmp::Reverse;

pub(super) fn add(tests: &mut Tests) {
    tests.add("small::chunks_with_empty_places", |device| {
        (0..12).for_each(|seed| with_empty_places(device.runner.gpu(), seed));
    });
    tests.add("small::merges_by_teams_of_any_size", |device| by_teams_of_any_size(device.runner.gpu()));
    tests.add("small::merges_of_several_spans", |device| merge_several_spans(device.runner.gpu()));
    tests.add("small::merges_by_magnitude", |device| merges_by_magnitude(device.runner.gpu()));
    tests.add("small::merges_in_a_graph", |device| merges_in_a_graph(device.runner.gpu()));
    tests.add("small::merges_without_room_for_spans", |device| without_room_for_spans(device.runner.gpu()));
}

/// Checks one random case whose parts have up to `longest` columns. The seed also chooses the key width.
pub(crate) fn merge_parts(gpu: &Gpu, seed: u64, longest: usize, k: usize) {
    let case = merging::Case::random(seed, longest, k);
    // Wider keys in the same order, with the same extremes.
    match seed % 4 {
        0 => merged(gpu, &case, |key| key),
        1 => merged(gpu, &case, |key| u16::from_ne_bytes([key; 2])),
        2 => merged(gpu, &case, |key| u32::from_ne_bytes([key; 4])),
        _ => merged(gpu, &case, |key| u64::from_ne_bytes([key; 8])),
    }
}

fn merged<K: Key + DeviceRepr + Default + PartialEq>(gpu: &Gpu, case: &merging::Case, widen: fn(u8) -> K) {
    let env = env(gpu).require_contract(case.contract).unwrap();
    let widened = |keys: &[u8]| Vec::from_iter(keys.iter().copied().map(widen));
    let (shape, items) = ([case.parts.len(), case.queries, case.k], case.queries * case.k);
    let outputs = || (upload(gpu, &vec![widen(1); items]), upload(gpu, &vec![7i64; items]));
    let check = |best: &(CudaSlice<K>, CudaSlice<i64>), id: &dyn Fn(usize) -> i64| {
        let (keys, ids) = case.expected(id);
        assert_eq!((download(gpu, &best.0), download(gpu, &best.1)), (widened(&keys), ids), "{case:?}");
    };

    let (keys, ids) = case.lists(|column, _| case.ids[column]);
    let (keys, ids) =
        (upload(gpu, &widened(&keys)), upload(gpu, &Vec::from_iter(ids.iter().map(|&id| id as u64))));
    let indices = case.lists(|column, first| (column - first) as i64).1;
    let indices = upload(gpu, &Vec::from_iter(indices.iter().map(|&index| index as u32)));
    let firsts = upload(gpu, &Vec::from_iter(case.parts.iter().map(|part| (1 << 40) + part.start as i64)));
    let by_offsets = Lists::new(&keys, &indices, shape).id_offsets(DeferredSequence::new(&firsts));
    for (lists, has_ids) in [(Lists::new(&keys, &ids, shape), true), (by_offsets, false)] {
        let mut best = outputs();
        let merging = merge(case.direction, lists, case.k, &mut best.0, &mut best.1);
        let mut workspace = workspace(gpu, merging.workspace_bytes(&env));
        merging.workspace(&mut workspace).run(&env).unwrap();
        check(&best, &|column| if has_ids { case.ids[column] } else { (1 << 40) + column as i64 });
    }

    // A run of ids, or none.
    let has_ids = case.k.is_multiple_of(2);
    let mut best = outputs();
    let mut accumulator = Accumulator::new(case.direction, [case.queries, case.k], &mut best.0, &mut best.1);
    for part in &case.parts {
        let (keys, mask) = case.chunk(part);
        let (keys, words) = (upload(gpu, &widened(&keys)), upload(gpu, mask.words()));
        let ids = upload(gpu, &case.ids[part.clone()]);
        let adding =
            accumulator.add(Segments::rows(&keys, case.queries, part.len())).mask(mask.mask_in(&words));
        let adding = if has_ids { adding.ids(&ids) } else { adding };
        let mut workspace = workspace(gpu, adding.workspace_bytes(&env));
        adding.workspace(&mut workspace).run(&env).unwrap();
    }
    check(&best, &|column| if has_ids { case.ids[column] } else { column as i64 });

    let (mut best, ids) = (outputs(), upload(gpu, &case.id_rows()));
    let mut accumulator = Accumulator::new(case.direction, [case.queries, case.k], &mut best.0, &mut best.1);
    for part in &case.parts {
        let (keys, mask) = case.chunk(part);
        let (keys, words, ids) =
            (upload(gpu, &widened(&keys)), upload(gpu, mask.words()), ids.slice(part.start..));
        let adding =
            accumulator.add(Segments::rows(&keys, case.queries, part.len())).mask(mask.mask_in(&words));
        let adding = adding.id_rows(&ids, case.ids.len());
        let mut workspace = workspace(gpu, adding.workspace_bytes(&env));
        adding.workspace(&mut workspace).run(&env).unwrap();
    }
    let (keys, ids) = case.expected_by_id_rows();
    assert_eq!((download(gpu, &best.0), download(gpu, &best.1)), (widened(&keys), ids), "{case:?}");
}

/// From a thread for each query to a block, with teams behind the last query.
fn by_teams_of_any_size(gpu: &Gpu) {
    let shapes =
        [[3, 300, 1], [8, 101, 1], [5, 51, 3], [9, 13, 7], [5, 7, 25], [6, 5, 33], [4, 3, 90], [8, 2, 240]];
    // With one multiprocessor a thread takes several places at a time.
    let engines = [gpu.clone(), gpu.clone().with_max_multiprocessors(1).unwrap()];
    for (seed, shape) in (0..).zip(shapes) {
        for gpu in &engines {
            of_lists(gpu, seed, shape, shape[2], |place| (place as u64 + seed).is_multiple_of(5));
        }
    }
}

/// Tests queries that are so long that several blocks copy them, one span each. Empty slots shift all of the
/// later spans, some of them, or none.
pub(crate) fn merge_several_spans(gpu: &Gpu) {
    let gaps: [fn(usize) -> bool; 5] = [
        |_| false,
        |place| place == 2047,
        |place| place % 7 == 3,
        |place| place > 4200,
        |place| place < 4480,
    ];
    // With one multiprocessor a span has several tiles.
    let engines = [gpu.clone(), gpu.clone().with_max_multiprocessors(1).unwrap()];
    for (seed, is_empty) in (0..).zip(gaps) {
        of_lists(&engines[seed as usize % 2], seed, [45, 2, 100], 60, is_empty);
    }

    // Held items with gaps, in front of a chunk's.
    let mut cases = (0..).map(|seed| merging::Case::random(seed, 600, 1700));
    let is_divided =
        |case: &merging::Case| case.queries == 1 && case.parts.len() == 2 && case.parts[1].len() > 400;
    merged(gpu, &cases.find(is_divided).unwrap(), |key| u32::from_ne_bytes([key; 4]));
}

/// Merges lists of any shape, and compares the result with a stable sort. `is_empty` is asked about the
/// places of a query.
fn of_lists(gpu: &Gpu, seed: u64, shape: [usize; 3], k: usize, is_empty: impl Fn(usize) -> bool) {
    let [parts, queries, length] = shape;
    let random = &mut rng(seed);
    // Many keys tie, and some are the worst that there is.
    let keys = Vec::from_iter((0..parts * queries * length).map(|_| random.random_range(0..50u32)));
    let mut ids = Vec::from_iter((0..keys.len()).map(|_| random.random_range(2..i16::MAX)));
    let offsets = Vec::from_iter((0..parts as i32).map(|part| (part << 16) - 2));
    let mut expected = (Vec::new(), Vec::new());
    for query in 0..queries {
        let mut items = Vec::new();
        for place in 0..parts * length {
            let at = (place / length * queries + query) * length + place % length;
            if is_empty(place) {
                ids[at] = -1;
            } else {
                items.push((keys[at], i64::from(ids[at]) + i64::from(offsets[place / length])));
            }
        }
        items.sort_by_key(|&(key, _)| Reverse(key));
        items.resize(k, (0, -1));
        expected.extend(items);
    }

    let (env, keys, ids, offsets) = (env(gpu), upload(gpu, &keys), upload(gpu, &ids), upload(gpu, &offsets));
    let lists = Lists::new(&keys, &ids, shape).id_offsets(DeferredSequence::new(&offsets));
    let mut best = (upload(gpu, &vec![1; queries * k]), upload(gpu, &vec![7; queries * k]));
    let merging = merge(Direction::Largest, lists, k, &mut best.0, &mut best.1);
    let mut room = workspace(gpu, merging.workspace_bytes(&env));
    merging.workspace(&mut room).run(&env).unwrap();
    assert_eq!((download(gpu, &best.0), download(gpu, &best.1)), expected, "{shape:?}, seed {seed}");
}

/// The columns that do not count have the id −1, or are masked.
fn with_empty_places(gpu: &Gpu, seed: u64) {
    let case = merging::Case::random(seed, 100, 9);
    let env = env(gpu).require_contract(case.contract).unwrap();
    let (all_ids, allowed) = case.with_empty_places(seed % 3 == 2);
    let all_ids = upload(gpu, &all_ids.repeat(case.queries));
    let items = case.queries * case.k;
    let mut best = (upload(gpu, &vec![1u8; items]), upload(gpu, &vec![7i64; items]));
    let mut accumulator = Accumulator::new(case.direction, [case.queries, case.k], &mut best.0, &mut best.1);
    for part in &case.parts {
        let keys = upload(gpu, &case.chunk(part).0);
        let ids = all_ids.slice(part.start..);
        let words = upload(gpu, MaskBits::from_bools(&allowed[part.clone()]).words());
        let adding = accumulator.add(Segments::rows(&keys, case.queries, part.len()));
        let adding = match seed % 3 {
            0 => adding.ids(&ids),
            1 => adding.id_rows(&ids, case.ids.len()),
            _ => adding.ids(&ids).mask(Mask::shared(&words)),
        };
        let mut workspace = workspace(gpu, adding.workspace_bytes(&env));
        adding.workspace(&mut workspace).run(&env).unwrap();
    }
    let found = (download(gpu, &best.0), download(gpu, &best.1));
    assert_eq!(found, case.expected(|column| case.ids[column]), "{case:?}");
}

fn merges_by_magnitude(gpu: &Gpu) {
    let env = env(gpu);
    let keys = upload(gpu, &[1.0f32, -9.0, /*  */ 3.0, -3.0]);
    let ids = upload(gpu, &[10i64, 11, 12, 13]);
    let expected = (vec![-9.0, 3.0, -3.0, 1.0, 0.0], vec![11, 12, 13, 10, -1]);
    let mut best = (upload(gpu, &[7.0; 5]), upload(gpu, &[7; 5]));
    let merging = merge(Direction::Largest, Lists::new(&keys, &ids, [2, 1, 2]), 5, &mut best.0, &mut best.1)
        .by_magnitude();
    let mut room = workspace(gpu, merging.workspace_bytes(&env));
    merging.workspace(&mut room).run(&env).unwrap();
    assert_eq!((download(gpu, &best.0), download(gpu, &best.1)), expected);

    let mut best = (upload(gpu, &[7.0]), upload(gpu, &[7]));
    let mut accumulator =
        Accumulator::new(Direction::Largest, [1, 1], &mut best.0, &mut best.1).by_magnitude();
    for chunk in [keys.slice(..2), keys.slice(2..4)] {
        let adding = accumulator.add(&chunk);
        let mut room = workspace(gpu, adding.workspace_bytes(&env));
        adding.workspace(&mut room).run(&env).unwrap();
    }
    assert_eq!((download(gpu, &best.0), download(gpu, &best.1)), (vec![-9.0], vec![1]));
}

/// Each launch of the graph adds the chunk that its buffers hold then.
fn merges_in_a_graph(gpu: &Gpu) {
    let env = env(gpu);
    let (mut chunk, mut ids) = (upload(gpu, &[0f32; 2]), upload(gpu, &[0i64; 2]));
    let (mut keys, mut best) = (upload(gpu, &[0f32; 3]), upload(gpu, &[-1i64; 3]));
    let mut accumulator = Accumulator::new(Direction::Smallest, [1, 3], &mut keys, &mut best).resume(0);
    let adding = accumulator.add(Segments::rows(&chunk, 1, 2)).ids(&ids);
    let mut workspace = workspace(gpu, adding.workspace_bytes(&env));
    adding.prepare(&env).unwrap();
    assert_matches!(adding.run(&env), Err(Error::WorkspaceMissing { .. }));
    let adding = accumulator.add(Segments::rows(&chunk, 1, 2)).ids(&ids).workspace(&mut workspace);
    // SAFETY: everything lives until the graph has been launched and waited for, and only this stream uses
    // it.
    let graph = captured(gpu, || unsafe { adding.capture(&env) }.unwrap());
    for (new, new_ids, expected) in [([0.5, 0.2], [10, 11], [11, 10, -1]), ([0.5, 0.1], [3, 4], [4, 11, 10])]
    {
        gpu.stream().memcpy_htod(&new, &mut chunk).unwrap();
        gpu.stream().memcpy_htod(&new_ids, &mut ids).unwrap();
        graph.launch().unwrap();
        assert_eq!(download(gpu, &best), expected);
    }
}

/// A program may have fixed the size of its workspace when no query was divided into spans.
fn without_room_for_spans(gpu: &Gpu) {
    const K: usize = 1100;
    let env = env(gpu);
    let room_of = |parts: &[usize], asked: Result<usize, Error>| {
        let bytes = parts.iter().map(|bytes| bytes.next_multiple_of(SortWorkspace::ALIGN as usize)).sum();
        assert!(asked.unwrap() > bytes, "the query is not divided");
        workspace(gpu, Ok(bytes))
    };
    // The keys, the ids and the length of a row of two lists.
    let joined = [2 * K * 4, 2 * K * 8, 4];
    // The even numbers, then the odd ones. Each is its own id.
    let numbers = Vec::from_iter((0..2).flat_map(|first| (first..2 * K as u32).step_by(2)));
    let ids = Vec::from_iter(numbers.iter().copied().map(i64::from));
    let expected = (Vec::from_iter(0..K as u32), Vec::from_iter(0..K as i64));

    let (keys, all_ids) = (upload(gpu, &numbers), upload(gpu, &ids));
    let mut best = (upload(gpu, &[7; K]), upload(gpu, &[7; K]));
    let lists = Lists::new(&keys, &all_ids, [2, 1, K]);
    let merging = merge(Direction::Smallest, lists, K, &mut best.0, &mut best.1);
    let mut room = room_of(&joined, merging.workspace_bytes(&env));
    let merging = merging.workspace(&mut room);
    merging.prepare(&env).unwrap();
    // SAFETY: everything lives until the graph has been launched and waited for, and only this stream uses
    // it.
    let graph = captured(gpu, || unsafe { merging.capture(&env) }.unwrap());
    graph.launch().unwrap();
    assert_eq!((download(gpu, &best.0), download(gpu, &best.1)), expected);

    // The even numbers are held, and the odd ones are a chunk whose ids begin at `2 * K`.
    let mut best = (upload(gpu, &numbers[..K]), upload(gpu, &ids[..K]));
    let chunk = upload(gpu, &numbers[K..]);
    let mut accumulator =
        Accumulator::new(Direction::Smallest, [1, K], &mut best.0, &mut best.1).resume(2 * K as u64);
    let adding = accumulator.add(Segments::rows(&chunk, 1, K));
    // The keys and the columns that are selected from the chunk come first.
    let mut room = room_of(&[&[K * 4, K * 4][..], &joined].concat(), adding.workspace_bytes(&env));
    let adding = adding.workspace(&mut room);
    adding.prepare(&env).unwrap();
    // SAFETY: as above.
    let graph = captured(gpu, || unsafe { adding.capture(&env) }.unwrap());
    graph.launch().unwrap();
    let ids = expected.1.iter().map(|&key| if key % 2 == 0 { key } else { 2 * K as i64 + key / 2 });
    assert_eq!((download(gpu, &best.0), download(gpu, &best.1)), (expected.0, ids.collect()));
}
