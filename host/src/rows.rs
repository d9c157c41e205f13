//! Rows of one length and their `k`, for the calls that size buffers of their own before a selection has
//! checked anything.

use crate::args::{LIMIT, Lowered, Source};
use crate::call::{Form, SizeRule};
use crate::error::{ArgumentName, BufferName, Error};
use crate::key::Key;
use crate::memory::Memory;
use crate::segments::{Segments, WholeBuffer};
use crate::table::{Mask, Stated};
use crate::validate::{
    known_k, known_size, long_enough, mask_words, row_elements, segment_count, usable_bounds,
};

/// The number of rows and their length, which the key buffer holds.
pub(crate) fn dimensions<K: Key, M: Memory>(
    segments: Segments<'_, K, M, WholeBuffer>,
) -> Result<[usize; 2], Error> {
    let (keys, form, stride) = segments.lower();
    let Form::Rows { count, size, pitch, rule: SizeRule { are_ends: false, next_n: 1, .. }, .. } = form
    else {
        return Err(Error::NotRows);
    };
    let Source::Immediate(length) = size.source else { return Err(Error::NotRows) };
    let (rows, length) = (segment_count(count, 1)?, known_size(None, length, size.lo, size.hi)?);
    let reached = row_elements(rows, pitch.unwrap_or(length) as u64, length as u64, stride);
    long_enough(BufferName::Keys, reached, M::view_len::<K>(&keys))?;
    Ok([rows as usize, length])
}

/// The keys of a call that writes rows of their length.
#[derive(Clone, Copy)]
pub(crate) enum Rows<'i, K: Key, M: Memory> {
    Apart(Segments<'i, K, M, WholeBuffer>),
    /// In the output, which has this shape.
    InPlace([usize; 2]),
}

impl<K: Key, M: Memory> Rows<'_, K, M> {
    /// Their number and their length.
    pub(crate) fn dimensions(self) -> Result<[usize; 2], Error> {
        match self {
            Self::Apart(rows) if rows.lower().2 == 0 => Err(Error::ZeroStride),
            Self::Apart(rows) => dimensions(rows),
            Self::InPlace([rows, length]) => {
                let rows = segment_count(rows as i128, 1)? as usize;
                Ok([rows, known_size(None, length as i128, 0, LIMIT.into())?])
            }
        }
    }
}

/// The upper bound of `k`, which is there for so many `segments`.
pub(crate) fn most_items<M: Memory>(
    Lowered { source, lo, hi }: Lowered<'_, M>,
    segments: usize,
) -> Result<usize, Error> {
    let (needed, given) = match source {
        Source::Immediate(k) => return known_k(None, k, lo, hi),
        Source::Deferred(k) => (segments.min(1), k.len()),
        Source::Sequence(ks) => (segments, ks.len()),
    };
    let most = usable_bounds(ArgumentName::K, lo, hi)? as usize;
    long_enough(BufferName::Ks, needed as u128, given).map(|()| most)
}

/// Checks the sizes of a mask for so many `segments`.
pub(crate) fn mask_covers<M: Memory>(
    mask: Option<Mask<'_, M>>,
    segments: usize,
    stated: Stated,
) -> Result<(), Error> {
    let Some(mask @ Mask { words, rows, row_map, .. }) = mask else { return Ok(()) };
    mask.fits(stated)?;
    let length = if let Stated::Each(length) = stated { length } else { 0 };
    mask_words((words.len(), rows), segments as u64, length as u64)?;
    row_map.map_or(Ok(()), |map| long_enough(BufferName::MaskRowMap, segments as u128, map.len()))
}
