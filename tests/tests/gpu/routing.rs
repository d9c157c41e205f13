//! Tests group-limited expert routing on a GPU against a full sort.

use super::device::untracked;
use super::harness::Tests;
use cluster_topk::cudarc::driver::CudaContext;
use cluster_topk::cudarc::driver::sys::{CUgraphInstantiate_flags, CUstreamCaptureMode};
use cluster_topk::prelude::*;
use cluster_topk::routing::GroupedRouter;
use cluster_topk::{BufferName, Error, Gpu};
use cluster_topk_tests::routing::Case;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("routing::few_tokens", |_| random(0..60));
    tests.add("routing::vanishing_sums", |device| check(device.runner.gpu(), &Case::of_vanishing_sums().0));
    tests.add("routing::many_routers", |_| random(60..3000)).lengthy();
    tests.add("routing::captured_and_refused", |_| captured_and_refused());
    // In a process of its own, where no other test has loaded a kernel.
    let one_multiprocessor = [("EMULATED_MULTIPROCESSORS", "1")];
    tests.add_on_emulated(
        "routing::a_run_prepares_every_batch",
        &one_multiprocessor,
        a_run_prepares_every_batch,
    );
}

fn random(seeds: core::ops::Range<u64>) {
    let gpu = Gpu::new(0).expect("there is a device");
    seeds.for_each(|seed| check(&gpu, &Case::random(seed)));
}

fn check(gpu: &Gpu, case: &Case) {
    if case.tokens == 0 || case.router.k == 0 {
        // There are no empty buffers on a device.
        return;
    }
    let (env, stream) = (Env::gpu(gpu.clone()), gpu.stream());
    let items = case.tokens * case.router.k;
    let scores = stream.clone_htod(&case.scores).unwrap();
    let bias = case.bias.as_ref().map(|bias| stream.clone_htod(bias).unwrap());
    let mut experts = stream.alloc_zeros::<u32>(items).unwrap();
    let mut weights = stream.alloc_zeros::<f32>(items).unwrap();
    let mut routing = case.router.route(&scores, case.tokens, &mut experts, &mut weights);
    if let Some(bias) = &bias {
        routing = routing.bias(bias);
    }
    if let Some(sum) = case.weight_sum {
        routing = routing.weight_sum(sum);
    }
    routing.run(&env).unwrap();
    case.check(&stream.clone_dtoh(&experts).unwrap(), &stream.clone_dtoh(&weights).unwrap());
}

fn a_run_prepares_every_batch() {
    let gpu = Gpu::on(untracked(&CudaContext::new(0).unwrap())).unwrap();
    let (env, stream) = (Env::gpu(gpu.clone()), gpu.stream());
    let router = GroupedRouter { experts: 256, groups: 1, best_groups: 1, k: 1 };
    let scores = stream.alloc_zeros::<f32>(9 * 256).unwrap();
    let (mut experts, mut weights) = (stream.alloc_zeros::<u32>(9).unwrap(), stream.alloc_zeros(9).unwrap());
    let few = router.route(&scores, 1, &mut experts, &mut weights);
    assert!(few.plan(&env).unwrap().to_string().contains("route_32_by_block"));
    few.run(&env).unwrap();
    let many = router.route(&scores, 9, &mut experts, &mut weights);
    assert!(many.plan(&env).unwrap().to_string().contains("route_32x8"));
    stream.begin_capture(CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_THREAD_LOCAL).unwrap();
    // SAFETY: the graph is never launched.
    assert_eq!(unsafe { many.capture(&env) }, Ok(()));
    stream.end_capture(CUgraphInstantiate_flags(0)).unwrap().expect("it holds a call");
}

fn captured_and_refused() {
    let gpu = Gpu::on(untracked(&CudaContext::new(0).unwrap())).unwrap();
    let (env, stream) = (Env::gpu(gpu.clone()), gpu.stream());
    let router = GroupedRouter { experts: 4, groups: 2, best_groups: 1, k: 1 };
    let mut scores = stream.clone_htod(&[0.1f32, 0.2, 0.9, 0.3]).unwrap();
    let mut experts = stream.alloc_zeros::<u32>(1).unwrap();
    let mut weights = stream.alloc_zeros::<f32>(1).unwrap();
    let routing = router.route(&scores, 1, &mut experts, &mut weights);
    assert!(routing.plan(&env).unwrap().to_string().contains("route_32x4"));
    cluster_topk::Job::prepare(&routing, &env).unwrap();
    // SAFETY: nothing is captured, so nothing is launched.
    let refused = unsafe { router.route(&scores, 1, &mut experts, &mut weights).capture(&env) };
    assert_eq!(refused, Err(Error::NotCapturing));

    stream.begin_capture(CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_THREAD_LOCAL).unwrap();
    assert_eq!(router.route(&scores, 1, &mut experts, &mut weights).run(&env), Err(Error::Capturing));
    // SAFETY: everything lives until the graph has been launched and waited for, and only this stream uses
    // it.
    unsafe { router.route(&scores, 1, &mut experts, &mut weights).capture(&env) }.unwrap();
    let graph = stream.end_capture(CUgraphInstantiate_flags(0)).unwrap().expect("it holds a call");
    for (new, expert, weight) in [([0.1f32, 0.2, 0.9, 0.3], 2, 0.9), ([0.8, 0.7, 0.9, 0.3], 0, 0.8)] {
        stream.memcpy_htod(&new, &mut scores).unwrap();
        graph.launch().unwrap();
        assert_eq!(stream.clone_dtoh(&experts).unwrap(), [expert]);
        assert_eq!(stream.clone_dtoh(&weights).unwrap(), [weight]);
    }
    drop(graph);

    // The same buffer twice, which safe code cannot name.
    let address = {
        use cluster_topk::cudarc::driver::DevicePtr;
        scores.device_ptr(stream).0
    };
    // SAFETY: the call is refused.
    let out = unsafe { cluster_topk::gpu::DeviceViewMut::<f32>::from_raw(address, 4) };
    let routing = router.route(&scores, 1, &mut experts, out);
    let (first, second) = (BufferName::Weights, BufferName::Scores);
    assert_eq!(routing.run(&env), Err(Error::Overlap { first, second }));
}
