//! Validation of the arguments that the host can read.
//!
//! This file, `tables` and `filters` have the checks that the CPU and GPU engines share, as pure functions of
//! plain numbers. [`HostShape`] uses those of the first two to validate a whole selection in host memory.
//!
//! An engine runs these checks before it writes anything. Sizes are computed with 128 bits, so that no
//! argument can make them overflow. A function named `checked_…` returns the value that it has validated, or
//! a size that follows from it.

pub(crate) mod filters;
mod host;
#[cfg(test)]
mod host_tests;
mod tables;

pub use host::partial_checks;
pub(crate) use host::{HostSegment, HostShape};
pub(crate) use tables::{IndexRange, checked_mask_width, checked_page_table_width};

use crate::args::LIMIT;
use crate::error::{ArgumentName, BufferName, Error};
use cluster_topk_abi::params::AxisStrides;

/// Checks the declared bounds of an argument, and returns the upper bound. They must satisfy
/// 0 ≤ `hi` ≤ 2^31 − 1 and `lo` ≤ `hi`. The lower bound may be negative.
pub(crate) fn check_bounds(argument: ArgumentName, lo: i128, hi: i128) -> Result<u64, Error> {
    if (0..=i128::from(LIMIT)).contains(&hi) && lo <= hi {
        Ok(hi as u64)
    } else {
        Err(Error::BadBounds { argument, lo, hi })
    }
}

/// Validates `next_n`, the number of adjacent rows that share one size, and returns how many sizes `segments`
/// rows need.
///
/// `is_sequence` says whether the sizes are a deferred sequence. If they are not, `next_n` must be 1.
#[inline]
pub(crate) fn required_size_count(segments: u64, next_n: usize, is_sequence: bool) -> Result<u64, Error> {
    let (argument, value) = (ArgumentName::NextN, next_n as i128);
    match next_n {
        1 => Ok(segments),
        _ if !(1..=LIMIT.into()).contains(&value) => {
            Err(Error::OutOfBounds { argument, segment: None, lo: 1, hi: LIMIT.into(), value })
        }
        _ if is_sequence => Ok(segments.div_ceil(next_n as u64)),
        _ => {
            let (required, value) = ("be 1, unless the sizes are a sequence", value.to_string());
            Err(Error::BadParameter { argument, segment: None, required, value })
        }
    }
}

/// Returns the default pitch of rows whose lengths are in a buffer, which is the upper `bound` of the
/// lengths.
///
/// A wrong guess would silently select from the wrong keys. So if there are several rows, the length of the
/// key buffer, `elements`, must be exactly `rows * bound`.
pub(crate) fn implied_pitch(rows: u64, bound: u64, elements: usize) -> Result<u64, Error> {
    let matches_buffer = rows < 2 || elements as u64 == rows * bound;
    if matches_buffer { Ok(bound) } else { Err(Error::PitchMissing { elements, rows, bound }) }
}

/// Returns the declared maximum segment length, or 2^31 − 1 if none was declared.
pub(crate) fn checked_max_length(max_length: Option<i128>) -> Result<u64, Error> {
    max_length.map_or(Ok(LIMIT as u64), |bound| check_bounds(ArgumentName::SegmentSize, 0, bound))
}

/// Checks the number of segments for a launch with `cluster_width` thread blocks per segment. Pass a width of
/// 1 to check only the general limit of 2^31 − 1.
pub(crate) fn checked_segment_count(count: i128, cluster_width: u32) -> Result<u64, Error> {
    // A launch can have at most 2^31 − 1 thread blocks.
    let limit = LIMIT as u64 / u64::from(cluster_width.max(1));
    match u64::try_from(count) {
        Err(_) if count.is_negative() => Err(Error::OutOfBounds {
            argument: ArgumentName::SegmentCount,
            segment: None,
            lo: 0,
            hi: limit.into(),
            value: count,
        }),
        Ok(count) if count <= limit => Ok(count),
        _ => Err(Error::TooManySegments { given: count.unsigned_abs(), limit, cluster_width }),
    }
}

