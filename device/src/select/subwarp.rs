//! Selects up to 8 of up to 256 contiguous keys with a [subwarp], so that one warp handles four or eight
//! segments. Such shapes are typical of expert routing.
//!
//! 1. *Load* the keys into registers, 16 bytes at a time if they are aligned.
//! 2. *Find the k-th key* exactly, with a sorting network. Unlike [`warp`](super::warp), this algorithm needs
//!    no bound and no fallback.
//! 3. *List* the indices of the selected keys in shared memory. Ties are always broken by index.
//! 4. *Write* the items. If the output is sorted, each item goes to the position of its rank.
//!
//! With one warp per segment, most instructions go to steps that take as long for 64 keys as for 256. Here
//! several segments share the cost of those steps.
//!
//! If the keys change while the kernel runs, the result is wrong, but no access is out of bounds, because the
//! list depends only on the first load.

use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::{Vec16, thread, warp};
use crate::primitives::item_set::ItemSet;
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::ties::TiePreference;
use crate::primitives::{subwarp, subwarp_reduce};
use cluster_topk_abi::params::{Flags, KernelParams};
use cluster_topk_abi::policy::SubwarpPolicy;

const MAX_K: u32 = SubwarpPolicy::MAX_K;

/// Selects from one segment with every `LANES` threads.
///
/// # Safety
///
/// Launched with blocks of [`SubwarpPolicy::THREADS`] threads and [`SubwarpPolicy::SEGMENT_BYTES`] of dynamic shared
/// memory for each segment; `params` describes live device memory. There is at least one segment. The keys of
/// each are contiguous, there are at most `ITEMS × LANES`, and at most [`SubwarpPolicy::MAX_K`] are selected.
#[inline(always)]
pub unsafe fn run<K: Key<Ordered = u32>, const ITEMS: usize, const LANES: u32>(params: &KernelParams) {
    let in_block = thread::index() / LANES;
    let number = thread::block_index() * (SubwarpPolicy::THREADS / LANES) + in_block;
    // Subwarps beyond the last segment must take part in the shuffles. They read the last segment, and select
    // nothing.
    let exists = number < params.num_segments;
    let segment = Segment::<K>::new(params, number.min(params.num_segments - 1).into());
    let k = if exists { segment.selected_count() } else { 0 };
    if exists {
        segment.fill_padding(subwarp::lane::<LANES>(), LANES);
    }
    let front = in_block * SubwarpPolicy::SEGMENT_BYTES;
    // SAFETY: this subwarp's part of the bytes that the launch provides.
    let selected = unsafe { Shared::carve(front + SubwarpPolicy::SELECTED_OFFSET, MAX_K) };
    // SAFETY: the front of that part. Keys of up to 32 bits need no separate memory for their indices.
    let sorted = unsafe { SharedItems::carve(front, front, MAX_K) };

    let key_order = KeyOrder::from_params(params);
    // SAFETY: no lane has left, and the branches have ended.
    let tile = unsafe { SubwarpTile::<K, ITEMS, LANES>::load(segment.keys(), key_order) };
    // SAFETY: `k` is at most the length, and at most `MAX_K` by the caller's promise.
    unsafe { tile.store_best_indices(k, TiePreference::from_flags(params.flags, segment.len()), selected) };
    // SAFETY: all lanes are here.
    unsafe { warp::sync(warp::FULL_MASK) };
    // SAFETY: all lanes are here, and the list is complete.
    unsafe { write::<K, LANES>(&segment, key_order, k, selected, sorted) };
}

/// A lane's keys. The lanes take turns by vectors of 16 bytes, so a lane's items ascend by index.
struct SubwarpTile<K: Key, const ITEMS: usize, const LANES: u32> {
    /// The ordered keys, padded with that of the worst key there can be.
    ordered_keys: [K::Ordered; ITEMS],
    /// The number of items before the padding.
    valid_count: u32,
}

impl<K: Key, const ITEMS: usize, const LANES: u32> SubwarpTile<K, ITEMS, LANES> {
    /// Keys per vector.
    const KEYS_PER_VECTOR: u32 = K::PER_VEC16 as u32;
    /// Keys from one vector of a lane to its next.
    const VECTOR_STRIDE: u32 = Self::KEYS_PER_VECTOR * LANES;

    /// The index in the segment of a lane's item.
    #[inline(always)]
    fn key_index(lane: u32, item: u32) -> u32 {
        lane * Self::KEYS_PER_VECTOR + item + (item & !(Self::KEYS_PER_VECTOR - 1)) * (LANES - 1)
    }

