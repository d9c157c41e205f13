//! The scatter: gives each selected item an output offset, by a prefix sum over the block and one reservation
//! for all items of the block ([`Group::reserve`]). The caller writes the items: to the output row, or to a
//! sort buffer.

use super::cutoff::Cutoff;
use crate::arch::begin_stage;
use crate::arch::shared::Shared;
use crate::group::Group;
use crate::primitives::block_exclusive_sum;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::ties::TiePreference;
use crate::source::ItemSource;

/// Calls `store` with the offset, the ordered key and the index of each item within the cutoff. The offsets
/// of all items of the group are consecutive from 0 on, and are assigned in no particular order. Returns the
/// offset behind those of this block.
///
/// # Safety
///
/// All `THREADS` threads of the group's blocks call it together, at most once between two barriers of the
/// group. `scratch` holds [`block_scan_scratch_words`](crate::primitives::block_scan_scratch_words) words that nobody
/// else uses until the next barrier of the block.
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
    let mut own = 0;
    source.for_each(|ordered, index| own += u32::from(cutoff.admits(ordered, preference.for_index(index))));
    let (before, total) = block_exclusive_sum::<THREADS>(scratch, own);
    let first = group.reserve(total);
    let mut place = first.wrapping_add(before);
    source.for_each_matching(
        |ordered, index| cutoff.admits(ordered, preference.for_index(index)),
        |ordered, index| {
            store(place, ordered, index);
            place = place.wrapping_add(1);
        },
    );
    first.wrapping_add(total)
}
