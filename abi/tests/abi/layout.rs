//! Tests the shared memory layout of cluster radix. The oracle places chunks one by one, for every base
//! address of shared memory and every alignment of the segment.

use cluster_topk_abi::MAX_SEGMENT_SIZE;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::layout::{FixedRegion, TileGeometry, smem_block_tile_layout};
use cluster_topk_abi::policy::{ClusterPolicy, ClusterShape};
use proptest::prelude::*;

const BUDGETS_KIB: [u64; 6] = [48, 96, 99, 160, 163, 227];
const CLUSTER_WIDTHS: [u64; 2] = [8, 16];

/// Pairs of a chunk size and a load alignment, in bytes.
const CHUNKS: [(u32, u32); 7] =
    [(16 << 10, 128), (16 << 10, 16), (8 << 10, 128), (4 << 10, 64), (32 << 10, 128), (48, 16), (384, 128)];

fn policy(chunk_bytes: u32, load_align_bytes: u32) -> ClusterPolicy {
    let policy = ClusterPolicy { chunk_bytes, load_align_bytes, ..ClusterPolicy::DEFAULT };
    assert_eq!(policy.validate(), Ok(()));
    policy
}

fn geometries() -> Vec<TileGeometry> {
    let mut geometries = Vec::new();
    for (chunk_bytes, load_align_bytes) in CHUNKS {
        for width in KeyWidth::ALL {
            let geometry = TileGeometry::of(&policy(chunk_bytes, load_align_bytes), width, 0);
            geometries.push(geometry);
            // A fixed region of an odd size, and an over-aligned key type.
            geometries.push(TileGeometry { fixed_bytes: 1001, ..geometry });
            geometries.push(TileGeometry { key_align_bytes: 256, ..geometry });
        }
    }
    geometries
}

/// Counts the stages that fit in `budget` bytes from the address `base`, by placing them one by one.
fn placed_stages(geometry: TileGeometry, base: u64, budget: u64) -> u64 {
    let align = geometry.load_align_bytes.max(geometry.key_align_bytes);
    let mut offset = base + geometry.fixed_bytes;
    while !offset.is_multiple_of(align) {
        offset += 1;
    }
    let mut stages = 0;
    while offset + (stages + 1) * geometry.chunk_bytes <= base + budget {
        stages += 1;
    }
    stages
}

/// Counts the chunks of a segment that starts `start` bytes after an aligned line, by walking over its lines.
fn walked_chunks(geometry: TileGeometry, start: u64, len: u64) -> u64 {
    let (align, end) = (geometry.load_align_bytes, start + len * geometry.key_bytes);
    let first_line = start.next_multiple_of(align);
    let (mut chunks, mut offset) = (0, first_line);
    while offset + align <= end {
        chunks += 1;
        // Take as many whole lines as a chunk holds.
        let mut taken = 0;
        while taken < geometry.chunk_bytes && offset + align <= end {
            taken += align;
            offset += align;
        }
    }
    chunks
}

/// Returns whether a segment of `len` keys is resident at every alignment, which means that no block of the
/// cluster gets more chunks than it has stages.
fn fits_everywhere(geometry: TileGeometry, stages: u64, width: u64, len: u64) -> bool {
    (0..geometry.load_align_bytes / geometry.key_bytes).all(|keys| {
        let chunks = walked_chunks(geometry, keys * geometry.key_bytes, len);
        chunks <= stages * width
    })
}

/// The state consists of the block's own 64 bytes, a word for each of 16 blocks, and four words that describe
/// the segment.
#[test]
fn the_state_has_room_for_the_widest_cluster() {
    assert_eq!(FixedRegion::STATE_BYTES, 64 + 16 * 8 + 4 * 8);
}

#[test]
fn stages_are_those_of_the_worst_base() {
    for geometry in geometries() {
        for kib in BUDGETS_KIB {
            let budget = kib << 10;
            let layout = smem_block_tile_layout(budget, geometry);
            // Try base addresses with every residue that a multiple of 16 can have.
            let placed = (0..32).map(|step| placed_stages(geometry, 4096 + 16 * step, budget)).min().unwrap();
            assert_eq!(layout.stages, placed, "{geometry:?} {kib}");
            for step in 0..32 {
                let base = 4096 + 16 * step;
                let at = geometry.stages_base(base);
                assert!(
                    at.is_multiple_of(geometry.load_align_bytes)
                        && at.is_multiple_of(geometry.key_align_bytes)
                );
                assert!(at >= base + geometry.fixed_bytes);
                assert!(at - base <= geometry.worst_case_stages_offset());
                assert!(at + layout.stages * geometry.chunk_bytes <= base + budget);
            }
        }
    }
}

