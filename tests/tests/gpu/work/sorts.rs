//! What sorting many items costs for hard keys, beside normal ones.

use super::counts::{counted, counting, stream};
use cluster_topk::cudarc::driver::DeviceRepr;
use cluster_topk::prelude::*;
use cluster_topk_abi::plan::Family;
use cluster_topk_tests::generators::{rng, standard_normal};
use cluster_topk_tests::key::TestKey;
use half::bf16;
use rand::RngExt;

/// The instructions with which `kernel` and the selection before it sort the `k` largest keys of the slowest
/// row of `len` keys. A `*` in its name stands for the bits of a key.
fn instructions<K: TestKey + DeviceRepr>(keys: &[K], len: usize, k: usize, kernel: &str) -> f64 {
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
    work.busiest
}

fn no_keys_are_a_cliff<K: TestKey + DeviceRepr>(narrow: fn(f32) -> K, len: usize, k: usize, kernel: &str) {
    let rng = &mut rng(3);
    let normal = Vec::from_iter((0..len).map(|_| standard_normal(rng)));
    let mut ascending = normal.clone();
    ascending.sort_by(f32::total_cmp);
    type Keys<'k> = &'k dyn Fn(usize, f32) -> f32;
    let work = |key: Keys<'_>| {
        let keys = Vec::from_iter(normal.iter().enumerate().map(|(index, &z)| narrow(key(index, z))));
        instructions(&keys, len, k, kernel)
    };
    let hard: [(&str, Keys<'_>); 7] = [
        ("one key", &|_, _| 1.0),
        ("whole numbers", &|_, z| z.round()),
        ("a hundred levels", &|_, z| (16.0 * z).round() / 17.0),
        ("a ReLU", &|_, z| if z > 2.0 { z - 2.0 } else { 0.0 }),
        ("probabilities", &|_, z| (3.0 * z - 4.5).exp() / len as f32),
        ("a sorted row", &|i, _| ascending[i]),
        ("close keys and one outlier", &|i, z| if i == len / 3 { 1e30 } else { 1.0 + z / 64.0 }),
    ];
    let of_normal_keys = work(&|_, z| z);
    for (name, key) in hard {
        let factor = work(key) / of_normal_keys;
        assert!(factor <= 2.5, "{name}, {k} of {len}: {factor:.2}");
    }
}

pub(super) fn no_keys_are_a_cliff_for_a_sort() {
    for (len, k, kernel) in [
        (6000, 6000, "sort_block_*_segment"),
        (8192, 1024, "sort_block_*_segment"),
        (20_000, 6000, "sort_block_*"),
        (20_000, 17_000, "sort_grid_*"),
    ] {
        no_keys_are_a_cliff(|key| key, len, k, kernel);
        no_keys_are_a_cliff(bf16::from_f32, len, k, kernel);
    }
}

/// Ties about as many as a crowded bucket has are the hardest. Only some rows of a kind are slow, and the
/// slowest sets the time.
pub(super) fn no_number_of_ties_is_a_cliff() {
    const LEN: usize = 8192;
    let work = |rows: usize, key: &mut dyn FnMut() -> f32| {
        let keys = Vec::from_iter((0..rows * LEN).map(|_| key()));
        instructions(&keys, LEN, LEN, "sort_block_*_segment")
    };
    let rng = &mut rng(3);
    let of_normal_keys = work(2, &mut || standard_normal(rng));
    let check = |name: &str, work: f64| {
        assert!(work <= 2.5 * of_normal_keys, "{name}: {:.2}", work / of_normal_keys);
    };
    for levels in [64, 128, 256, 512] {
        let pixels = work(12, &mut || rng.random_range(0..levels) as f32 / (levels - 1) as f32);
        check(&format!("{levels} levels"), pixels);
    }
    check("bf16 as f32", work(12, &mut || bf16::from_f32(standard_normal(rng)).to_f32()));
}
