//! Selection in three steps: make the keys contiguous, select their positions by the usual methods, and write
//! the items.
//!
//! It serves calls with strided segments, and long ones with a mask, magnitudes, keys that are skipped or
//! always selected, the k-th key, or an order by index. The last two steps take a batch of short segments at
//! a time, or one long segment.

use super::batches::{BatchMemory, Place};
use super::context::Context;
use super::path::Indirect;
use super::scratch::IndirectScratch;
use crate::cpu::batch::{Batch, Extremes};
use crate::cpu::io::eligible::Division;
use crate::cpu::io::eligible::allowed::Allowed;
use crate::cpu::io::eligible::copy::RankCopy;
use crate::cpu::io::eligible::searched::{Kth, Searched};
use crate::cpu::io::output::{Row, RowPayload, RowsOut};
use crate::cpu::ranks::Ranks;
use crate::cpu::runtime::scratch::Pooled;
use crate::cpu::runtime::simd::{Simd, Vectorized, dispatch};
use crate::cpu::segment::kth;
use crate::cpu::segment::select::{select_allowed, select_indices};
use crate::key::Key;
use crate::validate::HostSegment;
use bytemuck::cast_slice;
use core::range::Range;

/// One long segment.
struct Part<'s, K: Key> {
    /// Its number in the call.
    number: usize,
    /// The segments of the task that follow it.
    following: Range<usize>,
    /// Where it lies in the input.
    input: HostSegment,
    division: Division,
    /// From its first key on, among the gathered keys or else in the input.
    keys: Ranks<'s, K>,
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
        let IndirectScratch { segments: inputs, gathered, copy, batch, positions } = scratch;
        let mut memory = path.method.map(|method| BatchMemory::new(method, self, batch));
        let (per_part, at_once) = (path.batch_len(), path.at_once());
        for first in segments.iter().step_by(at_once) {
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
                let row = first - segments.start;
                if let Some(memory) = &mut memory {
                    let (&Context { order, rules, prefetches, values, .. }, extremes) =
                        (self, Extremes::of(placed));
                    let batch = Batch {
                        keys,
                        segments: placed,
                        stride,
                        extremes: &extremes,
                        order,
                        ties: rules.ties,
                        prefetches,
                    };
                    let place = Place { first, row, inputs, values, is_new: true };
                    dispatch(OneBatch { context: self, batch, place, memory, out: &mut out });
                    continue;
                }
                // An empty segment may start beyond the buffer.
                let keys = Ranks::new(keys.get(placed[0].start..).unwrap_or_default(), self.order);
                let (input, following) = (inputs[0], Range { start: first + 1, ..segments });
                let part = Part {
                    number: first,
                    following,
                    input,
                    division: self.eligibility.divide(input),
                    keys,
                    stride,
                };
                out.row = Row::of(row, self.pitches);
                if !self.find_kth(&part, &mut out) {
                    self.select_part(&part, copy, positions, &mut out);
                    self.write_row(&part, positions, &mut out);
                }
            }
        }
    }

    /// Writes the k-th key of a segment without selecting its items. Returns false if these are wanted, or
    /// are the faster way.
    fn find_kth(&self, part: &Part<'_, K>, out: &mut RowsOut<'_, K>) -> bool {
        let Part { number, input, ref division, keys, stride, .. } = *part;
        let has_items = out.keys.is_some() || !matches!(out.payload, RowPayload::None);
        if has_items || stride > 1 || !kth::is_faster(input.len, division.k) {
            return false;
        }
        let allowed = self.eligibility.allowed(number, keys, division);
        let Some((kth, ties)) = kth::find(allowed, division.k, self.rules.ties) else { return false };
        write_kth(keys.keys[kth.position as usize], kth.better, || ties, out);
        self.finish_row(
            number,
            division.k + division.always[0].len() + division.always[1].len(),
            input.k,
            out,
        );
        true
    }

    /// Leaves the `indices` of the items between the ends of a segment, and writes its k-th key.
    fn select_part(
        &self,
        part: &Part<'_, K>,
        copy: &mut RankCopy<K::Ordered>,
        indices: &mut Vec<u32>,
        out: &mut RowsOut<'_, K>,
    ) {
        let Part { number, input, ref division, keys, stride, .. } = *part;
        let (workers, eligibility) = (self.workers(input.len), self.eligibility);
        if division.k == 0 {
            indices.clear();
        } else if self.path.streams(eligibility, input.len) {
            self.stream(part, indices, out);
        } else if eligibility.changes_keys() {
            let (searched, k) =
                self.on(workers, || copy.fill((keys, stride), (number, division), eligibility, workers));
            self.search(part, (searched, k), indices, out);
        } else {
            let between = eligibility.between_ends(HostSegment { start: 0, ..input });
            let ranks = Ranks::new(&keys.keys[between.start..], self.order).prefix(between.len);
            self.search(part, (Searched { ranks, words: &[] }, division.k), indices, out);
        }
    }

    /// [`select_part`](Self::select_part) from the keys that are allowed, where they lie.
    fn stream(&self, part: &Part<'_, K>, indices: &mut Vec<u32>, out: &mut RowsOut<'_, K>) {
        let allowed = self.eligibility.allowed(part.number, part.keys, &part.division);
        let workers = self.workers(part.input.len);
        indices.resize(part.division.k, 0);
        let count = self.on(workers, || select_allowed(allowed, self.rules, workers, indices));
        indices.truncate(count);
        if !out.kth.is_none()
            && let Some(kth) = Kth::of(allowed, indices)
        {
            let index = kth.position as usize;
            write_kth(part.keys.keys[index], kth.better, || allowed.count_equal(allowed.rank(index)), out);
        }
    }

    /// The same for `k` of the keys that are `searched`.
    fn search<T: Key<Ordered = K::Ordered>>(
        &self,
        part: &Part<'_, K>,
        (searched, k): (Searched<'_, T>, usize),
        positions: &mut Vec<u32>,
        out: &mut RowsOut<'_, K>,
    ) {
        positions.resize(k, 0);
        if k > 0 {
            let (ranks, workers) = (searched.ranks, self.workers(searched.ranks.len()));
            let ranks = ranks.followed_by(cast_slice(self.upcoming(ranks.len(), part.following)));
            self.on(workers, || select_indices(ranks, self.rules, workers, positions));
        }
        if self.eligibility.changes_keys() {
            searched.replace_excluded(positions, self.rules.ties);
        } else if self.eligibility.skips_the_worst() {
            let worst = self.order.rank(self.order.worst::<K>());
            positions.retain(|&position| searched.ranks.rank(position as usize) != worst);
        }
        if !out.kth.is_none()
            && let Some(kth) = Kth::of(Allowed::all(searched.ranks), positions)
        {
            let mut index = [kth.position];
            searched.to_indices(&part.division, &mut index);
            write_kth(
                part.keys.keys[index[0] as usize * part.stride],
                kth.better,
                || searched.count_ties(&kth),
                out,
            );
        }
        searched.to_indices(&part.division, positions);
    }

    /// Writes the current row. `selected` are the indices of the items between its ends.
    fn write_row(&self, part: &Part<'_, K>, selected: &mut [u32], out: &mut RowsOut<'_, K>) {
        if self.rules.by_index {
            selected.sort_unstable();
        }
        let (key, values) = (|index| part.keys.keys[index * part.stride], self.values.skip(part.input.start));
        let [at_start, at_end] = part.division.always.clone();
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
        self.finish_row(part.number, items, part.input.k, out);
    }
}

/// The work of [`Context::batch`].
struct OneBatch<'b, 'c, 'a, 'm, 'o, K: Key<Ordered: Pooled>> {
    context: &'b Context<'c, 'a, K>,
    batch: Batch<'b, K>,
    place: Place<'b>,
    memory: &'b mut BatchMemory<'m, K::Ordered>,
    out: &'b mut RowsOut<'o, K>,
}

impl<K: Key<Ordered: Pooled>> Vectorized for OneBatch<'_, '_, '_, '_, '_, K> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        self.context.batch::<true>(simd, (self.batch, self.place), self.memory, self.out);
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
