//! The step of gather in which each block finds its candidates, which are its keys that pass the sampled
//! bound. The bound is the same in all blocks of the group. It is stored as a [`Cutoff`], a threshold on both
//! key and index.
//!
//! For keys in random order, the bound fails in about one segment in a million: either fewer than k keys pass
//! it, or more keys pass than the blocks' candidate lists can hold.

use crate::group::BlockGroup;
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::Key;
use crate::primitives::ties::TiePreference;
use crate::source::GlobalKeys;
use crate::stages::cutoff::Cutoff;
use crate::stages::filter::filter;

/// The word of [`BlockGroup::broadcast_words`], a small array in shared memory, that counts the block's
/// candidates.
const CANDIDATE_COUNT_WORD: u32 = 2;

/// Describes one block's list of candidates.
#[derive(Clone, Copy)]
pub(super) struct GatherListHeader<W> {
    /// The bound that the block has filtered its keys with. Every key of the block that passes it is a
    /// candidate.
    #[cfg_attr(not(feature = "cluster"), allow(dead_code, reason = "only the cluster kernel reads it"))]
    pub(super) cutoff: Cutoff<W>,
    /// The number of candidates that the block has found, which may exceed the capacity of its list.
    pub(super) count: u32,
}

/// Reads the block's keys, and stores up to `capacity` of those that pass `cutoff` in `list`, which is in the
/// block's own shared memory. Returns the header that describes the list. The candidates may also include a
/// few keys that equal the cutoff's key but have a less preferred index; see [`filter`].
///
/// # Safety
///
/// All threads of the block must call this function together. `list` must have space for `capacity` items.
/// Nothing else may use `list`, or the block's broadcast word [`CANDIDATE_COUNT_WORD`], during the call.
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
