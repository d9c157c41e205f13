use super::too_short;
use cluster_topk::Direction::Largest;
use cluster_topk::env::Cpu;
use cluster_topk::prelude::*;
use cluster_topk::sparsity::{flag_best, sparsify, sparsify_in_place};
use cluster_topk::{BufferName, Error};
use cluster_topk_tests::check_sparse_jobs;
use cluster_topk_tests::eligible::{Case, Form, Shape};
use cluster_topk_tests::generators::{log_uniform, rng};
use cluster_topk_tests::key::TestKey;
use half::bf16;

fn agree<K: TestKey>() {
    let cpu = Cpu::with_threads(3).unwrap();
    for (seed, form) in (0..400).flat_map(|seed| [(seed, Form::Rows), (seed, Form::Ragged)]) {
        let rng = &mut rng(!seed);
        let row = log_uniform(rng, if seed % 20 == 0 { 40_000 } else { 500 });
        let shape = Shape {
            segments: 1 + log_uniform(rng, 100.min(200_000 / (row + 1))),
            row,
            k: log_uniform(rng, row + 2),
        };
        let case = Case::<K>::of_jobs(seed, form, shape);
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

#[test]
fn sparse_and_packed_rows_are_those_of_a_sort() {
    agree::<f32>();
    agree::<bf16>();
    agree::<i8>();
    agree::<i64>();
}

#[test]
fn wrong_arguments_are_refused_and_nothing_is_written() {
    let (env, keys, mut out, mut flags) = (Env::cpu(), [1, 2, 3, 4], [9; 4], [9; 3]);
    let (rows, ragged) = (Segments::rows(&keys, 2, 2), Segments::ragged(&keys, &[0, 1, 4]));
    assert_eq!(flag_best(Largest, rows, 1, &mut flags).run(&env), too_short(BufferName::Sparse, 4, 3));
    assert_eq!(sparsify(Largest, ragged, 1, &mut out).run(&env), Err(Error::NotRows));
    assert_eq!(sparsify(Largest, rows.element_stride(0), 1, &mut out).run(&env), Err(Error::ZeroStride));
    assert!(matches!(
        sparsify(Largest, rows, 1, &mut out).output_pitch(1).run(&env),
        Err(Error::PitchTooSmall { .. })
    ));
    let ks = |ks| DeferredSequence::new(ks).bounds(0..=1);
    assert_eq!(
        sparsify_in_place(Largest, &mut out, [2, 2], ks(&[1][..])).run(&env),
        too_short(BufferName::Ks, 2, 1)
    );
    assert!(matches!(
        sparsify_in_place(Largest, &mut out, [2, 2], ks(&[1, 2])).run(&env),
        Err(Error::OutOfBounds { value: 2, .. })
    ));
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
    assert!(matches!(packed(ragged.max_length(2), 2, [4, 3]), Err(Error::OutOfBounds { value: 3, .. })));
    assert!(matches!(
        packed(Segments::ragged(&keys, &[0, 3, 2]), 2, [4, 3]),
        Err(Error::OffsetsNotMonotone { .. })
    ));
    assert_eq!((out, flags, indices, offsets), ([9; 4], [9; 3], [9; 3], [9; 3]));
    select(Largest, Segments::ragged(&keys, &[0u8; 0]), 2)
        .packed(&mut out, &mut indices, &mut offsets)
        .run(&env)
        .unwrap();
    assert_eq!(offsets, [0, 9, 9]);
}
