//! Any number of blocks of one launch as a [`Group`]: they exchange results through global memory, on any
//! GPU. A [`GridGroup`] is not the whole CUDA grid: a launch can have many such groups, each with its own segments
//! and barriers.
//!
//! The blocks meet in a part of the workspace, the *exchange*, which is zero when the kernel starts. It has
//! the word of the roll call, an arrival counter and three areas, each with a few counters and a histogram. Members add to the current
//! area, wait at a barrier, and then read the sums. Every barrier moves the group on to the next area, so
//! that an old one can be zeroed meanwhile. At a barrier each member increments the arrival counter and waits
//! until all have. So all members must be resident at once, which a [`RollCall`] guarantees.

use super::{BlockGroup, Group, RollCall};
use crate::arch::global::Global;
use crate::arch::{block, fence, thread};
use crate::primitives::{HistogramBucket, clear_bucket_result, find_bucket, strided};
use cluster_topk_abi::policy::{GridMemory, GridWorkspace};

/// A counter of the group, which members add to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GridCounter {
    /// Candidates of all members.
    Candidates = 0,
    /// Members whose candidates overflow their buffer.
    Overflows = 1,
    /// Numbers that [`Group::reserve`] has reserved.
    Reserved = 2,
}

/// Where the limits of the first member's sample lie in an area, low words first.
const LIMITS_OFFSET: u64 = 4;

/// Where the word of the roll call lies in the exchange, behind the arrival counter.
const ROLL_CALL_OFFSET: u64 = 1;

/// Where the words of this block lie at the front of its shared memory.
const IS_LAST_WORD: u32 = 0;
const RESERVED_START_WORD: u32 = 1;

/// A group of blocks of `THREADS` threads, whose histograms have `BUCKETS` buckets.
#[derive(Clone, Copy, Debug)]
pub struct GridGroup<const THREADS: u32, const BUCKETS: u32> {
    rank: u32,
    size: u32,
    /// The number of barriers that the group has passed.
    barriers_passed: u32,
    exchange: Global<u32>,
    /// This block alone.
    pub block: BlockGroup<THREADS, BUCKETS>,
}

impl<const THREADS: u32, const BUCKETS: u32> GridGroup<THREADS, BUCKETS> {
    /// This block as a member of the group that answers the roll call, or `None` if it comes too late. The
    /// group's exchange lies at `address`; it is unused if only one block is expected.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, once. The launch provides the memory of [`GridMemory`], and the
    /// exchange lies in memory of this GPU that only the expected blocks use. It was zero when the kernel started.
    #[inline(always)]
    pub unsafe fn join(roll_call: RollCall, address: u64, memory: &GridMemory) -> Option<Self> {
        let words = const { GridWorkspace::exchange_words(BUCKETS) };
        let exchange = Global::new(address, words as u64);
        let block = BlockGroup::new(memory);
        // `sync` writes that word next, and only behind a barrier of the block.
        let (rank, size) = roll_call
            .answer(exchange.slice(ROLL_CALL_OFFSET, 1), block.broadcast_words.slice(IS_LAST_WORD, 1))?;
        Some(Self { rank, size, barriers_passed: 0, exchange, block })
    }

    /// The same kind of group, of this block alone.
    #[inline(always)]
    #[must_use]
    pub fn single_block_group(&self) -> Self {
        Self { rank: 0, size: 1, ..*self }
    }

    /// The area between barrier `barrier` and the next one.
    #[inline(always)]
    fn exchange_area(&self, barrier: u32) -> Global<u32> {
        let words = const { GridWorkspace::area_words(BUCKETS) };
        let first = GridWorkspace::COUNTER_WORDS + barrier % GridWorkspace::AREA_COUNT * words;
        self.exchange.slice(first.into(), words.into())
    }

    /// The histogram of the area between barrier `barrier` and the next one.
    #[inline(always)]
    fn area_histogram(&self, barrier: u32) -> Global<u32> {
        self.exchange_area(barrier).slice(GridWorkspace::COUNTER_WORDS.into(), BUCKETS.into())
    }

