//! Tests of [`HostShape`]: where it locates the segments of valid calls, and which calls it rejects.

use super::{HostSegment, HostShape};
use crate::args::{Deferred, DeferredSequence};
use crate::error::{ArgumentName, BufferName, Error};
use crate::request::Request;
use crate::{Segments, max_indices, max_keys, max_pairs};

const KEYS: [i32; 12] = [3, 1, 4, 1, 5, 9, 2, 6, 5, 3, 5, 8];

/// Resolves a call that selects `$k` keys from `$segments` into an output that is long enough.
macro_rules! resolve_shape {
    ($segments:expr, $k:expr) => {{
        let mut out = [0; 999];
        let Request { call, .. } = max_keys($segments, $k, &mut out);
        HostShape::resolve(&call)
    }};
}

/// Returns the `(start, len, k)` of each segment, and the total number of keys.
fn list_segments(shape: Result<HostShape<'_>, Error>) -> (Vec<(usize, usize, usize)>, u128) {
    let shape = shape.expect("the call is valid");
    let segments = (0..shape.num_segments).map(|i| shape.segment(i));
    (segments.map(|HostSegment { start, len, k }| (start, len, k)).collect(), shape.total_keys)
}

#[test]
fn every_layout_resolves_to_the_expected_segments() {
    assert_eq!(list_segments(resolve_shape!(&KEYS, 2)), (vec![(0, 12, 2)], 12));
    assert_eq!(
        list_segments(resolve_shape!(Segments::single(&KEYS).element_stride(5), 2)),
        (vec![(0, 3, 2)], 3)
    );
    let rows = Segments::rows(&KEYS, 3, 3);
    assert_eq!(list_segments(resolve_shape!(rows, 2)), (vec![(0, 3, 2), (3, 3, 2), (6, 3, 2)], 9));
    assert_eq!(list_segments(resolve_shape!(rows.pitch(4), 2)), (vec![(0, 3, 2), (4, 3, 2), (8, 3, 2)], 9));
    let sizes = [4i8, -1, 0, 2];
    let padded = Segments::rows(&KEYS, 4, DeferredSequence::new(&sizes).bounds(0..=4)).pitch(3);
    let ks = [1u8, 2, 3, 4];
    let expected = vec![(0, 4, 1), (3, 0, 2), (6, 0, 3), (9, 2, 4)];
    assert_eq!(
        list_segments(resolve_shape!(padded, DeferredSequence::new(&ks).bounds(0..=4))),
        (expected, 6)
    );
    // A `Deferred` argument applies its first element to all segments.
    let deferred = Segments::rows(&KEYS, 2, Deferred::new(&[3u8, 9]).bounds(0..=5)).pitch(5);
    assert_eq!(
        list_segments(resolve_shape!(deferred, Deferred::new(&[1u8]))),
        (vec![(0, 3, 1), (5, 3, 1)], 6)
    );
    let ragged = Segments::ragged(&KEYS, &[1u8, 3, 3, 6]);
    assert_eq!(list_segments(resolve_shape!(ragged, 2)), (vec![(1, 2, 2), (3, 0, 2), (3, 3, 2)], 5));
    let strided = Segments::ragged(&KEYS, &[1u8, 3, 3, 6]).element_stride(2);
    assert_eq!(list_segments(resolve_shape!(strided, 2)), (vec![(2, 2, 2), (6, 0, 2), (6, 3, 2)], 5));
    assert_eq!(list_segments(resolve_shape!(Segments::ragged(&KEYS, &[7u8]), 2)), (vec![], 0));
    let windows = Segments::windows(&KEYS, &[4u8, 0, 3], &[6i64, 5, 4]);
    assert_eq!(list_segments(resolve_shape!(windows, 2)), (vec![(4, 2, 2), (0, 5, 2), (3, 1, 2)], 8));
    let expected = vec![(8, 2, 2), (0, 5, 2), (6, 1, 2)];
    assert_eq!(list_segments(resolve_shape!(windows.element_stride(2), 2)), (expected, 8));
}

