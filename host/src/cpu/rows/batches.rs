//! The loop that selects from a thread's segments one [batch](crate::cpu::batch) at a time.

use super::context::SelectionContext;
use crate::cpu::batch::{
    Batch, BatchMethod, BatchOptions, BatchSelector, BatchShape, RowPadding, SEGMENTS_PER_BATCH,
    SearchedSegments, sort_by_index,
};
use crate::cpu::io::output::{OutputBuffers, RowPosition, StridedValues};
use crate::cpu::runtime::prefetch::{CACHE_LINE_BYTES, Prefetcher};
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use crate::key::Key;
use crate::validate::HostSegment;
use core::range::Range;

impl<K: Key<Ordered: RankWithScratch>> SelectionContext<'_, '_, K> {
    /// The loop of [`SelectionPath::Batches`](super::SelectionPath::Batches). It is not inlined, so that
    /// calls on other paths do not reserve its large stack frame.
    #[inline(never)]
    pub(super) fn select_in_batches(
        &self,
        method: BatchMethod,
        segments: Range<usize>,
        out: OutputBuffers<'_, K>,
        key_copy: &mut Vec<K::Ordered>,
    ) {
        if self.eligibility.is_plain_selection() && out.kth.is_none() {
            dispatch(SelectInBatchesOp::<_, false> { context: self, method, segments, out, key_copy });
        } else {
            dispatch(SelectInBatchesOp::<_, true> { context: self, method, segments, out, key_copy });
        }
    }

    /// Prefetches the start of each segment of a batch. The hardware cannot predict where scattered segments
    /// are.
    #[inline(never)]
    fn prefetch_segments(&self, segments: Range<usize>) {
        // Prefetching more of each segment was no faster.
        const BYTES_PER_SEGMENT: usize = 4 * CACHE_LINE_BYTES;
        let batch_segments =
            &mut [HostSegment { start: 0, len: 0, k: 0 }; SEGMENTS_PER_BATCH][..segments.iter().len()];
        self.shape.look_up_segments(segments.start, batch_segments);
        for &mut HostSegment { start, len, .. } in batch_segments {
            Prefetcher::new(&self.keys[start..][..len], BYTES_PER_SEGMENT).step();
        }
    }

    /// Selects from the batch `input`, and writes and finishes its rows. `HAS_OPTIONS` must be true if the
    /// call has options that change the selection, or outputs the k-th key.
    #[inline(always)]
    pub(super) fn select_batch<const HAS_OPTIONS: bool>(
        &self,
        simd: impl Simd,
        input: Batch<'_, K>,
        location: BatchLocation<'_>,
        scratch: &mut BatchScratch<'_, K::Ordered>,
        out: &mut OutputBuffers<'_, K>,
    ) {
        let BatchScratch { selector, searched_segments, key_copy, worst_key_bits } = scratch;
        let SelectionContext { rules, pitches, eligibility, .. } = *self;
        let BatchLocation { first_segment, first_row, input_segments, values, has_new_segments } = location;
        let options = HAS_OPTIONS.then_some(BatchOptions {
            input: &input,
            first_segment,
            eligibility,
            worst_key_bits: *worst_key_bits,
        });
        let searched = match &options {
            Some(options) => options.prepare_batch(simd, searched_segments, has_new_segments, key_copy),
            None => input,
        };
        let indices = selector.select(simd, searched);
        let mut counts = input.shape.item_counts;
        if let Some(options) = &options {
            counts = options.finish_batch(&searched, indices, rules, &mut out.kth, first_row);
        } else if !rules.sorts_by_index && !rules.selects_in_output_order() {
            input.reverse_ties(counts, indices);
        }
        if rules.sorts_by_index {
            sort_by_index(counts, indices);
        }
        out.current_row = RowPosition::new(first_row, pitches);
        let padding = self.finisher.and_then(|finisher| finisher.uniform_padding(self.shape));
        let padding = padding.map(|(key, index, padded_len)| RowPadding { key, index, padded_len });
        let is_padded = out.write_batch(pitches, (input, indices, counts), (input_segments, values), padding);
        if let Some(finisher) = self.finisher {
            finisher.finish_rows(first_segment, input_segments, &counts, is_padded, pitches, out);
        }
    }
}

/// The location of a batch within its call.
#[derive(Clone, Copy)]
pub(super) struct BatchLocation<'p> {
    /// The index of the batch's first segment in the call.
    pub(super) first_segment: usize,
    /// The index of the batch's first row in the outputs of its task.
    pub(super) first_row: usize,
    /// The locations of the segments relative to `values`. They differ from the batch's own segments if the
    /// keys were gathered.
    pub(super) input_segments: &'p [HostSegment],
    pub(super) values: StridedValues<'p>,
    /// False if the batch has the same starts, lengths and `k`s as the previous batch, so that anything
    /// derived from them can be reused.
    pub(super) has_new_segments: bool,
}

