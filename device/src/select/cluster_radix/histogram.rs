//! Histograms over all blocks of the group. Each block counts its keys in its own shared memory. The counts
//! are then summed in the memory of one block, the *leader*, which finds the bucket that contains the k-th
//! item. In this file, an *item* is whatever a pass counts, such as a key or a delegate.

use super::group::RadixGroup;
use super::memory::{RadixSharedMemory, state_word};
use super::pass_result::{CountedItems, PassResult, RadixPassOutcome};
use super::tuning::RadixTuning;
use crate::arch::shared::Shared;
use crate::arch::{Vec16, block, cluster, thread, warp};
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::{HistogramBucket, block_exclusive_sum_no_total};

/// How the histograms of all blocks are summed in the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HistogramMerge {
    /// Like [`Self::Push`], but first waits until all blocks have started. This is for the group's first
    /// merge, and completes the cluster barrier at which the threads arrived in
    /// [`load::start`](super::load::start).
    PushAfterStart,
    /// Each block atomically adds its nonzero counts to the leader's histogram.
    Push,
    /// The leader loads the counts of all blocks. This is faster if most buckets are nonempty in every block.
    /// Only the [search for large k](super::large_k) supports it.
    Pull,
}

impl<K: Key, T: RadixTuning> RadixGroup<K, T> {
    /// An extra bucket in which a pass counts the keys that it ignores, so that counting needs no branch. Its
    /// count is never read.
    pub(super) const DISCARD_BUCKET: u32 = RadixSharedMemory::<K, T>::BUCKETS;

    /// Adds one to `bucket` in this block's histogram.
    ///
    /// The atomic operation has cluster scope, because the leader may still be counting while other blocks
    /// add to its histogram. For an address in the block's own memory, cluster scope compiles to the same
    /// instruction as block scope (`ATOMS.POPC.INC`).
    #[inline(always)]
    pub(super) fn increment_bucket(&self, bucket: u32) {
        self.memory.histogram.add_in_cluster(bucket, 1);
    }

    /// Sums the histograms of all blocks, finds the bucket that contains the `k`-th item, and clears the
    /// histograms. Takes two group barriers.
    ///
    /// After a pass over keys, each block except the leader has updated two counters in its shared memory. It
    /// has added the number of its keys before the bucket to [`state_word::BLOCK_BETTER_COUNT`], and stored
    /// the number of its keys in the bucket in [`state_word::BLOCK_TIE_COUNT`]. After the pass over the
    /// delegates, from which the bound comes, [`Self::min_key`] is available.
    ///
    /// With [`HistogramMerge::Pull`] and the outcome [`RadixPassOutcome::Rankable`], only the leader's
    /// histogram is cleared. [Ranking](super::ranking) reuses the histograms as receive buffers, and its keys
    /// may already be arriving in the other blocks.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, with the same arguments except for the `min_key` in
    /// `counted`. The group's first merge must be [`HistogramMerge::PushAfterStart`], or
    /// [`HistogramMerge::Pull`] in the search for large k. No other merge may be `PushAfterStart`.
    ///
    /// The histograms must hold at least `k` items, unless the keys have changed since the previous pass. If
    /// they then hold fewer, the previous pass's result is returned again. So the bucket is still valid, and
    /// the number of selected items does not grow.
    #[inline(always)]
    pub(super) unsafe fn merge_and_find_bucket(
        &self,
        k: u32,
        counted: CountedItems<K::Ordered>,
        merge: HistogramMerge,
    ) -> PassResult {
        let memory = self.memory;
        let leader_pulls =
            const { T::USES_LARGE_K_SEARCH } && merge == HistogramMerge::Pull && !self.is_single_block();
        let min_key =
            if let CountedItems::Delegates { min_key, .. } = counted { Some(min_key) } else { None };
        // Each thread handles four adjacent buckets. In a small histogram, the last threads have none.
        let first_bucket = thread::index() * 4;
        let has_buckets = first_bucket < const { RadixSharedMemory::<K, T>::BUCKETS };
        let (is_leader, mut counts) = (self.is_leader(), Vec16([0; 4]));
        // Thread 0's fence in `sync` also orders the accesses that the block's other threads made before the
        // block barrier below. These include their reads of the previous pass's result from the leader.
        let mut needs_fence = thread::index() == 0;
        if let Some(min_key) = min_key {
            // SAFETY: all lanes of the warp are here.
            let min_key = unsafe { min_key.warp_min() };
            if thread::lane() == 0 {
                memory.warp_min_keys().store(thread::warp_index(), min_key);
            }
        }
        if !self.is_single_block() || min_key.is_some() {
            // SAFETY: both conditions are block-uniform.
            unsafe { block::sync() };
        }
        if !self.is_single_block() {
            if merge == HistogramMerge::PushAfterStart {
                // SAFETY: this thread has arrived at the cluster barrier in `load::start`.
                unsafe { cluster::wait() };
            }
            if !is_leader && has_buckets {
                counts = memory.histogram.load16(first_bucket);
                if !leader_pulls {
                    memory.histogram.store16(first_bucket, Vec16([0; 4]));
                    needs_fence |= self.push_bucket_counts(first_bucket, counts);
                }
            }
        }
        if min_key.is_some() && thread::warp_index() == 0 {
            // SAFETY: all lanes of warp 0 are here. The block barrier above has followed the stores of all
            // warps, and all blocks have started.
            unsafe { self.send_min_key() };
        }
        self.sync(needs_fence);
        if is_leader && has_buckets {
            counts = if leader_pulls {
                self.pull_bucket_sums(first_bucket)
            } else {
                memory.histogram.load16(first_bucket)
            };
            memory.histogram.store16(first_bucket, Vec16([0; 4]));
        }
        if is_leader && min_key.is_some() && thread::warp_index() == 0 {
            // SAFETY: all lanes of warp 0 are here.
            let min_key = unsafe { warp_min_of_slice(memory.block_min_keys(), self.width()) };
            if thread::lane() == 0 {
                memory.min_key().store(0, min_key);
            }
        }
        // The leader scans the merged counts, and every other block scans its own counts.
        // SAFETY: all threads of the block are here, and the scratch was last used before the group barrier.
        let mut count_before = unsafe { scan_buckets::<K, T>(memory.scan_scratch, counts) };
        // Thread 0 fences for its whole block, which has cleared its histogram. After the barrier, other
        // blocks may overwrite the histogram with keys to be ranked.
        needs_fence = thread::index() == 0;
        if is_leader {
            needs_fence |= self.store_result(k, counted, first_bucket, count_before, counts);
        }
        self.sync(needs_fence);
        let result = PassResult::unpack(self.load_from_leader(memory.pass_result()));
        if leader_pulls && result.outcome != RadixPassOutcome::Rankable {
            if !is_leader && has_buckets {
                memory.histogram.store16(first_bucket, Vec16([0; 4]));
            }
            // Only a further pass needs this barrier. But it is not known here whether another pass follows,
            // and a conditional barrier would cost registers.
            // SAFETY: the condition is the same in the whole group.
            unsafe { block::sync() };
        }
        if matches!(counted, CountedItems::Keys { .. }) && !is_leader && result.bucket / 4 == thread::index()
        {
            // The k-th item's bucket is one of this thread's four, so this thread knows how many of the
            // block's keys precede that bucket.
            for (i, &count) in counts.0.iter().enumerate() {
                if first_bucket + i as u32 == result.bucket {
                    let better = memory.state.load(state_word::BLOCK_BETTER_COUNT);
                    memory.state.store(state_word::BLOCK_BETTER_COUNT, better.wrapping_add(count_before));
                    memory.state.store(state_word::BLOCK_TIE_COUNT, count);
                }
                count_before = count_before.wrapping_add(count);
            }
        }
        result
    }

