//! Tests routing from logits against the reference and the CPU engine.

use super::{download, env, upload};
use crate::harness::Tests;
use crate::hostile::changing;
use cluster_topk::cudarc::driver::DeviceRepr;
use cluster_topk::prelude::*;
use cluster_topk::routing::GroupedRouter;
use cluster_topk::{BufferName, Error, Gpu, Logit};
use cluster_topk_abi::policy::RouterBlockPolicy;
use cluster_topk_tests::logit_routing;
use cluster_topk_tests::runner::gpu::expect_gpu_plan;
use half::{bf16, f16};
use std::assert_matches;

/// With so many experts a token gets a warp, however few tokens there are.
const BEYOND_BLOCKS: usize = RouterBlockPolicy::MAX_K as usize + 1;

pub(super) fn add(tests: &mut Tests) {
    tests.add("small::routers_of_every_size", |device| routers_of_every_size(device.runner.gpu()));
    tests.add("small::routers_by_blocks", |device| by_blocks(device.runner.gpu(), 0..96));
    tests.add("routing::many_routers_by_blocks", |device| by_blocks(device.runner.gpu(), 96..6000)).lengthy();
    tests.add("small::faint_scores", |device| faint_scores(device.runner.gpu()));
    tests.add("small::routes_with_flags_and_a_pitch", |device| {
        routes_with_flags_and_a_pitch(device.runner.gpu())
    });
}

fn routes_with_flags_and_a_pitch(gpu: &Gpu) {
    // More tokens than a part of the CPU engine has. The best experts of a token are its number and the next,
    // modulo 8.
    let (tokens, router) = (70, GroupedRouter { experts: 8, groups: 1, best_groups: 1, k: 2 });
    let scores = Vec::from_iter((0..tokens * 8).map(|at| (8 - (at + 800 - at / 8) % 8) as f32));
    let flags = Vec::from_iter((0..tokens).map(|token| [0u8, 1, 0, 0, 128][token % 5]));
    let of_token = |token: usize| match flags[token] == 0 && token < 68 {
        true => [(token as u32 % 8, 8.0), ((token as u32 + 1) % 8, 7.0), (77, 77.0)],
        false => [(u32::MAX, 0.0), (u32::MAX, 0.0), (77, 77.0)],
    };
    let expected: (Vec<u32>, Vec<f32>) = (0..tokens).flat_map(of_token).take(3 * tokens - 1).unzip();
    macro_rules! routing {
        ($scores:expr, $flags:expr, $count:expr, $out:expr) => {
            router.route($scores, tokens, &mut $out.0, &mut $out.1).padding($flags).unpadded_tokens($count)
        };
    }
    let mut out = (vec![77; 3 * tokens - 1], vec![77.0; 3 * tokens - 1]);
    let (on_gpu, count) = ((upload(gpu, &scores), upload(gpu, &flags)), upload(gpu, &[68]));
    let mut found = (upload(gpu, &out.0), upload(gpu, &out.1));
    let refused = routing!(&scores, &flags[1..], &[68], out).run(&Env::cpu());
    assert_matches!(refused, Err(Error::BufferTooShort { buffer: BufferName::Padding, .. }));
    let refused = routing!(&scores, &flags, &[68], out).output_pitch(1).run(&Env::cpu());
    assert_matches!(refused, Err(Error::PitchTooSmall { required: 2, given: 1, .. }));
    let refused = routing!(&on_gpu.0, &on_gpu.1, &count, found).output_pitch(4).run(&env(gpu));
    assert_matches!(refused, Err(Error::BufferTooShort { buffer: BufferName::Experts, .. }));
    routing!(&scores, &flags, &[68], out).output_pitch(3).run(&Env::cpu()).unwrap();
    routing!(&on_gpu.0, &on_gpu.1, &count, found).output_pitch(3).run(&env(gpu)).unwrap();
    assert_eq!(out, expected);
    assert_eq!((download(gpu, &found.0), download(gpu, &found.1)), expected);
}

/// Checks one random router for each logit type, and one router with a common configuration.
pub(crate) fn route(gpu: &Gpu, seed: u64) {
    check_route(gpu, &logit_routing::Case::random(3 * seed), |logit| logit);
    check_route(gpu, &logit_routing::Case::random(3 * seed + 1), f16::from_f32);
    check_route(gpu, &logit_routing::Case::random(3 * seed + 2), bf16::from_f32);
    check_route(gpu, &logit_routing::Case::of_common_router(seed), |logit| logit);
}

