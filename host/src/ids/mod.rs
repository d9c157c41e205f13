//! Ids that the caller assigns to the columns of its rows, for sampling and for merging.
//!
//! A *column* is the position of a key within its row, and its id is what the job reports in place of that
//! position, such as a token id. The id −1 marks an empty column, which holds no candidate. A selection knows
//! nothing about ids, so it is given an [`IdMask`] that excludes the empty columns.

#[cfg(feature = "gpu")]
mod device;

#[cfg(feature = "gpu")]
pub(crate) use device::{DeviceIdTable, id_mask_kernel};

use crate::cpu::try_filled_vec;
use crate::error::{BufferName, Error};
use crate::memory::{HostMemory, Input, Memory};
use crate::table::Mask;
use crate::validate::{check_buffer_len, elements_spanned_by_rows};
use cluster_topk_abi::params::JoinParams;

/// The id of an empty column. It is −1, which is also the index with which a selection pads a short row.
pub(crate) const NO_ID: i64 = JoinParams::NO_ID;

/// The id of each column of each row.
#[derive(Clone, Copy)]
pub(crate) struct IdRows<'i, M: Memory> {
    pub(crate) ids: M::View<'i, i64>,
    /// The distance between consecutive rows of ids, in elements. It is 0 if all rows share their ids.
    pub(crate) pitch: usize,
}

/// A packed bitmask of the columns that have an id and that the caller's mask, if any, allows. `W` is the
/// buffer that holds the bits.
#[derive(Clone, Copy)]
pub(crate) struct IdMask<W> {
    pub(crate) words: W,
    /// The number of mask rows, which is 1 if all rows share one.
    rows: usize,
    /// The number of columns in a row.
    length: usize,
}

impl<M: Memory> IdRows<'_, M> {
    /// Returns the number of elements that the buffer needs for `rows` rows of `length` ids.
    fn required_elements(&self, [rows, length]: [usize; 2]) -> u128 {
        elements_spanned_by_rows(rows as u64, self.pitch as u64, length as u64, 1)
    }

    /// Checks that the buffer has enough ids for the `dimensions`, which are `[rows, length]`.
    pub(crate) fn check_buffer_len(&self, dimensions: [usize; 2]) -> Result<(), Error> {
        check_buffer_len(BufferName::Ids, self.required_elements(dimensions), M::view_len::<i64>(&self.ids))
    }

    /// Returns an id mask whose bits are not yet written. `allocate_words` is called with the number of
    /// 32-bit words that the mask needs.
    pub(crate) fn allocate_id_mask<W>(
        &self,
        has_caller_mask: bool,
        [rows, length]: [usize; 2],
        allocate_words: impl FnOnce(usize) -> W,
    ) -> IdMask<W> {
        // Rows that share their ids can share one mask row, unless the caller's mask may differ between them.
        let rows = if self.pitch == 0 && !has_caller_mask { 1 } else { rows };
        IdMask { words: allocate_words(rows * length.div_ceil(32)), rows, length }
    }
}

impl<W> IdMask<W> {
    /// Returns this mask as a [`Mask`]. `words` must be a view of `self.words`.
    fn mask_from_words<'m, M: Memory>(&self, words: impl Input<'m, Elem = u32, Memory = M>) -> Mask<'m, M> {
        if self.rows == 1 { Mask::shared(words) } else { Mask::rows(words, self.length.div_ceil(32)) }
    }
}

impl IdMask<Vec<u32>> {
    pub(crate) fn as_mask(&self) -> Mask<'_, HostMemory> {
        self.mask_from_words(&self.words[..])
    }
}

impl<'i> IdRows<'i, HostMemory> {
    /// Shortens the lifetime. The compiler cannot do this implicitly, because `M::View` makes the type
    /// invariant.
    pub(crate) const fn shorten_lifetime<'s>(self) -> IdRows<'s, HostMemory>
    where
        'i: 's,
    {
        IdRows { ids: self.ids, pitch: self.pitch }
    }
}

/// These methods require that [`check_buffer_len`](Self::check_buffer_len) has succeeded.
impl<'i> IdRows<'i, HostMemory> {
    /// Returns the `length` ids of `row`.
    pub(crate) fn row(self, row: usize, length: usize) -> &'i [i64] {
        if length == 0 { &[] } else { &self.ids[row * self.pitch..][..length] }
    }

    /// Iterates over the rows of ids. If all rows share their ids, it yields only one row.
    pub(crate) fn distinct_rows(self, [rows, length]: [usize; 2]) -> impl Iterator<Item = &'i [i64]> {
        (0..if self.pitch == 0 { rows.min(1) } else { rows }).map(move |row| self.row(row, length))
    }

    /// Returns whether any column of any row has the id [`NO_ID`]. `dimensions` is `[rows, length]`.
    pub(crate) fn has_empty_columns(self, dimensions: [usize; 2]) -> bool {
        self.distinct_rows(dimensions).any(|ids| ids.contains(&NO_ID))
    }

    /// Builds the mask of the columns that have an id and that `caller_mask` allows.
    ///
    /// `dimensions` is `[rows, length]`, and the length must not be 0. The size and the row map of
    /// `caller_mask` must have been validated for every row.
    pub(crate) fn build_id_mask(
        self,
        caller_mask: Option<Mask<'_, HostMemory>>,
        dimensions: [usize; 2],
    ) -> Result<IdMask<Vec<u32>>, Error> {
        let IdMask { words, rows, length } =
            self.allocate_id_mask(caller_mask.is_some(), dimensions, |count| try_filled_vec(0u32, count));
        let mut words = words?;
        for (row, words) in words.chunks_mut(length.div_ceil(32)).enumerate() {
            let allowed = caller_mask.and_then(|mask| mask.words_for_segment(row));
            for (i, (word, ids)) in words.iter_mut().zip(self.row(row, length).chunks(32)).enumerate() {
                // Bit `j` is set if the chunk's column `j` has an id.
                let id_bits = ids.iter().rev().fold(0, |bits, &id| bits << 1 | u32::from(id != NO_ID));
                *word = id_bits & allowed.map_or(u32::MAX, |allowed| allowed[i]);
            }
        }
        Ok(IdMask { words, rows, length })
    }
}
