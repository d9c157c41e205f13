//! The loop over the batches of a thread's segments.

use super::context::Context;
use crate::cpu::batch::{
    Batch, BatchSelector, Extremes, LANES, Method, Options, Padding, Searched, sort_by_index,
};
use crate::cpu::io::output::{Row, RowsOut, StridedValues};
use crate::cpu::runtime::prefetch::{LINE, Prefetcher};
use crate::cpu::runtime::scratch::Pooled;
use crate::cpu::runtime::simd::{Simd, Vectorized, dispatch};
use crate::key::Key;
use crate::validate::HostSegment;
use core::range::Range;

impl<K: Key<Ordered: Pooled>> Context<'_, '_, K> {
    /// Selects from short segments, [several at once](crate::cpu::batch). It is not inlined, so that other
    /// calls do not reserve its stack.
    #[inline(never)]
    pub(super) fn in_batches(
        &self,
        method: Method,
        segments: Range<usize>,
        out: RowsOut<'_, K>,
        copy: &mut Vec<K::Ordered>,
    ) {
        if self.eligibility.has_all_keys() && out.kth.is_none() {
            dispatch(InBatches::<_, false> { context: self, method, segments, out, copy });
        } else {
            dispatch(InBatches::<_, true> { context: self, method, segments, out, copy });
        }
    }

    /// Prefetches the fronts of the segments of a batch. The hardware does not foresee where these lie.
    #[inline(never)]
    fn prefetch_rows(&self, segments: Range<usize>) {
        // More of each was no faster.
        const BYTES: usize = 4 * LINE;
        let lanes = &mut [HostSegment { start: 0, len: 0, k: 0 }; LANES][..segments.iter().len()];
        self.shape.look_up(segments.start, lanes);
        for &mut HostSegment { start, len, .. } in lanes {
            Prefetcher::new(&self.keys[start..][..len], BYTES).step();
        }
    }

    /// Selects from the `given` batch, and writes its rows.
    #[inline(always)]
    pub(super) fn batch<const HAS_OPTIONS: bool>(
        &self,
        simd: impl Simd,
        (given, place): (Batch<'_, K>, Place<'_>),
        BatchMemory { selector, searched, copy, worst }: &mut BatchMemory<'_, K::Ordered>,
        out: &mut RowsOut<'_, K>,
    ) {
        let (&Context { rules, pitches, eligibility, .. }, Place { first, row, .. }) = (self, place);
        let options = HAS_OPTIONS.then_some(Options { given: &given, first, eligibility, worst: *worst });
        let batch = match &options {
            Some(options) => options.before(simd, (searched, place.is_new), copy),
            None => given,
        };
        let (indices, mut counts) = (selector.select(simd, batch), given.extremes.items);
        if let Some(options) = &options {
            counts = options.after(&batch, (indices, rules), (&mut out.kth, row));
        } else if !rules.by_index && !rules.selects_in_output_order() {
            given.reverse_ties(counts, indices);
        }
        if rules.by_index {
            sort_by_index(counts, indices);
        }
        out.row = Row::of(row, pitches);
        let padding = self.finish.and_then(|finish| finish.padding(self.shape));
        let padding = padding.map(|(key, index, places)| Padding { key, index, places });
        let is_padded =
            out.write_batch(pitches, (given, indices, counts), (place.inputs, place.values), padding);
        if let Some(finish) = self.finish {
            finish.rows(first, (place.inputs, &counts, is_padded), pitches, out);
        }
    }
}

/// Where a batch stands in its call.
#[derive(Clone, Copy)]
pub(super) struct Place<'p> {
    /// The number of its first segment.
    pub(super) first: usize,
    /// That of its first row among those of the task.
    pub(super) row: usize,
    /// Where its segments lie in the `values`.
    pub(super) inputs: &'p [HostSegment],
    pub(super) values: StridedValues<'p>,
    /// Whether its segments differ from those of the batch before.
    pub(super) is_new: bool,
}

/// What a thread keeps from one batch to the next.
pub(super) struct BatchMemory<'m, R> {
    selector: BatchSelector<R>,
    searched: Searched,
    copy: &'m mut Vec<R>,
    worst: R,
}

impl<'m, R: Pooled> BatchMemory<'m, R> {
    #[inline(always)]
    pub(super) fn new<K: Key<Ordered = R>>(
        method: Method,
        context: &Context<'_, '_, K>,
        copy: &'m mut Vec<R>,
    ) -> Self {
        let (keys, worst) = (context.keys, bytemuck::cast(context.order.worst::<K>()));
        Self { selector: BatchSelector::new(method, keys), searched: Searched::new(), copy, worst }
    }
}

/// The work of [`Context::in_batches`].
///
/// The loop is compiled for the vector unit as a whole. With a dispatch for each batch, as in
/// [`indirect`](super::indirect), rows of 4 or 8 keys took 1.13 times as long. With a branch for the
/// options they took 1.5 times as long.
struct InBatches<'r, 'c, 'a, 'o, K: Key<Ordered: Pooled>, const HAS_OPTIONS: bool> {
    context: &'r Context<'c, 'a, K>,
    method: Method,
    segments: Range<usize>,
    out: RowsOut<'o, K>,
    copy: &'r mut Vec<K::Ordered>,
}

impl<K: Key<Ordered: Pooled>, const HAS_OPTIONS: bool> Vectorized
    for InBatches<'_, '_, '_, '_, K, HAS_OPTIONS>
{
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { context, method, segments, mut out, copy } = self;
        let Context { values: StridedValues { stride, .. }, order, rules, shape, prefetches, .. } = *context;
        let mut memory = BatchMemory::new(method, context, copy);
        let mut lanes = [HostSegment { start: 0, len: 0, k: 0 }; LANES];
        let (mut extremes, mut holds_first_segments) = (Extremes::default(), false);
        let is_scattered = prefetches && shape.is_scattered();
        for first in segments.iter().step_by(LANES) {
            let lanes = &mut lanes[..LANES.min(segments.end - first)];
            // Looking up a short segment takes as long as selecting from it. So a batch reuses the first
            // segments of the call if it can. Their starts then count from element `base` of the
            // keys and values.
            let base = shape.repeats_first_segments(first, lanes.len());
            let is_new = !(base.is_some() && holds_first_segments && lanes.len() == LANES);
            if is_new {
                let lookup = if base.is_some() { 0 } else { first };
                shape.look_up(lookup, lanes);
                (extremes, holds_first_segments) = (Extremes::of(lanes), base.is_some());
            }
            let base = base.unwrap_or(0);
            if is_scattered {
                context.prefetch_rows((first + LANES..segments.end.min(first + 2 * LANES)).into());
            }
            // Empty segments may start beyond the buffer.
            let keys = context.keys.get(base..).unwrap_or_default();
            let batch = Batch {
                keys,
                segments: lanes,
                stride,
                extremes: &extremes,
                order,
                ties: rules.ties,
                prefetches,
            };
            let place = Place {
                first,
                row: first - segments.start,
                inputs: lanes,
                values: context.values.skip(base),
                is_new,
            };
            context.batch::<HAS_OPTIONS>(simd, (batch, place), &mut memory, &mut out);
        }
    }
}
