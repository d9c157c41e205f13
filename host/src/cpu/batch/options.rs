//! The steps around the selection from a batch that serve the options of a call. Before it, the keys are
//! changed. After it, the items that stand for absent keys are taken out, and those at the ends are put in.

use super::segments::{Batch, Extremes, Indices, LANES, MAX_TRANSPOSED_LEN, PerSegment};
use crate::call::KthOut;
use crate::cpu::io::eligible::Eligibility;
use crate::cpu::io::eligible::allowed::{Allowed, magnitudes_of, padded};
use crate::cpu::ranks::{BLOCK, Ranks};
use crate::cpu::rules::Rules;
use crate::cpu::runtime::scratch::{Pooled, aligned};
use crate::cpu::runtime::simd::{Lane, Predicate, Simd, Vectorized, dispatch};
use crate::key::Key;
use crate::memory::HostMemory;
use crate::validate::HostSegment;
use bytemuck::{cast, cast_slice};
use cluster_topk_abi::key_order::KeyBits;
use fearless_simd::{Select, SimdBase, SimdMask};

/// The keys that are copied at once.
const CHUNK: usize = 16;

/// The elements of the copy of a batch of segments of `len` keys. A transposed batch reads a whole square.
pub(crate) const fn copied_keys(len: usize) -> usize {
    LANES * if len > MAX_TRANSPOSED_LEN { len.next_multiple_of(CHUNK) } else { MAX_TRANSPOSED_LEN }
        + MAX_TRANSPOSED_LEN
}

/// A batch of a call with options. Its keys are contiguous.
#[derive(Clone, Copy)]
pub(crate) struct Options<'o, 'e, K: Key> {
    pub(crate) given: &'o Batch<'o, K>,
    /// The number of its first segment in the call.
    pub(crate) first: usize,
    pub(crate) eligibility: &'o Eligibility<'e>,
    /// The bits of the worst key.
    pub(crate) worst: K::Ordered,
}

/// The segments that a selection runs on: the keys between the ends, in the input or in a copy.
pub(crate) struct Searched {
    segments: [HostSegment; LANES],
    extremes: Extremes,
}

impl Searched {
    pub(crate) fn new() -> Self {
        Self { segments: [HostSegment { start: 0, len: 0, k: 0 }; LANES], extremes: Extremes::default() }
    }
}

