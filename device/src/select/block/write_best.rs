//! Writes the k best of up to 512 [candidates](crate::stages::candidates) to the output row, by all
//! threads of a block. It serves a k so large that one warp would take longer.
//!
//! A histogram of the candidates finds the *boundary*: the bucket that holds the k-th. The candidates of
//! better buckets are written at once. One warp ranks the few candidates of the boundary, and writes the best
//! of them.
//!
//! Sorted output is left to the [stage that selects and sorts](crate::stages::select). For unsorted output
//! that stage executes more instructions than the steps here, and the keys would have to stay in registers in
//! case it declines.

use super::pass::BlockRadixPass;
use super::write_sorted::{BlockItemList, write_candidates_sorted};
use crate::arch::block;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::primitives::interval::KeyInterval;
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use crate::primitives::ties::TiePreference;
use crate::stages::candidates::CandidateBuffer;
use cluster_topk_abi::params::Flags;
use cluster_topk_abi::policy::{BlockMemory, SelectMemory};

/// The candidates in the bucket that holds the k-th, if a warp has as many lanes.
#[derive(Clone, Copy)]
pub(super) struct BoundaryBucket<W> {
    items: SharedItems<W>,
    /// The number of items that have been written to the output row, and the number of those in `items`.
    counters: Shared<u32>,
}

impl<W: OrderedKey> BoundaryBucket<W> {
    /// Bytes of shared memory, a multiple of 16.
    pub(super) const BYTES: u32 = 16 + WARP_SIZE * 10;

    /// # Safety
    ///
    /// The launch provides the bytes from `start` on, a multiple of 16. Nobody else uses them.
    #[inline(always)]
    pub(super) unsafe fn carve(start: u32) -> Self {
        let counters = Shared::carve(start, 2);
        let items = SharedItems::carve(start + 16, start + 16 + WARP_SIZE * 8, WARP_SIZE);
        Self { items, counters }
    }
}

impl<W: OrderedKey> CandidateBuffer<W> {
    /// Writes the best of the `count` candidates to the output row: `interval.k`, all of which lie within
    /// `interval`. If the output is sorted, the call prefers smaller indices.
    ///
    /// # Safety
    ///
    /// All `THREADS` threads of the block call it together with the same numbers. A barrier has followed the
    /// last [`add`](Self::add). Nobody else uses `memory`, whose histogram is that of `pass`, and which
    /// is laid out for `interval.k` items.
    #[inline(always)]
    pub(super) unsafe fn write_best_by_block<K: Key<Ordered = W>, const THREADS: u32>(
        self,
        segment: &Segment<'_, K>,
        key_order: KeyOrder<K>,
        count: u32,
        interval: KeyInterval<W>,
        pass: BlockRadixPass<THREADS>,
        memory: SelectMemory,
    ) {
        if segment.flags().contains(Flags::SORTED) {
            let candidates = BlockItemList::<_, THREADS> { items: self.items, count };
            // SAFETY: the branch is the same in the whole block.
            unsafe {
                write_candidates_sorted(segment, key_order, candidates, interval.min, interval.max, memory)
            };
        } else {
            self.write_unsorted_by_block(segment, key_order, count, interval, pass, memory.list);
        }
    }

    /// [`write_best_by_block`](Self::write_best_by_block) in no particular order.
    ///
    /// # Safety
    ///
    /// As for [`write_best_by_block`](Self::write_best_by_block).
    #[inline(always)]
    unsafe fn write_unsorted_by_block<K: Key<Ordered = W>, const THREADS: u32>(
        self,
        segment: &Segment<'_, K>,
        key_order: KeyOrder<K>,
        count: u32,
        interval: KeyInterval<W>,
        pass: BlockRadixPass<THREADS>,
        behind: u32,
    ) {
        let boundary = BoundaryBucket::carve(behind);
        let flags = segment.flags();
        let preference = TiePreference::from_flags(flags, segment.len());
        let row = segment.key_index_row();
        let own = thread::index();
        if own < 2 {
            boundary.counters.store(own, 0);
        }
        // SAFETY: what is branched on is the same in the whole block.
        let (kth, mut within) =
            unsafe { self.narrow_by_radix_passes(count, interval, &pass, |at| Some(self.items.ordered(at))) };
        let mut of_ties = None;
        let mut k_within = kth.k;
        if within > WARP_SIZE && within != kth.k {
            // As many keys are equal.
            let tie = |at| {
                let is_tie = self.items.ordered(at) == kth.max;
                is_tie.then(|| preference.for_index(self.items.index(at)))
            };
            let all = KeyInterval { min: 0, max: preference.max_value(), k: kth.k };
            let (interval, count) = self.narrow_by_radix_passes(count, all, &pass, tie);
            (of_ties, k_within, within) = (Some(interval), interval.k, count);
        }
        let are_all = within == k_within;
        for at in strided(own, count, THREADS) {
            let (ordered, index) = (self.items.ordered(at), self.items.index(at));
            if ordered > kth.max {
                continue;
            }
            let mut is_within = ordered >= kth.min;
            if is_within && let Some(of_ties) = of_ties {
                let tie = preference.for_index(index);
                if tie > of_ties.max {
                    continue;
                }
                is_within = tie >= of_ties.min;
            }
            let is_listed = is_within && !are_all;
            let place = boundary.counters.fetch_add(is_listed.into(), 1);
            if !is_listed {
                if place < interval.k {
                    segment.write_item(row, (place, index, ordered), key_order);
                }
            } else if place < WARP_SIZE {
                boundary.items.set(place, ordered, index);
            }
        }
        if are_all {
            return;
        }
        block::sync();
        let within = within.min(WARP_SIZE);
        if own < within {
            let place = boundary.items.rank_among_best(own, within, k_within, preference);
            if place < k_within {
                let offset = interval.k.wrapping_sub(k_within).wrapping_add(place);
                let item = (offset, boundary.items.index(own), boundary.items.ordered(own));
                segment.write_item(row, item, key_order);
            }
        }
    }

    /// Narrows an interval of the values that `value` gives for the first `count` candidates until it holds
    /// no more of them than a warp has lanes, or all that it holds are selected, or equal; and how many
    /// it holds.
    ///
    /// # Safety
    ///
    /// As for [`write_best_by_block`](Self::write_best_by_block); at least `interval.k` values lie within the
    /// interval.
    #[inline(always)]
    unsafe fn narrow_by_radix_passes<V: OrderedKey, const THREADS: u32>(
        self,
        count: u32,
        mut interval: KeyInterval<V>,
        pass: &BlockRadixPass<THREADS>,
        value: impl Fn(u32) -> Option<V>,
    ) -> (KeyInterval<V>, u32) {
        loop {
            let shift = interval.bucket_shift(BlockMemory::BUCKETS);
            pass.clear();
            block::sync();
            for own in strided(thread::index(), count, THREADS) {
                if let Some(value) = value(own) {
                    pass.count_key(value, interval, shift);
                }
            }
            let bucket = pass.find_kth_bucket(interval.k);
            interval =
                interval.narrow_to_bucket(bucket.index, shift, interval.k.wrapping_sub(bucket.count_before));
            if bucket.count <= WARP_SIZE || bucket.count == interval.k || interval.min >= interval.max {
                return (interval, bucket.count);
            }
        }
    }
}
