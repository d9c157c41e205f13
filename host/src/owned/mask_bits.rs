//! The words of a mask, made from booleans or from indices.

use crate::args::{Integer, LIMIT};
use crate::cpu::filled;
use crate::error::{ArgumentName, Error};
use crate::memory::{HostMemory, Input, Memory};
use crate::table::{Mask, MaskLengths};
use crate::validate::known_size;

/// The words of a [`Mask`], made from booleans or from indices such as token ids.
///
/// Each constructor makes one row, which all segments share. Collect several for a row per segment.
///
/// A row knows its length, and a call that states another is [`Error::MaskLength`]:
///
/// | the segments have | a shared row has | collected rows have |
/// | --- | --- | --- |
/// | one length | that length | that length |
/// | `bounds` or a `max_length` | that maximum | at most that maximum |
///
/// A row must also reach the end of its segment. Where only a GPU knows that end, the keys behind the row's
/// are excluded.
///
/// ```
/// use cluster_topk::{MaskBits, prelude::*};
/// let scores = [0.9, 0.8, 0.7, /**/ 0.9, 0.8, 0.7];
/// let mut best = [0usize; 2];
/// let shared = MaskBits::except(3, [0])?;
/// max_indices(Segments::rows(&scores, 2, 3), 1, &mut best).mask(shared.mask()).run(&Env::cpu())?;
/// assert_eq!(best, [1, 1]);
/// let each = MaskBits::from_iter([MaskBits::only(3, [2])?, MaskBits::from_bools([true, false, true])]);
/// max_indices(Segments::rows(&scores, 2, 3), 1, &mut best).mask(each.mask()).run(&Env::cpu())?;
/// assert_eq!(best, [2, 0]);
/// # Ok::<(), cluster_topk::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MaskBits {
    words: Vec<u32>,
    /// The keys of each row.
    lengths: Vec<usize>,
    /// Whether all segments share one row.
    is_shared: bool,
}

impl MaskBits {
    /// Allows key `i` if boolean `i` is true.
    #[must_use]
    pub fn from_bools(allowed: impl IntoIterator<Item: core::borrow::Borrow<bool>>) -> Self {
        use core::borrow::Borrow;
        let (mut words, mut length) = (Vec::new(), 0);
        for (key, is_allowed) in allowed.into_iter().enumerate() {
            length = key + 1;
            words.resize(key / 32 + 1, 0);
            words[key / 32] |= u32::from(*is_allowed.borrow()) << (key % 32);
        }
        Self { words, lengths: vec![length], is_shared: true }
    }

    /// Of `length` keys, allows those with these indices.
    ///
    /// # Errors
    ///
    /// [`Error::OutOfBounds`] for an index outside the keys, or a length above 2^31 − 1, and
    /// [`Error::OutOfMemory`].
    pub fn only(length: usize, indices: impl IntoIterator<Item: Integer>) -> Result<Self, Error> {
        let mut words = filled(0, known_size(None, length as i128, 0, LIMIT.into())?.div_ceil(32))?;
        for index in indices {
            let (argument, value, hi) = (ArgumentName::MaskedIndex, index.widen(), length as i128 - 1);
            if !(0..=hi).contains(&value) {
                return Err(Error::OutOfBounds { argument, segment: None, lo: 0, hi, value });
            }
            words[value as usize / 32] |= 1 << (value % 32);
        }
        Ok(Self { words, lengths: vec![length], is_shared: true })
    }

    /// Of `length` keys, allows all but those with these indices.
    ///
    /// # Errors
    ///
    /// Those of [`only`](Self::only).
    pub fn except(length: usize, indices: impl IntoIterator<Item: Integer>) -> Result<Self, Error> {
        let mut bits = Self::only(length, indices)?;
        for (word, first) in bits.words.iter_mut().zip((0..length).step_by(32)) {
            *word ^= u32::MAX >> (32 - (length - first).min(32));
        }
        Ok(bits)
    }

    /// The mask, for keys in host memory.
    #[must_use]
    pub fn mask(&self) -> Mask<'_, HostMemory> {
        self.mask_in(&self.words)
    }

    /// The words, to be copied to a GPU.
    #[must_use]
    pub fn words(&self) -> &[u32] {
        &self.words
    }

    /// The mask whose [`words`](Self::words) have been copied to `copy`.
    #[must_use]
    pub fn mask_in<'a, M: Memory>(&'a self, copy: impl Input<'a, Elem = u32, Memory = M>) -> Mask<'a, M> {
        let mask = if self.is_shared { Mask::shared(copy) } else { Mask::rows(copy, self.pitch()) };
        let ends = self.lengths.iter().min().zip(self.lengths.iter().max());
        let lengths = ends.map(|(&shortest, &longest)| MaskLengths { shortest, longest });
        Mask { lengths, row_lengths: if self.is_shared { &[] } else { &self.lengths }, ..mask }
    }

    fn pitch(&self) -> usize {
        self.words.len() / self.lengths.len().max(1)
    }
}

impl FromIterator<Self> for MaskBits {
    /// The rows of all masks, one for each segment.
    fn from_iter<I: IntoIterator<Item = Self>>(masks: I) -> Self {
        let masks = Vec::from_iter(masks);
        let pitch = masks.iter().map(Self::pitch).max().unwrap_or(0);
        let (mut words, mut lengths) = (Vec::new(), Vec::new());
        for mask in &masks {
            for (row, &length) in mask.lengths.iter().enumerate() {
                lengths.push(length);
                words.extend(&mask.words[row * mask.pitch()..][..mask.pitch()]);
                words.resize(lengths.len() * pitch, 0);
            }
        }
        Self { words, lengths, is_shared: false }
    }
}
