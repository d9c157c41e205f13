//! Candidates within a bound from a sample, which every block of the group takes alike. With keys in random order, fewer than k or more than the lists
//! hold are within it in about one of a million segments.

use crate::group::Block;
use crate::primitives::items::Items;
use crate::primitives::ordered_key::Key;
use crate::primitives::ties::Preference;
use crate::select::gather::deliver::Header;
use crate::source::Keys;
use crate::stages::cutoff::Cutoff;
use crate::stages::filter::filter;

/// Where the number of the block's candidates lies among its words.
const COUNT: u32 = 2;

/// Reads the block's keys, and keeps those within `last` in `list`, a buffer in its own shared memory with its length. Returns the header.
///
/// # Safety
///
/// As for [`filter`].
#[inline(always)]
pub(in super::super) unsafe fn find<K: Key, const THREADS: u32, const BUCKETS: u32>(
    block: &Block<THREADS, BUCKETS>,
    keys: &Keys<'_, K, THREADS>,
    (last, preference): (Cutoff<K::Ordered>, Preference),
    list: (Items<K::Ordered, u32>, u32),
) -> Header<K::Ordered> {
    Header { last, count: filter(keys, (last, preference), list, block.words.slice(COUNT, 1)) }
}
