//! Limits the work of routing, sampling and filtering.

use super::call::logits;
use super::counts::{counted, stream};
use cluster_topk::Gpu;
use cluster_topk::prelude::*;
use cluster_topk::routing::{Activation, GroupedRouter};
use cluster_topk::sampling::{Among, Draw, filter_logits, sample, sample_all};

/// The router of DeepSeek-V3 on one multiprocessor: a block for each of few tokens, and for four of many.
pub(super) fn a_router_reads_once() {
    let stream = &stream();
    let env = Env::gpu(Gpu::on(stream.clone()).unwrap());
    let (logits, bias) = (logits(stream, 8 * 256), stream.alloc_zeros::<f32>(256).unwrap());
    let (mut experts, mut weights) = (stream.alloc_zeros(64).unwrap(), stream.alloc_zeros(64).unwrap());
    let router = GroupedRouter { experts: 256, groups: 8, best_groups: 4, k: 8 };
    for (tokens, kernel, instructions) in
        [(2, "route_32_by_block", 8.0 * 440.0), (8, "route_32x8", 4.0 * 825.0)]
    {
        let routing = router.route_logits(&logits, tokens, Activation::Sigmoid, &mut experts, &mut weights);
        let work = counted(stream, &logits, || routing.bias(&bias).weight_sum(2.5).run(&env).unwrap());
        assert_eq!(work.steps, [kernel]);
        assert!(
            work.read == tokens * 256 * 4 && work.busiest <= instructions && work.path[2] == 1,
            "{work:?}"
        );
    }
}

pub(super) fn a_draw_without_top_k_sorts_nothing() {
    let stream = &stream();
    let env = Env::gpu(Gpu::on(stream.clone()).unwrap());
    let (logits, mut token) = (logits(stream, 151_936), stream.alloc_zeros(1).unwrap());
    let sampling = sample_all(&logits, Draw { seed: 1, position: 0 }, &mut token).top_p(0.95);
    let bytes = sampling.workspace_bytes(&env).unwrap();
    let mut workspace = stream.alloc_zeros::<u8>(bytes.max(1)).unwrap();
    let work = counted(stream, &logits, || sampling.workspace(&mut workspace).run(&env).unwrap());
    // Each of a cluster's 8 blocks reads its share twice.
    const OF_A_BLOCK: usize = 4 * (2 * 151_936 / 8 + 1024);
    // The race, and the check of its leader.
    assert!(bytes == 0 && work.read <= 4 * (2 * 151_936 + 1024), "{bytes} bytes, {work:?}");
    assert!(work.steps == ["draw_cluster_32_unsorted"] && work.most_read < OF_A_BLOCK, "{work:?}");

    let unfiltered = sample_all(&logits, Draw { seed: 1, position: 0 }, &mut token);
    assert_eq!(counted(stream, &logits, || unfiltered.run(&env).unwrap()).read, 4 * 151_936);

    // The log-softmax gets the best logit from the draw, and so reads the row once, and the drawn logit again.
    let mut log_probability = stream.alloc_zeros(1).unwrap();
    let scored = sample_all(&logits, Draw { seed: 1, position: 0 }, &mut token);
    let scored = scored.log_probabilities(Among::Vocabulary, &mut log_probability);
    let work = counted(stream, &logits, || scored.run(&env).unwrap());
    assert!(work.read == 4 * (2 * 151_936 + 1) && work.most_read < OF_A_BLOCK, "{work:?}");

    let ids = stream.clone_htod(&Vec::from_iter(0..151_936i64)).unwrap();
    let with_ids = sample_all(&logits, Draw { seed: 1, position: 0 }, &mut token).ids(&ids);
    let work = counted(stream, &logits, || with_ids.run(&env).unwrap());
    assert!(work.steps == ["draw_cluster_32_unsorted_ids"] && work.read == 4 * 151_936, "{work:?}");
}

