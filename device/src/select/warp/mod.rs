//! Selects the k best keys of a segment with one warp, which holds all keys in registers: up to 1,024. It needs no block barrier.
//!
//! 1. *Bound.* Each lane divides its keys into groups: one for k up to 16, four for k up to 32, eight for k up to 128 (64 if it has no more
//!    than eight keys). The best key of a group is its *delegate*. If at least k delegates are within a bound, so are at least k keys. Such a bound is
//!    found by removing the best delegate k times, or by bisection. For larger k there is no bound.
//! 2. *Few candidates*: up to 96, or 256 if k is more than 64. Keys within the bound, usually few more than k, are copied to shared memory, and the best
//!    of them are written: see the module `candidates`.
//!    If at least k keys equal the best one, they are taken from these in the order of their indices instead.
//! 3. *More candidates.* Bisection finds the k-th key exactly, and ballots assign the offsets.
//!
//! If the call asks for a deterministic set or for sorted output, ties at the k-th key are selected by index. Otherwise it may be any of
//! them.
//!
//! The selection loads each key once. If keys change while the kernel runs, the result is wrong, but no access is out of bounds.

pub(crate) mod bound;
pub(super) mod candidates;
mod tile;
mod write_best;

use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::{Scalar, opaque, warp};
use crate::output::list::write_of_warp;
use crate::primitives::items::Items;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::sort::sort;
use crate::primitives::ties::Preference;
use candidates::{Candidates, FEW, Staged};
use cluster_topk_abi::params::{Flags, KernelParams};
use cluster_topk_abi::policy::WarpMemory;
use tile::{Tile, select_equal};

/// Selects segment `block index × WARPS + warp index`.
///
/// # Safety
///
/// Launched with blocks of `32 × WARPS` threads and [`WarpMemory`] for each warp as dynamic shared memory, of
/// [`warp_bytes`](cluster_topk_abi::params::LaunchParams::warp_bytes); `params` describes live device memory, and no segment is longer than `32 × ITEMS` keys.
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
    write_of_warp::<K>(params, number as u32, (front, list));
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
    let memory = const { WarpMemory::of(<K::Ordered as Scalar>::BYTES, ITEMS as u32) };
    let sorted = params.flags.contains(Flags::SORTED);
    let preference = Preference::of(params.flags, segment.len());
    // SAFETY: this warp's part of the bytes that the launch provides; the candidates' are not used any more once it is.
    let selected = unsafe { Shared::<u32>::carve(front + memory.staged, ITEMS as u32 * WARP) };
    // SAFETY: as above, where the output is sorted.
    let items = unsafe {
        Items::<K::Ordered>::carve(front + memory.staged, front + memory.sorted_indices, ITEMS as u32 * WARP)
    };
    let selects = k < len;
    if selects || sorted {
        if k == 0 {
            return;
        }
        // SAFETY: the front of this warp's part of the bytes that the launch provides.
        let candidates = unsafe {
            let (words, indices) = (front + memory.candidates, front + memory.indices);
            Candidates::<K::Ordered>::carve(words, indices, memory.capacity(k), front)
        };
        let staging = Shared::carve(front + memory.staged, ITEMS as u32 * WARP);
        if thread::lane() == 0 {
            candidates.clear();
        }
        let key_order = KeyOrder::of(params);
        // SAFETY: all lanes are here.
        let held = unsafe { segment.ordered_keys::<ITEMS, WARP>(thread::lane(), key_order) };
        let tile = Tile { held, left: segment.left(thread::lane()) };
        // SAFETY: all lanes are here: what was branched on is the same for the whole warp.
        let (mut bound, is_best) = unsafe { tile.bound(k, K::ONES.widened()) };
        // What is held beyond the last key must not be within the bound.
        let is_bounded = bound < KeyOrder::<K>::least_worst();
        warp::sync(warp::ALL);
        let mut count = if len <= FEW { len } else { u32::MAX };
        if is_bounded {
            let staged =
                Staged::<_, ITEMS, WARP>::new(&tile.held, bound, staging, ITEMS as u32, thread::lane());
            if is_best {
                // SAFETY: the copies of the keys are not needed, and the indices go to the same place.
                unsafe { warp::sync(warp::ALL) };
                let store = |offset, index| selected.store(offset, index);
                // SAFETY: at least k keys are within the bound, and so equal it.
                unsafe { select_equal::<ITEMS>(staged.items, k, preference, store) };
                // SAFETY: the branch is the same in all lanes.
                unsafe { warp::sync(warp::ALL) };
                segment.write_listed(thread::lane(), WARP, k, |offset| selected.load(offset));
                return;
            }
            candidates.add(&staged, thread::lane());
            warp::sync(warp::ALL);
            count = candidates.count();
            if count > candidates.capacity {
                (bound, count) =
                    tile.thin_out(staged, candidates, (bound, k, Preference::of(params.flags, opaque(len))));
            }
        } else if len <= FEW {
            tile.each_of_few(|item, ordered| candidates.items.set(item, ordered, item));
            warp::sync(warp::ALL);
        }
        if count <= candidates.capacity {
            // SAFETY: as above, and at least k keys are within the bound.
            unsafe { candidates.write_best(&segment, key_order, (count, k, bound)) };
            return;
        }
        let store = |offset, index, ordered| {
            if sorted {
                items.set(offset, ordered, index);
            } else {
                selected.store(offset, index);
            }
        };
        // SAFETY: all lanes are here; the candidates are not looked at again.
        unsafe { tile.select(bound, k, preference, store) };
        warp::sync(warp::ALL);
        if sorted {
            // SAFETY: the selected items have been written.
            unsafe { sort::<WARP>(k, |low, high| items.exchange(low, high)) };
        }
    }
    segment.write_listed(thread::lane(), WARP, k, |offset| {
        if sorted {
            items.index(offset)
        } else if selects {
            selected.load(offset)
        } else {
            offset
        }
    });
}
