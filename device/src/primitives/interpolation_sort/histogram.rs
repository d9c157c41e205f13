//! The histograms of the interpolation sort. A histogram counts at most 65,535 items, so a scan can replace
//! each bucket's count with its start and length, packed in the same word.

use crate::arch::integer::multiply_high;
use crate::arch::shared::Shared;
use crate::arch::{Vec16, block, thread};
use crate::primitives::{block_exclusive_sum_no_total, block_scan_scratch_words};
use cluster_topk_abi::policy::InterpolationSortLayout;

/// The range of ranks that the items of a bucket have in the sorted order.
#[derive(Clone, Copy, Debug)]
pub struct BucketExtent {
    /// The rank of the bucket's first item.
    pub start: u32,
    /// The number of items in the bucket.
    pub len: u32,
}

impl BucketExtent {
    /// Returns the bucket of the [fine histogram](super) for an item whose estimated rank is
    /// `start + len × fraction / 2^32`.
    #[inline(always)]
    pub(super) fn fine_bucket(self, fraction: u32) -> u32 {
        (self.start + multiply_high(fraction, self.len)) / InterpolationSortLayout::ITEMS_PER_BUCKET
    }
}

/// The coarse or the fine histogram of the interpolation sort, in shared memory.
#[derive(Clone, Copy, Debug)]
pub struct SortHistogram {
    /// One word per bucket. Before the scan, it holds the bucket's count. After the scan, it holds the
    /// bucket's length in the high 16 bits and its start in the low 16 bits.
    pub(super) words: Shared<u32>,
    /// The number of buckets.
    pub(crate) len: u32,
    /// The number of buckets that each thread clears and scans. It is a compile-time constant and a multiple
    /// of 4.
    buckets_per_thread: u32,
    scan_scratch: Shared<u32>,
    /// The word in which a scan stores the [number of items that the sort keeps](Self::kept_count()).
    kept_count: Shared<u32>,
}

impl SortHistogram {
    /// Returns the histogram at byte `offset` of shared memory. It has `buckets_per_thread` buckets for each
    /// of the first `owner_threads` threads, followed by `spare_words` more words.
    ///
    /// # Safety
    ///
    /// The launch must provide the shared memory that `layout` describes, and `layout` must have a histogram
    /// of this size at `offset`.
    #[inline(always)]
    pub(super) unsafe fn carve(
        layout: &InterpolationSortLayout,
        offset: u32,
        owner_threads: u32,
        buckets_per_thread: u32,
        spare_words: u32,
    ) -> Self {
        let scan_scratch = Shared::carve(
            layout.warp_sums,
            const { block_scan_scratch_words(InterpolationSortLayout::MAX_THREADS) },
        );
        let len = owner_threads * buckets_per_thread;
        Self {
            words: Shared::carve(offset, len + spare_words),
            len,
            buckets_per_thread,
            scan_scratch,
            kept_count: Shared::carve(layout.list_count, 1),
        }
    }

    /// Splits this thread's buckets into runs of four, and calls `visit` with the first bucket of each run.
    #[inline(always)]
    fn for_each_bucket_quad(self, mut visit: impl FnMut(u32)) {
        let first = thread::index() * self.buckets_per_thread;
        if first < self.len {
            (0..self.buckets_per_thread / 4).for_each(|i| visit(first + 4 * i));
        }
    }

    /// Clears the histogram. All threads of the block must call this function, and a block barrier must
    /// follow before they count items.
    #[inline(always)]
    pub(super) fn clear(self) {
        self.for_each_bucket_quad(|bucket| self.words.store16(bucket, Vec16([0; 4])));
    }

    /// Replaces the count of each bucket with its [extent](BucketExtent), and stores the number of items that
    /// the sort keeps. Returns whether any bucket, up to the one with the `k`-th item, has more than
    /// `max_allowed_len` items. Takes three block barriers.
    ///
    /// # Safety
    ///
    /// All `threads` threads of the block must call this function together, with the same `k`, which must be
    /// at least 1. They must have counted at least `k` items in total.
    #[inline(always)]
    pub unsafe fn scan(self, threads: u32, k: u32, max_allowed_len: u32) -> bool {
        block::sync();
        let mut thread_sum = 0;
        self.for_each_bucket_quad(|bucket| thread_sum += self.words.load16(bucket).0.iter().sum::<u32>());
        let mut start = block_exclusive_sum_no_total(threads, self.scan_scratch, thread_sum);
        let holds_kth = start < k && k <= start + thread_sum;
        let (mut kept_count, mut max_len) = (0, 0);
        self.for_each_bucket_quad(|bucket| {
            let extents = self.words.load16(bucket).0.map(|len| {
                let extent = len << 16 | start;
                if start < k {
                    (kept_count, max_len) = (start + len, max_len.max(len));
                }
                start += len;
                extent
            });
            self.words.store16(bucket, Vec16(extents));
        });
        if holds_kth {
            self.kept_count.store(0, kept_count);
        }
        block::sync_any(max_len > max_allowed_len)
    }

    /// Returns the extent of `bucket`. The histogram must have been [scanned](Self::scan).
    #[inline(always)]
    pub fn extent(self, bucket: u32) -> BucketExtent {
        let word = self.words.load(bucket);
        BucketExtent { start: word & 0xffff, len: word >> 16 }
    }

    /// Returns the start of `bucket`, by loading only the low half of its word. The histogram must have been
    /// [scanned](Self::scan).
    #[inline(always)]
    pub(super) fn start(self, bucket: u32) -> u32 {
        self.words.cast::<u16>().load(2 * bucket).into()
    }

    /// Returns the number of items that the sort keeps, which are those in all buckets up to and including
    /// the one with the `k`-th item. The coarse and the fine histogram store this count in the same word, so
    /// the result comes from whichever of them was scanned last.
    #[inline(always)]
    pub(super) fn kept_count(self) -> u32 {
        self.kept_count.load(0)
    }
}
