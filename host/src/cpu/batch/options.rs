//! The steps around the selection from a batch that serve the options of a call. Before it, the keys are
//! changed. After it, the items that stand for absent keys are taken out, and those at the ends are put in.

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

/// The keys that are copied at once.
const KEYS_PER_CHUNK: usize = 16;

/// The elements of the copy of a batch of segments of `len` keys. A transposed batch reads a whole square.
pub(crate) const fn batch_copy_len(len: usize) -> usize {
    SEGMENTS_PER_BATCH
        * if len > MAX_TRANSPOSED_LEN { len.next_multiple_of(KEYS_PER_CHUNK) } else { MAX_TRANSPOSED_LEN }
        + MAX_TRANSPOSED_LEN
}

/// A batch of a call with options. Its keys are contiguous.
#[derive(Clone, Copy)]
pub(crate) struct BatchOptions<'o, 'e, K: Key> {
    pub(crate) input: &'o Batch<'o, K>,
    /// The number of its first segment in the call.
    pub(crate) first_segment: usize,
    pub(crate) eligibility: &'o HostEligibility<'e>,
    /// The bits of the worst key.
    pub(crate) worst_key_bits: K::Ordered,
}

/// The segments that a selection runs on: the keys between the ends, in the input or in a copy.
pub(crate) struct SearchedSegments {
    segments: [HostSegment; SEGMENTS_PER_BATCH],
    extremes: BatchShape,
}

impl SearchedSegments {
    pub(crate) fn new() -> Self {
        Self {
            segments: [HostSegment { start: 0, len: 0, k: 0 }; SEGMENTS_PER_BATCH],
            extremes: BatchShape::default(),
        }
    }
}

