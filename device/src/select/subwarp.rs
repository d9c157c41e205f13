//! Selects up to 8 of up to 256 contiguous keys with a [subwarp] of eight or four lanes, so that one warp
//! handles four or eight segments. Such shapes are typical of expert routing.
//!
//! 1. *Load* the keys into registers, 16 bytes at a time if they are aligned.
//! 2. *Find the k-th key* exactly, with a sorting network. Unlike [`warp`](super::warp), this algorithm needs
//!    no bound and no fallback.
//! 3. *List* the indices of the selected keys in shared memory. Ties are always broken by index.
//! 4. *Write* the items. If the output is sorted, each item goes to the position of its rank.
//!
//! With one warp per segment, most instructions would go to steps that take as long for 64 keys as for 256.
//! Here several segments share the cost of those steps.
//!
//! If the keys change while the kernel runs, the result is wrong, but no access is out of bounds, because the
//! list of indices depends only on the keys that step 1 has loaded.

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

/// The subwarp kernel's entry point. Each subwarp of `LANES` threads selects from one segment.
///
/// # Safety
///
/// * The kernel must be launched with [`SubwarpPolicy::THREADS`] threads per block, and with
///   [`SubwarpPolicy::SEGMENT_BYTES`] of dynamic shared memory for each segment of a block.
/// * `params` must describe live device memory, with at least one segment.
/// * Each segment must be contiguous, have at most `ITEMS × LANES` keys, and select at most
///   [`SubwarpPolicy::MAX_K`] items.
#[inline(always)]
pub unsafe fn run<K: Key<Ordered = u32>, const ITEMS: usize, const LANES: u32>(params: &KernelParams) {
    let subwarp_index = thread::index() / LANES;
    let segment_index = thread::block_index() * (SubwarpPolicy::THREADS / LANES) + subwarp_index;
    // Subwarps past the last segment must still take part in the shuffles. They read the last segment, but
    // select nothing.
    let has_segment = segment_index < params.num_segments;
    let segment = Segment::<K>::new(params, segment_index.min(params.num_segments - 1).into());
    let k = if has_segment { segment.selected_count() } else { 0 };
    if has_segment {
        segment.fill_padding(subwarp::lane::<LANES>(), LANES);
    }
    let base_offset = subwarp_index * SubwarpPolicy::SEGMENT_BYTES;
    // SAFETY: the list is within this subwarp's part of the shared memory that the launch provides.
    let selected_indices = unsafe { Shared::carve(base_offset + SubwarpPolicy::SELECTED_OFFSET, MAX_K) };
    // SAFETY: the items are at the start of this subwarp's part. Keys of up to 32 bits are packed together
    // with their indices, so the second offset, which is for a separate array of indices, is unused.
    let sort_items = unsafe { SharedItems::carve(base_offset, base_offset, MAX_K) };

    let key_order = KeyOrder::from_params(params);
    // SAFETY: no lane has exited, and the warp has reconverged after the branches above.
    let tile = unsafe { SubwarpTile::<K, ITEMS, LANES>::load_segment(segment.keys(), key_order) };
    // SAFETY: all lanes are here. `k` is at most the segment's length, and the caller guarantees that it is
    // at most `MAX_K`.
    unsafe {
        tile.store_best_indices(k, TiePreference::from_flags(params.flags, segment.len()), selected_indices)
    };
    // SAFETY: all lanes are here.
    unsafe { warp::sync(warp::FULL_MASK) };
    // SAFETY: all lanes are here, and the barrier above completes the list.
    unsafe { write::<K, LANES>(&segment, key_order, k, selected_indices, sort_items) };
}

/// One lane's portion of a segment's keys. As in CUB, these keys are called the lane's *items*, whether or
/// not they are selected, and are numbered `0..ITEMS`. The segment's 16-byte vectors are assigned to the
/// lanes of the subwarp round-robin, so each lane's items are in ascending order of index.
struct SubwarpTile<K: Key, const ITEMS: usize, const LANES: u32> {
    /// The lane's ordered keys, padded with the worst possible key.
    ordered_keys: [K::Ordered; ITEMS],
    /// The number of items before the padding.
    valid_count: u32,
}

