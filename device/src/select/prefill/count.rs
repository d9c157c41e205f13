//! A counting pass over the row. It computes the code (the bucket number) of every key, counts the codes in
//! the histogram, and stores them in shared memory, indexed by the key's [position](super::row).

use super::code::{FloatEncoder, IntegerEncoder, has_f16_keys, to_ordered_key};
use super::row::PrefillRow;
use crate::arch::{Vec16, begin_stage, block, thread};
use crate::primitives::clear_shared;
use crate::primitives::ordered_key::Key;
use crate::primitives::vectors::{key_bits_in_vector, key_bits_to_f32};
use cluster_topk_abi::policy::PrefillMemory;

/// A counting pass whose first loads have been issued. A pass is split into [`Self::begin`] and the counting
/// itself, so that these loads are in flight while the block chooses the encoder.
pub(super) struct PrefillCountPass<'r, K, const THREADS: u32, const VECTORS_IN_FLIGHT: usize> {
    row: &'r PrefillRow<K, THREADS>,
    /// The number of the first vector in `batch`. The other vectors follow with a stride of `THREADS`.
    first_vector: u32,
    /// The 16-byte vectors of keys that this thread has loaded and will count next.
    batch: [Vec16; VECTORS_IN_FLIGHT],
    /// The position of this thread's edge key. *Edge keys* are the few keys at either end of the row that are
    /// not part of a whole vector. Thread `i` gets edge key `i`. If there is no such key, the position is
    /// past the end of the row.
    edge_position: u32,
    /// The bits of this thread's edge key, in the highest bits of the word.
    edge_key: u32,
}