    /// Reserves `count` places of bucket `bucket` for this block and returns the first. The members' places
    /// follow one another from 0 on, in any order. One thread for each bucket. Until the next barrier the
    /// group adds up no histograms, which use the same memory.
    #[inline(always)]
    pub fn reserve_in_bucket(&self, bucket: u32, count: u32) -> u32 {
        self.area_histogram(self.barriers_passed).fetch_add_in_grid(bucket.into(), count)
    }

    /// Adds to a counter of the group. One thread.
    #[inline(always)]
    pub fn add_to_counter(&self, counter: GridCounter, value: u32) {
        self.exchange_area(self.barriers_passed).add_in_grid(counter as u64, value);
    }

    /// What a counter was at the last barrier. Any thread, before the next one.
    #[inline(always)]
    pub fn read_counter(&self, counter: GridCounter) -> u32 {
        self.exchange_area(self.barriers_passed.wrapping_sub(1)).load(counter as u64)
    }

    /// Stores the limits between which the k-th key is expected, for all members to read after the next
    /// barrier. One thread of the group.
    #[inline(always)]
    pub fn set_limits(&self, least: u64, greatest: u64) {
        let area = self.exchange_area(self.barriers_passed);
        let set = |first: u64, value: u64| {
            area.store(first, value as u32);
            area.store(first + 1, (value >> 32) as u32);
        };
        set(LIMITS_OFFSET, least);
        set(LIMITS_OFFSET + 2, greatest);
    }

    /// The limits that [`Self::set_limits`] stored before the last barrier. Any thread, before the next one.
    #[inline(always)]
    pub fn limits(&self) -> (u64, u64) {
        let area = self.exchange_area(self.barriers_passed.wrapping_sub(1));
        let wide = |first: u64| u64::from(area.load(first)) | u64::from(area.load(first + 1)) << 32;
        (wide(LIMITS_OFFSET), wide(LIMITS_OFFSET + 2))
    }

    /// [`Group::reserve`] by means of `counter`. The group has several members.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    #[inline(always)]
    pub unsafe fn reserve_from_counter(&self, counter: GridCounter, count: u32) -> u32 {
        if thread::index() == 0 {
            let first = self.exchange_area(self.barriers_passed).fetch_add_in_grid(counter as u64, count);
            self.block.broadcast_words.store(RESERVED_START_WORD, first);
        }
        block::sync();
        self.block.broadcast_words.load(RESERVED_START_WORD)
    }

    /// Which of two buffers, 0 or 1, is in use between the last barrier and the next one.
    #[inline(always)]
    pub fn buffer_parity(&self) -> u32 {
        self.barriers_passed & 1
    }

    /// Waits for all members, and makes what each has written visible to all. Whether this block was the last
    /// to arrive, in every thread.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    pub unsafe fn sync(&mut self) -> bool {
        // All members have read the next area when they arrived at the last barrier, if it was in use.
        if self.rank == 0 && self.barriers_passed >= GridWorkspace::AREA_COUNT - 1 {
            let next = self.exchange_area(self.barriers_passed + 1);
            for word in strided(thread::index(), const { GridWorkspace::area_words(BUCKETS) }, THREADS) {
                next.store(word.into(), 0);
            }
        }
        block::sync();
        self.barriers_passed += 1;
        if thread::index() == 0 {
            let all = self.barriers_passed.wrapping_mul(self.size);
            // This thread knows of all writes of the block by the barrier above; the fence releases them with
            // its arrival.
            fence::device();
            let arrived = self.exchange.fetch_add_in_grid(0, 1).wrapping_add(1);
            self.block.broadcast_words.store(IS_LAST_WORD, u32::from(arrived == all));
            if arrived != all {
                self.exchange.wait_until(0, |arrived| arrived.wrapping_sub(all) as i32 >= 0);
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
            // SAFETY: the size is the same in the whole group.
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
        if self.size > 1 && thread::index() == 0 {
            clear_bucket_result::<THREADS>(self.block.scratch);
        }
        self.sum_histograms();
        // SAFETY: the histogram is complete, and nobody uses the scratch.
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
