//! Tests the jobs that write sparse or packed rows against a sort, and tests their errors.

use super::too_short;
use crate::portion::{Portion, in_two_portions};
use cluster_topk::Direction::Largest;
use cluster_topk::env::Cpu;
use cluster_topk::plan::{CpuStrategy, EnginePlan};
use cluster_topk::prelude::*;
use cluster_topk::sparsity::{flag_best, sparsify, sparsify_in_place};
use cluster_topk::{BufferName, Error, Mask};
use cluster_topk_tests::check_sparse_jobs;
use cluster_topk_tests::generators::{Case, FormKind, Shape, log_uniform, rng};
use cluster_topk_tests::key::TestKey;
use half::bf16;
use std::assert_matches;

fn agree<K: TestKey>(portion: Portion) {
    let cpu = Cpu::with_threads(3).unwrap();
    for (seed, form) in portion.of(0..400).flat_map(|seed| [(seed, FormKind::Rows), (seed, FormKind::Ragged)])
    {
        let rng = &mut rng(!seed);
        let row = log_uniform(rng, if seed % 20 == 0 { 40_000 } else { 500 });
        let shape = Shape {
            segments: 1 + log_uniform(rng, 100.min(200_000 / (row + 1))),
            row,
            k: log_uniform(rng, row + 2),
        };
        check::<K>(&cpu, Case::of_sparse_jobs(seed, form, shape));
    }
}

/// Without a mask, and with one.
fn check<K: TestKey>(cpu: &Cpu, case: Case<K>) {
    for case in [case.clone(), case.masked()] {
        check_sparse_jobs!(
            K,
            &case,
            cpu.clone(),
            |job, env| Job::run(job, env).unwrap(),
            <[_]>::to_vec,
            Vec::clone
        );
    }
}

/// Rows whose k-th key a selection finds, and long ones, for which histograms do.
fn keep_many<K: TestKey>(seeds: impl Iterator<Item = u64>) {
    let cpu = Cpu::with_threads(3).unwrap();
    for seed in seeds {
        let (segments, row) = [(300, 301), (1, 270_001), (4, 20_000), (2, 1 << 18)][seed as usize % 4];
        let k = [row * 9 / 10, row, row * 5 / 6][seed as usize % 3];
        check::<K>(&cpu, Case::of_sparse_jobs(seed, FormKind::Rows, Shape { segments, row, k }));
    }
}

fn rows_that_keep_many_keys_are_those_of_a_sort(portion: Portion) {
    keep_many::<f32>(portion.of(0..16));
    keep_many::<bf16>(portion.of(13..24));
    keep_many::<i8>(portion.of(24..32));
    keep_many::<i64>(portion.of(32..40));
}
in_two_portions!(rows_that_keep_many_keys_are_those_of_a_sort);

#[test]
fn a_long_row_that_keeps_many_keys_lists_no_items() {
    let mut keys = vec![0f32; 1 << 20];
    let plan = sparsify_in_place(Largest, &mut keys, [1, 1 << 20], 1 << 19).plan(&Env::cpu()).unwrap();
    let EnginePlan::Cpu(plan) = plan.engine else { panic!("{plan}") };
    assert_eq!((plan.strategy, plan.scratch_bytes_per_worker), (CpuStrategy::Histograms, 256 << 10));
}

#[test]
fn wrong_masks_are_refused_and_nothing_is_written() {
    let env = Env::cpu();
    for length in [64, 1 << 16, 1 << 18] {
        let mut keys = vec![1u8; length];
        let words = vec![0u32; length / 32];
        let mut masked = |mask, k| {
            sparsify_in_place(Largest, &mut keys, [1, length], DeferredSequence::new(k).bounds(0..=length))
                .mask(mask)
                .run(&env)
        };
        let short = too_short(BufferName::Mask, words.len() as u128, 1);
        assert_eq!(masked(Mask::shared(&words[..1]), &[9]), short);
        let beyond = Mask::shared(&words).row_map(&[1]);
        assert_matches!(masked(beyond, &[9]), Err(Error::OutOfBounds { value: 1, .. }));
        assert!(keys.iter().all(|&key| key == 1));
        // A row without items needs no row in the mask.
        let no_items = DeferredSequence::new(&[0]).bounds(0..=length);
        sparsify_in_place(Largest, &mut keys, [1, length], no_items).mask(beyond).run(&env).unwrap();
        assert!(keys.iter().all(|&key| key == 0));
    }
    let (mut best, mut indices, mut offsets) = ([9], [9], [9; 2]);
    let packing = select(Largest, Segments::ragged(&[1; 33], &[0, 33]), 1).packed(
        &mut best,
        &mut indices,
        &mut offsets,
    );
    assert_eq!(packing.mask(Mask::shared(&[1u32])).run(&env), too_short(BufferName::Mask, 2, 1));
    assert_eq!((best, indices, offsets), ([9], [9], [9; 2]));
}

