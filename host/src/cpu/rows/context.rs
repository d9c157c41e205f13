//! What the rows of a call share, and the steps for a single row.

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

/// Everything the rows of a call share.
pub(super) struct SelectionContext<'c, 'a, K: Key<Ordered: RankWithScratch>> {
    pub(super) keys: &'a [K],
    /// Its bytes are empty if the call has no values. The keys have the same stride.
    pub(super) values: StridedValues<'a>,
    pub(super) order: RankOrder<K::Ordered>,
    pub(super) rules: SelectionRules,
    pub(super) finisher: Option<&'c RowFinisher<'a, K>>,
    pub(super) eligibility: &'c HostEligibility<'a>,
    pub(super) path: SelectionPath,
    pub(super) pitches: OutputPitches,
    pub(super) shape: &'c HostShape<'a>,
    pub(super) pool: &'c Pool,
    /// Threads that share the work, the calling one among them.
    pub(super) thread_count: usize,
    /// A thread takes a multiple of this many segments at a time.
    pub(super) grain_size: usize,
    /// The remaining segments, divided by this, are the most that a thread takes if it takes more than
    /// `grain_size`.
    pub(super) task_size_divisor: usize,
    /// Whether a [`Prefetcher`](crate::cpu::runtime::prefetch::Prefetcher) loads the next segments.
    pub(super) uses_prefetcher: bool,
}

impl<K: Key<Ordered: RankWithScratch>> SelectionContext<'_, '_, K> {
    pub(super) fn select_row_by_row(&self, segments: Range<usize>, mut out: OutputBuffers<'_, K>) {
        for (row, segment) in segments.iter().enumerate() {
            out.current_row = RowPosition::new(row, self.pitches);
            let found = self.shape.segment(segment);
            let items = self.select_segment(found, Range { start: segment + 1, ..segments }, &mut out);
            self.finish_row(segment, items, found.k, &mut out);
        }
    }

    /// Finishes the row of segment `segment`, which has `items` of its `k` items, if the call asks for more
    /// than these.
    #[inline(always)]
    pub(super) fn finish_row(&self, segment: usize, items: usize, k: usize, out: &mut OutputBuffers<'_, K>) {
        if let Some(finish) = self.finisher {
            finish.finish_row(segment, items, k, out);
        }
    }

    /// Selects from a segment whose keys lie side by side, in the order of the keys, and says how many items
    /// there are. This thread selects from the segments `following` next.
    fn select_segment(
        &self,
        HostSegment { start, len, k }: HostSegment,
        following: Range<usize>,
        out: &mut OutputBuffers<'_, K>,
    ) -> usize {
        if len > 0 && k > 0 {
            let keys = &self.keys[start..start + len];
            let Self { order, rules, values, .. } = *self;
            let (ranks, workers) =
                (SegmentRanks::new(&self.keys[start..], order).truncated(len), self.workers_for_len(len));
            let mut sink = RowWriter {
                out,
                keys,
                values: StridedValues { stride: 1, ..values.offset_by(start) },
                order,
            };
            if !select_without_scratch(ranks, k, rules, &mut sink) {
                let ranks = ranks.with_upcoming_keys(self.upcoming_keys(len, following));
                self.run_on(workers, || select_with_scratch(ranks, k, rules, workers, sink));
            }
        }
        len.min(k)
    }

    /// The keys to prefetch while this thread selects from a segment of `len` keys: those of the first of the
    /// segments `following`.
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

    /// Does work on one segment where all of `workers` can share it.
    pub(super) fn run_on<T: Send>(&self, workers: SegmentWorkers, work: impl FnOnce() -> T + Send) -> T {
        match workers {
            SegmentWorkers::CallingThread => work(),
            SegmentWorkers::Pool => self.pool.install(work),
        }
    }
}
