//! Checks of what the host knows, as pure functions over plain numbers.
//!
//! An engine calls them before it writes anything. Sums and products have 128 bits, so that no argument
//! overflows them.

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

/// The bounds of an argument: 0 ≤ hi ≤ 2^31 − 1 and lo ≤ hi. A lower bound below 0 is no fault.
pub(crate) fn check_bounds(argument: ArgumentName, lo: i128, hi: i128) -> Result<u64, Error> {
    if (0..=i128::from(LIMIT)).contains(&hi) && lo <= hi {
        Ok(hi as u64)
    } else {
        Err(Error::BadBounds { argument, lo, hi })
    }
}

/// How many sizes `segments` rows need, `next_n` of which share one.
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

/// The pitch of `rows` rows of deferred length that state none: the upper `bound` of their lengths. A wrong
/// one would go unnoticed, so the buffer must have exactly the `elements` that follow from it.
pub(crate) fn implied_pitch(rows: u64, bound: u64, elements: usize) -> Result<u64, Error> {
    let is_borne_out = rows < 2 || elements as u64 == rows * bound;
    if is_borne_out { Ok(bound) } else { Err(Error::PitchMissing { elements, rows, bound }) }
}

/// The bound of the longest segment: that declared, else the largest there may be.
pub(crate) fn checked_max_length(max_length: Option<i128>) -> Result<u64, Error> {
    max_length.map_or(Ok(LIMIT as u64), |bound| check_bounds(ArgumentName::SegmentSize, 0, bound))
}

/// A number of segments, for a launch that spends `cluster_width` thread blocks on each.
pub(crate) fn checked_segment_count(count: i128, cluster_width: u32) -> Result<u64, Error> {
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

/// A size the host knows: at most its bound; a negative one is an empty segment.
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

/// A `k` the host knows: within its bounds and not negative.
#[inline]
pub(crate) fn checked_k(segment: Option<usize>, value: i128, lo: i128, hi: i128) -> Result<usize, Error> {
    let lo = lo.max(0);
    if (lo..=hi).contains(&value) {
        Ok(usize::try_from(value).unwrap_or(0))
    } else {
        Err(Error::OutOfBounds { argument: ArgumentName::K, segment, lo, hi, value })
    }
}

/// A buffer of at least `required` elements.
pub(crate) fn check_buffer_len(buffer: BufferName, required: u128, given: usize) -> Result<(), Error> {
    let given = given as u128;
    (required <= given).ok_or(Error::BufferTooShort { buffer, required, given })
}

/// The elements of the key buffer up to the last key of `rows` rows of `size` keys; 0 where there is no key.
pub(crate) fn elements_spanned_by_rows(rows: u64, pitch: u64, size: u64, stride: usize) -> u128 {
    if rows == 0 || size == 0 {
        return 0;
    }
    u128::from(rows - 1) * u128::from(pitch) + u128::from(size - 1) * stride as u128 + 1
}

/// The elements of an output whose `rows` get `length` each.
pub(crate) fn required_output_len(rows: usize, length: usize, pitch: usize) -> Result<u128, Error> {
    let [rows, required, given] = [rows, length, pitch].map(|count| count as u64);
    if rows > 1 && given < required {
        return Err(Error::PitchTooSmall { argument: ArgumentName::OutputPitch, required, given });
    }
    Ok(elements_spanned_by_rows(rows, given, required, 1))
}

/// The output rows of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OutputRows {
    /// The most items that are selected or filled in a row.
    pub(crate) row_len: u64,
    pub(crate) pitch: u64,
    /// The elements that every output must hold.
    pub(crate) required_elements: u128,
}

/// The output rows by the declared bounds, so that they do not depend on numbers in device memory. `name` is
/// that of the pitch.
pub(crate) fn checked_output_rows(
    segments: u64,
    max_k: u64,
    max_size: u64,
    name: ArgumentName,
    pitch: Option<usize>,
    is_filled: bool,
) -> Result<OutputRows, Error> {
    let row = if is_filled { max_k } else { max_k.min(max_size) };
    let pitch = pitch.map_or(max_k, |pitch| pitch as u64);
    if segments > 1 && pitch < row {
        return Err(Error::PitchTooSmall { argument: name, required: row, given: pitch });
    }
    let required_elements = match (segments, row) {
        (0, _) | (_, 0) => 0,
        _ => u128::from(segments - 1) * u128::from(pitch) + u128::from(row),
    };
    Ok(OutputRows { row_len: row, pitch, required_elements })
}