    /// Loads this lane's part of the keys of a segment.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together.
    #[inline(always)]
    unsafe fn load(all: Global<K>, key_order: KeyOrder<K>) -> Self {
        const { assert!(ITEMS <= 32 && ITEMS.is_multiple_of(K::PER_VEC16)) };
        let first = Self::key_index(subwarp::lane::<LANES>(), 0);
        let left = (all.len() as u32).saturating_sub(first);
        let valid_count = left / Self::VECTOR_STRIDE * Self::KEYS_PER_VECTOR
            + (left % Self::VECTOR_STRIDE).min(Self::KEYS_PER_VECTOR);
        let own = all.slice(first.into(), left.into());
        let position = |item: usize| u64::from(Self::key_index(0, item as u32));

        let worst = key_order.worst_key();
        let mut keys = [worst; ITEMS];
        let has_whole_vectors =
            own.elements_to_align16() == 0 && valid_count.is_multiple_of(Self::KEYS_PER_VECTOR);
        if warp::all(warp::FULL_MASK, has_whole_vectors) {
            let padding = Vec16::from_fn(|_| worst);
            // All loads are issued before the first vector is unpacked, so that they are in flight together.
            let mut vectors = [padding; ITEMS];
            for (nth, vector) in vectors[..ITEMS / K::PER_VEC16].iter_mut().enumerate() {
                if nth as u32 * Self::KEYS_PER_VECTOR < valid_count {
                    *vector = own.load16_once(position(nth * K::PER_VEC16));
                }
            }
            for (item, key) in keys.iter_mut().enumerate() {
                *key = vectors[item / K::PER_VEC16].get(item % K::PER_VEC16);
            }
        } else {
            // These loads go through the L1 cache, since several of them read the same sector.
            for (item, key) in keys.iter_mut().enumerate() {
                if (item as u32) < valid_count {
                    *key = own.load(position(item));
                }
            }
        }
        Self { ordered_keys: key_order.ordered_array(&keys), valid_count }
    }

    /// Stores the indices of the `k` best keys of the subwarp in `list`, in any order.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together. Those of a subwarp have the same `k`: at most [`MAX_K`], and at most
    /// the number of their keys.
    #[inline(always)]
    unsafe fn store_best_indices(&self, k: u32, preference: TiePreference, list: Shared<u32>) {
        let kth = subwarp::kth_smallest::<_, ITEMS, LANES>(&self.ordered_keys, k);
        // The padding ties with the k-th key if that is the worst there can be.
        let are_keys = !u32::MAX.unbounded_shl(if k == 0 { 0 } else { self.valid_count });
        let mut items = ItemSet::matching(&self.ordered_keys, |ordered| ordered <= kth).low_word() & are_keys;
        let (mut offset, mut total) = subwarp::exclusive_sum::<LANES>(items.count_ones());
        if !warp::all(warp::FULL_MASK, total == k) {
            // A segment of this warp has more ties than it selects.
            let tied = ItemSet::matching(&self.ordered_keys, |ordered| ordered == kth).low_word() & are_keys;
            items ^= tied;
            // SAFETY: the branch is the same in all lanes.
            (offset, total) = unsafe { subwarp::exclusive_sum::<LANES>(items.count_ones()) };
            // SAFETY: at most k keys are better than the k-th, and with the ties there are at least k.
            unsafe { Self::store_tie_indices(tied, preference, list.slice(total, k - total)) };
        }
        while items != 0 {
            let item = items.ilog2();
            list.store(offset, Self::key_index(subwarp::lane::<LANES>(), item));
            items ^= 1 << item;
            offset += 1;
        }
    }

    /// Fills `list` with the indices of the preferred ties. `tied` is the bit mask of this lane's ties.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together. Those of a subwarp have the same list, and enough ties to fill it.
    #[inline(always)]
    unsafe fn store_tie_indices(tied: u32, preference: TiePreference, list: Shared<u32>) {
        // If larger indices are preferred, items, lanes and indices are counted from the end of the tile.
        let (mut tied, mirror) = if preference.is_reversed() {
            (tied.reverse_bits() >> (32 - ITEMS), ITEMS as u32 * LANES - 1)
        } else {
            (tied, 0)
        };
        let lane = subwarp::lane::<LANES>() ^ (mirror % LANES);
        for offset in 0..warp::reduce_max(warp::FULL_MASK, list.len()) {
            // A lane without ties has item 32, whose index is beyond the tile.
            let own = Self::key_index(lane, tied.trailing_zeros());
            // SAFETY: the trip count is the same in all lanes.
            let least = unsafe { subwarp_reduce::<_, LANES>(own, u32::min) };
            if own == least && offset < list.len() {
                list.store(offset, own ^ mirror);
                tied &= tied - 1;
            }
        }
    }
}

/// Writes the `k` items whose indices are in `list`. `sorted` is scratch memory.
///
/// # Safety
///
/// All 32 lanes call it together, after a barrier that follows the stores to the list.
#[inline(always)]
unsafe fn write<K: Key, const LANES: u32>(
    segment: &Segment<'_, K>,
    key_order: KeyOrder<K>,
    k: u32,
    list: Shared<u32>,
    sorted: SharedItems<K::Ordered>,
) {
    let offset = |nth: usize| nth as u32 * LANES + subwarp::lane::<LANES>();
    // Items beyond the k-th are padding, which ranks last.
    let mut items = [(u32::from(u16::MAX), key_order.worst_key()); MAX_K as usize];
    let items = &mut items[..(MAX_K / LANES) as usize];
    for (nth, (index, key)) in items.iter_mut().enumerate() {
        if offset(nth) < k {
            *index = list.load(offset(nth));
            *key = segment.keys().load((*index).into());
        }
    }
    let sorts = segment.flags().contains(Flags::SORTED);
    if sorts {
        for (nth, &(index, key)) in items.iter().enumerate() {
            sorted.set(offset(nth), key_order.ordered(key), index);
        }
        // SAFETY: the flags are the same in all lanes.
        unsafe { warp::sync(warp::FULL_MASK) };
    }
    let row = segment.key_index_row();
    for (nth, &(index, key)) in items.iter().enumerate() {
        if offset(nth) < k {
            let to = if sorts { sorted.rank_within(offset(nth), 0, MAX_K) } else { offset(nth) };
            match row {
                Some(row) => row.write(to, index, key),
                None => segment.write_key(to, index, key),
            }
        }
    }
}
