//! Builds a packed bitmask from booleans or from indices.

use crate::args::{Integer, LIMIT};
use crate::cpu::try_filled_vec;
use crate::error::{ArgumentName, Error};
use crate::memory::{HostMemory, Input, Memory};
use crate::table::{Mask, MaskLengthRange};
use crate::validate::checked_segment_size;

/// An owned bitmask, built from booleans or from indices such as token ids. Use it to create a [`Mask`].
///
/// Each constructor creates a single row that applies to all segments. To give each segment its own row,
/// collect several `MaskBits` into one.
///
/// ```
/// use cluster_topk::{MaskBits, prelude::*};
/// let scores = [0.9, 0.8, 0.7, /**/ 0.9, 0.8, 0.7];
/// let mut best = [0usize; 2];
/// let shared = MaskBits::except(3, [0])?;
/// max_indices(Segments::rows(&scores, 2, 3), 1, &mut best).mask(shared.mask()).run(&Env::cpu())?;
/// assert_eq!(best, [1, 1]);
/// let per_row = MaskBits::from_iter([MaskBits::only(3, [2])?, MaskBits::from_bools([true, false, true])]);
/// max_indices(Segments::rows(&scores, 2, 3), 1, &mut best).mask(per_row.mask()).run(&Env::cpu())?;
/// assert_eq!(best, [2, 0]);
/// # Ok::<(), cluster_topk::Error>(())
/// ```
///
/// Each row remembers the number of keys that it was built for. If that number does not match the segments,
/// the call returns [`Error::MaskLength`]:
///
/// | if the segments have | a shared row must have | collected rows must have |
/// | --- | --- | --- |
/// | a fixed length | that length | that length |
/// | `bounds` or a `max_length` | that maximum length | at most that maximum length |
///
/// Each row must also be at least as long as its segment. If the segment's length is in device memory this
/// cannot be checked, and keys beyond the end of the row are treated as masked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MaskBits {
    /// The rows, one after the other. Shorter rows are padded with zeros to the length of the longest.
    words: Vec<u32>,
    /// For each row, the number of keys that it was built for.
    lengths: Vec<usize>,
    /// Whether all segments share one row.
    is_shared: bool,
}

impl MaskBits {
    /// Creates a mask that allows key `i` if the `i`-th boolean is true.
    #[must_use]
    pub fn from_bools(allowed: impl IntoIterator<Item: core::borrow::Borrow<bool>>) -> Self {
        use core::borrow::Borrow;
        let (mut words, mut length) = (Vec::new(), 0);
        for (index, is_allowed) in allowed.into_iter().enumerate() {
            length = index + 1;
            words.resize(index / 32 + 1, 0);
            words[index / 32] |= u32::from(*is_allowed.borrow()) << (index % 32);
        }
        Self { words, lengths: vec![length], is_shared: true }
    }

    /// Creates a mask for `length` keys that allows only the given indices.
    ///
    /// # Errors
    ///
    /// Returns [`Error::OutOfBounds`] if an index is outside `0..length` or `length` exceeds 2^31 − 1, and
    /// [`Error::OutOfMemory`] if the mask cannot be allocated.
    pub fn only(length: usize, indices: impl IntoIterator<Item: Integer>) -> Result<Self, Error> {
        checked_segment_size(None, length as i128, 0, LIMIT.into())?;
        let mut words = try_filled_vec(0, length.div_ceil(32))?;
        for index in indices {
            let value = index.widen();
            let hi = length as i128 - 1;
            if !(0..=hi).contains(&value) {
                let argument = ArgumentName::MaskedIndex;
                return Err(Error::OutOfBounds { argument, segment: None, lo: 0, hi, value });
            }
            words[value as usize / 32] |= 1 << (value % 32);
        }
        Ok(Self { words, lengths: vec![length], is_shared: true })
    }

    /// Creates a mask for `length` keys that allows everything except the given indices.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`only`](Self::only).
    pub fn except(length: usize, indices: impl IntoIterator<Item: Integer>) -> Result<Self, Error> {
        let mut bits = Self::only(length, indices)?;
        // Invert the first `length` bits. The unused bits of the last word stay clear.
        for (word, first_key) in bits.words.iter_mut().zip((0..length).step_by(32)) {
            let keys_in_word = (length - first_key).min(32);
            *word ^= u32::MAX >> (32 - keys_in_word);
        }
        Ok(bits)
    }

    /// Returns the mask to use with keys in host memory.
    #[must_use]
    pub fn mask(&self) -> Mask<'_, HostMemory> {
        self.mask_in(&self.words)
    }

    /// Returns the packed 32-bit words, for example to copy them to a GPU.
    #[must_use]
    pub fn words(&self) -> &[u32] {
        &self.words
    }

    /// Returns a mask that reads its bits from `copy`, which must be a copy of [`words`](Self::words).
    ///
    /// Use this after you have copied the words to a GPU.
    #[must_use]
    pub fn mask_in<'a, M: Memory>(&'a self, copy: impl Input<'a, Elem = u32, Memory = M>) -> Mask<'a, M> {
        let mask = if self.is_shared { Mask::shared(copy) } else { Mask::rows(copy, self.pitch()) };
        let min_and_max = self.lengths.iter().min().zip(self.lengths.iter().max());
        let length_range = min_and_max.map(|(&min_len, &max_len)| MaskLengthRange { min_len, max_len });
        Mask { length_range, row_lengths: if self.is_shared { &[] } else { &self.lengths }, ..mask }
    }

    /// Returns the number of words per row.
    fn pitch(&self) -> usize {
        self.words.len() / self.lengths.len().max(1)
    }
}

impl FromIterator<Self> for MaskBits {
    /// Stacks the rows of several masks, so that each segment has its own row.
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
