//! Selects more items than the candidate buffers can hold, usually with two reads of the keys.
//!
//! 1. *Guess* a *band*, which is a range of keys around the k-th key, from a small sample.
//! 2. *Count* all keys in a histogram over the band. The bucket that contains the k-th item becomes the new
//!    band. This step repeats until every block has room for its keys in the band, so a wrong guess only
//!    costs another read.
//! 3. *Partition* the keys. Keys that are better than the band go straight to the output row, and keys inside
//!    the band become the candidates.

use super::Worker;
use super::steps::Gathered;
use crate::arch::thread::{self, WARP};
use crate::arch::{Scalar, begin_stage, block, warp};
use crate::group::{Counter, Group};
use crate::primitives::extremes::block_extremes;
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::ties::Preference;
use crate::primitives::{Bucket, block_reduce_add, strided};
use crate::source::Candidates;
use crate::stages::filter::add_keys;
use crate::stages::refine::{Search, refine};
use cluster_topk_abi::scrambled;

/// The keys that a thread has in flight.
const TILE: usize = 8;
/// A count gains at least ten bits of a key or an index, unless it tries a guess. So only keys that change
/// meanwhile reach this limit.
const MOST_COUNTS: u32 = 16;
/// Where the block's number of candidates and its next output offset lie among its words.
const KEPT: u32 = 2;
const NEXT_OFFSET: u32 = 3;

/// The items between two others, as an interval of *values*. These are ordered keys, or for the ties of one
/// key their preferences from 1 on.
#[derive(Clone, Copy)]
struct Band<W> {
    tied: Option<W>,
    values: KeyInterval<W>,
}

impl<W: OrderedKey> Band<W> {
    /// All items with these ordered keys.
    #[inline(always)]
    fn of_keys(keys: KeyInterval<W>, len: u32) -> Self {
        if keys.least != keys.greatest {
            return Self { tied: None, values: keys };
        }
        let values = KeyInterval { least: W::shifted(1, 0), greatest: W::shifted(len, 0), ..keys };
        Self { tied: Some(keys.least), values }
    }
}

