//! Limits what sorting many items costs for hard keys, relative to normally distributed keys.

use super::cliffs::Cliffs;
use super::counts::{Work, counted, counting, stream};
use super::hard_keys::Keys;
use cluster_topk::cudarc::driver::DeviceRepr;
use cluster_topk::prelude::*;
use cluster_topk_abi::plan::Family;
use cluster_topk_tests::generators::{rng, standard_normal};
use cluster_topk_tests::key::TestKey;
use half::bf16;
use rand::RngExt;

/// The most instructions for hard keys, as a multiple of those for normal ones.
const PROMISED: f64 = 2.5;

/// The work with which `kernel` and the selection before it sort the `k` largest keys of the slowest
/// row of `len` keys. A `*` in its name stands for the bits of a key.
fn work<K: TestKey + DeviceRepr>(keys: &[K], len: usize, k: usize, kernel: &str) -> Work {
    let (stream, rows) = (&stream(), keys.len() / len);
    let family = if len > 16_384 { Family::ClusterRadix } else { Family::Sort };
    let env =
        Env::gpu(counting(stream).with_variant(family)).require((GpuToGpu, PreferSmallerIndex, StableSorted));
    let on_device = stream.clone_htod(keys).unwrap();
    let mut best = stream.alloc_zeros::<u32>(rows * k).unwrap();
    let mut workspace = stream.alloc_zeros::<u8>(1 << 20).unwrap();
    let request = max_indices(Segments::rows(&on_device, rows, len), k, &mut best).workspace(&mut workspace);
    let work = counted(stream, &on_device, || request.run(&env).unwrap());
    assert_eq!(work.steps.last(), Some(&kernel.replace('*', &K::BITS.to_string())), "{work:?}");

    for (keys, best) in keys.chunks(len).zip(stream.clone_dtoh(&best).unwrap().chunks(k)) {
        let mut expected = Vec::from_iter(0..len as u32);
        expected.sort_by(|&one, &other| keys[other as usize].key_cmp(keys[one as usize]));
        assert!(*best == expected[..k]);
    }
    work
}

fn count<K: TestKey + DeviceRepr>(cliffs: &mut Cliffs, len: usize, k: usize, kernel: &str) {
    let call = format!("{k} of {len} {}", K::NAME);
    cliffs.count(&call, Keys::NORMAL, |keys| work(&keys.row::<K>(len), len, k, kernel));
}

pub(super) fn no_keys_are_a_cliff_for_a_sort() {
    let mut cliffs = Cliffs::of("sort", PROMISED);
    for (len, k, kernel) in [
        (6000, 6000, "sort_block_*_segment"),
        (8192, 1024, "sort_block_*_segment"),
        (20_000, 6000, "sort_block_*"),
        (20_000, 17_000, "sort_grid_*"),
    ] {
        count::<f32>(&mut cliffs, len, k, kernel);
        count::<bf16>(&mut cliffs, len, k, kernel);
    }
    cliffs.judge();
}

/// Ties about as many as a crowded bucket has are the hardest. Only some rows of a kind are slow, and the
/// slowest sets the time.
pub(super) fn no_number_of_ties_is_a_cliff() {
    const LEN: usize = 8192;
    let instructions = |rows: usize, key: &mut dyn FnMut() -> f32| {
        let keys = Vec::from_iter((0..rows * LEN).map(|_| key()));
        work(&keys, LEN, LEN, "sort_block_*_segment").busiest
    };
    let rng = &mut rng(3);
    let of_normal_keys = instructions(2, &mut || standard_normal(rng));
    let check = |name: &str, work: f64| {
        assert!(work <= PROMISED * of_normal_keys, "{name}: {:.2}", work / of_normal_keys);
    };
    for levels in [64, 128, 256, 512] {
        let pixels = instructions(12, &mut || rng.random_range(0..levels) as f32 / (levels - 1) as f32);
        check(&format!("{levels} levels"), pixels);
    }
    check("bf16 as f32", instructions(12, &mut || bf16::from_f32(standard_normal(rng)).to_f32()));
}