impl<K: Key, const ITEMS: usize, const LANES: u32> SubwarpTile<K, ITEMS, LANES> {
    const KEYS_PER_VECTOR: u32 = K::PER_VEC16 as u32;
    /// The distance, in keys, between two consecutive vectors of the same lane.
    const VECTOR_STRIDE: u32 = Self::KEYS_PER_VECTOR * LANES;

    /// Returns the index in the segment of item `item` of lane `lane`.
    #[inline(always)]
    fn key_index(lane: u32, item: u32) -> u32 {
        // For each whole vector before `item`, the last term skips one vector of each of the other lanes.
        lane * Self::KEYS_PER_VECTOR + item + (item & !(Self::KEYS_PER_VECTOR - 1)) * (LANES - 1)
    }

    /// Loads this lane's part of the keys of a segment.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together.
    #[inline(always)]
    unsafe fn load_segment(segment_keys: Global<K>, key_order: KeyOrder<K>) -> Self {
        const { assert!(ITEMS <= 32 && ITEMS.is_multiple_of(K::PER_VEC16)) };
        let first_index = Self::key_index(subwarp::lane::<LANES>(), 0);
        let remaining_keys = (segment_keys.len() as u32).saturating_sub(first_index);
        let valid_count = remaining_keys / Self::VECTOR_STRIDE * Self::KEYS_PER_VECTOR
            + (remaining_keys % Self::VECTOR_STRIDE).min(Self::KEYS_PER_VECTOR);
        let lane_keys = segment_keys.slice(first_index.into(), remaining_keys.into());
        let item_offset = |item: usize| u64::from(Self::key_index(0, item as u32));

        let worst_key = key_order.worst_key();
        let mut keys = [worst_key; ITEMS];
        let has_whole_vectors =
            lane_keys.elements_to_align16() == 0 && valid_count.is_multiple_of(Self::KEYS_PER_VECTOR);
        if warp::all(warp::FULL_MASK, has_whole_vectors) {
            let padding = Vec16::from_fn(|_| worst_key);
            // All loads are issued before the first vector is unpacked, so that they are in flight together.
            // Only the first `ITEMS / K::PER_VEC16` vectors are used, but an array's length cannot be such an
            // expression.
            let mut vectors = [padding; ITEMS];
            for (i, vector) in vectors[..ITEMS / K::PER_VEC16].iter_mut().enumerate() {
                if i as u32 * Self::KEYS_PER_VECTOR < valid_count {
                    *vector = lane_keys.load16_once(item_offset(i * K::PER_VEC16));
                }
            }
            for (item, key) in keys.iter_mut().enumerate() {
                *key = vectors[item / K::PER_VEC16].get(item % K::PER_VEC16);
            }
        } else {
            // These loads go through the L1 cache, since several of them read the same 32-byte sector.
            for (item, key) in keys.iter_mut().enumerate() {
                if (item as u32) < valid_count {
                    *key = lane_keys.load(item_offset(item));
                }
            }
        }
        Self { ordered_keys: key_order.ordered_array(&keys), valid_count }
    }

    /// Stores the indices of the subwarp's `k` best keys in `list`, in no particular order. `preference`
    /// [breaks ties](crate::primitives::ties) by index.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together. The lanes of one subwarp must pass the same `k`, which
    /// must exceed neither [`MAX_K`] nor the length of their segment. They must also pass the same `list`,
    /// with space for `k` indices.
    #[inline(always)]
    unsafe fn store_best_indices(&self, k: u32, preference: TiePreference, list: Shared<u32>) {
        let kth_key = subwarp::kth_smallest::<_, ITEMS, LANES>(&self.ordered_keys, k);
        // Exclude the padding, which would tie with the k-th key if that is the worst possible key.
        let valid_mask = !u32::MAX.unbounded_shl(if k == 0 { 0 } else { self.valid_count });
        let mut selected_mask =
            ItemSet::matching(&self.ordered_keys, |ordered| ordered <= kth_key).low_word() & valid_mask;
        let (mut offset, mut total) = subwarp::exclusive_sum::<LANES>(selected_mask.count_ones());
        if !warp::all(warp::FULL_MASK, total == k) {
            // At least one of this warp's segments has more ties than it selects. Keep only the strictly
            // better keys in the mask, and choose the ties separately.
            let tie_mask =
                ItemSet::matching(&self.ordered_keys, |ordered| ordered == kth_key).low_word() & valid_mask;
            selected_mask ^= tie_mask;
            // SAFETY: the branch is uniform across the warp.
            (offset, total) = unsafe { subwarp::exclusive_sum::<LANES>(selected_mask.count_ones()) };
            // SAFETY: the branch is uniform across the warp. At most k keys are better than the k-th key, and
            // together with the ties there are at least k.
            unsafe { Self::store_tie_indices(tie_mask, preference, list.slice(total, k - total)) };
        }
        while selected_mask != 0 {
            let item = selected_mask.ilog2();
            list.store(offset, Self::key_index(subwarp::lane::<LANES>(), item));
            selected_mask ^= 1 << item;
            offset += 1;
        }
    }

