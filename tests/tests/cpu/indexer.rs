//! Tests the errors and corner cases of the options that a sparse-attention indexer uses, such as page tables
//! and row starts. `eligible.rs` compares the results of these options with the oracle.

use cluster_topk::prelude::*;
use cluster_topk::{ArgumentName, BufferName, Error, Mask, PageTable, kth_largest};

const KEYS: [f32; 4] = [1.0, 2.0, 4.0, 3.0];
const SKIPPED: f32 = f32::NEG_INFINITY;

/// The best index of both halves of `$keys`, with these methods. A call that is refused has written nothing.
macro_rules! best {
    ($keys:expr $(, $method:ident($($argument:expr),*))*) => {{
        let mut best = [9i64; 2];
        let done = max_indices(Segments::rows(&$keys, 2, 2), 1, &mut best)$(.$method($($argument),*))*.run(&Env::cpu());
        assert!(done.is_ok() || best == [9; 2], "something was written");
        done.map(|()| best)
    }};
}

fn too_short<T>(buffer: BufferName, required: u128, given: u128) -> Result<T, Error> {
    Err(Error::BufferTooShort { buffer, required, given })
}

#[test]
fn rows_of_a_page_table_exist_whatever_is_left_out() {
    // Two rows and a half.
    let table = PageTable::rows(&[10, 11, 20, 21, 30], 2);
    let argument = ArgumentName::PageTableRow;
    let outside = |value| Err(Error::OutOfBounds { argument, segment: Some(1), lo: 0, hi: 1, value });
    assert_eq!(best!(KEYS, paged(table.row_map(&[1u8, 0]), 1)), Ok([21, 10]));
    assert_eq!(best!(KEYS, paged(table.row_map(&[1, 2]), 1)), outside(2));
    assert_eq!(best!(KEYS, paged(table.row_map(&[1]), 1)), too_short(BufferName::PageTableRowMap, 2, 1));
    let (table, keys) = (table.row_map(&[1, -1]), [1.0, 2.0, SKIPPED, SKIPPED]);
    assert_eq!(best!(keys, paged(table, 1)), outside(-1));
    assert_eq!(best!(keys, paged(table, 1), mask(Mask::rows(&[3, 0], 1))), outside(-1));
    assert_eq!(best!(keys, paged(table, 1), skip_negative_infinity()), outside(-1));
    assert_eq!(best!(keys, paged(table, 1), skip_negative_infinity(), always_last(1)), outside(-1));
}

#[test]
fn each_form_of_mask_takes_a_row_map() {
    let argument = ArgumentName::MaskRow;
    let beyond = |hi| Err(Error::OutOfBounds { argument, segment: Some(1), lo: -1, hi, value: hi + 1 });
    let rows = Mask::rows(&[1, 2, 0], 1);
    assert_eq!(best!(KEYS, mask(rows.row_map(&[i64::MIN, 2]))), Ok([1, -1]));
    assert_eq!(best!(KEYS, mask(rows.row_map(&[0, 3]))), beyond(2));
    assert_eq!(best!(KEYS, mask(rows.row_map(&[0]))), too_short(BufferName::MaskRowMap, 2, 1));
    assert_eq!(best!(KEYS, mask(Mask::rows(&[0; 0], 1).row_map(&[-1, -1]))), Ok([1, 0]));
    assert_eq!(best!(KEYS, mask(Mask::shared(&[1, 0]).row_map(&[0, -1]))), Ok([0, 0]));
    assert_eq!(best!(KEYS, mask(Mask::shared(&[1, 0]).row_map(&[0, 1]))), beyond(0));
    assert_eq!(best!(KEYS, mask(Mask::rows(&[2, 0, 1, 0], 2).row_map(&[1, 0]))), Ok([0, 1]));
    assert_eq!(best!(KEYS, mask(Mask::rows(&[2, 0, 1, 0], 2).row_map(&[1, 2]))), beyond(1));
}

#[test]
fn rows_with_starts_lie_within_their_pitch_and_buffers() {
    let (keys, values) = ([8, 1, 2, 0, /*  */ 9, 4, 3, 0], [10u8, 11, 12, 13, 14, 15, 16, 17]);
    let run = |starts: &[i64], stride: usize, [of_keys, of_values]: [usize; 2]| {
        let (mut best, mut carried) = ([0; 2], [0; 2]);
        let rows =
            Segments::rows(&keys[..of_keys], 2, 2 / stride).pitch(4).element_stride(stride).starts(starts);
        let done = max_pairs(rows, &values[..of_values], 1, &mut best, &mut carried).run(&Env::cpu());
        done.map(|()| (best, carried))
    };
    let outside = |begin, end, limit| Err(Error::WindowOutOfRange { segment: 1, begin, end, limit });
    assert_eq!(run(&[2, 1], 1, [7, 7]), Ok(([2, 4], [12, 15])));
    assert_eq!(run(&[0, 1], 2, [7, 7]), Ok(([8, 3], [10, 16])));
    assert_eq!(run(&[0, -1], 1, [8, 8]), outside(-1, 1, 4));
    assert_eq!(run(&[0, 3], 1, [8, 8]), outside(3, 5, 4));
    assert_eq!(run(&[0, 2], 2, [8, 8]), outside(2, 3, 2));
    assert_eq!(run(&[0, 2], 1, [7, 8]), too_short(BufferName::Keys, 8, 7));
    assert_eq!(run(&[0, 2], 1, [8, 7]), too_short(BufferName::Values, 8, 7));
    assert_eq!(run(&[0], 1, [8, 8]), too_short(BufferName::Starts, 2, 1));
}

#[test]
fn raw_indices_and_counts_need_room() {
    let (mut raw, mut counts) = ([7; 3], [7; 3]);
    let mapped = best!(KEYS, index_offsets(1i64 << 40), raw_indices(&mut raw), item_counts(&mut counts));
    assert_eq!((mapped, raw, counts), (Ok([(1 << 40) + 1, 1 << 40]), [1, 0, 7], [1, 1, 7]));
    assert_eq!(best!(KEYS, raw_indices(&mut raw[..1])), too_short(BufferName::RawIndices, 2, 1));
    assert_eq!(best!(KEYS, item_counts(&mut counts[..1])), too_short(BufferName::ItemCounts, 2, 1));
    for k in [0, 3] {
        kth_largest(Segments::rows(&KEYS, 2, 2), k, &mut [0.0; 2])
            .item_counts(&mut counts)
            .run(&Env::cpu())
            .unwrap();
        assert_eq!(counts, [k.min(2), k.min(2), 7]);
    }
}

#[test]
fn rows_that_are_filled_to_their_pitch_are_whole() {
    assert_eq!(best!(KEYS, without_fill(), fill_to_pitch()), Err(Error::FillMissing));
    let (mut best, mut carried) = ([9.0; 6], [[9u8; 3]; 5]);
    let mut run = |pitch| {
        let request = max_pairs(&KEYS, &[[1; 3], [2; 3], [4; 3], [3; 3]], 2, &mut best, &mut carried);
        request.output_pitch(pitch).keys_pitch(3).fill_with(0.0, [0; 3]).fill_to_pitch().run(&Env::cpu())
    };
    assert_eq!(
        run(1),
        Err(Error::PitchTooSmall { argument: ArgumentName::OutputPitch, required: 2, given: 1 })
    );
    assert_eq!(run(6), too_short(BufferName::ValuesOut, 6, 5));
    assert_eq!(run(4), Ok(()));
    assert_eq!((best, carried), ([4.0, 3.0, 0.0, 9.0, 9.0, 9.0], [4, 3, 0, 0, 9].map(|byte| [byte; 3])));
}
