//! Selects the k best of up to 1,024 keys with one warp, which holds the whole segment in registers. It needs
//! no block barrier.
//!
//! 1. *Bound.* Each lane divides its keys into groups: one group for k up to 16, four for k up to 32, and
//!    eight for k up to 128 (or up to 64, if the lane has at most eight keys). The best key of a group is its
//!    *delegate*. If at least k delegates pass a bound, then at least k keys do. The warp finds such a bound
//!    by removing the best delegate k times, or by bisection. For larger k it uses no bound.
//! 2. *With a bound*, the warp copies the keys that pass it, its *candidates*, to a buffer in shared memory,
//!    and selects from them there (see `stages::candidates`). The buffer holds 96 candidates, or 256 if k is
//!    above 64 and a lane has more than eight keys. Usually only a few more than k keys pass the bound. If
//!    the buffer overflows, the warp tightens the bound and refills the buffer. As a special case, if step 1
//!    finds that at least k delegates equal the best key, the warp takes k such keys in index order.
//! 3. *Without a bound*, a segment of up to 96 keys goes into the buffer whole. For a longer one, bisection
//!    finds the k-th key in the registers, and ballots assign the output offsets.
//!
//! If the call asks for a deterministic set or for sorted output, ties are broken by index. Otherwise any of
//! the tied keys may be selected.
//!
//! The selection loads each key only once. If the keys change while the kernel runs, the result is wrong, but
//! no access is out of bounds.

mod memory;
mod tile;

use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{Scalar, opaque, warp};
use crate::output::list::write_warp_list;
use crate::primitives::item_set::ItemSet;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::sort::bitonic_sort;
use crate::primitives::ties::TiePreference;
use crate::primitives::warp_tile::WarpTile;
use crate::stages::candidates::{MAX_FEW_CANDIDATES, StagedKeys};
use cluster_topk_abi::params::{Flags, KernelParams};
use cluster_topk_abi::policy::WarpMemory;
use memory::WarpSharedMemory;
use tile::select_ties;

/// The warp kernel's entry point. Each warp selects from segment `block index × WARPS + warp index`.
///
/// # Safety
///
/// * The kernel must be launched with `32 × WARPS` threads per block.
/// * The launch must provide a [`WarpMemory`] for each warp as dynamic shared memory, each of
///   [`smem_bytes_per_warp`](cluster_topk_abi::params::LaunchParams::smem_bytes_per_warp) bytes.
/// * `params` must describe live device memory.
/// * No segment may have more than `32 × ITEMS` keys.
#[inline(always)]
pub unsafe fn run<K: Key, const ITEMS: usize, const WARPS: u32>(params: &KernelParams) {
    let segment_index = u64::from(thread::block_index()) * u64::from(WARPS) + u64::from(thread::warp_index());
    if segment_index >= u64::from(params.num_segments) {
        return;
    }
    let segment = Segment::<K>::new(params, segment_index);
    let base_offset = thread::warp_index() * params.launch.smem_bytes_per_warp;
    // This kernel is compiled both with and without support for options, such as masks. With options,
    // `select` leaves the selected indices in a list at `list_offset` in shared memory, and `write_warp_list`
    // writes the output row. Without options, `select` writes the row, and `write_warp_list` does nothing.
    let list_offset =
        base_offset + const { WarpMemory::new(<K::Ordered as Scalar>::BYTES, ITEMS as u32).list_offset() };
    // SAFETY: the early return above is uniform across the warp, so all lanes are here.
    unsafe { select::<K, ITEMS>(params, Segment { list_offset, ..segment }, base_offset) };
    write_warp_list::<K>(params, segment_index as u32, base_offset, list_offset);
}

/// Calls [`run`] with [`WarpMemory::WARPS_PER_BLOCK`] warps per block, for segments of up to `ITEMS × LANES`
/// keys. `LANES` must be 32. It is a parameter only so that `kernels.rs` can instantiate this function in the
/// same way as [`subwarp::run`](super::subwarp::run).
///
/// # Safety
///
/// The conditions of [`run`] apply.
#[inline(always)]
pub unsafe fn run_tile<K: Key, const ITEMS: usize, const LANES: u32>(params: &KernelParams) {
    const { assert!(LANES == WARP_SIZE) };
    run::<K, ITEMS, { WarpMemory::WARPS_PER_BLOCK }>(params)
}

/// Calls [`run`] with 8 or 32 keys per lane, depending on the length of this warp's segment. It skips
/// segments of more than 1,024 keys, which another launch handles.
///
/// # Safety
///
/// The conditions of [`run`] apply with `ITEMS` = 32, except that segments may have any length.
#[inline(always)]
pub unsafe fn run_by_length<K: Key, const WARPS: u32>(params: &KernelParams) {
    let segment_index = (thread::block_index() * WARPS + thread::warp_index()).min(params.num_segments - 1);
    // A call can force the first and last few keys of a segment into the result. The keys between them are
    // the segment's *window*. The choice here depends on the full length, which `without_window` gives.
    match Segment::<K>::without_window(params, segment_index.into()).len() {
        ..=256 => run::<K, 8, WARPS>(params),
        257..=1024 => run::<K, 32, WARPS>(params),
        _ => {}
    }
}

