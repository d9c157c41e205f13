//! A [`Group`] of any number of blocks of one launch. The blocks exchange results through global memory, so
//! this works on any GPU. A [`GridGroup`] need not be the whole CUDA grid: a launch can have many groups,
//! each with its own segments and barriers.
//!
//! The blocks communicate through the group's *exchange region* in the workspace, which is zero when the
//! kernel starts. The region holds an arrival counter, the state of the roll call, and three *areas*. Each
//! area has a few counters, a range of keys (the *limits*) and a histogram. The blocks add to the current
//! area, wait at a barrier, and then read the sums. Every barrier advances the group to the next area in a
//! cycle. So while the blocks add to one area and read the previous one, the third can be cleared.
//!
//! The counters also let the blocks divide a buffer of the caller's among themselves. A *slot* is an offset
//! into that buffer, which the group itself never accesses.
//!
//! At a barrier, each block increments the arrival counter and spins until all blocks have arrived. All
//! blocks of the group must therefore be running at the same time, which the [`RollCall`] guarantees.

use super::{BlockGroup, Group, RollCall};
use crate::arch::global::Global;
use crate::arch::{block, fence, thread};
use crate::primitives::{HistogramBucket, clear_bucket_result, find_bucket, strided};
use cluster_topk_abi::policy::{GridMemory, GridWorkspace};

/// A counter in global memory to which the blocks of a [`GridGroup`] add. It starts at zero after each of the
/// group's barriers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GridCounter {
    /// The total number of candidates of all blocks.
    Candidates = 0,
    /// The number of blocks whose candidate buffer has overflowed.
    Overflows = 1,
    /// The number of slots that [`Group::reserve`] has handed out.
    Reserved = 2,
}

/// Word offset, within an area, of the two `u64` values that [`GridGroup::set_limits`] stores. Each value is
/// stored with its low word first.
const LIMITS_OFFSET: u64 = 4;

/// Word offset of the roll call's state in the exchange region. Word 0 is the arrival counter.
const ROLL_CALL_OFFSET: u64 = 1;

/// The index of the word in [`BlockGroup::broadcast_words`] that tells a block's threads whether the block
/// was the last to arrive at a barrier.
const IS_LAST_WORD: u32 = 0;
/// The index of the word in [`BlockGroup::broadcast_words`] that tells a block's threads the first slot that
/// the block has reserved.
const RESERVED_START_WORD: u32 = 1;

/// A group of blocks that synchronise through global memory. Each block has `THREADS` threads and a histogram
/// of `BUCKETS` buckets.
#[derive(Clone, Copy, Debug)]
pub struct GridGroup<const THREADS: u32, const BUCKETS: u32> {
    rank: u32,
    size: u32,
    /// The number of barriers of the group that this block has passed. It determines the current area.
    barriers_passed: u32,
    /// The group's exchange region in the workspace.
    exchange: Global<u32>,
    /// The calling block as a group of its own, for block-local steps.
    pub block: BlockGroup<THREADS, BUCKETS>,
}

impl<const THREADS: u32, const BUCKETS: u32> GridGroup<THREADS, BUCKETS> {
    /// Takes part in `roll_call`, and returns the resulting group. Returns `None` if this block has started
    /// too late to become a member.
    ///
    /// `address` is the device address of the group's exchange region. It is unused if only one block is
    /// expected.
    ///
    /// # Safety
    ///
    /// * All threads of the block must call this function together, and only once.
    /// * The launch must provide the dynamic shared memory that `memory` describes.
    /// * The exchange region must be in this GPU's memory, must have been zero when the kernel started, and
    ///   must be used only by the blocks that the roll call expects.
    #[inline(always)]
    pub unsafe fn join(roll_call: RollCall, address: u64, memory: &GridMemory) -> Option<Self> {
        let words = const { GridWorkspace::exchange_words(BUCKETS) };
        let exchange = Global::new(address, words as u64);
        let block = BlockGroup::new(memory);
        // The roll call broadcasts its result in `IS_LAST_WORD`. That is safe, because `sync` overwrites the
        // word only after a block barrier.
        let (rank, size) = roll_call
            .answer(exchange.slice(ROLL_CALL_OFFSET, 1), block.broadcast_words.slice(IS_LAST_WORD, 1))?;
        Some(Self { rank, size, barriers_passed: 0, exchange, block })
    }

