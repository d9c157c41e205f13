//! Selection by one block in a single histogram pass: a bucket sort that stops at the bucket of the k-th
//! item.
//!
//! 1. *Count.* The interval of the candidates is divided into buckets, by key and then by index. A histogram
//!    and a prefix sum give the start of each bucket, and the *boundary*: the bucket that holds the k-th
//!    item.
//! 2. *Move.* The candidates up to the boundary move to their buckets in a list.
//! 3. *Write.* A candidate of the boundary counts the candidates of its bucket that precede it, which gives
//!    its output offset. For sorted output every candidate counts so. For unsorted output the candidates of
//!    better buckets keep their place in the list.
//!
//! Counting takes quadratic time. So if such a bucket has many candidates, the steps are repeated with
//! separate buckets for the ties at the worst key. If that does not help, nothing is written, and the caller
//! uses radix passes or a sorting network instead.

mod buckets;
mod ties;

use crate::arch::shared::Shared;
use crate::arch::{Scalar, begin_stage, block, opaque, thread};
use crate::output::writer::KeyIndexRow;
use crate::primitives::distribution::{BucketMap, UniformBucketMap};
use crate::primitives::extremes::{block_extremes, extremes_scratch_len};
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::ties::TiePreference;
use crate::primitives::{clear_shared, strided};
use crate::source::ItemSource;
use cluster_topk_abi::params::Flags;
use cluster_topk_abi::policy::SelectMemory;

/// The most candidates of a bucket that are ranked by counting.
const MAX_RANKED_BY_COUNTING: u32 = SelectMemory::MAX_RANKED_CANDIDATES;

/// What [`BucketSelect::write_best`] has done.
#[derive(Clone, Copy, Debug)]
pub enum BucketSelectOutcome<W> {
    /// It has written the k best items.
    Written,
    /// It has written nothing. The ordered keys of the candidates lie within these limits.
    Declined {
        /// The best one.
        min_key: W,
        /// The worst one.
        max_key: W,
    },
}

/// The limits of the candidates.
#[derive(Clone, Copy)]
struct CandidateLimits<W> {
    /// No ordered key is less.
    min_key: W,
    /// No ordered key is greater.
    max_key: W,
    /// No preference is greater.
    max_preference: u32,
}

/// The shared memory with which a block of `THREADS` threads selects by `BUCKETS` buckets. An `I` holds any
/// index of the segment.
#[derive(Clone, Copy, Debug)]
pub struct BucketSelect<W, const THREADS: u32, const BUCKETS: u32, I = u32> {
    /// Where the scratch of scans and reductions starts, in bytes.
    scratch_start: u32,
    /// Where the list starts, in bytes.
    list_start: u32,
    histogram: Shared<u32>,
    /// Ordered keys with their preferences.
    list: SharedItems<W, I>,
}

impl<W: OrderedKey, const THREADS: u32, const BUCKETS: u32, I: Scalar> BucketSelect<W, THREADS, BUCKETS, I> {
    /// The memory to select up to `listed` items.
    ///
    /// # Safety
    ///
    /// The launch provides `memory`, which is laid out for so many threads, buckets and items.
    #[inline(always)]
    pub unsafe fn carve(memory: SelectMemory, listed: u32) -> Self {
        let capacity = listed + MAX_RANKED_BY_COUNTING;
        let histogram = Shared::carve(memory.histogram, BUCKETS);
        let list = SharedItems::carve(memory.list, memory.list + 8 * capacity, capacity);
        Self { scratch_start: memory.scratch, list_start: memory.list, histogram, list }
    }

    /// Writes the best candidates to the segment's output row, as many as the segment selects. Ties are
    /// always selected by index.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, and nobody else uses the memory until the first barrier
    /// after the call. The segment selects at least one item, and no more than there are candidates, or
    /// than the memory is for. The candidates do not change, and have distinct indices of the segment.
    #[inline(always)]
    pub unsafe fn write_best<K: Key<Ordered = W>, S>(
        &self,
        segment: &Segment<'_, K>,
        key_order: KeyOrder<K>,
        candidates: &S,
    ) -> BucketSelectOutcome<W>
    where
        S: ItemSource<W>,
    {
        begin_stage!("select");
        let preference = TiePreference::from_flags(segment.flags(), segment.len());
        self.clear_histogram();
        // SAFETY: what is branched on is the same in the whole block.
        let (min_key, max_key) =
            unsafe { Self::extremes(self.scratch_start, candidates, |ordered, _| ordered) };
        let mut max_preference = preference.max_value();
        if min_key == max_key {
            // The filter keeps only the first ties, whose preferences are a small part of all.
            let preferences = |_, index| preference.for_index(index);
            // SAFETY: other threads may still read the scratch, but the list is free.
            (_, max_preference) = unsafe { Self::extremes(self.list_start, candidates, preferences) };
        }
        let distribution = UniformBucketMap::for_key_order(
            min_key,
            max_key,
            key_order,
            max_preference.bit_length(),
            BUCKETS,
        );
        let limits = CandidateLimits { min_key, max_key, max_preference };
        let flags = segment.flags();
        match self.try_write(
            segment,
            flags,
            || segment.key_index_row(),
            key_order,
            candidates,
            (limits, distribution),
        ) {
            BucketSelectOutcome::Declined { .. } => {
                self.write_with_separate_ties(segment, flags, key_order, candidates, min_key, max_key)
            }
            BucketSelectOutcome::Written => BucketSelectOutcome::Written,
        }
    }

