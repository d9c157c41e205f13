//! Histograms over the group. Each block counts its keys in its own shared memory. The counts are then added
//! up in the leader's memory, and the leader finds the bucket that holds the k-th item.

use super::group::RadixGroup;
use super::memory::{RadixSharedMemory, state_word};
use super::pass_result::{CountedItems, PassResult, RadixPassOutcome};
use super::tuning::RadixTuning;
use crate::arch::shared::Shared;
use crate::arch::{Vec16, block, cluster, thread, warp};
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::{HistogramBucket, block_exclusive_sum_no_total};

/// How the histograms are added up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HistogramMerge {
    /// Each block adds its counts to the leader's, once all blocks have started: for the first pass.
    PushAfterStart,
    /// Each block adds its counts to the leader's.
    Push,
    /// The leader loads the counts of all blocks: faster if most buckets have some in every block. For large
    /// k only.
    Pull,
}

impl<K: Key, T: RadixTuning> RadixGroup<K, T> {
    /// The discard bin: the bucket for items without one. Nobody reads its count.
    pub(super) const DISCARD_BIN: u32 = RadixSharedMemory::<K, T>::BUCKETS;

    /// Adds an item to a bucket of this block's histogram.
    ///
    /// The scope is the cluster, since the leader may still count while other blocks add to its histogram. On
    /// the block's own memory that is the same instruction as at block scope (`ATOMS.POPC.INC`).
    #[inline(always)]
    pub(super) fn increment_bucket(&self, bucket: u32) {
        self.memory.histogram.add_in_cluster(bucket, 1);
    }

    /// Merges the histograms of all blocks, finds the bucket of the `k`-th item, and clears the histograms.
    /// Two barriers of the group.
    ///
    /// After a pass over keys every block but the leader has noted how many of its own items precede the
    /// bucket and how many are in it. After a pass over delegates [`Self::least`] is known.
    ///
    /// After [`HistogramMerge::Pull`] the histograms of the other blocks are not cleared if the outcome is
    /// [`RadixPassOutcome::Rankable`]: keys to be ranked may already arrive there.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, with the same arguments but for `least`.
    ///
    /// The histograms hold at least `k` items, unless keys have changed since the last pass. The result is
    /// then that of the last pass: a bucket that exists, and no more selected items than before.
    #[inline(always)]
    pub(super) unsafe fn merge_and_find_bucket(
        &self,
        k: u32,
        counted: CountedItems<K::Ordered>,
        merge: HistogramMerge,
    ) -> PassResult {
        let memory = self.memory;
        let pulls =
            const { T::USES_LARGE_K_SEARCH } && merge == HistogramMerge::Pull && !self.is_single_block();
        let least = if let CountedItems::Delegates { min_key, .. } = counted { Some(min_key) } else { None };
        // Each thread has four buckets, as far as there are so many.
        let own_first = thread::index() * 4;
        let has_buckets = own_first < const { RadixSharedMemory::<K, T>::BUCKETS };
        let (is_leader, mut counts) = (self.is_leader(), Vec16([0; 4]));
        // Thread 0 fences for its block, whose threads have all read the last result: they did so before the
        // block barrier below.
        let mut needs_fence = thread::index() == 0;
        if let Some(least) = least {
            // SAFETY: the whole warp is here.
            let least = unsafe { least.warp_min() };
            if thread::lane() == 0 {
                memory.warp_min_keys().store(thread::warp_index(), least);
            }
        }
        if !self.is_single_block() || least.is_some() {
            // SAFETY: both are the same for the whole block.
            unsafe { block::sync() };
        }
        if !self.is_single_block() {
            if merge == HistogramMerge::PushAfterStart {
                // SAFETY: this thread has arrived in `load::start`.
                unsafe { cluster::wait() };
            }
            if !is_leader && has_buckets {
                counts = memory.histogram.load16(own_first);
                if !pulls {
                    memory.histogram.store16(own_first, Vec16([0; 4]));
                    needs_fence |= self.push_counts_to_leader(own_first, counts);
                }
            }
        }
        if least.is_some() && thread::warp_index() == 0 {
            // SAFETY: the whole first warp is here, after a barrier of the block.
            unsafe { self.send_min_key() };
        }
        self.sync(needs_fence);
        if is_leader && has_buckets {
            counts =
                if pulls { self.pull_bucket_sums(own_first) } else { memory.histogram.load16(own_first) };
            memory.histogram.store16(own_first, Vec16([0; 4]));
        }
        if is_leader && least.is_some() && thread::warp_index() == 0 {
            // SAFETY: the whole first warp is here.
            let least = unsafe { warp_min_of_slice(memory.block_min_keys(), self.width()) };
            if thread::lane() == 0 {
                memory.min_key().store(0, least);
            }
        }
        // SAFETY: the scratch was last used before the barrier.
        let mut before = unsafe { scan_buckets::<K, T>(memory.scan_scratch, counts) };
        // Thread 0 fences for its block, which has cleared its histogram: other blocks may send keys there.
        needs_fence = thread::index() == 0;
        if is_leader {
            needs_fence |= self.store_result(k, counted, own_first, before, counts);
        }
        self.sync(needs_fence);
        let result = PassResult::unpack(self.load_from_leader(memory.pass_result()));
        if pulls && result.outcome != RadixPassOutcome::Rankable {
            if !is_leader && has_buckets {
                memory.histogram.store16(own_first, Vec16([0; 4]));
            }
            // Whether another pass follows is not known here. A barrier that depended on it would cost
            // registers. SAFETY: the result is the same in the whole group.
            unsafe { block::sync() };
        }
        if matches!(counted, CountedItems::Keys { .. }) && !is_leader && result.bucket / 4 == thread::index()
        {
            // This thread has scanned the bucket, so it knows how many of the block's items precede it.
            for (at, &count) in counts.0.iter().enumerate() {
                if own_first + at as u32 == result.bucket {
                    let better = memory.state.load(state_word::BLOCK_BETTER_COUNT);
                    memory.state.store(state_word::BLOCK_BETTER_COUNT, better.wrapping_add(before));
                    memory.state.store(state_word::BLOCK_TIE_COUNT, count);
                }
                before = before.wrapping_add(count);
            }
        }
        result
    }

