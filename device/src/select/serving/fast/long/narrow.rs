//! Narrows a splitter that has too many keys to rank. That happens if outliers have stretched the range of
//! the buckets, or if the keys are coarsely quantised.
//!
//! The candidates are counted again, in buckets that cover only the range of the keys in the splitter. So
//! that no other candidate shares a bucket with those keys, the stored keys of better candidates are replaced
//! with +∞, and those of worse candidates with −∞. If all keys in the splitter are equal, they are replaced
//! with their negated [tie-break preferences](crate::primitives::ties), so that the preferred ties become the
//! best keys.

use super::super::row::F32_ORDER;
use super::LongRow;
use super::filter::{BUCKETS, LongRowBuckets, LongRowCandidate, LongRowFilter};
use super::pass_outcome::LongRowSplitter;
use crate::arch::begin_stage;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::strided;
use crate::select::serving::keys::BiasedMinMax;
use crate::select::serving::memory::{GroupExchange, SharedCell};
use crate::select::serving::thread_index;

/// The fraction of the new range that is left empty on each side of the keys, so that the infinities get
/// buckets of their own.
const RANGE_MARGIN: f32 = 1.0 / 64.0;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Replaces the candidates' keys, stores a filter with finer buckets, and rebuilds the histogram.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, between two barriers of the group.
    #[inline(always)]
    pub(super) unsafe fn narrow_splitter(
        &self,
        splitter: LongRowSplitter,
        stored_filter: &mut SharedCell<LongRowFilter>,
        candidates: &mut SharedRegion<u64>,
        histogram: &mut SharedRegion<u32>,
        exchange: &mut GroupExchange,
    ) {
        begin_stage!("narrow");
        let filter = stored_filter.load();
        let slots = candidates.get_mut();
        let thread_slots = || strided(thread_index(), splitter.block_candidate_count, THREADS);
        // Find the range of the keys in the splitter. The bias is 0, so `biased_max` is the plain maximum.
        let mut extremes = BiasedMinMax::EMPTY;
        for slot in thread_slots() {
            let key = LongRowCandidate::from_word(slots.load(slot)).key;
            if filter.buckets.bucket_of(key) == splitter.bucket {
                extremes.include(F32_ORDER.ordered(key.to_bits()), 0);
            }
        }
        if thread_index() < BUCKETS {
            histogram.get_mut().store(thread_index(), 0);
        }
        let BiasedMinMax { min, biased_max } = self.group().reduce_min_max(extremes, exchange);
        let are_tied = min == biased_max;
        // The negated preferences that replace tied keys range from minus the row's length to 0.
        let [min_key, max_key] = if are_tied {
            [-(self.row.len as f32), 0.0]
        } else {
            [min, biased_max].map(|ordered| f32::from_bits(F32_ORDER.bits(ordered)))
        };
        let span = max_key - min_key;
        let buckets =
            LongRowBuckets::from_max_and_span(max_key + span * RANGE_MARGIN, span, 1.0 - 2.0 * RANGE_MARGIN);
        if thread_index() == 0 {
            stored_filter.store(LongRowFilter { buckets, keys_were_replaced: true, ..filter });
        }
        for slot in thread_slots() {
            let LongRowCandidate { key, index } = LongRowCandidate::from_word(slots.load(slot));
            let bucket = filter.buckets.bucket_of(key);
            let key = if bucket < splitter.bucket {
                f32::INFINITY
            } else if bucket > splitter.bucket {
                f32::NEG_INFINITY
            } else if are_tied {
                // Unlike a negation, the subtraction never gives −0.
                0.0 - self.row.preference().for_index(index) as f32
            } else {
                key
            };
            slots.store(slot, LongRowCandidate { key, index }.to_word());
            histogram.get_mut().add(buckets.bucket_of(key), 1);
        }
    }
}
