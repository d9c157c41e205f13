//! Applies a call's options to a batch, so that the selection methods need not support them.
//!
//! Before the selection, each segment is reduced to its interior. If necessary, the keys are copied, with
//! magnitudes taken and with each excluded (masked or skipped) key replaced by the worst key of its type.
//! After the selection, any excluded keys are removed from the items, the k-th key is written, and the
//! always-selected items are inserted.

use super::segments::{Batch, BatchIndices, BatchShape, MAX_TRANSPOSED_LEN, PerSegment, SEGMENTS_PER_BATCH};
use crate::call::KthOut;
use crate::cpu::io::eligible::HostEligibility;
use crate::cpu::io::eligible::allowed::{AllowedKeys, vector_magnitudes, zero_padded};
use crate::cpu::ranks::{KEYS_PER_BLOCK, SegmentRanks};
use crate::cpu::rules::SelectionRules;
use crate::cpu::runtime::scratch::{RankWithScratch, cache_aligned_slice};
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, SimdRank, dispatch};
use crate::key::Key;
use crate::memory::HostMemory;
use crate::validate::HostSegment;
use bytemuck::{cast, cast_slice};
use cluster_topk_abi::key_order::KeyBits;
use fearless_simd::{Select, SimdBase, SimdMask};

/// The number of keys that one iteration of the copy handles. It is half of a mask word.
const KEYS_PER_CHUNK: usize = 16;

/// Returns the number of elements in the copy of a batch with segments of `len` keys. That includes padding,
/// because a transposed batch may read [`MAX_TRANSPOSED_LEN`] keys from the start of any segment.
pub(crate) const fn batch_copy_len(len: usize) -> usize {
    SEGMENTS_PER_BATCH
        * if len > MAX_TRANSPOSED_LEN { len.next_multiple_of(KEYS_PER_CHUNK) } else { MAX_TRANSPOSED_LEN }
        + MAX_TRANSPOSED_LEN
}

/// The options of a call, bound to one batch.
#[derive(Clone, Copy)]
pub(crate) struct BatchOptions<'o, 'e, K: Key> {
    /// The batch before the options are applied. Its stride must be 1.
    pub(crate) input: &'o Batch<'o, K>,
    /// The index of the batch's first segment in the call.
    pub(crate) first_segment: usize,
    pub(crate) eligibility: &'o HostEligibility<'e>,
    /// The bit pattern of the key with the lowest rank, which replaces excluded keys.
    pub(crate) worst_key_bits: K::Ordered,
}

/// The segments that the selection actually runs on: the interiors of a batch's segments, in the input or in
/// a copy.
pub(crate) struct SearchedSegments {
    segments: [HostSegment; SEGMENTS_PER_BATCH],
    shape: BatchShape,
}

impl SearchedSegments {
    pub(crate) fn new() -> Self {
        Self {
            segments: [HostSegment { start: 0, len: 0, k: 0 }; SEGMENTS_PER_BATCH],
            shape: BatchShape::default(),
        }
    }
}