    /// Adds `counts` to the four buckets from `first_bucket` in the leader's histogram. Returns whether any
    /// count was nonzero.
    #[inline(always)]
    fn push_bucket_counts(&self, first_bucket: u32, counts: Vec16) -> bool {
        // SAFETY: the caller has made sure that all blocks have started, and none exits before the next group
        // barrier.
        let sums = unsafe { self.memory.histogram.map_to_rank(self.leader_rank()) };
        let mut has_pushed = false;
        for (i, &count) in counts.0.iter().enumerate() {
            if count > 0 {
                sums.add(first_bucket + i as u32, count);
                has_pushed = true;
            }
        }
        has_pushed
    }

    /// Computes this block's minimum key from the minima of its warps, and stores it in the leader's memory.
    ///
    /// # Safety
    ///
    /// All lanes of warp 0 must call this together, after a block barrier has followed the stores of the
    /// warps' minima. All blocks of the group must have started, and a group barrier must follow.
    #[inline(always)]
    unsafe fn send_min_key(&self) {
        let memory = self.memory;
        let block_min =
            warp_min_of_slice(memory.warp_min_keys(), const { RadixSharedMemory::<K, T>::THREADS / 32 });
        // The warps' minima are in the scan scratch, which is about to be overwritten. This warp barrier
        // makes thread 0's next fence also cover the other lanes' reads of those minima.
        warp::sync(warp::FULL_MASK);
        if thread::lane() == 0 {
            // Each block stores its minimum in its own slot, because a 64-bit atomic minimum in distributed
            // shared memory gave wrong results on an H200. The local form of that atomic is a
            // compare-and-swap loop, which does not appear to be atomic with respect to the remote form.
            if self.is_single_block() {
                memory.block_min_keys().store(0, block_min);
            } else {
                // SAFETY: the caller guarantees that the leader has started and waits at a later barrier.
                unsafe { memory.block_min_keys().map_to_rank(self.leader_rank()) }
                    .store(self.rank(), block_min);
            }
        }
    }

