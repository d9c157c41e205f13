//! The shared memory that receives the keys of a thread block's next segment.

/// Shared memory that a bulk copy fills with the keys of a thread block's next segment, while the block
/// selects from the one before. It starts with the transaction barrier (`mbarrier`) of the copy, at a
/// multiple of 16.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct StageMemory {
    /// Where the keys start, in bytes from its start: a multiple of 16.
    pub keys: u32,
    /// How many keys have room. The first is not always at the front, since a bulk copy needs addresses that
    /// are multiples of 16.
    pub len: u32,
    /// All of it, in bytes.
    pub bytes: u32,
}

impl StageMemory {
    /// The memory for segments of up to `capacity` keys of `key_bytes` bytes each.
    #[must_use]
    pub const fn of(key_bytes: u32, capacity: u32) -> Self {
        let (keys, len) = (16, capacity + 16 / key_bytes);
        Self { keys, len, bytes: keys + len * key_bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_segment_fits_behind_any_alignment() {
        for key_bytes in [1, 2, 4, 8] {
            for capacity in [1, 33, 4096] {
                let StageMemory { keys, len, bytes } = StageMemory::of(key_bytes, capacity);
                assert!(keys >= 8 && keys.is_multiple_of(16));
                assert!((len - capacity) * key_bytes >= 16 - key_bytes);
                assert_eq!(bytes, keys + len * key_bytes);
            }
        }
    }
}