/// A *window* is a segment with its own begin and end. An empty one need not be inside the keys.
#[test]
fn non_empty_windows_must_be_inside_the_keys() {
    let window_len = |begin: i64, end: i64| {
        let (begins, ends) = ([3, begin], [5, end]);
        resolve_shape!(Segments::windows(&KEYS, &begins, &ends), 1).map(|shape| shape.segment(1).len)
    };
    for (begin, end) in [(5, 5), (5, 4), (-3, -1), (-1, 0), (99, 99), (i64::MAX, i64::MIN)] {
        assert_eq!(window_len(begin, end), Ok(0), "{begin} {end}");
    }
    assert_eq!((window_len(0, 12), window_len(11, 12)), (Ok(12), Ok(1)));
    for (begin, end) in [(-1, 1), (0, 13), (12, 13), (i64::MIN, i64::MAX)] {
        let (wide_begin, wide_end) = (begin.into(), end.into());
        let out_of_range =
            Error::WindowOutOfRange { segment: 1, begin: wide_begin, end: wide_end, limit: 12 };
        assert_eq!(window_len(begin, end), Err(out_of_range));
    }
    // With a stride of 3, the buffer holds four keys.
    let strided_error =
        |end: &[u8]| resolve_shape!(Segments::windows(&KEYS, &[0u8], end).element_stride(3), 1).err();
    let out_of_range = Error::WindowOutOfRange { segment: 0, begin: 0, end: 5, limit: 4 };
    assert_eq!((strided_error(&[4]), strided_error(&[5])), (None, Some(out_of_range)));
    let too_few_ends = Error::BufferTooShort { buffer: BufferName::Ends, required: 2, given: 1 };
    assert_eq!(resolve_shape!(Segments::windows(&KEYS, &[0, 1], &[2]), 1).err(), Some(too_few_ends));
    let error_with_max_length = |max_length: i32| {
        resolve_shape!(Segments::windows(&KEYS, &[0, 5], &[5, 11]).max_length(max_length), 1).err()
    };
    let argument = ArgumentName::SegmentSize;
    let too_long = Error::OutOfBounds { argument, segment: Some(1), lo: 0, hi: 5, value: 6 };
    assert_eq!((error_with_max_length(6), error_with_max_length(5)), (None, Some(too_long)));
}

/// Launches are planned for `max_segment_size`, so it must not be just the buffer's size or the declared
/// bound.
#[test]
fn max_segment_size_is_the_actual_maximum() {
    let max_size = |shape: Result<HostShape<'_>, Error>| shape.map(|shape| shape.max_segment_size);
    assert_eq!(max_size(resolve_shape!(Segments::ragged(&KEYS, &[1u8, 3, 3, 6, 8]), 2)), Ok(3));
    assert_eq!(max_size(resolve_shape!(Segments::ragged(&KEYS, &[0u8, 2]).max_length(9), 2)), Ok(2));
    let sizes = [2i8, -1, 0, 4];
    let padded = Segments::rows(&KEYS, 4, DeferredSequence::new(&sizes).bounds(0..=9)).pitch(2);
    assert_eq!(max_size(resolve_shape!(padded, 1)), Ok(4));
    assert_eq!(
        max_size(resolve_shape!(Segments::rows(&KEYS, 2, Deferred::new(&[3u8]).bounds(0..=6)), 1)),
        Ok(3)
    );
    assert_eq!(max_size(resolve_shape!(&KEYS, 2)), Ok(12));
}

#[test]
fn offsets_must_be_in_range_and_must_not_decrease() {
    let error_for = |offsets: &[i64]| resolve_shape!(Segments::ragged(&KEYS, offsets), 1).err();
    let out_of_range = |index, offset| Some(Error::OffsetOutOfRange { index, offset, limit: 12 });
    assert_eq!(error_for(&[0, 12, 12]), None);
    assert_eq!(error_for(&[0, 12, 13]), out_of_range(2, 13));
    assert_eq!(error_for(&[-1, 12]), out_of_range(0, -1));
    assert_eq!(error_for(&[0, 7, 6]), Some(Error::OffsetsNotMonotone { segment: 1, start: 7, end: 6 }));
    let error_with_max_length = |max_length: i32| {
        resolve_shape!(Segments::ragged(&KEYS, &[0, 5, 11]).max_length(max_length), 1).err()
    };
    let argument = ArgumentName::SegmentSize;
    let too_long = Error::OutOfBounds { argument, segment: Some(1), lo: 0, hi: 5, value: 6 };
    assert_eq!((error_with_max_length(6), error_with_max_length(5)), (None, Some(too_long)));
}

