//! A splitter with more keys than are ranked: outliers have stretched the range, or the scores are coarse.
//!
//! Its keys are counted again, over their own range. The other candidates become +∞ or −∞ for that. If its
//! keys are all equal, they become their negated preferences.

use super::super::row::ORDER;
use super::LongRow;
use super::filter::{BUCKETS, Buckets, Candidate, Filter};
use super::verdict::Splitter;
use crate::arch::begin_stage;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::primitives::strided;
use crate::select::serving::keys::Extremes;
use crate::select::serving::memory::{Exchange, Note};
use crate::select::serving::thread_index;

/// The part of the new range that lies on either side of the keys, so that the infinities have buckets of
/// their own.
const MARGIN: f32 = 1.0 / 64.0;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Replaces the keys of the candidates, their buckets and their counts.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, behind a barrier of the group. Another one follows.
    #[inline(always)]
    pub(super) unsafe fn narrow(
        &self,
        splitter: Splitter,
        noted_filter: &mut Note<Filter>,
        candidates: &mut Region<u64>,
        histogram: &mut Region<u32>,
        exchange: &mut Exchange,
    ) {
        begin_stage!("narrow");
        let filter = noted_filter.load();
        let slots = candidates.get_mut();
        let own_slots = || strided(thread_index(), splitter.kept, THREADS);
        let mut extremes = Extremes::NONE;
        for slot in own_slots() {
            let key = Candidate::of_word(slots.load(slot)).key;
            if filter.buckets.bucket(key) == splitter.bucket {
                extremes.add(ORDER.ordered(key.to_bits()), 0);
            }
        }
        if thread_index() < BUCKETS {
            histogram.get_mut().store(thread_index(), 0);
        }
        let Extremes { least, biased } = self.group().exchange(extremes, exchange);
        let are_tied = least == biased;
        let [least, top] = if are_tied {
            [-(self.row.len as f32), 0.0]
        } else {
            [least, biased].map(|ordered| f32::from_bits(ORDER.bits(ordered)))
        };
        let span = top - least;
        let buckets = Buckets::below(top + span * MARGIN, span, 1.0 - 2.0 * MARGIN);
        if thread_index() == 0 {
            noted_filter.store(Filter { buckets, has_lost_keys: true, ..filter });
        }
        for slot in own_slots() {
            let Candidate { key, index } = Candidate::of_word(slots.load(slot));
            let bucket = filter.buckets.bucket(key);
            let key = if bucket < splitter.bucket {
                f32::INFINITY
            } else if bucket > splitter.bucket {
                f32::NEG_INFINITY
            } else if are_tied {
                0.0 - self.row.preference().of_index(index) as f32
            } else {
                key
            };
            slots.store(slot, Candidate { key, index }.word());
            histogram.get_mut().add(buckets.bucket(key), 1);
        }
    }
}
