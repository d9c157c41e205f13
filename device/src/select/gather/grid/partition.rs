//! The *partition* step of the grid kernel, which selects more items than the candidate buffers can hold,
//! usually with two reads of the keys. The kernel uses it for large k, and when the sampled bound has failed.
//!
//! 1. *Guess* a *band*, which is a range of keys around the k-th key, from a small sample.
//! 2. *Count* all keys in a histogram over the band. The bucket that contains the k-th item becomes the new
//!    band. This step repeats until every block has room for its keys in the band, so a wrong guess only
//!    costs another read.
//! 3. *Partition* the keys. Keys that are better than the band go straight to the output row, and keys inside
//!    the band become the candidates. For small k, the better keys become candidates too.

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

/// The number of keys that each thread loads at a time.
const KEYS_PER_TILE: usize = 8;
/// The maximum number of counting passes. A pass either tries a range that was guessed from the sample, or,
/// with 2,048 buckets, determines at least ten more bits of the k-th item's key or index. The maximum is
/// therefore reached only if the keys change while the kernel runs.
const MAX_COUNT_PASSES: u32 = 16;
/// The word of the block's `broadcast_words`, a small array in shared memory, that counts its candidates.
const CANDIDATE_COUNT_WORD: u32 = 2;
/// The word of the block's `broadcast_words` that holds its next output offset.
const NEXT_OFFSET_WORD: u32 = 3;

/// A *band*: a contiguous range of items, in the order of key and then
/// [tie-break preference](crate::primitives::ties). It is either a range of ordered keys, or a range of the
/// items that tie at one key.
#[derive(Clone, Copy)]
struct KeyBand<W> {
    /// The key that all items in the band share, if the band is a range of ties.
    tied_key: Option<W>,
    /// A range of ordered keys. If `tied_key` is set, it is instead a range of preferences, each increased by
    /// 1 so that the value 0 can stand for all better keys.
    values: KeyInterval<W>,
}

impl<W: OrderedKey> KeyBand<W> {
    /// Returns the band of all items whose ordered key is in `keys`, for a segment of `len` keys.
    #[inline(always)]
    fn from_key_interval(keys: KeyInterval<W>, len: u32) -> Self {
        if keys.min != keys.max {
            return Self { tied_key: None, values: keys };
        }
        // The band is a single key, so it covers the preferences of all of that key's ties. With a shift of
        // 0, `from_shifted` only converts a number to the type `W`.
        let values = KeyInterval { min: W::from_shifted(1, 0), max: W::from_shifted(len, 0), ..keys };
        Self { tied_key: Some(keys.min), values }
    }
}

