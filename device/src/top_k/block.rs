//! [`BlockTopK`]: the k best of the items that the threads of a block insert, one per thread and call.
//! They are collected in shared memory. When the buffer is full, all but the k best are dropped. The blocks
//! of a cluster can combine their items at the end.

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

/// The `k` best of the items that a block of `THREADS` threads inserts, in a buffer of `ITEMS` for each
/// thread. Of equal keys those with the smaller index are better.
///
/// An item worse than the k-th of those before is dropped at once. When the buffer is full, it is pruned to
/// `k` items. `THREADS` and `BUCKETS` are powers of two, `THREADS` at least 32. `BUCKETS` is the size of the
/// radix histogram. `ITEMS` is at most 32.
#[derive(Clone, Copy, Debug)]
pub struct BlockTopK<W, const THREADS: u32, const BUCKETS: u32, const ITEMS: usize> {
    k: u32,
    /// Items in the buffer.
    len: u32,
    /// No item beyond it is among the best.
    cutoff: Cutoff<W>,
    items: SharedItems<W, u32>,
    group: BlockGroup<THREADS, BUCKETS>,
    /// Two areas that prefix sums use alternately, and the one that was used last.
    scan_scratch: [Shared<u32>; 2],
    last_scratch_index: usize,
}

impl<W: OrderedKey, const THREADS: u32, const BUCKETS: u32, const ITEMS: usize>
    BlockTopK<W, THREADS, BUCKETS, ITEMS>
{
    const POLICY: GridPolicy = GridPolicy { threads: THREADS, buckets: BUCKETS };
    /// Places of the buffer.
    const CAPACITY: u32 = THREADS * ITEMS as u32;
    const MEMORY: GridMemory = GridMemory::new(Self::POLICY, W::BYTES, Self::CAPACITY, 0);
    /// The largest `k`: the buffer must hold `k` items and one more of every thread.
    pub const MAX_K: u32 = Self::CAPACITY - THREADS;
    /// Bytes of dynamic shared memory that it takes, from the front.
    pub const SHARED_BYTES: u32 =
        Self::MEMORY.bytes.next_multiple_of(16) + 8 * block_scan_scratch_words(THREADS);

    /// An empty selection of the `k` best items. A `k` above [`MAX_K`](Self::MAX_K) is cut to that. Choose
    /// `ITEMS` so that `k` is at most half of the buffer, `THREADS × ITEMS / 2`: for a greater `k` the
    /// buffer is pruned often.
    ///
    /// # Safety
    ///
    /// All threads of the block call it, and each method, together and with the same `k`. The launch provides
    /// [`SHARED_BYTES`](Self::SHARED_BYTES), which nobody else uses until [`finish`](Self::finish) has
    /// returned and a barrier of the block has followed.
    #[inline(always)]
    pub unsafe fn new(k: u32) -> Self {
        const { assert!(ITEMS <= 32, "a word has a bit for each item of a thread") };
        let memory = const { Self::MEMORY };
        let sums = const { Self::MEMORY.bytes.next_multiple_of(16) };
        let words = const { block_scan_scratch_words(THREADS) };
        let items = SharedItems::carve(memory.candidates, memory.indices, const { Self::CAPACITY });
        // SAFETY: a group of one block does not use the exchange.
        let group = unsafe { BlockGroup::new(&memory) };
        let one = Shared::carve(sums, words);
        let other = Shared::carve(sums + 4 * words, words);
        Self {
            k: k.min(const { Self::MAX_K }),
            len: 0,
            cutoff: Cutoff::ALL,
            items,
            group,
            scan_scratch: [one, other],
            last_scratch_index: 0,
        }
    }

    /// Inserts an item of each thread: its ordered key, and its index or any other number below 2^32 − 1 that
    /// tells equal keys apart. Indices may come in any order. If items have the same key and the same
    /// number, it is unspecified which `k` items are selected.
    ///
    /// # Safety
    ///
    /// As for [`new`](Self::new).
    #[inline(always)]
    pub unsafe fn insert(&mut self, item: Option<(W, u32)>) {
        if self.k == 0 {
            return;
        }
        // The greatest number would not be counted.
        let item = item.map(|(ordered, index)| (ordered, index.min(u32::MAX - 1)));
        let kept = item.filter(|&(ordered, index)| self.cutoff.admits(ordered, index));
        let (before, total) = self.prefix_sum(u32::from(kept.is_some()));
        if let Some((ordered, index)) = kept {
            self.items.set(self.len + before, ordered, index);
        }
        self.len += total;
        if self.len > const { Self::MAX_K } {
            // SAFETY: the number is the same in all threads.
            unsafe { self.prune() };
        }
    }

    /// Calls `write(rank, ordered key, index)` once for each selected item, from one thread each; the best
    /// has rank 0. Returns the number of items in every thread.
    ///
    /// The ranks take `k` × `k` comparisons by the block.
    /// [`KeyOrder::key`](crate::primitives::ordered_key::KeyOrder::key) leads back from an ordered key to
    /// the key, except for zeros.
    ///
    /// # Safety
    ///
    /// As for [`new`](Self::new).
    #[inline(always)]
    pub unsafe fn finish(mut self, mut write: impl FnMut(u32, W, u32)) -> u32 {
        if self.len > self.k {
            // SAFETY: the number is the same in all threads.
            unsafe { self.prune() };
        }
        block::sync();
        for own in strided(thread::index(), self.len, THREADS) {
            let (ordered, index) = (self.items.ordered(own), self.items.index(own));
            let mut offset = 0;
            for other in 0..self.len {
                // Equal items, which a caller should not insert, are ranked by their places.
                let item = (self.items.ordered(other), self.items.index(other), other);
                offset += u32::from(item < (ordered, index, own));
            }
            write(offset, ordered, index);
        }
        self.len
    }

    /// Calls `write(place, ordered key, index)` once for each of the `k` best items of all blocks of the
    /// cluster, from one thread each. The places follow one another from 0 on, in no particular order.
    /// Returns the number of items in every thread.
    ///
    /// # Safety
    ///
    /// As for [`new`](Self::new), for all threads of the cluster.
    #[cfg(feature = "cluster")]
    #[inline(always)]
    pub unsafe fn finish_in_cluster(mut self, mut write: impl FnMut(u32, W, u32)) -> u32 {
        if self.len > self.k {
            // SAFETY: the number is the same in all threads of the block.
            unsafe { self.prune() };
        }
        // SAFETY: what is branched on is the same in the whole cluster.
        unsafe { cluster::sync() };
        // SAFETY: all blocks have started, and another barrier follows at the end.
        let mut group = unsafe { ClusterGroup::<THREADS, BUCKETS>::new(&const { Self::MEMORY }) };
        let source = CandidateSource::<W, THREADS> { items: self.items, count: self.len };
        // The number of all items: each counts in bucket 0, whose size `find_bucket` returns. One more is
        // counted, since an empty histogram has no first item to find.
        group.clear_histogram();
        source.for_each(|_, _| group.count_in_bucket(0));
        if group.rank() == 0 && thread::index() == 0 {
            group.count_in_bucket(0);
        }
        let total = group.find_bucket(1).count.wrapping_sub(1);
        let preference = TiePreference::SMALLER_INDEX;
        let mut cutoff = Cutoff::ALL;
        if total > self.k {
            let search = KthSearch {
                k: self.k,
                min_key: W::BEST,
                max_key: W::WORST,
                slack: 0,
                may_have_better: false,
            };
            cutoff = refine(&mut group, &source, preference, search);
        }
        let selected = total.min(self.k);
        // The cutoff admits more items if several are equal.
        let write = |place: u32, ordered: W, index: u32| {
            if place < selected {
                write(place, ordered, index);
            }
        };
        if selected > 0 {
            // SAFETY: nobody uses these sums now.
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
        selected
    }

    /// Keeps the `k` best items only, of which there are more.
    ///
    /// # Safety
    ///
    /// As for [`new`](Self::new).
    #[inline(always)]
    unsafe fn prune(&mut self) {
        let source = CandidateSource::<W, THREADS> { items: self.items, count: self.len };
        let preference = TiePreference::SMALLER_INDEX;
        let search =
            KthSearch { k: self.k, min_key: W::BEST, max_key: W::WORST, slack: 0, may_have_better: false };
        block::sync();
        self.cutoff = refine(&mut self.group, &source, preference, search);
        // The items of this thread, and a bit for each that is kept.
        let mut items = [(W::WORST, 0); ITEMS];
        let mut kept = 0u32;
        for (nth, item) in items.iter_mut().enumerate() {
            let at = thread::index() + nth as u32 * THREADS;
            if at < self.len {
                *item = (self.items.ordered(at), self.items.index(at));
                kept |= u32::from(self.cutoff.admits(item.0, item.1)) << nth;
            }
        }
        // Its barrier also ends the reads above, before others write there.
        let (mut place, total) = self.prefix_sum(kept.count_ones());
        for (nth, (ordered, index)) in items.iter().enumerate() {
            // The cutoff admits more than `k` items if several are equal.
            if kept >> nth & 1 != 0 && place < self.k {
                self.items.set(place, *ordered, *index);
                place += 1;
            }
        }
        self.len = total.min(self.k);
    }

    /// The sum of `value` over the threads before this one, and over all threads.
    ///
    /// # Safety
    ///
    /// As for [`new`](Self::new).
    #[inline(always)]
    unsafe fn prefix_sum(&mut self, value: u32) -> (u32, u32) {
        // Some threads may still be reading the area that was used before.
        self.last_scratch_index ^= 1;
        let scratch = if self.last_scratch_index == 0 { self.scan_scratch[0] } else { self.scan_scratch[1] };
        block_exclusive_sum::<THREADS>(scratch, value)
    }
}
