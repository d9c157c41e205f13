//! Candidates within a bound from a sample, which every block of the group takes alike. For keys in random
//! order the bound fails in about one of a million segments: it then keeps fewer than k keys, or more than
//! the lists hold.

use crate::group::BlockGroup;
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::Key;
use crate::primitives::ties::TiePreference;
use crate::source::GlobalKeys;
use crate::stages::cutoff::Cutoff;
use crate::stages::filter::filter;

/// Where the number of the block's candidates lies among its words.
const CANDIDATE_COUNT_WORD: u32 = 2;

/// What a block says of its candidates.
#[derive(Clone, Copy)]
pub(super) struct GatherListHeader<W> {
    /// All items of the block within this are candidates.
    #[cfg_attr(not(feature = "cluster"), allow(dead_code, reason = "only the lists of a cluster hold it"))]
    pub(super) cutoff: Cutoff<W>,
    /// How many it has found, which may be more than its list holds.
    pub(super) count: u32,
}

/// Reads the block's keys, and keeps those within `last` in `list`, a buffer in its own shared memory with
/// its length. Returns the header.
///
/// # Safety
///
/// As for [`filter`].
#[inline(always)]
pub(super) unsafe fn find_candidates<K: Key, const THREADS: u32, const BUCKETS: u32>(
    block: &BlockGroup<THREADS, BUCKETS>,
    keys: &GlobalKeys<'_, K, THREADS>,
    cutoff: Cutoff<K::Ordered>,
    preference: TiePreference,
    list: SharedItems<K::Ordered, u32>,
    capacity: u32,
) -> GatherListHeader<K::Ordered> {
    GatherListHeader {
        cutoff,
        count: filter(
            keys,
            cutoff,
            preference,
            list,
            capacity,
            block.broadcast_words.slice(CANDIDATE_COUNT_WORD, 1),
        ),
    }
}