/// Selects from `segment` with one warp, and writes the selected items.
///
/// # Safety
///
/// The conditions of [`run`] apply. All lanes must call this function together, and the warp's shared memory
/// must start at byte `base_offset`.
#[inline(always)]
unsafe fn select<K: Key, const ITEMS: usize>(
    params: &KernelParams,
    segment: Segment<'_, K>,
    base_offset: u32,
) {
    let (len, k) = (segment.len(), segment.selected_count());
    segment.fill_padding(thread::lane(), WARP_SIZE);
    let is_sorted = params.flags.contains(Flags::SORTED);
    let preference = TiePreference::from_flags(params.flags, len);
    let memory @ WarpSharedMemory { selected_indices, sort_items, .. } =
        WarpSharedMemory::<K::Ordered, ITEMS>::carve(base_offset);
    let needs_selection = k < len;
    if needs_selection || is_sorted {
        if k == 0 {
            return;
        }
        let candidates = memory.init_candidates(k);
        let key_order = KeyOrder::from_params(params);
        let keys = segment.load_ordered_tile::<ITEMS, WARP_SIZE>(thread::lane(), key_order);
        let tile = WarpTile { keys, remaining: segment.remaining_from(thread::lane()) };
        // `K::ONES.zero_extended()` is the largest possible ordered key.
        let (mut bound, bound_is_best_key) = tile.find_bound(k, K::ONES.zero_extended());
        // The bound is usable only if the padding past the end of the segment cannot pass it.
        let is_bounded = bound < KeyOrder::<K>::min_ordered_of_worst();
        warp::sync(warp::FULL_MASK);
        // The number of candidates in the buffer, or `u32::MAX` if the buffer is not used.
        let mut candidate_count = if len <= MAX_FEW_CANDIDATES { len } else { u32::MAX };
        if is_bounded {
            // Copy this lane's keys that pass the bound to the staging area, which has `ITEMS` slots per
            // lane.
            let staged = StagedKeys::<_, ITEMS, WARP_SIZE>::new(
                &tile.keys,
                bound,
                memory.staging,
                ITEMS as u32,
                thread::lane(),
            );
            if bound_is_best_key {
                return write_best_key_ties::<K, ITEMS>(
                    &segment,
                    staged.items,
                    k,
                    preference,
                    selected_indices,
                );
            }
            candidates.add(&staged, thread::lane());
            warp::sync(warp::FULL_MASK);
            candidate_count = candidates.count();
            if candidate_count > candidates.capacity {
                // `opaque` makes the compiler compute the preference again in this rare case, instead of
                // keeping it in registers.
                (bound, candidate_count) = tile.shrink_candidates(
                    staged,
                    candidates,
                    bound,
                    k,
                    TiePreference::from_flags(params.flags, opaque(len)),
                );
            }
        } else if len <= MAX_FEW_CANDIDATES {
            // There is no bound, but the segment is so short that all of its keys can be candidates.
            tile.for_each_short_segment_key(|index, ordered| candidates.items.set(index, ordered, index));
            warp::sync(warp::FULL_MASK);
        }
        if candidate_count <= candidates.capacity {
            return candidates.write_best(&segment, key_order, candidate_count, k, bound);
        }
        // The bound is too loose to filter with, and the segment is too long for the buffer, so select from
        // the keys in registers. The k-th key still passes `bound`, so the bisection can start from it.
        let store = |offset, index, ordered| {
            if is_sorted {
                sort_items.set(offset, ordered, index)
            } else {
                selected_indices.store(offset, index)
            }
        };
        tile.select_by_bisection(bound, k, preference, store);
        warp::sync(warp::FULL_MASK);
        if is_sorted {
            bitonic_sort::<WARP_SIZE>(k, |low, high| sort_items.compare_and_swap(low, high));
        }
    }
    segment.write_from_indices(thread::lane(), WARP_SIZE, k, |offset| {
        memory.selected_index(offset, is_sorted, needs_selection)
    });
}

/// Handles the case that at least `k` keys equal the best key, by writing the `k` most preferred of them.
/// `tied` holds the positions in this lane's tile of the keys that equal the best key.
///
/// # Safety
///
/// All lanes must call this function together, with at least `k` such keys in total. `selected_indices`
/// overlays the staging area, so the staged keys must not be read afterwards.
#[inline(always)]
unsafe fn write_best_key_ties<K: Key, const ITEMS: usize>(
    segment: &Segment<'_, K>,
    tied: ItemSet,
    k: u32,
    preference: TiePreference,
    selected_indices: Shared<u32>,
) {
    warp::sync(warp::FULL_MASK);
    select_ties::<ITEMS>(tied, k, preference, |offset, index| selected_indices.store(offset, index));
    warp::sync(warp::FULL_MASK);
    segment.write_from_indices(thread::lane(), WARP_SIZE, k, |offset| selected_indices.load(offset));
}