/// Each buffer is accepted at exactly the required length, and rejected if it is one element shorter.
#[test]
fn buffers_must_reach_the_last_element_used() {
    let too_short = |buffer, required, given| Err(Error::BufferTooShort { buffer, required, given });
    macro_rules! resolve_request {
        ($request:expr) => {{
            let Request { call, .. } = $request;
            HostShape::resolve(&call).map(|_| ())
        }};
    }
    let (values, mut out, mut values_out, mut indices) = ([7u16; 12], [0; 12], [0u16; 12], [0u32; 12]);
    // Two rows of three keys with a stride of 2, at the elements 0, 2, 4 and 5, 7, 9.
    let rows = |buffer_len| Segments::rows(&KEYS[..buffer_len], 2, 3).pitch(5).element_stride(2);
    assert_eq!(resolve_request!(max_keys(rows(10), 2, &mut out)), Ok(()));
    assert_eq!(resolve_request!(max_keys(rows(9), 2, &mut out)), too_short(BufferName::Keys, 10, 9));
    let mut resolve_pairs = |values_len: usize, output_len| {
        resolve_request!(max_pairs(
            rows(12),
            &values[..values_len],
            2,
            &mut out,
            &mut values_out[..output_len]
        ))
    };
    assert_eq!(resolve_pairs(10, 4), Ok(()));
    assert_eq!(resolve_pairs(9, 4), too_short(BufferName::Values, 10, 9));
    assert_eq!(resolve_pairs(10, 3), too_short(BufferName::ValuesOut, 4, 3));
    assert_eq!(resolve_request!(max_keys(rows(12), 2, &mut out[..4])), Ok(()));
    assert_eq!(resolve_request!(max_keys(rows(12), 2, &mut out[..3])), too_short(BufferName::KeysOut, 4, 3));
    assert_eq!(resolve_request!(max_indices(rows(12), 2, &mut indices[..4])), Ok(()));
    assert_eq!(
        resolve_request!(max_indices(rows(12), 2, &mut indices[..3])),
        too_short(BufferName::IndicesOut, 4, 3)
    );
    // A sequence needs one `k` per segment. A single deferred `k` needs one element, unless there are no
    // segments.
    let ks = [1u8; 3];
    let with_k_sequence =
        |len: usize| resolve_shape!(rows(12), DeferredSequence::new(&ks[..len])).map(|_| ());
    assert_eq!((with_k_sequence(2), with_k_sequence(1)), (Ok(()), too_short(BufferName::Ks, 2, 1)));
    let with_single_k = |rows: i32, len: usize| {
        resolve_shape!(Segments::rows(&KEYS, rows, 3), Deferred::new(&ks[..len])).map(|_| ())
    };
    assert_eq!(
        (with_single_k(1, 1), with_single_k(0, 0), with_single_k(1, 0)),
        (Ok(()), Ok(()), too_short(BufferName::Ks, 1, 0))
    );
}

#[test]
fn row_grid_must_match_the_rows_and_fit_the_keys() {
    let resolve_grid = |rows: i32, dimensions: &'static [[usize; 2]]| {
        let mut out = [0; 99];
        let Request { call, .. } = max_keys(Segments::rows(&KEYS, rows, 2).pitch(0), 1, &mut out);
        HostShape::resolve(&call)?.with_row_grid(&call, dimensions)
    };
    let permuted = vec![(0, 2, 1), (6, 2, 1), (2, 2, 1), (8, 2, 1), (4, 2, 1), (10, 2, 1)];
    assert_eq!(list_segments(resolve_grid(6, &[[2, 6], [3, 2]])), (permuted, 12));
    let too_short = Error::BufferTooShort { buffer: BufferName::Keys, required: 13, given: 12 };
    assert_eq!(resolve_grid(6, &[[2, 7], [3, 2]]).err(), Some(too_short));
    // The wrong number of rows, no dimensions, no rows, and a product that overflows.
    for (rows, dimensions) in
        [(5, &[[2, 6], [3, 2]][..]), (1, &[]), (0, &[[0, 1]]), (2, &[[usize::MAX, 0]; 2])]
    {
        assert_eq!(resolve_grid(rows, dimensions).err(), Some(Error::NotRows));
    }
}