/// The number of lines of an array of that shape along its middle axis, and how they lie, `element_stride`
/// elements from one to the next. They are declared to have at most `max_length` keys.
pub(crate) fn resolve_axis(
    [outer, length, inner]: [i128; 3],
    element_stride: usize,
    max_length: i128,
) -> Result<(u64, AxisStrides), Error> {
    let lines = checked_segment_count(outer.saturating_mul(inner), 1)?;
    check_bounds(ArgumentName::SegmentSize, 0, max_length)?;
    checked_segment_size(None, length, 0, max_length)?;
    let outer_stride = length.saturating_mul(inner).saturating_mul(element_stride as i128);
    let outer_stride = u64::try_from(outer_stride).unwrap_or(u64::MAX);
    // Not more than there are lines, unless there are none.
    let inner_size = u32::try_from(inner.max(1)).unwrap_or(1);
    Ok((lines, AxisStrides { outer_stride, inner_stride: element_stride as u64, inner_size, reserved: 0 }))
}

/// The elements of the key buffer up to the last key of `lines` lines of `length` keys along an axis.
pub(crate) fn elements_spanned_by_axis(axis: AxisStrides, lines: u64, length: u64) -> u128 {
    if lines == 0 || length == 0 {
        return 0;
    }
    // The last line ends behind all others.
    u128::from(lines) * u128::from(length) * u128::from(axis.inner_stride) - u128::from(axis.inner_stride) + 1
}

/// [`checked_output_rows`] along an axis: `pitch` items lie between lines that are [`AxisStrides::inner`] apart.
pub(crate) fn checked_axis_output_rows(
    axis: AxisStrides,
    segments: u64,
    max_k: u64,
    max_size: u64,
    name: ArgumentName,
    pitch: Option<usize>,
    is_filled: bool,
) -> Result<OutputRows, Error> {
    let inner = u64::from(axis.inner_size);
    let rows = checked_output_rows(segments.div_ceil(inner), max_k, max_size, name, pitch, is_filled)?;
    Ok(OutputRows { required_elements: rows.required_elements * u128::from(inner), ..rows })
}

/// The rows of an output that is filled up to its pitch, along an axis or not. `name` is that of the pitch.
pub(crate) fn checked_full_pitch_rows(
    segments: u64,
    max_k: u64,
    name: ArgumentName,
    pitch: Option<usize>,
) -> Result<OutputRows, Error> {
    let pitch = pitch.map_or(max_k, |pitch| pitch as u64);
    if segments > 0 && pitch < max_k {
        return Err(Error::PitchTooSmall { argument: name, required: max_k, given: pitch });
    }
    Ok(OutputRows { row_len: pitch, pitch, required_elements: u128::from(segments) * u128::from(pitch) })
}

