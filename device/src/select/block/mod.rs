//! Selects the k best of up to 16,384 keys with one thread block, which holds the whole segment in registers.
//!
//! 1. *Bound.* Each thread divides its keys into small groups. The best key of a group is its *delegate*. A
//!    histogram of the delegates gives a bound on the k-th key, with fewer atomic operations than a histogram
//!    of all keys would need.
//! 2. *Narrow.* Radix passes find the k-th key. Each pass builds a histogram over the interval that contains
//!    the k-th key, rather than over a fixed digit, and narrows the interval to one bucket. The passes end
//!    when all keys in the interval are selected, or all are equal. If few keys pass the bound, the passes
//!    read only those keys, from a buffer in shared memory.
//! 3. *Assign offsets.* One prefix sum over the threads' counts gives each selected item its output offset.
//! 4. *Write.* Each thread stores the indices of its selected items at their offsets in shared memory. A
//!    single loop over the offsets then writes the items to the output row.
//!
//! If there are very few candidates, the `write_best` modules replace steps 2 to 4. For k up to 128, the
//! limit is 256 candidates, or 96 in the kernels for few segments. For larger k the limit is 512, and the
//! shortcut does not apply to sorted output that prefers larger indices.
//!
//! If the call asks for a deterministic set or for sorted output, ties are broken by index. The module
//! `write_sorted` sorts the output in shared memory. If the keys do not fit there along with the indices, a
//! bitonic network sorts only the indices and reloads the keys. When a large fraction of the segment is to be
//! sorted and the segment fits in shared memory, the planner uses `sort::segment` instead of this kernel.
//!
//! The selection loads each key once. If the keys change while the kernel runs, the result is wrong, but no
//! access is out of bounds. The sort reloads the selected keys once, and derives both its buckets and their
//! limits from that single load.

mod pass;
pub(super) mod tile;
mod write_best;
mod write_sorted;

use crate::arch::shared::Shared;
use crate::arch::thread;
use crate::arch::{Scalar, begin_stage, block};
use crate::primitives::interval::KeyInterval;
use crate::primitives::item_set::ItemSet;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::sort::bitonic_sort;
use crate::stages::candidates::CandidateBuffer;
use cluster_topk_abi::params::{Flags, KernelParams};
use cluster_topk_abi::policy::BlockMemory;
use tile::{BlockTile, PartitionedItems};
use write_sorted::write_selected_sorted;

/// The part of the candidates' capacity that delegates may take: there are some more keys within the bound
/// than delegates. In sixteenths.
const MAX_DELEGATE_SIXTEENTHS: u32 = 13;

/// Selects from segment `block index`.
///
/// # Safety
///
/// `GROUPS` divides `ITEMS`. Launched with one block of `THREADS` threads, a power of two, per segment and
/// [`BlockMemory::bytes`] of dynamic shared memory, or [`BlockMemory::sorted_bytes`] where the output is
/// sorted; `params` describes live device memory, and no segment is longer than `THREADS × ITEMS` ≤ 65,535
/// keys.
#[inline(always)]
pub unsafe fn run<K: Key, const ITEMS: usize, const GROUPS: usize, const THREADS: u32>(
    params: &KernelParams,
) {
    let number = thread::block_index();
    if number >= params.num_segments {
        return;
    }
    let segment = Segment::<K>::new(params, number.into());
    begin_stage!("load");
    // SAFETY: the whole block is here.
    let load = |key_order| unsafe { segment.load_ordered_tile::<ITEMS, THREADS>(thread::index(), key_order) };
    select::<K, ITEMS, GROUPS, THREADS>(params, segment, load);
}

