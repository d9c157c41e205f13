//! The state that all threads of a call share, and the loop that selects from one contiguous segment at a
//! time.

use super::path::SelectionPath;
use crate::cpu::io::eligible::HostEligibility;
use crate::cpu::io::finish::RowFinisher;
use crate::cpu::io::output::{OutputBuffers, OutputPitches, RowPosition, RowWriter, StridedValues};
use crate::cpu::ranks::{RankOrder, SegmentRanks};
use crate::cpu::rules::SelectionRules;
use crate::cpu::runtime::parallel::Pool;
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::runtime::workers::SegmentWorkers;
use crate::cpu::segment::select::{select_with_scratch, select_without_scratch};
use crate::key::Key;
use crate::validate::{HostSegment, HostShape};
use core::range::Range;

/// The inputs and settings that are common to all segments of a call.
pub(super) struct SelectionContext<'c, 'a, K: Key<Ordered: RankWithScratch>> {
    pub(super) keys: &'a [K],
    /// The input values, which have no bytes if the call has none. Its `stride` is also the stride of the
    /// keys.
    pub(super) values: StridedValues<'a>,
    pub(super) order: RankOrder<K::Ordered>,
    pub(super) rules: SelectionRules,
    pub(super) finisher: Option<&'c RowFinisher<'a, K>>,
    pub(super) eligibility: &'c HostEligibility<'a>,
    pub(super) path: SelectionPath,
    pub(super) pitches: OutputPitches,
    pub(super) shape: &'c HostShape<'a>,
    pub(super) pool: &'c Pool,
    /// The number of threads that work on the call, including the calling thread.
    pub(super) thread_count: usize,
    /// Every task but the last has a multiple of this number of segments. `usize::MAX` makes the whole call
    /// one task.
    pub(super) grain_size: usize,
    /// Limits the size of a task to the number of remaining segments divided by this value, but not below
    /// `grain_size`.
    pub(super) task_size_divisor: usize,
    /// Whether a [`Prefetcher`](crate::cpu::runtime::prefetch::Prefetcher) loads the upcoming segments.
    pub(super) uses_prefetcher: bool,
}

impl<K: Key<Ordered: RankWithScratch>> SelectionContext<'_, '_, K> {
    /// The loop of [`SelectionPath::RowByRow`].
    pub(super) fn select_row_by_row(&self, segments: Range<usize>, mut out: OutputBuffers<'_, K>) {
        for (row, index) in segments.iter().enumerate() {
            out.current_row = RowPosition::new(row, self.pitches);
            let segment = self.shape.segment(index);
            let item_count = self.select_segment(segment, Range { start: index + 1, ..segments }, &mut out);
            self.finish_row(index, item_count, segment.k, &mut out);
        }
    }

    /// [Finishes](crate::cpu::io::finish) the current row of `out`, if the call needs that. The row belongs
    /// to `segment`, and holds `item_count` items.
    #[inline(always)]
    pub(super) fn finish_row(
        &self,
        segment: usize,
        item_count: usize,
        k: usize,
        out: &mut OutputBuffers<'_, K>,
    ) {
        if let Some(finisher) = self.finisher {
            finisher.finish_row(segment, item_count, k, out);
        }
    }

    /// Selects from a contiguous segment, writes its items to the current row, and returns their number. It
    /// does not sort by index. `following` is the rest of this thread's task, for prefetching.
    fn select_segment(
        &self,
        HostSegment { start, len, k }: HostSegment,
        following: Range<usize>,
        out: &mut OutputBuffers<'_, K>,
    ) -> usize {
        if len > 0 && k > 0 {
            let keys = &self.keys[start..start + len];
            let Self { order, rules, values, .. } = *self;
            let ranks = SegmentRanks::new(&self.keys[start..], order).truncated(len);
            let workers = self.workers_for_len(len);
            let mut writer = RowWriter {
                out,
                keys,
                values: StridedValues { stride: 1, ..values.offset_by(start) },
                order,
            };
            if !select_without_scratch(ranks, k, rules, &mut writer) {
                let ranks = ranks.with_upcoming_keys(self.upcoming_keys(len, following));
                self.run_on(workers, || select_with_scratch(ranks, k, rules, workers, writer));
            }
        }
        len.min(k)
    }

    /// Returns the keys to prefetch while this thread selects from a segment of `len` keys. They are the keys
    /// of the first segment in `following`, or an empty slice if there is none, if the call uses no
    /// prefetcher, or if the current segment is split among threads.
    pub(super) fn upcoming_keys(&self, len: usize, following: Range<usize>) -> &[K] {
        let is_prefetched =
            self.uses_prefetcher && self.workers_for_len(len) == SegmentWorkers::CallingThread;
        let Some(next) = following.iter().next().filter(|_| is_prefetched) else { return &[] };
        let HostSegment { start, len, .. } = self.shape.segment(next);
        // An empty segment may start beyond the buffer.
        &self.keys.get(start..).unwrap_or_default()[..len]
    }

    pub(super) fn workers_for_len(&self, len: usize) -> SegmentWorkers {
        SegmentWorkers::for_segment(len, self.shape.total_keys, self.thread_count)
    }

    /// Runs `work`, with the pool installed if `workers` asks for it, so that `work` can split a segment
    /// among threads.
    pub(super) fn run_on<T: Send>(&self, workers: SegmentWorkers, work: impl FnOnce() -> T + Send) -> T {
        match workers {
            SegmentWorkers::CallingThread => work(),
            SegmentWorkers::Pool => self.pool.install(work),
        }
    }
}
