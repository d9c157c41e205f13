//! The loop over the batches of a thread's segments.

use super::context::Context;
use crate::cpu::batch::{Batch, BatchItems, BatchSelector, Extremes, LANES, Method};
use crate::cpu::io::output::{Row, RowsOut, StridedValues};
use crate::cpu::runtime::prefetch::{LINE, Prefetcher};
use crate::cpu::runtime::scratch::Pooled;
use crate::cpu::runtime::simd::{Simd, Vectorized, dispatch};
use crate::key::Key;
use crate::validate::HostSegment;
use core::ops::Range;

impl<K: Key<Ordered: Pooled>> Context<'_, '_, K> {
    /// Selects from short segments, [several at once](crate::cpu::batch). It is not inlined, so that other
    /// calls do not reserve its stack.
    #[inline(never)]
    pub(super) fn in_batches(&self, method: Method, segments: Range<usize>, out: RowsOut<'_, K>) {
        dispatch(InBatches { context: self, method, segments, out });
    }

    /// Prefetches the fronts of the segments of a batch. The hardware does not foresee where these lie.
    #[inline(never)]
    fn prefetch_rows(&self, segments: Range<usize>) {
        // More of each was no faster.
        const BYTES: usize = 4 * LINE;
        let lanes = &mut [HostSegment { start: 0, len: 0, k: 0 }; LANES][..segments.len()];
        self.shape.look_up(segments.start, lanes);
        for &mut HostSegment { start, len, .. } in lanes {
            Prefetcher::new(&self.keys[start..][..len], BYTES).step();
        }
    }

    /// Writes the rows of the batch that starts with segment `first`. `out` starts with the row of segment
    /// `task_start`.
    ///
    /// The segments of `items` say where the keys lie in `keys`, and `inputs` where the values lie in
    /// `values`.
    #[inline(always)]
    pub(super) fn write_batch(
        &self,
        first: usize,
        task_start: usize,
        (items, keys): (BatchItems<'_>, &[K]),
        (inputs, values): (&[HostSegment], StridedValues<'_>),
        out: &mut RowsOut<'_, K>,
    ) {
        out.row = Row::of(first - task_start, self.pitches);
        out.write_batch(self.pitches, items, keys, inputs, values);
        if self.finish.is_some() {
            for (number, segment) in (first..).zip(inputs) {
                out.row = Row::of(number - task_start, self.pitches);
                self.finish_row(number, segment.len.min(segment.k), segment.k, out);
            }
        }
    }
}

/// The work of [`Context::in_batches`].
///
/// The loop is compiled for the vector unit as a whole. With a dispatch for each batch, as in
/// [`indirect`](super::indirect), rows of 4 or 8 keys took 1.13 times as long.
struct InBatches<'r, 'c, 'a, 'o, K: Key<Ordered: Pooled>> {
    context: &'r Context<'c, 'a, K>,
    method: Method,
    segments: Range<usize>,
    out: RowsOut<'o, K>,
}

impl<K: Key<Ordered: Pooled>> Vectorized for InBatches<'_, '_, '_, '_, K> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { context, method, segments, mut out } = self;
        let Context { values: StridedValues { stride, .. }, order, rules, shape, prefetches, .. } = *context;
        let mut selector = BatchSelector::new(method, context.keys);
        let mut lanes = [HostSegment { start: 0, len: 0, k: 0 }; LANES];
        let (mut extremes, mut holds_first_segments) = (Extremes::default(), false);
        let is_scattered = prefetches && shape.is_scattered();
        for first in segments.clone().step_by(LANES) {
            let lanes = &mut lanes[..LANES.min(segments.end - first)];
            // Looking up a short segment takes as long as selecting from it. So a batch reuses the first
            // segments of the call if it can. Their starts then count from element `base` of the
            // keys and values.
            let base = shape.repeats_first_segments(first, lanes.len());
            if !(base.is_some() && holds_first_segments) {
                let lookup = if base.is_some() { 0 } else { first };
                shape.look_up(lookup, lanes);
                (extremes, holds_first_segments) = (Extremes::of(lanes), base.is_some());
            }
            let base = base.unwrap_or(0);
            if is_scattered {
                context.prefetch_rows(first + LANES..segments.end.min(first + 2 * LANES));
            }
            // Empty segments may start beyond the buffer.
            let keys = context.keys.get(base..).unwrap_or_default();
            let batch =
                Batch { keys, segments: lanes, stride, extremes, order, ties: rules.ties, prefetches };
            let items = selector.select(simd, batch, rules);
            context.write_batch(
                first,
                segments.start,
                (items, keys),
                (lanes, context.values.skip(base)),
                &mut out,
            );
        }
    }
}
