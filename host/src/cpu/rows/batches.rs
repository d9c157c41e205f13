//! The loop over the batches of a thread's segments.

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
    /// Selects from short segments, [several at once](crate::cpu::batch). It is not inlined, so that other
    /// calls do not reserve its stack.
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

    /// Prefetches the fronts of the segments of a batch. The hardware does not foresee where these lie.
    #[inline(never)]
    fn prefetch_rows(&self, segments: Range<usize>) {
        // More of each was no faster.
        const BYTES_PER_SEGMENT: usize = 4 * CACHE_LINE_BYTES;
        let lanes =
            &mut [HostSegment { start: 0, len: 0, k: 0 }; SEGMENTS_PER_BATCH][..segments.iter().len()];
        self.shape.look_up_segments(segments.start, lanes);
        for &mut HostSegment { start, len, .. } in lanes {
            Prefetcher::new(&self.keys[start..][..len], BYTES_PER_SEGMENT).step();
        }
    }

    /// Selects from the `given` batch, and writes its rows.
    #[inline(always)]
    pub(super) fn select_batch<const HAS_OPTIONS: bool>(
        &self,
        simd: impl Simd,
        (given, place): (Batch<'_, K>, BatchLocation<'_>),
        BatchScratch { selector, searched_segments, key_copy, worst_key_bits }: &mut BatchScratch<
            '_,
            K::Ordered,
        >,
        out: &mut OutputBuffers<'_, K>,
    ) {
        let (
            &SelectionContext { rules, pitches, eligibility, .. },
            BatchLocation { first_segment, first_row, .. },
        ) = (self, place);
        let options = HAS_OPTIONS.then_some(BatchOptions {
            input: &given,
            first_segment,
            eligibility,
            worst_key_bits: *worst_key_bits,
        });
        let batch = match &options {
            Some(options) => {
                options.prepare_batch(simd, (searched_segments, place.has_new_segments), key_copy)
            }
            None => given,
        };
        let (indices, mut counts) = (selector.select(simd, batch), given.shape.item_counts);
        if let Some(options) = &options {
            counts = options.finish_batch(&batch, (indices, rules), (&mut out.kth, first_row));
        } else if !rules.sorts_by_index && !rules.selects_in_output_order() {
            given.reverse_ties(counts, indices);
        }
        if rules.sorts_by_index {
            sort_by_index(counts, indices);
        }
        out.current_row = RowPosition::new(first_row, pitches);
        let padding = self.finisher.and_then(|finish| finish.uniform_padding(self.shape));
        let padding = padding.map(|(key, index, padded_len)| RowPadding { key, index, padded_len });
        let is_padded =
            out.write_batch(pitches, (given, indices, counts), (place.input_segments, place.values), padding);
        if let Some(finish) = self.finisher {
            finish.finish_rows(first_segment, (place.input_segments, &counts, is_padded), pitches, out);
        }
    }
}

/// Where a batch stands in its call.
#[derive(Clone, Copy)]
pub(super) struct BatchLocation<'p> {
    /// The number of its first segment.
    pub(super) first_segment: usize,
    /// That of its first row among those of the task.
    pub(super) first_row: usize,
    /// Where its segments lie in the `values`.
    pub(super) input_segments: &'p [HostSegment],
    pub(super) values: StridedValues<'p>,
    /// Whether its segments differ from those of the batch before.
    pub(super) has_new_segments: bool,
}

/// What a thread keeps from one batch to the next.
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
        let (keys, worst_key_bits) = (context.keys, bytemuck::cast(context.order.worst_key::<K>()));
        Self {
            selector: BatchSelector::new(method, keys),
            searched_segments: SearchedSegments::new(),
            key_copy,
            worst_key_bits,
        }
    }
}

/// The work of [`SelectionContext::select_in_batches`].
///
/// The loop is compiled for the vector unit as a whole. With a dispatch for each batch, as in
/// [`indirect`](super::indirect), rows of 4 or 8 keys took 1.13 times as long. With a branch for the
/// options they took 1.5 times as long.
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
        let mut memory = BatchScratch::new(method, context, key_copy);
        let mut lanes = [HostSegment { start: 0, len: 0, k: 0 }; SEGMENTS_PER_BATCH];
        let (mut extremes, mut holds_first_segments) = (BatchShape::default(), false);
        let is_scattered = uses_prefetcher && shape.has_scattered_rows();
        for first_segment in segments.iter().step_by(SEGMENTS_PER_BATCH) {
            let lanes = &mut lanes[..SEGMENTS_PER_BATCH.min(segments.end - first_segment)];
            // Looking up a short segment takes as long as selecting from it. So a batch reuses the first
            // segments of the call if it can. Their starts then count from element `base` of the
            // keys and values.
            let base = shape.offset_if_layout_repeats(first_segment, lanes.len());
            let has_new_segments =
                !(base.is_some() && holds_first_segments && lanes.len() == SEGMENTS_PER_BATCH);
            if has_new_segments {
                let lookup = if base.is_some() { 0 } else { first_segment };
                shape.look_up_segments(lookup, lanes);
                (extremes, holds_first_segments) = (BatchShape::from_segments(lanes), base.is_some());
            }
            let base = base.unwrap_or(0);
            if is_scattered {
                context.prefetch_rows(
                    (first_segment + SEGMENTS_PER_BATCH
                        ..segments.end.min(first_segment + 2 * SEGMENTS_PER_BATCH))
                        .into(),
                );
            }
            // Empty segments may start beyond the buffer.
            let keys = context.keys.get(base..).unwrap_or_default();
            let batch = Batch {
                keys,
                segments: lanes,
                stride,
                shape: &extremes,
                order,
                ties: rules.ties,
                uses_prefetcher,
            };
            let place = BatchLocation {
                first_segment,
                first_row: first_segment - segments.start,
                input_segments: lanes,
                values: context.values.offset_by(base),
                has_new_segments,
            };
            context.select_batch::<HAS_OPTIONS>(simd, (batch, place), &mut memory, &mut out);
        }
    }
}
