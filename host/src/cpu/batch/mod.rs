//! Short segments are selected in batches: their steps do not depend on each other, so they can share vectors or overlap in time.

mod items;
mod packed;
mod sorted;
pub(super) mod tournament;
pub(super) mod transposed;

use crate::cpu::Ties;
use crate::cpu::ranks::{Order, Ranks};
use crate::cpu::runtime::scratch::Pooled;
use crate::cpu::runtime::simd::{Simd, has_wide_registers};
use crate::cpu::segment::filter::equal_to;
use crate::cpu::segment::select::Rules;
use crate::key::Key;
use crate::validate::{HostSegment, HostShape};
use cluster_topk_abi::key_order::KeyBits;
pub(super) use items::BatchItems;
use packed::PackedSelector;
use transposed::Transposed;

/// The most segments of a batch.
pub(super) const LANES: usize = 16;
/// The most items of a segment.
pub(super) const MAX_K: usize = 128;

/// A value for each segment of a batch.
pub(super) type PerSegment<T> = [T; LANES];

/// How the batches of a call are selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    /// See [`transposed`].
    Transposed,
    /// See [`tournament`]. Batches that are [`sorted`], or that suit [`packed`], need no trees.
    Tournament,
}

impl Method {
    /// The fastest method for a call, unless it is faster to select from one segment at a time.
    pub(super) fn of<K: Key>(shape: &HostShape<'_>) -> Option<Self> {
        let (len, k) = (shape.max_size as usize, shape.max_k.min(shape.max_size) as usize);
        if shape.num_segments < LANES || len > tournament::MAX_LEN {
            return None;
        }
        if len <= transposed::MAX_LEN {
            return Some(Self::Transposed);
        }
        // For more items a tournament gains little, and loses if keys tie. All segments of a
        // batch take as many rounds as the one with the most items, so the limit is highest for rows of one length and one `k`.
        let max_k = match (len, size_of::<K>()) {
            (_, ..=4) if shape.is_uniform() => (len / 2).clamp(64, MAX_K),
            (..=256, _) => 64,
            (_, ..=4) => 32,
            _ => 16,
        };
        // The longest segment of a batch decides the size of all nodes.
        let is_mostly_padding = 4 * shape.total_keys < len as u128 * shape.num_segments as u128;
        (k <= max_k && !is_mostly_padding).then_some(Self::Tournament)
    }
}

/// The memory for selecting from one batch after another.
pub(super) struct BatchSelector<R> {
    /// `None` for [`Method::Tournament`].
    transposed: Option<Transposed<R>>,
    packed: PackedSelector,
    indices: [PerSegment<u16>; MAX_K],
}

impl<R: Pooled> BatchSelector<R> {
    /// `keys` is the input. Batches may also lie in copies of it, if these are padded as [`Transposed::new`] requires.
    #[inline(always)]
    pub(super) fn new<K: Key<Ordered = R>>(method: Method, keys: &[K]) -> Self {
        let transposed = (method == Method::Transposed).then(|| Transposed::new(keys));
        Self { transposed, packed: PackedSelector::default(), indices: [[0; LANES]; MAX_K] }
    }

    /// Selects from `batch`, and orders the items as `rules` say.
    #[inline(always)]
    pub(super) fn select<'s, K: Key<Ordered = R>>(
        &'s mut self,
        simd: impl Simd,
        batch: Batch<'s, K>,
        rules: Rules,
    ) -> BatchItems<'s> {
        let Extremes { fewest_items, most_items, .. } = batch.extremes;
        let indices = &mut self.indices[..most_items];
        match &mut self.transposed {
            Some(transposed) => transposed.select(simd, batch, &mut self.packed, indices),
            None => batch.select_long(&mut self.packed, indices),
        }
        if rules.by_index || !rules.selects_in_output_order() {
            batch.reorder(rules.by_index, indices);
        }
        BatchItems { segments: batch.segments, stride: batch.stride, indices, fewest_items }
    }
}