/// The buffers that a thread reuses from one batch to the next.
pub(super) struct BatchScratch<'m, R> {
    selector: BatchSelector<R>,
    searched_segments: SearchedSegments,
    key_copy: &'m mut Vec<R>,
    worst_key_bits: R,
}

impl<'m, R: RankWithScratch> BatchScratch<'m, R> {
    #[inline(always)]
    pub(super) fn new<K: Key<Ordered = R>>(
        method: BatchMethod,
        context: &SelectionContext<'_, '_, K>,
        key_copy: &'m mut Vec<R>,
    ) -> Self {
        let keys = context.keys;
        let worst_key_bits = bytemuck::cast(context.order.worst_key::<K>());
        Self {
            selector: BatchSelector::new(method, keys),
            searched_segments: SearchedSegments::new(),
            key_copy,
            worst_key_bits,
        }
    }
}

/// The loop of [`SelectionContext::select_in_batches`]. It passes `HAS_OPTIONS` on to
/// [`SelectionContext::select_batch`].
///
/// The whole loop is inside one [`dispatch`]. With a dispatch for each batch, as in
/// [`indirect`](super::indirect), rows of 4 or 8 keys took 1.13 times as long. With a run-time branch instead
/// of `HAS_OPTIONS`, they took 1.5 times as long.
struct SelectInBatchesOp<'r, 'c, 'a, 'o, K: Key<Ordered: RankWithScratch>, const HAS_OPTIONS: bool> {
    context: &'r SelectionContext<'c, 'a, K>,
    method: BatchMethod,
    segments: Range<usize>,
    out: OutputBuffers<'o, K>,
    key_copy: &'r mut Vec<K::Ordered>,
}

impl<K: Key<Ordered: RankWithScratch>, const HAS_OPTIONS: bool> SimdOp
    for SelectInBatchesOp<'_, '_, '_, '_, K, HAS_OPTIONS>
{
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { context, method, segments, mut out, key_copy } = self;
        let SelectionContext {
            values: StridedValues { stride, .. },
            order,
            rules,
            shape,
            uses_prefetcher,
            ..
        } = *context;
        let mut scratch = BatchScratch::new(method, context, key_copy);
        let mut batch_segments = [HostSegment { start: 0, len: 0, k: 0 }; SEGMENTS_PER_BATCH];
        let mut batch_shape = BatchShape::default();
        // Whether `batch_segments` and `batch_shape` describe the first segments of the call.
        let mut holds_first_segments = false;
        let is_scattered = uses_prefetcher && shape.has_scattered_rows();
        for first_segment in segments.iter().step_by(SEGMENTS_PER_BATCH) {
            let batch_segments = &mut batch_segments[..SEGMENTS_PER_BATCH.min(segments.end - first_segment)];
            // Looking up a short segment takes as long as selecting from it. If this batch is the call's
            // first segments shifted by `base` elements, it therefore reuses their `HostSegment`s, and shifts
            // the keys and values instead.
            let base = shape.offset_if_layout_repeats(first_segment, batch_segments.len());
            let has_new_segments =
                !(base.is_some() && holds_first_segments && batch_segments.len() == SEGMENTS_PER_BATCH);
            if has_new_segments {
                let first_to_look_up = if base.is_some() { 0 } else { first_segment };
                shape.look_up_segments(first_to_look_up, batch_segments);
                (batch_shape, holds_first_segments) =
                    (BatchShape::from_segments(batch_segments), base.is_some());
            }
            let base = base.unwrap_or(0);
            if is_scattered {
                context.prefetch_segments(
                    (first_segment + SEGMENTS_PER_BATCH
                        ..segments.end.min(first_segment + 2 * SEGMENTS_PER_BATCH))
                        .into(),
                );
            }
            // Empty segments may start beyond the buffer.
            let keys = context.keys.get(base..).unwrap_or_default();
            let batch = Batch {
                keys,
                segments: batch_segments,
                stride,
                shape: &batch_shape,
                order,
                ties: rules.ties,
                uses_prefetcher,
            };
            let location = BatchLocation {
                first_segment,
                first_row: first_segment - segments.start,
                input_segments: batch_segments,
                values: context.values.offset_by(base),
                has_new_segments,
            };
            context.select_batch::<HAS_OPTIONS>(simd, batch, location, &mut scratch, &mut out);
        }
    }
}
