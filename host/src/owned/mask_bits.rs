//! The words of a mask, made from booleans or from indices.

use crate::args::{Integer, LIMIT};
use crate::error::{ArgumentName, Error};
use crate::memory::{HostMemory, Input, Memory};
use crate::table::Mask;
use crate::validate::known_size;

/// The words of a [`Mask`], made from booleans or from indices such as token ids.
///
/// Each constructor makes one row, which all segments share. Collect several for a row per segment; short
/// rows exclude the keys behind their end.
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
    /// The number of rows, unless all segments share one.
    rows: Option<usize>,
}

impl MaskBits {
    /// Allows key `i` if boolean `i` is true.
    #[must_use]
    pub fn from_bools(allowed: impl IntoIterator<Item: core::borrow::Borrow<bool>>) -> Self {
        use core::borrow::Borrow;
        let mut words = Vec::new();
        for (key, is_allowed) in allowed.into_iter().enumerate() {
            words.resize(key / 32 + 1, 0);
            words[key / 32] |= u32::from(*is_allowed.borrow()) << (key % 32);
        }
        Self { words, rows: None }
    }

    /// Of `length` keys, allows those with these indices.
    ///
    /// # Errors
    ///
    /// [`Error::OutOfBounds`] for an index outside the keys, or a length above 2^31 − 1.
    pub fn only(length: usize, indices: impl IntoIterator<Item: Integer>) -> Result<Self, Error> {
        let mut words = vec![0; known_size(None, length as i128, 0, LIMIT.into())?.div_ceil(32)];
        for index in indices {
            let (argument, value, hi) = (ArgumentName::MaskedIndex, index.widen(), length as i128 - 1);
            if !(0..=hi).contains(&value) {
                return Err(Error::OutOfBounds { argument, segment: None, lo: 0, hi, value });
            }
            words[value as usize / 32] |= 1 << (value % 32);
        }
        Ok(Self { words, rows: None })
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
    pub fn mask_in<'a, M: Memory>(&self, copy: impl Input<'a, Elem = u32, Memory = M>) -> Mask<'a, M> {
        if self.rows.is_some() { Mask::rows(copy, self.pitch()) } else { Mask::shared(copy) }
    }

    fn pitch(&self) -> usize {
        self.words.len() / self.rows.unwrap_or(1).max(1)
    }
}

impl FromIterator<Self> for MaskBits {
    /// The rows of all masks, one for each segment.
    fn from_iter<I: IntoIterator<Item = Self>>(masks: I) -> Self {
        let masks = Vec::from_iter(masks);
        let pitch = masks.iter().map(Self::pitch).max().unwrap_or(0);
        let (mut words, mut rows) = (Vec::new(), 0);
        for mask in &masks {
            for row in 0..mask.rows.unwrap_or(1) {
                rows += 1;
                words.extend(&mask.words[row * mask.pitch()..][..mask.pitch()]);
                words.resize(rows * pitch, 0);
            }
        }
        Self { words, rows: Some(rows) }
    }
}
