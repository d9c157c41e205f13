//! Tests for which calls the planner considers the prefill kernel.

use super::{AMPERE, INDEXER, call, choice};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{CallFlags, Family, Planner, Problem};

/// The adapters' call.
fn indexer(key_width: KeyWidth, shape: [u64; 3]) -> Problem {
    call(key_width, shape, INDEXER | CallFlags::BY_INDEX)
}

fn family(planner: &Planner, demand: &Problem) -> Family {
    choice(planner, demand).variant.family
}

fn competes(planner: &Planner, demand: &Problem) -> bool {
    super::competes(planner, demand, |rival| rival.variant.family.is_prefill())
}

#[test]
fn it_competes_for_prefills() {
    for (rows, length, k) in [
        (8192, 8192, 2048),
        (8192, 2048, 512),
        (2048, 16_384, 2048),
        (4096, 32_768, 2048),
        (8192, 32_768, 2048),
        (4096, 1024, 512),
        // No row of a prompt's first chunk has more than `k` keys.
        (2048, 2048, 2048),
    ] {
        for planner in [Planner::H200, AMPERE] {
            for key_width in [KeyWidth::W16, KeyWidth::W32] {
                let demand = indexer(key_width, [rows, length, k]);
                assert!(competes(&planner, &demand), "{demand:?}");
            }
        }
    }
    assert!(competes(&Planner::H200, &call(KeyWidth::W32, [28_000, 800, 170], CallFlags::PLAIN_FLOAT_ROWS)));
}

#[test]
fn decoding_and_small_shares_stay_on_the_serving_kernel() {
    for shape in [[511, 8192, 2048], [4096, 32_768, 512], [4096, 65_537, 4096]] {
        let demand = indexer(KeyWidth::W32, shape);
        assert!(family(&Planner::H200, &demand).is_serving(), "{demand:?}");
    }
}

#[test]
fn calls_that_it_cannot_serve_get_another_kernel_even_if_it_is_forced() {
    let (shape, floats) = ([4096, 8192, 2048], CallFlags::PLAIN_FLOAT_ROWS);
    for &forced in Family::ALL.iter().filter(|family| family.is_prefill()) {
        let planner = Planner { forced_family: Some(forced), ..Planner::H200 };
        assert_eq!(family(&planner, &call(KeyWidth::W32, shape, floats)), forced);
        for demand in [
            call(KeyWidth::W32, shape, CallFlags::SUPPORTS_FAST_PATH),
            call(KeyWidth::W32, shape, floats | CallFlags::SORTED),
            call(KeyWidth::W32, [4096, 8192, 4097], floats),
            call(KeyWidth::W64, shape, floats),
        ] {
            assert!(!family(&planner, &demand).is_prefill(), "{demand:?}");
        }
    }
}