impl<'r, K: Key, const THREADS: u32, const VECTORS_IN_FLIGHT: usize>
    PrefillCountPass<'r, K, THREADS, VECTORS_IN_FLIGHT>
{
    const KEYS_PER_VECTOR: u32 = PrefillRow::<K, THREADS>::KEYS_PER_VECTOR;

    /// Issues the first loads, and clears the histogram and the counters. A block barrier must follow before
    /// the keys are counted.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this, and no thread may still be reading the results of an earlier
    /// pass.
    #[inline(always)]
    pub(super) unsafe fn begin(row: &'r PrefillRow<K, THREADS>) -> Self {
        begin_stage!("load");
        let vectors = row.whole_vectors();
        let position = row.start + thread::index();
        let is_before_vectors = position < vectors.start * Self::KEYS_PER_VECTOR;
        let edge_position = if is_before_vectors {
            position
        } else {
            position + vectors.end.saturating_sub(vectors.start) * Self::KEYS_PER_VECTOR
        };
        let edge_key = if edge_position < row.end { row.load_key_bits(edge_position) } else { 0 };
        let mut pass = Self {
            row,
            first_vector: vectors.start + thread::index(),
            batch: [Vec16([0; 4]); VECTORS_IN_FLIGHT],
            edge_position,
            edge_key,
        };
        pass.load_batch();

        let memory = row.memory();
        clear_shared::<THREADS, { PrefillMemory::BUCKETS }>(memory.histogram);
        if thread::index() == 0 {
            memory.collected_count.store(0, 0);
            memory.nan_thread_count.store(0, 0);
        }
        // Later steps read the codes in whole chunks of 32, so the unused positions in the first and the last
        // chunk must be initialised.
        const WORDS_PER_CHUNK: u32 = PrefillMemory::KEYS_PER_CHUNK / 4;
        if thread::index() < WORDS_PER_CHUNK {
            let words = memory.codes.cast::<u32>();
            words.store(thread::index(), 0);
            words.store((row.chunk_count() - 1) * WORDS_PER_CHUNK + thread::index(), 0);
        }
        pass
    }

    /// Finishes the pass with a [`FloatEncoder`], and ends with a block barrier. Returns whether the row
    /// contains a NaN, in which case the codes are unreliable.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, and a block barrier must have followed
    /// [`Self::begin`].
    #[inline(always)]
    pub(super) unsafe fn count_floats(self, encoder: FloatEncoder) -> bool {
        begin_stage!("count");
        let row = self.row;
        let mut has_nan = false;
        let mut code_of = |bits: u32, is_f16: bool| {
            let key = key_bits_to_f32(bits, is_f16);
            has_nan |= key.is_nan();
            encoder.encode(key)
        };
        // `f16` and `bf16` keys each get their own copy of the loop, which avoids a branch per key.
        if has_f16_keys::<K>(&row.params()) {
            self.count_and_store_codes(|bits| code_of(bits, true));
        } else {
            self.count_and_store_codes(|bits| code_of(bits, false));
        }
        let nan_count = row.memory().nan_thread_count;
        if has_nan {
            nan_count.add(0, 1);
        }
        block::sync();
        nan_count.load(0) != 0
    }

    /// Finishes the pass with an [`IntegerEncoder`], and ends with a block barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, and a block barrier must have followed
    /// [`Self::begin`].
    #[inline(always)]
    pub(super) unsafe fn count_integers(self, encoder: IntegerEncoder) {
        begin_stage!("count again");
        let order = &self.row.params().order;
        self.count_and_store_codes(|bits| encoder.encode(to_ordered_key::<K>(order, bits)));
        block::sync();
    }

    /// Counts and stores the codes of this thread's keys. `code_of` receives a key in the highest bits of a
    /// word.
    #[inline(always)]
    fn count_and_store_codes(mut self, mut code_of: impl FnMut(u32) -> u32) {
        let memory = self.row.memory();
        let mut encode_and_count = |bits| {
            let code = code_of(bits);
            memory.histogram.add(code, 1);
            code
        };
        if self.edge_position < self.row.end {
            memory.codes.store(self.edge_position, encode_and_count(self.edge_key) as u8);
        }
        let end = self.row.whole_vectors().end;
        if self.first_vector >= end {
            return;
        }
        loop {
            // A length of `u32::MAX` leaves the slice open-ended.
            let codes = memory.codes.slice(self.first_vector * Self::KEYS_PER_VECTOR, u32::MAX);
            for i in 0..VECTORS_IN_FLIGHT {
                let vector_offset = i as u32 * THREADS;
                // The batch's first vector is already known to be inside the row.
                if i > 0 && vector_offset >= end - self.first_vector {
                    break;
                }
                let mut four_codes = |first_key: usize| {
                    let [a, b, c, d] = [0, 1, 2, 3]
                        .map(|j| encode_and_count(key_bits_in_vector::<K>(self.batch[i], first_key + j)));
                    a + (b << 8) + (c << 16) + (d << 24)
                };
                if K::BYTES == 4 {
                    codes.cast::<u32>().store(vector_offset, four_codes(0));
                } else {
                    codes
                        .cast::<u64>()
                        .store(vector_offset, u64::from(four_codes(0)) | u64::from(four_codes(4)) << 32);
                }
            }
            self.first_vector += VECTORS_IN_FLIGHT as u32 * THREADS;
            if self.first_vector >= end {
                return;
            }
            self.load_batch();
        }
    }

    /// Issues the loads for the batch that starts at `first_vector`, except for vectors past the end of the
    /// row.
    #[inline(always)]
    fn load_batch(&mut self) {
        let keys = self.row.keys.slice((self.first_vector * Self::KEYS_PER_VECTOR).into(), u64::MAX);
        let remaining_vectors = self.row.whole_vectors().end.saturating_sub(self.first_vector);
        for i in 0..VECTORS_IN_FLIGHT {
            let vector_offset = i as u32 * THREADS;
            // This overwrites `batch[i]` if `vector_offset < remaining_vectors`, and otherwise loads nothing.
            // "Reload" refers to the registers; the pass reads each key once.
            keys.reload16_if_below(
                (vector_offset * Self::KEYS_PER_VECTOR).into(),
                vector_offset,
                remaining_vectors,
                &mut self.batch[i],
            );
        }
    }
}
