//! Tests the work of the network kernel, which handles rows of up to 256 keys.

use super::call::{Call, logits};
use super::cliffs::Cliffs;
use super::counts::{counted, counting, stream};
use super::hard_keys::Keys;
use cluster_topk::Direction::Largest;
use cluster_topk::prelude::*;
use cluster_topk::sparsity::sparsify;
use cluster_topk_abi::plan::Family;
use cluster_topk_tests::runner::gpu::expect_gpu_plan;

/// No keys take the network more than two sorts.
pub(super) fn no_keys_are_a_cliff_for_the_network() {
    const KEYS: usize = 8192;
    let (stream, mut cliffs) = (&stream(), Cliffs::of("network", 2.0));
    for (len, k) in [(4, 2), (19, 16), (64, 32), (256, 128)] {
        let call = Call { forced: Some((Family::Network, 1)), ..Call::plain(KEYS / len, len, k) };
        // The first sort tells these apart. The busiest block of normal keys often needs the second.
        cliffs.count(&format!("{k} of {len}"), Keys::DISTINCT, |keys| {
            let mut keys = keys.row(KEYS).into_iter();
            let work = call.work(stream, |_, _| keys.next().unwrap());
            assert_eq!(work.steps, ["network_32"], "{call:?}");
            work
        });
    }
    cliffs.judge();
}

pub(super) fn the_network_orders_by_magnitude_and_index_itself() {
    let stream = &stream();
    for options in [&["magnitude"][..], &["by index"], &["magnitude", "by index", "nans"]] {
        let work = Call { options, forced: Some((Family::Network, 8)), ..Call::plain(300, 4, 2) }
            .of_normal_keys(stream);
        assert_eq!((work.steps, work.workspace), (vec!["network_32".into()], 0), "{options:?}");
    }
}

/// 2:4 pruning, and the best classes of each pixel.
pub(super) fn the_network_selects_for_other_jobs() {
    let stream = &stream();
    let (keys, env) = (logits(stream, 1 << 19), Env::gpu(counting(stream).with_variant(Family::Network)));
    let mut out = stream.alloc_zeros::<f32>(1 << 19).unwrap();
    let mut workspace = stream.alloc_zeros::<u8>(8 << 20).unwrap();

    let pruning = sparsify(Largest, Segments::rows(&keys, 1000, 4), 2, &mut out).by_magnitude();
    let work = counted(stream, &keys, || pruning.workspace(&mut workspace).run(&env).unwrap());
    assert_eq!(work.steps, ["network_32", "place_32_scatter", "place_32_scatter"]);

    let classes = max_keys(Segments::axis(&keys, [2, 16, 1 << 14]), 12, &mut out);
    assert_eq!(expect_gpu_plan(&classes.workspace(&mut workspace).plan(&env).unwrap()).kernel, "network_32");
}
