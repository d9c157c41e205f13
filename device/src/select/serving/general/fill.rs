//! Loads keys from global memory: all of a block's keys into its slots, or single keys into registers.

use super::super::keys::{BiasedMinMax, VECTORS_PER_BATCH};
use super::{GeneralRow, lane, thread_index};
use crate::arch::global::Global;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Vec16, begin_stage};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use crate::primitives::vectors::{key_bits_in_vector, left_aligned_bits};
use core::marker::PhantomData;

/// The value of a slot that holds no key. A real key can have this value too, but an empty slot's [tie-break
/// preference](crate::primitives::ties) is greater than that of any real key, so the slot is never selected.
pub(super) const EMPTY_SLOT: u32 = u32::MAX;

/// Describes what a block's slots currently hold.
#[derive(Clone, Copy)]
pub(super) struct GeneralSlots {
    /// The number of slots in use.
    pub(super) count: u32,
    /// Whether the slots hold a contiguous range of the row. Otherwise they hold candidates in any order,
    /// whose preferences are stored in the second half of the slot region.
    pub(super) are_contiguous: bool,
    /// If the slots are contiguous, the index of the key in slot 0. It is a wrapped negative number if empty
    /// slots precede key 0.
    pub(super) first_index: u32,
    /// Whether the keys stay in global memory, so that each pass must reread them. The slots are then unused.
    pub(super) are_in_global_memory: bool,
}

impl GeneralSlots {
    pub(super) const IN_GLOBAL_MEMORY: Self = Self { are_in_global_memory: true, ..Self::for_candidates(0) };

    /// Describes slots that hold `count` candidates.
    #[inline(always)]
    pub(super) const fn for_candidates(count: u32) -> Self {
        Self { count, are_contiguous: false, first_index: 0, are_in_global_memory: false }
    }
}

/// The part of a row that can be loaded as aligned 16-byte vectors.
///
/// The keys before and after the vectors are the row's *edge keys*. In a row without vectors, such as one
/// whose keys are not contiguous in memory, every key is an edge key.
pub(super) struct AlignedVectors<K> {
    pub(super) address: u64,
    /// The number of the row's keys before the first vector. This differs from the fast path's *head*, whose
    /// keys are outside the row.
    pub(super) head_len: u32,
    /// The number of vectors.
    pub(super) count: u32,
    key_type: PhantomData<K>,
}

impl<K: Key> AlignedVectors<K> {
    pub(super) const KEYS_PER_VECTOR: u32 = K::PER_VEC16 as u32;

    /// Finds the aligned vectors in `window`. There are none unless `use_vectors` is set, which requires
    /// contiguous keys.
    #[inline(always)]
    pub(super) fn new(window: &Segment<'_, K>, use_vectors: bool) -> Self {
        let keys = window.keys();
        let len = window.len();
        let head_len = if use_vectors { keys.elements_to_align16().min(len) } else { len };
        let address = window.address().wrapping_add(u64::from(head_len) * u64::from(K::BYTES));
        Self { address, head_len, count: (len - head_len) / Self::KEYS_PER_VECTOR, key_type: PhantomData }
    }

    /// # Safety
    ///
    /// The arguments must be the fields of a value that [`new`](Self::new) has returned.
    #[inline(always)]
    pub(super) unsafe fn from_raw_parts(address: u64, head_len: u32, count: u32) -> Self {
        Self { address, head_len, count, key_type: PhantomData }
    }

    #[inline(always)]
    pub(super) fn keys(&self) -> Global<K> {
        // SAFETY: the vectors are within the window from which they were computed.
        unsafe { Global::new(self.address, u64::from(self.count) * u64::from(Self::KEYS_PER_VECTOR)) }
    }