/// Checks a segment length against its upper bound `hi`. A negative length is valid, and is returned as 0.
/// `segment` and `lo` are only used in the error.
pub(crate) fn checked_segment_size(
    segment: Option<usize>,
    value: i128,
    lo: i128,
    hi: i128,
) -> Result<usize, Error> {
    if value > hi {
        return Err(Error::OutOfBounds { argument: ArgumentName::SegmentSize, segment, lo, hi, value });
    }
    Ok(usize::try_from(value.max(0)).unwrap_or(0))
}

/// Checks that a value of `k` is within `lo..=hi`, and is not negative. `segment` is only used in the error.
#[inline]
pub(crate) fn checked_k(segment: Option<usize>, value: i128, lo: i128, hi: i128) -> Result<usize, Error> {
    let lo = lo.max(0);
    if (lo..=hi).contains(&value) {
        Ok(usize::try_from(value).unwrap_or(0))
    } else {
        Err(Error::OutOfBounds { argument: ArgumentName::K, segment, lo, hi, value })
    }
}

/// Checks that a buffer of `given` elements has at least `required` elements.
pub(crate) fn check_buffer_len(buffer: BufferName, required: u128, given: usize) -> Result<(), Error> {
    let given = given as u128;
    (required <= given).ok_or(Error::BufferTooShort { buffer, required, given })
}

/// Returns the buffer length that `rows` rows of `size` keys need, which is one more than the offset of the
/// last key, or 0 if there are no keys. Rows start `pitch` elements apart, and keys are `stride` elements
/// apart.
pub(crate) fn elements_spanned_by_rows(rows: u64, pitch: u64, size: u64, stride: usize) -> u128 {
    if rows == 0 || size == 0 {
        return 0;
    }
    u128::from(rows - 1) * u128::from(pitch) + u128::from(size - 1) * stride as u128 + 1
}

/// Returns the buffer length that an output with `rows` rows of `length` elements needs. Also checks that the
/// `pitch` keeps the rows from overlapping.
pub(crate) fn required_output_len(rows: usize, length: usize, pitch: usize) -> Result<u128, Error> {
    let [rows, required, given] = [rows, length, pitch].map(|count| count as u64);
    if rows > 1 && given < required {
        return Err(Error::PitchTooSmall { argument: ArgumentName::OutputPitch, required, given });
    }
    Ok(elements_spanned_by_rows(rows, given, required, 1))
}

/// The validated geometry of the rows of an output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OutputRows {
    /// The maximum number of elements that are written to one row, including padding.
    pub(crate) row_len: u64,
    pub(crate) pitch: u64,
    /// The minimum length of the output buffer.
    pub(crate) required_elements: u128,
}

/// Checks that the output pitch keeps the output rows from overlapping, and returns their geometry. The pitch
/// defaults to `max_k`.
///
/// `max_k` and `max_size` are the declared bounds of `k` and of the segment length, so the result does not
/// depend on values in device memory. `is_filled` says whether short rows are padded up to `k`. `pitch_name`
/// is only used in the error.
pub(crate) fn checked_output_rows(
    segments: u64,
    max_k: u64,
    max_size: u64,
    pitch_name: ArgumentName,
    pitch: Option<usize>,
    is_filled: bool,
) -> Result<OutputRows, Error> {
    let row_len = if is_filled { max_k } else { max_k.min(max_size) };
    let pitch = pitch.map_or(max_k, |pitch| pitch as u64);
    if segments > 1 && pitch < row_len {
        return Err(Error::PitchTooSmall { argument: pitch_name, required: row_len, given: pitch });
    }
    let required_elements = elements_spanned_by_rows(segments, pitch, row_len, 1);
    Ok(OutputRows { row_len, pitch, required_elements })
}

/// Validates segments that run along the middle axis of an array of shape `[outer, length, inner]`, and
/// returns their number and their strides. Adjacent elements of the array are `element_stride` apart, and
/// `max_length` is the declared bound of `length`.
pub(crate) fn resolve_axis(
    [outer, length, inner]: [i128; 3],
    element_stride: usize,
    max_length: i128,
) -> Result<(u64, AxisStrides), Error> {
    let segments = checked_segment_count(outer.saturating_mul(inner), 1)?;
    check_bounds(ArgumentName::SegmentSize, 0, max_length)?;
    checked_segment_size(None, length, 0, max_length)?;
    let outer_stride = length.saturating_mul(inner).saturating_mul(element_stride as i128);
    let outer_stride = u64::try_from(outer_stride).unwrap_or(u64::MAX);
    // `inner` is at most the number of segments, so it fits a `u32`. The exception is an array without
    // segments, whose strides are not used.
    let inner_size = u32::try_from(inner.max(1)).unwrap_or(1);
    Ok((segments, AxisStrides { outer_stride, inner_stride: element_stride as u64, inner_size, reserved: 0 }))
}

