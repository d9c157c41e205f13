//! Tests sampling from tokens that have explicit ids, on the GPU.

use super::sampling::{all_filters, drawn};
use super::whole_rows::engines;
use super::{captured, download, env, upload};
use crate::harness::Tests;
use crate::hostile::are_changing;
use cluster_topk::args::DeferredSequence;
use cluster_topk::prelude::*;
use cluster_topk::sampling::{Among, Draw, sample, sample_all};
use cluster_topk::{Gpu, Mask};
use cluster_topk_tests::checked_draws::{at_the_edge_of_top_p, without_exact_weight_outputs};
use cluster_topk_tests::sampling::Case;
use cluster_topk_tests::stored_draws::Kind;
use cluster_topk_tests::token_ids::cases;
use half::bf16;

pub(super) fn add(tests: &mut Tests) {
    tests.add("small::draws_with_ids", |device| as_the_whole_row(device.runner.gpu()));
    tests.add("small::draws_with_shared_ids", |device| shared_ids(device.runner.gpu()));
    tests.add("small::draws_with_every_input_in_a_buffer", |device| {
        every_input_in_a_buffer(device.runner.gpu())
    });
    tests.add("small::draws_with_repeated_ids", |device| repeated_ids(device.runner.gpu()));
    tests.add("small::draws_with_ids_and_each_filter", |device| {
        reach_every_kernel_with_ids(device.runner.gpu())
    });
}

/// At an infinite temperature, columns with the same id tie in the race. The most likely of them is drawn.
fn repeated_ids(gpu: &Gpu) {
    for length in [2, 40, 3000, 9000] {
        let mut logits = vec![1.0; length + 1];
        logits[length / 2] = 3.0;
        let case = Case {
            logits,
            ids: Some(vec![7; length]),
            temperatures: vec![f32::INFINITY],
            among: Among::Vocabulary,
            wants_survivors: false,
            ..Case::with_tail(length - 1, 1.0, 0)
        };
        let expected = -(1.0 + (length - 1) as f64 * (-2f64).exp()).ln();
        for (tokens, _, _, log_probabilities) in [drawn(gpu, &case, |x| x), case.on_cpu(|x| x)] {
            assert_eq!(tokens, [7]);
            assert!((f64::from(log_probabilities[0]) - expected).abs() < 1e-5, "{log_probabilities:?}");
        }
    }
}

/// Each kernel that draws: behind a sort, by teams, by blocks and by clusters.
fn as_the_whole_row(gpu: &Gpu) {
    let engines = engines(gpu);
    for seed in 0..20 {
        let shape = [(4, 90, 7), (3, 700, 50), (5, 40, 0), (3, 1000, 0), (1, 16_500, 0)][seed as usize % 5];
        for (nth, (case, expected)) in cases(seed, shape).into_iter().enumerate() {
            let engine = &engines[seed as usize % 3];
            let found = if seed % 2 == 0 {
                drawn(engine, &case, |x| x)
            } else {
                drawn(engine, &case, bf16::from_f32)
            };
            assert!(found == expected, "seed {seed}, case {nth}: {:?} for {:?}", found.0, expected.0);
        }
    }
    // The last ids, in a row that is checked.
    let id_offset = i32::MAX as usize - 16_500;
    let case = without_exact_weight_outputs(Case {
        rows: 2,
        id_offset,
        ..at_the_edge_of_top_p(Kind::Flat, 16_500, 0.0, 0.75)
    });
    assert_eq!(drawn(gpu, &case, |logit| logit).0, case.on_cpu(|logit| logit).0);
}

/// Samples with ids in the team, block and cluster kernels, with and without empty slots. Each call has five
/// rows: one without a filter, one whose top-p is verified after sampling, one whose top-p needs a search,
/// one with a top-k, and a greedy one.
pub(crate) fn reach_every_kernel_with_ids(gpu: &Gpu) {
    let [_, narrow, blocks] = engines(gpu);
    for (engine, length, has_empty_places) in
        [(gpu, 300, true), (&narrow, 33_000, false), (&blocks, 8300, true)]
    {
        let is_empty = |at: usize| has_empty_places && at.is_multiple_of(3);
        let case = Case {
            ids: Some(
                (0..5 * length).map(|at| if is_empty(at) { -1 } else { (9 * length - at) as i64 }).collect(),
            ),
            ks: vec![-1, -1, -1, 40, -1],
            top_ps: vec![1.0, 0.8, 0.3, 1.0, 1.0],
            temperatures: vec![1.0, 1.0, 1.0, 1.0, 0.0],
            among: Among::Vocabulary,
            wants_survivors: false,
            ..all_filters(5, length).spread()
        };
        let (found, sorted) =
            (drawn(engine, &case, |x| x), Case { wants_survivors: true, ..case }.on_cpu(|x| x));
        assert!(are_changing() || (found.0, found.3) == (sorted.0, sorted.3), "rows of {length}");
    }
}

/// A graph reads the ids anew at each launch.
fn shared_ids(gpu: &Gpu) {
    let (logits, mut ids, mut tokens) =
        (upload(gpu, &[0f32; 6]), upload(gpu, &[-1i64, 7, -1]), upload(gpu, &[-7; 2]));
    let env = env(gpu);
    macro_rules! sampling {
        () => {
            sample_all(Segments::rows(&logits, 2, 3), Draw { seed: 0, position: 0 }, &mut tokens).ids(&ids)
        };
    }
    assert_eq!(sampling!().workspace_bytes(&env), Ok(0));
    sampling!().prepare(&env).unwrap();
    // SAFETY: everything lives until the graph has been launched and waited for, and only this stream uses it.
    let graph = captured(gpu, || unsafe { sampling!().capture(&env) }.unwrap());
    for (given, token) in [([-1, 7, -1, 0], 7), ([-1, -1, 1 << 30, 0], 1 << 30), ([-1, -1, -1, 0], -1)] {
        gpu.stream().memcpy_htod(&given, &mut ids).unwrap();
        graph.launch().unwrap();
        assert_eq!(download(gpu, &tokens), [token; 2]);
    }
}

/// No call reads more buffers than this one.
fn every_input_in_a_buffer(gpu: &Gpu) {
    let (logits, starts) = (upload(gpu, &[9f32, 1.0, 3.0, 2.0]), upload(gpu, &[1u32]));
    let (ids, mask, mask_rows) =
        (upload(gpu, &[10i64, 20, 30]), upload(gpu, &[0b101u32]), upload(gpu, &[0i32]));
    let (ks, seeds, positions) = (upload(gpu, &[0i32]), upload(gpu, &[5u64]), upload(gpu, &[0u64]));
    let [temperatures, min_ps, top_ps] = [0f32, 0.0, 1.0].map(|value| upload(gpu, &[value]));
    let mut tokens = upload(gpu, &[-7]);
    let draw = Draw { seed: DeferredSequence::new(&seeds), position: DeferredSequence::new(&positions) };
    let rows = Segments::rows(&logits, 1, 3).pitch(4).starts(&starts);
    sample(rows, DeferredSequence::new(&ks).bounds(0..=3), draw, &mut tokens)
        .ids(&ids)
        .mask(Mask::rows(&mask, 1).row_map(&mask_rows))
        .temperature(DeferredSequence::new(&temperatures))
        .min_p(DeferredSequence::new(&min_ps))
        .top_p(DeferredSequence::new(&top_ps))
        .run(&env(gpu))
        .unwrap();
    assert_eq!(download(gpu, &tokens), [30]);
}
