//! Tests that the work is balanced among the blocks if rows have different lengths, and that short rows stay
//! cheap in wide buffers.

use super::call::{Call, logits};
use super::counts::{counted, counting, stream};
use crate::kernels::{divided, named};
use cluster_topk::Gpu;
use cluster_topk::prelude::*;
use cluster_topk_abi::plan::ServingBlockSize::{T512, T1024};
use cluster_topk_abi::plan::{Family, ServingMode};
use cluster_topk_tests::generators::rng;
use rand::RngExt;
use std::assert_matches;

/// One row in ten is full, and the others have 1,024 to 8,192 keys. Each multiprocessor runs one block.
pub(super) fn multiprocessors_read_alike() {
    let stream = &stream();
    for (rows, pitch, size) in [(1, 1 << 20, T1024), (64, 1 << 17, T1024), (256, 1 << 18, T512)] {
        let length = |row: usize| if row % 10 == 3 || rows == 1 { pitch } else { 1024 + row * 2731 % 7168 };
        let (rng, mut keys) = (&mut rng(3), vec![0f32; rows * pitch]);
        (0..rows).for_each(|row| keys[row * pitch..][..length(row)].fill_with(|| rng.random()));
        let lengths = Vec::from_iter((0..rows).map(|row| length(row) as i32));
        let (keys, lengths) = (stream.clone_htod(&keys).unwrap(), stream.clone_htod(&lengths).unwrap());
        let mut out = stream.alloc_zeros::<u32>(rows * 2048).unwrap();
        let segments =
            Segments::rows(&keys, rows, DeferredSequence::new(&lengths).bounds(0..=pitch)).pitch(pitch);
        let gpu = Gpu::on(stream.clone()).unwrap();
        let env = Env::gpu(gpu.with_variant(divided(Family::Serving(size))));
        let env = env.require((NotGuaranteed, Unspecified, Unsorted));
        let request = max_indices(segments, 2048, &mut out);
        let mut workspace = stream.clone_htod(&vec![1u8; request.workspace_bytes(&env).unwrap()]).unwrap();
        let work = counted(stream, &keys, || request.workspace(&mut workspace).run(&env).unwrap());
        let (kernel, blocks) =
            if size == T1024 { ("serving_divided_32_t1024", 132) } else { ("serving_divided_32_t512", 264) };
        // Up to half of the blocks are kept for the short rows, which have few keys.
        let most_halves = if rows == 1 { 3 } else { 4 };
        assert!(2 * work.most_read <= most_halves * work.read / blocks, "{rows} x {pitch}: {work:?}");
        assert!(work.steps == ["memset", kernel], "{work:?}");
    }
}

/// Each call must leave them ready for the next, also one whose sample has misled. A split row passes
/// fourteen barriers.
pub(super) fn counters_spare_the_fill() {
    let (stream, len) = (&stream(), 100_000);
    let gpu = counting(stream).with_variant(divided(Family::Serving(T1024)));
    for (nth, mode) in
        [ServingMode::Default, ServingMode::UnreliableSample, ServingMode::Default].into_iter().enumerate()
    {
        let mut on_host = stream.clone_dtoh(&logits(stream, 2 * len)).unwrap();
        on_host.rotate_left(1001 * nth);
        let (keys, mut expected) = (stream.clone_htod(&on_host).unwrap(), vec![0u32; 2 * 512]);
        max_indices(Segments::rows(&on_host, 2, len), 512, &mut expected).run(&Env::cpu()).unwrap();
        let env = Env::gpu(gpu.clone().with_variant(mode)).require((NotGuaranteed, Unspecified, Unsorted));
        let mut out = stream.alloc_zeros::<u32>(2 * 512).unwrap();
        let request = max_indices(Segments::rows(&keys, 2, len), 512, &mut out);
        let mut workspace = stream.clone_htod(&vec![1u8; request.workspace_bytes(&env).unwrap()]).unwrap();
        let work = counted(stream, &keys, || request.workspace(&mut workspace).run(&env).unwrap());
        assert!(work.steps == ["serving_divided_32_t1024"] && (work.path[0] == 14 || nth > 0), "{work:?}");
        let mut found = stream.clone_dtoh(&out).unwrap();
        found.chunks_mut(512).chain(expected.chunks_mut(512)).for_each(<[u32]>::sort_unstable);
        assert_eq!(found, expected);
    }
}

pub(super) fn short_rows_in_wide_buffers() {
    let stream = &stream();
    let wide = [
        (16_384, "serving-t1024"),
        (131_072, "serving-cluster-t256-w16"),
        (1 << 20, "serving-cluster-t512-w16"),
    ];
    for (pitch, launch) in wide {
        for (length, own_launch) in
            [(60, "serving-t256"), (3000, "serving-t256"), (8000, "serving-t512"), (16_000, "serving-t1024")]
        {
            let call =
                Call { length: Some(length), variant: Some(named(launch)), ..Call::plain(1, pitch, 64) };
            let work = call.of_normal_keys(stream);
            assert_eq!(work.steps.len(), 1, "{call:?}: {work:?}");
            if length <= call.k {
                // The fast path loads before it looks at the length: early loads what a cluster holds, and
                // others the row.
                let read = |mode| Call { mode, ..call }.of_normal_keys(stream).read;
                assert!(work.read <= 4 * pitch.min(1 << 18), "{call:?}: {work:?}");
                assert!(read(ServingMode::LoadAfterLength) <= 4 * length, "{call:?}");
                assert_eq!(read(ServingMode::GeneralPath), 0, "{call:?}");
                continue;
            }
            // The width of the buffer decides the size of a block, and each of its warps takes some hundred
            // instructions for any row. A short row is spread over all of them.
            let own = Call { pitch: length, variant: Some(named(own_launch)), ..call }.of_normal_keys(stream);
            assert!(work.busiest <= 2.9 * own.busiest, "{call:?}: {work:?}, {own:?}");
        }
    }
}

/// Without `max_length` each of these segments could hold all keys.
pub(super) fn ragged_segments_by_their_mean() {
    let (stream, segments) = (&stream(), 256);
    let keys: Vec<f32> = (0..segments * 200).map(|index| (index * 7919 % 10_007) as f32).collect();
    let offsets: Vec<u32> = (0..=segments).map(|segment| segment * 200).collect();
    let (keys, offsets) = (stream.clone_htod(&keys).unwrap(), stream.clone_htod(&offsets).unwrap());
    let mut out = stream.alloc_zeros::<u32>(segments as usize * 8).unwrap();
    let env_of = |family: Family| Env::gpu(Gpu::on(stream.clone()).unwrap().with_variant(family));
    let stated = counted(stream, &keys, || {
        max_indices(Segments::ragged(&keys, &offsets).max_length(200), 8, &mut out)
            .run(&env_of(Family::Warp))
            .unwrap()
    });
    let unknown = counted(stream, &keys, || {
        max_indices(Segments::ragged(&keys, &offsets), 8, &mut out)
            .run(&env_of(Family::Serving(T512)))
            .unwrap()
    });
    // The second launch finds nothing to do. A block has eight segments there, and four otherwise.
    assert_matches!(&unknown.steps[..], [warps, blocks] if warps == "warp_32_by_length" && blocks.starts_with("serving_32"),
        "{unknown:?}");
    assert!(
        unknown.read <= stated.read && unknown.busiest <= 3.1 * stated.busiest,
        "{unknown:?}, {stated:?}"
    );
}
