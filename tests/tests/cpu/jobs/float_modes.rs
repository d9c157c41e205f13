//! Tests that no result depends on the floating-point mode of the calling thread or of a worker thread.

use cluster_topk::env::Cpu;
use cluster_topk::prelude::*;
use cluster_topk::routing::{Activation, GroupedRouter};
use cluster_topk::sampling::{Among, Draw, filter_logits, sample_all};
use cluster_topk::{Error, Logit};
use cluster_topk_tests::generators::normal;
use half::f16;
use std::arch::asm;
use std::assert_matches;
use std::hint::black_box;
use std::mem::DropGuard;

/// Values of MXCSR: flushing results, inputs and both to zero; rounding down, up and to zero; and all traps.
const MODES: [u32; 7] = [0x9f80, 0x1fc0, 0x9fc0, 0x3f80, 0x5f80, 0x7f80, 0];
const FLAGS: u32 = 0x3f;

fn mode() -> u32 {
    let mut mode = 0u32;
    // SAFETY: it writes only `mode`.
    unsafe { asm!("stmxcsr [{}]", in(reg) &raw mut mode) };
    mode & !FLAGS
}

fn set_mode(mode: u32) {
    // SAFETY: no reserved bit is set. Only the library computes in that mode, which is what is tested.
    unsafe { asm!("ldmxcsr [{}]", in(reg) &raw const mode) };
}

/// Makes the call in each mode, on one thread and on workers that have inherited the mode.
fn assert_same_in_each_mode<T: PartialEq>(call: impl Fn(&Env<Cpu>) -> T) -> T {
    let expected = call(&Env::cpu());
    for other in MODES {
        for threads in [1, 3] {
            let _restore = DropGuard::new(mode(), set_mode);
            set_mode(other);
            let env = Env::new(Cpu::with_threads(threads).unwrap());
            assert!(black_box(&call)(&env) == expected, "mode {other:#x} on {threads} threads");
            assert_eq!(mode(), other, "the caller keeps its mode");
        }
    }
    expected
}

fn bits(floats: &[f32]) -> Vec<u32> {
    floats.iter().map(|float| float.to_bits()).collect()
}

#[test]
fn equal_logits_give_the_stored_tokens() {
    let tokens = assert_same_in_each_mode(|env| {
        Vec::from_iter((0..6).map(|seed| {
            let mut token = [0];
            sample_all(&[0f32; 256], Draw { seed, position: 0 }, &mut token).top_p(0.9).run(env).unwrap();
            token[0]
        }))
    });
    assert_eq!(tokens, [23, 13, 63, 138, 20, 23]);
}

fn draws_and_filters<K: Logit>(logits: &[K], length: usize, temperature: f32) {
    let rows = Segments::rows(logits, logits.len() / length, length);
    assert_same_in_each_mode(|env| {
        let (mut tokens, mut log_probabilities) = (vec![0; logits.len() / length], vec![0.0; logits.len()]);
        let sampling = sample_all(rows, Draw { seed: 1, position: 2 }, &mut tokens).temperature(temperature);
        sampling.top_p(0.9).log_probabilities(Among::Vocabulary, &mut log_probabilities).run(env).unwrap();
        let mut filtered = logits.to_vec();
        filter_logits(rows, 0, &mut filtered)
            .temperature(temperature)
            .min_p(0.1)
            .top_p(0.8)
            .run(env)
            .unwrap();
        (tokens, bits(&log_probabilities), bytemuck::cast_slice::<_, u8>(&filtered).to_vec())
    });
}

#[test]
fn draws_and_filters_of_usual_and_subnormal_logits() {
    let usual = normal(1, 1 << 17);
    let subnormal = Vec::from_iter(usual.iter().map(|logit| logit * 1e-40));
    let halves = Vec::from_iter(usual.iter().map(|logit| f16::from_f32(logit * 1e-5)));
    for length in [8, 1024, 16_384] {
        draws_and_filters(&usual, length, 0.7);
        draws_and_filters(&subnormal, length, 0.0);
        draws_and_filters(&subnormal, length, 1e-40);
        draws_and_filters(&halves, length, 1e-5);
    }
}

#[test]
fn routing_of_widely_spread_logits() {
    const TOKENS: usize = 4096;
    let logits = Vec::from_iter(normal(2, TOKENS * 32).into_iter().map(|logit| logit * 30.0 - 60.0));
    let router = GroupedRouter { experts: 32, groups: 4, best_groups: 2, k: 12 };
    for activation in [Activation::Softmax, Activation::Sigmoid, Activation::SqrtSoftplus] {
        assert_same_in_each_mode(|env| {
            let (mut experts, mut weights) = (vec![0; TOKENS * 12], vec![0.0; TOKENS * 12]);
            router.route_logits(&logits, TOKENS, activation, &mut experts, &mut weights).run(env).unwrap();
            (experts, bits(&weights))
        });
    }
}

#[test]
fn selections_of_subnormal_keys() {
    let keys = Vec::from_iter(normal(3, 1 << 19).into_iter().map(|key| key * 1e-40));
    for (length, k) in [(16, 4), (1024, 100), (1 << 19, 5000)] {
        assert_same_in_each_mode(|env| {
            let (rows, mut indices) = (keys.len() / length, vec![0u32; keys.len()]);
            max_indices(Segments::rows(&keys, rows, length), k, &mut indices).run(env).unwrap();
            indices
        });
    }
}

#[test]
fn a_negative_subnormal_temperature_is_refused() {
    let refused = assert_same_in_each_mode(|env| {
        sample_all(&[0f32; 4], Draw { seed: 0, position: 0 }, &mut [0]).temperature(-1e-40).run(env)
    });
    assert_matches!(refused, Err(Error::BadParameter { .. }));
}
