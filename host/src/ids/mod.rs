//! Ids that a caller gives to the columns of rows. The id −1 marks an empty place, so a selection from such
//! rows gets a mask of the places that hold items: their *marks*.

#[cfg(feature = "gpu")]
mod device;

#[cfg(feature = "gpu")]
pub(crate) use device::{IdTable, mark_kernel};

use crate::cpu::filled;
use crate::error::{BufferName, Error};
use crate::memory::{HostMemory, Input, Memory};
use crate::table::Mask;
use crate::validate::{long_enough, row_elements};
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
pub(crate) struct Marks<W> {
    pub(crate) words: W,
    /// It is 1 if all rows share their marks.
    rows: usize,
    length: usize,
}

impl<M: Memory> IdRows<'_, M> {
    fn reached(&self, [rows, length]: [usize; 2]) -> u128 {
        row_elements(rows as u64, self.pitch as u64, length as u64, 1)
    }

    /// Checks that there are ids for so many rows of such a length.
    pub(crate) fn covers(&self, dimensions: [usize; 2]) -> Result<(), Error> {
        long_enough(BufferName::Ids, self.reached(dimensions), M::view_len::<i64>(&self.ids))
    }

    /// Unwritten marks, for which `words` gives so many words.
    pub(crate) fn room_for_marks<W>(
        &self,
        has_mask: bool,
        [rows, length]: [usize; 2],
        words: impl FnOnce(usize) -> W,
    ) -> Marks<W> {
        let rows = if self.pitch == 0 && !has_mask { 1 } else { rows };
        Marks { words: words(rows * length.div_ceil(32)), rows, length }
    }
}

impl<W> Marks<W> {
    /// The mask, given a view of its `words`.
    fn mask_of<'m, M: Memory>(&self, words: impl Input<'m, Elem = u32, Memory = M>) -> Mask<'m, M> {
        if self.rows == 1 { Mask::shared(words) } else { Mask::rows(words, self.length.div_ceil(32)) }
    }
}

impl Marks<Vec<u32>> {
    pub(crate) fn mask(&self) -> Mask<'_, HostMemory> {
        self.mask_of(&self.words[..])
    }
}

impl<'i> IdRows<'i, HostMemory> {
    /// The same for a shorter lifetime.
    pub(crate) const fn shortened<'s>(self) -> IdRows<'s, HostMemory>
    where
        'i: 's,
    {
        IdRows { ids: self.ids, pitch: self.pitch }
    }
}

/// All of these need ids that [cover](Self::covers) the rows.
impl<'i> IdRows<'i, HostMemory> {
    pub(crate) fn of(self, row: usize, length: usize) -> &'i [i64] {
        if length == 0 { &[] } else { &self.ids[row * self.pitch..][..length] }
    }

    /// The rows of ids, and only one if all share it.
    pub(crate) fn distinct(self, [rows, length]: [usize; 2]) -> impl Iterator<Item = &'i [i64]> {
        (0..if self.pitch == 0 { rows.min(1) } else { rows }).map(move |row| self.of(row, length))
    }

    pub(crate) fn have_empty_places(self, dimensions: [usize; 2]) -> bool {
        self.distinct(dimensions).any(|ids| ids.contains(&NO_ID))
    }

    /// The marks of rows that are not empty. The rows of the `given` mask have been checked.
    pub(crate) fn marks(
        self,
        given: Option<Mask<'_, HostMemory>>,
        dimensions: [usize; 2],
    ) -> Result<Marks<Vec<u32>>, Error> {
        let Marks { words, rows, length } =
            self.room_for_marks(given.is_some(), dimensions, |count| filled(0u32, count));
        let mut words = words?;
        for (row, words) in words.chunks_mut(length.div_ceil(32)).enumerate() {
            let given = given.and_then(|mask| mask.row(row));
            for (nth, (word, ids)) in words.iter_mut().zip(self.of(row, length).chunks(32)).enumerate() {
                let with_ids = ids.iter().rev().fold(0, |bits, &id| bits << 1 | u32::from(id != NO_ID));
                *word = with_ids & given.map_or(u32::MAX, |given| given[nth]);
            }
        }
        Ok(Marks { words, rows, length })
    }
}
