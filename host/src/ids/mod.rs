//! Ids that a caller gives to the columns of rows. The id −1 marks an empty place, so a selection from such
//! rows gets a mask of the places that hold items: their *marks*.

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

/// It has all bits set, as the index with which a selection fills a short row.
pub(crate) const NO_ID: i64 = JoinParams::NO_ID;

#[derive(Clone, Copy)]
pub(crate) struct IdRows<'i, M: Memory> {
    pub(crate) ids: M::View<'i, i64>,
    /// Elements from those of a row to the next one's.
    pub(crate) pitch: usize,
}

/// The places with an id that the caller's mask allows, too.
#[derive(Clone, Copy)]
pub(crate) struct IdMask<W> {
    pub(crate) words: W,
    /// It is 1 if all rows share their marks.
    rows: usize,
    length: usize,
}

impl<M: Memory> IdRows<'_, M> {
    fn required_elements(&self, [rows, length]: [usize; 2]) -> u128 {
        elements_spanned_by_rows(rows as u64, self.pitch as u64, length as u64, 1)
    }

    /// Checks that there are ids for so many rows of such a length.
    pub(crate) fn check_buffer_len(&self, dimensions: [usize; 2]) -> Result<(), Error> {
        check_buffer_len(BufferName::Ids, self.required_elements(dimensions), M::view_len::<i64>(&self.ids))
    }

    /// Unwritten marks, for which `words` gives so many words.
    pub(crate) fn allocate_id_mask<W>(
        &self,
        has_mask: bool,
        [rows, length]: [usize; 2],
        words: impl FnOnce(usize) -> W,
    ) -> IdMask<W> {
        let rows = if self.pitch == 0 && !has_mask { 1 } else { rows };
        IdMask { words: words(rows * length.div_ceil(32)), rows, length }
    }
}

impl<W> IdMask<W> {
    /// The mask, given a view of its `words`.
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
    /// The same for a shorter lifetime.
    pub(crate) const fn shorten_lifetime<'s>(self) -> IdRows<'s, HostMemory>
    where
        'i: 's,
    {
        IdRows { ids: self.ids, pitch: self.pitch }
    }
}

/// All of these need ids that [cover](Self::check_buffer_len) the rows.
impl<'i> IdRows<'i, HostMemory> {
    pub(crate) fn row(self, row: usize, length: usize) -> &'i [i64] {
        if length == 0 { &[] } else { &self.ids[row * self.pitch..][..length] }
    }

    /// The rows of ids, and only one if all share it.
    pub(crate) fn distinct_rows(self, [rows, length]: [usize; 2]) -> impl Iterator<Item = &'i [i64]> {
        (0..if self.pitch == 0 { rows.min(1) } else { rows }).map(move |row| self.row(row, length))
    }

    pub(crate) fn has_empty_slots(self, dimensions: [usize; 2]) -> bool {
        self.distinct_rows(dimensions).any(|ids| ids.contains(&NO_ID))
    }

    /// The marks of rows that are not empty. The rows of the `given` mask have been checked.
    pub(crate) fn build_id_mask(
        self,
        given: Option<Mask<'_, HostMemory>>,
        dimensions: [usize; 2],
    ) -> Result<IdMask<Vec<u32>>, Error> {
        let IdMask { words, rows, length } =
            self.allocate_id_mask(given.is_some(), dimensions, |count| try_filled_vec(0u32, count));
        let mut words = words?;
        for (row, words) in words.chunks_mut(length.div_ceil(32)).enumerate() {
            let given = given.and_then(|mask| mask.words_for_segment(row));
            for (nth, (word, ids)) in words.iter_mut().zip(self.row(row, length).chunks(32)).enumerate() {
                let with_ids = ids.iter().rev().fold(0, |bits, &id| bits << 1 | u32::from(id != NO_ID));
                *word = with_ids & given.map_or(u32::MAX, |given| given[nth]);
            }
        }
        Ok(IdMask { words, rows, length })
    }
}
