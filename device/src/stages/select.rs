//! Selection by one block in a single histogram pass: a bucket sort that stops at the bucket of the k-th item.
//!
//! 1. *Count.* The interval of the candidates is divided into buckets, by key and then by index. A histogram and a prefix sum give the start of each
//!    bucket, and the *boundary*: the bucket that holds the k-th item.
//! 2. *Move.* The candidates up to the boundary move to their buckets in a list.
//! 3. *Write.* A candidate of the boundary counts those of its bucket that precede it, which gives its output offset. For sorted output every
//!    candidate does so. Otherwise the others keep their place in the list.
//!
//! The baseline sorts in the same way, by code of its own (`agents/block_sort.rs`). Whether it would be as fast with this one has not been measured.
//!
//! Counting takes quadratic time. So if such a bucket has many candidates, nothing is written, and the caller [refines](super::refine) instead.

use super::cutoff::{Cutoff, Preference};
use crate::arch::shared::Shared;
use crate::arch::{Vec16, block, thread};
use crate::primitives::bucket_sort::Distribution;
use crate::primitives::extremes::{block_extremes, extremes_words};
use crate::primitives::items::Items;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::{block_scan_scratch, block_sum_before, clear, strided};
use crate::source::Source;
use cluster_topk_abi::params::Flags;
use cluster_topk_abi::policy::GridMemory;

/// The most candidates of a bucket that are ranked by counting.
const COUNTED: u32 = GridMemory::COUNTED;

/// Which items of a segment are known to be candidates.
#[derive(Clone, Copy, Debug)]
pub enum Coverage<W> {
    /// The k best.
    Best,
    /// Those within the cutoffs of all threads of the block, each of which names one.
    Within(Cutoff<W>),
}

impl<W: OrderedKey> Coverage<W> {
    /// Whether the k best items of the segment are candidates. `has_k` says whether k candidates are within a cutoff.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, with the same variant.
    #[inline(always)]
    pub unsafe fn has_best(self, has_k: impl FnOnce(Cutoff<W>) -> bool) -> bool {
        match self {
            Self::Best => true,
            // SAFETY: the caller's promise.
            Self::Within(cutoff) => unsafe { block::sync_all(has_k(cutoff)) },
        }
    }
}

/// What [`BucketSelect::write_best`] has done.
#[derive(Clone, Copy, Debug)]
pub enum Outcome<W> {
    /// It has written the k best items.
    Written,
    /// It has written nothing, since some of the k best items may not be candidates.
    Incomplete,
    /// It has written nothing. The ordered keys of the candidates lie within these limits.
    Declined {
        /// The best one.
        least: W,
        /// The worst one.
        greatest: W,
    },
}

/// The shared memory with which a block of `THREADS` threads selects by `BUCKETS` buckets.
#[derive(Clone, Copy, Debug)]
pub struct BucketSelect<W, const THREADS: u32, const BUCKETS: u32> {
    /// Where the scratch of scans and reductions starts, in bytes.
    scratch: u32,
    /// Where the list starts, in bytes.
    list_start: u32,
    histogram: Shared<u32>,
    /// Ordered keys with their preferences.
    list: Items<W, u32>,
}

/// The bucket that holds the k-th item, and the part of the list that it takes.
#[derive(Clone, Copy)]
struct Boundary {
    bucket: u32,
    start: u32,
    end: u32,
}

impl<W: OrderedKey, const THREADS: u32, const BUCKETS: u32> BucketSelect<W, THREADS, BUCKETS> {
    /// The memory to select up to `listed` items.
    ///
    /// # Safety
    ///
    /// The launch provides `memory`, which is laid out for this policy and so many items.
    #[inline(always)]
    pub unsafe fn carve(memory: &GridMemory, listed: u32) -> Self {
        let capacity = listed + COUNTED;
        // SAFETY: the caller's promise.
        let histogram = unsafe { Shared::carve(memory.histogram, BUCKETS) };
        // SAFETY: as above.
        let list = unsafe { Items::carve(memory.order, memory.order + 8 * capacity, capacity) };
        Self { scratch: memory.scratch, list_start: memory.order, histogram, list }
    }

