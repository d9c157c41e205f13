//! Selects more items than the candidate buffers can hold, usually with two reads of the keys.
//!
//! 1. *Guess* a *band*, which is a range of keys around the k-th key, from a small sample.
//! 2. *Count* all keys in a histogram over the band. The bucket that contains the k-th item becomes the new
//!    band. This step repeats until every block has room for its keys in the band, so a wrong guess only
//!    costs another read.
//! 3. *Partition* the keys. Keys that are better than the band go straight to the output row, and keys inside
//!    the band become the candidates.

use super::GridWorker;
use super::steps::GatheredCandidates;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{Scalar, begin_stage, block, warp};
use crate::group::{GridCounter, Group};
use crate::primitives::extremes::block_extremes;
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::ties::TiePreference;
use crate::primitives::{HistogramBucket, block_reduce_add, strided};
use crate::source::CandidateSource;
use crate::stages::filter::load_candidate_keys;
use crate::stages::refine::{KthSearch, refine};
use cluster_topk_abi::hash_u32;

/// The keys that a thread has in flight.
const KEYS_PER_TILE: usize = 8;
/// A count gains at least ten bits of a key or an index, unless it tries a guess. So only keys that change
/// meanwhile reach this limit.
const MAX_COUNT_PASSES: u32 = 16;
/// Where the block's number of candidates and its next output offset lie among its words.
const CANDIDATE_COUNT_WORD: u32 = 2;
const NEXT_OFFSET_WORD: u32 = 3;

/// The items between two others, as an interval of *values*. These are ordered keys, or for the ties of one
/// key their preferences from 1 on.
#[derive(Clone, Copy)]
struct KeyBand<W> {
    tied_key: Option<W>,
    values: KeyInterval<W>,
}

impl<W: OrderedKey> KeyBand<W> {
    /// All items with these ordered keys.
    #[inline(always)]
    fn from_key_interval(keys: KeyInterval<W>, len: u32) -> Self {
        if keys.min != keys.max {
            return Self { tied_key: None, values: keys };
        }
        let values = KeyInterval { min: W::from_shifted(1, 0), max: W::from_shifted(len, 0), ..keys };
        Self { tied_key: Some(keys.min), values }
    }
}

