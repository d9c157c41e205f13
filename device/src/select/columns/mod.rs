//! Selects up to 16 items from each of many strided or short segments, reading every key once.
//!
//! When a call selects along a middle dimension, the keys of one segment are far apart, but the keys of
//! neighbouring segments are adjacent. So each thread walks down one segment, and the loads of a warp coalesce
//! across segments. Short rows are the special case of an array with a single column.
//!
//! 1. Each thread loads a batch of keys, sorts it, and merges it into a sorted list in its registers. Sorting
//!    networks do both, so the time does not depend on the keys.
//! 2. If several threads share a segment, they merge their lists pairwise through shared memory.
//! 3. The final list goes to shared memory, from where the segment's threads write the items.
//!
//! If there are too few segments to fill the GPU, each is split into *parts* for different blocks. The blocks
//! write their items to the workspace in index order, and a second launch selects from those. The order of the
//! slots in the workspace is then the order of the indices, so the second launch breaks ties like the first.

mod item;
mod list;
mod output;
mod reader;
mod role;

use crate::arch::parameter::Parameter;
use crate::arch::{block, thread};
use cluster_topk_abi::params::{ColumnBlock, ColumnParams};
use item::ColumnItem;
pub use item::ColumnKey;
use list::{SharedLists, SortedList};
use reader::ColumnReader;
use role::ThreadRole;

/// Runs one pass with lists of `N` items, where `N` is a power of two.
///
/// Each step reads the parameters and derives the thread's role anew. Values that stayed live across the loop over
/// the keys would take registers from the list.
///
/// # Safety
///
/// The parameters describe live device memory, and no segment yields more than `N` items. The launch has
/// [`ColumnParams::blocks_per_part`] blocks for each part, with [`ColumnParams::THREADS`] threads and
/// [`ColumnParams::shared_bytes`] of shared memory. The keys of a segment are less than 2^31 bytes apart.
#[inline(always)]
pub unsafe fn run<K: ColumnKey, const N: usize>(parameter: Parameter<ColumnParams>) {
    let mut list = SortedList::<K::Item, N>::EMPTY;
    ColumnReader::<K>::new(parameter).for_each_batch(|batch| list.add_batch(batch));

    let params = parameter.get();
    let (role, shared) = (ThreadRole::new(&params), SharedLists::new());
    merge_slices(&mut list, shared, params.block, role);
    output::write::<K, N>(&parameter.get(), role, list, shared);
}

/// Merges the lists of all slices of each segment into the list of slice 0. In each round, the upper half of the
/// remaining slices passes its lists to the lower half.
///
/// # Safety
///
/// All threads of the block call it together. Nothing else uses `shared` yet. Afterwards, a thread of slice 0 may
/// store its own list without a barrier, because no other thread has used that space.
#[inline(always)]
unsafe fn merge_slices<T: ColumnItem, const N: usize>(
    list: &mut SortedList<T, N>,
    shared: SharedLists<T, N>,
    block: ColumnBlock,
    role: ThreadRole,
) {
    let mut remaining = block.slices.get();
    while remaining > 1 {
        let half = remaining.div_ceil(2);
        if (half..remaining).contains(&role.slice) {
            shared.store(thread::index(), list);
        }
        block::sync();
        if role.is_active & (role.slice + half < remaining) {
            list.merge(shared.load(thread::index() + half * block.width.get()));
        }
        remaining = half;
    }
}