    /// Writes the best candidates to the segment's output row, as many as the segment selects. Ties are always selected by index.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, and nobody else uses the memory until the first barrier after the call. The segment selects at
    /// least one item, and no more than there are candidates, or than the memory is for. The candidates do not change, and have distinct indices of
    /// the segment.
    #[inline(always)]
    pub unsafe fn write_best<K, S>(
        &self,
        segment: &Segment<'_, K>,
        key_order: KeyOrder<K>,
        candidates: &S,
        coverage: Coverage<W>,
    ) -> Outcome<W>
    where
        K: Key<Ordered = W> + core::ops::BitXor<Output = K>,
        S: Source<W>,
    {
        let (k, flags) = (segment.selected(), segment.flags());
        let (preference, is_sorted) = (Preference::of(flags, segment.len()), flags.contains(Flags::SORTED));
        clear::<THREADS, BUCKETS>(self.histogram);
        // SAFETY: the caller's promise, here and below: what is branched on is the same in the whole block.
        let (least, greatest) = unsafe { Self::extremes(self.scratch, candidates, |ordered, _| ordered) };
        let mut last = preference.greatest();
        if least == greatest {
            // The filter keeps only the first ties, whose preferences are a small part of all.
            // SAFETY: as above. Other threads may still read the scratch, but the list is free.
            (_, last) =
                unsafe { Self::extremes(self.list_start, candidates, |_, index| preference.of_index(index)) };
        }
        let distribution = Distribution::of_keys(least, greatest, key_order, last.bit_length(), BUCKETS);
        candidates.each(|ordered, index| {
            self.histogram.add(distribution.bucket(ordered, preference.of_index(index)), 1);
        });
        // SAFETY: as above.
        let Some(boundary) = (unsafe { self.scan(k, is_sorted) }) else {
            return Outcome::Declined { least, greatest };
        };
        candidates.each(|ordered, index| {
            let preferred = preference.of_index(index);
            let bucket = distribution.bucket(ordered, preferred);
            if bucket <= boundary.bucket {
                self.list.set(self.histogram.fetch_add(bucket, 1), ordered, preferred);
            }
        });
        // SAFETY: as above.
        unsafe { block::sync() };
        // Whether k candidates are within a cutoff. Counting is needed only if it lies in the boundary.
        let has_k = |cutoff: Cutoff<W>| {
            if cutoff.ordered > greatest || cutoff.ordered < least {
                return cutoff.ordered > greatest;
            }
            let bucket = distribution.bucket(cutoff.ordered, cutoff.preference.min(last));
            bucket > boundary.bucket || boundary.start + self.count_within(boundary, cutoff) >= k
        };
        // SAFETY: as above.
        if !unsafe { coverage.has_best(has_k) } {
            return Outcome::Incomplete;
        }

        let (row, first_ranked) = (segment.pairs_row(), if is_sorted { 0 } else { boundary.start });
        let write = |offset, at| {
            let index = preference.index_of(self.list.index(at));
            segment.write_item(row, (offset, index, self.list.ordered(at)), key_order);
        };
        // The last threads rank the boundary, since they write the fewest other items.
        for at in strided(first_ranked + (THREADS - 1 - thread::index()), boundary.end, THREADS) {
            let ordered = self.list.ordered(at);
            let bucket = distribution.bucket(ordered, self.list.index(at));
            let start = self.start(bucket);
            let mut offset = start + self.list.rank_within(at, start, self.end(bucket));
            if offset >= k {
                continue;
            }
            if flags.contains(Flags::STABLE.union(Flags::PREFER_LARGER_INDEX)) {
                // The output has equal keys in the order of their indices, which is the reverse of the list's.
                let buckets = (distribution.bucket(ordered, 0), distribution.bucket(ordered, last));
                let (start, end) = self.equal_range(ordered, buckets, boundary);
                offset = start + (end.min(k) - 1 - offset);
            }
            write(offset, at);
        }
        strided(thread::index(), first_ranked, THREADS).for_each(|at| write(at, at));
        Outcome::Written
    }

    /// Where a bucket up to the boundary ends in the list, once the candidates have moved.
    #[inline(always)]
    fn end(&self, bucket: u32) -> u32 {
        self.histogram.load(bucket)
    }