fn sparse_and_packed_rows_are_those_of_a_sort(portion: Portion) {
    agree::<f32>(portion);
    agree::<bf16>(portion);
    agree::<i8>(portion);
    agree::<i64>(portion);
}
in_two_portions!(sparse_and_packed_rows_are_those_of_a_sort);

#[test]
fn wrong_arguments_are_refused_and_nothing_is_written() {
    let (env, keys, mut out, mut flags) = (Env::cpu(), [1, 2, 3, 4], [9; 4], [9; 3]);
    let (rows, ragged) = (Segments::rows(&keys, 2, 2), Segments::ragged(&keys, &[0, 1, 4]));
    assert_eq!(flag_best(Largest, rows, 1, &mut flags).run(&env), too_short(BufferName::Sparse, 4, 3));
    assert_eq!(sparsify(Largest, ragged, 1, &mut out).run(&env), Err(Error::NotRows));
    assert_eq!(sparsify(Largest, rows.element_stride(0), 1, &mut out).run(&env), Err(Error::ZeroStride));
    assert_matches!(
        sparsify(Largest, rows, 1, &mut out).output_pitch(1).run(&env),
        Err(Error::PitchTooSmall { .. })
    );
    let ks = |ks| DeferredSequence::new(ks).bounds(0..=1);
    assert_eq!(
        sparsify_in_place(Largest, &mut out, [2, 2], ks(&[1][..])).run(&env),
        too_short(BufferName::Ks, 2, 1)
    );
    assert_matches!(
        sparsify_in_place(Largest, &mut out, [2, 2], ks(&[1, 2])).run(&env),
        Err(Error::OutOfBounds { value: 2, .. })
    );
    for shape in [[usize::MAX, 1], [1, usize::MAX], [3, 2]] {
        assert!(sparsify_in_place(Largest, &mut out, shape, 1).run(&env).is_err());
    }

    let (mut indices, mut offsets) = ([9; 3], [9; 3]);
    let mut packed = |segments, k: i32, [keys, rows]: [usize; 2]| {
        select(Largest, segments, k).packed(&mut out[..keys], &mut indices, &mut offsets[..rows]).run(&env)
    };
    assert_eq!(packed(ragged, 2, [2, 3]), too_short(BufferName::KeysOut, 3, 2));
    assert_eq!(packed(ragged, 3, [4, 3]), too_short(BufferName::IndicesOut, 4, 3));
    assert_eq!(packed(ragged, 2, [4, 2]), too_short(BufferName::OffsetsOut, 3, 2));
    assert_eq!(packed(Segments::single(&keys), 2, [4, 3]), Err(Error::NotRagged));
    assert_eq!(packed(ragged.element_stride(0), 2, [4, 3]), Err(Error::ZeroStride));
    assert_matches!(packed(ragged.max_length(2), 2, [4, 3]), Err(Error::OutOfBounds { value: 3, .. }));
    assert_matches!(
        packed(Segments::ragged(&keys, &[0, 3, 2]), 2, [4, 3]),
        Err(Error::OffsetsNotMonotone { .. })
    );
    assert_eq!((out, flags, indices, offsets), ([9; 4], [9; 3], [9; 3], [9; 3]));
    select(Largest, Segments::ragged(&keys, &[0u8; 0]), 2)
        .packed(&mut out, &mut indices, &mut offsets)
        .run(&env)
        .unwrap();
    assert_eq!(offsets, [0, 9, 9]);
}