impl<K: Key<Ordered: RankWithScratch>> BatchOptions<'_, '_, K> {
    /// The batch to select from. In a copy, a key that is absent is the worst of its type. `searched` is that
    /// of the batch before, and stays unless the given segments `are_new`.
    #[inline(always)]
    pub(crate) fn prepare_batch<'s>(
        &'s self,
        simd: impl Simd,
        (searched, are_new): (&'s mut SearchedSegments, bool),
        memory: &'s mut Vec<K::Ordered>,
    ) -> Batch<'s, K> {
        let Self { input, eligibility, .. } = *self;
        let (is_copied, pitch) =
            (eligibility.changes_keys(), input.shape.max_len.next_multiple_of(KEYS_PER_CHUNK));
        if !is_copied && !eligibility.has_always_selected() {
            return *input;
        }
        let segments = &mut searched.segments[..input.segments.len()];
        if are_new {
            for (lane, (to, &segment)) in segments.iter_mut().zip(input.segments).enumerate() {
                let start = if is_copied { lane * pitch } else { segment.start };
                *to = eligibility.interior_segment(HostSegment { start, ..segment });
            }
            searched.extremes = BatchShape::from_segments(segments);
        }
        let batch = Batch { segments, shape: &searched.extremes, ..*input };
        if !is_copied {
            return batch;
        }
        let copy = cache_aligned_slice(memory, batch_copy_len(pitch));
        self.copy_with_options(simd, pitch, copy);
        Batch { keys: cast_slice(copy), uses_prefetcher: false, ..batch }
    }

    /// Turns the `indices` that were selected from the batch `searched` into the items of the given one, in
    /// the order of the selection. Writes the k-th keys from `row` on, and returns how many items each
    /// segment has.
    #[inline(always)]
    pub(crate) fn finish_batch(
        &self,
        searched: &Batch<'_, K>,
        (indices, rules): (&mut BatchIndices, SelectionRules),
        (kth, row): (&mut KthOut<'_, K, HostMemory>, usize),
    ) -> PerSegment<u8> {
        let mut counts = searched.shape.item_counts;
        if self.eligibility.may_exclude_keys() {
            let (worst, keys) = (self.worst_key_bits, cast_slice::<K, K::Ordered>(searched.keys));
            for (lane, segment) in (0..SEGMENTS_PER_BATCH).zip(searched.segments) {
                if let Some(last) = indices.get(usize::from(counts[lane]).wrapping_sub(1))
                    && keys[segment.start + usize::from(last[lane])] == worst
                {
                    counts[lane] = self.remove_excluded_items(searched, lane, indices);
                }
            }
        }
        if !kth.is_none() {
            self.write_kth(searched, (indices, counts), kth, row);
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

    /// Copies the segments to rows that lie a `pitch` apart.
    #[inline(always)]
    fn copy_with_options<S: Simd>(&self, simd: S, pitch: usize, copy: &mut [K::Ordered]) {
        type Vector<K, S> = <<K as Key>::Ordered as SimdRank>::Vector<S>;
        let Self { input, first_segment, eligibility, worst_key_bits } = *self;
        let (worst, lanes) = (Vector::<K, S>::splat(simd, worst_key_bits), Vector::<K, S>::LEN);
        let (skipped, magnitude) =
            (eligibility.skipped_key_bits.map(K::Ordered::from_u64), eligibility.magnitude);
        let shared = eligibility.shared_mask_words();
        for ((number, segment), row) in
            (first_segment..).zip(input.segments).zip(copy.chunks_exact_mut(pitch.max(1)))
        {
            // Only a segment with items has had its row of the mask checked.
            if segment.len == 0 || segment.k == 0 {
                continue;
            }
            let keys = SegmentRanks::new(input.keys_from(segment), input.order);
            let words = shared.unwrap_or_else(|| eligibility.mask_words(number));
            for (nth, to) in row.as_chunks_mut::<KEYS_PER_CHUNK>().0[..segment.len.div_ceil(KEYS_PER_CHUNK)]
                .iter_mut()
                .enumerate()
            {
                keys.prefetch_ahead(nth * KEYS_PER_CHUNK, KEYS_PER_CHUNK);
                let rest: &[K::Ordered] = cast_slice(&keys.keys[nth * KEYS_PER_CHUNK..]);
                let from: &[K::Ordered; KEYS_PER_CHUNK] =
                    if let Some(from) = rest.first_chunk() { from } else { &zero_padded(rest) };
                let bits = words.map_or(u32::MAX, |words| words[nth / 2] >> (nth % 2 * KEYS_PER_CHUNK));
                for at in (0..KEYS_PER_CHUNK / lanes).map(|vector| vector * lanes) {
                    let own = Vector::<K, S>::from_slice(simd, &from[at..][..lanes]);
                    let mut changed = magnitude.map_or(own, |magnitude| vector_magnitudes(magnitude, own));
                    if let Some(skipped) = skipped {
                        changed = own.simd_eq(skipped).select(worst, changed);
                    }
                    let is_allowed =
                        <Vector<K, S> as SimdBase<S>>::Mask::from_bitmask(simd, (bits >> at).into());
                    is_allowed.select(changed, worst).store_slice(&mut to[at..][..lanes]);
                }
            }
        }
    }

    /// Writes the k-th key of each segment with items, and its counts, as far as the call asks for them.
    #[inline(always)]
    fn write_kth(
        &self,
        searched: &Batch<'_, K>,
        (indices, counts): (&BatchIndices, PerSegment<u8>),
        KthOut { keys, better_counts, tie_counts }: &mut KthOut<'_, K, HostMemory>,
        row: usize,
    ) {
        let last =
            |lane: usize| indices.get(usize::from(counts[lane]).wrapping_sub(1)).map(|last| last[lane]);
        // The offset of the first item that ties with the one at this `position`, which is the last.
        let first_tie = |lane: usize, position: u16| {
            let (segment, mut offset) = (&searched.segments[lane], usize::from(counts[lane]) - 1);
            let rank = searched.rank(segment, position.into());
            while offset > 0 && searched.rank(segment, indices[offset - 1][lane].into()) == rank {
                offset -= 1;
            }
            offset
        };
        if let Some(out) = keys {
            let (first, has_magnitudes) =
                (self.eligibility.always_selected_counts()[0], self.eligibility.magnitude.is_some());
            for ((lane, given), out) in (0..SEGMENTS_PER_BATCH).zip(self.input.segments).zip(&mut out[row..])
            {
                let Some(position) = last(lane) else { continue };
                let key = |position: u16| self.input.keys[given.start + first + usize::from(position)];
                *out = key(position);
                // Keys that tie may differ in their signs. The one with the least index is written.
                if has_magnitudes || cast::<K, K::Ordered>(*out).to_u64() & K::TYPE.width().mask() >> 1 == 0 {
                    *out = key(position.min(indices[first_tie(lane, position)][lane]));
                }
            }
        }
        if better_counts.is_none() && tie_counts.is_none() {
            return;
        }
        for (lane, segment) in (0..SEGMENTS_PER_BATCH).zip(searched.segments) {
            let Some(position) = last(lane) else { continue };
            if let Some(better) = better_counts {
                better[row + lane] = first_tie(lane, position) as u32;
            }
            if let Some(ties) = tie_counts {
                let rank = searched.rank(segment, position.into());
                ties[row + lane] = match rank == searched.order.rank::<K>(cast(self.worst_key_bits)) {
                    true => self.allowed_keys(lane).count_equal(rank),
                    false => searched
                        .ranks(segment)
                        .iter_range(0..segment.len)
                        .map(|own| u32::from(own == rank))
                        .sum(),
                };
            }
        }
    }

    /// The keys of a segment that may be selected, where they lie.
    fn allowed_keys(&self, lane: usize) -> AllowedKeys<'_, K> {
        let (Self { input, first_segment, eligibility, .. }, segment) = (self, self.input.segments[lane]);
        let keys = SegmentRanks::new(input.keys_from(&segment), input.order);
        eligibility.allowed_keys(first_segment + lane, keys, &eligibility.segment_regions(segment))
    }

    /// Replaces the items of a segment that are the worst key by those of its own keys that are. Returns how
    /// many items are left.
    #[inline(never)]
    fn remove_excluded_items(&self, searched: &Batch<'_, K>, lane: usize, indices: &mut BatchIndices) -> u8 {
        let (segment, worst) =
            (&searched.segments[lane], searched.order.rank::<K>(cast(self.worst_key_bits)));
        let places = &mut indices[..searched.shape.item_counts[lane].into()];
        let better =
            places.iter().take_while(|place| searched.rank(segment, place[lane].into()) != worst).count();
        if self.eligibility.skips_worst_key() {
            return better as u8;
        }
        let allowed = self.allowed_keys(lane);
        (better
            + dispatch(FindTiesOp {
                allowed,
                rank: worst,
                batch: searched,
                lane,
                slots: &mut places[better..],
            })) as u8
    }

    /// Puts the items that are always selected in front of the others, which so far count from behind the
    /// first of them. Returns the counts of all.
    #[inline(never)]
    fn insert_always_selected(
        &self,
        mut counts: PerSegment<u8>,
        indices: &mut BatchIndices,
    ) -> PerSegment<u8> {
        let [first, last] = self.eligibility.always_selected_counts();
        // A segment has other items only if it has all of those at its ends.
        let (always, most) = (first.saturating_add(last), self.input.shape.max_items);
        for offset in (always..most).rev() {
            indices[offset] = indices[offset - always].map(|index| index.wrapping_add(first as u16));
        }
        for (lane, &segment) in (0..SEGMENTS_PER_BATCH).zip(self.input.segments) {
            let [at_start, at_end] = self.eligibility.segment_regions(segment).always_selected;
            counts[lane] += (at_start.len() + at_end.len()) as u8;
            at_start.chain(at_end).zip(&mut *indices).for_each(|(index, to)| to[lane] = index as u16);
        }
        counts
    }
}

/// Fills a lane of `places` with the positions of the keys of a `rank`, as far as there are any, and says how
/// many it has found.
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
