//! Counts the barriers and dependent loads on each path through the serving kernel.

use super::call::{Call, logits};
use super::counts::{counted, counting, stream};
use crate::kernels::named;
use cluster_topk::NanOrder;
use cluster_topk::prelude::*;
use cluster_topk_abi::plan::ServingBlockSize::{T256, T512, T1024};
use cluster_topk_abi::plan::{Family, LaunchStyle, ServingMode, Variant};
use std::assert_matches;

/// The calls of an indexer for one row.
pub(super) fn the_fast_path() {
    let stream = &stream();
    for (pitch, k, launch, most, cluster_barriers) in [
        (4096, 255, "serving-t256", 7000.0, 0),
        // With a selected key for each thread a block writes by index: more instructions, less waiting.
        (4096, 512, "serving-t256", 7600.0, 0),
        (8192, 2048, "serving-t512", 16_700.0, 0),
        (131_072, 2048, "serving-cluster-t512-w16", 16_000.0, 3),
    ] {
        let variant = Some(named(launch));
        let call =
            Call { length: Some(pitch), options: &["pages", "fill"], variant, ..Call::plain(1, pitch, k) };
        let work = call.of_normal_keys(stream);
        assert!(
            work.steps.len() == 1 && work.busiest <= most && work.path[1..] == [cluster_barriers, 1],
            "{work:?}"
        );
        // Masked keys, and a forced one, do not stretch the range.
        let masked = call.work(stream, |i, z| {
            [f32::NEG_INFINITY, -1e9, f32::INFINITY].get(i % 1000).map_or(z, |&key| key)
        });
        assert!(masked.path == work.path, "{masked:?}");
        let shared = Call { options: &["pages", "fill", "next_n"], ..call }.of_normal_keys(stream);
        assert!(
            shared.steps == work.steps && shared.path == work.path && shared.busiest <= most,
            "{shared:?}"
        );
    }
}

/// The serving kernel needs no lengths and no options for it.
pub(super) fn plain_calls_take_the_fast_path() {
    let stream = &stream();
    let by = |launch, call| Call { variant: Some(named(launch)), ..call }.of_normal_keys(stream);
    for (rows, pitch, launch) in [
        (1, 8192, "serving-t512"),
        (1, 32_768, "serving-cluster-t256-w8"),
        (8, 32_768, "serving-cluster-t256-w8"),
        (1, 131_072, "serving-cluster-t512-w16"),
    ] {
        let work = by(launch, Call::plain(rows, pitch, 2048));
        assert_matches!(&work.steps[..], [kernel] if kernel.starts_with("serving"), "{work:?}");
        assert_eq!(work.path[2], 1, "{rows} x {pitch}: {work:?}");
    }
    let work = by("serving-cluster-t1024-w16", Call::plain(1, 1 << 20, 1024));
    assert_matches!(&work.steps[..], [kernel] if kernel.starts_with("serving_cluster"), "{work:?}");
    assert!(work.stages.contains("long") && !work.stages.contains("general"), "{work:?}");
    // Indices of 64 bits, a row that ends within a vector, and Python's default take it, too. Integers do
    // not.
    let gpu = counting(stream).with_variant(named("serving-cluster-t256-w8"));
    let env = Env::gpu(gpu.clone()).require((NotGuaranteed, Unspecified, Unsorted));
    let stable = Env::gpu(gpu).require((GpuToGpu, PreferSmallerIndex, StableSorted));
    let floats = logits(stream, 32_768);
    let odd = logits(stream, 32_767);
    let integers = stream.clone_htod(&Vec::from_iter(0..32_768u32)).unwrap();
    let mut wide = stream.alloc_zeros::<i64>(2048).unwrap();
    let mut values = stream.alloc_zeros::<f32>(50).unwrap();
    let mut narrow = stream.alloc_zeros::<u32>(2048).unwrap();
    let work = counted(stream, &floats, || {
        max_indices(Segments::rows(&floats, 1, 32_768), 2048, &mut wide).run(&env).unwrap();
        max_indices(Segments::rows(&odd, 1, 32_767), 2048, &mut narrow).run(&env).unwrap();
        let top_k = max_keys_and_indices(Segments::rows(&floats, 1, 32_768), 50, &mut values, &mut wide);
        top_k.nan_order(NanOrder::Largest).run(&stable).unwrap();
    });
    assert!(
        work.steps.len() == 3 && work.steps.iter().all(|kernel| kernel.starts_with("serving")),
        "{work:?}"
    );
    assert!(!work.stages.contains("general"), "{work:?}");
    let work = counted(stream, &floats, || {
        max_indices(Segments::rows(&integers, 1, 32_768), 2048, &mut narrow).run(&env).unwrap();
    });
    assert!(work.steps.len() == 1 && work.stages.contains("general"), "{work:?}");
}

/// On the general path the loads are those of the length, of the keys, and of the page table.
pub(super) fn the_longest_path() {
    let stream = &stream();
    for (pitch, k, family, path) in [
        (4096, 512, Family::Serving(T1024), [5, 0, 3]),
        (4096, 512, Family::Serving(T256), [5, 0, 3]),
        (8192, 2048, Family::Serving(T512), [5, 0, 3]),
        (16_384, 2048, Family::Serving(T1024), [5, 0, 3]),
        (131_072, 2048, Family::ServingCluster(T1024), [6, 3, 3]),
    ] {
        let call = Call {
            length: Some(pitch - 1),
            options: &["pages", "fill"],
            variant: Variant::for_family(family)
                .filter(|variant| variant.style == LaunchStyle::Default)
                .last(),
            mode: ServingMode::GeneralPath,
            ..Call::plain(1, pitch, k)
        };
        let work = call.of_normal_keys(stream);
        assert_eq!((work.steps.len(), work.path), (1, path), "{call:?}: {work:?}");
    }
}

/// A block and a cluster. The only barriers with keys on their way are those that come before the bound is
/// known.
pub(super) fn a_stream_is_under_way_and_has_few_barriers() {
    let stream = &stream();
    for (family, multiprocessors, pitch, in_flight, barriers) in [
        (Family::Serving(T1024), 1, 32_768, 128 << 10, [7, 0]),
        (Family::Serving(T512), 1, 65_536, 64 << 10, [7, 0]),
        (Family::ServingCluster(T1024), 2, 131_072, 128 << 10, [7, 2]),
        (Family::ServingCluster(T1024), 132, 1 << 20, 128 << 10, [7, 2]),
    ] {
        let plain = Call::plain(1, pitch, 2048);
        let call = Call {
            length: Some(pitch),
            options: &["pages", "fill"],
            forced: Some((family, multiprocessors)),
            variant: Variant::for_family(family)
                .take_while(|one| one.width <= multiprocessors)
                .filter(|one| one.style == LaunchStyle::Default)
                .last(),
            ..plain
        };
        let work = call.of_normal_keys(stream);
        assert!(
            work.steps.len() == 1 && work.in_flight == in_flight && work.path[..2] == barriers,
            "{call:?}: {work:?}"
        );
        assert!(work.read < 4 * pitch * 9 / 8 + 16, "{call:?}: {work:?}");
    }
}