    /// If one of this thread's four buckets contains the `k`-th item, stores the result of the pass and
    /// returns `true`. The buckets start at `first_bucket`, and `count_before` items precede them. Only the
    /// leader's threads call this.
    #[inline(always)]
    fn store_result(
        &self,
        k: u32,
        counted: CountedItems<K::Ordered>,
        first_bucket: u32,
        mut count_before: u32,
        counts: Vec16,
    ) -> bool {
        let mut has_stored = false;
        for (i, &count) in counts.0.iter().enumerate() {
            if let Some(k_in_bucket) = selected_in_bucket(k, count_before, count) {
                let outcome = counted.outcome(count_before, count, k_in_bucket);
                let result = PassResult { bucket: first_bucket + i as u32, k: k_in_bucket, outcome };
                self.memory.pass_result().store(0, result.pack());
                self.memory.state.store(state_word::MERGED_BUCKET_COUNT, count);
                has_stored = true;
            }
            count_before = count_before.wrapping_add(count);
        }
        has_stored
    }

    /// Returns the counts of the four buckets from `first_bucket`, each summed over all blocks.
    #[inline(always)]
    fn pull_bucket_sums(&self, first_bucket: u32) -> Vec16 {
        let load_counts = |rank: u32| {
            if rank >= self.width() {
                return Vec16([0; 4]);
            }
            // SAFETY: the preceding group barrier shows that all blocks have started, and none exits before
            // the next one.
            unsafe { self.memory.histogram.map_to_rank(rank) }.load16(first_bucket)
        };
        let mut sums = Vec16([0; 4]);
        let mut rank = 0;
        while rank < self.width() {
            // Unrolled by hand, so that four remote loads are in flight at once.
            let (a, b, c, d) =
                (load_counts(rank), load_counts(rank + 1), load_counts(rank + 2), load_counts(rank + 3));
            sums = sums.wrapping_add(a).wrapping_add(b).wrapping_add(c).wrapping_add(d);
            rank += 4;
        }
        sums
    }

    /// Finds the bucket that contains the `k`-th item in this block's own histogram, and clears the
    /// histogram. Takes three block barriers.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together. The histogram must hold at least `k` items, unless
    /// the keys have changed since the previous pass, in which case the result is arbitrary.
    #[inline(always)]
    pub(super) unsafe fn find_local_bucket(&self, k: u32) -> HistogramBucket {
        let memory = self.memory;
        let first_bucket = thread::index() * 4;
        let mut counts = Vec16([0; 4]);
        block::sync();
        if first_bucket < const { RadixSharedMemory::<K, T>::BUCKETS } {
            counts = memory.histogram.load16(first_bucket);
            memory.histogram.store16(first_bucket, Vec16([0; 4]));
        }
        // SAFETY: all threads of the block are here, and the scratch was last used before the barrier above.
        let mut count_before = unsafe { scan_buckets::<K, T>(memory.scan_scratch, counts) };
        for (i, &count) in counts.0.iter().enumerate() {
            if selected_in_bucket(k, count_before, count).is_some() {
                memory.state.store(state_word::LOCAL_BUCKET, first_bucket + i as u32);
                memory.state.store(state_word::LOCAL_BUCKET + 1, count_before);
                memory.state.store(state_word::LOCAL_BUCKET + 2, count);
            }
            count_before = count_before.wrapping_add(count);
        }
        block::sync();
        let load = |i| memory.state.load(state_word::LOCAL_BUCKET + i);
        HistogramBucket { index: load(0), count_before: load(1), count: load(2) }
    }
}

/// Returns the minimum of the first `count` elements of `keys`, where `count` is at most 32.
///
/// # Safety
///
/// All 32 lanes of a warp must call this together.
#[inline(always)]
unsafe fn warp_min_of_slice<W: OrderedKey>(keys: Shared<W>, count: u32) -> W {
    let lane = thread::lane();
    let lane_value = if lane < count { keys.load(lane) } else { W::WORST };
    lane_value.warp_min()
}

/// Given the counts of this thread's four buckets, returns the number of items in all earlier buckets. Takes
/// one block barrier.
///
/// # Safety
///
/// All threads of the block must call this together, and nothing else may be using `scratch`.
#[inline(always)]
pub(super) unsafe fn scan_buckets<K: Key, T: RadixTuning>(
    scratch: Shared<u32>,
    Vec16([a, b, c, d]): Vec16,
) -> u32 {
    let thread_total = a.wrapping_add(b).wrapping_add(c.wrapping_add(d));
    block_exclusive_sum_no_total(const { RadixSharedMemory::<K, T>::THREADS }, scratch, thread_total)
}

/// If a bucket contains the `k`-th item, returns how many of its items are among the first `k`. The bucket
/// has `count` items, and `count_before` items precede it.
#[inline(always)]
pub(super) fn selected_in_bucket(k: u32, count_before: u32, count: u32) -> Option<u32> {
    let selected = k.wrapping_sub(count_before);
    (count_before < k && selected <= count).then_some(selected)
}
