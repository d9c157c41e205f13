//! The select stage, in which one block selects from its candidates with a single histogram pass. It is a
//! bucket sort that stops at the bucket of the k-th item.
//!
//! 1. *Count.* The range of the candidates is divided into buckets, by key and then by index. A histogram and
//!    a prefix sum give the start of each bucket. They also identify the *boundary bucket*, which holds the
//!    k-th item. Other kernels call it the splitter.
//! 2. *Move.* The candidates of all buckets up to and including the boundary bucket are moved to a list, in
//!    which they are grouped by bucket.
//! 3. *Write.* Each candidate of the boundary bucket is *ranked*: it counts the candidates of its bucket that
//!    precede it, which gives its output offset. For sorted output, the candidates of the better buckets are
//!    ranked too. For unsorted output, their slot in the list is their output offset.
//!
//! Ranking takes time quadratic in the size of the bucket. So if a bucket that must be ranked is too full,
//! the steps are repeated with separate buckets for the candidates that tie for the worst key. If a bucket is
//! still too full, the stage gives up (it *declines*). It then writes nothing, and the caller uses radix
//! passes or a sorting network instead.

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

/// The size of the largest bucket whose candidates can be ranked by comparing them with each other. If a
/// larger bucket needs ranking, the attempt fails.
const MAX_RANKED_BY_COUNTING: u32 = SelectMemory::MAX_RANKED_CANDIDATES;

/// The result of [`BucketSelect::write_best`].
#[derive(Clone, Copy, Debug)]
pub enum BucketSelectOutcome<W> {
    /// The k best items have been written to the output row.
    Written,
    /// Nothing has been written, because a bucket was too full. The caller must select in another way.
    Declined {
        /// The smallest ordered key of the candidates.
        min_key: W,
        /// The largest ordered key of the candidates.
        max_key: W,
    },
}

/// Inclusive limits on the ordered keys and the tie-break preferences of the candidates.
#[derive(Clone, Copy)]
struct CandidateLimits<W> {
    min_key: W,
    max_key: W,
    max_preference: u32,
}

/// Selects from a block's candidates with one histogram of `BUCKETS` buckets. The struct holds the shared
/// memory that a block of `THREADS` threads needs for this. `I` is an integer type that can hold every index
/// of the segment.
#[derive(Clone, Copy, Debug)]
pub struct BucketSelect<W, const THREADS: u32, const BUCKETS: u32, I = u32> {
    /// The byte offset of the scratch memory for scans and reductions.
    scratch_start: u32,
    /// The byte offset of `list`, which also serves as scratch memory until it is filled.
    list_start: u32,
    /// One word per bucket. At first it holds the bucket's count. The prefix sum replaces the count with the
    /// bucket's start in `list`, and moving the candidates advances the word to the bucket's end.
    histogram: Shared<u32>,
    /// The candidates, grouped by bucket. Each stores its tie-break preference instead of its index.
    list: SharedItems<W, I>,
}

impl<W: OrderedKey, const THREADS: u32, const BUCKETS: u32, I: Scalar> BucketSelect<W, THREADS, BUCKETS, I> {
    /// Returns a `BucketSelect` that can select up to `max_selected` items.
    ///
    /// # Safety
    ///
    /// The launch must provide `memory`, laid out for `THREADS` threads, `BUCKETS` buckets and `max_selected`
    /// items.
    #[inline(always)]
    pub unsafe fn carve(memory: SelectMemory, max_selected: u32) -> Self {
        // The list also holds the unselected candidates of the k-th item's bucket.
        let capacity = max_selected + MAX_RANKED_BY_COUNTING;
        let histogram = Shared::carve(memory.histogram, BUCKETS);
        // The list has 8 bytes per item. For 64-bit keys, a separate array of indices follows.
        let list = SharedItems::carve(memory.list, memory.list + 8 * capacity, capacity);
        Self { scratch_start: memory.scratch, list_start: memory.list, histogram, list }
    }

