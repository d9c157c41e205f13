//! What the rows of a call share, and the steps for a single row.

use super::path::Path;
use crate::cpu::io::eligible::Eligibility;
use crate::cpu::io::finish::Finish;
use crate::cpu::io::output::{Pitches, Row, RowSink, RowsOut, StridedValues};
use crate::cpu::ranks::{Order, Ranks};
use crate::cpu::rules::Rules;
use crate::cpu::runtime::parallel::Pool;
use crate::cpu::runtime::scratch::Pooled;
use crate::cpu::runtime::workers::Workers;
use crate::cpu::segment::select::{select_with_scratch, select_without_scratch};
use crate::key::Key;
use crate::validate::{HostSegment, HostShape};
use core::range::Range;

/// Everything the rows of a call share.
pub(super) struct Context<'c, 'a, K: Key<Ordered: Pooled>> {
    pub(super) keys: &'a [K],
    /// Its bytes are empty if the call has no values. The keys have the same stride.
    pub(super) values: StridedValues<'a>,
    pub(super) order: Order<K::Ordered>,
    pub(super) rules: Rules,
    pub(super) finish: Option<&'c Finish<'a, K>>,
    pub(super) eligibility: &'c Eligibility<'a>,
    pub(super) path: Path,
    pub(super) pitches: Pitches,
    pub(super) shape: &'c HostShape<'a>,
    pub(super) pool: &'c Pool,
    /// Threads that share the work, the calling one among them.
    pub(super) threads: usize,
    /// A thread takes a multiple of this many segments at a time.
    pub(super) grain: usize,
    /// The remaining segments, divided by this, are the most that a thread takes if it takes more than
    /// `grain`.
    pub(super) shares: usize,
    /// Whether a [`Prefetcher`](crate::cpu::runtime::prefetch::Prefetcher) loads the next segments.
    pub(super) prefetches: bool,
}

impl<K: Key<Ordered: Pooled>> Context<'_, '_, K> {
    pub(super) fn row_by_row(&self, segments: Range<usize>, mut out: RowsOut<'_, K>) {
        for (row, segment) in segments.iter().enumerate() {
            out.row = Row::of(row, self.pitches);
            let found = self.shape.segment(segment);
            let items = self.segment(found, Range { start: segment + 1, ..segments }, &mut out);
            self.finish_row(segment, items, found.k, &mut out);
        }
    }

    /// Finishes the row of segment `segment`, which has `items` of its `k` items, if the call asks for more
    /// than these.
    #[inline(always)]
    pub(super) fn finish_row(&self, segment: usize, items: usize, k: usize, out: &mut RowsOut<'_, K>) {
        if let Some(finish) = self.finish {
            finish.row(segment, items, k, out);
        }
    }

    /// Selects from a segment whose keys lie side by side, in the order of the keys, and says how many items
    /// there are. This thread selects from the segments `following` next.
    fn segment(
        &self,
        HostSegment { start, len, k }: HostSegment,
        following: Range<usize>,
        out: &mut RowsOut<'_, K>,
    ) -> usize {
        if len > 0 && k > 0 {
            let keys = &self.keys[start..start + len];
            let Self { order, rules, values, .. } = *self;
            let (ranks, workers) = (Ranks::new(&self.keys[start..], order).prefix(len), self.workers(len));
            let mut sink =
                RowSink { out, keys, values: StridedValues { stride: 1, ..values.skip(start) }, order };
            if !select_without_scratch(ranks, k, rules, &mut sink) {
                let ranks = ranks.followed_by(self.upcoming(len, following));
                self.on(workers, || select_with_scratch(ranks, k, rules, workers, sink));
            }
        }
        len.min(k)
    }

    /// The keys to prefetch while this thread selects from a segment of `len` keys: those of the first of the
    /// segments `following`.
    pub(super) fn upcoming(&self, len: usize, following: Range<usize>) -> &[K] {
        let is_prefetched = self.prefetches && self.workers(len) == Workers::One;
        let Some(next) = following.iter().next().filter(|_| is_prefetched) else { return &[] };
        let HostSegment { start, len, .. } = self.shape.segment(next);
        // An empty segment may start beyond the buffer.
        &self.keys.get(start..).unwrap_or_default()[..len]
    }

    pub(super) fn workers(&self, len: usize) -> Workers {
        Workers::of(len, self.shape.total_keys, self.threads)
    }

    /// Does work on one segment where all of `workers` can share it.
    pub(super) fn on<T: Send>(&self, workers: Workers, work: impl FnOnce() -> T + Send) -> T {
        match workers {
            Workers::One => work(),
            Workers::Pool => self.pool.install(work),
        }
    }
}
