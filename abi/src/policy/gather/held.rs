//! The tile of `held_cluster` and `held_workspace`, in which several blocks hold all keys of a segment in
//! registers.

use crate::key_order::KeyWidth;
use crate::policy::{BlockMemory, GridMemory, GridPolicy, word_bytes};

/// What `held_cluster` or `held_workspace` is compiled with for a key width.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct HeldTile {
    /// Threads of a block: a power of two, 32 to 1,024.
    pub threads: u32,
    /// Keys that a thread holds.
    pub keys_per_thread: u32,
    /// Bytes of an ordered key: 4 or 8.
    pub word_bytes: u32,
}

impl HeldTile {
    /// Buckets of the histograms with which a block selects from the candidates of all.
    pub const BUCKETS: u32 = 2048;

    /// Threads of a block, which has the registers of a multiprocessor to itself.
    pub const THREADS: u32 = 512;

    /// The tile of the kernels for keys of this width.
    #[must_use]
    pub const fn of(width: KeyWidth) -> Self {
        let word_bytes = word_bytes(width);
        // 128 bytes of registers hold keys.
        Self { threads: Self::THREADS, keys_per_thread: 128 / word_bytes, word_bytes }
    }

    /// The most keys that a block holds.
    #[must_use]
    pub const fn capacity(self) -> u32 {
        self.threads * self.keys_per_thread
    }

    /// The most candidates for which the delegates give a good bound: there are eight for each thread.
    #[must_use]
    pub const fn max_bounded(self) -> u32 {
        5 * self.threads / 2
    }

    /// How a block selects from the candidates of all.
    #[must_use]
    pub const fn selection(self) -> GridPolicy {
        GridPolicy { threads: self.threads, buckets: Self::BUCKETS }
    }

    /// The shared memory with which a block of `threads` threads selects up to `selected` items from the
    /// candidates of all, at its front.
    #[must_use]
    #[inline(always)]
    pub const fn selection_memory(threads: u32, word_bytes: u32, selected: u32) -> GridMemory {
        GridMemory::of(GridPolicy { threads, buckets: Self::BUCKETS }, word_bytes, 0, selected)
    }

    /// Bytes of shared memory with which a block finds its best keys, up to `candidates` of them, and then
    /// selects up to `selected` items from the candidates of all.
    #[must_use]
    #[inline(always)]
    pub const fn shared_bytes(self, candidates: u32, selected: u32) -> u32 {
        let search =
            BlockMemory::alone(self.word_bytes, self.threads, self.keys_per_thread).bytes(candidates);
        let selection = Self::selection_memory(self.threads, self.word_bytes, selected).bytes;
        if search > selection { search } else { selection }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registers_of_a_thread_hold_128_bytes() {
        for width in KeyWidth::ALL {
            let tile = HeldTile::of(width);
            let capacity = if width == KeyWidth::W64 { 8192 } else { 16_384 };
            assert_eq!(tile.capacity(), capacity);
        }
    }
}
