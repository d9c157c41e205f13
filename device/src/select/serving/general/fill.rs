//! Filling a block's slots with all of its keys, and loading single keys.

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

/// The ordered key of a slot without a key. Its preference is greater than any key's, so it is never
/// selected.
pub(super) const EMPTY_SLOT: u32 = u32::MAX;

/// The slots that are in use.
#[derive(Clone, Copy)]
pub(super) struct GeneralSlots {
    pub(super) count: u32,
    /// Whether they hold adjacent keys. Otherwise these are in any order, and their preferences lie behind
    /// all slots.
    pub(super) are_contiguous: bool,
    /// The index of the first of adjacent keys. It wraps around if empty slots precede key 0.
    pub(super) first_index: u32,
    /// Whether the keys are in global memory only.
    pub(super) are_in_global_memory: bool,
}

impl GeneralSlots {
    pub(super) const IN_GLOBAL_MEMORY: Self = Self { are_in_global_memory: true, ..Self::for_candidates(0) };

    /// Those of `count` candidates.
    #[inline(always)]
    pub(super) const fn for_candidates(count: u32) -> Self {
        Self { count, are_contiguous: false, first_index: 0, are_in_global_memory: false }
    }
}

/// The keys of a row as aligned vectors of 16 bytes. The keys before and behind these are its *edges*; all
/// keys are, unless they are adjacent.
pub(super) struct AlignedVectors<K> {
    pub(super) address: u64,
    /// The keys before them.
    pub(super) head_len: u32,
    pub(super) count: u32,
    key_type: PhantomData<K>,
}

impl<K: Key> AlignedVectors<K> {
    pub(super) const KEYS_PER_VECTOR: u32 = K::PER_VEC16 as u32;

    #[inline(always)]
    pub(super) fn new(window: &Segment<'_, K>, are_adjacent: bool) -> Self {
        let keys = window.keys();
        let len = window.len();
        let head_len = if are_adjacent { keys.elements_to_align16().min(len) } else { len };
        let address = window.address().wrapping_add(u64::from(head_len) * u64::from(K::BYTES));
        Self { address, head_len, count: (len - head_len) / Self::KEYS_PER_VECTOR, key_type: PhantomData }
    }

    /// # Safety
    ///
    /// These are the numbers that [`of`](Self::of) has given.
    #[inline(always)]
    pub(super) unsafe fn from_raw_parts(address: u64, head_len: u32, count: u32) -> Self {
        Self { address, head_len, count, key_type: PhantomData }
    }

    #[inline(always)]
    pub(super) fn keys(&self) -> Global<K> {
        // SAFETY: they lie within the window.
        unsafe { Global::new(self.address, u64::from(self.count) * u64::from(Self::KEYS_PER_VECTOR)) }
    }

    /// Loads those of the vectors `first`, `first + step`, … that lie below `end`, as the first does.
    #[inline(always)]
    fn load_batch(&self, first: u32, step: u32, end: u32) -> [Vec16; VECTORS_PER_BATCH] {
        let keys = self.keys().slice(u64::from(first) * u64::from(Self::KEYS_PER_VECTOR), u64::MAX);
        core::array::from_fn(|nth| match nth as u32 * step {
            0 => keys.load16_once(0),
            ahead => keys.load16_once_if_below((ahead * Self::KEYS_PER_VECTOR).into(), ahead, end - first),
        })
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// Puts a contiguous part of the keys into the slots. Whole vectors stay whole there, so the edges share
    /// theirs with empty slots.
    #[inline(always)]
    pub(super) fn fill_slots(&self, slots: &mut SharedRegion<u32>) -> (GeneralSlots, BiasedMinMax) {
        begin_stage!("hold");
        let window = self.window();
        let order = &self.params.order;
        let vectors = self.vectors();
        let per_vector = AlignedVectors::<K>::KEYS_PER_VECTOR;
        let len = window.len();
        let share = self.group.portion_per_block(vectors.count);
        let rank = self.group.rank;
        let first = vectors.count.min(rank * share);
        let end = vectors.count.min((rank + 1) * share);
        let front = if rank == 0 && vectors.head_len > 0 { per_vector } else { 0 };
        let first_index = (vectors.head_len + first * per_vector).wrapping_sub(front);
        let back = front + (end - first) * per_vector;
        let has_tail = rank + 1 == self.group.size && first_index.wrapping_add(back) < len;
        let count = back + if has_tail { per_vector } else { 0 };

        // The last threads load the edges, since they have the fewest vectors.
        let edge = THREADS - 1 - thread_index();
        let edge = if edge < front { edge } else { edge - front + back };
        let index = first_index.wrapping_add(edge);
        let of_edge =
            if edge < count && index < len { left_aligned_bits(window.keys().load(index.into())) } else { 0 };
        let slots = slots.get_mut();
        let mut extremes = BiasedMinMax::EMPTY;
        for next in strided(first + thread_index(), end, const { VECTORS_PER_BATCH as u32 * THREADS }) {
            for (nth, &vector) in vectors.load_batch(next, THREADS, end).iter().enumerate() {
                let number = next + nth as u32 * THREADS;
                for lane in (0..K::PER_VEC16 / 4).map(|quad| 4 * quad) {
                    if nth == 0 || number < end {
                        let four = core::array::from_fn(|nth| {
                            order.ordered_key(key_bits_in_vector::<K>(vector, lane + nth))
                        });
                        four.iter().for_each(|&ordered| extremes.include(ordered, order.infinity_wrap_bias));
                        slots.store16(front + (number - first) * per_vector + lane as u32, Vec16(four));
                    }
                }
            }
        }
        if edge < count {
            let ordered = if index < len { order.ordered_key(of_edge) } else { EMPTY_SLOT };
            extremes.include(ordered, order.infinity_wrap_bias);
            slots.store(edge, ordered);
        }
        (
            GeneralSlots {
                count,
                are_contiguous: true,
                first_index: first_index,
                are_in_global_memory: false,
            },
            extremes,
        )
    }

    /// Loads this thread's keys of the window one by one, `N` at a time. Calls `each` with the ordered key
    /// and the preference of those that are there.
    #[inline(always)]
    pub(super) fn for_each_global_key<const N: usize>(&self, mut each: impl FnMut(u32, u32)) {
        let window = &self.window();
        let order = &self.params.order;
        let preference = self.preference();
        let len = window.len();
        let mask = &window.mask;
        let reader = self.reader();
        let threads = self.reader().size * THREADS;
        // Warps take turns, so that the blocks have like shares of few keys, too.
        let first = (thread_index() & !(WARP_SIZE - 1)) * reader.size + reader.rank * WARP_SIZE + lane();
        for next in strided(first, len, N as u32 * threads) {
            let indices: [u32; N] = core::array::from_fn(|nth| next + nth as u32 * threads);
            let keys = indices.map(|index| load_key(window, index.min(len - 1)));
            for nth in 0..N {
                if indices[nth] < len
                    && !order.is_skipped(keys[nth])
                    && (!mask.is_present || mask.allows(indices[nth]))
                {
                    each(order.ordered_key(keys[nth]), preference.for_index(indices[nth]));
                }
            }
        }
    }
}

/// The bits of key `index`, in the highest ones of a word.
#[inline(always)]
pub(super) fn load_key<K: Key>(window: &Segment<'_, K>, index: u32) -> u32 {
    left_aligned_bits(window.keys.load(window.range.element(index)))
}
