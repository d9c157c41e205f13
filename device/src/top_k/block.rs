//! [`BlockTopK`], a running top-k that a block keeps in shared memory. The blocks of a cluster can combine
//! their results at the end.

use crate::arch::block;
#[cfg(feature = "cluster")]
use crate::arch::cluster;
use crate::arch::shared::Shared;
use crate::arch::thread;
use crate::group::BlockGroup;
#[cfg(feature = "cluster")]
use crate::group::{ClusterGroup, Group};
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::ties::TiePreference;
use crate::primitives::{block_exclusive_sum, block_scan_scratch_words, strided};
use crate::source::CandidateSource;
#[cfg(feature = "cluster")]
use crate::source::ItemSource;
use crate::stages::cutoff::Cutoff;
use crate::stages::refine::{KthSearch, refine};
#[cfg(feature = "cluster")]
use crate::stages::scatter::scatter;
use cluster_topk_abi::policy::{GridMemory, GridPolicy};

/// Keeps the `k` best of the items that a block of `THREADS` threads inserts. Ties go to the smaller index.
///
/// The items are appended to a buffer of `THREADS × ITEMS` slots in shared memory. When the buffer is nearly
/// full, a radix selection with `BUCKETS` buckets *prunes* it to the `k` best items. That selection also
/// yields a threshold at or after the k-th item, and any later item that is worse than the threshold is
/// dropped at once.
///
/// `THREADS` and `BUCKETS` must be powers of two. `THREADS` must be at least 32, and `ITEMS` at most 32.
#[derive(Clone, Copy, Debug)]
pub struct BlockTopK<W, const THREADS: u32, const BUCKETS: u32, const ITEMS: usize> {
    k: u32,
    /// The number of items in the buffer.
    len: u32,
    /// The threshold on key and index from the most recent pruning. An item that it rejects cannot be among
    /// the `k` best.
    cutoff: Cutoff<W>,
    items: SharedItems<W, u32>,
    /// The histogram and the other shared memory that the radix selection uses.
    group: BlockGroup<THREADS, BUCKETS>,
    /// Two scratch areas, which consecutive prefix sums use alternately.
    scan_scratch: [Shared<u32>; 2],
    /// The index in `scan_scratch` of the area that was used last.
    last_scratch_index: usize,
}

