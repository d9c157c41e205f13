//! A pass over the row. It counts the keys of each code, and keeps the code of each key.

use super::code::{FloatCode, IntegerCode, has_halves, ordered};
use super::row::Row;
use crate::arch::{Vec16, begin_stage, block, thread};
use crate::primitives::clear;
use crate::primitives::ordered_key::Key;
use crate::primitives::vectors::{key_of_vector, number_of};
use cluster_topk_abi::policy::PrefillMemory;

/// A pass that has begun: the first loads of a thread are in flight while the code is chosen.
pub(super) struct Pass<'r, K, const THREADS: u32, const AT_ONCE: usize> {
    row: &'r Row<K, THREADS>,
    /// The first vector of the batch. The others follow at distances of `THREADS`.
    first: u32,
    batch: [Vec16; AT_ONCE],
    /// A few keys at either end of the row lie in no whole vector. The first threads get one of these each,
    /// and the others a position behind the row.
    edge: u32,
    edge_key: u32,
}

impl<'r, K: Key, const THREADS: u32, const AT_ONCE: usize> Pass<'r, K, THREADS, AT_ONCE> {
    const PER_VECTOR: u32 = Row::<K, THREADS>::PER_VECTOR;

    /// Starts the loads, and clears the counts. A barrier must follow.
    ///
    /// # Safety
    ///
    /// All threads of the block call it, and none still reads what an earlier pass has left.
    #[inline(always)]
    pub(super) unsafe fn begin(row: &'r Row<K, THREADS>) -> Self {
        begin_stage!("load");
        let vectors = row.whole_vectors();
        let nth = row.head + thread::index();
        let is_in_front = nth < vectors.start * Self::PER_VECTOR;
        let edge = if is_in_front {
            nth
        } else {
            nth + vectors.end.saturating_sub(vectors.start) * Self::PER_VECTOR
        };
        let edge_key = if edge < row.end { row.load(edge) } else { 0 };
        let mut pass = Self {
            row,
            first: vectors.start + thread::index(),
            batch: [Vec16([0; 4]); AT_ONCE],
            edge,
            edge_key,
        };
        pass.load_batch();

        let memory = row.memory();
        clear::<THREADS, { PrefillMemory::BUCKETS }>(memory.counts);
        if thread::index() == 0 {
            memory.collected.store(0, 0);
            memory.nans.store(0, 0);
        }
        // Chunks are read whole, so the places before and behind the row's codes need some value.
        const WORDS: u32 = PrefillMemory::CHUNK / 4;
        if thread::index() < WORDS {
            let words = memory.codes.cast::<u32>();
            words.store(thread::index(), 0);
            words.store((row.chunks() - 1) * WORDS + thread::index(), 0);
        }
        pass
    }

    /// Returns whether the row has a NaN: the codes then say nothing certain.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, after a barrier.
    #[inline(always)]
    pub(super) unsafe fn count_floats(self, code: FloatCode) -> bool {
        begin_stage!("count");
        let row = self.row;
        let mut has_nan = false;
        let mut code_of = |bits: u32, is_half: bool| {
            let key = number_of(bits, is_half);
            has_nan |= key.is_nan();
            code.of(key)
        };
        // A loop for each type, so that none has a branch for each key.
        if has_halves::<K>(&row.params()) {
            self.count(|bits| code_of(bits, true));
        } else {
            self.count(|bits| code_of(bits, false));
        }
        let nans = row.memory().nans;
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
    pub(super) unsafe fn count_integers(self, code: IntegerCode) {
        begin_stage!("count again");
        let order = &self.row.params().order;
        self.count(|bits| code.of(ordered::<K>(order, bits)));
        block::sync();
    }

    /// Counts and keeps the codes of this thread's keys. `code_of` gets a key in the highest bits of a word.
    #[inline(always)]
    fn count(mut self, mut code_of: impl FnMut(u32) -> u32) {
        let memory = self.row.memory();
        let mut counted = |bits| {
            let code = code_of(bits);
            memory.counts.add(code, 1);
            code
        };
        if self.edge < self.row.end {
            memory.codes.store(self.edge, counted(self.edge_key) as u8);
        }
        let end = self.row.whole_vectors().end;
        if self.first >= end {
            return;
        }
        loop {
            let codes = memory.codes.slice(self.first * Self::PER_VECTOR, u32::MAX);
            for nth in 0..AT_ONCE {
                let vector = nth as u32 * THREADS;
                if nth > 0 && vector >= end - self.first {
                    break;
                }
                let mut four_codes = |from: usize| {
                    let [a, b, c, d] =
                        [0, 1, 2, 3].map(|key| counted(key_of_vector::<K>(self.batch[nth], from + key)));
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
            self.first += AT_ONCE as u32 * THREADS;
            if self.first >= end {
                return;
            }
            self.load_batch();
        }
    }

    /// Starts the loads of those vectors of the batch that the row has.
    #[inline(always)]
    fn load_batch(&mut self) {
        let keys = self.row.keys.slice((self.first * Self::PER_VECTOR).into(), u64::MAX);
        let left = self.row.whole_vectors().end.saturating_sub(self.first);
        for nth in 0..AT_ONCE {
            let vector = nth as u32 * THREADS;
            keys.reload16_below((vector * Self::PER_VECTOR).into(), vector, left, &mut self.batch[nth]);
        }
    }
}
