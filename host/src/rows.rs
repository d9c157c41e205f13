//! Rows of one length, for the calls that size buffers of their own before a selection has checked anything.

use crate::args::Source;
use crate::call::{Form, SizeRule};
use crate::error::{BufferName, Error};
use crate::key::Key;
use crate::memory::Memory;
use crate::segments::{Segments, WholeBuffer};
use crate::validate::{known_size, long_enough, row_elements, segment_count};

/// The number of rows and their length, which the key buffer holds.
pub(crate) fn dimensions<K: Key, M: Memory>(
    segments: Segments<'_, K, M, WholeBuffer>,
) -> Result<[usize; 2], Error> {
    let (keys, Form::Rows { count, size, pitch, rule: SizeRule::PLAIN, .. }, stride) = segments.lower()
    else {
        return Err(Error::NotRows);
    };
    let Source::Immediate(length) = size.source else { return Err(Error::NotRows) };
    let (rows, length) = (segment_count(count, 1)?, known_size(None, length, size.lo, size.hi)?);
    let reached = row_elements(rows, pitch.unwrap_or(length) as u64, length as u64, stride);
    long_enough(BufferName::Keys, reached, M::view_len::<K>(&keys))?;
    Ok([rows as usize, length])
}