impl<K: Key, const THREADS: u32, const BUCKETS: u32, const HAS_OPTIONS: bool>
    GridWorker<'_, K, THREADS, BUCKETS, HAS_OPTIONS>
{
    /// Partitions the segment around its `k`-th item, and returns this block's candidates, which fit in its
    /// buffer.
    ///
    /// The items that are better than the final band are written directly to the output row, if the call has
    /// one. But if one block's shared memory has space for `k` selected items, the better items become
    /// candidates instead. That is always the case if this kernel sorts the output.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this function together.
    #[inline(always)]
    pub(super) unsafe fn partition(
        &mut self,
        segment: &Segment<'_, K>,
        k: u32,
    ) -> GatheredCandidates<K::Ordered, THREADS, BUCKETS> {
        let better_are_candidates = k <= self.params.launch.list_capacity;
        let guess = self.estimate_kth_interval(segment, k);
        let mut band = KeyBand::from_key_interval(guess, segment.len());
        let mut pass_count = 0;
        let (bucket, first_offset) = loop {
            let (bucket, block_better_count, block_band_count) =
                self.count_and_narrow_band(segment, &mut band, k);
            let block_candidate_count = if better_are_candidates {
                block_better_count.wrapping_add(block_band_count)
            } else {
                block_band_count
            };
            // Reserve output offsets for this block's better items. Only the last pass's reservation is used.
            let first_offset = self.grid.reserve(block_better_count);
            pass_count += 1;
            if !self.is_true_in_any_block(block_candidate_count > self.params.launch.candidate_capacity)
                || pass_count == MAX_COUNT_PASSES
            {
                break (bucket, first_offset);
            }
            if band.tied_key.is_none() {
                // If the first pass finds an overfull bucket that contains the minimum or the maximum of the
                // guess, the bucket usually consists of ties of that sampled key, such as the zeros after a
                // ReLU. Trying that single key next saves the passes that would narrow the bucket down to it.
                let mut next_keys = band.values;
                if pass_count == 1 && next_keys.min <= guess.max && guess.max <= next_keys.max {
                    (next_keys.min, next_keys.max) = (guess.max, guess.max);
                } else if pass_count == 1 && next_keys.min == guess.min {
                    next_keys.max = guess.min;
                }
                band = KeyBand::from_key_interval(next_keys, segment.len());
            }
        };
        let candidates = self.partition_by_band(segment, band, better_are_candidates, first_offset);
        let written_count = if better_are_candidates { 0 } else { bucket.count_before };
        let (min_key, max_key) = band.tied_key.map_or((band.values.min, band.values.max), |key| (key, key));
        let search = KthSearch {
            k: k - written_count,
            min_key,
            max_key,
            slack: 0,
            may_have_better: better_are_candidates,
        };
        let has_written_ties = band.tied_key.is_some() && !better_are_candidates;
        // The band's values are preferences plus 1, so subtracting 1 gives the band's first preference.
        let written_tie_limit =
            if has_written_ties { band.values.min.low_u32().saturating_sub(1) } else { 0 };
        GatheredCandidates { group: self.grid, candidates, search, written_count, written_tie_limit }
    }

    /// Returns a range of ordered keys that probably contains the `k`-th key.
    ///
    /// Block 0 samples one key per thread. The other blocks use its result, so that all blocks take the same
    /// branches even if the keys change while the kernel runs.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this function together.
    #[inline(always)]
    unsafe fn estimate_kth_interval(&mut self, segment: &Segment<'_, K>, k: u32) -> KeyInterval<K::Ordered> {
        begin_stage!("guess");
        let (len, thread_index) = (segment.len(), thread::index());
        let mut guess = KeyInterval { min: K::Ordered::BEST, max: K::Ordered::BEST, k };
        if self.grid.rank() == 0 {
            // Thread `t` samples a pseudorandom key from the `t`-th of `THREADS` equal slices of the segment.
            // `position` is the key's relative position in the whole segment, in units of 2^−32.
            let position = ((u64::from(thread_index) << 32 | u64::from(hash_u32(thread_index)))
                / u64::from(THREADS)) as u32;
            let index = ((u64::from(position) * u64::from(len)) >> 32) as u32;
            let ordered = self.block_keys(segment, &self.grid).load_ordered(index);
            let sample = CandidateSource::<_, THREADS> { items: self.candidate_buffer().0, count: THREADS };
            sample.items.set(thread_index, ordered, thread_index);
            let (min_key, max_key) =
                block_extremes::<_, THREADS>(self.grid.block.extremes_scratch(), ordered, ordered);
            let expected_rank = (k as f32 / len as f32 * THREADS as f32) as u32;
            // The margin is four standard deviations of the k-th key's rank in the sample. The standard
            // deviation is largest for the median, where it is `√THREADS / 2`.
            let margin = const { 2 * THREADS.isqrt() };
            // The two iterations find thresholds for the sampled keys of rank `expected_rank - margin` and
            // `expected_rank + margin`. `slack` lets a few more keys pass a threshold, which can save passes.
            // Each shifts its result into `guess`, so that the first becomes `guess.min` and the second
            // `guess.max`.
            for rank in strided(expected_rank, expected_rank + 2 * margin + 1, 2 * margin) {
                let rank = rank.saturating_sub(margin).clamp(1, THREADS);
                let search = KthSearch {
                    k: rank,
                    min_key,
                    max_key,
                    slack: rank.min(margin) / 4,
                    may_have_better: false,
                };
                let cutoff = refine(
                    &mut self.grid.block,
                    &sample,
                    TiePreference::SMALLER_INDEX.with_len(THREADS),
                    search,
                );
                (guess.min, guess.max) = (guess.max, cutoff.ordered);
            }
        }
        if self.grid.size() > 1 {
            if self.grid.rank() == 0 && thread_index == 0 {
                self.grid.set_limits(guess.min.widen(), guess.max.widen());
            }
            self.grid.sync();
            let (min, max) = self.grid.limits();
            (guess.min, guess.max) = (Scalar::truncate(min), Scalar::truncate(max));
        }
        guess
    }

    /// Calls `visit(first_index, keys, values)` for each *tile* of [`KEYS_PER_TILE`] of this thread's keys.
    /// The keys of a tile are [`WARP_SIZE`] apart in the segment, starting at `first_index`. Past the end of
    /// the segment, the tile is padded with the worst possible key. `values` holds what is compared with
    /// [`KeyBand::values`]: normally the ordered keys. If the band is a range of ties, a tie has its
    /// preference plus 1 instead, a better key has 0, and a worse key has the largest value.
    ///
    /// Adjacent lanes load adjacent keys, rather than adjacent vectors, so that their writes to the output
    /// row are adjacent too.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together.
    #[inline(always)]
    unsafe fn for_each_tile(
        &self,
        segment: &Segment<'_, K>,
        band: KeyBand<K::Ordered>,
        mut visit: impl FnMut(u32, &[K; KEYS_PER_TILE], &[K::Ordered; KEYS_PER_TILE]),
    ) {
        let (key_order, preference) =
            (KeyOrder::from_params(self.params), TiePreference::from_flags(segment.flags(), segment.len()));
        // Each warp loads a range of `WARP_SIZE × KEYS_PER_TILE` adjacent keys at a time, and consecutive
        // ranges go to different blocks. `first_range` is the number of this warp's first range.
        let first_range = thread::warp_index() * self.grid.size() + self.grid.rank();
        let step = self.grid.size() * const { THREADS * KEYS_PER_TILE as u32 };
        for start in strided(first_range * const { WARP_SIZE * KEYS_PER_TILE as u32 }, segment.len(), step) {
            // View the keys from `start` onwards as a segment of their own.
            let mut remainder = *segment;
            (remainder.range.first, remainder.range.len) =
                (segment.range.element(start), segment.remaining_from(start));
            let keys =
                remainder.load_tile::<KEYS_PER_TILE, WARP_SIZE, _>(thread::lane(), key_order, |keys| *keys);
            let (first_index, signs) = (start + thread::lane(), self.signs());
            let mut compared_keys = signs.apply_to_keys(keys);
            if signs.drops_signs && remainder.len() < const { WARP_SIZE * KEYS_PER_TILE as u32 } {
                // The padding must keep its sign, because the magnitude of the worst key may be the best.
                let is_in_segment = |i: usize| first_index + i as u32 * WARP_SIZE < segment.len();
                compared_keys =
                    core::array::from_fn(|i| if is_in_segment(i) { compared_keys[i] } else { keys[i] });
            }
            let mut values = key_order.ordered_array(&compared_keys);
            if let Some(key) = band.tied_key {
                for (i, value) in values.iter_mut().enumerate() {
                    let tie_value =
                        preference.for_index(first_index + i as u32 * WARP_SIZE).saturating_add(1);
                    let non_tie_value = if *value < key { K::Ordered::BEST } else { K::Ordered::WORST };
                    *value =
                        if *value == key { K::Ordered::from_shifted(tie_value, 0) } else { non_tie_value };
                }
            }
            visit(first_index, &keys, &values);
        }
    }

    /// Counts all keys in a histogram over `band`, and replaces `band` by the bucket that holds the `k`-th
    /// item. The first bucket counts all keys that are better than the band, and the last bucket all that are
    /// worse, so the new band can lie outside the old one.
    ///
    /// Returns the `k`-th item's bucket in the whole group's histogram, the number of this block's keys
    /// before that bucket, and the number of this block's keys in it.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this function together, with the same `band` and `k`.
    #[inline(always)]
    unsafe fn count_and_narrow_band(
        &mut self,
        segment: &Segment<'_, K>,
        band: &mut KeyBand<K::Ordered>,
        k: u32,
    ) -> (HistogramBucket, u32, u32) {
        begin_stage!("count");
        let (KeyInterval { min, max, .. }, histogram) = (band.values, self.grid.block.histogram);
        let mut shift = band.values.bucket_shift(BUCKETS);
        // The band must fit between the first and the last bucket, which are for the items outside it.
        if max.wrapping_sub(min).shr(shift).low_u32() >= BUCKETS - 2 {
            shift += 1;
        }
        self.grid.clear_histogram();
        self.for_each_tile(segment, *band, |_, _, values| {
            for &value in values {
                let bucket_in_band = value.wrapping_sub(min).shr(shift).low_u32().wrapping_add(1);
                let bucket_if_not_better = if value > max { BUCKETS - 1 } else { bucket_in_band };
                histogram.add(if value < min { 0 } else { bucket_if_not_better }, 1);
            }
        });
        block::sync();
        // Save this block's counts in registers, because `find_bucket` replaces them by the group's sums.
        const { assert!(BUCKETS <= 4 * THREADS) };
        let thread_buckets = [0, 1, 2, 3].map(|i| i * THREADS + thread::index());
        let saved_counts =
            thread_buckets.map(|index| (index, if index < BUCKETS { histogram.load(index) } else { 0 }));
        let bucket = self.grid.find_bucket(k);
        let block_count_before = |end: u32| {
            let sum = saved_counts.iter().map(|&(index, count)| if index < end { count } else { 0 }).sum();
            let sum = block_reduce_add::<THREADS>(self.grid.block.scratch, sum);
            block::sync();
            sum
        };
        let (count_before, count_including_bucket) =
            (block_count_before(bucket.index), block_count_before(bucket.index + 1));

        let (first_key, last_key) = band.tied_key.map_or((min, max), |key| (key, key));
        // With a shift of 0, `from_shifted` only converts the number to an ordered key.
        let one = K::Ordered::from_shifted(1, 0);
        // If the keys change while the kernel runs, the k-th item can appear to be past the worst possible
        // key. Even then, the band's minimum must not exceed its maximum.
        let worst_key = K::ONES.zero_extended();
        let band_for_keys = |min, max| KeyBand { tied_key: None, values: KeyInterval { min, max, k } };
        // If the k-th item is outside the band, the new band is all better keys, or all worse keys.
        *band = match bucket.index {
            0 => band_for_keys(K::Ordered::BEST, first_key.wrapping_sub(one)),
            index if index == BUCKETS - 1 => {
                band_for_keys(last_key.saturating_add(one).min(worst_key), worst_key)
            }
            index => KeyBand { values: band.values.narrow_to_bucket(index - 1, shift, k), ..*band },
        };
        (bucket, count_before, count_including_bucket - count_before)
    }

    /// Returns whether `condition` is true in any block of the group. All threads of a block must pass the
    /// same `condition`. A group of several blocks takes one barrier, and counts the blocks in
    /// [`GridCounter::Overflows`].
    ///
    /// # Safety
    ///
    /// All threads of the group must call this function together.
    #[inline(always)]
    unsafe fn is_true_in_any_block(&mut self, condition: bool) -> bool {
        if self.grid.size() == 1 {
            return condition;
        }
        if condition && thread::index() == 0 {
            self.grid.add_to_counter(GridCounter::Overflows, 1);
        }
        self.grid.sync();
        self.grid.read_counter(GridCounter::Overflows) > 0
    }

    /// Stores this block's items that are in `band` as its candidates, and returns them. If
    /// `better_are_candidates` is set, the items that are better than the band become candidates too.
    /// Otherwise they are written to the output row, if the call has one, starting at `first_offset`.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together.
    #[inline(always)]
    unsafe fn partition_by_band(
        &self,
        segment: &Segment<'_, K>,
        band: KeyBand<K::Ordered>,
        better_are_candidates: bool,
        first_offset: u32,
    ) -> CandidateSource<K::Ordered, THREADS> {
        begin_stage!("partition");
        let ((items, capacity), counters) = (self.candidate_buffer(), self.grid.block.broadcast_words);
        let min_kept = if better_are_candidates { K::Ordered::BEST } else { band.values.min };
        if thread::index() == 0 {
            counters.store(CANDIDATE_COUNT_WORD, 0);
            counters.store(NEXT_OFFSET_WORD, first_offset);
        }
        block::sync();
        self.for_each_tile(segment, band, |first_index, keys, values| {
            if !better_are_candidates && self.writes_items() {
                let mut warp_total = 0;
                let offsets = values.map(|value| {
                    let lanes = warp::ballot(warp::FULL_MASK, value < min_kept);
                    let offset_in_warp = warp_total + (lanes & warp::lanes_below()).count_ones();
                    warp_total += lanes.count_ones();
                    // `write_tile` skips an item whose offset is past the end of the output row.
                    if value < min_kept { offset_in_warp } else { segment.selected_count() }
                });
                let warp_offset =
                    if thread::lane() == 0 { counters.fetch_add(NEXT_OFFSET_WORD, warp_total) } else { 0 };
                // If the keys have changed, there may be more better items than were counted. The clamp keeps
                // the sums below from wrapping around even then.
                let warp_offset =
                    warp::shuffle(warp::FULL_MASK, warp_offset, 0).min(segment.selected_count());
                segment.write_tile(offsets.map(|offset| warp_offset + offset), first_index, keys);
            }
            // Flag the values in `min_kept..=band.values.max`, which become candidates. For a smaller value
            // the subtraction wraps around, so one comparison tests both ends.
            let mut kept_mask = 0u32;
            for (i, &value) in values.iter().enumerate() {
                kept_mask |=
                    u32::from(value.wrapping_sub(min_kept) <= band.values.max.wrapping_sub(min_kept)) << i;
            }
            while kept_mask != 0 {
                let index = first_index + kept_mask.trailing_zeros() * WARP_SIZE;
                // The padding past the end of the segment gets the slot `capacity`, and so is not stored.
                let slot = if index < segment.len() {
                    counters.fetch_add(CANDIDATE_COUNT_WORD, 1)
                } else {
                    capacity
                };
                if slot < capacity {
                    // The key is a placeholder, which `load_candidate_keys` replaces below.
                    items.set(slot, K::Ordered::BEST, index);
                }
                kept_mask &= kept_mask - 1;
            }
        });
        block::sync();
        let count = counters.load(CANDIDATE_COUNT_WORD).min(capacity);
        load_candidate_keys(&self.block_keys(segment, &self.grid), items, count);
        CandidateSource { items, count }
    }
}
