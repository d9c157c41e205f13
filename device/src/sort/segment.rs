//! Selects and sorts the k best keys of a segment with one thread block, which holds the whole segment. It
//! replaces [`block`](crate::select::block) when k is so large that selecting before sorting would save
//! nothing.

use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{Scalar, begin_stage, opaque};
use crate::primitives::interpolation_sort::InterpolationSorter;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::ties::TiePreference;
use cluster_topk_abi::params::{Flags, KernelParams, LaunchParams};
use cluster_topk_abi::policy::InterpolationSortLayout;
use cluster_topk_abi::sanitize::SegmentRange;

/// Selects from segment `block index`.
///
/// # Safety
///
/// Launched with one block per segment, with the threads and the [`InterpolationSortLayout`] that the [`LaunchParams`]
/// state. `params` describes live device memory, and no segment is longer than the capacity.
#[inline(always)]
pub unsafe fn run<K: Key, const ITEMS: usize>(params: &KernelParams) {
    let number = thread::block_index();
    if number >= params.num_segments {
        return;
    }
    let LaunchParams { threads, list_capacity: capacity, .. } = params.launch;
    let segment = Segment::<K>::new(params, number.into());
    segment.fill_padding(thread::index(), threads);
    let (len, k) = (segment.len(), segment.selected_count());
    if k == 0 {
        return;
    }
    let memory = InterpolationSortLayout::new(<K::Ordered as Scalar>::BYTES, 0, capacity);
    let sorter = InterpolationSorter::<K::Ordered, ITEMS>::carve(memory, threads);
    // If all keys are selected, it does not matter which ties are preferred.
    let preference = TiePreference::from_flags(if k < len { params.flags } else { Flags::empty() }, len);
    let step = if preference.is_reversed() { WARP_SIZE.wrapping_neg() } else { WARP_SIZE };
    begin_stage!("load");
    let keys = load_thread_keys::<K, ITEMS>(&segment);
    let first = preference.for_index(InterpolationSorter::<K::Ordered, ITEMS>::position(0));
    let item = |nth: usize| (keys[nth], opaque(first).wrapping_add(step.wrapping_mul(nth as u32)));
    sorter.sort(len, k, preference.max_value(), item);
    let write = segment.sorted_writer();
    if !preference.is_reversed() {
        sorter.for_each_best(k, write);
        return;
    }
    sorter.for_each_best(k, |mut place, ordered, preferred| {
        if params.flags.contains(Flags::STABLE) {
            // Equal keys are written by ascending index, which is the reverse of their order in the sort.
            let (start, end) = (sorter.rank_of(ordered, 0), sorter.rank_of(ordered, u32::MAX).min(k));
            place = start + (end - 1 - place);
        }
        write(place, ordered, preference.index_of(preferred));
    });
}

/// The ordered keys that this thread [holds](InterpolationSorter::position). Beyond the end its first one is repeated.
///
/// # Safety
///
/// All lanes of the warp call it together.
#[inline(always)]
unsafe fn load_thread_keys<K: Key, const ITEMS: usize>(segment: &Segment<'_, K>) -> [K::Ordered; ITEMS] {
    let first = thread::warp_index() * const { WARP_SIZE * ITEMS as u32 };
    if first >= segment.len() {
        return [K::Ordered::WORST; ITEMS];
    }
    let range = SegmentRange {
        first: segment.range.element(first),
        len: segment.remaining_from(first),
        ..segment.range
    };
    let of_warp = Segment { range, ..*segment };
    let mut keys =
        of_warp.load_ordered_tile::<ITEMS, WARP_SIZE>(thread::lane(), KeyOrder::from_params(segment.params));
    InterpolationSorter::<K::Ordered, ITEMS>::for_each_unused_item(segment.len(), |nth| keys[nth] = keys[0]);
    keys
}