/// A block draws from 16 rows of 256 logits, or filters them. Neither a distant logit nor ties cost much
/// more.
pub(super) fn short_rows_take_few_instructions() {
    let stream = &stream();
    let env = Env::gpu(Gpu::on(stream.clone()).unwrap());
    let normal = stream.clone_dtoh(&logits(stream, 32 * 256)).unwrap();
    let (mut tokens, mut kept) = (stream.alloc_zeros(32).unwrap(), stream.alloc_zeros(normal.len()).unwrap());
    let seeds = stream.clone_htod(&[1; 32]).unwrap();
    let kinds: [fn(f32) -> f32; 3] =
        [|logit| logit, |logit| if logit < -1.0 { f32::MIN } else { logit }, f32::round];
    for kind in kinds {
        let logits = stream.clone_htod(&Vec::from_iter(normal.iter().copied().map(kind))).unwrap();
        let rows = Segments::rows(&logits, 32, 256);
        let sampling =
            sample_all(rows, Draw { seed: DeferredSequence::new(&seeds), position: 0 }, &mut tokens);
        let draw = counted(stream, &logits, || sampling.run(&env).unwrap());
        let filter = counted(stream, &logits, || filter_logits(rows, 10, &mut kept).run(&env).unwrap());
        assert_eq!([draw.steps, filter.steps], [["draw_32_short"], ["draw_32_short_filter"]]);
        assert!(
            draw.busiest <= 4.0 * 7000.0 && filter.busiest <= 4.0 * 7000.0,
            "{} and {}",
            draw.busiest,
            filter.busiest
        );
    }
}

/// A top-k adds little to a draw whose top-p is a share of the vocabulary.
pub(super) fn top_k_and_top_p_share_a_search() {
    let stream = &stream();
    let env = Env::gpu(Gpu::on(stream.clone()).unwrap());
    let (logits, mut token) = (logits(stream, 151_936), stream.alloc_zeros(1).unwrap());
    let [alone, joint] = [151_936, 50].map(|k| {
        let sampling = sample(&logits, k, Draw { seed: 1, position: 0 }, &mut token);
        counted(stream, &logits, || sampling.top_p(0.95).top_p_among(Among::Vocabulary).run(&env).unwrap())
    });
    // Three passes, and the few logits that the race reads again to score them exactly.
    let most_read = 4 * (3 * 151_936 + 1024);
    assert!(joint.steps == ["draw_cluster_32_unsorted"] && joint.read <= most_read, "{joint:?}");
    assert!(joint.busiest <= 1.1 * alone.busiest, "{joint:?} against {alone:?}");
}

/// A row of padding, with and without a top-p.
pub(super) fn rows_far_from_zero_are_not_slow() {
    let stream = &stream();
    let env = Env::gpu(Gpu::on(stream.clone()).unwrap());
    let mut token = stream.alloc_zeros(1).unwrap();
    for top_p in [1.0, 0.95] {
        let [zeros, padding] = [0.0, -1e9].map(|logit| {
            let logits = stream.clone_htod(&vec![logit; 40_000]).unwrap();
            let sampling = sample_all(&logits, Draw { seed: 1, position: 0 }, &mut token).top_p(top_p);
            counted(stream, &logits, || sampling.run(&env).unwrap()).busiest
        });
        assert!(padding <= 1.6 * zeros, "{padding} against {zeros}");
    }
}

/// Equal logits, and those with a deviation of 0.02, against normal ones.
pub(super) fn flat_rows_are_not_slow() {
    let stream = &stream();
    let env = Env::gpu(Gpu::on(stream.clone()).unwrap());
    let normal = stream.clone_dtoh(&logits(stream, 40_000)).unwrap();
    let (mut token, mut kept) = (stream.alloc_zeros(1).unwrap(), stream.alloc_zeros(normal.len()).unwrap());
    let [usual, flat, equal] = [1.0, 0.02, 0.0].map(|deviation| {
        let logits =
            stream.clone_htod(&Vec::from_iter(normal.iter().map(|logit| deviation * logit))).unwrap();
        let sampling = sample_all(&logits, Draw { seed: 1, position: 0 }, &mut token).top_p(0.95);
        let filtering = filter_logits(&logits, normal.len(), &mut kept).top_p(0.95);
        [
            counted(stream, &logits, || sampling.run(&env).unwrap()).busiest,
            counted(stream, &logits, || filtering.run(&env).unwrap()).busiest,
        ]
    });
    for (job, usual) in usual.into_iter().enumerate() {
        assert!(
            flat[job] <= 1.3 * usual && equal[job] <= 1.3 * usual,
            "{flat:?} and {equal:?} against {usual}"
        );
    }
}