    /// Writes the best [`Segment::selected_count`] candidates to the segment's output row, unless a bucket is
    /// too full. Ties are always broken by index.
    ///
    /// # Safety
    ///
    /// * All threads of the block must call this function together.
    /// * Nothing else may use the shared memory of `self` until the first barrier after the call.
    /// * The segment must select at least one item, but no more than the number of candidates, and no more
    ///   than the `max_selected` that was passed to [`carve`](Self::carve).
    /// * The candidates must not change during the call, and must have distinct indices within the segment.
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
        // SAFETY: all threads of the block get here together, and nothing else uses the scratch memory.
        let (min_key, max_key) =
            unsafe { Self::extremes(self.scratch_start, candidates, |ordered, _| ordered) };
        let mut max_preference = preference.max_value();
        if min_key == max_key {
            // All candidates tie, so the buckets must separate them by preference. The filter keeps only the
            // most preferred ties, which cover a small part of the full range, so find the actual maximum.
            let preferences = |_, index| preference.for_index(index);
            // SAFETY: the branch is uniform across the block. Other threads may still be reading the scratch
            // memory, so this reduction uses the list, which is still empty.
            (_, max_preference) = unsafe { Self::extremes(self.list_start, candidates, preferences) };
        }
        // The buckets order equal keys by preference, so the map gets preferences in place of indices.
        let bucket_map = UniformBucketMap::for_key_order(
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
            (limits, bucket_map),
        ) {
            BucketSelectOutcome::Declined { .. } => {
                self.write_with_separate_ties(segment, flags, key_order, candidates, min_key, max_key)
            }
            BucketSelectOutcome::Written => BucketSelectOutcome::Written,
        }
    }

    /// Clears the histogram in preparation for [`write_sorted`](Self::write_sorted). All threads of the block
    /// must call this function, and a barrier must follow.
    #[inline(always)]
    pub fn clear_histogram(&self) {
        clear_shared::<THREADS, BUCKETS>(self.histogram);
    }

    /// Writes the best candidates to the output row in sorted order, using a `bucket_map` that the caller has
    /// built. Equal keys are ordered by index, and ties are broken in favour of smaller indices. Returns
    /// `false`, without writing anything, if a bucket is too full.
    ///
    /// # Safety
    ///
    /// The conditions of [`write_best`](Self::write_best) apply. In addition, a barrier must have followed
    /// [`clear_histogram`](Self::clear_histogram). All threads must pass the same `bucket_map`, and it must
    /// map every candidate to a bucket below `BUCKETS`.
    #[inline(always)]
    pub unsafe fn write_sorted<K: Key<Ordered = W>, S>(
        &self,
        segment: &Segment<'_, K>,
        key_order: KeyOrder<K>,
        candidates: &S,
        bucket_map: UniformBucketMap<W>,
    ) -> bool
    where
        S: ItemSource<W>,
    {
        // With only `Flags::SORTED`, `try_write` merely copies the limits into its outcome, so any valid
        // limits will do.
        let limits = CandidateLimits { min_key: W::BEST, max_key: W::WORST, max_preference: u32::MAX };
        // `|| None` chooses the general way of writing items. The addresses of the faster `key_index_row`
        // would make the block kernels spill more registers.
        let outcome =
            self.try_write(segment, Flags::SORTED, || None, key_order, candidates, (limits, bucket_map));
        matches!(outcome, BucketSelectOutcome::Written)
    }

    /// Makes one attempt at the count, move and write steps. `flags` decides the order of the output and the
    /// tie-break. `output_row` returns the segment's [`key_index_row`](Segment::key_index_row), which is a
    /// faster writer for output of keys and 32-bit indices, or `None` to use the general way of writing
    /// items. Of the limits, only `max_preference` affects the attempt. The two keys are returned if it
    /// fails.
    ///
    /// # Safety
    ///
    /// The conditions of [`write_best`](Self::write_best) apply. In addition, the histogram must have been
    /// cleared, and a barrier must have followed. All threads must pass the same `flags` and `bucket_map`,
    /// and the map must assign every candidate to a bucket below `BUCKETS`.
    #[inline(always)]
    unsafe fn try_write<K, S>(
        &self,
        segment: &Segment<'_, K>,
        flags: Flags,
        output_row: impl FnOnce() -> Option<KeyIndexRow<K>>,
        key_order: KeyOrder<K>,
        candidates: &S,
        (CandidateLimits { min_key, max_key, max_preference }, bucket_map): (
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
            self.histogram.add(bucket_map.bucket(ordered, preference.for_index(index)), 1);
        });
        // SAFETY: all threads of the block get here together, and have counted at least `k` candidates.
        let Some(boundary) = (unsafe { self.scan(k, is_sorted) }) else {
            return BucketSelectOutcome::Declined { min_key, max_key };
        };
        candidates.for_each(|ordered, index| {
            let item_preference = preference.for_index(index);
            let bucket = bucket_map.bucket(ordered, item_preference);
            if bucket <= boundary.bucket {
                self.list.set(self.histogram.fetch_add(bucket, 1), ordered, item_preference);
            }
        });
        block::sync();

        begin_stage!("write");
        // The slots before `first_ranked_slot` need no ranking, because each slot is also an output offset.
        let (output_row, first_ranked_slot) = (output_row(), if is_sorted { 0 } else { boundary.start });
        let write = |offset, slot| {
            let index = preference.index_of(self.list.index(slot));
            segment.write_item(output_row, (offset, index, self.list.ordered(slot)), key_order);
        };
        // The slots are assigned to the threads in reverse order. The last threads then rank the boundary
        // bucket, because they have the least work in the final loop, which writes the unranked slots.
        // `opaque` is not needed for correctness. It remains because removing it changes the machine code
        // with which the benchmarks were measured.
        for slot in
            strided(first_ranked_slot + (THREADS - 1 - opaque(thread::index())), boundary.end, THREADS)
        {
            let ordered = self.list.ordered(slot);
            let bucket = bucket_map.bucket(ordered, self.list.index(slot));
            let start = self.bucket_start(bucket);
            let mut offset = start + self.list.rank_within(slot, start, self.bucket_end(bucket));
            if offset >= k {
                continue;
            }
            if flags.contains(Flags::STABLE.union(Flags::PREFER_LARGER_INDEX)) {
                // The list orders equal keys by preference, which here means by descending index. Stable
                // output needs ascending indices, so reverse the selected items that have this key.
                let buckets = (bucket_map.bucket(ordered, 0), bucket_map.bucket(ordered, max_preference));
                let (start, end) = self.equal_range(ordered, buckets, boundary);
                offset = start + (end.min(k) - 1 - offset);
            }
            write(offset, slot);
        }
        strided(thread::index(), first_ranked_slot, THREADS).for_each(|slot| write(slot, slot));
        BucketSelectOutcome::Written
    }

    /// Returns the minimum and the maximum of `value(ordered, index)` over the block's candidates. Executes
    /// one block barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together. At byte offset `scratch_offset`, shared
    /// memory must have space for [`extremes_scratch_len`] values of type `V`, which nothing else uses until
    /// the next barrier after the call.
    #[inline(always)]
    unsafe fn extremes<V: OrderedKey>(
        scratch_offset: u32,
        candidates: &impl ItemSource<W>,
        value: impl Fn(W, u32) -> V,
    ) -> (V, V) {
        let (mut min, mut max) = (V::WORST, V::BEST);
        candidates.for_each(|ordered, index| {
            let value = value(ordered, index);
            (min, max) = (min.min(value), max.max(value));
        });
        let scratch = Shared::carve(scratch_offset, const { extremes_scratch_len(THREADS) });
        block_extremes::<V, THREADS>(scratch, min, max)
    }
}
