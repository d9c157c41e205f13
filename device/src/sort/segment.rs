//! Selects and sorts the k best keys of a segment with one thread block, which holds the whole segment. It
//! replaces the [block algorithm](crate::select::block) when k is so large that selecting before sorting
//! would save nothing.

use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{Scalar, begin_stage, opaque};
use crate::primitives::interpolation_sort::InterpolationSorter;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::ties::TiePreference;
use cluster_topk_abi::params::{Flags, KernelParams, LaunchParams};
use cluster_topk_abi::policy::InterpolationSortLayout;
use cluster_topk_abi::sanitize::SegmentRange;

/// Selects, sorts and writes the k best keys of one segment per block.
///
/// # Safety
///
/// * The kernel must be launched with one block per segment. The call's [`LaunchParams`] must state the
///   number of threads per block, and the capacity of the [`InterpolationSortLayout`] that the launch
///   provides as dynamic shared memory. No segment may be longer than that capacity.
/// * `params` must describe live device memory.
#[inline(always)]
pub unsafe fn run<K: Key, const ITEMS: usize>(params: &KernelParams) {
    let segment_index = thread::block_index();
    if segment_index >= params.num_segments {
        return;
    }
    let LaunchParams { threads, list_capacity: capacity, .. } = params.launch;
    let segment = Segment::<K>::new(params, segment_index.into());
    segment.fill_padding(thread::index(), threads);
    let (len, k) = (segment.len(), segment.selected_count());
    if k == 0 {
        return;
    }
    // The sorter's memory starts at byte 0 of the shared memory.
    let layout = InterpolationSortLayout::new(<K::Ordered as Scalar>::BYTES, 0, capacity);
    let sorter = InterpolationSorter::<K::Ordered, ITEMS>::carve(layout, threads);
    // In place of each index, the sorter gets a tie-break *preference*: the index itself, or its distance
    // from the last index if the call prefers larger indices. If all keys are selected, the call's choice
    // does not matter, so its flags are ignored.
    let preference = TiePreference::from_flags(if k < len { params.flags } else { Flags::empty() }, len);
    // A thread's consecutive items are `WARP_SIZE` indices apart.
    let preference_step = if preference.is_reversed() { WARP_SIZE.wrapping_neg() } else { WARP_SIZE };
    begin_stage!("load");
    let keys = load_thread_keys::<K, ITEMS>(&segment);
    let first_preference = preference.for_index(InterpolationSorter::<K::Ordered, ITEMS>::position(0));
    // `opaque` makes the compiler recompute each preference when it is needed, instead of holding it in a
    // register.
    let item =
        |i: usize| (keys[i], opaque(first_preference).wrapping_add(preference_step.wrapping_mul(i as u32)));
    sorter.sort(len, k, preference.max_value(), item);
    let write = segment.sorted_writer();
    if !preference.is_reversed() {
        sorter.for_each_best(k, write);
        return;
    }
    sorter.for_each_best(k, |mut rank, ordered, item_preference| {
        if params.flags.contains(Flags::STABLE) {
            // Stable output lists equal keys by ascending index, but the sort has put them in descending
            // order. The selected items with this key have the ranks `start..end`, so mirror the rank within
            // that range.
            let (start, end) = (sorter.rank_of(ordered, 0), sorter.rank_of(ordered, u32::MAX).min(k));
            rank = start + (end - 1 - rank);
        }
        write(rank, ordered, preference.index_of(item_preference));
    });
}

/// Loads the ordered keys at this thread's [positions](InterpolationSorter::position). Positions past the end
/// of the segment repeat the thread's first key, so that they do not widen the range of the keys. A thread
/// whose positions are all past the end gets only padding.
///
/// # Safety
///
/// All lanes of the warp must call this function together.
#[inline(always)]
unsafe fn load_thread_keys<K: Key, const ITEMS: usize>(segment: &Segment<'_, K>) -> [K::Ordered; ITEMS] {
    let warp_start = thread::warp_index() * const { WARP_SIZE * ITEMS as u32 };
    if warp_start >= segment.len() {
        return [K::Ordered::WORST; ITEMS];
    }
    // View the keys from `warp_start` onwards as a segment of their own, so that the warp can load one tile.
    let range = SegmentRange {
        first: segment.range.element(warp_start),
        len: segment.remaining_from(warp_start),
        ..segment.range
    };
    let warp_segment = Segment { range, ..*segment };
    let mut keys = warp_segment
        .load_ordered_tile::<ITEMS, WARP_SIZE>(thread::lane(), KeyOrder::from_params(segment.params));
    InterpolationSorter::<K::Ordered, ITEMS>::for_each_unused_item(segment.len(), |i| keys[i] = keys[0]);
    keys
}