    /// Returns a copy of this group in which the calling block is the only member. The copy still refers to
    /// the exchange region of the original group, so it must not call [`sync`](Self::sync).
    #[inline(always)]
    #[must_use]
    pub fn single_block_group(&self) -> Self {
        Self { rank: 0, size: 1, ..*self }
    }

    /// Returns the *area*, a set of counters and a histogram in global memory, to which the blocks write
    /// after they have passed `barrier_count` barriers.
    #[inline(always)]
    fn exchange_area(&self, barrier_count: u32) -> Global<u32> {
        let words = const { GridWorkspace::area_words(BUCKETS) };
        // The areas follow the words that hold the arrival counter and the state of the roll call.
        let first = GridWorkspace::COUNTER_WORDS + barrier_count % GridWorkspace::AREA_COUNT * words;
        self.exchange.slice(first.into(), words.into())
    }

    /// Returns the histogram to which the blocks add after they have passed `barrier_count` barriers.
    #[inline(always)]
    fn area_histogram(&self, barrier_count: u32) -> Global<u32> {
        // Like the exchange region, an area has a header of `COUNTER_WORDS` words. An area's header holds its
        // counters and its limits.
        self.exchange_area(barrier_count).slice(GridWorkspace::COUNTER_WORDS.into(), BUCKETS.into())
    }

    /// Reserves `count` consecutive slots for this block in the caller's buffer for bucket `bucket`, and
    /// returns the first slot. The blocks' ranges start at slot 0 and leave no gaps, but their order is
    /// unspecified.
    ///
    /// Only one thread per block should call this for each bucket. The group must not sum its histograms
    /// before its next barrier, because the sums would use the same memory.
    #[inline(always)]
    pub fn reserve_in_bucket(&self, bucket: u32, count: u32) -> u32 {
        self.area_histogram(self.barriers_passed).fetch_add_in_grid(bucket.into(), count)
    }

    /// Atomically adds `value` to `counter`. Normally one thread calls this for its whole block.
    #[inline(always)]
    pub fn add_to_counter(&self, counter: GridCounter, value: u32) {
        self.exchange_area(self.barriers_passed).add_in_grid(counter as u64, value);
    }

    /// Returns the value that `counter` had at the group's most recent barrier. Any thread may call this, but
    /// only before the next barrier, because the group then moves on to another area. Once past that barrier,
    /// the block of rank 0 may also clear this area for reuse, on entering the following `sync`.
    #[inline(always)]
    pub fn read_counter(&self, counter: GridCounter) -> u32 {
        self.exchange_area(self.barriers_passed.wrapping_sub(1)).load(counter as u64)
    }

    /// Publishes the *limits*, which are the range of ordered keys in which the k-th key is expected. All
    /// blocks can read the range with [`limits`](Self::limits) after the next barrier. Only one thread of the
    /// group may call this.
    #[inline(always)]
    pub fn set_limits(&self, min: u64, max: u64) {
        let area = self.exchange_area(self.barriers_passed);
        let store_u64 = |offset: u64, value: u64| {
            area.store(offset, value as u32);
            area.store(offset + 1, (value >> 32) as u32);
        };
        store_u64(LIMITS_OFFSET, min);
        store_u64(LIMITS_OFFSET + 2, max);
    }

    /// Returns the `(min, max)` that [`set_limits`](Self::set_limits) published just before the group's most
    /// recent barrier. Any thread may call this, but only before the next barrier.
    #[inline(always)]
    pub fn limits(&self) -> (u64, u64) {
        let area = self.exchange_area(self.barriers_passed.wrapping_sub(1));
        let load_u64 = |offset: u64| u64::from(area.load(offset)) | u64::from(area.load(offset + 1)) << 32;
        (load_u64(LIMITS_OFFSET), load_u64(LIMITS_OFFSET + 2))
    }

    /// Reserves `count` consecutive slots of the caller's buffer for this block by adding to `counter`, and
    /// returns the first slot. All threads get that result, but only the `count` of thread 0 is used. The
    /// group must have more than one block, since a single block may have no exchange region.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together. A block barrier must separate it from the
    /// previous call, because both use the same broadcast word.
    #[inline(always)]
    pub unsafe fn reserve_from_counter(&self, counter: GridCounter, count: u32) -> u32 {
        if thread::index() == 0 {
            let first_slot =
                self.exchange_area(self.barriers_passed).fetch_add_in_grid(counter as u64, count);
            self.block.broadcast_words.store(RESERVED_START_WORD, first_slot);
        }
        block::sync();
        self.block.broadcast_words.load(RESERVED_START_WORD)
    }

