//! Tests selection along an axis against a sort of each column. Whole outputs are compared, so the tests also
//! detect writes to elements that must stay unchanged.

use cluster_topk::prelude::*;
use cluster_topk::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
use cluster_topk::{Payload, env::Cpu};
use rand::prelude::*;

/// What the outputs hold before a call. No key and no index has this value.
const UNWRITTEN: u16 = u16::MAX;

/// A call for the `k` largest keys along the middle axis. `k` is deferred, with the upper bound `max_k`.
#[derive(Clone, Copy, Debug)]
struct Case {
    shape: [usize; 3],
    k: usize,
    max_k: usize,
    pitch: usize,
}

/// Checks keys, indices, and values of the type that `value` makes of an element's number.
fn check<V: Payload + PartialEq>(case: Case, value: impl Fn(usize) -> V) {
    check_with(TieBreak::PreferSmallerIndex, case, &value);
    check_with(TieBreak::PreferLargerIndex, case, &value);
}

fn check_with<V: Payload + PartialEq>(tie_break: TieBreak, case: Case, value: impl Fn(usize) -> V) {
    let contract =
        Contract { determinism: Determinism::GpuToGpu, tie_break, ordering: OutputOrdering::StableSorted };
    let Case { shape: shape @ [outer, length, inner], k, max_k, pitch } = case;
    let mut random = StdRng::seed_from_u64(1);
    // Few distinct keys: many tie, and many are zero, which the methods for short segments treat separately.
    let keys: Vec<u16> = (0..outer * length * inner).map(|_| random.random_range(0..4)).collect();
    let values: Vec<V> = (1..=keys.len()).map(&value).collect();
    let len = outer * pitch.max(max_k) * inner;
    let outputs = || (vec![UNWRITTEN; len], vec![u32::from(UNWRITTEN); len], vec![value(0); len]);
    let mut expected = outputs();
    for (outer, column) in (0..outer * inner).map(|segment| (segment / inner, segment % inner)) {
        let element = |index: usize| (outer * length + index) * inner + column;
        let mut indices: Vec<usize> = (0..length).collect();
        if tie_break == TieBreak::PreferLargerIndex {
            indices.reverse();
        }
        indices.sort_by_key(|&index| !keys[element(index)]);
        indices.truncate(k);
        indices.sort_by_key(|&index| (!keys[element(index)], index));
        for (offset, &index) in indices.iter().enumerate() {
            let (to, from) = ((outer * pitch + offset) * inner + column, element(index));
            (expected.0[to], expected.1[to], expected.2[to]) = (keys[from], index as u32, values[from]);
        }
    }
    for threads in [1, 3] {
        let env = Env::new(Cpu::with_threads(threads).unwrap()).require_contract(contract).unwrap();
        let (segments, ks) = (Segments::axis(&keys, shape), [k]);
        let k = || Deferred::new(&ks).bounds(0..=max_k);
        let mut found = outputs();
        max_indices(segments, k(), &mut found.1).output_pitch(pitch).run(&env).unwrap();
        max_pairs(segments, &values, k(), &mut found.0, &mut found.2).output_pitch(pitch).run(&env).unwrap();
        assert!(found == expected, "{case:?}, {tie_break}, {threads} threads");
    }
}

/// The numbers of columns are below, at and above the size of a batch. Batches and tasks start in the middle
/// of the last axis.
#[test]
fn columns_of_any_length_and_number() {
    for [outer, inner] in [[40, 2], [9, 8], [7, 15], [3, 16], [5, 17], [3, 40], [2, 300]] {
        for (length, k) in [(1, 1), (3, 2), (8, 1), (8, 8), (33, 4), (64, 60), (65, 8), (300, 100)] {
            check(Case { shape: [outer, length, inner], k, max_k: k, pitch: k }, |number| number as u32);
        }
    }
}

/// Few columns of 32 or 64 bits are copied key by key, in pieces of 128.
#[test]
fn few_columns_of_wide_keys() {
    for shape @ [outer, length, inner] in [[3, 300, 2], [2, 129, 5], [1, 256, 16], [1, 200, 17]] {
        // Distinct, since the modulus is a prime above their number.
        let keys = Vec::from_iter((0..outer * length * inner).map(|at| (at * 1237 % 4099) as u32));
        let mut expected = vec![0; keys.len()];
        for first in (0..outer * inner).map(|segment| segment / inner * length * inner + segment % inner) {
            let mut indices = Vec::from_iter(0..length as u32);
            indices.sort_by_key(|&index| !keys[first + index as usize * inner]);
            (first..).step_by(inner).zip(indices).for_each(|(to, index)| expected[to] = index);
        }
        let (wider, mut found) =
            (Vec::from_iter(keys.iter().map(|&key| i64::from(key))), vec![0; keys.len()]);
        max_indices(Segments::axis(&keys, shape), length, &mut found).run(&Env::cpu()).unwrap();
        assert!(found == expected, "u32 of {shape:?}");
        found.fill(0);
        max_indices(Segments::axis(&wider, shape), length, &mut found).run(&Env::cpu()).unwrap();
        assert!(found == expected, "i64 of {shape:?}");
    }
}

#[test]
fn threads_share_large_outputs() {
    for (shape, k, pitch) in [([1, 4, 40_000], 3, 3), ([3, 24, 2000], 20, 23), ([9000, 5, 3], 3, 4)] {
        check(Case { shape, k, max_k: k, pitch }, |number| number as u32);
    }
}

#[test]
fn a_deferred_k_below_its_bound_leaves_the_other_items() {
    for k in 0..=4 {
        check(Case { shape: [2, 6, 3], k, max_k: 4, pitch: 4 }, |number| number as u32);
    }
}

/// A pitch lies between indices of the first axis. With one of these, every pitch is legal and has no effect.
#[test]
fn one_outer_index_needs_no_pitch() {
    for pitch in 0..=4 {
        check(Case { shape: [1, 6, 5], k: 3, max_k: 3, pitch }, |number| number as u32);
    }
}

#[test]
fn values_of_every_width() {
    let case = Case { shape: [2, 6, 17], k: 2, max_k: 3, pitch: 4 };
    macro_rules! widths {
        ($($width:literal)*) => {$(
            check::<[u8; $width]>(case, |number| std::array::from_fn(|byte| (number + 7 * byte) as u8));
        )*};
    }
    widths!(1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16);
}
