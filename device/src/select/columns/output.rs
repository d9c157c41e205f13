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

/// Writes the items of each segment, which its slice 0 has in `list`. They pass through shared memory, so that all
/// slices can write, and so that a loop can index them.
///
/// # Safety
///
/// The conditions of [`run`](super::run) apply. All threads of the block call it together, and no other thread
/// accesses the shared memory of a slice 0.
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
    // The list has equal keys in the order of preference, but the output has them by ascending index.
    if is_by_index | (walk.direction < 0) {
        let last = walk.len.wrapping_sub(1);
        if role.slice == 0 {
            list.reorder(segment.output_len(), |item| {
                let position =
                    if walk.direction < 0 { last.wrapping_sub(item.position()) } else { item.position() };
                if is_by_index { K::Item::BEST } else { item }.with_position(position)
            });
        }
        if walk.direction < 0 {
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

    let (slices, owner) =
        (params.block.slices.get(), thread::index() - role.slice * params.block.width.get());
    let item_in_slot = |slot: u32| {
        let item = shared.load_item(owner, slot.min(N as u32 - 1));
        Some(item).filter(|item| (slot < N as u32) & (item.position() != K::Item::NONE.position()))
    };
    if params.pass == ColumnPass::Parts {
        for slot in strided(role.slice, params.items_per_part, slices) {
            let index = item_in_slot(slot).map(|item| walk.first + item.position());
            write_partial_item(params, &segment, role.part * params.items_per_part + slot, index);
        }
        return;
    }
    let (outer, inner) = params.axis.inner_size.div_rem(role.segment);
    let stride = u64::from(params.axis.inner_size.get());
    let start =
        u64::from(outer).wrapping_mul(params.call.output_pitch).wrapping_mul(stride) + u64::from(inner);
    let is_filled = flags.contains(Flags::FILL);
    let slots = if is_filled { segment.output_len() } else { segment.output_len().min(N as u32) };
    for slot in strided(role.slice, slots, slices) {
        let to = start + u64::from(slot) * stride;
        match item_in_slot(slot) {
            Some(item) => {
                let mut index = walk.first + item.position();
                // In a merge, the walk is over the slots of the workspace, which hold the real indices.
                if params.pass == ColumnPass::Merge {
                    index = partial_indices(params).load(partial_element(params, &segment, index));
                    index &= !ColumnParams::USED_SLOT;
                }
                segment.write_known_at_element(
                    to,
                    index,
                    K::from_item(item, &params.order).filter(|_| !is_by_index),
                );
            }
            None if is_filled => segment.fill_element(to),
            None => {}
        }
    }
}

/// Writes the item with this `index` to the workspace, or marks the slot as unused.
///
/// # Safety
///
/// The workspace of `params` is live and has that slot, and `index` is below the length of the segment.
#[inline(always)]
unsafe fn write_partial_item<K: Key>(
    params: &ColumnParams,
    segment: &Segment<'_, K>,
    slot: u32,
    index: Option<u32>,
) {
    let element = partial_element(params, segment, slot);
    let key = index.map_or(K::ZERO, |index| segment.keys.load(segment.range.element(index)));
    Global::<K>::new(params.partial_keys, u64::MAX).store(element, key);
    partial_indices(params).store(element, index.map_or(0, |index| index | ColumnParams::USED_SLOT));
}

/// Returns where the workspace holds a `slot` of the segment. The slots of all parts are numbered consecutively.
#[inline(always)]
fn partial_element<K: Key>(params: &ColumnParams, segment: &Segment<'_, K>, slot: u32) -> u64 {
    u64::from(slot) * u64::from(params.call.num_segments) + segment.id
}

/// # Safety
///
/// The workspace of `params` is live, and only its slots are accessed.
#[inline(always)]
unsafe fn partial_indices(params: &ColumnParams) -> Global<u32> {
    Global::new(params.partial_indices, u64::MAX)
}
