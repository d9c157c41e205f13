//! The loop over the batches of a thread's segments.

use super::Context;
use crate::cpu::batch::{self, Batch, Extremes, LANES, Method};
use crate::cpu::batch_items::BatchItems;
use crate::cpu::output::{Row, RowsOut};
use crate::cpu::scratch::Pooled;
use crate::cpu::simd::{Simd, Vectorized, dispatch};
use crate::cpu::tournament;
use crate::cpu::transposed::Transposed;
use crate::key::Key;
use crate::validate::HostSegment;
use core::ops::Range;

impl<K: Key<Ordered: Pooled>> Context<'_, '_, K> {
    /// Selects from short segments, [several at once](batch). It is not inlined, so that other calls do not reserve its stack.
    #[inline(never)]
    pub(super) fn in_batches(&self, method: Method, segments: Range<usize>, out: RowsOut<'_, K>) {
        dispatch(InBatches { context: self, method, segments, out });
    }
}

/// The work of [`Context::in_batches`].
///
/// The loop is compiled for the vector unit as a whole: with so few keys, choosing the code for each segment takes as long as selecting.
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
        let Context { order, rules, pitches, shape, prefetches, .. } = *context;
        let mut transposed = (method == Method::Transposed).then(|| Transposed::new(context.keys));
        let mut indices = [[0; LANES]; batch::MAX_K];
        let mut lanes = [HostSegment { start: 0, len: 0, k: 0 }; LANES];
        let (input_pitch, mut extremes) = (shape.uniform_pitch(), Extremes::default());
        for first in segments.clone().step_by(LANES) {
            let lanes = &mut lanes[..LANES.min(segments.end - first)];
            // Looking up a short row takes as long as selecting from it. So uniform batches reuse the segments of the call's first batch, whose
            // starts then count from element `base` of the keys and values.
            let (lookup, base) = input_pitch.map_or((first, 0), |pitch| (0, first.saturating_mul(pitch)));
            if input_pitch.is_none() || first == segments.start {
                (lookup..).zip(&mut *lanes).for_each(|(number, lane)| *lane = shape.segment(number));
                extremes = Extremes::of(lanes);
            }
            // Empty rows may start beyond the buffer.
            let keys = context.keys.get(base..).unwrap_or_default();
            let Extremes { shortest, longest, fewest_items, most_items } = extremes;
            let batch =
                Batch { keys, segments: lanes, shortest, longest, order, ties: rules.ties, prefetches };
            let indices = &mut indices[..most_items];
            let found = match &mut transposed {
                Some(transposed) => transposed.select(simd, batch, indices),
                None => tournament::select(batch, indices),
            };
            if found != [most_items as u16; LANES] {
                batch.select_zeros(found, indices);
            }
            if rules.by_index || !rules.selects_in_output_order() {
                batch.reorder(rules.by_index, indices);
            }
            out.row = Row::of(first - segments.start, pitches);
            let items = BatchItems { segments: lanes, indices, fewest_items };
            out.write_batch(pitches, items, keys, (context.values, base));
            if context.fill.is_some() || !context.index_map.is_none() {
                for (number, segment) in (first..).zip(lanes) {
                    out.row = Row::of(number - segments.start, pitches);
                    context.finish_row(number, segment.len.min(segment.k), segment.k, &mut out);
                }
            }
        }
    }
}