    /// Adds the counts of this thread's buckets to those of the leader. Returns whether there were any.
    #[inline(always)]
    fn push_counts_to_leader(&self, first: u32, counts: Vec16) -> bool {
        // SAFETY: the caller knows that all blocks have started, and all wait at the next barrier of the
        // group.
        let sums = unsafe { self.memory.histogram.map_to_rank(self.leader_rank()) };
        let mut has_pushed = false;
        for (at, &count) in counts.0.iter().enumerate() {
            if count > 0 {
                sums.add(first + at as u32, count);
                has_pushed = true;
            }
        }
        has_pushed
    }

    /// Stores the least ordered key that this block has read in the leader's memory.
    ///
    /// # Safety
    ///
    /// The whole first warp calls it together, after a barrier of the block has followed the stores of all
    /// warps.
    #[inline(always)]
    unsafe fn send_min_key(&self) {
        let memory = self.memory;
        let least =
            warp_min_of_slice(memory.warp_min_keys(), const { RadixSharedMemory::<K, T>::THREADS / 32 });
        // The fence of thread 0 also covers the warp's reads of these words, which a scan is about to
        // overwrite.
        warp::sync(warp::FULL_MASK);
        if thread::lane() == 0 {
            // Each block stores its own minimum: a 64-bit atomic minimum in distributed shared memory gave
            // wrong answers on an H200. The local one is a loop of compare-and-swap, which the
            // remote one does not seem to respect.
            if self.is_single_block() {
                memory.block_min_keys().store(0, least);
            } else {
                // SAFETY: as in `push_counts_to_leader`.
                unsafe { memory.block_min_keys().map_to_rank(self.leader_rank()) }.store(self.rank(), least);
            }
        }
    }

