//! Selection in three steps: make the keys contiguous, select their positions by the usual methods, and write
//! the items.
//!
//! It serves calls with strided segments, and long ones with a mask, magnitudes, keys that are skipped or
//! always selected, the k-th key, or an order by index. The last two steps take a batch of short segments at
//! a time, or one long segment.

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

/// One long segment.
struct LongSegment<'s, K: Key> {
    /// Its number in the call.
    index: usize,
    /// The segments of the task that follow it.
    following_segments: Range<usize>,
    /// Where it lies in the input.
    input: HostSegment,
    regions: SegmentRegions,
    /// From its first key on, among the gathered keys or else in the input.
    keys: SegmentRanks<'s, K>,
    /// The elements of `keys` from a key to the next. It is 1 unless a sparse mask applies to strided keys.
    stride: usize,
}

impl<K: Key<Ordered: RankWithScratch>> SelectionContext<'_, '_, K> {
    /// Selects from `segments`. It is not inlined, so that other calls do not reserve its stack.
    #[inline(never)]
    pub(super) fn select_indirect(
        &self,
        path: IndirectPath,
        segments: Range<usize>,
        mut out: OutputBuffers<'_, K>,
        scratch: &mut IndirectScratch<K::Ordered>,
    ) {
        let IndirectScratch { segments: inputs, gather_buffer, rank_copy, batch_copy, positions } = scratch;
        let mut memory = path.batch_method.map(|method| BatchScratch::new(method, self, batch_copy));
        let (per_part, at_once) = (path.batch_len(), path.segments_per_step());
        for first in segments.iter().step_by(at_once) {
            inputs.clear();
            inputs.extend((first..segments.end.min(first + at_once)).map(|number| {
                let segment = self.shape.segment(number);
                // Without items there is nothing to copy.
                HostSegment { len: if segment.k == 0 { 0 } else { segment.len }, ..segment }
            }));
            let workers = self.workers_for_len(inputs[0].len);
            let (keys, placed, stride) = if path.segments_per_gather.is_some() {
                let (keys, placed) = self.run_on(workers, || {
                    gather_buffer.fill(cast_slice(self.keys), self.values.stride, inputs, workers)
                });
                (cast_slice(keys), placed, 1)
            } else {
                (self.keys, &inputs[..], self.values.stride)
            };
            let parts = inputs.chunks(per_part).zip(placed.chunks(per_part));
            for (first_segment, (input_segments, placed)) in (first..).step_by(per_part).zip(parts) {
                let first_row = first_segment - segments.start;
                if let Some(memory) = &mut memory {
                    let (&SelectionContext { order, rules, uses_prefetcher, values, .. }, extremes) =
                        (self, BatchShape::from_segments(placed));
                    let batch = Batch {
                        keys,
                        segments: placed,
                        stride,
                        shape: &extremes,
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
                        scratch: memory,
                        out: &mut out,
                    });
                    continue;
                }
                // An empty segment may start beyond the buffer.
                let keys = SegmentRanks::new(keys.get(placed[0].start..).unwrap_or_default(), self.order);
                let (input, following_segments) =
                    (input_segments[0], Range { start: first_segment + 1, ..segments });
                let part = LongSegment {
                    index: first_segment,
                    following_segments,
                    input,
                    regions: self.eligibility.segment_regions(input),
                    keys,
                    stride,
                };
                out.current_row = RowPosition::new(first_row, self.pitches);
                if !self.try_write_kth_only(&part, &mut out) {
                    self.select_interior(&part, rank_copy, positions, &mut out);
                    self.write_row(&part, positions, &mut out);
                }
            }
        }
    }

    /// Writes the k-th key of a segment without selecting its items. Returns false if these are wanted, or
    /// are the faster way.
    fn try_write_kth_only(&self, part: &LongSegment<'_, K>, out: &mut OutputBuffers<'_, K>) -> bool {
        let LongSegment { index: number, input, ref regions, keys, stride, .. } = *part;
        let has_items = out.keys.is_some() || !matches!(out.payload, RowPayload::None);
        if has_items || stride > 1 || !kth::is_faster_than_selection(input.len, regions.interior_k) {
            return false;
        }
        let allowed = self.eligibility.allowed_keys(number, keys, regions);
        let Some((kth, ties)) = kth::find(allowed, regions.interior_k, self.rules.ties) else { return false };
        write_kth(keys.keys[kth.position as usize], kth.better_count, || ties, out);
        self.finish_row(
            number,
            regions.interior_k + regions.always_selected[0].len() + regions.always_selected[1].len(),
            input.k,
            out,
        );
        true
    }

    /// Leaves the `indices` of the items between the ends of a segment, and writes its k-th key.
    fn select_interior(
        &self,
        part: &LongSegment<'_, K>,
        copy: &mut RankCopy<K::Ordered>,
        indices: &mut Vec<u32>,
        out: &mut OutputBuffers<'_, K>,
    ) {
        let LongSegment { index: number, input, ref regions, keys, stride, .. } = *part;
        let (workers, eligibility) = (self.workers_for_len(input.len), self.eligibility);
        if regions.interior_k == 0 {
            indices.clear();
        } else if self.path.uses_streaming(eligibility, input.len) {
            self.select_streamed(part, indices, out);
        } else if eligibility.changes_keys() {
            let (searched, k) =
                self.run_on(workers, || copy.fill((keys, stride), (number, regions), eligibility, workers));
            self.select_from_searched(part, (searched, k), indices, out);
        } else {
            let between = eligibility.interior_segment(HostSegment { start: 0, ..input });
            let ranks = SegmentRanks::new(&keys.keys[between.start..], self.order).truncated(between.len);
            self.select_from_searched(
                part,
                (SearchedKeys { ranks, words: &[] }, regions.interior_k),
                indices,
                out,
            );
        }
    }

    /// [`select_interior`](Self::select_interior) from the keys that are allowed, where they lie.
    fn select_streamed(
        &self,
        part: &LongSegment<'_, K>,
        indices: &mut Vec<u32>,
        out: &mut OutputBuffers<'_, K>,
    ) {
        let allowed = self.eligibility.allowed_keys(part.index, part.keys, &part.regions);
        let workers = self.workers_for_len(part.input.len);
        indices.resize(part.regions.interior_k, 0);
        let count = self.run_on(workers, || select_allowed(allowed, self.rules, workers, indices));
        indices.truncate(count);
        if !out.kth.is_none()
            && let Some(kth) = KthPosition::from_selected(allowed, indices)
        {
            let index = kth.position as usize;
            write_kth(
                part.keys.keys[index],
                kth.better_count,
                || allowed.count_equal(allowed.rank(index)),
                out,
            );
        }
    }

    /// The same for `k` of the keys that are `searched`.
    fn select_from_searched<T: Key<Ordered = K::Ordered>>(
        &self,
        part: &LongSegment<'_, K>,
        (searched, k): (SearchedKeys<'_, T>, usize),
        positions: &mut Vec<u32>,
        out: &mut OutputBuffers<'_, K>,
    ) {
        positions.resize(k, 0);
        if k > 0 {
            let (ranks, workers) = (searched.ranks, self.workers_for_len(searched.ranks.len()));
            let ranks = ranks
                .with_upcoming_keys(cast_slice(self.upcoming_keys(ranks.len(), part.following_segments)));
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
            searched.positions_to_indices(&part.regions, &mut index);
            write_kth(
                part.keys.keys[index[0] as usize * part.stride],
                kth.better_count,
                || searched.count_ties(&kth),
                out,
            );
        }
        searched.positions_to_indices(&part.regions, positions);
    }

    /// Writes the current row. `selected` are the indices of the items between its ends.
    fn write_row(&self, part: &LongSegment<'_, K>, selected: &mut [u32], out: &mut OutputBuffers<'_, K>) {
        if self.rules.sorts_by_index {
            selected.sort_unstable();
        }
        let (key, values) =
            (|index| part.keys.keys[index * part.stride], self.values.offset_by(part.input.start));
        let [at_start, at_end] = part.regions.always_selected.clone();
        let items = at_start.len() + at_end.len() + selected.len();
        // A row by index holds the start, the selected items and the end. Other rows hold the start, the end
        // and the selected items.
        let (offset, end_offset) = if self.rules.sorts_by_index {
            (at_start.len(), items - at_end.len())
        } else {
            (items - selected.len(), at_start.len())
        };
        // A row without items may lie beyond the outputs.
        if !selected.is_empty() {
            out.write_items(offset, selected.iter().map(|&index| index as usize), key, values);
        }
        if items > selected.len() {
            out.write_items(0, at_start, key, values);
            out.write_items(end_offset, at_end, key, values);
        }
        self.finish_row(part.index, items, part.input.k, out);
    }
}

/// The work of [`SelectionContext::batch`].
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
        self.context.select_batch::<true>(simd, (self.batch, self.location), self.scratch, self.out);
    }
}

/// Writes the k-th key of the current row and its counts, as far as the call asks for them.
fn write_kth<K: Key>(key: K, better: u32, ties: impl FnOnce() -> u32, out: &mut OutputBuffers<'_, K>) {
    let row = out.current_row.index;
    if let Some(keys) = &mut out.kth.keys {
        keys[row] = key;
    }
    if let Some(counts) = &mut out.kth.better_counts {
        counts[row] = better;
    }
    if let Some(counts) = &mut out.kth.tie_counts {
        counts[row] = ties();
    }
}
