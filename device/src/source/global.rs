//! The keys of a segment in global memory, divided among the blocks of a group.
//!
//! The blocks take turns: each warp reads a vector of 16 bytes per thread, and then skips the vectors that
//! the same warp of every other block reads. So each block has keys from everywhere in the segment: if the
//! best keys lie side by side, as in sorted input, no block gets them all. Keys before the first
//! 16-byte-aligned address and after the last whole vector are the *edges*, which the first block takes.

use super::marks::{self, Marks};
use super::{BATCH, Source};
use crate::arch::Vec16;
#[cfg(feature = "cluster")]
use crate::arch::bulk;
use crate::arch::global::Global;
use crate::arch::thread::{self, WARP};
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::signs::Signs;
use cluster_topk_abi::scrambled;

/// A vector in registers.
#[derive(Clone, Copy, Debug)]
pub struct Loaded {
    /// The keys.
    pub vector: Vec16,
    /// Its number among the vectors of the segment; beyond the last if it is none.
    pub number: u32,
}

/// The part of a segment's keys that a block of `THREADS` threads reads.
#[derive(Clone, Copy, Debug)]
pub struct Keys<'p, K: Key, const THREADS: u32> {
    segment: Segment<'p, K>,
    /// The keys from the first vector on, if they are contiguous.
    aligned: Global<K>,
    /// The map to ordered keys.
    pub key_order: KeyOrder<K>,
    signs: Signs,
    /// Keys in front of the first vector.
    head: u32,
    /// Vectors of the segment.
    vectors: u32,
    rank: u32,
    members: u32,
    is_shuffled: bool,
}

impl<'p, K: Key, const THREADS: u32> Keys<'p, K, THREADS> {
    const PER_VECTOR: u32 = K::PER_VEC16 as u32;

    /// The part of member `rank` of `members`.
    #[inline(always)]
    pub fn of(segment: &Segment<'p, K>, key_order: KeyOrder<K>, rank: u32, members: u32) -> Self {
        let aligned = if segment.is_contiguous() { segment.keys().elements_to_align16() } else { 0 };
        let head = aligned.min(segment.len());
        let vectors = (segment.len() - head) / Self::PER_VECTOR;
        let aligned = segment.keys().slice(head.into(), (segment.len() - head).into());
        let (segment, signs) = (*segment, Signs::KEPT);
        Self { segment, aligned, key_order, signs, head, vectors, rank, members, is_shuffled: false }
    }

    /// The same keys, which are loaded with or without their signs.
    #[inline(always)]
    pub fn with_signs(self, signs: Signs) -> Self {
        Self { signs, ..self }
    }

    /// The part of the same member if the order of the turns changes, so that no period of the keys puts the
    /// best ones into one block. The number of members is a power of two.
    #[inline(always)]
    pub fn shuffled(self) -> Self {
        Self { is_shuffled: true, ..self }
    }

    /// The number of vectors of the whole segment.
    #[inline(always)]
    pub fn vectors(&self) -> u32 {
        self.vectors
    }

    /// The index of the first key of vector `vector` of the segment.
    #[inline(always)]
    pub fn index_of(&self, vector: u32) -> u32 {
        self.head + vector * Self::PER_VECTOR
    }

    /// Loads the vectors with these numbers, each below [`Self::vectors`]. All loads are in flight together.
    /// Any thread.
    #[inline(always)]
    pub fn load<const N: usize>(&self, numbers: [u32; N]) -> [Vec16; N] {
        let vectors = if self.segment.is_contiguous() {
            let first = |number: u32| u64::from(number) * const { K::PER_VEC16 as u64 };
            numbers.map(|number| self.aligned.load16_once(first(number)))
        } else {
            numbers.map(|number| {
                Vec16::gather(|lane| self.segment.load_key(self.index_of(number) + lane as u32))
            })
        };
        self.signs.of_vectors::<K, N>(vectors)
    }

    /// The number of this thread's first vector.
    #[inline(always)]
    fn first(&self) -> u32 {
        (thread::index() & !(WARP - 1)) * self.members + self.rank * WARP + thread::lane()
    }