/// Selects from a segment, whose keys `load` gives: item `i` of thread `t` is key `THREADS × i + t`, or,
/// beyond the last, the worst key there can be.
///
/// # Safety
///
/// As for [`run`]. All threads of the block call it together, and nobody uses the memory of [`BlockMemory`]
/// any more.
#[inline(always)]
pub(super) unsafe fn select<K: Key, const ITEMS: usize, const GROUPS: usize, const THREADS: u32>(
    params: &KernelParams,
    mut segment: Segment<'_, K>,
    load: impl FnOnce(KeyOrder<K>) -> [K::Ordered; ITEMS],
) {
    let (len, mut k) = (segment.len(), segment.selected_count());
    segment.fill_padding(thread::index(), THREADS);
    if k == 0 {
        return;
    }
    let memory = const { BlockMemory::new(<K::Ordered as Scalar>::BYTES, THREADS, ITEMS as u32) };
    let selects = k < len;
    let mut sorted = params.flags.contains(Flags::SORTED);
    let prefers_larger = params.flags.contains(Flags::PREFER_LARGER_INDEX);
    let selected = Shared::<u16>::carve(memory.selected_indices, k);
    let stored = SharedSegmentState::<K>::carve();
    let has_list = selects || sorted;
    if has_list {
        let key_order = KeyOrder::from_params(params);
        stored.store(&segment, key_order);
        let tile = BlockTile::<_, ITEMS, GROUPS, THREADS> {
            ordered_keys: load(key_order),
            len,
            remaining_keys: segment.remaining_from(thread::index()),
        };
        let items = if selects {
            // All threads sort by key and index, so that ties with smaller indices come first.
            let all_can = BlockTile::<K::Ordered, ITEMS, GROUPS, THREADS>::MAX_BLOCK_CANDIDATES > 0
                && !(sorted && prefers_larger);
            let by_warp = k <= BlockTile::<K::Ordered, ITEMS, GROUPS, THREADS>::max_k_for_warp(all_can);
            let candidates = BlockTile::<K::Ordered, ITEMS, GROUPS, THREADS>::candidate_buffer(by_warp);
            if thread::index() == 0 {
                candidates.clear();
            }
            let bound = tile.find_bound(k, u32::MAX, K::ONES.zero_extended());
            let staged = tile.stage_candidates(&bound, KeyOrder::<K>::min_ordered_of_worst());
            if let Some(staged) = &staged
                && (by_warp || all_can)
                && bound.delegate_count <= candidates.capacity * MAX_DELEGATE_SIXTEENTHS / 16
            {
                candidates.add(staged, thread::index());
                block::sync();
                begin_stage!("select");
                let mut count = candidates.count();
                // With fewer keys in a thread this saves nothing, and costs registers. No kernel has so many,
                // but without the code for them LLVM changes the modules of 32 keys a thread.
                if ITEMS >= 64 && count > candidates.capacity {
                    count = complete_candidates::<K, THREADS>(
                        candidates,
                        &segment,
                        stored,
                        bound.interval,
                        count,
                    );
                }
                if count <= candidates.capacity {
                    if by_warp && thread::warp_index() > 0 {
                        return;
                    }
                    let (segment, _) = segment.load_from_shared(stored.segment);
                    let key_order = stored.key_order();
                    if by_warp {
                        candidates.write_best(&segment, key_order, count, k, bound.interval.max);
                    } else {
                        let (pass, memory) =
                            BlockTile::<K::Ordered, ITEMS, GROUPS, THREADS>::candidate_select_memory();

                        candidates.write_best_by_block(
                            &segment,
                            key_order,
                            count,
                            bound.interval,
                            pass,
                            memory,
                        );
                    }
                    return;
                }
            }
            tile.select_best(&bound, staged, k, params.flags)
        } else {
            PartitionedItems {
                better: ItemSet::EMPTY,
                in_interval: tile.valid_items(),
                interval_output_offset: 0,
            }
        };
        tile.scatter(items, selected);
        block::sync();
        let flags;
        (segment, flags) = segment.load_from_shared(stored.segment);
        sorted = flags.contains(Flags::SORTED);
        k = segment.selected_count();
    }
    if sorted && k <= memory.sorted_capacity() {
        write_selected_sorted::<K, THREADS>(&segment, stored.key_order(), selected, memory);
        return;
    }
    if sorted {
        sort_indices::<K, THREADS>(&segment, stored.key_order(), selected, k);
    }
    let index = |own| if has_list { selected.load(own).into() } else { own };
    begin_stage!("write");
    segment.write_from_indices(thread::index(), THREADS, k, index);
}

/// Sorts `k` indices by their keys with a bitonic network, which loads the keys again.
///
/// # Safety
///
/// All threads of the block call it together, after a barrier that follows the stores of the indices.
#[inline(always)]
unsafe fn sort_indices<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    key_order: KeyOrder<K>,
    selected: Shared<u16>,
    k: u32,
) {
    bitonic_sort::<THREADS>(k, |low, high| {
        let (at_low, at_high) = (selected.load(low), selected.load(high));
        let of = |index: u16| (segment.load_ordered(index.into(), key_order), index);
        if of(at_high) < of(at_low) {
            selected.store(low, at_high);
            selected.store(high, at_low);
        }
    });
}

/// The segment and the order of keys, at the front of shared memory. There they take up no registers, which
/// the keys need.
#[derive(Clone, Copy)]
struct SharedSegmentState<K> {
    segment: Shared<u64>,
    key_order: Shared<K>,
}

impl<K: Key> SharedSegmentState<K> {
    /// # Safety
    ///
    /// The launch provides [`BlockMemory`].
    #[inline(always)]
    unsafe fn carve() -> Self {
        let segment = Shared::carve(0, Segment::<K>::SHARED_WORDS);
        Self {
            segment,
            key_order: Shared::carve(const { Segment::<K>::SHARED_WORDS * 8 }, KeyOrder::<K>::SHARED_WORDS),
        }
    }

    /// They can be loaded after the next barrier.
    #[inline(always)]
    fn store(self, segment: &Segment<'_, K>, key_order: KeyOrder<K>) {
        if thread::index() == 0 {
            segment.store_to_shared(self.segment);
            key_order.store_to_shared(self.key_order);
        }
    }

    #[inline(always)]
    fn key_order(self) -> KeyOrder<K> {
        KeyOrder::load_from_shared(self.key_order)
    }
}

/// [`CandidateBuffer::complete`] with keys that are loaded again. Those that have changed stay within the bound.
///
/// # Safety
///
/// All threads of the block call it together, with the same count.
#[inline(always)]
unsafe fn complete_candidates<K: Key, const THREADS: u32>(
    candidates: CandidateBuffer<K::Ordered>,
    segment: &Segment<'_, K>,
    stored: SharedSegmentState<K>,
    bound: KeyInterval<K::Ordered>,
    count: u32,
) -> u32 {
    let (segment, _) = segment.load_from_shared(stored.segment);
    candidates.reload_missing_keys::<THREADS>(count, |index| {
        segment.load_ordered(index, stored.key_order()).max(bound.min).min(bound.max)
    })
}