    /// Loads the vectors `first`, `first + step`, and so on. A vector from `end` on is not loaded, and reads
    /// as zeros. `first` must be below `end`.
    #[inline(always)]
    fn load_batch(&self, first: u32, step: u32, end: u32) -> [Vec16; VECTORS_PER_BATCH] {
        let keys = self.keys().slice(u64::from(first) * u64::from(Self::KEYS_PER_VECTOR), u64::MAX);
        // "Once" is a cache hint that the keys are not read again.
        core::array::from_fn(|i| match i as u32 * step {
            0 => keys.load16_once(0),
            offset => keys.load16_once_if_below((offset * Self::KEYS_PER_VECTOR).into(), offset, end - first),
        })
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// Loads this block's contiguous part of the row into its slots, as ordered keys. Also returns the
    /// minimum and the maximum of the keys that this thread has loaded. The maximum has a
    /// [bias](BiasedMinMax) that excludes the worse of the two infinities.
    ///
    /// The vectors stay aligned in the slots, so the edge keys at each end are padded with empty slots to a
    /// whole vector.
    #[inline(always)]
    pub(super) fn fill_slots(&self, slot_region: &mut SharedRegion<u32>) -> (GeneralSlots, BiasedMinMax) {
        begin_stage!("hold");
        let window = self.window();
        let order = &self.params.order;
        let vectors = self.vectors();
        let keys_per_vector = AlignedVectors::<K>::KEYS_PER_VECTOR;
        let len = window.len();
        let vectors_per_block = self.group.portion_per_block(vectors.count);
        let rank = self.group.rank;
        let first = vectors.count.min(rank * vectors_per_block);
        let end = vectors.count.min((rank + 1) * vectors_per_block);
        // The first block also takes the keys before the vectors (the head), and the last block takes the
        // keys after them (the tail).
        let head_slots = if rank == 0 && vectors.head_len > 0 { keys_per_vector } else { 0 };
        let first_index = (vectors.head_len + first * keys_per_vector).wrapping_sub(head_slots);
        let tail_start = head_slots + (end - first) * keys_per_vector;
        let has_tail = rank + 1 == self.group.size && first_index.wrapping_add(tail_start) < len;
        let count = tail_start + if has_tail { keys_per_vector } else { 0 };

        // The last threads load the edge keys, because they have the fewest vectors to load.
        let edge_slot = THREADS - 1 - thread_index();
        let edge_slot = if edge_slot < head_slots { edge_slot } else { edge_slot - head_slots + tail_start };
        let index = first_index.wrapping_add(edge_slot);
        let edge_key = if edge_slot < count && index < len {
            left_aligned_bits(window.keys().load(index.into()))
        } else {
            0
        };
        let slot_region = slot_region.get_mut();
        let mut min_max = BiasedMinMax::EMPTY;
        for batch_start in strided(first + thread_index(), end, const { VECTORS_PER_BATCH as u32 * THREADS })
        {
            for (i, &vector) in vectors.load_batch(batch_start, THREADS, end).iter().enumerate() {
                let vector_index = batch_start + i as u32 * THREADS;
                for key_offset in (0..K::PER_VEC16 / 4).map(|quad| 4 * quad) {
                    if i == 0 || vector_index < end {
                        let ordered_keys = core::array::from_fn(|i| {
                            order.ordered_key(key_bits_in_vector::<K>(vector, key_offset + i))
                        });
                        ordered_keys
                            .iter()
                            .for_each(|&ordered| min_max.include(ordered, order.infinity_wrap_bias));
                        slot_region.store16(
                            head_slots + (vector_index - first) * keys_per_vector + key_offset as u32,
                            Vec16(ordered_keys),
                        );
                    }
                }
            }
        }
        if edge_slot < count {
            let ordered = if index < len { order.ordered_key(edge_key) } else { EMPTY_SLOT };
            min_max.include(ordered, order.infinity_wrap_bias);
            slot_region.store(edge_slot, ordered);
        }
        (GeneralSlots { count, are_contiguous: true, first_index, are_in_global_memory: false }, min_max)
    }

    /// Calls `visit(ordered_key, preference)` for each of this thread's keys in the [window](Self::window),
    /// except keys that are masked or skipped. The keys are loaded from global memory with scalar loads, `N`
    /// at a time.
    #[inline(always)]
    pub(super) fn for_each_global_key<const N: usize>(&self, mut visit: impl FnMut(u32, u32)) {
        let window = &self.window();
        let order = &self.params.order;
        let preference = self.preference();
        let len = window.len();
        let mask = &window.mask;
        let reader = self.reader();
        let threads = self.reader().block_count * THREADS;
        // Consecutive sets of 32 keys go to different blocks, so that even a short row is divided evenly.
        let first =
            (thread_index() & !(WARP_SIZE - 1)) * reader.block_count + reader.rank * WARP_SIZE + lane();
        for batch_start in strided(first, len, N as u32 * threads) {
            let indices: [u32; N] = core::array::from_fn(|i| batch_start + i as u32 * threads);
            let keys = indices.map(|index| load_key(window, index.min(len - 1)));
            for i in 0..N {
                if indices[i] < len
                    && !order.is_skipped(keys[i])
                    && (!mask.is_present || mask.allows(indices[i]))
                {
                    visit(order.ordered_key(keys[i]), preference.for_index(indices[i]));
                }
            }
        }
    }
}

/// Loads key `index` of `window`, and returns its bits. A 16-bit key is in the upper half of the result.
#[inline(always)]
pub(super) fn load_key<K: Key>(window: &Segment<'_, K>, index: u32) -> u32 {
    left_aligned_bits(window.keys.load(window.range.element(index)))
}
