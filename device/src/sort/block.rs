//! Sorts the selected items of each segment with one thread block, which holds all of them, and writes them
//! to the output. It runs after a cluster or grid kernel that has selected more items than it can sort
//! itself.

use super::selected::SortInput;
use crate::arch::{Scalar, thread};
use crate::primitives::interpolation_sort::InterpolationSorter;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::params::{LaunchParams, SortParams};
use cluster_topk_abi::policy::InterpolationSortLayout;

/// Sorts and writes the items of segment `block index`.
///
/// # Safety
///
/// Launched with one block per segment, with the threads and the [`InterpolationSortLayout`] that the call's
/// [`LaunchParams`] state, whose capacity is at least `params.items`. `params` describes live device memory,
/// and the selecting kernel has run with the parameters [`selection`](SortParams::selection) on the same
/// memory.
#[inline(always)]
pub unsafe fn run<K: Key, const ITEMS: usize>(params: &SortParams) {
    let number = thread::block_index();
    if number >= params.call.num_segments {
        return;
    }
    let LaunchParams { threads, list_capacity: capacity, .. } = params.call.launch;
    let selected = SortInput::<K>::new(params, number);
    selected.segment.fill_padding(thread::index(), threads);
    let count = selected.count;
    if count == 0 {
        return;
    }
    let memory = InterpolationSortLayout::new(<K::Ordered as Scalar>::BYTES, 0, capacity);
    let sorter = InterpolationSorter::<K::Ordered, ITEMS>::carve(memory, threads);
    let held =
        InterpolationSorter::load_thread_items(0, count, |positions: [u32; ITEMS]| selected.load(positions));
    sorter.sort(count, count, selected.last_index(), |nth| held[nth]);
    sorter.for_each_best(count, selected.segment.sorted_writer());
}