    /// Where such a bucket starts.
    #[inline(always)]
    fn start(&self, bucket: u32) -> u32 {
        if bucket > 0 { self.end(bucket - 1) } else { 0 }
    }

    /// Where the listed candidates with one key start and end in sorted order. The key has the buckets from `first` to `last`.
    #[inline(always)]
    fn equal_range(&self, ordered: W, (first, last): (u32, u32), boundary: Boundary) -> (u32, u32) {
        let (mut start, mut end) = (self.start(first), self.end(last.min(boundary.bucket)));
        // Only a key with a single bucket can share it with other keys.
        if first == last {
            for at in strided(start, end, 1) {
                start += u32::from(self.list.ordered(at) < ordered);
                end -= u32::from(self.list.ordered(at) > ordered);
            }
        }
        (start, end)
    }

    /// The number of candidates of the boundary that are within a cutoff.
    #[inline(always)]
    fn count_within(&self, boundary: Boundary, cutoff: Cutoff<W>) -> u32 {
        let admits = |at| u32::from(cutoff.admits(self.list.ordered(at), self.list.index(at)));
        strided(boundary.start, boundary.end, 1).map(admits).sum()
    }

    /// The least and the greatest `value` of the candidates. One barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. At byte `scratch` lie [`extremes_words`] values that nobody else uses until the next barrier.
    #[inline(always)]
    unsafe fn extremes<V: OrderedKey>(
        scratch: u32,
        candidates: &impl Source<W>,
        value: impl Fn(W, u32) -> V,
    ) -> (V, V) {
        let (mut least, mut greatest) = (V::WORST, V::BEST);
        candidates.each(|ordered, index| {
            let value = value(ordered, index);
            (least, greatest) = (least.min(value), greatest.max(value));
        });
        // SAFETY: the caller's promise, here and below.
        let of_warps = unsafe { Shared::carve(scratch, const { extremes_words(THREADS) }) };
        // SAFETY: as above.
        unsafe { block_extremes::<V, THREADS>(of_warps, least, greatest) }
    }

    /// Replaces the count of each bucket by its start, and finds the boundary. `None` if a bucket has too many candidates to rank them.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, after they have counted at least `k` candidates.
    #[inline(always)]
    unsafe fn scan(&self, k: u32, is_sorted: bool) -> Option<Boundary> {
        // Four buckets in one access, which avoids bank conflicts.
        let per_thread = const { if BUCKETS / THREADS > 4 { BUCKETS / THREADS } else { 4 } };
        let first = thread::index() * per_thread;
        let own = || strided(first, if first < BUCKETS { first + per_thread } else { first }, 4);
        let sums = const { block_scan_scratch(THREADS) };
        // SAFETY: the promise made with the memory.
        let scratch = unsafe { Shared::<u32>::carve(self.scratch, sums + 3) };
        // SAFETY: the caller's promise, here and below.
        unsafe { block::sync() };
        let sum = own().map(|at| self.histogram.load16(at).0.iter().sum::<u32>()).sum();
        // SAFETY: as above.
        let mut start = unsafe { block_sum_before(THREADS, scratch, sum) };
        let mut are_small = true;
        for at in own() {
            // Later buckets are not used.
            if start < k {
                let mut starts = self.histogram.load16(at).0;
                for (nth, word) in starts.iter_mut().enumerate() {
                    let count = core::mem::replace(word, start);
                    let is_boundary = k.wrapping_sub(start + 1) < count;
                    if is_boundary {
                        scratch.store(sums, at + nth as u32);
                        scratch.store(sums + 1, start);
                        scratch.store(sums + 2, start + count);
                    }
                    are_small &= count <= COUNTED || !(is_boundary || (is_sorted && start < k));
                    start += count;
                }
                self.histogram.store16(at, Vec16(starts));
            }
        }
        // SAFETY: as above.
        unsafe { block::sync_all(are_small) }.then(|| Boundary {
            bucket: scratch.load(sums),
            start: scratch.load(sums + 1),
            end: scratch.load(sums + 2),
        })
    }
}
