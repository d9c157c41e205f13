//! Validation of equal-length rows, their `k` and their mask. A [job](crate::Job) such as sampling needs
//! these checks if it sizes its intermediate buffers before a selection has validated the arguments, or if it
//! runs no selection.

use crate::args::{ArgSource, LIMIT, LoweredArg};
use crate::call::{SegmentLayout, SizeRule};
use crate::error::{ArgumentName, BufferName, Error};
use crate::key::Key;
use crate::memory::Memory;
use crate::segments::{Segments, WholeBuffer};
use crate::table::{DeclaredLengths, Mask};
use crate::validate::{
    check_bounds, check_buffer_len, checked_k, checked_mask_width, checked_segment_count,
    checked_segment_size, elements_spanned_by_rows,
};

/// Returns `[rows, length]`, after checking that `segments` are rows of one length that the host knows, and
/// that the key buffer holds all of them. This checks neither the rows' starts, nor that the element stride
/// is nonzero.
pub(crate) fn checked_dimensions<K: Key, M: Memory>(
    segments: Segments<'_, K, M, WholeBuffer>,
) -> Result<[usize; 2], Error> {
    let (keys, layout, stride) = segments.lower();
    // With `ends`, or with a `next_n` above 1, the rows can differ in length.
    let SegmentLayout::Rows {
        count,
        size,
        pitch,
        size_rule: SizeRule { are_ends: false, next_n: 1, .. },
        ..
    } = layout
    else {
        return Err(Error::NotRows);
    };
    let ArgSource::Immediate(length) = size.source else { return Err(Error::NotRows) };
    // A cluster width of 1 checks only the general limit on the number of segments.
    let rows = checked_segment_count(count, 1)?;
    let length = checked_segment_size(None, length, size.lo, size.hi)?;
    let required_len = elements_spanned_by_rows(rows, pitch.unwrap_or(length) as u64, length as u64, stride);
    check_buffer_len(BufferName::Keys, required_len, M::view_len::<K>(&keys))?;
    Ok([rows as usize, length])
}

/// The input rows of a job. Only a job whose output rows are as long as its input rows can work in place.
#[derive(Clone, Copy)]
pub(crate) enum InputRows<'i, K: Key, M: Memory> {
    /// The input is separate from the output.
    OutOfPlace(Segments<'i, K, M, WholeBuffer>),
    /// The input is in the output buffer, and has the shape `[rows, length]`.
    InPlace([usize; 2]),
}

impl<K: Key, M: Memory> InputRows<'_, K, M> {
    /// Validates the rows, and returns `[rows, length]`. Unlike [`checked_dimensions`], this rejects an
    /// element stride of 0. For rows in place, the caller must check the length of the buffer.
    pub(crate) fn dimensions(self) -> Result<[usize; 2], Error> {
        match self {
            Self::OutOfPlace(rows) => match rows.lower() {
                // The third element of the tuple is the element stride.
                (_keys, _layout, 0) => Err(Error::ZeroStride),
                _ => checked_dimensions(rows),
            },
            Self::InPlace([rows, length]) => {
                let rows = checked_segment_count(rows as i128, 1)? as usize;
                Ok([rows, checked_segment_size(None, length as i128, 0, LIMIT.into())?])
            }
        }
    }
}

/// Returns `k` if it is a scalar that the host knows, and otherwise its upper bound. If `k` is in a buffer,
/// this checks the bounds and the length of the buffer, but not the values.
pub(crate) fn checked_max_k<M: Memory>(
    LoweredArg { source, lo, hi }: LoweredArg<'_, M>,
    segment_count: usize,
) -> Result<usize, Error> {
    let (required_len, buffer_len) = match source {
        ArgSource::Immediate(k) => return checked_k(None, k, lo, hi),
        ArgSource::Deferred(k) => (segment_count.min(1), k.len()),
        ArgSource::Sequence(ks) => (segment_count, ks.len()),
    };
    let max_k = check_bounds(ArgumentName::K, lo, hi)? as usize;
    check_buffer_len(BufferName::Ks, required_len as u128, buffer_len).map(|()| max_k)
}

/// Checks that `mask` and its row map are large enough for `segment_count` segments of the declared lengths.
/// Also rejects a mask of booleans, and a mask that was built for other lengths.
pub(crate) fn check_mask_size<M: Memory>(
    mask: Option<Mask<'_, M>>,
    segment_count: usize,
    declared_lengths: DeclaredLengths,
) -> Result<(), Error> {
    let Some(mask @ Mask { words, rows, row_map, .. }) = mask else { return Ok(()) };
    mask.check_is_packed()?;
    mask.check_declared_lengths(declared_lengths)?;
    // Unless the length is exact, all segments could be empty, so no minimum width can be required here.
    let length = if let DeclaredLengths::Exactly(length) = declared_lengths { length } else { 0 };
    checked_mask_width((words.len(), rows), segment_count as u64, length as u64)?;
    row_map.map_or(Ok(()), |map| check_buffer_len(BufferName::MaskRowMap, segment_count as u128, map.len()))
}
