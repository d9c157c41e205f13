//! Rows of one length and their `k`, for the calls that size buffers of their own before a selection has
//! checked anything.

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

/// The number of rows and their length, which the key buffer holds.
pub(crate) fn checked_dimensions<K: Key, M: Memory>(
    segments: Segments<'_, K, M, WholeBuffer>,
) -> Result<[usize; 2], Error> {
    let (keys, form, stride) = segments.lower();
    let SegmentLayout::Rows {
        count,
        size,
        pitch,
        size_rule: SizeRule { are_ends: false, next_n: 1, .. },
        ..
    } = form
    else {
        return Err(Error::NotRows);
    };
    let ArgSource::Immediate(length) = size.source else { return Err(Error::NotRows) };
    let (rows, length) =
        (checked_segment_count(count, 1)?, checked_segment_size(None, length, size.lo, size.hi)?);
    let reached = elements_spanned_by_rows(rows, pitch.unwrap_or(length) as u64, length as u64, stride);
    check_buffer_len(BufferName::Keys, reached, M::view_len::<K>(&keys))?;
    Ok([rows as usize, length])
}

/// The keys of a call that writes rows of their length.
#[derive(Clone, Copy)]
pub(crate) enum InputRows<'i, K: Key, M: Memory> {
    OutOfPlace(Segments<'i, K, M, WholeBuffer>),
    /// In the output, which has this shape.
    InPlace([usize; 2]),
}

impl<K: Key, M: Memory> InputRows<'_, K, M> {
    /// Their number and their length.
    pub(crate) fn dimensions(self) -> Result<[usize; 2], Error> {
        match self {
            Self::OutOfPlace(rows) if rows.lower().2 == 0 => Err(Error::ZeroStride),
            Self::OutOfPlace(rows) => checked_dimensions(rows),
            Self::InPlace([rows, length]) => {
                let rows = checked_segment_count(rows as i128, 1)? as usize;
                Ok([rows, checked_segment_size(None, length as i128, 0, LIMIT.into())?])
            }
        }
    }
}

/// The upper bound of `k`, which is there for so many `segments`.
pub(crate) fn checked_max_k<M: Memory>(
    LoweredArg { source, lo, hi }: LoweredArg<'_, M>,
    segments: usize,
) -> Result<usize, Error> {
    let (needed, given) = match source {
        ArgSource::Immediate(k) => return checked_k(None, k, lo, hi),
        ArgSource::Deferred(k) => (segments.min(1), k.len()),
        ArgSource::Sequence(ks) => (segments, ks.len()),
    };
    let most = check_bounds(ArgumentName::K, lo, hi)? as usize;
    check_buffer_len(BufferName::Ks, needed as u128, given).map(|()| most)
}

/// Checks the sizes of a mask for so many `segments`.
pub(crate) fn check_mask_size<M: Memory>(
    mask: Option<Mask<'_, M>>,
    segments: usize,
    stated: DeclaredLengths,
) -> Result<(), Error> {
    let Some(mask @ Mask { words, rows, row_map, .. }) = mask else { return Ok(()) };
    mask.check_declared_lengths(stated)?;
    let length = if let DeclaredLengths::Exactly(length) = stated { length } else { 0 };
    checked_mask_width((words.len(), rows), segments as u64, length as u64)?;
    row_map.map_or(Ok(()), |map| check_buffer_len(BufferName::MaskRowMap, segments as u128, map.len()))
}