fn by_blocks(gpu: &Gpu, seeds: core::ops::Range<u64>) {
    for seed in seeds {
        let case = logit_routing::Case::of_common_router(seed);
        let kernel = match seed % 3 {
            0 => check_route(gpu, &case, |logit| logit),
            1 => check_route(gpu, &case, f16::from_f32),
            _ => check_route(gpu, &case, bf16::from_f32),
        };
        assert_eq!(kernel, "route_32_by_block", "{:?}", case.router);
    }
}

/// For each kernel that gives a token a warp, groups that are read as whole words, and others.
fn routers_of_every_size(gpu: &Gpu) {
    let whole = [(128, 1), (256, 8), (384, 1), (512, 4), (1024, 32), (1020, 17)];
    let others = [(61, 1), (168, 8), (370, 2), (507, 3), (999, 1), (1023, 3)];
    for (seed, (experts, groups)) in (0..).step_by(4).zip(whole.into_iter().chain(others)) {
        let router = GroupedRouter { experts, groups, best_groups: groups.div_ceil(2), k: BEYOND_BLOCKS };
        for (seed, activation) in (seed..).zip(logit_routing::ACTIVATIONS) {
            let case = logit_routing::Case::of(router, activation, seed);
            let case = logit_routing::Case { unpadded: 9, is_by_logits: false, ..case };
            check_route(gpu, &case, |logit| logit);
            check_route(gpu, &case, f16::from_f32);
            check_route(gpu, &logit_routing::Case { is_by_logits: true, ..case }, bf16::from_f32);
        }
    }
}

fn faint_scores(gpu: &Gpu) {
    for (case, experts) in logit_routing::Case::of_faint_scores() {
        assert_eq!(case.on_cpu(|logit| logit).0, experts);
        check_route(gpu, &case, |logit| logit);
        check_route(gpu, &case, f16::from_f32);
    }
    // In each kernel, with lanes that are not full, and with a bias in the last lane alone.
    for (seed, experts) in (0..).zip([61, 168, 370, 507, 999, 1023]) {
        let router = GroupedRouter {
            experts,
            groups: 1 + 2 * usize::from(experts == 1023),
            best_groups: 1,
            k: BEYOND_BLOCKS,
        };
        let mut case =
            logit_routing::Case::of(router, logit_routing::ACTIVATIONS[1 + seed as usize % 2], seed);
        (case.unpadded, case.renormalises, case.is_by_logits) = (9, true, false);
        case.logits.iter_mut().for_each(|logit| *logit -= 300.0);
        case.bias.fill(0.0);
        check_route(gpu, &case, |logit| logit);
        case.bias[experts - 1] = -1e-30;
        check_route(gpu, &case, |logit| logit);
    }
}

/// Returns the kernel.
fn check_route<K: Logit + DeviceRepr + Default>(
    gpu: &Gpu,
    case: &logit_routing::Case,
    convert: fn(f32) -> K,
) -> &'static str {
    let logits = changing(upload(gpu, &Vec::from_iter(case.logits.iter().copied().map(convert))));
    let (bias, unpadded, items) =
        (upload(gpu, &case.bias), upload(gpu, &[case.unpadded]), case.tokens * case.router.k);
    let (mut experts, mut weights) = (upload(gpu, &vec![-7; items]), upload(gpu, &vec![-7.0; items]));
    let routing = case.router.route_logits(&logits, case.tokens, case.activation, &mut experts, &mut weights);
    let routing = case.options(routing).bias(&bias).unpadded_tokens(&unpadded);
    let kernel = expect_gpu_plan(&routing.plan(&env(gpu)).unwrap()).kernel;
    routing.run(&env(gpu)).unwrap();
    let routed = (download(gpu, &experts), download(gpu, &weights));
    case.check(&routed);
    let bits = |(experts, weights): (Vec<i32>, Vec<f32>)| {
        (experts, Vec::from_iter(weights.into_iter().map(f32::to_bits)))
    };
    assert_eq!(bits(routed), bits(case.on_cpu(convert)), "{:?}", case.router);
    kernel
}