impl<K: Key<Ordered: Pooled>> Options<'_, '_, K> {
    /// The batch to select from. In a copy, a key that is absent is the worst of its type. `searched` is that
    /// of the batch before, and stays unless the given segments `are_new`.
    #[inline(always)]
    pub(crate) fn before<'s>(
        &'s self,
        simd: impl Simd,
        (searched, are_new): (&'s mut Searched, bool),
        memory: &'s mut Vec<K::Ordered>,
    ) -> Batch<'s, K> {
        let Self { given, eligibility, .. } = *self;
        let (is_copied, pitch) = (eligibility.changes_keys(), given.extremes.longest.next_multiple_of(CHUNK));
        if !is_copied && !eligibility.has_ends() {
            return *given;
        }
        let segments = &mut searched.segments[..given.segments.len()];
        if are_new {
            for (lane, (to, &segment)) in segments.iter_mut().zip(given.segments).enumerate() {
                let start = if is_copied { lane * pitch } else { segment.start };
                *to = eligibility.between_ends(HostSegment { start, ..segment });
            }
            searched.extremes = Extremes::of(segments);
        }
        let batch = Batch { segments, extremes: &searched.extremes, ..*given };
        if !is_copied {
            return batch;
        }
        let copy = aligned(memory, copied_keys(pitch));
        self.copy(simd, pitch, copy);
        Batch { keys: cast_slice(copy), prefetches: false, ..batch }
    }

    /// Turns the `indices` that were selected from the batch `searched` into the items of the given one, in
    /// the order of the selection. Writes the k-th keys from `row` on, and returns how many items each
    /// segment has.
    #[inline(always)]
    pub(crate) fn after(
        &self,
        searched: &Batch<'_, K>,
        (indices, rules): (&mut Indices, Rules),
        (kth, row): (&mut KthOut<'_, K, HostMemory>, usize),
    ) -> PerSegment<u8> {
        let mut counts = searched.extremes.items;
        if self.eligibility.leaves_keys_out() {
            let (worst, keys) = (self.worst, cast_slice::<K, K::Ordered>(searched.keys));
            for (lane, segment) in (0..LANES).zip(searched.segments) {
                if let Some(last) = indices.get(usize::from(counts[lane]).wrapping_sub(1))
                    && keys[segment.start + usize::from(last[lane])] == worst
                {
                    counts[lane] = self.without_absent(searched, lane, indices);
                }
            }
        }
        if !kth.is_none() {
            self.write_kth(searched, (indices, counts), kth, row);
        }
        if !rules.by_index && !rules.selects_in_output_order() {
            searched.reverse_ties(counts, indices);
        }
        if self.eligibility.has_ends() { self.with_ends(counts, indices) } else { counts }
    }

    /// Copies the segments to rows that lie a `pitch` apart.
    #[inline(always)]
    fn copy<S: Simd>(&self, simd: S, pitch: usize, copy: &mut [K::Ordered]) {
        type Vector<K, S> = <<K as Key>::Ordered as Lane>::Vector<S>;
        let Self { given, first, eligibility, worst } = *self;
        let (worst, lanes) = (Vector::<K, S>::splat(simd, worst), Vector::<K, S>::LEN);
        let (skipped, magnitude) = (eligibility.skipped.map(K::Ordered::from_u64), eligibility.magnitude);
        let shared = eligibility.shared_words();
        for ((number, segment), row) in (first..).zip(given.segments).zip(copy.chunks_exact_mut(pitch.max(1)))
        {
            // Only a segment with items has had its row of the mask checked.
            if segment.len == 0 || segment.k == 0 {
                continue;
            }
            let keys = Ranks::new(given.keys_from(segment), given.order);
            let words = shared.unwrap_or_else(|| eligibility.words(number));
            for (nth, to) in
                row.as_chunks_mut::<CHUNK>().0[..segment.len.div_ceil(CHUNK)].iter_mut().enumerate()
            {
                keys.prefetch_ahead(nth * CHUNK, CHUNK);
                let rest: &[K::Ordered] = cast_slice(&keys.keys[nth * CHUNK..]);
                let from: &[K::Ordered; CHUNK] =
                    if let Some(from) = rest.first_chunk() { from } else { &padded(rest) };
                let bits = words.map_or(u32::MAX, |words| words[nth / 2] >> (nth % 2 * CHUNK));
                for at in (0..CHUNK / lanes).map(|vector| vector * lanes) {
                    let own = Vector::<K, S>::from_slice(simd, &from[at..][..lanes]);
                    let mut changed = magnitude.map_or(own, |magnitude| magnitudes_of(magnitude, own));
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
        (indices, counts): (&Indices, PerSegment<u8>),
        KthOut { keys, better, ties }: &mut KthOut<'_, K, HostMemory>,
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
            let (first, has_magnitudes) = (self.eligibility.ends()[0], self.eligibility.magnitude.is_some());
            for ((lane, given), out) in (0..LANES).zip(self.given.segments).zip(&mut out[row..]) {
                let Some(position) = last(lane) else { continue };
                let key = |position: u16| self.given.keys[given.start + first + usize::from(position)];
                *out = key(position);
                // Keys that tie may differ in their signs. The one with the least index is written.
                if has_magnitudes || cast::<K, K::Ordered>(*out).to_u64() & K::TYPE.width().mask() >> 1 == 0 {
                    *out = key(position.min(indices[first_tie(lane, position)][lane]));
                }
            }
        }
        if better.is_none() && ties.is_none() {
            return;
        }
        for (lane, segment) in (0..LANES).zip(searched.segments) {
            let Some(position) = last(lane) else { continue };
            if let Some(better) = better {
                better[row + lane] = first_tie(lane, position) as u32;
            }
            if let Some(ties) = ties {
                let rank = searched.rank(segment, position.into());
                ties[row + lane] = match rank == searched.order.rank::<K>(cast(self.worst)) {
                    true => self.allowed(lane).count_equal(rank),
                    false => {
                        searched.ranks(segment).range(0..segment.len).map(|own| u32::from(own == rank)).sum()
                    }
                };
            }
        }
    }

    /// The keys of a segment that may be selected, where they lie.
    fn allowed(&self, lane: usize) -> Allowed<'_, K> {
        let (Self { given, first, eligibility, .. }, segment) = (self, self.given.segments[lane]);
        let keys = Ranks::new(given.keys_from(&segment), given.order);
        eligibility.allowed(first + lane, keys, &eligibility.divide(segment))
    }

    /// Replaces the items of a segment that are the worst key by those of its own keys that are. Returns how
    /// many items are left.
    #[inline(never)]
    fn without_absent(&self, searched: &Batch<'_, K>, lane: usize, indices: &mut Indices) -> u8 {
        let (segment, worst) = (&searched.segments[lane], searched.order.rank::<K>(cast(self.worst)));
        let places = &mut indices[..searched.extremes.items[lane].into()];
        let better =
            places.iter().take_while(|place| searched.rank(segment, place[lane].into()) != worst).count();
        if self.eligibility.skips_the_worst() {
            return better as u8;
        }
        let allowed = self.allowed(lane);
        (better
            + dispatch(Finding {
                allowed,
                rank: worst,
                batch: searched,
                lane,
                places: &mut places[better..],
            })) as u8
    }

    /// Puts the items that are always selected in front of the others, which so far count from behind the
    /// first of them. Returns the counts of all.
    #[inline(never)]
    fn with_ends(&self, mut counts: PerSegment<u8>, indices: &mut Indices) -> PerSegment<u8> {
        let [first, last] = self.eligibility.ends();
        // A segment has other items only if it has all of those at its ends.
        let (always, most) = (first.saturating_add(last), self.given.extremes.most_items);
        for offset in (always..most).rev() {
            indices[offset] = indices[offset - always].map(|index| index.wrapping_add(first as u16));
        }
        for (lane, &segment) in (0..LANES).zip(self.given.segments) {
            let [at_start, at_end] = self.eligibility.divide(segment).always;
            counts[lane] += (at_start.len() + at_end.len()) as u8;
            at_start.chain(at_end).zip(&mut *indices).for_each(|(index, to)| to[lane] = index as u16);
        }
        counts
    }
}

/// Fills a lane of `places` with the positions of the keys of a `rank`, as far as there are any, and says how
/// many it has found.
struct Finding<'f, 'b, K: Key> {
    allowed: Allowed<'f, K>,
    rank: K::Ordered,
    batch: &'f Batch<'b, K>,
    lane: usize,
    places: &'f mut [PerSegment<u16>],
}

impl<K: Key<Ordered: Pooled>> Vectorized for Finding<'_, '_, K> {
    type Output = usize;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> usize {
        let Self { allowed, rank, batch: &Batch { ties, .. }, lane, places } = self;
        let mut found = 0;
        for block in (0..allowed.blocks()).map(|step| ties.nth(step, allowed.blocks())) {
            let mut bits = allowed.passing(simd, block, Predicate::Equal(rank));
            while bits != 0 && found < places.len() {
                places[found][lane] = (block * BLOCK + ties.take_bit(&mut bits) - allowed.first) as u16;
                found += 1;
            }
        }
        found
    }
}