    /// Returns 0 or 1, alternating at every barrier of the group. It selects the current half of a double
    /// buffer.
    #[inline(always)]
    pub fn buffer_parity(&self) -> u32 {
        self.barriers_passed & 1
    }

    /// Waits for all blocks of the group, and makes each block's writes visible to the others. Returns, in
    /// every thread, whether this block was the last to arrive.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this function together. The group must have more than one block. A
    /// single block may have no exchange region, and a `single_block_group` still shares the arrival counter
    /// of the group that it has left.
    #[inline(always)]
    pub unsafe fn sync(&mut self) -> bool {
        // Clear the next area, if it has been used before. Every block had finished reading that area by
        // the time it arrived at the previous barrier.
        if self.rank == 0 && self.barriers_passed >= GridWorkspace::AREA_COUNT - 1 {
            let next_area = self.exchange_area(self.barriers_passed + 1);
            for word in strided(thread::index(), const { GridWorkspace::area_words(BUCKETS) }, THREADS) {
                next_area.store(word.into(), 0);
            }
        }
        block::sync();
        self.barriers_passed += 1;
        if thread::index() == 0 {
            // The arrival counter, which is word 0 of the exchange region, is never reset.
            let expected_arrivals = self.barriers_passed.wrapping_mul(self.size);
            // The block barrier above orders all writes of the block before this point. The fence makes
            // those writes visible to any block that sees the arrival.
            fence::device();
            let arrived = self.exchange.fetch_add_in_grid(0, 1).wrapping_add(1);
            self.block.broadcast_words.store(IS_LAST_WORD, u32::from(arrived == expected_arrivals));
            if arrived != expected_arrivals {
                // Wait for `arrived >= expected_arrivals`, in wrapping arithmetic. The counter can pass that
                // value, because faster blocks may already have arrived at the next barrier.
                self.exchange.wait_until(0, |arrived| arrived.wrapping_sub(expected_arrivals) as i32 >= 0);
            }
            fence::device();
        }
        block::sync();
        self.block.broadcast_words.load(IS_LAST_WORD) != 0
    }
}

impl<const THREADS: u32, const BUCKETS: u32> Group for GridGroup<THREADS, BUCKETS> {
    #[inline(always)]
    fn rank(&self) -> u32 {
        self.rank
    }

    #[inline(always)]
    fn size(&self) -> u32 {
        self.size
    }

    #[inline(always)]
    fn bucket_count(&self) -> u32 {
        BUCKETS
    }

    #[inline(always)]
    fn count_in_bucket(&self, bucket: u32) {
        self.block.count_in_bucket(bucket);
    }

    #[inline(always)]
    unsafe fn clear_histogram(&self) {
        self.block.clear_histogram();
    }

    #[inline(always)]
    unsafe fn sum_histograms(&mut self) {
        if self.size > 1 {
            let sums = self.area_histogram(self.barriers_passed);
            for bucket in strided(thread::index(), BUCKETS, THREADS) {
                let count = self.block.histogram.load(bucket);
                if count > 0 {
                    sums.add_in_grid(bucket.into(), count);
                }
            }
            // SAFETY: all threads of the group have the same `size`, so they all take this branch.
            unsafe { self.sync() };
            for bucket in strided(thread::index(), BUCKETS, THREADS) {
                self.block.histogram.store(bucket, sums.load(bucket.into()));
            }
            block::sync();
        }
    }

    #[inline(always)]
    unsafe fn find_bucket(&mut self, k: u32) -> HistogramBucket {
        block::sync();
        // If the keys have changed while the kernel ran, the histogram may hold fewer than `k` keys. Preset
        // the result, so that all blocks get the same bucket even then.
        if self.size > 1 && thread::index() == 0 {
            clear_bucket_result::<THREADS>(self.block.scratch);
        }
        self.sum_histograms();
        // SAFETY: after the barriers above, the histogram is complete and no thread is using the scratch
        // memory.
        unsafe { find_bucket::<THREADS, BUCKETS>(self.block.histogram, self.block.scratch, k) }
    }

    #[inline(always)]
    unsafe fn reserve(&mut self, count: u32) -> u32 {
        if self.size == 1 {
            return 0;
        }
        self.reserve_from_counter(GridCounter::Reserved, count)
    }
}
