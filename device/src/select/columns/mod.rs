//! Selects up to 16 items from each of many strided or short segments, reading every key once.
//!
//! When a call selects along a middle dimension, the keys of one segment are far apart, but the keys of
//! neighbouring segments are adjacent. So each thread walks down one segment, and the loads of a warp
//! coalesce across segments. In an array of shape `[outer, length, inner]`, the segments are the *columns*.
//! Short rows are the special case in which `inner` is 1.
//!
//! 1. Each thread loads a batch of keys, sorts it, and merges it into a sorted list in its registers. Sorting
//!    networks do both, so the time does not depend on the keys.
//! 2. If several threads share a segment, they merge their lists pairwise through shared memory.
//! 3. The final list goes to shared memory, from where the segment's threads write the items.
//!
//! If there are too few segments to fill the GPU, each is split into *parts* for different blocks, and the
//! kernel is launched twice. In the first launch, each block writes the items of its part to the workspace,
//! in index order. The second launch selects from the workspace. An item that is stored earlier has a smaller
//! index, so both launches break ties the same way.
//!
//! | term | meaning |
//! | --- | --- |
//! | part | the range of a segment that one block reads |
//! | slice | one of the threads of a block that share a segment; see [`ColumnBlock`] |
//! | position | a key's distance from the start of its part, or from the end if larger indices win ties |
//! | item | an ordered key together with its position, whether or not the key is selected |
//! | slot | the space for one item in a list, in the workspace or in the output |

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

/// The body of the kernel, in which each thread keeps a list of its `N` best items. `N` is a power of two.
///
/// After the loop over the keys, the kernel reads the parameters and derives the thread's role again. Values
/// that stayed live across that loop would take registers from the list.
///
/// # Safety
///
/// * The parameters must describe live device memory, and no segment may select more than `N` items.
/// * The launch must have [`ColumnParams::blocks_per_part`] blocks for each part, with
///   [`ColumnParams::THREADS`] threads and [`ColumnParams::shared_bytes`] of shared memory.
/// * Consecutive keys of a segment must be less than 2^31 bytes apart.
/// * With 8-bit or 16-bit keys, a block must read at most [`ColumnParams::MAX_NARROW_KEYS`] keys per segment.
/// * A launch that selects from the workspace must follow the launch that has filled it.
#[inline(always)]
pub unsafe fn run<K: ColumnKey, const N: usize>(parameter: Parameter<ColumnParams>) {
    let mut list = SortedList::<K::Item, N>::EMPTY;
    ColumnReader::<K>::new(parameter).for_each_batch(|batch| list.add_batch(batch));

    let params = parameter.get();
    let (role, shared) = (ThreadRole::new(&params), SharedLists::new());
    merge_slices(&mut list, shared, params.block, role);
    output::write::<K, N>(&parameter.get(), role, list, shared);
}

/// Merges the lists of all slices of each segment into the list of slice 0. In each round, the upper half of
/// the remaining slices passes its lists to the lower half.
///
/// The space of slice 0 in `shared` is not used, so slice 0 may store its list afterwards without a barrier.
///
/// # Safety
///
/// All threads of the block must call this together, and no thread may have used `shared` yet.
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
            // The threads of consecutive slices of a segment are `block.width` apart.
            list.merge(shared.load(thread::index() + half * block.width.get()));
        }
        remaining = half;
    }
}
