//! Filling a block's slots with all of its keys, and loading single keys.

use super::super::keys::{BATCH, Extremes};
use super::{Row, lane, thread_index};
use crate::arch::global::Global;
use crate::arch::thread::WARP;
use crate::arch::{Vec16, begin_stage};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use crate::primitives::vectors::{bits_of, key_of_vector};
use core::marker::PhantomData;

/// The ordered key of a slot without a key. Its preference is greater than any key's, so it is never
/// selected.
pub(super) const EMPTY: u32 = u32::MAX;

/// The slots that are in use.
#[derive(Clone, Copy)]
pub(super) struct Slots {
    pub(super) count: u32,
    /// Whether they hold adjacent keys. Otherwise these are in any order, and their preferences lie behind
    /// all slots.
    pub(super) are_adjacent: bool,
    /// The index of the first of adjacent keys. It wraps around if empty slots precede key 0.
    pub(super) first: u32,
    /// Whether the keys are in global memory only.
    pub(super) are_unread: bool,
}

impl Slots {
    pub(super) const UNREAD: Self = Self { are_unread: true, ..Self::of_candidates(0) };

    /// Those of `count` candidates.
    #[inline(always)]
    pub(super) const fn of_candidates(count: u32) -> Self {
        Self { count, are_adjacent: false, first: 0, are_unread: false }
    }
}

/// The keys of a row as aligned vectors of 16 bytes. The keys before and behind these are its *edges*; all
/// keys are, unless they are adjacent.
pub(super) struct Vectors<K> {
    pub(super) address: u64,
    /// The keys before them.
    pub(super) head: u32,
    pub(super) count: u32,
    of: PhantomData<K>,
}

impl<K: Key> Vectors<K> {
    pub(super) const KEYS: u32 = K::PER_VEC16 as u32;

    #[inline(always)]
    pub(super) fn of(window: &Segment<'_, K>, are_adjacent: bool) -> Self {
        let keys = window.keys();
        let len = window.len();
        let head = if are_adjacent { keys.elements_to_align16().min(len) } else { len };
        let address = window.address().wrapping_add(u64::from(head) * u64::from(K::BYTES));
        Self { address, head, count: (len - head) / Self::KEYS, of: PhantomData }
    }

    /// # Safety
    ///
    /// These are the numbers that [`of`](Self::of) has given.
    #[inline(always)]
    pub(super) unsafe fn at(address: u64, head: u32, count: u32) -> Self {
        Self { address, head, count, of: PhantomData }
    }

    #[inline(always)]
    pub(super) fn keys(&self) -> Global<K> {
        // SAFETY: they lie within the window.
        unsafe { Global::new(self.address, u64::from(self.count) * u64::from(Self::KEYS)) }
    }

    /// Loads those of the vectors `first`, `first + step`, … that lie below `end`, as the first does.
    #[inline(always)]
    fn load(&self, first: u32, step: u32, end: u32) -> [Vec16; BATCH] {
        let keys = self.keys().slice(u64::from(first) * u64::from(Self::KEYS), u64::MAX);
        core::array::from_fn(|nth| match nth as u32 * step {
            0 => keys.load16_once(0),
            ahead => keys.load16_once_below((ahead * Self::KEYS).into(), ahead, end - first),
        })
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<'_, K, THREADS, IN_CLUSTER> {
    /// Puts a contiguous part of the keys into the slots. Whole vectors stay whole there, so the edges share
    /// theirs with empty slots.
    #[inline(always)]
    pub(super) fn hold(&self, slots: &mut Region<u32>) -> (Slots, Extremes) {
        begin_stage!("hold");
        let window = self.window();
        let order = &self.params.order;
        let vectors = self.vectors();
        let per_vector = Vectors::<K>::KEYS;
        let len = window.len();
        let share = self.group.share(vectors.count);
        let rank = self.group.rank;
        let first = vectors.count.min(rank * share);
        let end = vectors.count.min((rank + 1) * share);
        let front = if rank == 0 && vectors.head > 0 { per_vector } else { 0 };
        let first_index = (vectors.head + first * per_vector).wrapping_sub(front);
        let back = front + (end - first) * per_vector;
        let has_tail = rank + 1 == self.group.size && first_index.wrapping_add(back) < len;
        let count = back + if has_tail { per_vector } else { 0 };

        // The last threads load the edges, since they have the fewest vectors.
        let edge = THREADS - 1 - thread_index();
        let edge = if edge < front { edge } else { edge - front + back };
        let index = first_index.wrapping_add(edge);
        let of_edge = if edge < count && index < len { bits_of(window.keys().load(index.into())) } else { 0 };
        let slots = slots.get_mut();
        let mut extremes = Extremes::NONE;
        for next in strided(first + thread_index(), end, const { BATCH as u32 * THREADS }) {
            for (nth, &vector) in vectors.load(next, THREADS, end).iter().enumerate() {
                let number = next + nth as u32 * THREADS;
                for lane in (0..K::PER_VEC16 / 4).map(|quad| 4 * quad) {
                    if nth == 0 || number < end {
                        let four =
                            core::array::from_fn(|nth| order.ordered(key_of_vector::<K>(vector, lane + nth)));
                        four.iter().for_each(|&ordered| extremes.add(ordered, order.bias));
                        slots.store16(front + (number - first) * per_vector + lane as u32, Vec16(four));
                    }
                }
            }
        }
        if edge < count {
            let ordered = if index < len { order.ordered(of_edge) } else { EMPTY };
            extremes.add(ordered, order.bias);
            slots.store(edge, ordered);
        }
        (Slots { count, are_adjacent: true, first: first_index, are_unread: false }, extremes)
    }

    /// Loads this thread's keys of the window one by one, `N` at a time. Calls `each` with the ordered key
    /// and the preference of those that are there.
    #[inline(always)]
    pub(super) fn each_loose<const N: usize>(&self, mut each: impl FnMut(u32, u32)) {
        let window = &self.window();
        let order = &self.params.order;
        let preference = self.preference();
        let len = window.len();
        let mask = &window.mask;
        let reader = self.reader();
        let threads = self.reader().size * THREADS;
        // Warps take turns, so that the blocks have like shares of few keys, too.
        let first = (thread_index() & !(WARP - 1)) * reader.size + reader.rank * WARP + lane();
        for next in strided(first, len, N as u32 * threads) {
            let indices: [u32; N] = core::array::from_fn(|nth| next + nth as u32 * threads);
            let keys = indices.map(|index| load_key(window, index.min(len - 1)));
            for nth in 0..N {
                if indices[nth] < len && !order.skips(keys[nth]) && (!mask.is_there || mask.bit(indices[nth]))
                {
                    each(order.ordered(keys[nth]), preference.of_index(indices[nth]));
                }
            }
        }
    }
}

/// The bits of key `index`, in the highest ones of a word.
#[inline(always)]
pub(super) fn load_key<K: Key>(window: &Segment<'_, K>, index: u32) -> u32 {
    bits_of(window.keys.load(window.range.element(index)))
}
