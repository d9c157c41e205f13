//! Selection in three steps: make the keys contiguous, select their positions by the usual methods, and write
//! the items.
//!
//! It serves calls with long strided segments, a mask, magnitudes, keys that are skipped or always selected,
//! the k-th key, or long rows sorted by index. The last two steps take a batch of short segments at a time,
//! or one long segment.

use super::context::Context;
use super::path::Indirect;
use super::scratch::IndirectScratch;
use crate::cpu::batch::{Batch, BatchItems, BatchSelector, Extremes, LANES};
use crate::cpu::io::eligible::Division;
use crate::cpu::io::eligible::allowed::Allowed;
use crate::cpu::io::eligible::searched::{Kth, Source};
use crate::cpu::io::output::{Row, RowPayload, RowsOut};
use crate::cpu::ranks::Ranks;
use crate::cpu::rules::Rules;
use crate::cpu::runtime::scratch::Pooled;
use crate::cpu::runtime::simd::{Simd, Vectorized, dispatch};
use crate::cpu::segment::kth;
use crate::cpu::segment::select::{select_allowed, select_indices};
use crate::key::Key;
use crate::validate::HostSegment;
use bytemuck::cast_slice;
use core::ops::Range;

/// A batch of short segments, or one long segment.
struct Part<'s, K> {
    /// The number of its first segment in the call.
    first: usize,
    /// The segments of the task that it belongs to.
    task: Range<usize>,
    /// Where its segments lie in the input.
    inputs: &'s [HostSegment],
    /// The gathered keys, or else the input.
    keys: &'s [K],
    /// Where its segments lie in `keys`.
    segments: &'s [HostSegment],
    /// The elements of `keys` from a key to the next. It is 1 unless a sparse mask applies to strided keys.
    stride: usize,
}

impl<K: Key<Ordered: Pooled>> Context<'_, '_, K> {
    /// Selects from `segments`. It is not inlined, so that other calls do not reserve its stack.
    #[inline(never)]
    pub(super) fn indirectly(
        &self,
        path: Indirect,
        segments: Range<usize>,
        mut out: RowsOut<'_, K>,
        scratch: &mut IndirectScratch<K::Ordered>,
    ) {
        let IndirectScratch { segments: inputs, gathered, copies, positions } = scratch;
        let mut selector = path.method.map(|method| BatchSelector::new(method, self.keys));
        let (per_part, at_once) = (path.batch_len(), path.at_once());
        let mut between_ends = [HostSegment { start: 0, len: 0, k: 0 }; LANES];
        for first in segments.clone().step_by(at_once) {
            inputs.clear();
            inputs.extend((first..segments.end.min(first + at_once)).map(|number| {
                let segment = self.shape.segment(number);
                // Without items there is nothing to copy.
                HostSegment { len: if segment.k == 0 { 0 } else { segment.len }, ..segment }
            }));
            let workers = self.workers(inputs[0].len);
            let (keys, placed, stride) = if path.gathered.is_some() {
                let (keys, placed) = self.on(workers, || {
                    gathered.fill(cast_slice(self.keys), self.values.stride, inputs, workers)
                });
                (cast_slice(keys), placed, 1)
            } else {
                (self.keys, &inputs[..], self.values.stride)
            };
            let parts = inputs.chunks(per_part).zip(placed.chunks(per_part));
            for (first, (inputs, placed)) in (first..).step_by(per_part).zip(parts) {
                let part = Part { first, task: segments.clone(), inputs, keys, segments: placed, stride };
                if selector.is_none() && self.find_kth(&part, &mut out) {
                    continue;
                }
                if self.path.streams(self.eligibility, placed[0].len) {
                    self.stream(&part, positions, &mut out);
                } else if self.eligibility.changes_keys() {
                    let (keys, workers) =
                        ((Ranks::new(keys, self.order), stride), self.workers(placed[0].len));
                    let source =
                        self.on(workers, || copies.fill(keys, (first, placed), self.eligibility, workers));
                    self.select_part(&part, source, selector.as_mut(), positions, &mut out);
                } else {
                    let inner = &mut between_ends[..placed.len()];
                    for (to, &segment) in inner.iter_mut().zip(placed) {
                        *to = self.eligibility.between_ends(segment);
                    }
                    let source = Source { keys, order: self.order, segments: inner, words: &[] };
                    self.select_part(&part, source, selector.as_mut(), positions, &mut out);
                }
            }
        }
    }

    /// Writes the k-th key of one segment without selecting its items. Returns false if these are wanted, or
    /// are the faster way.
    fn find_kth(&self, part: &Part<'_, K>, out: &mut RowsOut<'_, K>) -> bool {
        let (input, division) = (part.inputs[0], self.eligibility.divide(part.inputs[0]));
        let has_items = out.keys.is_some() || !matches!(out.payload, RowPayload::None);
        if has_items || part.stride > 1 || !kth::is_faster(input.len, division.k) {
            return false;
        }
        let keys = Ranks::new(&part.keys[part.segments[0].start..], self.order);
        let allowed = self.eligibility.allowed(part.first, keys, &division);
        let Some((kth, ties)) = kth::find(allowed, division.k, self.rules.ties) else { return false };
        out.row = Row::of(part.first - part.task.start, self.pitches);
        write_kth(keys.keys[kth.position as usize], kth.better, || ties, out);
        self.finish_row(
            part.first,
            division.k + division.always[0].len() + division.always[1].len(),
            input.k,
            out,
        );
        true
    }

