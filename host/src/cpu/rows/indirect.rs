//! Selects in three steps: make the keys contiguous, select their positions with the usual methods, and write
//! the items at those positions.
//!
//! This path handles strided segments, except for transposed batches without options or a k-th key output. It
//! also handles contiguous segments that are not processed in batches, if the call has a mask, magnitudes,
//! skipped or always-selected keys, a k-th key output, or sorts by index. The last two steps work on a batch
//! of short segments, or on a single segment.

use super::batches::{BatchLocation, BatchScratch};
use super::context::SelectionContext;
use super::path::IndirectPath;
use super::scratch::IndirectScratch;
use crate::cpu::batch::{Batch, BatchShape};
use crate::cpu::io::eligible::SegmentRegions;
use crate::cpu::io::eligible::allowed::AllowedKeys;
use crate::cpu::io::eligible::copy::RankCopy;
use crate::cpu::io::eligible::searched::{KthPosition, SearchedKeys};
use crate::cpu::io::output::{OutputBuffers, RowPayload, RowPosition};
use crate::cpu::ranks::SegmentRanks;
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use crate::cpu::segment::kth;
use crate::cpu::segment::select::{select_allowed, select_indices};
use crate::key::Key;
use crate::validate::HostSegment;
use bytemuck::cast_slice;
use core::range::Range;

/// A segment that is processed on its own, instead of in a batch.
struct SingleSegment<'s, K: Key> {
    /// The index of the segment in the call.
    index: usize,
    /// The later segments of the same task, for prefetching.
    following_segments: Range<usize>,
    /// The location of the segment in the input.
    input: HostSegment,
    regions: SegmentRegions,
    /// The gathered keys, or else the input keys, starting at the segment's first key.
    keys: SegmentRanks<'s, K>,
    /// The distance between the segment's keys in `keys`. It is 1, except for strided keys with a sparse
    /// mask, which are not gathered.
    stride: usize,
}

impl<K: Key<Ordered: RankWithScratch>> SelectionContext<'_, '_, K> {
    /// The loop of [`SelectionPath::Indirect`](super::SelectionPath::Indirect). It is not inlined, so that
    /// calls on other paths do not reserve its large stack frame.
    #[inline(never)]
    pub(super) fn select_indirect(
        &self,
        path: IndirectPath,
        segments: Range<usize>,
        mut out: OutputBuffers<'_, K>,
        scratch: &mut IndirectScratch<K::Ordered>,
    ) {
        let IndirectScratch { segments: inputs, gather_buffer, rank_copy, batch_copy, positions } = scratch;
        let mut batch_scratch = path.batch_method.map(|method| BatchScratch::new(method, self, batch_copy));
        let batch_len = path.batch_len();
        let step_len = path.segments_per_step();
        for first in segments.iter().step_by(step_len) {
            inputs.clear();
            inputs.extend((first..segments.end.min(first + step_len)).map(|index| {
                let segment = self.shape.segment(index);
                // A segment with k = 0 is treated as empty, so that it is not copied.
                HostSegment { len: if segment.k == 0 { 0 } else { segment.len }, ..segment }
            }));
            let workers = self.workers_for_len(inputs[0].len);
            let (keys, locations, stride) = if path.segments_per_gather.is_some() {
                let (keys, locations) = self.run_on(workers, || {
                    gather_buffer.fill(cast_slice(self.keys), self.values.stride, inputs, workers)
                });
                (cast_slice(keys), locations, 1)
            } else {
                (self.keys, &inputs[..], self.values.stride)
            };
            let batches = inputs.chunks(batch_len).zip(locations.chunks(batch_len));
            for (first_segment, (input_segments, locations)) in (first..).step_by(batch_len).zip(batches) {
                let first_row = first_segment - segments.start;
                if let Some(batch_scratch) = &mut batch_scratch {
                    let &SelectionContext { order, rules, uses_prefetcher, values, .. } = self;
                    let batch_shape = BatchShape::from_segments(locations);
                    let batch = Batch {
                        keys,
                        segments: locations,
                        stride,
                        shape: &batch_shape,
                        order,
                        ties: rules.ties,
                        uses_prefetcher,
                    };
                    let location = BatchLocation {
                        first_segment,
                        first_row,
                        input_segments,
                        values,
                        has_new_segments: true,
                    };
                    dispatch(SelectBatchOp {
                        context: self,
                        batch,
                        location,
                        scratch: batch_scratch,
                        out: &mut out,
                    });
                    continue;
                }
                // An empty segment may start beyond the buffer.
                let keys = SegmentRanks::new(keys.get(locations[0].start..).unwrap_or_default(), self.order);
                let input = input_segments[0];
                let following_segments = Range { start: first_segment + 1, ..segments };
                let segment = SingleSegment {
                    index: first_segment,
                    following_segments,
                    input,
                    regions: self.eligibility.segment_regions(input),
                    keys,
                    stride,
                };
                out.current_row = RowPosition::new(first_row, self.pitches);
                if !self.try_write_kth_only(&segment, &mut out) {
                    self.select_interior(&segment, rank_copy, positions, &mut out);
                    self.write_row(&segment, positions, &mut out);
                }
            }
        }
    }

