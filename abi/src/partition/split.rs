//! Splits a segment into a head, aligned chunks and a tail.

use crate::arith;
use crate::layout::TileGeometry;

/// A range of consecutive keys in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct KeyRange {
    /// Index of the first key in the segment.
    pub first: u32,
    /// Number of keys.
    pub len: u32,
}

impl KeyRange {
    /// The range without keys.
    pub const EMPTY: Self = Self { first: 0, len: 0 };

    /// Returns the index just past the last key.
    #[must_use]
    pub const fn end(self) -> u32 {
        self.first.wrapping_add(self.len)
    }
}

/// The division of a segment into an unaligned head, aligned chunks and an unaligned tail. The three key
/// counts add up to the length of the segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SegmentSplit {
    /// Number of keys before the first chunk. If the segment contains no aligned address, all keys are in the
    /// head.
    pub head_keys: u32,
    /// Total number of keys in the chunks. If the keys are contiguous, bulk copies can load this part.
    pub bulk_keys: u32,
    /// Number of keys after the last chunk.
    pub tail_keys: u32,
    /// Number of chunks; 0 if `bulk_keys` is 0.
    pub chunks: u32,
    /// Number of keys per chunk. The last chunk may be shorter.
    pub chunk_keys: u32,
}

impl SegmentSplit {
    /// Splits a segment of `len` keys so that its chunks are aligned for bulk copies.
    ///
    /// `start` is the address of the first key, or any number that is congruent to it modulo the load
    /// alignment. It must be a multiple of the key size, and `len` must be at most 2^31 − 1.
    #[must_use]
    pub const fn aligned(geometry: &TileGeometry, start: u64, len: u32) -> Self {
        let align = geometry.load_align_bytes;
        // The divisions are cheap in a kernel, because all divisors are compile-time powers of two.
        let misalignment = start.wrapping_sub(arith::round_down(start, align));
        let head_bytes = if misalignment == 0 { 0 } else { align.saturating_sub(misalignment) };
        let head_keys = arith::min(arith::div_ceil(head_bytes, geometry.key_bytes), len as u64) as u32;
        let keys_after_head = len.saturating_sub(head_keys) as u64;
        let bulk_bytes = arith::round_down(keys_after_head.saturating_mul(geometry.key_bytes), align);
        let bulk_keys = arith::div_floor(bulk_bytes, geometry.key_bytes) as u32;
        Self {
            head_keys,
            bulk_keys,
            tail_keys: (keys_after_head as u32).saturating_sub(bulk_keys),
            chunks: arith::div_ceil(bulk_bytes, geometry.chunk_bytes) as u32,
            chunk_keys: geometry.chunk_keys() as u32,
        }
    }

    /// Splits a segment of `len` keys into chunks without a head or a tail. This is for keys that are not
    /// contiguous, which are loaded one by one and so need no alignment.
    #[must_use]
    pub const fn without_edges(geometry: &TileGeometry, len: u32) -> Self {
        let chunk_keys = geometry.chunk_keys();
        Self {
            head_keys: 0,
            bulk_keys: len,
            tail_keys: 0,
            chunks: arith::div_ceil(len as u64, chunk_keys) as u32,
            chunk_keys: chunk_keys as u32,
        }
    }

    /// Returns the keys before the first chunk.
    #[must_use]
    pub const fn head(&self) -> KeyRange {
        KeyRange { first: 0, len: self.head_keys }
    }

    /// Returns the keys of chunk number `chunk`. The range is empty if there is no such chunk.
    #[must_use]
    pub const fn chunk(&self, chunk: u32) -> KeyRange {
        let keys_before = chunk as u64 * self.chunk_keys as u64;
        let remaining = (self.bulk_keys as u64).saturating_sub(keys_before);
        if remaining == 0 {
            return KeyRange::EMPTY;
        }
        // Here `keys_before` is less than `bulk_keys`, so the range is within the segment and nothing
        // overflows.
        KeyRange {
            first: self.head_keys.wrapping_add(keys_before as u32),
            len: arith::min(remaining, self.chunk_keys as u64) as u32,
        }
    }

    /// Returns the keys after the last chunk.
    #[must_use]
    pub const fn tail(&self) -> KeyRange {
        KeyRange { first: self.head_keys.wrapping_add(self.bulk_keys), len: self.tail_keys }
    }
}