    /// Selects from the keys that are allowed in one long segment, and writes its row.
    fn stream(&self, part: &Part<'_, K>, indices: &mut Vec<u32>, out: &mut RowsOut<'_, K>) {
        let (segment, division) = (part.segments[0], self.eligibility.divide(part.inputs[0]));
        let keys = Ranks::new(&part.keys[segment.start..], self.order);
        let (allowed, workers) =
            (self.eligibility.allowed(part.first, keys, &division), self.workers(segment.len));
        indices.resize(division.k, 0);
        if division.k > 0 {
            let count = self.on(workers, || select_allowed(allowed, self.rules, workers, indices));
            indices.truncate(count);
        }
        out.row = Row::of(part.first - part.task.start, self.pitches);
        if !out.kth.is_none()
            && let Some(kth) = Kth::of(allowed, indices)
        {
            let index = kth.position as usize;
            write_kth(keys.keys[index], kth.better, || allowed.count_equal(allowed.rank(index)), out);
        }
        self.write_row(part, 0, &division, indices, out);
    }

    /// Selects from `source`, and writes the rows of `part`. Without a `selector` there is one segment.
    fn select_part<T: Key<Ordered = K::Ordered>>(
        &self,
        part: &Part<'_, K>,
        source: Source<'_, T>,
        selector: Option<&mut BatchSelector<K::Ordered>>,
        positions: &mut Vec<u32>,
        out: &mut RowsOut<'_, K>,
    ) {
        let Source { keys, order, segments, .. } = source;
        let Self { rules, prefetches, .. } = *self;
        if let Some(selector) = selector {
            let extremes = Extremes::of(segments);
            let batch = Batch { keys, segments, stride: 1, extremes, order, ties: rules.ties, prefetches };
            if self.eligibility.has_all_keys() && out.kth.is_none() {
                let items = BatchItems {
                    segments: part.segments,
                    ..dispatch(SelectBatch { selector, batch, rules })
                };
                let (keys, values) = ((items, part.keys), (part.inputs, self.values));
                return self.write_batch(part.first, part.task.start, keys, values, out);
            }
            // `write_rows` sorts by index.
            let rules = Rules { by_index: false, ..rules };
            let indices = dispatch(SelectBatch { selector, batch, rules }).indices;
            positions.clear();
            for (lane, segment) in (0..LANES).zip(segments) {
                positions.extend(indices[..segment.k].iter().map(|indices| u32::from(indices[lane])));
            }
        } else if segments[0].k > 0 {
            let ranks = source.searched(&segments[0]).ranks;
            let upcoming = self.upcoming(ranks.len(), part.first + 1..part.task.end);
            let (ranks, workers) = (ranks.followed_by(cast_slice(upcoming)), self.workers(ranks.len()));
            positions.resize(segments[0].k, 0);
            self.on(workers, || select_indices(ranks, rules, workers, positions));
        }
        self.write_rows(part, source, positions, out);
    }

    /// Writes the output rows of a part. `positions` are those of the selected keys, segment after segment.
    fn write_rows<T: Key<Ordered = K::Ordered>>(
        &self,
        part: &Part<'_, K>,
        source: Source<'_, T>,
        mut positions: &mut [u32],
        out: &mut RowsOut<'_, K>,
    ) {
        for (lane, (&input, segment)) in part.inputs.iter().zip(source.segments).enumerate() {
            let selected;
            (selected, positions) = positions.split_at_mut(segment.k);
            let (searched, division) = (source.searched(segment), self.eligibility.divide(input));
            searched.replace_excluded(selected, self.rules.ties);
            out.row = Row::of(part.first - part.task.start + lane, self.pitches);
            if !out.kth.is_none()
                && let Some(kth) = Kth::of(Allowed::all(searched.ranks), selected)
            {
                let mut index = [kth.position];
                searched.to_indices(&division, &mut index);
                write_kth(
                    part.keys[part.segments[lane].start + index[0] as usize * part.stride],
                    kth.better,
                    || searched.count_ties(&kth),
                    out,
                );
            }
            searched.to_indices(&division, selected);
            self.write_row(part, lane, &division, selected, out);
        }
    }

    /// Writes the current row, which is that of segment `lane` of a part. `selected` are the indices of the
    /// items between its ends.
    #[inline(always)]
    fn write_row(
        &self,
        part: &Part<'_, K>,
        lane: usize,
        division: &Division,
        selected: &mut [u32],
        out: &mut RowsOut<'_, K>,
    ) {
        if self.rules.by_index {
            selected.sort_unstable();
        }
        let (input, start) = (part.inputs[lane], part.segments[lane].start);
        let (key, values) = (|index| part.keys[start + index * part.stride], self.values.skip(input.start));
        let [at_start, at_end] = division.always.clone();
        let items = at_start.len() + at_end.len() + selected.len();
        // A row by index holds the start, the selected items and the end. Other rows hold the start, the end
        // and the selected items.
        let (offset, end_offset) = if self.rules.by_index {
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
        self.finish_row(part.first + lane, items, input.k, out);
    }
}

/// The work of [`BatchSelector::select`].
struct SelectBatch<'s, K: Key> {
    selector: &'s mut BatchSelector<K::Ordered>,
    batch: Batch<'s, K>,
    rules: Rules,
}

impl<'s, K: Key<Ordered: Pooled>> Vectorized for SelectBatch<'s, K> {
    type Output = BatchItems<'s>;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> BatchItems<'s> {
        self.selector.select(simd, self.batch, self.rules)
    }
}

/// Writes the k-th key of the current row and its counts, as far as the call asks for them.
fn write_kth<K: Key>(key: K, better: u32, ties: impl FnOnce() -> u32, out: &mut RowsOut<'_, K>) {
    let row = out.row.number;
    if let Some(keys) = &mut out.kth.keys {
        keys[row] = key;
    }
    if let Some(counts) = &mut out.kth.better {
        counts[row] = better;
    }
    if let Some(counts) = &mut out.kth.ties {
        counts[row] = ties();
    }
}