/// The ranges of the lengths in a batch, and of the numbers of selected items.
#[derive(Clone, Copy, Default)]
pub(super) struct Extremes {
    pub(super) shortest: usize,
    pub(super) longest: usize,
    pub(super) fewest_items: usize,
    pub(super) most_items: usize,
    /// The elements from the start of each segment to that of the next, if these are all the same.
    pub(super) pitch: Option<usize>,
}

impl Extremes {
    /// There is at least one segment. This is not inlined: with AVX2, LLVM would gather the fields into vectors, which takes longer.
    #[inline(never)]
    pub(super) fn of(segments: &[HostSegment]) -> Self {
        let mut distances = segments.array_windows().map(|[a, b]| b.start.wrapping_sub(a.start));
        let pitch = distances.next().filter(|&first| distances.all(|distance| distance == first));
        let mut all =
            Self { shortest: usize::MAX, longest: 0, fewest_items: usize::MAX, most_items: 0, pitch };
        for &HostSegment { len, k, .. } in segments {
            (all.shortest, all.longest) = (all.shortest.min(len), all.longest.max(len));
            (all.fewest_items, all.most_items) =
                (all.fewest_items.min(k.min(len)), all.most_items.max(k.min(len)));
        }
        all
    }
}

/// Up to [`LANES`] segments, and how their keys compare.
#[derive(Clone, Copy)]
pub(super) struct Batch<'b, K: Key> {
    pub(super) keys: &'b [K],
    pub(super) segments: &'b [HostSegment],
    /// The elements from a key of a segment to the next. It is 1 for [`Method::Tournament`].
    pub(super) stride: usize,
    pub(super) extremes: Extremes,
    pub(super) order: Order<K::Ordered>,
    pub(super) ties: Ties,
    /// Whether a [`Prefetcher`](crate::cpu::runtime::prefetch::Prefetcher) loads the keys that follow.
    pub(super) prefetches: bool,
}