/// Returns the buffer length that `segments` segments of `length` keys along an axis need.
pub(crate) fn elements_spanned_by_axis(axis: AxisStrides, segments: u64, length: u64) -> u128 {
    if segments == 0 || length == 0 {
        return 0;
    }
    // The segments cover the whole array, so the last key is the array's last element.
    let array_len = u128::from(segments) * u128::from(length);
    (array_len - 1) * u128::from(axis.inner_stride) + 1
}

/// Like [`checked_output_rows`], for an output of shape `[outer, pitch, inner]`, where `inner` is
/// [`AxisStrides::inner_size`]. With [`AxisStrides::NONE`], the two functions give the same result.
pub(crate) fn checked_axis_output_rows(
    axis: AxisStrides,
    segments: u64,
    max_k: u64,
    max_size: u64,
    pitch_name: ArgumentName,
    pitch: Option<usize>,
    is_filled: bool,
) -> Result<OutputRows, Error> {
    let inner = u64::from(axis.inner_size);
    let rows = checked_output_rows(segments.div_ceil(inner), max_k, max_size, pitch_name, pitch, is_filled)?;
    Ok(OutputRows { required_elements: rows.required_elements * u128::from(inner), ..rows })
}

/// Like [`checked_output_rows`], for an output whose rows are padded up to the full pitch. The result also
/// holds for segments along an axis.
pub(crate) fn checked_full_pitch_rows(
    segments: u64,
    max_k: u64,
    pitch_name: ArgumentName,
    pitch: Option<usize>,
) -> Result<OutputRows, Error> {
    let pitch = pitch.map_or(max_k, |pitch| pitch as u64);
    if segments > 0 && pitch < max_k {
        return Err(Error::PitchTooSmall { argument: pitch_name, required: max_k, given: pitch });
    }
    Ok(OutputRows { row_len: pitch, pitch, required_elements: u128::from(segments) * u128::from(pitch) })
}

/// A buffer's name, its address, and its length in bytes.
type BufferSpan = (BufferName, u64, u64);