impl<K: Key<Ordered: RankWithScratch>> BatchOptions<'_, '_, K> {
    /// Returns the batch to select from, with the options applied. If the keys have to be copied, the copy is
    /// in `memory`.
    ///
    /// `searched` keeps the interiors' locations from the previous batch. They are recomputed only if
    /// `has_new_segments` is set.
    #[inline(always)]
    pub(crate) fn prepare_batch<'s>(
        &'s self,
        simd: impl Simd,
        searched: &'s mut SearchedSegments,
        has_new_segments: bool,
        memory: &'s mut Vec<K::Ordered>,
    ) -> Batch<'s, K> {
        let Self { input, eligibility, .. } = *self;
        let is_copied = eligibility.changes_keys();
        let pitch = input.shape.max_len.next_multiple_of(KEYS_PER_CHUNK);
        if !is_copied && !eligibility.has_always_selected() {
            return *input;
        }
        let segments = &mut searched.segments[..input.segments.len()];
        if has_new_segments {
            for (lane, (to, &segment)) in segments.iter_mut().zip(input.segments).enumerate() {
                let start = if is_copied { lane * pitch } else { segment.start };
                *to = eligibility.interior_segment(HostSegment { start, ..segment });
            }
            searched.shape = BatchShape::from_segments(segments);
        }
        let batch = Batch { segments, shape: &searched.shape, ..*input };
        if !is_copied {
            return batch;
        }
        let copy = cache_aligned_slice(memory, batch_copy_len(pitch));
        self.copy_with_options(simd, pitch, copy);
        Batch { keys: cast_slice(copy), uses_prefetcher: false, ..batch }
    }

    /// Converts the `indices` that were selected from the batch `searched` into the items of the input batch,
    /// and returns each segment's item count. The items are then in output order, except that the caller has
    /// to sort them by index if the call asks for that.
    ///
    /// It also writes the k-th keys, starting at element `first_row` of `kth`.
    #[inline(always)]
    pub(crate) fn finish_batch(
        &self,
        searched: &Batch<'_, K>,
        indices: &mut BatchIndices,
        rules: SelectionRules,
        kth: &mut KthOut<'_, K, HostMemory>,
        first_row: usize,
    ) -> PerSegment<u8> {
        let mut counts = searched.shape.item_counts;
        if self.eligibility.may_exclude_keys() {
            let (worst, keys) = (self.worst_key_bits, cast_slice::<K, K::Ordered>(searched.keys));
            // Excluded keys can be among a segment's items only if its last item is the worst key.
            for (lane, segment) in (0..SEGMENTS_PER_BATCH).zip(searched.segments) {
                // For a segment without items, the subtraction wraps and `get` returns `None`.
                if let Some(last) = indices.get(usize::from(counts[lane]).wrapping_sub(1))
                    && keys[segment.start + usize::from(last[lane])] == worst
                {
                    counts[lane] = self.remove_excluded_items(searched, lane, indices);
                }
            }
        }
        if !kth.is_none() {
            self.write_kth(searched, indices, counts, kth, first_row);
        }
        if !rules.sorts_by_index && !rules.selects_in_output_order() {
            searched.reverse_ties(counts, indices);
        }
        if self.eligibility.has_always_selected() {
            self.insert_always_selected(counts, indices)
        } else {
            counts
        }
    }

    /// Copies the segments to rows that are `pitch` elements apart, taking magnitudes and replacing excluded
    /// keys.
    #[inline(always)]
    fn copy_with_options<S: Simd>(&self, simd: S, pitch: usize, copy: &mut [K::Ordered]) {
        type Vector<K, S> = <<K as Key>::Ordered as SimdRank>::Vector<S>;
        let Self { input, first_segment, eligibility, worst_key_bits } = *self;
        let (worst, lanes) = (Vector::<K, S>::splat(simd, worst_key_bits), Vector::<K, S>::LEN);
        let skipped = eligibility.skipped_key_bits.map(K::Ordered::from_u64);
        let magnitude = eligibility.magnitude;
        let shared_words = eligibility.shared_mask_words();
        for ((segment_index, segment), row) in
            (first_segment..).zip(input.segments).zip(copy.chunks_exact_mut(pitch.max(1)))
        {
            // The mask's row has been validated only for segments that can have items.
            if segment.len == 0 || segment.k == 0 {
                continue;
            }
            let keys = SegmentRanks::new(input.keys_from(segment), input.order);
            let words = shared_words.unwrap_or_else(|| eligibility.mask_words(segment_index));
            for (chunk, to) in row.as_chunks_mut::<KEYS_PER_CHUNK>().0[..segment.len.div_ceil(KEYS_PER_CHUNK)]
                .iter_mut()
                .enumerate()
            {
                keys.prefetch_ahead(chunk * KEYS_PER_CHUNK, KEYS_PER_CHUNK);
                let keys_to_end: &[K::Ordered] = cast_slice(&keys.keys[chunk * KEYS_PER_CHUNK..]);
                let from: &[K::Ordered; KEYS_PER_CHUNK] =
                    if let Some(from) = keys_to_end.first_chunk() { from } else { &zero_padded(keys_to_end) };
                let bits = words.map_or(u32::MAX, |words| words[chunk / 2] >> (chunk % 2 * KEYS_PER_CHUNK));
                for offset in (0..KEYS_PER_CHUNK / lanes).map(|vector| vector * lanes) {
                    let original = Vector::<K, S>::from_slice(simd, &from[offset..][..lanes]);
                    let mut changed =
                        magnitude.map_or(original, |magnitude| vector_magnitudes(magnitude, original));
                    if let Some(skipped) = skipped {
                        changed = original.simd_eq(skipped).select(worst, changed);
                    }
                    let is_allowed =
                        <Vector<K, S> as SimdBase<S>>::Mask::from_bitmask(simd, (bits >> offset).into());
                    is_allowed.select(changed, worst).store_slice(&mut to[offset..][..lanes]);
                }
            }
        }
    }

    /// Writes each segment's k-th key, its count of better keys and its count of ties, each only if the call
    /// has that output. Segments without items are skipped.
    #[inline(always)]
    fn write_kth(
        &self,
        searched: &Batch<'_, K>,
        indices: &BatchIndices,
        counts: PerSegment<u8>,
        KthOut { keys, better_counts, tie_counts }: &mut KthOut<'_, K, HostMemory>,
        first_row: usize,
    ) {
        let last_position =
            |lane: usize| indices.get(usize::from(counts[lane]).wrapping_sub(1)).map(|last| last[lane]);
        // Returns the first slot whose key ties with the segment's last item, which is at `position`.
        let first_tied_slot = |lane: usize, position: u16| {
            let segment = &searched.segments[lane];
            let mut slot = usize::from(counts[lane]) - 1;
            let rank = searched.rank(segment, position.into());
            while slot > 0 && searched.rank(segment, indices[slot - 1][lane].into()) == rank {
                slot -= 1;
            }
            slot
        };
        if let Some(out) = keys {
            let interior_start = self.eligibility.always_selected_counts()[0];
            let has_magnitudes = self.eligibility.magnitude.is_some();
            for ((lane, input_segment), out) in
                (0..SEGMENTS_PER_BATCH).zip(self.input.segments).zip(&mut out[first_row..])
            {
                let Some(position) = last_position(lane) else { continue };
                let key = |position: u16| {
                    self.input.keys[input_segment.start + interior_start + usize::from(position)]
                };
                *out = key(position);
                // Tied keys can differ in their sign if they are magnitudes or zeros. In that case, write the
                // selected tie with the smallest index. The shifted mask covers all bits but the sign, so it
                // tests for ±0.
                if has_magnitudes || cast::<K, K::Ordered>(*out).to_u64() & K::TYPE.width().mask() >> 1 == 0 {
                    *out = key(position.min(indices[first_tied_slot(lane, position)][lane]));
                }
            }
        }
        if better_counts.is_none() && tie_counts.is_none() {
            return;
        }
        for (lane, segment) in (0..SEGMENTS_PER_BATCH).zip(searched.segments) {
            let Some(position) = last_position(lane) else { continue };
            if let Some(better_counts) = better_counts {
                better_counts[first_row + lane] = first_tied_slot(lane, position) as u32;
            }
            if let Some(tie_counts) = tie_counts {
                let rank = searched.rank(segment, position.into());
                // In `searched`, excluded keys look like the worst key, so ties of that key are counted in
                // the input.
                tie_counts[first_row + lane] =
                    match rank == searched.order.rank::<K>(cast(self.worst_key_bits)) {
                        true => self.allowed_keys(lane).count_equal(rank),
                        false => searched
                            .ranks(segment)
                            .iter_range(0..segment.len)
                            .map(|other| u32::from(other == rank))
                            .sum(),
                    };
            }
        }
    }

    /// Returns the allowed keys of one segment of the input batch.
    fn allowed_keys(&self, lane: usize) -> AllowedKeys<'_, K> {
        let Self { input, first_segment, eligibility, .. } = self;
        let segment = self.input.segments[lane];
        let keys = SegmentRanks::new(input.keys_from(&segment), input.order);
        eligibility.allowed_keys(first_segment + lane, keys, &eligibility.segment_regions(segment))
    }

    /// Drops those items of a segment that equal the worst key, because they may be stand-ins for excluded
    /// keys. Unless the call skips the worst key, it refills their slots with allowed keys that really have
    /// that rank. Returns the new item count.
    #[inline(never)]
    fn remove_excluded_items(&self, searched: &Batch<'_, K>, lane: usize, indices: &mut BatchIndices) -> u8 {
        let segment = &searched.segments[lane];
        let worst = searched.order.rank::<K>(cast(self.worst_key_bits));
        let slots = &mut indices[..searched.shape.item_counts[lane].into()];
        let better_count =
            slots.iter().take_while(|slot| searched.rank(segment, slot[lane].into()) != worst).count();
        if self.eligibility.skips_worst_key() {
            return better_count as u8;
        }
        let allowed = self.allowed_keys(lane);
        let slots = &mut slots[better_count..];
        let tie_count = dispatch(FindTiesOp { allowed, rank: worst, batch: searched, lane, slots });
        (better_count + tie_count) as u8
    }

    /// Inserts the always-selected items before the other items, and returns the new item counts. It also
    /// converts the other items' positions in the interior to indices in the segment.
    #[inline(never)]
    fn insert_always_selected(
        &self,
        mut counts: PerSegment<u8>,
        indices: &mut BatchIndices,
    ) -> PerSegment<u8> {
        let [start_count, end_count] = self.eligibility.always_selected_counts();
        // A segment has items from its interior only if it has all of its always-selected items, so the same
        // shift works for all segments.
        let always_count = start_count.saturating_add(end_count);
        let max_items = self.input.shape.max_items;
        for slot in (always_count..max_items).rev() {
            indices[slot] = indices[slot - always_count].map(|index| index.wrapping_add(start_count as u16));
        }
        for (lane, &segment) in (0..SEGMENTS_PER_BATCH).zip(self.input.segments) {
            let [at_start, at_end] = self.eligibility.segment_regions(segment).always_selected;
            counts[lane] += (at_start.len() + at_end.len()) as u8;
            at_start.chain(at_end).zip(&mut *indices).for_each(|(index, to)| to[lane] = index as u16);
        }
        counts
    }
}

/// Fills one lane of `slots` with the positions, relative to the interior, of the preferred allowed keys that
/// have this `rank`. It returns how many it stored.
struct FindTiesOp<'f, 'b, K: Key> {
    allowed: AllowedKeys<'f, K>,
    rank: K::Ordered,
    batch: &'f Batch<'b, K>,
    lane: usize,
    slots: &'f mut [PerSegment<u16>],
}

impl<K: Key<Ordered: RankWithScratch>> SimdOp for FindTiesOp<'_, '_, K> {
    type Output = usize;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> usize {
        let Self { allowed, rank, batch: &Batch { ties, .. }, lane, slots } = self;
        let mut found = 0;
        for block in (0..allowed.block_count()).map(|step| ties.position_at_step(step, allowed.block_count()))
        {
            let mut bits = allowed.bitmask_where(simd, block, RankPredicate::Equal(rank));
            while bits != 0 && found < slots.len() {
                slots[found][lane] =
                    (block * KEYS_PER_BLOCK + ties.pop_preferred_bit(&mut bits) - allowed.first_index) as u16;
                found += 1;
            }
        }
        found
    }
}