#[test]
fn the_full_capacity_fits_and_one_key_more_overflows() {
    for geometry in geometries() {
        for kib in BUDGETS_KIB {
            let layout = smem_block_tile_layout(kib << 10, geometry);
            let least = geometry.worst_case_stages_offset() + geometry.chunk_bytes;
            assert_eq!(layout.stages > 0, kib << 10 >= least, "{geometry:?} {kib}");
            if layout.stages == 0 {
                // A chunk of 16 KiB fits in the shared memory that every GPU grants without an opt-in. One of
                // 32 KiB does not.
                assert!(kib == 48 && geometry.chunk_bytes > 16 << 10);
                continue;
            }
            assert_eq!(
                layout.block_tile_capacity(),
                layout.stages * geometry.chunk_bytes / geometry.key_bytes
            );
            for width in CLUSTER_WIDTHS {
                let capacity = layout.resident_capacity(width);
                let by_rank = |len| geometry.worst_case_chunks(len).div_ceil(width);
                assert!(by_rank(capacity) <= layout.stages, "{geometry:?} {kib} {width}");
                assert!(by_rank(capacity + 1) > layout.stages, "{geometry:?} {kib} {width}");
                // Check the same by walking over the lines, where that is fast enough.
                if geometry.chunk_bytes >= 8 << 10
                    && geometry.load_align_bytes == 128
                    && geometry.key_bytes >= 4
                {
                    assert!(
                        fits_everywhere(geometry, layout.stages, width, capacity),
                        "{geometry:?} {kib} {width}"
                    );
                    assert!(
                        !fits_everywhere(geometry, layout.stages, width, capacity + 1),
                        "{geometry:?} {kib}"
                    );
                }
            }
        }
    }
}

#[test]
fn known_capacities_of_the_default_policy() {
    // With 4-byte keys, a chunk has 4,096 keys. The fixed region takes less than 24 KiB, and the rest of the
    // budget is used in steps of 16 KiB.
    let geometry = TileGeometry::of(&ClusterPolicy::DEFAULT, KeyWidth::W32, 0);
    for (kib, stages) in [(48, 1), (96, 4), (99, 4), (160, 8), (163, 8), (227, 12)] {
        let layout = smem_block_tile_layout(kib << 10, geometry);
        assert_eq!(layout.stages, stages, "{kib}");
        assert_eq!(layout.resident_capacity(16), 16 * stages * 4096 + 31, "{kib}");
    }
    let portable = ClusterShape::PORTABLE;
    assert_eq!((portable.cluster_width, portable.dynamic_smem_bytes), (8, 49152));
}

#[test]
fn inverse_of_inverse() {
    for geometry in geometries() {
        for stages in 1..=40 {
            let bytes = geometry.bytes_for_stages(stages);
            let layout = smem_block_tile_layout(bytes, geometry);
            assert_eq!(layout.stages, stages);
            assert_eq!(smem_block_tile_layout(bytes - 1, geometry).stages, stages - 1, "one byte fewer");
            for width in CLUSTER_WIDTHS {
                let stages_for = |len| geometry.worst_case_chunks(len).div_ceil(width);
                let capacity = layout.resident_capacity(width);
                assert_eq!((stages_for(capacity), stages_for(capacity + 1)), (stages, stages + 1));
            }
        }
    }
}

#[test]
fn a_cap_on_stages_only_lowers() {
    let geometry = TileGeometry::of(&ClusterPolicy::DEFAULT, KeyWidth::W32, 0);
    let layout = smem_block_tile_layout(227 << 10, geometry);
    assert_eq!(layout.capped(None), layout);
    assert_eq!(layout.capped(Some(100)), layout);
    assert_eq!(layout.capped(Some(3)).stages, 3);
    assert_eq!(layout.capped(Some(3)).block_tile_capacity(), 3 * 4096);
}

