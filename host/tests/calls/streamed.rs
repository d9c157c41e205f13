//! Tests long segments with a mask, which the CPU engine streams instead of copying.

use cluster_topk::plan::EnginePlan;
use cluster_topk::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
use cluster_topk::{Env, Mask, NanOrder, Segments, max_indices};

/// Rising and equal keys fill the memory again and again, and those that the mask allows in one place
/// mislead the sample.
#[test]
fn the_best_allowed_keys_are_found() {
    const LEN: u32 = 300_001;
    let keys: [fn(u32) -> u32; 5] =
        [|i| i, |i| LEN - i, |_| 0, |_| u32::MAX, |i| i.wrapping_mul(0x9E37_79B9) >> 29];
    let masks: [fn(u32) -> u32; 3] = [
        |word| word.wrapping_mul(0x85EB_CA6B),
        |word| u32::from(word % 500 == 7),
        |word| !0 * u32::from(word / 40 == 99),
    ];
    for (key, mask) in keys.into_iter().flat_map(|key| masks.map(|mask| (key, mask))) {
        let keys: Vec<u32> = (0..LEN).map(key).collect();
        let words: Vec<u32> = (0..LEN.div_ceil(32)).map(mask).collect();
        for (tie_break, mirror) in [(TieBreak::PreferSmallerIndex, 0), (TieBreak::PreferLargerIndex, !0)] {
            let mut best: Vec<u32> = (0..LEN).filter(|i| mask(i / 32) >> (i % 32) & 1 == 1).collect();
            best.sort_by_key(|&i| (!keys[i as usize], i ^ mirror));
            let (determinism, ordering) = (Determinism::GpuToGpu, OutputOrdering::StableSorted);
            let env = Env::cpu().require_contract(Contract { determinism, tie_break, ordering }).unwrap();
            for k in [1, 700] {
                let (mut found, mut expected) = (vec![LEN; k], best[..k.min(best.len())].to_vec());
                max_indices(&keys, k, &mut found).mask(Mask::shared(&words)).run(&env).unwrap();
                expected.sort_by_key(|&i| (!keys[i as usize], i));
                expected.resize(k, u32::MAX);
                assert_eq!(found, expected, "{k}, {tie_break}, {}, {}", key(9), mask(7));
            }
        }
    }
}

#[test]
fn no_row_is_copied_for_a_mask_or_an_order_of_nans() {
    // Zeros that are never touched take no memory.
    let (keys, words) = (vec![0f32; 1 << 26], vec![0u32; 1 << 21]);
    let scratch = |len: usize, has_mask: bool, nans| {
        let mut out = [0u32; 50];
        let request = max_indices(Segments::rows(&keys, 1, len), 50, &mut out).nan_order(nans);
        let request = if has_mask { request.mask(Mask::shared(&words)) } else { request };
        match request.plan(&Env::cpu()).unwrap().engine {
            EnginePlan::Cpu(plan) => plan.scratch_bytes_per_worker,
            other => panic!("{other:?}"),
        }
    };
    let masked = |len| scratch(len, true, NanOrder::Largest);
    assert_eq!(masked(1 << 26), masked(1 << 21));
    assert_eq!(
        scratch(1 << 26, false, NanOrder::Largest),
        scratch(1 << 26, false, NanOrder::BySignAndPayload)
    );
}
