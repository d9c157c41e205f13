//! Rows of up to 256 keys.

use super::call::{Call, logits};
use super::counts::{counted, counting, stream};
use cluster_topk::Direction::Largest;
use cluster_topk::prelude::*;
use cluster_topk::sparsity::sparsify;
use cluster_topk_tests::runner::gpu::of_gpu;

/// No keys take the network more than two sorts.
pub(super) fn no_keys_are_a_cliff_for_the_network() {
    let stream = &stream();
    type KeyOf = fn(usize, f32) -> f32;
    let hard_keys: [(&str, KeyOf); 6] = [
        ("whole numbers", |_, normal| (4.0 * normal).round()),
        ("small integers", |index, _| f32::from_bits((index * 7919 % 200) as u32)),
        ("near 1,000", |_, normal| 1000.0 + normal / 1000.0),
        ("plateau", |index, normal| if index % 16 == 0 { normal } else { f32::NEG_INFINITY }),
        ("ascending", |index, _| index as f32),
        ("descending", |index, _| -(index as f32)),
    ];
    for (len, k) in [(4, 2), (19, 16), (64, 32), (256, 128)] {
        let call = Call::plain(32_768 / len, len, k);
        // Keys that the first sort tells apart. The busiest block of normal keys often needs the second.
        let easy = call.work(stream, |index, _| (index * 7919 % 257) as f32);
        assert_eq!(easy.steps, ["network_32"], "{call:?}");
        for (name, key) in hard_keys {
            let ratio = call.work(stream, key).busiest / easy.busiest;
            assert!(ratio <= 2.0, "{call:?}, {name}: {ratio}");
        }
    }
}

pub(super) fn the_network_orders_by_magnitude_and_index_itself() {
    let stream = &stream();
    for options in [&["magnitude"][..], &["by index"], &["magnitude", "by index", "nans"]] {
        let work = Call { options, ..Call::plain(300, 4, 2) }.of_normal_keys(stream);
        assert_eq!((work.steps, work.workspace), (vec!["network_32".into()], 0), "{options:?}");
    }
}

/// 2:4 pruning, and the best classes of each pixel.
pub(super) fn the_network_selects_for_other_jobs() {
    let stream = &stream();
    let (keys, env) = (logits(stream, 1 << 19), Env::gpu(counting(stream)));
    let mut out = stream.alloc_zeros::<f32>(1 << 19).unwrap();
    let mut workspace = stream.alloc_zeros::<u8>(8 << 20).unwrap();

    let pruning = sparsify(Largest, Segments::rows(&keys, 1000, 4), 2, &mut out).by_magnitude();
    let work = counted(stream, &keys, || pruning.workspace(&mut workspace).run(&env).unwrap());
    assert_eq!(work.steps, ["network_32", "place_32_scatter", "place_32_scatter"]);

    let classes = max_keys(Segments::axis(&keys, [2, 16, 1 << 14]), 12, &mut out);
    assert_eq!(of_gpu(&classes.workspace(&mut workspace).plan(&env).unwrap()).kernel, "network_32");
}