/// Checks that no output overlaps an input or another output. Inputs may overlap each other.
pub(crate) fn check_no_overlap(outputs: &[BufferSpan], inputs: &[BufferSpan]) -> Result<(), Error> {
    let byte_range = |address: u64, len: u64| u128::from(address)..u128::from(address) + u128::from(len);
    for (i, &(first, address, len)) in outputs.iter().enumerate() {
        let output = byte_range(address, len);
        for &(second, address, len) in outputs[i + 1..].iter().chain(inputs) {
            let other = byte_range(address, len);
            if output.start.max(other.start) < output.end.min(other.end) {
                return Err(Error::Overlap { first, second });
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_COUNT: i128 = i32::MAX as i128;

    #[test]
    fn bounds_must_be_ordered_and_within_the_limit() {
        let check_k_bounds = |lo, hi| check_bounds(ArgumentName::K, lo, hi);
        for (lo, hi) in [(0, 0), (-9, 0), (5, 5), (0, MAX_COUNT), (MAX_COUNT, MAX_COUNT)] {
            assert_eq!(check_k_bounds(lo, hi), Ok(hi as u64));
        }
        for (lo, hi) in [(0, -1), (-9, -1), (6, 5), (0, MAX_COUNT + 1), (MAX_COUNT + 1, MAX_COUNT + 1)] {
            assert_eq!(check_k_bounds(lo, hi), Err(Error::BadBounds { argument: ArgumentName::K, lo, hi }));
        }
    }

    /// A launch can have at most 2^31 − 1 blocks.
    #[test]
    fn segment_limit_is_divided_by_the_cluster_width() {
        for (cluster_width, limit) in [(0, MAX_COUNT), (1, MAX_COUNT), (2, (1 << 30) - 1), (8, (1 << 28) - 1)]
        {
            for count in [0, 1, limit] {
                assert_eq!(checked_segment_count(count, cluster_width), Ok(count as u64));
            }
            for given in [limit + 1, i64::MAX.into(), i128::MAX] {
                let error =
                    Error::TooManySegments { given: given as u128, limit: limit as u64, cluster_width };
                assert_eq!(checked_segment_count(given, cluster_width), Err(error));
            }
            for value in [-1, i128::MIN] {
                let argument = ArgumentName::SegmentCount;
                let error = Error::OutOfBounds { argument, segment: None, lo: 0, hi: limit, value };
                assert_eq!(checked_segment_count(value, cluster_width), Err(error));
            }
        }
    }

    #[test]
    fn a_negative_size_is_an_empty_segment_and_a_negative_k_an_error() {
        for (value, size) in [(-3, 0), (0, 0), (7, 7), (9, 9)] {
            assert_eq!(checked_segment_size(Some(4), value, 5, 9), Ok(size));
        }
        let out_of_bounds =
            |argument, lo, value| Error::OutOfBounds { argument, segment: Some(4), lo, hi: 9, value };
        assert_eq!(
            checked_segment_size(Some(4), 10, 5, 9),
            Err(out_of_bounds(ArgumentName::SegmentSize, 5, 10))
        );
        for k in [5, 9] {
            assert_eq!(checked_k(Some(4), k, 5, 9), Ok(k as usize));
        }
        for k in [-1, 4, 10] {
            assert_eq!(checked_k(Some(4), k, 5, 9), Err(out_of_bounds(ArgumentName::K, 5, k)));
        }
        assert_eq!(checked_k(Some(4), 0, -5, 9), Ok(0));
        assert_eq!(checked_k(Some(4), -1, -5, 9), Err(out_of_bounds(ArgumentName::K, 0, -1)));
    }

    #[test]
    fn empty_buffers_never_overlap() {
        let buffer = |address, bytes| (BufferName::Keys, address, bytes);
        for (output, input, overlaps) in
            [((100, 8), (104, 8), true), ((100, 0), (96, 8), false), ((96, 8), (100, 0), false)]
        {
            let [output, input] = [output, input].map(|(address, bytes)| buffer(address, bytes));
            assert_eq!(check_no_overlap(&[output], &[input]).is_err(), overlaps, "{output:?} {input:?}");
        }
    }

    #[test]
    fn buffer_may_be_longer_than_required() {
        let check_len = |len| check_buffer_len(BufferName::Keys, 5, len);
        assert_eq!((check_len(5), check_len(6)), (Ok(()), Ok(())));
        assert_eq!(
            check_len(4),
            Err(Error::BufferTooShort { buffer: BufferName::Keys, required: 5, given: 4 })
        );
    }

    /// The array has the shape `[2, 5, 3]`, and occupies every second element of the buffer.
    #[test]
    fn strides_and_buffer_sizes_along_an_axis() {
        let (segments, axis) = resolve_axis([2, 5, 3], 2, MAX_COUNT).unwrap();
        assert_eq!(
            (segments, axis),
            (6, AxisStrides { outer_stride: 30, inner_stride: 2, inner_size: 3, reserved: 0 })
        );
        // A segment's last key has the index 4, and its keys are `inner` × 2 elements apart.
        let last_key_offset =
            (0..segments).map(|segment| axis.first_key_offset(segment) + 4 * 3 * 2).max().unwrap();
        assert_eq!(elements_spanned_by_axis(axis, segments, 5), u128::from(last_key_offset + 1));
        let argument = ArgumentName::OutputPitch;
        let rows =
            |pitch, is_filled| checked_axis_output_rows(axis, segments, 7, 5, argument, pitch, is_filled);
        assert_eq!(rows(None, false), Ok(OutputRows { row_len: 5, pitch: 7, required_elements: 3 * 12 }));
        assert_eq!(rows(Some(5), false), Ok(OutputRows { row_len: 5, pitch: 5, required_elements: 3 * 10 }));
        assert_eq!(rows(Some(5), true), Err(Error::PitchTooSmall { argument, required: 7, given: 5 }));
        assert_eq!(resolve_axis([2, 0, 3], 1, MAX_COUNT).unwrap().0, 6);
        assert_eq!(resolve_axis([0, 5, 3], 1, MAX_COUNT).unwrap().0, 0);
        for (shape, max_length) in
            [([1, 1 << 31, 1], MAX_COUNT), ([1 << 31, 1, 1], MAX_COUNT), ([2, 5, 3], 4)]
        {
            assert!(resolve_axis(shape, 1, max_length).is_err());
        }
    }

    #[test]
    fn span_of_rows_ends_just_after_the_last_key() {
        for (rows, size) in (0..4).flat_map(|rows| (0..4).map(move |size| (rows, size))) {
            for (pitch, stride) in (0..3).flat_map(|pitch| (1..=3).map(move |stride| (pitch, stride))) {
                let offsets = (0..rows).flat_map(|row| (0..size).map(move |key| row * pitch + key * stride));
                let expected = offsets.max().map_or(0, |last| u128::from(last + 1));
                assert_eq!(
                    elements_spanned_by_rows(rows, pitch, size, stride as usize),
                    expected,
                    "{rows} {size} {pitch} {stride}"
                );
            }
        }
        // The largest pitch and stride do not overflow.
        assert_eq!(elements_spanned_by_rows(3, u64::MAX, 5, usize::MAX), 6 * u128::from(u64::MAX) + 1);
    }

    #[test]
    fn output_rows_have_room_for_items_and_padding() {
        let argument = ArgumentName::KeysPitch;
        let rows =
            |segments, pitch, is_filled| checked_output_rows(segments, 7, 4, argument, pitch, is_filled);
        let expected =
            |row_len, pitch, required_elements| Ok(OutputRows { row_len, pitch, required_elements });
        // With k = 7 and segments of 4 keys, a row needs 4 elements without padding, and 7 with padding.
        assert_eq!(rows(3, None, false), expected(4, 7, 18));
        assert_eq!(rows(3, None, true), expected(7, 7, 21));
        assert_eq!(rows(3, Some(4), false), expected(4, 4, 12));
        assert_eq!(rows(3, Some(3), false), Err(Error::PitchTooSmall { argument, required: 4, given: 3 }));
        assert_eq!(rows(2, Some(6), true), Err(Error::PitchTooSmall { argument, required: 7, given: 6 }));
        // With fewer than two rows, any pitch is valid.
        assert_eq!(rows(1, Some(0), false), expected(4, 0, 4));
        assert_eq!(rows(0, Some(0), true), expected(7, 0, 0));
        assert_eq!(checked_output_rows(3, 0, 4, argument, None, false), expected(0, 0, 0));
        assert_eq!(checked_output_rows(3, 7, 0, argument, Some(0), false), expected(0, 0, 0));
    }

    /// Slides a buffer of 0 to 3 bytes across an output of 2 bytes, first as an output and then as an input.
    #[test]
    fn only_overlaps_with_an_output_are_rejected() {
        use BufferName::{IndicesOut, Keys, KeysOut, Offsets};
        // The distant buffers overlap nothing. They show that the check goes beyond the first entry of a
        // list.
        let distant_input = (Keys, 100, 9);
        let fixed = |name| (name, 1000, 2);
        for (address, len) in (998..1004u64).flat_map(|address| (0..4).map(move |len| (address, len))) {
            let sliding = |name| (name, address, len);
            let overlaps = (address..address + len).any(|byte| byte == 1000 || byte == 1001);
            let expected =
                |first, second| if overlaps { Err(Error::Overlap { first, second }) } else { Ok(()) };
            let outputs = [fixed(KeysOut), sliding(IndicesOut)];
            assert_eq!(
                check_no_overlap(&outputs, &[distant_input]),
                expected(KeysOut, IndicesOut),
                "{address} {len}"
            );
            let outputs = [(IndicesOut, 50, 8), fixed(KeysOut)];
            let inputs = [distant_input, sliding(Offsets)];
            assert_eq!(check_no_overlap(&outputs, &inputs), expected(KeysOut, Offsets), "{address} {len}");
            // Two inputs may overlap, because they are only read.
            assert_eq!(check_no_overlap(&[(KeysOut, 50, 8)], &[fixed(Keys), sliding(Offsets)]), Ok(()));
        }
        // A buffer at the end of the address space does not wrap around to address 0.
        assert_eq!(check_no_overlap(&[(KeysOut, u64::MAX - 3, 4), (IndicesOut, 0, 4)], &[]), Ok(()));
    }
}