#[test]
fn too_small_a_budget_has_no_stage() {
    for geometry in geometries() {
        for budget in [0, 1, geometry.fixed_bytes, geometry.bytes_for_stages(1) - 1] {
            let layout = smem_block_tile_layout(budget, geometry);
            assert_eq!((layout.stages, layout.block_tile_capacity()), (0, 0));
        }
        // Without any stage, only a segment shorter than a line fits.
        assert_eq!(
            smem_block_tile_layout(0, geometry).resident_capacity(8),
            geometry.load_align_bytes / geometry.key_bytes - 1
        );
    }
}

#[test]
fn the_longest_segment_overflows_nothing() {
    for geometry in geometries() {
        for width in [1, 8, 16] {
            // The definition, computed in 128 bits.
            let lines = u128::from(MAX_SEGMENT_SIZE) * u128::from(geometry.key_bytes)
                / u128::from(geometry.load_align_bytes);
            let per_chunk = u128::from(geometry.chunk_bytes / geometry.load_align_bytes);
            let chunks = lines.div_ceil(per_chunk);
            assert_eq!(u128::from(geometry.worst_case_chunks(MAX_SEGMENT_SIZE)), chunks);
            let per_rank = geometry.worst_case_chunks(MAX_SEGMENT_SIZE).div_ceil(width);
            let bytes = geometry.bytes_for_stages(per_rank);
            assert!(bytes < 1 << 36);
            let layout = smem_block_tile_layout(bytes, geometry);
            assert_eq!(layout.stages, per_rank);
            assert!(layout.resident_capacity(width) >= MAX_SEGMENT_SIZE);
        }
    }
}

#[test]
fn parts_of_the_fixed_region_are_disjoint_and_large_enough() {
    for (chunk_bytes, load_align_bytes) in CHUNKS {
        for width in KeyWidth::ALL {
            for (stages, threads, bits, scratch) in
                [(8, 512, 11, 0), (1, 32, 1, 4), (32, 1024, 12, 100), (3, 96, 5, 16)]
            {
                let policy = ClusterPolicy {
                    pipeline_stages: stages,
                    threads_per_block: threads,
                    bits_per_pass: bits,
                    ..policy(chunk_bytes, load_align_bytes)
                };
                let region = FixedRegion::of(&policy, width, scratch);
                let buckets = 2u32.pow(bits.min(8 * width.bytes()));
                let parts = [
                    (region.barriers, 8 * stages),
                    (region.state, FixedRegion::STATE_BYTES),
                    (region.histogram, 4 * (buckets + 1)),
                    (region.head_edge, load_align_bytes - width.bytes()),
                    (region.tail_edge, load_align_bytes - width.bytes()),
                    (region.scan, 8 * threads / 32),
                    (region.scratch, scratch),
                    (region.bytes, 0),
                ];
                for pair in parts.windows(2) {
                    assert!(pair[0].0 + pair[0].1 <= pair[1].0, "{region:?}");
                }
                assert!(parts.iter().all(|part| part.0 % 16 == 0), "{region:?}");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    /// The computed worst case equals the maximum over all alignments of the segment.
    #[test]
    fn worst_case_chunks_by_walking(
        (chunk_bytes, align) in proptest::sample::select(CHUNKS.to_vec()),
        width in proptest::sample::select(KeyWidth::ALL.to_vec()),
        len in 0u64..20_000,
    ) {
        let geometry = TileGeometry::of(&policy(chunk_bytes, align), width, 0);
        let walked = (0..geometry.line_keys())
            .map(|keys| walked_chunks(geometry, keys * geometry.key_bytes, len))
            .max()
            .unwrap();
        prop_assert_eq!(geometry.worst_case_chunks(len), walked);
    }

    /// For any inputs, nothing panics, and no result wraps around to a plausible value.
    #[test]
    fn garbage_saturates(budget: u64, fixed: u64, chunk: u64, align: u64, key: u64, len: u64, stages: u64, width: u64) {
        let geometry = TileGeometry {
            fixed_bytes: fixed, chunk_bytes: chunk, load_align_bytes: align, key_bytes: key, key_align_bytes: key,
        };
        let layout = smem_block_tile_layout(budget, geometry);
        prop_assert!(u128::from(layout.stages) * u128::from(chunk) <= u128::from(budget));
        let _ = (layout.resident_capacity(width), geometry.bytes_for_stages(stages), geometry.stages_base(budget));
        let _ = geometry.worst_case_chunks(len);
    }
}
