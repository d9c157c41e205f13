//! Tests packing booleans into a bitmask on the GPU.

use super::{download, upload};
use crate::harness::Tests;
use cluster_topk::gpu::BooleanRows;
use cluster_topk::{Error, Gpu, MaskBits};
use cluster_topk_tests::generators::{pick, rng};
use std::assert_matches;

pub(super) fn add(tests: &mut Tests) {
    tests.add("small::packed_masks", |device| {
        let gpu = device.runner.gpu();
        for (lead, length) in (0..17).zip([1, 31, 32, 33, 59, 64, 100, 1000].into_iter().cycle()) {
            packed(gpu, lead, [9, 1, length], [length, 0, 1]);
        }
        // Rows with gaps, a row that is broadcast, columns, and every other boolean.
        packed(gpu, 0, [2, 3, 70], [300, 75, 1]);
        packed(gpu, 5, [4, 1, 40], [0, 0, 1]);
        packed(gpu, 3, [3, 50, 67], [50 * 67, 1, 50]);
        packed(gpu, 0, [2, 1, 45], [90, 0, 2]);
    });
    tests.add("small::packed_masks_fit_their_buffers", |device| {
        let gpu = device.runner.gpu();
        let (booleans, mut words) = (upload(gpu, &[1u8; 65]), upload(gpu, &[7u32; 2]));
        for shape in [[1, 1, 67], [4, 1, 1]] {
            // SAFETY: nothing is captured.
            let refused =
                unsafe { gpu.pack_mask(&booleans, BooleanRows { shape, strides: [1; 3] }, &mut words) };
            assert_matches!(refused, Err(Error::BufferTooShort { .. }));
        }
        assert_eq!(download(gpu, &words), [7; 2]);
    });
}

/// The booleans begin `lead` bytes into an allocation, which ends with the last of them.
fn packed(gpu: &Gpu, lead: usize, shape: [usize; 3], strides: [usize; 3]) {
    let [outer, inner, length] = shape;
    let at = |row: usize, key: usize| {
        lead + row / inner * strides[0] + row % inner * strides[1] + key * strides[2]
    };
    let (rows, random) = (outer * inner, &mut rng(length as u64));
    let bytes =
        Vec::from_iter((0..=at(rows - 1, length - 1)).map(|_| pick(random, &[0u8, 0, 0, 1, 2, 128, 255])));
    let of_row = |row| MaskBits::from_bools((0..length).map(|key| bytes[at(row, key)] != 0));
    let expected = MaskBits::from_iter((0..rows).map(of_row));

    let booleans = gpu.stream().clone_htod(&bytes).unwrap();
    let mut words = upload(gpu, &vec![7u32; expected.words().len()]);
    // SAFETY: nothing is captured.
    unsafe { gpu.pack_mask(&booleans.slice(lead..), BooleanRows { shape, strides }, &mut words) }.unwrap();
    assert_eq!(download(gpu, &words), expected.words(), "{shape:?} by {strides:?} from {lead}");
}