impl<W: OrderedKey, const THREADS: u32, const BUCKETS: u32, const ITEMS: usize>
    BlockTopK<W, THREADS, BUCKETS, ITEMS>
{
    // Pruning runs the same radix selection as the grid kernel, so it uses that kernel's policy and memory
    // layout.
    const POLICY: GridPolicy = GridPolicy { threads: THREADS, buckets: BUCKETS };
    /// The number of slots in the buffer.
    const CAPACITY: u32 = THREADS * ITEMS as u32;
    const MEMORY: GridMemory = GridMemory::new(Self::POLICY, W::BYTES, Self::CAPACITY, 0);
    /// The largest supported `k`. The buffer must hold `k` items plus one new item per thread.
    pub const MAX_K: u32 = Self::CAPACITY - THREADS;
    /// The number of bytes that this type uses, at the start of the block's dynamic shared memory.
    /// They include two scratch areas of 4-byte words for the prefix sums.
    pub const SHARED_BYTES: u32 =
        Self::MEMORY.bytes.next_multiple_of(16) + 8 * block_scan_scratch_words(THREADS);

    /// Creates an empty selection of the `k` best items. `k` is clamped to [`MAX_K`](Self::MAX_K).
    ///
    /// Choose `ITEMS` so that `k` is at most half of the buffer, `THREADS × ITEMS / 2`. With a larger `k`,
    /// the buffer has to be pruned often.
    ///
    /// # Safety
    ///
    /// * The block must have `THREADS` threads, all of which must call this function together, with the same
    ///   `k`. They must also call each method together.
    /// * The launch must provide [`SHARED_BYTES`](Self::SHARED_BYTES) of dynamic shared memory. Nothing else
    ///   may use that memory until [`finish`](Self::finish) has returned and a block barrier has followed.
    #[inline(always)]
    pub unsafe fn new(k: u32) -> Self {
        const { assert!(ITEMS <= 32, "`prune` needs one bit of a `u32` for each of a thread's items") };
        let memory = const { Self::MEMORY };
        let scratch_offset = const { Self::MEMORY.bytes.next_multiple_of(16) };
        let words = const { block_scan_scratch_words(THREADS) };
        let items = SharedItems::carve(memory.candidates, memory.indices, const { Self::CAPACITY });
        // SAFETY: the caller guarantees that the launch provides `SHARED_BYTES`, which includes `memory`.
        let group = unsafe { BlockGroup::new(&memory) };
        let first_scratch = Shared::carve(scratch_offset, words);
        let second_scratch = Shared::carve(scratch_offset + 4 * words, words);
        Self {
            k: k.min(const { Self::MAX_K }),
            len: 0,
            cutoff: Cutoff::ALL,
            items,
            group,
            scan_scratch: [first_scratch, second_scratch],
            last_scratch_index: 0,
        }
    }

    /// Inserts up to one item per thread. An item is an ordered key and an index. The index may be any number
    /// below 2^32 − 1 that distinguishes equal keys, and indices may be inserted in any order. If several
    /// items have the same key and the same index, it is unspecified which `k` items are selected.
    ///
    /// # Safety
    ///
    /// The conditions of [`new`](Self::new) apply.
    #[inline(always)]
    pub unsafe fn insert(&mut self, item: Option<(W, u32)>) {
        if self.k == 0 {
            return;
        }
        // The radix selection would not count an item whose index is `u32::MAX`.
        let item = item.map(|(ordered, index)| (ordered, index.min(u32::MAX - 1)));
        let kept = item.filter(|&(ordered, index)| self.cutoff.admits(ordered, index));
        let (offset, total) = self.prefix_sum(u32::from(kept.is_some()));
        if let Some((ordered, index)) = kept {
            self.items.set(self.len + offset, ordered, index);
        }
        self.len += total;
        if self.len > const { Self::MAX_K } {
            // SAFETY: `len` is the same in all threads, so the whole block takes this branch.
            unsafe { self.prune() };
        }
    }

    /// Calls `write(rank, ordered_key, index)` exactly once for each selected item, from some thread of the
    /// block. The best item has rank 0. Returns the number of selected items, in every thread.
    ///
    /// Ranking the items takes `k × k` comparisons, which are divided among the threads.
    /// [`KeyOrder::key`](crate::primitives::ordered_key::KeyOrder::key) converts an ordered key back to its
    /// key. It returns `None` for a float zero, whose sign is lost, and for an integer whose ordered key is
    /// [`OrderedKey::WORST`].
    ///
    /// # Safety
    ///
    /// The conditions of [`new`](Self::new) apply.
    #[inline(always)]
    pub unsafe fn finish(mut self, mut write: impl FnMut(u32, W, u32)) -> u32 {
        if self.len > self.k {
            // SAFETY: `len` and `k` are the same in all threads, so the whole block takes this branch.
            unsafe { self.prune() };
        }
        block::sync();
        for slot in strided(thread::index(), self.len, THREADS) {
            let (ordered, index) = (self.items.ordered(slot), self.items.index(slot));
            let mut rank = 0;
            for other_slot in 0..self.len {
                // A caller should not insert identical items. If it does, their slots break the tie.
                let other_item = (self.items.ordered(other_slot), self.items.index(other_slot), other_slot);
                rank += u32::from(other_item < (ordered, index, slot));
            }
            write(rank, ordered, index);
        }
        self.len
    }

    /// Selects the `k` best items over all blocks of the cluster, and calls `write(slot, ordered_key, index)`
    /// exactly once for each of them, from some thread. The slots are consecutive from 0, but the items are
    /// not sorted. Returns the number of selected items, in every thread.
    ///
    /// # Safety
    ///
    /// The conditions of [`new`](Self::new) apply. In addition, all threads of the cluster must call this
    /// function together, with the same `k`.
    #[cfg(feature = "cluster")]
    #[inline(always)]
    pub unsafe fn finish_in_cluster(mut self, mut write: impl FnMut(u32, W, u32)) -> u32 {
        if self.len > self.k {
            // SAFETY: `len` and `k` are the same in all threads, so the whole block takes this branch.
            unsafe { self.prune() };
        }
        // SAFETY: the caller guarantees that all threads of the cluster are here.
        unsafe { cluster::sync() };
        // SAFETY: the barrier above shows that all blocks have started, and another one ends this function.
        let mut group = unsafe { ClusterGroup::<THREADS, BUCKETS>::new(&const { Self::MEMORY }) };
        let source = CandidateSource::<W, THREADS> { items: self.items, count: self.len };
        // Count the items of all blocks by adding them to bucket 0. `find_bucket(1)` sums the blocks'
        // histograms, and returns the first bucket that has an item. One extra item is added, because
        // `find_bucket` cannot search an empty histogram.
        group.clear_histogram();
        source.for_each(|_, _| group.count_in_bucket(0));
        if group.rank() == 0 && thread::index() == 0 {
            group.count_in_bucket(0);
        }
        let total = group.find_bucket(1).count.wrapping_sub(1);
        let preference = TiePreference::SMALLER_INDEX;
        let mut cutoff = Cutoff::ALL;
        if total > self.k {
            // Search all possible keys for exactly the k-th item.
            let search = KthSearch {
                k: self.k,
                min_key: W::BEST,
                max_key: W::WORST,
                slack: 0,
                may_have_better: false,
            };
            cutoff = refine(&mut group, &source, preference, search);
        }
        let selected_count = total.min(self.k);
        // If some items are identical, the cutoff can admit more than `selected_count` items. Drop the extra
        // ones.
        let write = |slot: u32, ordered: W, index: u32| {
            if slot < selected_count {
                write(slot, ordered, index);
            }
        };
        if selected_count > 0 {
            // SAFETY: `selected_count` is the same in the whole cluster, and no thread is using the scan
            // scratch.
            unsafe {
                scatter::<_, _, _, THREADS>(
                    &mut group,
                    &source,
                    self.scan_scratch[0],
                    cutoff,
                    preference,
                    write,
                )
            };
        }
        cluster::sync();
        selected_count
    }

    /// Removes all but the `k` best items from the buffer, which must hold more than `k`, and updates the
    /// cutoff.
    ///
    /// # Safety
    ///
    /// The conditions of [`new`](Self::new) apply.
    #[inline(always)]
    unsafe fn prune(&mut self) {
        let source = CandidateSource::<W, THREADS> { items: self.items, count: self.len };
        let preference = TiePreference::SMALLER_INDEX;
        // `refine` is the radix selection. It searches all possible keys for exactly the k-th item.
        let search =
            KthSearch { k: self.k, min_key: W::BEST, max_key: W::WORST, slack: 0, may_have_better: false };
        block::sync();
        self.cutoff = refine(&mut self.group, &source, preference, search);
        // Load this thread's items into registers, and flag the ones that pass the cutoff.
        let mut items = [(W::WORST, 0); ITEMS];
        let mut kept_mask = 0u32;
        for (i, item) in items.iter_mut().enumerate() {
            let old_slot = thread::index() + i as u32 * THREADS;
            if old_slot < self.len {
                *item = (self.items.ordered(old_slot), self.items.index(old_slot));
                kept_mask |= u32::from(self.cutoff.admits(item.0, item.1)) << i;
            }
        }
        // The barrier in the prefix sum also separates the reads above from the writes below.
        let (mut slot, total) = self.prefix_sum(kept_mask.count_ones());
        for (i, (ordered, index)) in items.iter().enumerate() {
            // The cutoff admits more than `k` items if some of them are identical.
            if kept_mask >> i & 1 != 0 && slot < self.k {
                self.items.set(slot, *ordered, *index);
                slot += 1;
            }
        }
        self.len = total.min(self.k);
    }

    /// Returns the exclusive prefix sum of `value` over the block's threads, and the total.
    ///
    /// # Safety
    ///
    /// The conditions of [`new`](Self::new) apply.
    #[inline(always)]
    unsafe fn prefix_sum(&mut self, value: u32) -> (u32, u32) {
        // Switch scratch areas, because some threads may still be reading the previous one.
        self.last_scratch_index ^= 1;
        // Indexing the array at run time would force it into local memory.
        let scratch = if self.last_scratch_index == 0 { self.scan_scratch[0] } else { self.scan_scratch[1] };
        block_exclusive_sum::<THREADS>(scratch, value)
    }
}
