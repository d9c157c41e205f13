//! The description of a batch, and the steps that all batch methods share.

use crate::cpu::io::gather::TAIL_PADDING_KEYS;
use crate::cpu::ranks::{RankOrder, SegmentRanks};
use crate::cpu::rules::PreferredTies;
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::segment::filter::for_each_equal;
use crate::key::Key;
use crate::validate::HostSegment;
use cluster_topk_abi::key_order::KeyBits;

/// The number of segments in a full batch. The last batch of a task, or of the segments that are gathered
/// together, may have fewer.
pub(crate) const SEGMENTS_PER_BATCH: usize = 16;
/// The maximum number of items per segment.
pub(super) const MAX_K: usize = 128;
/// The maximum segment length in a [transposed](super::transposed) batch. Any `k` is supported up to this
/// length.
pub(super) const MAX_TRANSPOSED_LEN: usize = TAIL_PADDING_KEYS;

/// One value for each segment of a batch, indexed by lane.
pub(crate) type PerSegment<T> = [T; SEGMENTS_PER_BATCH];

/// The result of a selection. `indices[slot][lane]` is the index of the item in that output slot of that
/// segment.
pub(crate) type BatchIndices = [PerSegment<u16>; MAX_K];

/// A summary of the lengths, the item counts and the spacing of a batch's segments.
#[derive(Clone, Copy, Default)]
pub(crate) struct BatchShape {
    pub(super) min_len: usize,
    pub(super) max_len: usize,
    /// min(`k`, length) for each segment, and 0 for unused lanes.
    pub(crate) item_counts: PerSegment<u8>,
    /// The largest of `item_counts`.
    pub(super) max_items: usize,
    /// The distance between the starts of consecutive segments, if there are at least two and they are evenly
    /// spaced.
    pub(super) pitch: Option<usize>,
}

impl BatchShape {
    /// Summarises `segments`, which must not be empty. It is not inlined, because with AVX2 LLVM would then
    /// gather the fields into vectors, which is slower.
    #[inline(never)]
    pub(crate) fn from_segments(segments: &[HostSegment]) -> Self {
        let mut distances = segments.array_windows().map(|[a, b]| b.start.wrapping_sub(a.start));
        let pitch = distances.next().filter(|&first| distances.all(|distance| distance == first));
        let mut shape = Self { min_len: usize::MAX, pitch, ..Self::default() };
        for (item_count, &HostSegment { len, k, .. }) in shape.item_counts.iter_mut().zip(segments) {
            (shape.min_len, shape.max_len, *item_count) =
                (shape.min_len.min(len), shape.max_len.max(len), k.min(len) as u8);
        }
        shape.max_items = shape.item_counts.into_iter().fold(0, u8::max).into();
        shape
    }
}

/// Up to [`SEGMENTS_PER_BATCH`] segments, together with the order of their keys.
#[derive(Clone, Copy)]
pub(crate) struct Batch<'b, K: Key> {
    pub(crate) keys: &'b [K],
    pub(crate) segments: &'b [HostSegment],
    /// The distance between consecutive keys of a segment. A tournament requires it to be 1.
    pub(crate) stride: usize,
    pub(crate) shape: &'b BatchShape,
    pub(crate) order: RankOrder<K::Ordered>,
    pub(crate) ties: PreferredTies,
    /// Whether a [`Prefetcher`](crate::cpu::runtime::prefetch::Prefetcher) loads the keys that follow the
    /// batch.
    pub(crate) uses_prefetcher: bool,
}

impl<'b, K: Key<Ordered: RankWithScratch>> Batch<'b, K> {
    /// Returns the keys from the start of a segment to the end of the buffer.
    #[inline(always)]
    pub(super) fn keys_from(self, segment: &HostSegment) -> &'b [K] {
        // An empty segment may start beyond the buffer.
        self.keys.get(segment.start..).unwrap_or_default()
    }

    /// Returns the ranks of one segment. The batch's stride must be 1.
    #[inline(always)]
    pub(super) fn ranks(self, segment: &HostSegment) -> SegmentRanks<'b, K> {
        debug_assert_eq!(self.stride, 1);
        SegmentRanks::new(self.keys_from(segment), self.order).truncated(segment.len)
    }

    /// Returns the rank of key `index` of one segment.
    #[inline(always)]
    pub(super) fn rank(self, segment: &HostSegment, index: usize) -> K::Ordered {
        SegmentRanks::new(self.keys, self.order).rank(segment.start + index * self.stride)
    }

    /// Returns the keys to prefetch while selecting from `part`, which is a subrange of the batch's segments.
    /// The result begins after the last of those segments, and has as many keys as they have in total.
    ///
    /// It is empty if the batch uses no prefetcher or has only one segment. It is also empty if the gap
    /// between the first two segments exceeds a quarter of the first one's length, because many unused keys
    /// would then be prefetched.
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
        let following = &self.keys_from(last)[last.len..];
        &following[..count.min(following.len())]
    }

    /// Reverses each run of equal keys among each segment's items. This switches ties between ascending and
    /// descending index order. `counts` holds the number of items of each segment.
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

    /// Fills each segment's remaining slots with its keys of rank zero. `found_counts` says how many slots
    /// already hold keys of a higher rank.
    ///
    /// [`transposed`](super::transposed) and [`tournament`](super::tournament) remove a selected key by
    /// setting its rank to zero, so they cannot find keys that really have that rank.
    #[inline(always)]
    pub(super) fn complete_with_zero_ranks(
        self,
        found_counts: PerSegment<u16>,
        indices: &mut [PerSegment<u16>],
    ) {
        if found_counts != [indices.len() as u16; SEGMENTS_PER_BATCH] {
            self.select_zero_ranks(found_counts, indices);
        }
    }

    #[inline(never)]
    fn select_zero_ranks(self, found_counts: PerSegment<u16>, indices: &mut [PerSegment<u16>]) {
        for (lane, (segment, found_count)) in self.segments.iter().zip(found_counts).enumerate() {
            let mut slot = usize::from(found_count);
            let missing = segment.k.min(segment.len).saturating_sub(slot);
            if missing == 0 {
                continue;
            }
            let store = |index| {
                indices[slot][lane] = index as u16;
                slot += 1;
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
                let in_preferred_order =
                    (0..segment.len).map(|step| self.ties.position_at_step(step, segment.len));
                let zeros = in_preferred_order.filter(|&index| self.rank(segment, index) == K::Ordered::ZERO);
                zeros.take(missing).for_each(store);
            }
        }
    }
}
