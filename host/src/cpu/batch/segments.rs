//! The segments of a batch, and the steps that all methods share.

use crate::cpu::io::gather::TAIL_PADDING_KEYS;
use crate::cpu::ranks::{RankOrder, SegmentRanks};
use crate::cpu::rules::PreferredTies;
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::segment::filter::for_each_equal;
use crate::key::Key;
use crate::validate::HostSegment;
use cluster_topk_abi::key_order::KeyBits;

/// The most segments of a batch.
pub(crate) const SEGMENTS_PER_BATCH: usize = 16;
/// The most items of a segment.
pub(super) const MAX_K: usize = 128;
/// The longest segment of a [transposed](super::transposed) batch. All its keys may be selected.
pub(super) const MAX_TRANSPOSED_LEN: usize = TAIL_PADDING_KEYS;

/// A value for each segment of a batch.
pub(crate) type PerSegment<T> = [T; SEGMENTS_PER_BATCH];

/// `indices[offset][s]` is the index of an item of segment `s`.
pub(crate) type BatchIndices = [PerSegment<u16>; MAX_K];

/// The ranges of the lengths in a batch, and of the numbers of selected items.
#[derive(Clone, Copy, Default)]
pub(crate) struct BatchShape {
    pub(super) min_len: usize,
    pub(super) max_len: usize,
    /// Those of each segment; 0 for a lane without one.
    pub(crate) item_counts: PerSegment<u8>,
    pub(super) max_items: usize,
    /// The elements from the start of each segment to that of the next, if these are all the same.
    pub(super) pitch: Option<usize>,
}

impl BatchShape {
    /// There is at least one segment. This is not inlined: with AVX2, LLVM would gather the fields into
    /// vectors, which takes longer.
    #[inline(never)]
    pub(crate) fn from_segments(segments: &[HostSegment]) -> Self {
        let mut distances = segments.array_windows().map(|[a, b]| b.start.wrapping_sub(a.start));
        let pitch = distances.next().filter(|&first| distances.all(|distance| distance == first));
        let mut all = Self { min_len: usize::MAX, pitch, ..Self::default() };
        for (items, &HostSegment { len, k, .. }) in all.item_counts.iter_mut().zip(segments) {
            (all.min_len, all.max_len, *items) =
                (all.min_len.min(len), all.max_len.max(len), k.min(len) as u8);
        }
        all.max_items = all.item_counts.into_iter().fold(0, u8::max).into();
        all
    }
}

/// Up to [`SEGMENTS_PER_BATCH`] segments, and how their keys compare.
#[derive(Clone, Copy)]
pub(crate) struct Batch<'b, K: Key> {
    pub(crate) keys: &'b [K],
    pub(crate) segments: &'b [HostSegment],
    /// The elements from a key of a segment to the next. It is 1 for a tournament.
    pub(crate) stride: usize,
    pub(crate) shape: &'b BatchShape,
    pub(crate) order: RankOrder<K::Ordered>,
    pub(crate) ties: PreferredTies,
    /// Whether a [`Prefetcher`](crate::cpu::runtime::prefetch::Prefetcher) loads the keys that follow.
    pub(crate) uses_prefetcher: bool,
}

impl<'b, K: Key<Ordered: RankWithScratch>> Batch<'b, K> {
    /// The keys from the start of a segment to the end of the buffer.
    #[inline(always)]
    pub(super) fn keys_from(self, segment: &HostSegment) -> &'b [K] {
        // An empty segment may start beyond the buffer.
        self.keys.get(segment.start..).unwrap_or_default()
    }

    /// The ranks of one of the segments, if their keys are contiguous.
    #[inline(always)]
    pub(super) fn ranks(self, segment: &HostSegment) -> SegmentRanks<'b, K> {
        debug_assert_eq!(self.stride, 1);
        SegmentRanks::new(self.keys_from(segment), self.order).truncated(segment.len)
    }

    /// The rank of key `index` of one of the segments.
    #[inline(always)]
    pub(super) fn rank(self, segment: &HostSegment, index: usize) -> K::Ordered {
        SegmentRanks::new(self.keys, self.order).rank(segment.start + index * self.stride)
    }

    /// The keys to prefetch while a part of the batch is selected. They follow the part's last segment, and
    /// are as many as the part has.
    ///
    /// There are none if the batch's first two segments are far apart, since mostly padding would follow.
    #[inline(always)]
    pub(super) fn upcoming_keys(self, part: &[HostSegment]) -> &'b [K] {
        let (true, [first, second, ..], Some(last)) = (self.uses_prefetcher, self.segments, part.last())
        else {
            return &[];
        };
        if second.start.wrapping_sub(first.start) > first.len + first.len / 4 {
            return &[];
        }
        let count: usize = part.iter().map(|segment| segment.len).sum();
        let behind = &self.keys_from(last)[last.len..];
        &behind[..count.min(behind.len())]
    }

    /// Reverses each run of equal keys among the first `counts` items of the segments.
    #[inline(never)]
    pub(crate) fn reverse_ties(self, counts: PerSegment<u8>, indices: &mut [PerSegment<u16>]) {
        let mut row = [0; MAX_K];
        for (lane, segment) in (0..SEGMENTS_PER_BATCH).zip(self.segments) {
            let row = &mut row[..counts[lane].into()];
            row.iter_mut().zip(&*indices).for_each(|(to, from)| *to = from[lane]);
            row.chunk_by_mut(|&a, &b| self.rank(segment, a.into()) == self.rank(segment, b.into()))
                .for_each(<[u16]>::reverse);
            indices.iter_mut().zip(&*row).for_each(|(to, &from)| to[lane] = from);
        }
    }

    /// Completes `indices` with keys of rank zero, where a segment has `found` too few others.
    ///
    /// [`transposed`](super::transposed) and [`tournament`](super::tournament) remove a key by setting its
    /// rank to zero, so they cannot find these keys.
    #[inline(always)]
    pub(super) fn complete_with_zero_ranks(self, found: PerSegment<u16>, indices: &mut [PerSegment<u16>]) {
        if found != [indices.len() as u16; SEGMENTS_PER_BATCH] {
            self.select_zero_ranks(found, indices);
        }
    }

    #[inline(never)]
    fn select_zero_ranks(self, found: PerSegment<u16>, indices: &mut [PerSegment<u16>]) {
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
                for_each_equal(
                    self.ranks(segment),
                    0..segment.len,
                    K::Ordered::ZERO,
                    missing,
                    self.ties,
                    store,
                );
            } else {
                let preferred = (0..segment.len).map(|step| self.ties.position_at_step(step, segment.len));
                let zeros = preferred.filter(|&index| self.rank(segment, index) == K::Ordered::ZERO);
                zeros.take(missing).for_each(store);
            }
        }
    }
}
