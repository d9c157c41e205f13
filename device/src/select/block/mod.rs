//! Selects the k best of up to 16,384 keys with one thread block, which holds the whole segment in registers.
//!
//! 1. *Bound.* Each thread divides its keys into small groups. The best key of a group is its *delegate*. A
//!    histogram of the delegates gives a bound on the k-th key, with fewer atomic operations than a histogram
//!    of all keys would need.
//! 2. *Narrow.* Radix passes find the k-th key. Each pass builds a histogram over the interval that contains
//!    the k-th key, rather than over a fixed digit, and narrows the interval to one bucket. The passes end
//!    when all keys in the interval are selected, or all are equal. If few keys pass the bound, the passes
//!    read only those keys, from the *staging area*: a region of shared memory to which each thread copies
//!    them.
//! 3. *Assign offsets.* One prefix sum over the threads' counts gives each selected item its output offset.
//! 4. *Write.* Each thread stores the indices of its selected items at their offsets in shared memory. A
//!    single loop over the offsets then writes the items to the output row.
//!
//! The keys that pass the bound are the *candidates*. If there are very few candidates, a shortcut replaces
//! steps 2 to 4. For k up to 128, one warp selects from up to 256 candidates (see `stages::candidates`). The
//! limit is 96 candidates in the kernels for calls with few segments, which give each segment more threads.
//! For larger k, the whole block selects from up to 512 candidates (see `write_best`). Only some kernels have
//! this second shortcut (see `BlockTile::MAX_BLOCK_CANDIDATES`), and they skip it if the output is sorted and
//! the call prefers larger indices.
//!
//! If the call asks for a deterministic set or for sorted output, ties are broken by index. The module
//! `write_sorted` sorts the output in shared memory. If the keys do not fit there along with the indices, a
//! bitonic network sorts only the indices and reloads the keys. When a large fraction of the segment is to be
//! sorted and the segment fits in shared memory, the planner uses `sort::segment` instead of this kernel.
//!
//! The selection loads each key once. If the keys change while the kernel runs, the result is wrong, but no
//! access is out of bounds. In particular, the sort reloads each selected key only once. A key therefore
//! cannot fall outside the buckets, whose range the sort has computed from the same loads.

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

/// The candidate buffer, from which the shortcut for few candidates selects, is used only if the delegates
/// that pass the bound would fill at most this many sixteenths of it. The remaining space is a margin,
/// because somewhat more keys than delegates pass.
const MAX_DELEGATE_SIXTEENTHS: u32 = 13;

/// The block kernel's entry point. Each block selects from the segment whose index equals its block index.
///
/// # Safety
///
/// * The kernel must be launched with one block of `THREADS` threads per segment. `THREADS` must be a power
///   of two, and `GROUPS`, the number of delegates per thread, must divide `ITEMS`.
/// * The launch must provide [`BlockMemory::bytes`] of dynamic shared memory, or
///   [`BlockMemory::sorted_bytes`] if the output is sorted.
/// * `params` must describe live device memory.
/// * No segment may have more than `THREADS × ITEMS` keys, and that product must be at most 65,535.
#[inline(always)]
pub unsafe fn run<K: Key, const ITEMS: usize, const GROUPS: usize, const THREADS: u32>(
    params: &KernelParams,
) {
    let segment_index = thread::block_index();
    if segment_index >= params.num_segments {
        return;
    }
    let segment = Segment::<K>::new(params, segment_index.into());
    begin_stage!("load");
    // SAFETY: all threads of the block call `load` together.
    let load = |key_order| unsafe { segment.load_ordered_tile::<ITEMS, THREADS>(thread::index(), key_order) };
    select::<K, ITEMS, GROUPS, THREADS>(params, segment, load);
}