    /// Calls `each` with this thread's vectors, [`BATCH`] at a time. Any thread.
    #[inline(always)]
    pub fn each_batch(&self, mut each: impl FnMut(&[Loaded; BATCH])) {
        let (step, last) = (self.members * THREADS, self.vectors.wrapping_sub(1));
        let mut next = self.first();
        // The lanes of a warp have the same turn.
        let turn = |next: u32| {
            if self.is_shuffled {
                next ^ ((scrambled(next & !(self.members * WARP - 1)) >> 28 & (self.members - 1)) * WARP)
            } else {
                next
            }
        };
        while turn(next) < self.vectors {
            let numbers: [u32; BATCH] = core::array::from_fn(|nth| turn(next) + nth as u32 * step);
            // Beyond the end the last vector is loaded again: without a branch all loads are in flight
            // together.
            let vectors = self.load(numbers.map(|number| number.min(last)));
            let batch = core::array::from_fn(|nth| Loaded { vector: vectors[nth], number: numbers[nth] });
            next += const { BATCH as u32 } * step;
            each(&batch);
        }
    }

    /// The marks of a batch: those that `mark` gives for each vector, as far as there are vectors.
    #[inline(always)]
    pub fn marked(&self, batch: &[Loaded; BATCH], mark: impl Fn(&Loaded) -> u32) -> Marks {
        let mut all = marks::of_batch::<K>(|nth| mark(&batch[nth]));
        if batch[BATCH - 1].number >= self.vectors {
            let all_keys = const { marks::all::<K>() };
            let valid =
                marks::of_batch::<K>(|nth| if batch[nth].number < self.vectors { all_keys } else { 0 });
            all = [all[0] & valid[0], all[1] & valid[1]];
        }
        all
    }

    /// Calls `act` with the index of each marked key of a batch. Any thread.
    #[inline(always)]
    pub fn each_of(&self, batch: &[Loaded; BATCH], marks: Marks, mut act: impl FnMut(u32)) {
        marks::each::<K>(marks, |vector, number| {
            let vector = batch[0].number + vector * (self.members * THREADS);
            act(self.index_of(vector) + number);
        });
    }

    /// Loads the key at `index` once more, and returns its ordered key. (A vector in registers can only be
    /// indexed by constants.) Any thread.
    #[inline(always)]
    pub fn ordered(&self, index: u32) -> K::Ordered {
        self.key_order.ordered(self.signs.of_key(self.segment.load_key(index)))
    }

    /// Asks for a part of the segment to be brought to the L2 cache: block `rank` of the group for the
    /// `rank`-th `bytes` bytes, a multiple of 16. One thread.
    #[cfg(feature = "cluster")]
    #[inline(always)]
    pub fn prefetch(&self, bytes: u32) {
        let (vectors, first) = (bytes / 16, self.rank.wrapping_mul(bytes / 16));
        if self.segment.is_contiguous() && first < self.vectors {
            let (first, vectors) = (first * Self::PER_VECTOR, vectors.min(self.vectors - first));
            // SAFETY: whole vectors, which begin at addresses that are multiples of 16.
            unsafe { bulk::prefetch(self.aligned.slice(first.into(), (vectors * Self::PER_VECTOR).into())) };
        }
    }

    /// Calls `each` with this thread's key of the edges, if it has one, and its index. Any thread.
    #[inline(always)]
    pub fn each_edge(&self, mut each: impl FnMut(K::Ordered, u32)) {
        // Both edges together have fewer keys than a warp has lanes.
        const { assert!(2 * (K::PER_VEC16 - 1) <= THREADS as usize) };
        let thread = thread::index();
        let index = if thread < self.head { thread } else { thread + self.vectors * Self::PER_VECTOR };
        if self.rank == 0 && index < self.segment.len() && thread < 2 * Self::PER_VECTOR {
            each(self.ordered(index), index);
        }
    }
}

impl<K: Key, const THREADS: u32> Source<K::Ordered> for Keys<'_, K, THREADS> {
    #[inline(always)]
    fn each(&self, mut each: impl FnMut(K::Ordered, u32)) {
        self.each_batch(|batch| {
            for Loaded { vector, number } in batch {
                if *number < self.vectors {
                    for lane in 0..K::PER_VEC16 {
                        each(self.key_order.ordered(vector.get(lane)), self.index_of(*number) + lane as u32);
                    }
                }
            }
        });
        self.each_edge(each);
    }

    #[inline(always)]
    fn each_that(&self, test: impl Fn(K::Ordered, u32) -> bool, mut act: impl FnMut(K::Ordered, u32)) {
        let mark = &|Loaded { vector, number }: &Loaded| {
            marks::of_vector::<K>(|lane| {
                test(self.key_order.ordered(vector.get(lane)), self.index_of(*number) + lane as u32)
            })
        };
        self.each_batch(|batch| {
            self.each_of(batch, self.marked(batch, mark), |index| act(self.ordered(index), index));
        });
        self.each_edge(|ordered, index| {
            if test(ordered, index) {
                act(ordered, index);
            }
        });
    }
}
