//! The router and the draw.

use super::call::logits;
use super::counts::{counted, stream};
use cluster_topk::Gpu;
use cluster_topk::prelude::*;
use cluster_topk::routing::{Activation, GroupedRouter};
use cluster_topk::sampling::{Draw, sample_all};

/// The router of DeepSeek-V3, for the four tokens of one block.
pub(super) fn a_router_reads_once() {
    let stream = &stream();
    let env = Env::gpu(Gpu::on(stream.clone()).unwrap());
    let (logits, bias) = (logits(stream, 4 * 256), stream.alloc_zeros::<f32>(256).unwrap());
    let (mut experts, mut weights) = (stream.alloc_zeros(32).unwrap(), stream.alloc_zeros(32).unwrap());
    let router = GroupedRouter { experts: 256, groups: 8, best_groups: 4, k: 8 };
    let routing = router.route_logits(&logits, 4, Activation::Sigmoid, &mut experts, &mut weights);
    let work = counted(stream, &logits, || routing.bias(&bias).weight_sum(2.5).run(&env).unwrap());
    assert!(work.read == 4 * 256 * 4 && work.busiest <= 4.0 * 810.0 && work.path[2] == 1, "{work:?}");
}

pub(super) fn a_draw_without_top_k_sorts_nothing() {
    let stream = &stream();
    let env = Env::gpu(Gpu::on(stream.clone()).unwrap());
    let (logits, mut token) = (logits(stream, 151_936), stream.alloc_zeros(1).unwrap());
    let sampling = sample_all(&logits, Draw { seed: 1, position: 0 }, &mut token).top_p(0.95);
    let bytes = sampling.workspace_bytes(&env).unwrap();
    let mut workspace = stream.alloc_zeros::<u8>(bytes).unwrap();
    let work = counted(stream, &logits, || sampling.workspace(&mut workspace).run(&env).unwrap());
    assert!(bytes == 1 && work.read <= 3 * 4 * 151_936, "{bytes} bytes, {work:?}");
    assert!(work.steps == ["draw_cluster_32_unsorted"] && work.most_read < 4 * 151_936 / 4, "{work:?}");
}
