//! Writes the final list of a segment to the call's outputs, or the list of a part to the workspace.

use super::item::{ColumnItem, ColumnKey};
use super::list::{SharedLists, SortedList};
use super::role::ThreadRole;
use crate::arch::global::Global;
use crate::arch::{block, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use cluster_topk_abi::params::{ColumnParams, ColumnPass, Flags};

/// Writes the selected items of each of the block's segments to the call's outputs or, in
/// [`ColumnPass::Parts`], to the workspace. The threads that share a segment are its *slices*, and slice 0
/// has the items in `list`.
///
/// The items pass through shared memory. That lets all slices write, and lets a loop index the items, which
/// is not possible in registers.
///
/// # Safety
///
/// The conditions of [`run`](super::run) apply. All threads of the block must call this together, and no
/// thread may still be using the space of a slice 0 in `shared`.
#[inline(always)]
pub(super) unsafe fn write<K: ColumnKey, const N: usize>(
    params: &ColumnParams,
    role: ThreadRole,
    mut list: SortedList<K::Item, N>,
    shared: SharedLists<K::Item, N>,
) {
    let (flags, segment) = (params.call.flags, role.segment::<K>(params));
    let mut walk = role.walk(params, segment.len());
    let is_by_index = flags.contains(Flags::BY_INDEX) | (params.pass == ColumnPass::Parts);
    // The list is sorted by key, and then by tie-break preference. It must be sorted again if the output is
    // in index order. It must also be sorted again if larger indices are preferred, because the output has
    // equal keys in ascending index order.
    if is_by_index | (walk.direction < 0) {
        let last = walk.len.wrapping_sub(1);
        if role.slice == 0 {
            list.reorder(segment.output_len(), |item| {
                // If the walk is descending, count the positions from its other end, so that they rise with
                // the index.
                let position =
                    if walk.direction < 0 { last.wrapping_sub(item.position()) } else { item.position() };
                // Giving all items the same key sorts them by position alone.
                if is_by_index { K::Item::BEST } else { item }.with_position(position)
            });
        }
        if walk.direction < 0 {
            // Reverse the walk to match the new positions.
            (walk.first, walk.direction) = (walk.index(last), 1);
        }
    }
    if role.slice == 0 {
        shared.store(thread::index(), &list);
    }
    block::sync();
    if !role.is_active {
        return;
    }

    let (slices, slice_0_thread) =
        (params.block.slices.get(), thread::index() - role.slice * params.block.width.get());
    // Returns the item in `slot` of the segment's list, or `None` if the slot is empty or past the list's
    // end.
    let item_in_slot = |slot: u32| {
        let item = shared.load_item(slice_0_thread, slot.min(N as u32 - 1));
        Some(item).filter(|item| (slot < N as u32) & (item.position() != K::Item::NONE.position()))
    };
    if params.pass == ColumnPass::Parts {
        for slot in strided(role.slice, params.items_per_part, slices) {
            let index = item_in_slot(slot).map(|item| walk.first + item.position());
            write_partial_item(params, &segment, role.part * params.items_per_part + slot, index);
        }
        return;
    }
    // The output has the shape `[outer, output_pitch, inner]`, so a segment's items are `inner_size` apart.
    let (outer, inner) = params.axis.inner_size.div_rem(role.segment);
    let stride = u64::from(params.axis.inner_size.get());
    let start =
        u64::from(outer).wrapping_mul(params.call.output_pitch).wrapping_mul(stride) + u64::from(inner);
    let has_padding = flags.contains(Flags::FILL);
    // Padding fills the output slots that get no item, which may be more than the list has.
    let slot_count = if has_padding { segment.output_len() } else { segment.output_len().min(N as u32) };
    for slot in strided(role.slice, slot_count, slices) {
        let out_element = start + u64::from(slot) * stride;
        match item_in_slot(slot) {
            Some(item) => {
                let mut index = walk.first + item.position();
                // In the launch that merges the parts, `index` is still a slot of the workspace, which holds
                // the real index.
                if params.pass == ColumnPass::Merge {
                    index = partial_indices(params).load(partial_element(params, &segment, index));
                    index &= !ColumnParams::USED_SLOT;
                }
                // Sorting by index has overwritten the item's key, which is then reloaded from the input.
                segment.write_known_at_element(
                    out_element,
                    index,
                    K::from_item(item, &params.order).filter(|_| !is_by_index),
                );
            }
            None if has_padding => segment.fill_element(out_element),
            None => {}
        }
    }
}

/// Writes the key at `index`, and that index, to the segment's `slot` in the workspace. Marks the slot as
/// unused if `index` is `None`.
///
/// # Safety
///
/// The workspace of `params` must be live and have that slot, and `index` must be below the length of the
/// segment.
#[inline(always)]
unsafe fn write_partial_item<K: Key>(
    params: &ColumnParams,
    segment: &Segment<'_, K>,
    slot: u32,
    index: Option<u32>,
) {
    let element = partial_element(params, segment, slot);
    let key = index.map_or(K::ZERO, |index| segment.keys.load(segment.range.element(index)));
    // The parameters do not include the lengths of the workspace's arrays, so `u64::MAX` stands in for them.
    Global::<K>::new(params.partial_keys, u64::MAX).store(element, key);
    partial_indices(params).store(element, index.map_or(0, |index| index | ColumnParams::USED_SLOT));
}

/// Returns the offset of the segment's `slot` in the workspace's arrays of keys and indices. The slots of all
/// parts are numbered consecutively. The segments are interleaved, so that the accesses of a warp coalesce.
#[inline(always)]
fn partial_element<K: Key>(params: &ColumnParams, segment: &Segment<'_, K>, slot: u32) -> u64 {
    u64::from(slot) * u64::from(params.call.num_segments) + segment.id
}

/// Returns the workspace's array of indices. The index in a used slot has the flag
/// [`ColumnParams::USED_SLOT`].
///
/// # Safety
///
/// The workspace of `params` must be live, and only its slots may be accessed.
#[inline(always)]
unsafe fn partial_indices(params: &ColumnParams) -> Global<u32> {
    Global::new(params.partial_indices, u64::MAX)
}