    /// Tries to write a segment's k-th key and finish its row without selecting its items. Returns false if
    /// the caller has to select them, because the call outputs them, the keys are strided, selecting is
    /// faster, or the search for the k-th key failed.
    fn try_write_kth_only(&self, segment: &SingleSegment<'_, K>, out: &mut OutputBuffers<'_, K>) -> bool {
        let SingleSegment { index, input, ref regions, keys, stride, .. } = *segment;
        let outputs_items = out.keys.is_some() || !matches!(out.payload, RowPayload::None);
        if outputs_items || stride > 1 || !kth::is_faster_than_selection(input.len, regions.interior_k) {
            return false;
        }
        let allowed = self.eligibility.allowed_keys(index, keys, regions);
        let Some((kth, tie_count)) = kth::find(allowed, regions.interior_k, self.rules.ties) else {
            return false;
        };
        write_kth(keys.keys[kth.position as usize], kth.better_count, || tie_count, out);
        self.finish_row(
            index,
            regions.interior_k + regions.always_selected[0].len() + regions.always_selected[1].len(),
            input.k,
            out,
        );
        true
    }

    /// Replaces the contents of `indices` with the indices of the items selected from a segment's interior.
    /// It also writes the k-th key, if the call asks for it.
    fn select_interior(
        &self,
        segment: &SingleSegment<'_, K>,
        copy: &mut RankCopy<K::Ordered>,
        indices: &mut Vec<u32>,
        out: &mut OutputBuffers<'_, K>,
    ) {
        let SingleSegment { index, input, ref regions, keys, stride, .. } = *segment;
        let workers = self.workers_for_len(input.len);
        let eligibility = self.eligibility;
        if regions.interior_k == 0 {
            indices.clear();
        } else if self.path.uses_streaming(eligibility, input.len) {
            self.select_streamed(segment, indices, out);
        } else if eligibility.changes_keys() {
            let (searched, k) =
                self.run_on(workers, || copy.fill(keys, stride, index, regions, eligibility, workers));
            self.select_from_searched(segment, searched, k, indices, out);
        } else {
            let interior = eligibility.interior_segment(HostSegment { start: 0, ..input });
            let ranks = SegmentRanks::new(&keys.keys[interior.start..], self.order).truncated(interior.len);
            let searched = SearchedKeys { ranks, words: &[] };
            self.select_from_searched(segment, searched, regions.interior_k, indices, out);
        }
    }

    /// Implements [`select_interior`](Self::select_interior) by streaming over the allowed keys, without
    /// copying them.
    fn select_streamed(
        &self,
        segment: &SingleSegment<'_, K>,
        indices: &mut Vec<u32>,
        out: &mut OutputBuffers<'_, K>,
    ) {
        let allowed = self.eligibility.allowed_keys(segment.index, segment.keys, &segment.regions);
        let workers = self.workers_for_len(segment.input.len);
        indices.resize(segment.regions.interior_k, 0);
        let count = self.run_on(workers, || select_allowed(allowed, self.rules, workers, indices));
        indices.truncate(count);
        if !out.kth.is_none()
            && let Some(kth) = KthPosition::from_selected(allowed, indices)
        {
            let index = kth.position as usize;
            write_kth(
                segment.keys.keys[index],
                kth.better_count,
                || allowed.count_equal(allowed.rank(index)),
                out,
            );
        }
    }

