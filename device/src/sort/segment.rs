//! Selects and sorts the k best keys of a segment with one thread block, which holds the whole segment. It
//! replaces [`block`](crate::select::block) when k is so large that selecting before sorting would save
//! nothing.

use crate::arch::thread::{self, WARP};
use crate::arch::{Scalar, begin_stage, opaque};
use crate::primitives::interpolation_sort::Sorter;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::ties::Preference;
use cluster_topk_abi::params::{Flags, KernelParams, LaunchParams};
use cluster_topk_abi::policy::SortMemory;
use cluster_topk_abi::sanitize::SegmentRange;

/// Selects from segment `block index`.
///
/// # Safety
///
/// Launched with one block per segment, with the threads and the [`SortMemory`] that the [`LaunchParams`]
/// state. `params` describes live device memory, and no segment is longer than the capacity.
#[inline(always)]
pub unsafe fn run<K: Key, const ITEMS: usize>(params: &KernelParams) {
    let number = thread::block_index();
    if number >= params.num_segments {
        return;
    }
    let LaunchParams { threads, listed: capacity, .. } = params.launch;
    let segment = Segment::<K>::of(params, number.into());
    segment.fill(thread::index(), threads);
    let (len, k) = (segment.len(), segment.selected());
    if k == 0 {
        return;
    }
    let memory = SortMemory::of(<K::Ordered as Scalar>::BYTES, 0, capacity);
    let sorter = Sorter::<K::Ordered, ITEMS>::carve(memory, threads);
    // If all keys are selected, it does not matter which ties are preferred.
    let preference = Preference::of(if k < len { params.flags } else { Flags::empty() }, len);
    let step = if preference.is_reversed() { WARP.wrapping_neg() } else { WARP };
    begin_stage!("load");
    let keys = load::<K, ITEMS>(&segment);
    let first = preference.of_index(Sorter::<K::Ordered, ITEMS>::position(0));
    let item = |nth: usize| (keys[nth], opaque(first).wrapping_add(step.wrapping_mul(nth as u32)));
    sorter.sort(len, k, preference.greatest(), item);
    let write = segment.sorted_writer();
    if !preference.is_reversed() {
        sorter.each_best(k, write);
        return;
    }
    sorter.each_best(k, |mut place, ordered, preferred| {
        if params.flags.contains(Flags::STABLE) {
            // Equal keys are written by ascending index, which is the reverse of their order in the sort.
            let (start, end) = (sorter.place_of(ordered, 0), sorter.place_of(ordered, u32::MAX).min(k));
            place = start + (end - 1 - place);
        }
        write(place, ordered, preference.index_of(preferred));
    });
}

/// The ordered keys that this thread [holds](Sorter::position). Beyond the end its first one is repeated.
///
/// # Safety
///
/// All lanes of the warp call it together.
#[inline(always)]
unsafe fn load<K: Key, const ITEMS: usize>(segment: &Segment<'_, K>) -> [K::Ordered; ITEMS] {
    let first = thread::warp_index() * const { WARP * ITEMS as u32 };
    if first >= segment.len() {
        return [K::Ordered::WORST; ITEMS];
    }
    let range =
        SegmentRange { first: segment.range.element(first), len: segment.left(first), ..segment.range };
    let of_warp = Segment { range, ..*segment };
    let mut keys = of_warp.ordered_keys::<ITEMS, WARP>(thread::lane(), KeyOrder::of(segment.params));
    Sorter::<K::Ordered, ITEMS>::each_absent(segment.len(), |nth| keys[nth] = keys[0]);
    keys
}