impl<K: Key, const THREADS: u32, const BUCKETS: u32, const HAS_OPTIONS: bool>
    Worker<'_, K, THREADS, BUCKETS, HAS_OPTIONS>
{
    /// Leaves each block candidates that fit its buffer, and writes the items that are better than these.
    /// Items that the kernel sorts or lists stay among the candidates instead.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    pub(super) unsafe fn partition(
        &mut self,
        segment: &Segment<'_, K>,
        k: u32,
    ) -> Gathered<K::Ordered, THREADS, BUCKETS> {
        let keeps_better = k <= self.params.launch.listed;
        let guess = self.guess(segment, k);
        let mut band = Band::of_keys(guess, segment.len());
        let mut counts = 0;
        let (bucket, first_offset) = loop {
            let (bucket, own_before, own_within) = self.count(segment, &mut band, k);
            let own_kept = if keeps_better { own_before.wrapping_add(own_within) } else { own_within };
            let first_offset = self.grid.claim(own_before);
            counts += 1;
            if !self.in_any_block(own_kept > self.params.launch.candidates) || counts == MOST_COUNTS {
                break (bucket, first_offset);
            }
            if band.tied.is_none() {
                // A full bucket at an end of the guess mostly holds the ties of the sampled key, such as the
                // zeros after a ReLU. To try these next saves the counts that would narrow the bucket.
                let mut next = band.values;
                if counts == 1 && next.least <= guess.greatest && guess.greatest <= next.greatest {
                    (next.least, next.greatest) = (guess.greatest, guess.greatest);
                } else if counts == 1 && next.least == guess.least {
                    next.greatest = guess.least;
                }
                band = Band::of_keys(next, segment.len());
            }
        };
        let candidates = self.distribute(segment, band, keeps_better, first_offset);
        let written = if keeps_better { 0 } else { bucket.before };
        let (least, greatest) = band.tied.map_or((band.values.least, band.values.greatest), |key| (key, key));
        let search = Search { k: k - written, least, greatest, slack: 0, has_better: keeps_better };
        let has_written_ties = band.tied.is_some() && !keeps_better;
        let ties_written_below = if has_written_ties { band.values.least.low().saturating_sub(1) } else { 0 };
        Gathered { group: self.grid, candidates, search, written, ties_written_below }
    }

    /// Ordered keys between which the `k`-th probably lies. The leader samples a key for each thread. The
    /// others take its result, so that all take the same branches even if keys change.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    unsafe fn guess(&mut self, segment: &Segment<'_, K>, k: u32) -> KeyInterval<K::Ordered> {
        begin_stage!("guess");
        let (len, own) = (segment.len(), thread::index());
        let mut guess = KeyInterval { least: K::Ordered::BEST, greatest: K::Ordered::BEST, k };
        if self.grid.rank() == 0 {
            // A random place in this thread's part of the segment, as a fraction of 2^32.
            let place = ((u64::from(own) << 32 | u64::from(scrambled(own))) / u64::from(THREADS)) as u32;
            let index = ((u64::from(place) * u64::from(len)) >> 32) as u32;
            let ordered = self.keys(segment, &self.grid).ordered(index);
            let sample = Candidates::<_, THREADS> { items: self.candidates().0, count: THREADS };
            sample.items.set(own, ordered, own);
            let (least, greatest) =
                block_extremes::<_, THREADS>(self.grid.block.extremes(), ordered, ordered);
            let expected = (k as f32 / len as f32 * THREADS as f32) as u32;
            // Four standard deviations of the median's rank, which are the largest.
            let margin = const { 2 * THREADS.isqrt() };
            for rank in strided(expected, expected + 2 * margin + 1, 2 * margin) {
                let rank = rank.saturating_sub(margin).clamp(1, THREADS);
                let search =
                    Search { k: rank, least, greatest, slack: rank.min(margin) / 4, has_better: false };
                let end =
                    refine(&mut self.grid.block, &sample, Preference::SMALLER_INDEX.among(THREADS), search);
                (guess.least, guess.greatest) = (guess.greatest, end.ordered);
            }
        }
        if self.grid.size() > 1 {
            if self.grid.rank() == 0 && own == 0 {
                self.grid.set_limits(guess.least.widen(), guess.greatest.widen());
            }
            self.grid.sync();
            let (least, greatest) = self.grid.limits();
            (guess.least, guess.greatest) = (Scalar::truncate(least), Scalar::truncate(greatest));
        }
        guess
    }

    /// Calls `each` with this thread's keys, a tile at a time: with the index of the first, the keys, which
    /// are [`WARP`] apart, and their values for the `band`. Beyond the end the keys are the worst there can
    /// be.
    ///
    /// Neighbouring lanes have neighbouring keys, and not vectors, so that they write neighbouring items.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together.
    #[inline(always)]
    unsafe fn each_tile(
        &self,
        segment: &Segment<'_, K>,
        band: Band<K::Ordered>,
        mut each: impl FnMut(u32, &[K; TILE], &[K::Ordered; TILE]),
    ) {
        let (key_order, preference) =
            (KeyOrder::of(self.params), Preference::of(segment.flags(), segment.len()));
        let first_tile = thread::warp_index() * self.grid.size() + self.grid.rank();
        let step = self.grid.size() * const { THREADS * TILE as u32 };
        for start in strided(first_tile * const { WARP * TILE as u32 }, segment.len(), step) {
            let mut rest = *segment;
            (rest.range.first, rest.range.len) = (segment.range.element(start), segment.left(start));
            let keys = rest.load_tile::<TILE, WARP, _>(thread::lane(), key_order, |keys| *keys);
            let (first, signs) = (start + thread::lane(), self.signs());
            let mut compared = signs.of_keys(keys);
            if signs.are_dropped && rest.len() < const { WARP * TILE as u32 } {
                // Without its sign the worst key may be the best.
                let is_there = |nth: usize| first + nth as u32 * WARP < segment.len();
                compared = core::array::from_fn(|nth| if is_there(nth) { compared[nth] } else { keys[nth] });
            }
            let mut values = key_order.ordered_each(&compared);
            if let Some(key) = band.tied {
                for (nth, value) in values.iter_mut().enumerate() {
                    let of_tie = preference.of_index(first + nth as u32 * WARP).saturating_add(1);
                    let of_other = if *value < key { K::Ordered::BEST } else { K::Ordered::WORST };
                    *value = if *value == key { K::Ordered::shifted(of_tie, 0) } else { of_other };
                }
            }
            each(first, &keys, &values);
        }
    }

    /// Counts all keys, and replaces the `band` by the bucket of the `k`-th item. The first bucket has what
    /// is better than the band, and the last what is worse. Returns the bucket, and how many keys this
    /// block has before it and in it.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together with the same band.
    #[inline(always)]
    unsafe fn count(
        &mut self,
        segment: &Segment<'_, K>,
        band: &mut Band<K::Ordered>,
        k: u32,
    ) -> (Bucket, u32, u32) {
        begin_stage!("count");
        let (KeyInterval { least, greatest, .. }, histogram) = (band.values, self.grid.block.histogram);
        let mut shift = band.values.shift(BUCKETS);
        if greatest.minus(least).shr(shift).low() >= BUCKETS - 2 {
            shift += 1;
        }
        self.grid.clear();
        self.each_tile(segment, *band, |_, _, values| {
            for &value in values {
                let within = value.minus(least).shr(shift).low().wrapping_add(1);
                let unless_better = if value > greatest { BUCKETS - 1 } else { within };
                histogram.add(if value < least { 0 } else { unless_better }, 1);
            }
        });
        block::sync();
        // The sum of all blocks is about to replace this block's own counts.
        const { assert!(BUCKETS <= 4 * THREADS) };
        let own = [0, 1, 2, 3].map(|nth| nth * THREADS + thread::index());
        let own = own.map(|at| (at, if at < BUCKETS { histogram.load(at) } else { 0 }));
        let bucket = self.grid.find_bucket(k);
        let own_before = |end: u32| {
            let sum = own.iter().map(|&(at, count)| if at < end { count } else { 0 }).sum();
            let sum = block_reduce_add::<THREADS>(self.grid.block.scratch, sum);
            block::sync();
            sum
        };
        let (before, up_to) = (own_before(bucket.index), own_before(bucket.index + 1));

        let (first_key, last_key) = band.tied.map_or((least, greatest), |key| (key, key));
        let one = K::Ordered::shifted(1, 0);
        // Keys that change can leave the k-th behind the worst key. The band must not be inverted even then.
        let worst = K::ONES.widened();
        let keys = |least, greatest| Band { tied: None, values: KeyInterval { least, greatest, k } };
        *band = match bucket.index {
            0 => keys(K::Ordered::BEST, first_key.minus(one)),
            index if index == BUCKETS - 1 => keys(last_key.plus(one).min(worst), worst),
            index => Band { values: band.values.narrowed(index - 1, shift, k), ..*band },
        };
        (bucket, before, up_to - before)
    }

    /// Whether `holds`, which is the same in a block, is true in any block.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    unsafe fn in_any_block(&mut self, holds: bool) -> bool {
        if self.grid.size() == 1 {
            return holds;
        }
        if holds && thread::index() == 0 {
            self.grid.add(Counter::Overflows, 1);
        }
        self.grid.sync();
        self.grid.get(Counter::Overflows) > 0
    }

    /// Makes this block's keys of the `band` its candidates. Unless it `keeps_better` ones,
    /// too, it writes these to the output row, from `first_offset` on.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    #[inline(always)]
    unsafe fn distribute(
        &self,
        segment: &Segment<'_, K>,
        band: Band<K::Ordered>,
        keeps_better: bool,
        first_offset: u32,
    ) -> Candidates<K::Ordered, THREADS> {
        begin_stage!("partition");
        let ((items, capacity), words) = (self.candidates(), self.grid.block.words);
        let least = if keeps_better { K::Ordered::BEST } else { band.values.least };
        if thread::index() == 0 {
            words.store(KEPT, 0);
            words.store(NEXT_OFFSET, first_offset);
        }
        block::sync();
        self.each_tile(segment, band, |first, keys, values| {
            if !keeps_better && self.writes_items() {
                let mut of_warp = 0;
                let offsets = values.map(|value| {
                    let lanes = warp::ballot(warp::ALL, value < least);
                    let before = of_warp + (lanes & warp::lanes_below()).count_ones();
                    of_warp += lanes.count_ones();
                    if value < least { before } else { segment.selected() }
                });
                let reserved = if thread::lane() == 0 { words.fetch_add(NEXT_OFFSET, of_warp) } else { 0 };
                // If keys have changed there may be more items than were counted. No sum wraps even then.
                let reserved = warp::shuffle(warp::ALL, reserved, 0).min(segment.selected());
                segment.write_tile(offsets.map(|offset| reserved + offset), first, keys);
            }
            let mut within = 0u32;
            for (nth, &value) in values.iter().enumerate() {
                within |= u32::from(value.minus(least) <= band.values.greatest.minus(least)) << nth;
            }
            while within != 0 {
                let index = first + within.trailing_zeros() * WARP;
                let at = if index < segment.len() { words.fetch_add(KEPT, 1) } else { capacity };
                if at < capacity {
                    items.set(at, K::Ordered::BEST, index);
                }
                within &= within - 1;
            }
        });
        block::sync();
        let count = words.load(KEPT).min(capacity);
        add_keys(&self.keys(segment, &self.grid), items, count);
        Candidates { items, count }
    }
}
