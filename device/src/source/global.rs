//! The keys of a segment in global memory, divided among the blocks of a group.
//!
//! The blocks take turns: each warp reads a vector of 16 bytes per thread, and then skips the vectors that
//! the same warp of every other block reads. So each block has keys from everywhere in the segment: if the
//! best keys lie side by side, as in sorted input, no block gets them all. Keys before the first
//! 16-byte-aligned address and after the last whole vector are the *edges*, which the first block takes.

use super::batch_mask::{self, BatchMask};
use super::{ItemSource, VECTORS_PER_BATCH};
use crate::arch::Vec16;
#[cfg(feature = "cluster")]
use crate::arch::bulk;
use crate::arch::global::Global;
use crate::arch::thread::{self, WARP_SIZE};
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::signs::SignMode;
use cluster_topk_abi::hash_u32;

/// A vector in registers.
#[derive(Clone, Copy, Debug)]
pub struct LoadedVector {
    /// The keys.
    pub vector: Vec16,
    /// Its number among the vectors of the segment; beyond the last if it is none.
    pub vector_index: u32,
}

/// The part of a segment's keys that a block of `THREADS` threads reads.
#[derive(Clone, Copy, Debug)]
pub struct GlobalKeys<'p, K: Key, const THREADS: u32> {
    segment: Segment<'p, K>,
    /// The keys from the first vector on, if they are contiguous.
    aligned_keys: Global<K>,
    /// The map to ordered keys.
    pub key_order: KeyOrder<K>,
    sign_mode: SignMode,
    /// Keys in front of the first vector.
    head_len: u32,
    /// Vectors of the segment.
    vector_count: u32,
    rank: u32,
    group_size: u32,
    is_shuffled: bool,
}

impl<'p, K: Key, const THREADS: u32> GlobalKeys<'p, K, THREADS> {
    const KEYS_PER_VECTOR: u32 = K::PER_VEC16 as u32;

    /// The part of member `rank` of `members`.
    #[inline(always)]
    pub fn new(segment: &Segment<'p, K>, key_order: KeyOrder<K>, rank: u32, group_size: u32) -> Self {
        let aligned = if segment.is_contiguous() { segment.keys().elements_to_align16() } else { 0 };
        let head_len = aligned.min(segment.len());
        let vector_count = (segment.len() - head_len) / Self::KEYS_PER_VECTOR;
        let aligned_keys = segment.keys().slice(head_len.into(), (segment.len() - head_len).into());
        let (segment, sign_mode) = (*segment, SignMode::KEEP);
        Self {
            segment,
            aligned_keys,
            key_order,
            sign_mode,
            head_len,
            vector_count,
            rank,
            group_size,
            is_shuffled: false,
        }
    }

    /// The same keys, which are loaded with or without their signs.
    #[inline(always)]
    pub fn with_sign_mode(self, sign_mode: SignMode) -> Self {
        Self { sign_mode, ..self }
    }

    /// The part of the same member if the order of the turns changes, so that no period of the keys puts the
    /// best ones into one block. The number of members is a power of two.
    #[inline(always)]
    pub fn shuffled(self) -> Self {
        Self { is_shuffled: true, ..self }
    }

    /// The number of vectors of the whole segment.
    #[inline(always)]
    pub fn vector_count(&self) -> u32 {
        self.vector_count
    }

    /// The index of the first key of vector `vector` of the segment.
    #[inline(always)]
    pub fn first_key_index(&self, vector: u32) -> u32 {
        self.head_len + vector * Self::KEYS_PER_VECTOR
    }

    /// Loads the vectors with these numbers, each below [`Self::vectors`]. All loads are in flight together.
    /// Any thread.
    #[inline(always)]
    pub fn load_vectors<const N: usize>(&self, numbers: [u32; N]) -> [Vec16; N] {
        let vectors = if self.segment.is_contiguous() {
            let first = |number: u32| u64::from(number) * const { K::PER_VEC16 as u64 };
            numbers.map(|number| self.aligned_keys.load16_once(first(number)))
        } else {
            numbers.map(|number| {
                Vec16::from_fn(|lane| self.segment.load_key(self.first_key_index(number) + lane as u32))
            })
        };
        self.sign_mode.apply_to_vectors::<K, N>(vectors)
    }

    /// The number of this thread's first vector.
    #[inline(always)]
    fn first_thread_vector(&self) -> u32 {
        (thread::index() & !(WARP_SIZE - 1)) * self.group_size + self.rank * WARP_SIZE + thread::lane()
    }

    /// Calls `each` with this thread's vectors, [`VECTORS_PER_BATCH`] at a time. Any thread.
    #[inline(always)]
    pub fn for_each_batch(&self, mut each: impl FnMut(&[LoadedVector; VECTORS_PER_BATCH])) {
        let (step, last) = (self.group_size * THREADS, self.vector_count.wrapping_sub(1));
        let mut next = self.first_thread_vector();
        // The lanes of a warp have the same turn.
        let turn = |next: u32| {
            if self.is_shuffled {
                next ^ ((hash_u32(next & !(self.group_size * WARP_SIZE - 1)) >> 28 & (self.group_size - 1))
                    * WARP_SIZE)
            } else {
                next
            }
        };
        while turn(next) < self.vector_count {
            let numbers: [u32; VECTORS_PER_BATCH] =
                core::array::from_fn(|nth| turn(next) + nth as u32 * step);
            // Beyond the end the last vector is loaded again: without a branch all loads are in flight
            // together.
            let vectors = self.load_vectors(numbers.map(|number| number.min(last)));
            let batch =
                core::array::from_fn(|nth| LoadedVector { vector: vectors[nth], vector_index: numbers[nth] });
            next += const { VECTORS_PER_BATCH as u32 } * step;
            each(&batch);
        }
    }