impl<'b, K: Key<Ordered: Pooled>> Batch<'b, K> {
    /// The keys from the start of a segment to the end of the buffer.
    #[inline(always)]
    pub(super) fn keys_from(self, segment: &HostSegment) -> &'b [K] {
        // An empty segment may start beyond the buffer.
        self.keys.get(segment.start..).unwrap_or_default()
    }

    /// The ranks of one of the segments, if their keys are contiguous.
    #[inline(always)]
    pub(super) fn ranks(self, segment: &HostSegment) -> Ranks<'b, K> {
        debug_assert_eq!(self.stride, 1);
        Ranks::new(self.keys_from(segment), self.order).prefix(segment.len)
    }

    /// The rank of key `index` of one of the segments.
    #[inline(always)]
    fn rank(self, segment: &HostSegment, index: usize) -> K::Ordered {
        Ranks::new(self.keys, self.order).rank(segment.start + index * self.stride)
    }

    /// The keys to prefetch while a part of the batch is selected. They follow the part's last segment, and are as many as the part has.
    ///
    /// There are none if the batch's first two segments are far apart, since mostly padding would follow.
    #[inline(always)]
    pub(super) fn upcoming(self, part: &[HostSegment]) -> &'b [K] {
        let (true, [first, second, ..], Some(last)) = (self.prefetches, self.segments, part.last()) else {
            return &[];
        };
        if second.start.wrapping_sub(first.start) > first.len + first.len / 4 {
            return &[];
        }
        let count: usize = part.iter().map(|segment| segment.len).sum();
        let behind = &self.keys_from(last)[last.len..];
        &behind[..count.min(behind.len())]
    }

    /// Selects by [`Method::Tournament`].
    #[inline(never)]
    fn select_long(self, packed: &mut PackedSelector, indices: &mut [PerSegment<u16>]) {
        // With registers of 128 bits, the networks took up to 1.5 times as long as a tournament.
        if !(self.select_if_sorted(indices) || (has_wide_registers() && packed.select(self, indices))) {
            self.complete(tournament::select(self, indices), indices);
        }
    }

    /// Changes the order of `indices` from that of the selection to that of the output: by index, or by key and then by the smaller index.
    #[inline(never)]
    pub(super) fn reorder(self, by_index: bool, indices: &mut [PerSegment<u16>]) {
        let mut row = [0; MAX_K];
        for (lane, segment) in self.segments.iter().enumerate() {
            let row = &mut row[..segment.k.min(segment.len)];
            row.iter_mut().zip(&*indices).for_each(|(to, from)| *to = from[lane]);
            if by_index {
                row.sort_unstable();
            } else {
                row.chunk_by_mut(|&a, &b| self.rank(segment, a.into()) == self.rank(segment, b.into()))
                    .for_each(<[u16]>::reverse);
            }
            indices.iter_mut().zip(&*row).for_each(|(to, &from)| to[lane] = from);
        }
    }

    /// Completes `indices` with keys of rank zero, where a segment has `found` too few others.
    ///
    /// [`transposed`] and [`tournament`] remove a key by setting its rank to zero, so they cannot find these keys.
    #[inline(always)]
    pub(super) fn complete(self, found: PerSegment<u16>, indices: &mut [PerSegment<u16>]) {
        if found != [indices.len() as u16; LANES] {
            self.select_zeros(found, indices);
        }
    }

    #[inline(never)]
    fn select_zeros(self, found: PerSegment<u16>, indices: &mut [PerSegment<u16>]) {
        for (lane, (segment, found)) in self.segments.iter().zip(found).enumerate() {
            let mut offset = usize::from(found);
            let missing = segment.k.min(segment.len).saturating_sub(offset);
            if missing == 0 {
                continue;
            }
            let store = |index| {
                indices[offset][lane] = index as u16;
                offset += 1;
            };
            if self.stride == 1 {
                equal_to(self.ranks(segment), 0..segment.len, K::Ordered::ZERO, missing, self.ties, store);
            } else {
                let preferred = (0..segment.len).map(|step| self.ties.nth(step, segment.len));
                let zeros = preferred.filter(|&index| self.rank(segment, index) == K::Ordered::ZERO);
                zeros.take(missing).for_each(store);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
    use crate::{Env, Segments, max_indices};

    /// Long rows come first and leave large ranks in the scratch memory. The short ones that follow must also select keys of rank zero.
    #[test]
    fn items_are_in_the_order_of_the_contract() {
        const K: usize = 9;
        for longest in [40, 300, 1100] {
            let mut offsets = vec![0u32];
            (0..35).for_each(|row| offsets.push(offsets[row] + if row <= 16 { longest } else { 10 }));
            let keys: Vec<u32> = (0..offsets[35]).map(|i| i * i % 11 % 3).collect();
            for (tie_break, mirror) in
                [(TieBreak::PreferSmallerIndex, 0), (TieBreak::PreferLargerIndex, u32::MAX)]
            {
                for ordering in [OutputOrdering::StableSorted, OutputOrdering::SortedByIndex] {
                    let contract = Contract { determinism: Determinism::GpuToGpu, tie_break, ordering };
                    let env = Env::cpu().require_contract(contract).expect("it is legal");
                    let mut found = [0u32; 35 * K];
                    max_indices(Segments::ragged(&keys, &offsets), K, &mut found)
                        .run(&env)
                        .expect("it is served");
                    for (ends, found) in offsets.windows(2).zip(found.chunks(K)) {
                        let descending = |index: u32| !keys[(ends[0] + index) as usize];
                        let mut expected: Vec<u32> = (0..ends[1] - ends[0]).collect();
                        expected.sort_by_key(|&index| (descending(index), index ^ mirror));
                        expected.truncate(K);
                        expected.sort_unstable();
                        if ordering == OutputOrdering::StableSorted {
                            expected.sort_by_key(|&index| descending(index));
                        }
                        assert_eq!(found, expected, "{ends:?}, {contract:?}");
                    }
                }
            }
        }
    }
}
