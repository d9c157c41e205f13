//! Selects the k best of up to 1,024 keys with one warp, which holds the whole segment in registers. It needs
//! no block barrier.
//!
//! 1. *Bound.* Each lane divides its keys into groups: one group for k up to 16, four for k up to 32, and
//!    eight for k up to 128 (or up to 64, if the lane has at most eight keys). The best key of a group is its
//!    *delegate*. If at least k delegates pass a bound, then at least k keys do. The warp finds such a bound
//!    by removing the best delegate k times, or by bisection. For larger k it uses no bound.
//! 2. *If there are few candidates* (up to 96, or up to 256 if k is above 64), they are copied to shared
//!    memory, and the stage `candidates` writes the best of them. Usually only a few more than k keys pass
//!    the bound. As a special case, if at least k keys equal the best key, the warp takes k of them in index
//!    order.
//! 3. *If there are more candidates*, bisection finds the k-th key exactly, and ballots assign the output
//!    offsets.
//!
//! If the call asks for a deterministic set or for sorted output, ties are broken by index. Otherwise any of
//! the tied keys may be selected.
//!
//! Each key is loaded once. If the keys change while the kernel runs, the result is wrong, but no access is
//! out of bounds.

mod memory;
mod tile;

use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::{Scalar, opaque, warp};
use crate::output::list::write_of_warp;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::set::Set;
use crate::primitives::sort::sort;
use crate::primitives::ties::Preference;
use crate::primitives::warp_tile::Tile;
use crate::stages::candidates::{FEW, Staged};
use cluster_topk_abi::params::{Flags, KernelParams};
use cluster_topk_abi::policy::WarpMemory;
use memory::Memory;
use tile::select_equal;

/// Selects segment `block index × WARPS + warp index`.
///
/// # Safety
///
/// Launched with blocks of `32 × WARPS` threads and [`WarpMemory`] for each warp as dynamic shared memory, of
/// [`warp_bytes`](cluster_topk_abi::params::LaunchParams::warp_bytes); `params` describes live device memory,
/// and no segment is longer than `32 × ITEMS` keys.
#[inline(always)]
pub unsafe fn run<K: Key, const ITEMS: usize, const WARPS: u32>(params: &KernelParams) {
    let number = u64::from(thread::block_index()) * u64::from(WARPS) + u64::from(thread::warp_index());
    if number >= u64::from(params.num_segments) {
        return;
    }
    let segment = Segment::<K>::of(params, number);
    let front = thread::warp_index() * params.launch.warp_bytes;
    let list = front + const { WarpMemory::of(<K::Ordered as Scalar>::BYTES, ITEMS as u32).list() };
    // SAFETY: all lanes are here.
    unsafe { select::<K, ITEMS>(params, Segment { list, ..segment }, front) };
    write_of_warp::<K>(params, number as u32, front, list);
}

/// [`run`] with the warps of the planner's blocks, for a tile of `ITEMS × LANES` keys.
///
/// # Safety
///
/// As for [`run`].
#[inline(always)]
pub unsafe fn run_tile<K: Key, const ITEMS: usize, const LANES: u32>(params: &KernelParams) {
    const { assert!(LANES == WARP) };
    run::<K, ITEMS, { WarpMemory::WARPS_PER_BLOCK }>(params)
}

/// [`run`] by the method for the segment's length. Another launch takes segments of more than 1,024 keys.
///
/// # Safety
///
/// As for [`run`] with 32 `ITEMS`, for segments of any length.
#[inline(always)]
pub unsafe fn run_by_length<K: Key, const WARPS: u32>(params: &KernelParams) {
    let number = (thread::block_index() * WARPS + thread::warp_index()).min(params.num_segments - 1);
    match Segment::<K>::whole(params, number.into()).len() {
        ..=256 => run::<K, 8, WARPS>(params),
        257..=1024 => run::<K, 32, WARPS>(params),
        _ => {}
    }
}

/// # Safety
///
/// As for [`run`]. All lanes call it together; the warp's shared memory starts at byte `front`.
#[inline(always)]
unsafe fn select<K: Key, const ITEMS: usize>(params: &KernelParams, segment: Segment<'_, K>, front: u32) {
    let (len, k) = (segment.len(), segment.selected());
    segment.fill(thread::lane(), WARP);
    let sorted = params.flags.contains(Flags::SORTED);
    let preference = Preference::of(params.flags, len);
    let memory @ Memory { selected, items, .. } = Memory::<K::Ordered, ITEMS>::carve(front);
    let selects = k < len;
    if selects || sorted {
        if k == 0 {
            return;
        }
        let candidates = memory.candidates(k);
        let key_order = KeyOrder::of(params);
        let held = segment.ordered_keys::<ITEMS, WARP>(thread::lane(), key_order);
        let tile = Tile { held, left: segment.left(thread::lane()) };
        let (mut bound, is_best) = tile.bound(k, K::ONES.widened());
        // What is held beyond the last key must not be within the bound.
        let is_bounded = bound < KeyOrder::<K>::least_worst();
        warp::sync(warp::ALL);
        let mut count = if len <= FEW { len } else { u32::MAX };
        if is_bounded {
            let staged = Staged::<_, ITEMS, WARP>::new(
                &tile.held,
                bound,
                memory.staging,
                ITEMS as u32,
                thread::lane(),
            );
            if is_best {
                return write_equal::<K, ITEMS>(&segment, staged.items, k, preference, selected);
            }
            candidates.add(&staged, thread::lane());
            warp::sync(warp::ALL);
            count = candidates.count();
            if count > candidates.capacity {
                (bound, count) =
                    tile.thin_out(staged, candidates, bound, k, Preference::of(params.flags, opaque(len)));
            }
        } else if len <= FEW {
            tile.each_of_few(|item, ordered| candidates.items.set(item, ordered, item));
            warp::sync(warp::ALL);
        }
        if count <= candidates.capacity {
            return candidates.write_best(&segment, key_order, count, k, bound);
        }
        let store = |offset, index, ordered| {
            if sorted { items.set(offset, ordered, index) } else { selected.store(offset, index) }
        };
        tile.select(bound, k, preference, store);
        warp::sync(warp::ALL);
        if sorted {
            sort::<WARP>(k, |low, high| items.exchange(low, high));
        }
    }
    segment.write_listed(thread::lane(), WARP, k, |offset| memory.index(offset, sorted, selects));
}

/// Writes k of the keys that all equal the best one. `equal` are those of this lane.
///
/// # Safety
///
/// All lanes call it together, with at least k keys between them. Nobody reads the staged keys any more,
/// whose place `selected` takes.
#[inline(always)]
unsafe fn write_equal<K: Key, const ITEMS: usize>(
    segment: &Segment<'_, K>,
    equal: Set,
    k: u32,
    preference: Preference,
    selected: Shared<u32>,
) {
    warp::sync(warp::ALL);
    select_equal::<ITEMS>(equal, k, preference, |offset, index| selected.store(offset, index));
    warp::sync(warp::ALL);
    segment.write_listed(thread::lane(), WARP, k, |offset| selected.load(offset));
}
