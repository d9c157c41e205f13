//! Sorts the selected items of each segment with one thread block, which holds all of the items, and writes
//! them to the output. This kernel runs after a cluster or grid kernel that has selected more items than it
//! can sort itself.

use super::selected::SortInput;
use crate::arch::{Scalar, thread};
use crate::primitives::interpolation_sort::InterpolationSorter;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::params::{LaunchParams, SortParams};
use cluster_topk_abi::policy::InterpolationSortLayout;

/// Sorts and writes the selected items of one segment per block.
///
/// # Safety
///
/// * The kernel must be launched with one block per segment. The call's [`LaunchParams`] must state the
///   number of threads per block, and the capacity of the [`InterpolationSortLayout`] that the launch
///   provides as dynamic shared memory. That capacity must be at least `params.row_capacity`.
/// * `params` must describe live device memory.
/// * A selection kernel must have run on the same memory, with [`SortParams::selection_params`].
#[inline(always)]
pub unsafe fn run<K: Key, const ITEMS: usize>(params: &SortParams) {
    let segment_index = thread::block_index();
    if segment_index >= params.call.num_segments {
        return;
    }
    let LaunchParams { threads, list_capacity: capacity, .. } = params.call.launch;
    let selected = SortInput::<K>::new(params, segment_index);
    selected.segment.fill_padding(thread::index(), threads);
    let count = selected.count;
    if count == 0 {
        return;
    }
    // The sorter's memory starts at byte 0 of the shared memory.
    let layout = InterpolationSortLayout::new(<K::Ordered as Scalar>::BYTES, 0, capacity);
    let sorter = InterpolationSorter::<K::Ordered, ITEMS>::carve(layout, threads);
    // Load the items at positions `0..count`, and sort all of them: the sorter's `k` is `count`.
    let thread_items =
        InterpolationSorter::load_thread_items(0, count, |positions: [u32; ITEMS]| selected.load(positions));
    sorter.sort(count, count, selected.last_index(), |i| thread_items[i]);
    sorter.for_each_best(count, selected.segment.sorted_writer());
}
