//! The constants and the shared memory layout of the sorting network kernel.

/// The constants of the kernel that fully sorts short rows with a sorting network.
///
/// Each warp holds a *tile* of [`SLOTS_PER_WARP`](Self::SLOTS_PER_WARP) slots, with one key per slot. A row
/// takes a power-of-two number of slots, so a tile holds between 2 and 512 rows.
#[derive(Clone, Copy, Debug)]
pub struct NetworkPolicy;

impl NetworkPolicy {
    /// Maximum number of keys in a row.
    pub const MAX_LEN: u32 = 256;
    /// Number of keys that each lane holds in registers.
    pub const SLOTS_PER_LANE: u32 = 16;
    /// Number of slots in a warp's tile.
    pub const SLOTS_PER_WARP: u32 = 32 * Self::SLOTS_PER_LANE;
    /// Number of warps per block. Each warp sorts a tile of its own.
    pub const WARPS_PER_BLOCK: u32 = 4;

    /// Number of 32-bit words that a tile takes in shared memory, including [padding](Self::word_of_slot).
    pub const TILE_WORDS: u32 = Self::word_of_slot(Self::SLOTS_PER_WARP);

    /// Returns the index of the shared memory word that holds `slot`.
    ///
    /// Four words of padding follow every 32 slots. The padding avoids bank conflicts, both when consecutive
    /// lanes access consecutive slots and when each lane accesses 16 consecutive slots.
    #[must_use]
    #[inline(always)]
    pub const fn word_of_slot(slot: u32) -> u32 {
        slot + slot / 32 * 4
    }

    /// Returns the bytes of shared memory that a warp needs: the 32-bit words that it sorts, followed by the
    /// original keys of `key_bytes` bytes each. A word packs an ordered key, or its high bits, with the
    /// key's position in its row.
    #[must_use]
    #[inline(always)]
    pub const fn warp_bytes(key_bytes: u32) -> u32 {
        4 * Self::TILE_WORDS + key_bytes * Self::SLOTS_PER_WARP
    }

    /// Returns log2 of the number of slots that a row of `len` keys takes.
    #[must_use]
    #[inline(always)]
    pub const fn row_slots_log2(len: u32) -> u32 {
        u32::BITS - len.saturating_sub(1).leading_zeros()
    }
}