    /// Fills `list` with the indices of the most preferred ties. `tie_mask` is the bitmask of this lane's
    /// ties.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together. The lanes of one subwarp must pass the same `list`, and
    /// must have enough ties between them to fill it.
    #[inline(always)]
    unsafe fn store_tie_indices(tie_mask: u32, preference: TiePreference, list: Shared<u32>) {
        // If larger indices are preferred, items, lanes and indices are counted from the end of the tile. The
        // tile's size is a power of two, so XORing an index with `mirror_mask` converts between the two ways
        // of counting.
        let (mut tie_mask, mirror_mask) = if preference.is_reversed() {
            (tie_mask.reverse_bits() >> (32 - ITEMS), ITEMS as u32 * LANES - 1)
        } else {
            (tie_mask, 0)
        };
        let lane = subwarp::lane::<LANES>() ^ (mirror_mask % LANES);
        // Each iteration takes the first remaining tie of the whole subwarp.
        for offset in 0..warp::reduce_max(warp::FULL_MASK, list.len()) {
            // A lane without ties gets item 32, whose index is past the end of the tile, so it never wins.
            let lane_first = Self::key_index(lane, tie_mask.trailing_zeros());
            // SAFETY: all lanes of the warp run the same number of iterations.
            let subwarp_first = unsafe { subwarp_reduce::<_, LANES>(lane_first, u32::min) };
            if lane_first == subwarp_first && offset < list.len() {
                list.store(offset, lane_first ^ mirror_mask);
                tie_mask &= tie_mask - 1;
            }
        }
    }
}

/// Writes the `k` items whose indices are in `list` to the output row. `sort_items` is scratch memory for
/// sorted output.
///
/// # Safety
///
/// All 32 lanes must call this function together, after a barrier that follows the last store to `list`. The
/// first `k` entries of `list` must be indices in `segment`, and `sort_items` must have space for [`MAX_K`]
/// items.
#[inline(always)]
unsafe fn write<K: Key, const LANES: u32>(
    segment: &Segment<'_, K>,
    key_order: KeyOrder<K>,
    k: u32,
    list: Shared<u32>,
    sort_items: SharedItems<K::Ordered>,
) {
    let slot_of = |i: usize| i as u32 * LANES + subwarp::lane::<LANES>();
    // Each item is an `(index, key)` pair. The slots from `k` onwards hold padding, which sorts last, because
    // it has the worst key and an index larger than any real one.
    let mut items = [(u32::from(u16::MAX), key_order.worst_key()); MAX_K as usize];
    let items = &mut items[..(MAX_K / LANES) as usize];
    for (i, (index, key)) in items.iter_mut().enumerate() {
        if slot_of(i) < k {
            *index = list.load(slot_of(i));
            *key = segment.keys().load((*index).into());
        }
    }
    let is_sorted = segment.flags().contains(Flags::SORTED);
    if is_sorted {
        for (i, &(index, key)) in items.iter().enumerate() {
            sort_items.set(slot_of(i), key_order.ordered(key), index);
        }
        // SAFETY: the flags are the same for all segments, so the branch is uniform across the warp.
        unsafe { warp::sync(warp::FULL_MASK) };
    }
    // `row` is a faster writer, which exists only if the call writes keys and 32-bit indices, and the kernel
    // has no options.
    let row = segment.key_index_row();
    for (i, &(index, key)) in items.iter().enumerate() {
        if slot_of(i) < k {
            let output_offset =
                if is_sorted { sort_items.rank_within(slot_of(i), 0, MAX_K) } else { slot_of(i) };
            match row {
                Some(row) => row.write(output_offset, index, key),
                None => segment.write_key(output_offset, index, key),
            }
        }
    }
}
