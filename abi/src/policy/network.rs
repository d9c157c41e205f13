/// The numbers of the kernel that sorts short rows whole, by a network.
///
/// A warp holds a *tile* of [`SLOTS_PER_WARP`](Self::SLOTS_PER_WARP) keys. Each row takes a power of two of these slots, so a
/// tile has 2 to 512 rows.
#[derive(Clone, Copy, Debug)]
pub struct NetworkPolicy;

impl NetworkPolicy {
    /// The longest row.
    pub const MAX_LEN: u32 = 256;
    /// The slots of a lane.
    pub const SLOTS_PER_LANE: u32 = 16;
    /// The slots of a warp.
    pub const SLOTS_PER_WARP: u32 = 32 * Self::SLOTS_PER_LANE;
    /// The warps of a block.
    pub const WARPS_PER_BLOCK: u32 = 4;

    /// The words of a tile in shared memory, with their [padding](Self::word_of_slot).
    pub const TILE_WORDS: u32 = Self::word_of_slot(Self::SLOTS_PER_WARP);

    /// The word in shared memory that holds a slot. Four words of padding follow every 32 slots, so the lanes
    /// meet in no bank, whether they take turns at the slots or each takes 16 adjacent ones.
    #[must_use]
    #[inline(always)]
    pub const fn word_of_slot(slot: u32) -> u32 {
        slot + slot / 32 * 4
    }

    /// The shared memory of a warp: the words of its tile, and then its keys.
    #[must_use]
    #[inline(always)]
    pub const fn warp_bytes(key_bytes: u32) -> u32 {
        4 * Self::TILE_WORDS + key_bytes * Self::SLOTS_PER_WARP
    }

    /// The logarithm of the slots that a row of `len` keys takes.
    #[must_use]
    #[inline(always)]
    pub const fn row_slots_log2(len: u32) -> u32 {
        u32::BITS - len.saturating_sub(1).leading_zeros()
    }
}
