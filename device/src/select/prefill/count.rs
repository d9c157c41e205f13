//! A pass over the row. It counts the keys of each code, and keeps the code of each key.

use super::code::{FloatEncoder, IntegerEncoder, has_f16_keys, to_ordered_key};
use super::row::PrefillRow;
use crate::arch::{Vec16, begin_stage, block, thread};
use crate::primitives::clear_shared;
use crate::primitives::ordered_key::Key;
use crate::primitives::vectors::{key_bits_in_vector, key_bits_to_f32};
use cluster_topk_abi::policy::PrefillMemory;

/// A pass that has begun: the first loads of a thread are in flight while the code is chosen.
pub(super) struct PrefillCountPass<'r, K, const THREADS: u32, const AT_ONCE: usize> {
    row: &'r PrefillRow<K, THREADS>,
    /// The first vector of the batch. The others follow at distances of `THREADS`.
    first_vector: u32,
    batch: [Vec16; AT_ONCE],
    /// A few keys at either end of the row lie in no whole vector. The first threads get one of these each,
    /// and the others a position behind the row.
    edge_position: u32,
    edge_key: u32,
}

impl<'r, K: Key, const THREADS: u32, const AT_ONCE: usize> PrefillCountPass<'r, K, THREADS, AT_ONCE> {
    const KEYS_PER_VECTOR: u32 = PrefillRow::<K, THREADS>::KEYS_PER_VECTOR;

    /// Starts the loads, and clears the counts. A barrier must follow.
    ///
    /// # Safety
    ///
    /// All threads of the block call it, and none still reads what an earlier pass has left.
    #[inline(always)]
    pub(super) unsafe fn begin(row: &'r PrefillRow<K, THREADS>) -> Self {
        begin_stage!("load");
        let vectors = row.whole_vectors();
        let nth = row.start + thread::index();
        let is_in_front = nth < vectors.start * Self::KEYS_PER_VECTOR;
        let edge_position = if is_in_front {
            nth
        } else {
            nth + vectors.end.saturating_sub(vectors.start) * Self::KEYS_PER_VECTOR
        };
        let edge_key = if edge_position < row.end { row.load_key_bits(edge_position) } else { 0 };
        let mut pass = Self {
            row,
            first_vector: vectors.start + thread::index(),
            batch: [Vec16([0; 4]); AT_ONCE],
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
        // Chunks are read whole, so the places before and behind the row's codes need some value.
        const WORDS_PER_CHUNK: u32 = PrefillMemory::KEYS_PER_CHUNK / 4;
        if thread::index() < WORDS_PER_CHUNK {
            let words = memory.codes.cast::<u32>();
            words.store(thread::index(), 0);
            words.store((row.chunk_count() - 1) * WORDS_PER_CHUNK + thread::index(), 0);
        }
        pass
    }

    /// Returns whether the row has a NaN: the codes then say nothing certain.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, after a barrier.
    #[inline(always)]
    pub(super) unsafe fn count_floats(self, code: FloatEncoder) -> bool {
        begin_stage!("count");
        let row = self.row;
        let mut has_nan = false;
        let mut code_of = |bits: u32, is_half: bool| {
            let key = key_bits_to_f32(bits, is_half);
            has_nan |= key.is_nan();
            code.encode(key)
        };
        // A loop for each type, so that none has a branch for each key.
        if has_f16_keys::<K>(&row.params()) {
            self.count_and_store_codes(|bits| code_of(bits, true));
        } else {
            self.count_and_store_codes(|bits| code_of(bits, false));
        }
        let nans = row.memory().nan_thread_count;
        if has_nan {
            nans.add(0, 1);
        }
        block::sync();
        nans.load(0) != 0
    }

    /// # Safety
    ///
    /// As for [`count_floats`](Self::count_floats).
    #[inline(always)]
    pub(super) unsafe fn count_integers(self, code: IntegerEncoder) {
        begin_stage!("count again");
        let order = &self.row.params().order;
        self.count_and_store_codes(|bits| code.encode(to_ordered_key::<K>(order, bits)));
        block::sync();
    }

    /// Counts and keeps the codes of this thread's keys. `code_of` gets a key in the highest bits of a word.
    #[inline(always)]
    fn count_and_store_codes(mut self, mut code_of: impl FnMut(u32) -> u32) {
        let memory = self.row.memory();
        let mut counted = |bits| {
            let code = code_of(bits);
            memory.histogram.add(code, 1);
            code
        };
        if self.edge_position < self.row.end {
            memory.codes.store(self.edge_position, counted(self.edge_key) as u8);
        }
        let end = self.row.whole_vectors().end;
        if self.first_vector >= end {
            return;
        }
        loop {
            let codes = memory.codes.slice(self.first_vector * Self::KEYS_PER_VECTOR, u32::MAX);
            for nth in 0..AT_ONCE {
                let vector = nth as u32 * THREADS;
                if nth > 0 && vector >= end - self.first_vector {
                    break;
                }
                let mut four_codes = |from: usize| {
                    let [a, b, c, d] =
                        [0, 1, 2, 3].map(|key| counted(key_bits_in_vector::<K>(self.batch[nth], from + key)));
                    a + (b << 8) + (c << 16) + (d << 24)
                };
                if K::BYTES == 4 {
                    codes.cast::<u32>().store(vector, four_codes(0));
                } else {
                    codes
                        .cast::<u64>()
                        .store(vector, u64::from(four_codes(0)) | u64::from(four_codes(4)) << 32);
                }
            }
            self.first_vector += AT_ONCE as u32 * THREADS;
            if self.first_vector >= end {
                return;
            }
            self.load_batch();
        }
    }

    /// Starts the loads of those vectors of the batch that the row has.
    #[inline(always)]
    fn load_batch(&mut self) {
        let keys = self.row.keys.slice((self.first_vector * Self::KEYS_PER_VECTOR).into(), u64::MAX);
        let left = self.row.whole_vectors().end.saturating_sub(self.first_vector);
        for nth in 0..AT_ONCE {
            let vector = nth as u32 * THREADS;
            keys.reload16_if_below(
                (vector * Self::KEYS_PER_VECTOR).into(),
                vector,
                left,
                &mut self.batch[nth],
            );
        }
    }
}