    /// The marks of a batch: those that `mark` gives for each vector, as far as there are vectors.
    #[inline(always)]
    pub fn batch_mask(
        &self,
        batch: &[LoadedVector; VECTORS_PER_BATCH],
        mark: impl Fn(&LoadedVector) -> u32,
    ) -> BatchMask {
        let mut all = batch_mask::from_vector_masks::<K>(|nth| mark(&batch[nth]));
        if batch[VECTORS_PER_BATCH - 1].vector_index >= self.vector_count {
            let all_keys = const { batch_mask::full_vector_mask::<K>() };
            let valid = batch_mask::from_vector_masks::<K>(|nth| {
                if batch[nth].vector_index < self.vector_count { all_keys } else { 0 }
            });
            all = [all[0] & valid[0], all[1] & valid[1]];
        }
        all
    }

    /// Calls `act` with the index of each marked key of a batch. Any thread.
    #[inline(always)]
    pub fn for_each_flagged(
        &self,
        batch: &[LoadedVector; VECTORS_PER_BATCH],
        marks: BatchMask,
        mut act: impl FnMut(u32),
    ) {
        batch_mask::for_each_set_bit::<K>(marks, |vector, number| {
            let vector = batch[0].vector_index + vector * (self.group_size * THREADS);
            act(self.first_key_index(vector) + number);
        });
    }

    /// Loads the key at `index` once more, and returns its ordered key. (A vector in registers can only be
    /// indexed by constants.) Any thread.
    #[inline(always)]
    pub fn load_ordered(&self, index: u32) -> K::Ordered {
        self.key_order.ordered(self.sign_mode.apply_to_key(self.segment.load_key(index)))
    }

    /// Asks for a part of the segment to be brought to the L2 cache: block `rank` of the group for the
    /// `rank`-th `bytes` bytes, a multiple of 16. One thread.
    #[cfg(feature = "cluster")]
    #[inline(always)]
    pub fn prefetch(&self, bytes: u32) {
        let (vectors, first) = (bytes / 16, self.rank.wrapping_mul(bytes / 16));
        if self.segment.is_contiguous() && first < self.vector_count {
            let (first, vectors) = (first * Self::KEYS_PER_VECTOR, vectors.min(self.vector_count - first));
            // SAFETY: whole vectors, which begin at addresses that are multiples of 16.
            unsafe {
                bulk::prefetch(
                    self.aligned_keys.slice(first.into(), (vectors * Self::KEYS_PER_VECTOR).into()),
                )
            };
        }
    }

    /// Calls `each` with this thread's key of the edges, if it has one, and its index. Any thread.
    #[inline(always)]
    pub fn for_each_edge_key(&self, mut each: impl FnMut(K::Ordered, u32)) {
        // Both edges together have fewer keys than a warp has lanes.
        const { assert!(2 * (K::PER_VEC16 - 1) <= THREADS as usize) };
        let thread = thread::index();
        let index =
            if thread < self.head_len { thread } else { thread + self.vector_count * Self::KEYS_PER_VECTOR };
        if self.rank == 0 && index < self.segment.len() && thread < 2 * Self::KEYS_PER_VECTOR {
            each(self.load_ordered(index), index);
        }
    }
}

impl<K: Key, const THREADS: u32> ItemSource<K::Ordered> for GlobalKeys<'_, K, THREADS> {
    #[inline(always)]
    fn for_each(&self, mut each: impl FnMut(K::Ordered, u32)) {
        self.for_each_batch(|batch| {
            for LoadedVector { vector, vector_index } in batch {
                if *vector_index < self.vector_count {
                    for lane in 0..K::PER_VEC16 {
                        each(
                            self.key_order.ordered(vector.get(lane)),
                            self.first_key_index(*vector_index) + lane as u32,
                        );
                    }
                }
            }
        });
        self.for_each_edge_key(each);
    }

    #[inline(always)]
    fn for_each_matching(
        &self,
        test: impl Fn(K::Ordered, u32) -> bool,
        mut act: impl FnMut(K::Ordered, u32),
    ) {
        let mark = &|LoadedVector { vector, vector_index }: &LoadedVector| {
            batch_mask::vector_mask::<K>(|lane| {
                test(
                    self.key_order.ordered(vector.get(lane)),
                    self.first_key_index(*vector_index) + lane as u32,
                )
            })
        };
        self.for_each_batch(|batch| {
            self.for_each_flagged(batch, self.batch_mask(batch, mark), |index| {
                act(self.load_ordered(index), index)
            });
        });
        self.for_each_edge_key(|ordered, index| {
            if test(ordered, index) {
                act(ordered, index);
            }
        });
    }
}
