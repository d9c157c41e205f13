//! A long row whose bound falls on a [plateau](super::super::plateau), so that too many keys would pass.
//!
//! The bound is then raised just above the plateau. If fewer than `k` keys pass, all of them are selected,
//! and each block reads its keys again, from the preferred end on, until it has the ties that are wanted.
//! These are a large part of the row, so that is soon. The last block of a split row would read alone, so
//! there the blocks make sure of that first.

use super::super::plateau::{Found, Share};
use super::super::row::{key_of, value_of};
use super::LongRow;
use super::filter::{Candidate, Filter};
use super::memory::{Bound, Memory};
use super::sample::{Columns, Sampled, safe_rank};
use super::verdict::{Splitter, Verdict};
use crate::arch::compare::highest_bit;
use crate::arch::float::reciprocal;
use crate::arch::thread::WARP;
use crate::arch::{begin_stage, block, opaque, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::primitives::{Bucket, strided};
use crate::select::serving::group::Group;
use crate::select::serving::keys::Extremes;
use crate::select::serving::memory::Exchange;
use crate::select::serving::runs::drawn;
use crate::select::serving::split::NEAR_KEYS_OF_THREAD;
use crate::select::serving::{IS_ASCENDING, lane, thread_index};
use cluster_topk_abi::params::FastFlags;
use cluster_topk_abi::scrambled;
use core::array::from_fn;

/// The keys that a thread reads at a time in the search for ties.
const AT_ONCE: usize = 12;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Whether the sample has a plateau in the `bucket` of its bound. Then it opens the `filter` for the keys
    /// above, unless the row is split and the ties are too far apart.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, once the sample is counted. It has no NaN.
    #[inline(always)]
    pub(super) unsafe fn take_plateau(
        &self,
        columns: Columns,
        (filter, bucket): (Filter, Bucket),
        bound: &mut Bound,
        obstacles: &mut Region<u32>,
        exchange: &mut Exchange,
    ) -> bool {
        begin_stage!("plateau");
        let sampled = bound.sampled.load();
        let [first, second] = columns.map(|key| sampled.buckets().bucket(key) == bucket.index);
        // Each lane shows a column of the bucket. A warp names the last one if most show the same.
        let shown = value_of(if first { columns[0] } else { columns[1] });
        let showing = warp::ballot(warp::ALL, first | second);
        let last = warp::shuffle(warp::ALL, shown, highest_bit(showing) % WARP);
        let agreeing = warp::ballot(warp::ALL, shown == last).count_ones();
        let names_a_key = (showing != 0) & (agreeing > (showing.count_ones() / 2).max(1));
        let named = if names_a_key { Extremes { least: last, biased: last } } else { Extremes::NONE };
        let best = Group::<THREADS, false>::ALONE.exchange(named, exchange).least;

        // If no warp has named a key, this is a NaN. No bound lies above +∞.
        let plateau = key_of(best);
        let opens = plateau < f32::INFINITY && (!self.is_split() || self.has_ties_nearby(plateau, exchange));
        if opens & (thread_index() == 0) {
            bound.filter.store(Filter::new(key_of(best - 1), filter.buckets));
            bound.sampled.store(Sampled { plateau, ..sampled });
            obstacles.get_mut().store(0, 0);
        }
        block::sync();
        !plateau.is_nan()
    }

    /// Whether the row needs no ties, or a sample of single keys shows `k` of them near its preferred end.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    #[inline(always)]
    unsafe fn has_ties_nearby(&self, plateau: f32, exchange: &mut Exchange) -> bool {
        let row = &self.row;
        if (plateau == f32::NEG_INFINITY) & row.has(FastFlags::SKIPS_WORST) {
            return true;
        }
        let step = (row.len / THREADS).min(NEAR_KEYS_OF_THREAD);
        let nth = thread_index() * step + drawn(scrambled(thread_index()), step);
        let [key] = row.load_signed([row.preference().index_of(nth)]);
        #[allow(clippy::float_cmp, reason = "ties are exact")]
        let (_, ties) = exchange.team::<THREADS>().sums((key == plateau).into());
        ties >= safe_rank(row.rows.k as f32 * reciprocal(step as f32))
    }

    /// Adds the selected ties to the candidates, which are too few. Returns a splitter behind them all.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, with the splitter of [`Verdict::ON_PLATEAU`].
    #[inline(always)]
    pub(super) unsafe fn add_ties(
        &self,
        Splitter { kept, wanted, .. }: Splitter,
        Memory { bound, plateau: record, slots, .. }: &mut Memory,
        exchange: &mut Exchange,
    ) -> (Verdict, Splitter) {
        begin_stage!("ties");
        let plateau = bound.sampled.load().plateau;
        let is_worst = plateau == f32::NEG_INFINITY;
        let are_absent = is_worst & self.row.has(FastFlags::SKIPS_WORST);
        // The ties may take the place of the rings. Together with the block's candidates they are at most
        // `k`.
        let have_room = self.row.rows.k <= self.row.parameter.get().plan.capacity;
        let wanted = if have_room & !are_absent { wanted } else { 0 };
        let ties = self.keep_ties(plateau, kept, wanted, &mut slots.candidates, exchange);
        block::sync();
        let share = Share::of(&self.row, self.group(), Found { better: kept, ties, is_worst }, record);
        if !(share.is_right & have_room) {
            // The general path clears what peers may still be reading.
            self.group().sync();
            return (Verdict::HOPELESS, Splitter::NONE);
        }
        let kept = kept + share.ties;
        if IS_ASCENDING {
            if thread_index() >= WARP {
                self.clear_bitmap(kept, &mut slots.bitmap);
            }
            block::sync();
        }
        (Verdict::DECIDED, Splitter::behind_all(kept, share.ahead, share.missing))
    }

    /// Puts up to `wanted` of this block's ties into the slots from `first_slot` on, in the order of
    /// preference. Returns their number.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. Nobody uses these slots.
    #[inline(always)]
    unsafe fn keep_ties(
        &self,
        plateau: f32,
        first_slot: u32,
        wanted: u32,
        candidates: &mut Region<u64>,
        exchange: &mut Exchange,
    ) -> u32 {
        let row = &self.row;
        let (first_index, keys) = self.own_keys();
        let from = if self.group().rank == 0 { 0 } else { first_index.min(row.len) };
        let to = first_index.wrapping_add(keys).min(row.len);
        let index_of = |nth: u32| from + row.preference().among(to - from).index_of(nth);

        let mut found = 0;
        let mut done = 0;
        while (found < wanted) & (done < to - from) {
            // A warp takes adjacent keys, of which its lanes take one each in turn.
            let first = done + thread_index() / WARP * WARP * AT_ONCE as u32 + lane();
            let numbers: [u32; AT_ONCE] = from_fn(|nth| first + nth as u32 * WARP);
            let keys = row.load_signed(numbers.map(|nth| index_of(nth.min(to - from - 1))));
            #[allow(clippy::float_cmp, reason = "ties are exact")]
            let is_tie = |nth: usize| (numbers[nth] < to - from) & (keys[nth] == plateau);
            let marks = (0..AT_ONCE).fold(0, |marks, nth| marks | u32::from(is_tie(nth)) << nth);

            let (before, of_block) = exchange.team::<THREADS>().sums(marks.count_ones());
            let mut next = found + warp::shuffle(warp::ALL, before, 0);
            // Opaque, so that the loop is not unrolled.
            for nth in strided(0, opaque(if next < wanted { AT_ONCE as u32 } else { 0 }), 1) {
                let is_tie = marks >> nth & 1 != 0;
                let lanes = warp::ballot(warp::ALL, is_tie);
                let place = next + (lanes & warp::lanes_below()).count_ones();
                if is_tie & (place < wanted) {
                    let tie = Candidate { key: plateau, index: index_of(first + nth * WARP) };
                    candidates.get_mut().store(first_slot + place, tie.word());
                }
                next += lanes.count_ones();
            }
            found += of_block;
            done += THREADS * AT_ONCE as u32;
        }
        found.min(wanted)
    }
}
