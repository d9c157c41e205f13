//! An [`ItemSource`] for the keys of a segment in global memory, divided among the blocks of a group.
//!
//! The segment is read in vectors of 16 bytes. A warp reads a *run* of 32 consecutive vectors, one per lane,
//! and consecutive runs go to different blocks. Every block therefore gets keys from all over the segment,
//! and no block gets all of the best keys if they are adjacent, as they are in sorted input.
//!
//! The *edge keys* are the keys before the first 16-byte-aligned address and after the last whole vector. The
//! block of rank 0 reads them one by one. If the segment is not contiguous, its vectors start at its first
//! key, and are assembled from single loads.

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

/// A vector of keys that has been loaded into registers, with its position in the segment.
#[derive(Clone, Copy, Debug)]
pub struct LoadedVector {
    /// The 16 bytes of keys, not yet converted to ordered keys.
    pub vector: Vec16,
    /// The vector's index in the segment. If it is past the last vector, `vector` is only a placeholder.
    pub vector_index: u32,
}

/// The portion of a segment's keys that one block of `THREADS` threads reads from global memory.
#[derive(Clone, Copy, Debug)]
pub struct GlobalKeys<'p, K: Key, const THREADS: u32> {
    segment: Segment<'p, K>,
    /// The segment's keys from the first whole vector on. Used only if the segment is contiguous.
    aligned_keys: Global<K>,
    /// The mapping from keys to ordered keys.
    pub key_order: KeyOrder<K>,
    sign_mode: SignMode,
    /// The number of edge keys before the first vector.
    head_len: u32,
    /// The number of whole vectors in the segment.
    vector_count: u32,
    /// This block's rank in its group.
    rank: u32,
    group_size: u32,
    /// Whether the runs are assigned to the blocks in a [pseudorandom order](Self::shuffled).
    is_shuffled: bool,
}

impl<'p, K: Key, const THREADS: u32> GlobalKeys<'p, K, THREADS> {
    const KEYS_PER_VECTOR: u32 = K::PER_VEC16 as u32;