impl<K: Key, const THREADS: u32, const BUCKETS: u32, const HAS_OPTIONS: bool>
    GridWorker<'_, K, THREADS, BUCKETS, HAS_OPTIONS>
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
    ) -> GatheredCandidates<K::Ordered, THREADS, BUCKETS> {
        let keeps_better = k <= self.params.launch.list_capacity;
        let guess = self.estimate_kth_interval(segment, k);
        let mut band = KeyBand::from_key_interval(guess, segment.len());
        let mut counts = 0;
        let (bucket, first_offset) = loop {
            let (bucket, own_before, own_within) = self.count_and_narrow(segment, &mut band, k);
            let own_kept = if keeps_better { own_before.wrapping_add(own_within) } else { own_within };
            let first_offset = self.grid.reserve(own_before);
            counts += 1;
            if !self.is_true_in_any_block(own_kept > self.params.launch.candidate_capacity)
                || counts == MAX_COUNT_PASSES
            {
                break (bucket, first_offset);
            }
            if band.tied_key.is_none() {
                // A full bucket at an end of the guess mostly holds the ties of the sampled key, such as the
                // zeros after a ReLU. To try these next saves the counts that would narrow the bucket.
                let mut next = band.values;
                if counts == 1 && next.min <= guess.max && guess.max <= next.max {
                    (next.min, next.max) = (guess.max, guess.max);
                } else if counts == 1 && next.min == guess.min {
                    next.max = guess.min;
                }
                band = KeyBand::from_key_interval(next, segment.len());
            }
        };
        let candidates = self.partition_by_band(segment, band, keeps_better, first_offset);
        let written_count = if keeps_better { 0 } else { bucket.count_before };
        let (min_key, max_key) = band.tied_key.map_or((band.values.min, band.values.max), |key| (key, key));
        let search =
            KthSearch { k: k - written_count, min_key, max_key, slack: 0, may_have_better: keeps_better };
        let has_written_ties = band.tied_key.is_some() && !keeps_better;
        let written_tie_limit =
            if has_written_ties { band.values.min.low_u32().saturating_sub(1) } else { 0 };
        GatheredCandidates { group: self.grid, candidates, search, written_count, written_tie_limit }
    }

    /// Ordered keys between which the `k`-th probably lies. The leader samples a key for each thread. The
    /// others take its result, so that all take the same branches even if keys change.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    unsafe fn estimate_kth_interval(&mut self, segment: &Segment<'_, K>, k: u32) -> KeyInterval<K::Ordered> {
        begin_stage!("guess");
        let (len, own) = (segment.len(), thread::index());
        let mut guess = KeyInterval { min: K::Ordered::BEST, max: K::Ordered::BEST, k };
        if self.grid.rank() == 0 {
            // A random place in this thread's part of the segment, as a fraction of 2^32.
            let place = ((u64::from(own) << 32 | u64::from(hash_u32(own))) / u64::from(THREADS)) as u32;
            let index = ((u64::from(place) * u64::from(len)) >> 32) as u32;
            let ordered = self.block_keys(segment, &self.grid).load_ordered(index);
            let sample = CandidateSource::<_, THREADS> { items: self.candidate_buffer().0, count: THREADS };
            sample.items.set(own, ordered, own);
            let (min_key, max_key) =
                block_extremes::<_, THREADS>(self.grid.block.extremes_scratch(), ordered, ordered);
            let expected = (k as f32 / len as f32 * THREADS as f32) as u32;
            // Four standard deviations of the median's rank, which are the largest.
            let margin = const { 2 * THREADS.isqrt() };
            for rank in strided(expected, expected + 2 * margin + 1, 2 * margin) {
                let rank = rank.saturating_sub(margin).clamp(1, THREADS);
                let search = KthSearch {
                    k: rank,
                    min_key,
                    max_key,
                    slack: rank.min(margin) / 4,
                    may_have_better: false,
                };
                let end = refine(
                    &mut self.grid.block,
                    &sample,
                    TiePreference::SMALLER_INDEX.with_len(THREADS),
                    search,
                );
                (guess.min, guess.max) = (guess.max, end.ordered);
            }
        }
        if self.grid.size() > 1 {
            if self.grid.rank() == 0 && own == 0 {
                self.grid.set_limits(guess.min.widen(), guess.max.widen());
            }
            self.grid.sync();
            let (least, greatest) = self.grid.limits();
            (guess.min, guess.max) = (Scalar::truncate(least), Scalar::truncate(greatest));
        }
        guess
    }

    /// Calls `each` with this thread's keys, a tile at a time: with the index of the first, the keys, which
    /// are [`WARP_SIZE`] apart, and their values for the `band`. Beyond the end the keys are the worst there can
    /// be.
    ///
    /// Neighbouring lanes have neighbouring keys, and not vectors, so that they write neighbouring items.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together.
    #[inline(always)]
    unsafe fn for_each_tile(
        &self,
        segment: &Segment<'_, K>,
        band: KeyBand<K::Ordered>,
        mut each: impl FnMut(u32, &[K; KEYS_PER_TILE], &[K::Ordered; KEYS_PER_TILE]),
    ) {
        let (key_order, preference) =
            (KeyOrder::from_params(self.params), TiePreference::from_flags(segment.flags(), segment.len()));
        let first_tile = thread::warp_index() * self.grid.size() + self.grid.rank();
        let step = self.grid.size() * const { THREADS * KEYS_PER_TILE as u32 };
        for start in strided(first_tile * const { WARP_SIZE * KEYS_PER_TILE as u32 }, segment.len(), step) {
            let mut rest = *segment;
            (rest.range.first, rest.range.len) =
                (segment.range.element(start), segment.remaining_from(start));
            let keys = rest.load_tile::<KEYS_PER_TILE, WARP_SIZE, _>(thread::lane(), key_order, |keys| *keys);
            let (first, signs) = (start + thread::lane(), self.signs());
            let mut compared = signs.apply_to_keys(keys);
            if signs.drops_signs && rest.len() < const { WARP_SIZE * KEYS_PER_TILE as u32 } {
                // Without its sign the worst key may be the best.
                let is_there = |nth: usize| first + nth as u32 * WARP_SIZE < segment.len();
                compared = core::array::from_fn(|nth| if is_there(nth) { compared[nth] } else { keys[nth] });
            }
            let mut values = key_order.ordered_array(&compared);
            if let Some(key) = band.tied_key {
                for (nth, value) in values.iter_mut().enumerate() {
                    let of_tie = preference.for_index(first + nth as u32 * WARP_SIZE).saturating_add(1);
                    let of_other = if *value < key { K::Ordered::BEST } else { K::Ordered::WORST };
                    *value = if *value == key { K::Ordered::from_shifted(of_tie, 0) } else { of_other };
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
    unsafe fn count_and_narrow(
        &mut self,
        segment: &Segment<'_, K>,
        band: &mut KeyBand<K::Ordered>,
        k: u32,
    ) -> (HistogramBucket, u32, u32) {
        begin_stage!("count");
        let (KeyInterval { min, max, .. }, histogram) = (band.values, self.grid.block.histogram);
        let mut shift = band.values.bucket_shift(BUCKETS);
        if max.wrapping_sub(min).shr(shift).low_u32() >= BUCKETS - 2 {
            shift += 1;
        }
        self.grid.clear_histogram();
        self.for_each_tile(segment, *band, |_, _, values| {
            for &value in values {
                let within = value.wrapping_sub(min).shr(shift).low_u32().wrapping_add(1);
                let unless_better = if value > max { BUCKETS - 1 } else { within };
                histogram.add(if value < min { 0 } else { unless_better }, 1);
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

        let (first_key, last_key) = band.tied_key.map_or((min, max), |key| (key, key));
        let one = K::Ordered::from_shifted(1, 0);
        // Keys that change can leave the k-th behind the worst key. The band must not be inverted even then.
        let worst = K::ONES.zero_extended();
        let keys = |min, max| KeyBand { tied_key: None, values: KeyInterval { min, max, k } };
        *band = match bucket.index {
            0 => keys(K::Ordered::BEST, first_key.wrapping_sub(one)),
            index if index == BUCKETS - 1 => keys(last_key.saturating_add(one).min(worst), worst),
            index => KeyBand { values: band.values.narrow_to_bucket(index - 1, shift, k), ..*band },
        };
        (bucket, before, up_to - before)
    }

    /// Whether `holds`, which is the same in a block, is true in any block.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    unsafe fn is_true_in_any_block(&mut self, holds: bool) -> bool {
        if self.grid.size() == 1 {
            return holds;
        }
        if holds && thread::index() == 0 {
            self.grid.add_to_counter(GridCounter::Overflows, 1);
        }
        self.grid.sync();
        self.grid.read_counter(GridCounter::Overflows) > 0
    }

    /// Makes this block's keys of the `band` its candidates. Unless it `keeps_better` ones,
    /// too, it writes these to the output row, from `first_offset` on.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    #[inline(always)]
    unsafe fn partition_by_band(
        &self,
        segment: &Segment<'_, K>,
        band: KeyBand<K::Ordered>,
        keeps_better: bool,
        first_offset: u32,
    ) -> CandidateSource<K::Ordered, THREADS> {
        begin_stage!("partition");
        let ((items, capacity), words) = (self.candidate_buffer(), self.grid.block.broadcast_words);
        let least = if keeps_better { K::Ordered::BEST } else { band.values.min };
        if thread::index() == 0 {
            words.store(CANDIDATE_COUNT_WORD, 0);
            words.store(NEXT_OFFSET_WORD, first_offset);
        }
        block::sync();
        self.for_each_tile(segment, band, |first, keys, values| {
            if !keeps_better && self.writes_items() {
                let mut of_warp = 0;
                let offsets = values.map(|value| {
                    let lanes = warp::ballot(warp::FULL_MASK, value < least);
                    let before = of_warp + (lanes & warp::lanes_below()).count_ones();
                    of_warp += lanes.count_ones();
                    if value < least { before } else { segment.selected_count() }
                });
                let reserved =
                    if thread::lane() == 0 { words.fetch_add(NEXT_OFFSET_WORD, of_warp) } else { 0 };
                // If keys have changed there may be more items than were counted. No sum wraps even then.
                let reserved = warp::shuffle(warp::FULL_MASK, reserved, 0).min(segment.selected_count());
                segment.write_tile(offsets.map(|offset| reserved + offset), first, keys);
            }
            let mut within = 0u32;
            for (nth, &value) in values.iter().enumerate() {
                within |= u32::from(value.wrapping_sub(least) <= band.values.max.wrapping_sub(least)) << nth;
            }
            while within != 0 {
                let index = first + within.trailing_zeros() * WARP_SIZE;
                let at =
                    if index < segment.len() { words.fetch_add(CANDIDATE_COUNT_WORD, 1) } else { capacity };
                if at < capacity {
                    items.set(at, K::Ordered::BEST, index);
                }
                within &= within - 1;
            }
        });
        block::sync();
        let count = words.load(CANDIDATE_COUNT_WORD).min(capacity);
        load_candidate_keys(&self.block_keys(segment, &self.grid), items, count);
        CandidateSource { items, count }
    }
}