/// Selects from `segment` and writes its output row. `load` returns the calling thread's ordered keys: item
/// `i` of thread `t` is key `THREADS × i + t`. It must pad the items past the end of the segment with the
/// worst possible key.
///
/// # Safety
///
/// The conditions of [`run`] apply. All threads of the block must call this function together, and nothing
/// else may still be using the shared memory of [`BlockMemory`].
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
    let needs_selection = k < len;
    let mut is_sorted = params.flags.contains(Flags::SORTED);
    let prefers_larger = params.flags.contains(Flags::PREFER_LARGER_INDEX);
    let selected_indices = Shared::<u16>::carve(memory.selected_indices, k);
    let shared_state = SharedSegmentState::<K>::carve();
    // If all keys are selected and the output is unsorted, no list of indices is needed: the keys are written
    // in their original order.
    let has_index_list = needs_selection || is_sorted;
    if has_index_list {
        let key_order = KeyOrder::from_params(params);
        shared_state.store(&segment, key_order);
        let tile = BlockTile::<_, ITEMS, GROUPS, THREADS> {
            ordered_keys: load(key_order),
            len,
            remaining_keys: segment.remaining_from(thread::index()),
        };
        let items = if needs_selection {
            // For sorted output, the whole block selects from the candidates by sorting them by key and
            // index. That puts ties with smaller indices first, so the call must not prefer larger ones.
            let block_can_select = BlockTile::<K::Ordered, ITEMS, GROUPS, THREADS>::MAX_BLOCK_CANDIDATES > 0
                && !(is_sorted && prefers_larger);
            let selects_by_warp =
                k <= BlockTile::<K::Ordered, ITEMS, GROUPS, THREADS>::max_k_for_warp(block_can_select);
            let candidates =
                BlockTile::<K::Ordered, ITEMS, GROUPS, THREADS>::candidate_buffer(selects_by_warp);
            if thread::index() == 0 {
                candidates.clear();
            }
            // A slack of `u32::MAX` asks for a single histogram pass. The last argument is the largest
            // possible ordered key.
            let bound = tile.find_bound(k, u32::MAX, K::ONES.zero_extended());
            // Each thread copies its keys that pass the bound to a staging area in shared memory.
            let staged = tile.stage_candidates(&bound, KeyOrder::<K>::min_ordered_of_worst());
            if let Some(staged) = &staged
                && (selects_by_warp || block_can_select)
                && bound.delegate_count <= candidates.capacity * MAX_DELEGATE_SIXTEENTHS / 16
            {
                candidates.add(staged, thread::index());
                block::sync();
                begin_stage!("select");
                let mut count = candidates.count();
                // `complete_candidates` reloads the keys that did not fit in the staging area. With fewer
                // than 64 keys per thread, that saves nothing and costs registers. No kernel has 64 keys per
                // thread, but do not delete the branch: without it, LLVM generates different code for the
                // kernels with 32 keys per thread.
                if ITEMS >= 64 && count > candidates.capacity {
                    count = complete_candidates::<K, THREADS>(
                        candidates,
                        &segment,
                        shared_state,
                        bound.interval,
                        count,
                    );
                }
                if count <= candidates.capacity {
                    if selects_by_warp && thread::warp_index() > 0 {
                        return;
                    }
                    let (segment, _) = segment.load_from_shared(shared_state.segment);
                    let key_order = shared_state.key_order();
                    if selects_by_warp {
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
            // All keys are selected. Describe them as one interval that holds all keys, with no better keys
            // before it.
            PartitionedItems {
                better: ItemSet::EMPTY,
                in_interval: tile.valid_items(),
                interval_output_offset: 0,
            }
        };
        tile.scatter(items, selected_indices);
        block::sync();
        // Reload these values, so that they occupy no registers during the selection.
        let flags;
        (segment, flags) = segment.load_from_shared(shared_state.segment);
        is_sorted = flags.contains(Flags::SORTED);
        k = segment.selected_count();
    }
    if is_sorted && k <= memory.sorted_capacity() {
        write_selected_sorted::<K, THREADS>(&segment, shared_state.key_order(), selected_indices, memory);
        return;
    }
    if is_sorted {
        sort_indices::<K, THREADS>(&segment, shared_state.key_order(), selected_indices, k);
    }
    let index_at = |offset| if has_index_list { selected_indices.load(offset).into() } else { offset };
    begin_stage!("write");
    segment.write_from_indices(thread::index(), THREADS, k, index_at);
}

/// Sorts the first `k` of `selected_indices` by key and then by index, with a bitonic network. Every
/// comparison reloads its two keys from global memory.
///
/// # Safety
///
/// All threads of the block must call this function together, after a barrier that follows the last store to
/// `selected_indices`.
#[inline(always)]
unsafe fn sort_indices<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    key_order: KeyOrder<K>,
    selected_indices: Shared<u16>,
    k: u32,
) {
    bitonic_sort::<THREADS>(k, |low, high| {
        let (low_index, high_index) = (selected_indices.load(low), selected_indices.load(high));
        let sort_key = |index: u16| (segment.load_ordered(index.into(), key_order), index);
        if sort_key(high_index) < sort_key(low_index) {
            selected_indices.store(low, high_index);
            selected_indices.store(high, low_index);
        }
    });
}

/// A copy of the segment's description and of the key order, at the start of shared memory. The threads
/// reload both after the selection, so neither occupies registers while the threads hold their keys.
#[derive(Clone, Copy)]
struct SharedSegmentState<K> {
    segment: Shared<u64>,
    key_order: Shared<K>,
}

impl<K: Key> SharedSegmentState<K> {
    /// Returns the state's location in this block's shared memory.
    ///
    /// # Safety
    ///
    /// The launch must provide the shared memory of [`BlockMemory`].
    #[inline(always)]
    unsafe fn carve() -> Self {
        let segment = Shared::carve(0, Segment::<K>::SHARED_WORDS);
        Self {
            segment,
            key_order: Shared::carve(const { Segment::<K>::SHARED_WORDS * 8 }, KeyOrder::<K>::SHARED_WORDS),
        }
    }

    /// Stores `segment` and `key_order` if this is thread 0. Any thread can load them after the next block
    /// barrier.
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

/// Reloads the keys of the candidate buffer from global memory. This is needed if a thread's keys did not fit
/// in the staging area, so that the thread could add only their indices to the buffer. Returns the number of
/// candidates, as [`CandidateBuffer::reload_missing_keys`] does. Each key is clamped to `bound`, in case it
/// has changed since the first load.
///
/// # Safety
///
/// All threads of the block must call this function together, with the same `count`, after a barrier that
/// follows the last addition to `candidates`.
#[inline(always)]
unsafe fn complete_candidates<K: Key, const THREADS: u32>(
    candidates: CandidateBuffer<K::Ordered>,
    segment: &Segment<'_, K>,
    shared_state: SharedSegmentState<K>,
    bound: KeyInterval<K::Ordered>,
    count: u32,
) -> u32 {
    let (segment, _) = segment.load_from_shared(shared_state.segment);
    candidates.reload_missing_keys::<THREADS>(count, |index| {
        segment.load_ordered(index, shared_state.key_order()).max(bound.min).min(bound.max)
    })
}