    /// Stores the result of the pass if one of this thread's buckets, which start at `first` with `before`
    /// items before them, holds the `k`-th item. Returns whether one does. The leader's threads.
    #[inline(always)]
    fn store_result(
        &self,
        k: u32,
        counted: CountedItems<K::Ordered>,
        first: u32,
        mut before: u32,
        counts: Vec16,
    ) -> bool {
        let mut has_stored = false;
        for (at, &count) in counts.0.iter().enumerate() {
            if let Some(k) = selected_in_bucket(k, before, count) {
                let outcome = counted.outcome(before, count, k);
                let result = PassResult { bucket: first + at as u32, k, outcome };
                self.memory.pass_result().store(0, result.pack());
                self.memory.state.store(state_word::MERGED_BUCKET_COUNT, count);
                has_stored = true;
            }
            before = before.wrapping_add(count);
        }
        has_stored
    }

    /// The sums of four buckets over all blocks.
    #[inline(always)]
    fn pull_bucket_sums(&self, first: u32) -> Vec16 {
        let of = |rank: u32| {
            if rank >= self.width() {
                return Vec16([0; 4]);
            }
            // SAFETY: the group's barrier has just said that all blocks have started, and all wait at the
            // next one.
            unsafe { self.memory.histogram.map_to_rank(rank) }.load16(first)
        };
        let mut sums = Vec16([0; 4]);
        let mut rank = 0;
        while rank < self.width() {
            // Four loads are in flight together.
            let (one, two, three, four) = (of(rank), of(rank + 1), of(rank + 2), of(rank + 3));
            sums = sums.wrapping_add(one).wrapping_add(two).wrapping_add(three).wrapping_add(four);
            rank += 4;
        }
        sums
    }

    /// Finds the bucket of this block's own histogram that holds the `k`-th item, and clears the histogram.
    /// Three block barriers.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. The histogram holds at least `k` items, unless keys have
    /// changed since the last pass; the result is then any.
    #[inline(always)]
    pub(super) unsafe fn find_local_bucket(&self, k: u32) -> HistogramBucket {
        let memory = self.memory;
        let own_first = thread::index() * 4;
        let mut counts = Vec16([0; 4]);
        block::sync();
        if own_first < const { RadixSharedMemory::<K, T>::BUCKETS } {
            counts = memory.histogram.load16(own_first);
            memory.histogram.store16(own_first, Vec16([0; 4]));
        }
        // SAFETY: the scratch was last used before the barrier.
        let mut before = unsafe { scan_buckets::<K, T>(memory.scan_scratch, counts) };
        for (at, &count) in counts.0.iter().enumerate() {
            if selected_in_bucket(k, before, count).is_some() {
                memory.state.store(state_word::LOCAL_BUCKET, own_first + at as u32);
                memory.state.store(state_word::LOCAL_BUCKET + 1, before);
                memory.state.store(state_word::LOCAL_BUCKET + 2, count);
            }
            before = before.wrapping_add(count);
        }
        block::sync();
        let load = |at| memory.state.load(state_word::LOCAL_BUCKET + at);
        HistogramBucket { index: load(0), count_before: load(1), count: load(2) }
    }
}

/// The least of the first `count` elements, at most 32.
///
/// # Safety
///
/// All 32 lanes of a warp call it together.
#[inline(always)]
unsafe fn warp_min_of_slice<W: OrderedKey>(words: Shared<W>, count: u32) -> W {
    let lane = thread::lane();
    let own = if lane < count { words.load(lane) } else { W::WORST };
    own.warp_min()
}

/// The number of items in the buckets before this thread's four. One block barrier.
///
/// # Safety
///
/// All threads of the block call it together; nobody else uses the scratch.
#[inline(always)]
pub(super) unsafe fn scan_buckets<K: Key, T: RadixTuning>(
    scratch: Shared<u32>,
    Vec16([a, b, c, d]): Vec16,
) -> u32 {
    let own = a.wrapping_add(b).wrapping_add(c.wrapping_add(d));
    block_exclusive_sum_no_total(const { RadixSharedMemory::<K, T>::THREADS }, scratch, own)
}

/// How many of a bucket's `count` items are among the first `k`, if the bucket holds the `k`-th and `before`
/// items precede it.
#[inline(always)]
pub(super) fn selected_in_bucket(k: u32, before: u32, count: u32) -> Option<u32> {
    let selected = k.wrapping_sub(before);
    (before < k && selected <= count).then_some(selected)
}