    /// Implements [`select_interior`](Self::select_interior) by selecting `k` of the `searched` keys. On
    /// return, `positions` has been converted to indices in the segment.
    fn select_from_searched<T: Key<Ordered = K::Ordered>>(
        &self,
        segment: &SingleSegment<'_, K>,
        searched: SearchedKeys<'_, T>,
        k: usize,
        positions: &mut Vec<u32>,
        out: &mut OutputBuffers<'_, K>,
    ) {
        positions.resize(k, 0);
        if k > 0 {
            let ranks = searched.ranks;
            let workers = self.workers_for_len(searched.ranks.len());
            let ranks = ranks
                .with_upcoming_keys(cast_slice(self.upcoming_keys(ranks.len(), segment.following_segments)));
            self.run_on(workers, || select_indices(ranks, self.rules, workers, positions));
        }
        if self.eligibility.changes_keys() {
            searched.replace_excluded(positions, self.rules.ties);
        } else if self.eligibility.skips_worst_key() {
            let worst = self.order.rank(self.order.worst_key::<K>());
            positions.retain(|&position| searched.ranks.rank(position as usize) != worst);
        }
        if !out.kth.is_none()
            && let Some(kth) = KthPosition::from_selected(AllowedKeys::all(searched.ranks), positions)
        {
            let mut index = [kth.position];
            searched.positions_to_indices(&segment.regions, &mut index);
            write_kth(
                segment.keys.keys[index[0] as usize * segment.stride],
                kth.better_count,
                || searched.count_ties(&kth),
                out,
            );
        }
        searched.positions_to_indices(&segment.regions, positions);
    }

    /// Writes and finishes the current row. `selected` holds the indices of the items from the segment's
    /// interior.
    fn write_row(
        &self,
        segment: &SingleSegment<'_, K>,
        selected: &mut [u32],
        out: &mut OutputBuffers<'_, K>,
    ) {
        if self.rules.sorts_by_index {
            selected.sort_unstable();
        }
        let key = |index| segment.keys.keys[index * segment.stride];
        let values = self.values.offset_by(segment.input.start);
        let [at_start, at_end] = segment.regions.always_selected.clone();
        let item_count = at_start.len() + at_end.len() + selected.len();
        // A row that is sorted by index holds the always-selected start, the interior's items, and then the
        // always-selected end. In any other row, both ends come before the interior's items.
        let (interior_slot, end_slot) = if self.rules.sorts_by_index {
            (at_start.len(), item_count - at_end.len())
        } else {
            (item_count - selected.len(), at_start.len())
        };
        // A row without items may start past the end of the outputs, so empty writes are skipped.
        if !selected.is_empty() {
            out.write_items(interior_slot, selected.iter().map(|&index| index as usize), key, values);
        }
        if item_count > selected.len() {
            out.write_items(0, at_start, key, values);
            out.write_items(end_slot, at_end, key, values);
        }
        self.finish_row(segment.index, item_count, segment.input.k, out);
    }
}

/// Runs [`SelectionContext::select_batch`] for one batch.
struct SelectBatchOp<'b, 'c, 'a, 'm, 'o, K: Key<Ordered: RankWithScratch>> {
    context: &'b SelectionContext<'c, 'a, K>,
    batch: Batch<'b, K>,
    location: BatchLocation<'b>,
    scratch: &'b mut BatchScratch<'m, K::Ordered>,
    out: &'b mut OutputBuffers<'o, K>,
}

impl<K: Key<Ordered: RankWithScratch>> SimdOp for SelectBatchOp<'_, '_, '_, '_, '_, K> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        self.context.select_batch::<true>(simd, self.batch, self.location, self.scratch, self.out);
    }
}

/// Writes the current row's k-th key, its count of better keys and its count of ties, each only if the call
/// has that output.
fn write_kth<K: Key>(
    key: K,
    better_count: u32,
    count_ties: impl FnOnce() -> u32,
    out: &mut OutputBuffers<'_, K>,
) {
    let row = out.current_row.index;
    if let Some(keys) = &mut out.kth.keys {
        keys[row] = key;
    }
    if let Some(counts) = &mut out.kth.better_counts {
        counts[row] = better_count;
    }
    if let Some(counts) = &mut out.kth.tie_counts {
        counts[row] = count_ties();
    }
}
