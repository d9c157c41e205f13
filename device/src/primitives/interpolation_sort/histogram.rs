//! A histogram of at most 65,535 items, whose scan leaves the extent of each bucket in place of its count.

use crate::arch::integer::multiply_high;
use crate::arch::shared::Shared;
use crate::arch::{Vec16, block, thread};
use crate::primitives::{block_exclusive_sum_no_total, block_scan_scratch_words};
use cluster_topk_abi::policy::InterpolationSortLayout;

/// The places that the items of a bucket have in the sorted order.
#[derive(Clone, Copy, Debug)]
pub struct BucketExtent {
    /// The first.
    pub start: u32,
    /// Their number.
    pub len: u32,
}

impl BucketExtent {
    /// The fine bucket of an item that lies a `fraction` into the extent.
    #[inline(always)]
    pub(super) fn fine_bucket(self, fraction: u32) -> u32 {
        (self.start + multiply_high(fraction, self.len)) / InterpolationSortLayout::ITEMS_PER_BUCKET
    }
}

/// A histogram in shared memory.
#[derive(Clone, Copy, Debug)]
pub struct SortHistogram {
    /// The count of each bucket, and after the scan its extent: its length above its start.
    pub(super) words: Shared<u32>,
    /// The number of buckets.
    pub(crate) len: u32,
    /// Buckets that a thread clears and scans: a constant multiple of four.
    buckets_per_thread: u32,
    scan_scratch: Shared<u32>,
    kept_count: Shared<u32>,
}

impl SortHistogram {
    /// The histogram at byte `start`, with `per_thread` buckets for each of the first `holders` threads, and
    /// `spare` words behind them.
    ///
    /// # Safety
    ///
    /// The launch provides `memory`, which has it there.
    #[inline(always)]
    pub(super) unsafe fn carve(
        memory: &InterpolationSortLayout,
        start: u32,
        holders: u32,
        buckets_per_thread: u32,
        spare: u32,
    ) -> Self {
        let scan_scratch = Shared::carve(
            memory.warp_sums,
            const { block_scan_scratch_words(InterpolationSortLayout::MAX_THREADS) },
        );
        let len = holders * buckets_per_thread;
        Self {
            words: Shared::carve(start, len + spare),
            len,
            buckets_per_thread,
            scan_scratch,
            kept_count: Shared::carve(memory.list_count, 1),
        }
    }

    /// Calls `each` with the first of every four buckets of this thread.
    #[inline(always)]
    fn for_each_bucket_quad(self, mut each: impl FnMut(u32)) {
        let first = thread::index() * self.buckets_per_thread;
        if first < self.len {
            (0..self.buckets_per_thread / 4).for_each(|nth| each(first + 4 * nth));
        }
    }

    /// Clears it. All threads of the block; a barrier is to follow.
    #[inline(always)]
    pub(super) fn clear(self) {
        self.for_each_bucket_quad(|at| self.words.store16(at, Vec16([0; 4])));
    }

    /// Turns the counts into extents. Returns whether a bucket up to that of the `k`-th item has more than
    /// `limit` items. Three barriers.
    ///
    /// # Safety
    ///
    /// All `threads` threads of the block call it together, after they have counted at least `k` items.
    #[inline(always)]
    pub unsafe fn scan(self, threads: u32, k: u32, limit: u32) -> bool {
        block::sync();
        let mut sum = 0;
        self.for_each_bucket_quad(|at| sum += self.words.load16(at).0.iter().sum::<u32>());
        let mut start = block_exclusive_sum_no_total(threads, self.scan_scratch, sum);
        let holds_kth = start < k && k <= start + sum;
        let (mut kept, mut most) = (0, 0);
        self.for_each_bucket_quad(|at| {
            let extents = self.words.load16(at).0.map(|len| {
                let extent = len << 16 | start;
                if start < k {
                    (kept, most) = (start + len, most.max(len));
                }
                start += len;
                extent
            });
            self.words.store16(at, Vec16(extents));
        });
        if holds_kth {
            self.kept_count.store(0, kept);
        }
        block::sync_any(most > limit)
    }

    /// The extent of a bucket. Any thread, after the scan.
    #[inline(always)]
    pub fn extent(self, bucket: u32) -> BucketExtent {
        let word = self.words.load(bucket);
        BucketExtent { start: word & 0xffff, len: word >> 16 }
    }

    /// The start of a bucket, by a narrower load. Any thread, after the scan.
    #[inline(always)]
    pub(super) fn start(self, bucket: u32) -> u32 {
        self.words.cast::<u16>().load(2 * bucket).into()
    }

    /// Where the bucket of the `k`-th item ends, by the block's last scan. Any thread.
    #[inline(always)]
    pub(super) fn kept_count(self) -> u32 {
        self.kept_count.load(0)
    }
}
