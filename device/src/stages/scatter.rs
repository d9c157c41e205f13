//! The scatter stage, which gives each selected item an output offset. It uses a prefix sum within the block,
//! and a single [`Group::reserve`] for all items of the block. The caller decides whether the items go to the
//! output row or to a sort buffer.

use super::cutoff::Cutoff;
use crate::arch::begin_stage;
use crate::arch::shared::Shared;
use crate::group::Group;
use crate::primitives::block_exclusive_sum;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::ties::TiePreference;
use crate::source::ItemSource;

/// Calls `store(offset, ordered, index)` for each item that `cutoff` admits. The items of the whole group get
/// consecutive offsets starting at 0, in no particular order. Returns the end of this block's range of
/// offsets.
///
/// # Safety
///
/// All `THREADS` threads of every block of the group must call this function together, and at most once
/// between two barriers of the group. `scratch` must hold
/// [`block_scan_scratch_words`](crate::primitives::block_scan_scratch_words) words, which nothing else may
/// use until the next block barrier.
#[inline(always)]
pub unsafe fn scatter<G, S, W, const THREADS: u32>(
    group: &mut G,
    source: &S,
    scratch: Shared<u32>,
    cutoff: Cutoff<W>,
    preference: TiePreference,
    mut store: impl FnMut(u32, W, u32),
) -> u32
where
    G: Group,
    S: ItemSource<W>,
    W: OrderedKey,
{
    begin_stage!("scatter");
    // The source is read twice: first to count each thread's items, and then to store them.
    let mut thread_total = 0;
    source.for_each(|ordered, index| {
        thread_total += u32::from(cutoff.admits(ordered, preference.for_index(index)))
    });
    let (thread_start, block_total) = block_exclusive_sum::<THREADS>(scratch, thread_total);
    let block_start = group.reserve(block_total);
    let mut offset = block_start.wrapping_add(thread_start);
    source.for_each_matching(
        |ordered, index| cutoff.admits(ordered, preference.for_index(index)),
        |ordered, index| {
            store(offset, ordered, index);
            offset = offset.wrapping_add(1);
        },
    );
    block_start.wrapping_add(block_total)
}
