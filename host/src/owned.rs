//! Convenience types that allocate their own buffers.

mod mask_bits;
mod top;

pub use mask_bits::MaskBits;
pub use top::Top;

use crate::key::Key;
use crate::memory::HostMemory;
use crate::segments::{Segments, WholeBuffer};

/// An owned buffer of ragged segments, with their CSR offsets.
///
/// Collect it from an iterator of rows. The rows are copied into one contiguous buffer.
///
/// ```
/// use cluster_topk::{Ragged, prelude::*};
/// let rows = vec![vec![3, 1, 4], vec![], vec![1, 5]];
/// let ragged: Ragged<i32> = rows.iter().collect();
/// let mut best = [0; 3];
/// max_keys(ragged.segments(), 1, &mut best).run(&Env::cpu())?;
/// assert_eq!(best, [4, i32::MIN, 5]); // an empty segment is padded
/// # Ok::<(), cluster_topk::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq)]
pub struct Ragged<K> {
    keys: Vec<K>,
    offsets: Vec<usize>,
}

impl<K: Key> Ragged<K> {
    /// Returns a view of the segments to pass to a request.
    #[must_use]
    pub fn segments(&self) -> Segments<'_, K, HostMemory, WholeBuffer> {
        Segments::ragged(&self.keys, &self.offsets)
    }

    /// Returns the keys of all segments, concatenated.
    #[must_use]
    pub fn keys(&self) -> &[K] {
        &self.keys
    }

    /// Returns the CSR offsets: segment `i` is `keys[offsets[i]..offsets[i + 1]]`.
    #[must_use]
    pub fn offsets(&self) -> &[usize] {
        &self.offsets
    }
}

impl<K: Key, R: AsRef<[K]>> FromIterator<R> for Ragged<K> {
    fn from_iter<I: IntoIterator<Item = R>>(segments: I) -> Self {
        let (mut keys, mut offsets) = (Vec::new(), vec![0]);
        for segment in segments {
            keys.extend_from_slice(segment.as_ref());
            offsets.push(keys.len());
        }
        Self { keys, offsets }
    }
}