    /// Clears the histogram for [`write_sorted`](Self::write_sorted). All threads of the block; a barrier is
    /// to follow.
    #[inline(always)]
    pub fn clear_histogram(&self) {
        clear_shared::<THREADS, BUCKETS>(self.histogram);
    }

    /// [`write_best`](Self::write_best) for sorted output, where the caller has the `distribution` of the
    /// candidates. Returns whether it has written the items. Ties are in the order of their indices, and the
    /// smaller ones are selected.
    ///
    /// # Safety
    ///
    /// As for [`write_best`](Self::write_best). A barrier has followed [`clear`](Self::clear). All threads
    /// have the same `distribution`, which maps each candidate to one of the buckets.
    #[inline(always)]
    pub unsafe fn write_sorted<K: Key<Ordered = W>, S>(
        &self,
        segment: &Segment<'_, K>,
        key_order: KeyOrder<K>,
        candidates: &S,
        distribution: UniformBucketMap<W>,
    ) -> bool
    where
        S: ItemSource<W>,
    {
        // The widest limits. With these flags they only go into the outcome.
        let limits = CandidateLimits { min_key: W::BEST, max_key: W::WORST, max_preference: u32::MAX };
        // No `key_index_row`: its addresses would make the baseline's kernels spill more registers.
        let outcome =
            self.try_write(segment, Flags::SORTED, || None, key_order, candidates, (limits, distribution));
        matches!(outcome, BucketSelectOutcome::Written)
    }

    /// Counts, moves and writes the candidates as `flags` say. `row` gives the
    /// [`key_index_row`](Segment::key_index_row), if that is to be used.
    ///
    /// # Safety
    ///
    /// As for [`write_best`](Self::write_best). A barrier has followed the clearing of the histogram.
    #[inline(always)]
    unsafe fn try_write<K, S>(
        &self,
        segment: &Segment<'_, K>,
        flags: Flags,
        row: impl FnOnce() -> Option<KeyIndexRow<K>>,
        key_order: KeyOrder<K>,
        candidates: &S,
        (CandidateLimits { min_key, max_key, max_preference }, distribution): (
            CandidateLimits<W>,
            impl BucketMap<W>,
        ),
    ) -> BucketSelectOutcome<W>
    where
        K: Key<Ordered = W>,
        S: ItemSource<W>,
    {
        let k = segment.selected_count();
        let (preference, is_sorted) =
            (TiePreference::from_flags(flags, segment.len()), flags.contains(Flags::SORTED));
        candidates.for_each(|ordered, index| {
            self.histogram.add(distribution.bucket(ordered, preference.for_index(index)), 1);
        });
        // SAFETY: what is branched on is the same in the whole block.
        let Some(boundary) = (unsafe { self.scan(k, is_sorted) }) else {
            return BucketSelectOutcome::Declined { min_key, max_key };
        };
        candidates.for_each(|ordered, index| {
            let preferred = preference.for_index(index);
            let bucket = distribution.bucket(ordered, preferred);
            if bucket <= boundary.bucket {
                self.list.set(self.histogram.fetch_add(bucket, 1), ordered, preferred);
            }
        });
        block::sync();

        begin_stage!("write");
        let (row, first_ranked) = (row(), if is_sorted { 0 } else { boundary.start });
        let write = |offset, at| {
            let index = preference.index_of(self.list.index(at));
            segment.write_item(row, (offset, index, self.list.ordered(at)), key_order);
        };
        // The last threads rank the boundary, since they write the fewest other items. Without `opaque` the
        // machine code would differ from the one that was timed.
        for at in strided(first_ranked + (THREADS - 1 - opaque(thread::index())), boundary.end, THREADS) {
            let ordered = self.list.ordered(at);
            let bucket = distribution.bucket(ordered, self.list.index(at));
            let start = self.bucket_start(bucket);
            let mut offset = start + self.list.rank_within(at, start, self.bucket_end(bucket));
            if offset >= k {
                continue;
            }
            if flags.contains(Flags::STABLE.union(Flags::PREFER_LARGER_INDEX)) {
                // The output has equal keys in the order of their indices, which is the reverse of the
                // list's.
                let buckets = (distribution.bucket(ordered, 0), distribution.bucket(ordered, max_preference));
                let (start, end) = self.equal_range(ordered, buckets, boundary);
                offset = start + (end.min(k) - 1 - offset);
            }
            write(offset, at);
        }
        strided(thread::index(), first_ranked, THREADS).for_each(|at| write(at, at));
        BucketSelectOutcome::Written
    }

    /// The least and the greatest `value` of the candidates. One barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. At byte `scratch` lie [`extremes_scratch_len`] values that nobody
    /// else uses until the next barrier.
    #[inline(always)]
    unsafe fn extremes<V: OrderedKey>(
        scratch: u32,
        candidates: &impl ItemSource<W>,
        value: impl Fn(W, u32) -> V,
    ) -> (V, V) {
        let (mut least, mut greatest) = (V::WORST, V::BEST);
        candidates.for_each(|ordered, index| {
            let value = value(ordered, index);
            (least, greatest) = (least.min(value), greatest.max(value));
        });
        let of_warps = Shared::carve(scratch, const { extremes_scratch_len(THREADS) });
        block_extremes::<V, THREADS>(of_warps, least, greatest)
    }
}