/// Checks that no output shares bytes with an input or another output. Each entry is a name, an address and a
/// length in bytes.
pub(crate) fn check_no_overlap(
    written: &[(BufferName, u64, u64)],
    read: &[(BufferName, u64, u64)],
) -> Result<(), Error> {
    let overlap = |a: &(BufferName, u64, u64), b: &(BufferName, u64, u64)| {
        a.2 > 0
            && b.2 > 0
            && u128::from(a.1) < u128::from(b.1) + u128::from(b.2)
            && u128::from(b.1) < u128::from(a.1) + u128::from(a.2)
    };
    for (i, first) in written.iter().enumerate() {
        let others = written[i + 1..].iter().chain(read);
        if let Some(second) = others.into_iter().find(|second| overlap(first, second)) {
            return Err(Error::Overlap { first: first.0, second: second.0 });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_COUNT: i128 = i32::MAX as i128;

    #[test]
    fn bounds_lie_within_the_limit() {
        let k = |lo, hi| check_bounds(ArgumentName::K, lo, hi);
        for (lo, hi) in [(0, 0), (-9, 0), (5, 5), (0, MAX_COUNT), (MAX_COUNT, MAX_COUNT)] {
            assert_eq!(k(lo, hi), Ok(hi as u64));
        }
        for (lo, hi) in [(0, -1), (-9, -1), (6, 5), (0, MAX_COUNT + 1), (MAX_COUNT + 1, MAX_COUNT + 1)] {
            assert_eq!(k(lo, hi), Err(Error::BadBounds { argument: ArgumentName::K, lo, hi }));
        }
    }

    /// A grid has 2^31 − 1 blocks at most.
    #[test]
    fn segments_share_the_blocks_of_a_grid() {
        for (cluster_width, limit) in [(0, MAX_COUNT), (1, MAX_COUNT), (2, (1 << 30) - 1), (8, (1 << 28) - 1)]
        {
            for count in [0, 1, limit] {
                assert_eq!(checked_segment_count(count, cluster_width), Ok(count as u64));
            }
            for given in [limit + 1, i64::MAX.into(), i128::MAX] {
                let refused =
                    Error::TooManySegments { given: given as u128, limit: limit as u64, cluster_width };
                assert_eq!(checked_segment_count(given, cluster_width), Err(refused));
            }
            for value in [-1, i128::MIN] {
                let argument = ArgumentName::SegmentCount;
                let refused = Error::OutOfBounds { argument, segment: None, lo: 0, hi: limit, value };
                assert_eq!(checked_segment_count(value, cluster_width), Err(refused));
            }
        }
    }

    #[test]
    fn a_negative_size_is_an_empty_segment_and_a_negative_k_an_error() {
        for (value, size) in [(-3, 0), (0, 0), (7, 7), (9, 9)] {
            assert_eq!(checked_segment_size(Some(4), value, 5, 9), Ok(size));
        }
        let outside =
            |argument, lo, value| Error::OutOfBounds { argument, segment: Some(4), lo, hi: 9, value };
        assert_eq!(checked_segment_size(Some(4), 10, 5, 9), Err(outside(ArgumentName::SegmentSize, 5, 10)));
        for k in [5, 9] {
            assert_eq!(checked_k(Some(4), k, 5, 9), Ok(k as usize));
        }
        for k in [-1, 4, 10] {
            assert_eq!(checked_k(Some(4), k, 5, 9), Err(outside(ArgumentName::K, 5, k)));
        }
        assert_eq!(checked_k(Some(4), 0, -5, 9), Ok(0));
        assert_eq!(checked_k(Some(4), -1, -5, 9), Err(outside(ArgumentName::K, 0, -1)));
    }

    #[test]
    fn empty_buffers_share_no_bytes() {
        let buffer = |address, bytes| (BufferName::Keys, address, bytes);
        for (written, read, overlaps) in
            [((100, 8), (104, 8), true), ((100, 0), (96, 8), false), ((96, 8), (100, 0), false)]
        {
            let [written, read] = [written, read].map(|(address, bytes)| buffer(address, bytes));
            assert_eq!(check_no_overlap(&[written], &[read]).is_err(), overlaps, "{written:?} {read:?}");
        }
    }

    #[test]
    fn buffers_may_be_longer() {
        let given = |given| check_buffer_len(BufferName::Keys, 5, given);
        assert_eq!((given(5), given(6)), (Ok(()), Ok(())));
        assert_eq!(given(4), Err(Error::BufferTooShort { buffer: BufferName::Keys, required: 5, given: 4 }));
    }

    /// Along the middle axis of an array of shape [2, 5, 3], every second element of the buffer.
    #[test]
    fn lines_of_an_array() {
        let (lines, axis) = resolve_axis([2, 5, 3], 2, MAX_COUNT).unwrap();
        assert_eq!(
            (lines, axis),
            (6, AxisStrides { outer_stride: 30, inner_stride: 2, inner_size: 3, reserved: 0 })
        );
        let last = (0..lines).map(|line| axis.first_key_offset(line) + 4 * 3 * 2).max().unwrap();
        assert_eq!(elements_spanned_by_axis(axis, lines, 5), u128::from(last + 1));
        let argument = ArgumentName::OutputPitch;
        let rows = |pitch, filled| checked_axis_output_rows(axis, lines, 7, 5, argument, pitch, filled);
        assert_eq!(rows(None, false), Ok(OutputRows { row_len: 5, pitch: 7, required_elements: 3 * 12 }));
        assert_eq!(rows(Some(5), false), Ok(OutputRows { row_len: 5, pitch: 5, required_elements: 3 * 10 }));
        assert_eq!(rows(Some(5), true), Err(Error::PitchTooSmall { argument, required: 7, given: 5 }));
        assert_eq!(resolve_axis([2, 0, 3], 1, MAX_COUNT).unwrap().0, 6);
        assert_eq!(resolve_axis([0, 5, 3], 1, MAX_COUNT).unwrap().0, 0);
        for (shape, most) in [([1, 1 << 31, 1], MAX_COUNT), ([1 << 31, 1, 1], MAX_COUNT), ([2, 5, 3], 4)] {
            assert!(resolve_axis(shape, 1, most).is_err());
        }
    }

    /// One more than the largest element that a key has.
    #[test]
    fn rows_reach_their_last_key() {
        for (rows, size, pitch, stride) in (0..4)
            .flat_map(|rows| (0..4).flat_map(move |size| (0..9).map(move |i| (rows, size, i / 3, i % 3 + 1))))
        {
            let elements = (0..rows).flat_map(|row| (0..size).map(move |key| row * pitch + key * stride));
            let expected = elements.max().map_or(0, |last| u128::from(last + 1));
            assert_eq!(
                elements_spanned_by_rows(rows, pitch, size, stride as usize),
                expected,
                "{rows} {size} {pitch} {stride}"
            );
        }
        let most = u128::from(u64::MAX);
        assert_eq!(elements_spanned_by_rows(3, u64::MAX, 5, usize::MAX), 6 * most + 1);
    }

    #[test]
    fn output_rows_hold_what_is_selected_or_filled() {
        let argument = ArgumentName::KeysPitch;
        let rows = |segments, pitch, filled| checked_output_rows(segments, 7, 4, argument, pitch, filled);
        let expected =
            |len, pitch, required_elements| Ok(OutputRows { row_len: len, pitch, required_elements });
        // Three rows: at most 4 of 7 items each, or all 7 where the rest is filled.
        assert_eq!(rows(3, None, false), expected(4, 7, 18));
        assert_eq!(rows(3, None, true), expected(7, 7, 21));
        assert_eq!(rows(3, Some(4), false), expected(4, 4, 12));
        assert_eq!(rows(3, Some(3), false), Err(Error::PitchTooSmall { argument, required: 4, given: 3 }));
        assert_eq!(rows(2, Some(6), true), Err(Error::PitchTooSmall { argument, required: 7, given: 6 }));
        // A pitch lies between rows.
        assert_eq!(rows(1, Some(0), false), expected(4, 0, 4));
        assert_eq!(rows(0, Some(0), true), expected(7, 0, 0));
        assert_eq!(checked_output_rows(3, 0, 4, argument, None, false), expected(0, 0, 0));
        assert_eq!(checked_output_rows(3, 7, 0, argument, Some(0), false), expected(0, 0, 0));
    }

    /// Every pair of places of two buffers of up to three bytes, in every pair of roles.
    #[test]
    fn outputs_share_memory_with_nothing() {
        use BufferName::{IndicesOut, Keys, KeysOut, Offsets};
        for (at, len) in (0..24u64).map(|i| (i / 4, i % 4)) {
            // Between others, so that the order of the buffers does not matter.
            let (far, near) = ((Keys, 100, 9), |name| (name, 1000, 2));
            let other = |name| (name, 998 + at, len);
            let shared = (at..at + len).any(|byte| byte == 2 || byte == 3);
            let expected =
                |first, second| if shared { Err(Error::Overlap { first, second }) } else { Ok(()) };
            let outputs = [near(KeysOut), other(IndicesOut)];
            assert_eq!(check_no_overlap(&outputs, &[far]), expected(KeysOut, IndicesOut), "{at} {len}");
            let outputs = [(IndicesOut, 50, 8), near(KeysOut)];
            let inputs = [far, other(Offsets)];
            assert_eq!(check_no_overlap(&outputs, &inputs), expected(KeysOut, Offsets), "{at} {len}");
            // Inputs are only read.
            assert_eq!(check_no_overlap(&[(KeysOut, 50, 8)], &[near(Keys), other(Offsets)]), Ok(()));
        }
        assert_eq!(check_no_overlap(&[(KeysOut, u64::MAX - 3, 4), (IndicesOut, 0, 4)], &[]), Ok(()));
    }
}
