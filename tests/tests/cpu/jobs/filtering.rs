//! Tests `filter_logits` against an `f64` reference and against the survivors of `sample`, and tests its
//! errors.

use super::too_short;
use crate::portion::{Portion, in_two_portions};
use cluster_topk::prelude::*;
use cluster_topk::sampling::{filter_logits, filter_logits_in_place};
use cluster_topk::{ArgumentName, BufferName, Error, Mask};
use cluster_topk_tests::sampling::Case;
use half::{bf16, f16};
use std::assert_matches;

const GONE: f32 = f32::NEG_INFINITY;

fn survivors_are_those_of_a_reference_in_f64(portion: Portion) {
    let small = portion.of(0..300).map(|seed| (seed, 1 + seed as usize % 90, seed as usize % 47));
    let large = portion
        .of(0..40)
        .map(|seed| (seed, 4097 + 53 * seed as usize, [50, 4096, 4097, 9000][seed as usize % 4]));
    for ((seed, length, k), keeps_ties) in small.chain(large).flat_map(|case| [(case, false), (case, true)]) {
        for case in Case::random(seed, 5, length, k.min(length)).without_and_with_mask() {
            let filtered = case.filtered_on_cpu(|logit| logit, keeps_ties);
            case.check_filtered(&filtered, keeps_ties);
            assert!(case.filtered_on_cpu(f16::from_f32, keeps_ties) == filtered, "seed {seed}");
            assert!(case.filtered_on_cpu(bf16::from_f32, keeps_ties) == filtered, "seed {seed}");
        }
    }
}
in_two_portions!(survivors_are_those_of_a_reference_in_f64);

#[test]
fn a_top_p_of_the_vocabulary_leaves_what_two_calls_do() {
    let small = (0..150).map(|seed| (seed, 1 + seed as usize % 90, seed as usize % 47));
    let large = (0..12).map(|seed| (seed, 5000 + 53 * seed as usize, [50, 4097, 9000][seed as usize % 3]));
    for ((seed, length, k), keeps_ties) in small.chain(large).flat_map(|case| [(case, false), (case, true)]) {
        let case = Case::random(seed, 5, length, k.min(length)).among_vocabulary();
        let filtered = case.filtered_on_cpu(|logit| logit, keeps_ties);
        case.check_filtered(&filtered, keeps_ties);
        assert!(
            case.with_top_p_already_applied().filtered_on_cpu(|logit| logit, keeps_ties) == filtered,
            "seed {seed}"
        );
    }
}

#[test]
fn it_leaves_the_survivors_of_a_draw() {
    for seed in 0..40 {
        let length = [70, 5000][seed as usize % 2];
        let mut case = Case { allowed: None, ..Case::random(seed, 5, length, length).spread() };
        case.logits.iter_mut().skip(length).step_by(length + 1).for_each(|gap| *gap = 99.0);
        let (drawn, filtered) = (case.on_cpu(|logit| logit), case.filtered_on_cpu(|logit| logit, false));
        for (survivors, row) in drawn.1.chunks(length).zip(filtered.chunks(length + 1)) {
            let mut survivors =
                Vec::from_iter(survivors.iter().filter_map(|&token| usize::try_from(token).ok()));
            survivors.sort_unstable();
            assert!((0..length).filter(|&token| row[token] != GONE.to_bits()).eq(survivors), "seed {seed}");
        }
    }
}

#[test]
fn rows_with_starts_and_a_stride() {
    let (logits, mut out) = ([9.0f32, 9.0, 1.0, 9.0, 2.0, 9.0, /*  */ 3.0, 9.0, 3.0, 9.0, 9.0], [0.0; 4]);
    let rows = Segments::rows(&logits, 2, 2).pitch(6).starts(&[1, 0]).element_stride(2);
    filter_logits(rows, 1, &mut out).keep_ties().top_p(0.9).run(&Env::cpu()).unwrap();
    assert_eq!(out, [GONE, 2.0, 3.0, 3.0]);
}

#[test]
fn wrong_calls_write_nothing() {
    let (logits, mut out, env) = ([1.0f32; 6], [7.0; 6], &Env::cpu());
    let rows = Segments::rows(&logits, 2, 3);
    assert_eq!(filter_logits(rows, 1, &mut out[1..]).run(env), too_short(BufferName::Filtered, 6, 5));
    assert_eq!(filter_logits_in_place(&mut out, [2, 4], 1).run(env), too_short(BufferName::Filtered, 8, 6));
    assert_eq!(
        filter_logits(rows, 1, &mut out).output_pitch(2).run(env),
        Err(Error::PitchTooSmall { argument: ArgumentName::OutputPitch, required: 3, given: 2 })
    );
    assert_eq!(filter_logits(rows.element_stride(0), 1, &mut out).run(env), Err(Error::ZeroStride));
    assert_eq!(filter_logits(rows.ends(&[1, 2]), 1, &mut out).run(env), Err(Error::NotRows));
    assert_eq!(filter_logits(rows.next_n(2), 1, &mut out).run(env), Err(Error::NotRows));
    let refused =
        filter_logits_in_place(&mut out, [2, 3], 1).top_p(DeferredSequence::new(&[0.5, 2.0])).run(env);
    assert_matches!(refused, Err(Error::BadParameter { argument: ArgumentName::TopP, segment: Some(1), .. }));
    let refused = filter_logits(rows.starts(&[0, 1]), 0, &mut out).run(env);
    assert_matches!(refused, Err(Error::WindowOutOfRange { segment: 1, .. }));
    let refused = filter_logits(rows, 1, &mut out).mask(Mask::rows(&[1u32], 1)).run(env);
    assert_eq!(refused, too_short(BufferName::Mask, 2, 1));
    let refused = filter_logits(rows, 1, &mut out).mask(Mask::rows(&[1u32], 1).row_map(&[0, 1])).run(env);
    assert_matches!(refused, Err(Error::OutOfBounds { argument: ArgumentName::MaskRow, .. }));
    for shape in [[0, 3], [2, 0]] {
        filter_logits_in_place(&mut out, shape, 0).run(env).unwrap();
    }
    assert_eq!(out, [7.0; 6]);
}