    /// Returns the portion of `segment` that block `rank` of a group of `group_size` blocks reads.
    #[inline(always)]
    pub fn new(segment: &Segment<'p, K>, key_order: KeyOrder<K>, rank: u32, group_size: u32) -> Self {
        let keys_to_alignment =
            if segment.is_contiguous() { segment.keys().elements_to_align16() } else { 0 };
        let head_len = keys_to_alignment.min(segment.len());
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

    /// Makes all loads apply `sign_mode`, which drops the keys' signs if the call selects by magnitude.
    #[inline(always)]
    pub fn with_sign_mode(self, sign_mode: SignMode) -> Self {
        Self { sign_mode, ..self }
    }

    /// Assigns the runs of 32 vectors to the blocks in a pseudorandom order instead of round-robin, so that
    /// periodic input does not put all of the best keys in one block. The size of the group must be a power
    /// of two.
    #[inline(always)]
    pub fn shuffled(self) -> Self {
        Self { is_shuffled: true, ..self }
    }

    /// Returns the number of whole vectors in the segment, over all blocks.
    #[inline(always)]
    pub fn vector_count(&self) -> u32 {
        self.vector_count
    }

    /// Returns the index in the segment of the first key of vector `vector`.
    #[inline(always)]
    pub fn first_key_index(&self, vector: u32) -> u32 {
        self.head_len + vector * Self::KEYS_PER_VECTOR
    }

    /// Loads the vectors at `vector_indices`, with all loads in flight together. Each index must be less than
    /// [`vector_count`](Self::vector_count).
    #[inline(always)]
    pub fn load_vectors<const N: usize>(&self, vector_indices: [u32; N]) -> [Vec16; N] {
        let vectors = if self.segment.is_contiguous() {
            let key_offset = |vector_index: u32| u64::from(vector_index) * const { K::PER_VEC16 as u64 };
            vector_indices.map(|vector_index| self.aligned_keys.load16_once(key_offset(vector_index)))
        } else {
            vector_indices.map(|vector_index| {
                Vec16::from_fn(|i| self.segment.load_key(self.first_key_index(vector_index) + i as u32))
            })
        };
        self.sign_mode.apply_to_vectors::<K, N>(vectors)
    }

    /// Returns the index of this thread's first vector, before any shuffling.
    #[inline(always)]
    fn first_thread_vector(&self) -> u32 {
        // Warp `w` of block `r` starts with run `w × group_size + r`, where a run is 32 vectors.
        (thread::index() & !(WARP_SIZE - 1)) * self.group_size + self.rank * WARP_SIZE + thread::lane()
    }

    /// Calls `visit` with each batch of this thread's vectors. The last batch may end with placeholders,
    /// which [`LoadedVector::vector_index`] identifies.
    #[inline(always)]
    pub fn for_each_batch(&self, mut visit: impl FnMut(&[LoadedVector; VECTORS_PER_BATCH])) {
        let (step, last_vector) = (self.group_size * THREADS, self.vector_count.wrapping_sub(1));
        let mut next = self.first_thread_vector();
        // Shuffling XORs a hash into the bits of the index that select the block. The hash depends only on
        // the higher bits, so every run still goes to exactly one block, and all lanes of a warp stay in the
        // same run. `>> 28` takes the top four bits of the hash, which suffice for the 16 blocks of the
        // widest cluster.
        let permute = |next: u32| {
            if self.is_shuffled {
                next ^ ((hash_u32(next & !(self.group_size * WARP_SIZE - 1)) >> 28 & (self.group_size - 1))
                    * WARP_SIZE)
            } else {
                next
            }
        };
        while permute(next) < self.vector_count {
            let vector_indices: [u32; VECTORS_PER_BATCH] =
                core::array::from_fn(|i| permute(next) + i as u32 * step);
            // Indices past the end are clamped to the last vector. This avoids a branch, so all loads are in
            // flight together.
            let vectors = self.load_vectors(vector_indices.map(|vector_index| vector_index.min(last_vector)));
            let batch = core::array::from_fn(|i| LoadedVector {
                vector: vectors[i],
                vector_index: vector_indices[i],
            });
            next += const { VECTORS_PER_BATCH as u32 } * step;
            visit(&batch);
        }
    }

    /// Returns a mask of two words that has one bit for each key of `batch`. `mask_of_vector` returns the
    /// bits for one vector's keys, and sets a bit to flag its key. The [`batch_mask`] module describes the
    /// layout of the bits. Placeholder vectors past the end of the segment are never flagged.
    #[inline(always)]
    pub fn batch_mask(
        &self,
        batch: &[LoadedVector; VECTORS_PER_BATCH],
        mask_of_vector: impl Fn(&LoadedVector) -> u32,
    ) -> BatchMask {
        let mut mask = batch_mask::from_vector_masks::<K>(|i| mask_of_vector(&batch[i]));
        if batch[VECTORS_PER_BATCH - 1].vector_index >= self.vector_count {
            let all_keys = const { batch_mask::full_vector_mask::<K>() };
            let valid = batch_mask::from_vector_masks::<K>(|i| {
                if batch[i].vector_index < self.vector_count { all_keys } else { 0 }
            });
            mask = [mask[0] & valid[0], mask[1] & valid[1]];
        }
        mask
    }

    /// Calls `visit` with the segment index of each key of `batch` that `mask` flags.
    #[inline(always)]
    pub fn for_each_flagged(
        &self,
        batch: &[LoadedVector; VECTORS_PER_BATCH],
        mask: BatchMask,
        mut visit: impl FnMut(u32),
    ) {
        batch_mask::for_each_set_bit::<K>(mask, |vector_in_batch, key_in_vector| {
            let vector_index = batch[0].vector_index + vector_in_batch * (self.group_size * THREADS);
            visit(self.first_key_index(vector_index) + key_in_vector);
        });
    }

    /// Loads the key at `index`, and returns its ordered key. Callers reload a flagged key this way even
    /// though it is still in a register, because registers cannot be indexed at run time.
    #[inline(always)]
    pub fn load_ordered(&self, index: u32) -> K::Ordered {
        self.key_order.ordered(self.sign_mode.apply_to_key(self.segment.load_key(index)))
    }

    /// Prefetches `bytes` bytes of the segment's vectors into the L2 cache. The block of rank `r` starts at
    /// byte `r × bytes`, so the group's blocks together prefetch the start of the segment. A block's range is
    /// unrelated to the interleaved vectors that it later reads. `bytes` must be a multiple of 16. One thread
    /// per block should call this. It does nothing if the segment is not contiguous.
    #[cfg(feature = "cluster")]
    #[inline(always)]
    pub fn prefetch(&self, bytes: u32) {
        let (vectors, first_vector) = (bytes / 16, self.rank.wrapping_mul(bytes / 16));
        if self.segment.is_contiguous() && first_vector < self.vector_count {
            let (first_key, vectors) =
                (first_vector * Self::KEYS_PER_VECTOR, vectors.min(self.vector_count - first_vector));
            // SAFETY: the slice consists of whole vectors, so its address and size are multiples of 16.
            unsafe {
                bulk::prefetch(
                    self.aligned_keys.slice(first_key.into(), (vectors * Self::KEYS_PER_VECTOR).into()),
                )
            };
        }
    }

    /// Calls `visit(ordered_key, index)` for this thread's edge key, if it has one.
    #[inline(always)]
    pub fn for_each_edge_key(&self, mut visit: impl FnMut(K::Ordered, u32)) {
        // Each edge is shorter than a vector, so the block has a thread for every edge key.
        const { assert!(2 * (K::PER_VEC16 - 1) <= THREADS as usize) };
        let thread = thread::index();
        // The first `head_len` threads take the keys before the vectors, and the next ones the keys after
        // them.
        let index =
            if thread < self.head_len { thread } else { thread + self.vector_count * Self::KEYS_PER_VECTOR };
        if self.rank == 0 && index < self.segment.len() && thread < 2 * Self::KEYS_PER_VECTOR {
            visit(self.load_ordered(index), index);
        }
    }
}

impl<K: Key, const THREADS: u32> ItemSource<K::Ordered> for GlobalKeys<'_, K, THREADS> {
    #[inline(always)]
    fn for_each(&self, mut visit: impl FnMut(K::Ordered, u32)) {
        self.for_each_batch(|batch| {
            for LoadedVector { vector, vector_index } in batch {
                if *vector_index < self.vector_count {
                    for i in 0..K::PER_VEC16 {
                        visit(
                            self.key_order.ordered(vector.get(i)),
                            self.first_key_index(*vector_index) + i as u32,
                        );
                    }
                }
            }
        });
        self.for_each_edge_key(visit);
    }

    #[inline(always)]
    fn for_each_matching(
        &self,
        test: impl Fn(K::Ordered, u32) -> bool,
        mut visit: impl FnMut(K::Ordered, u32),
    ) {
        let mask_of_vector = &|LoadedVector { vector, vector_index }: &LoadedVector| {
            batch_mask::vector_mask::<K>(|i| {
                test(self.key_order.ordered(vector.get(i)), self.first_key_index(*vector_index) + i as u32)
            })
        };
        self.for_each_batch(|batch| {
            self.for_each_flagged(batch, self.batch_mask(batch, mask_of_vector), |index| {
                visit(self.load_ordered(index), index)
            });
        });
        self.for_each_edge_key(|ordered, index| {
            if test(ordered, index) {
                visit(ordered, index);
            }
        });
    }
}
