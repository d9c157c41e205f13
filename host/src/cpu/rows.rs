//! The outputs row by row, and the sharing of rows between threads.

use super::batch::{self, Batch, Extremes, LANES, Method};
use super::batch_items::BatchItems;
use super::eligible::{EligibleRanks, Kth, Selected};
use super::filter::STRIPE;
use super::indices::select_indices;
use super::output::{Pitches, Row, RowPayload, RowSink, RowsOut};
use super::parallel::Pool;
use super::ranks::{Order, Ranks};
use super::scratch::Pooled;
use super::select::{Rules, select, select_with_scratch, select_without_scratch};
use super::simd::{Simd, Vectorized, dispatch};
use super::transposed::Transposed;
use super::{MIN_KEYS_PER_TASK, Workers, parallel, tournament};
use crate::call::{Call, Fill, IndexMap, KthOut, PageTable};
use crate::key::{Key, KeyType};
use crate::memory::HostMemory;
use crate::requirement::Contract;
use crate::validate::{HostSegment, HostShape};
use cluster_topk_abi::params as abi;
use core::ops::Range;
use std::sync::{Mutex, PoisonError};

/// Everything the rows of a call share.
struct Context<'c, 'a, K: Key<Ordered: Pooled>> {
    keys: &'a [K],
    /// The bytes of the payloads; empty without any.
    values: &'a [u8],
    stride: usize,
    order: Order<K::Ordered>,
    rules: Rules,
    fill: Option<Fill<K>>,
    /// Which keys may be selected, if not all in their usual order.
    chosen: Option<EligibleRanks<'a, K::Ordered>>,
    index_map: IndexMap<'a, HostMemory>,
    pitches: Pitches,
    shape: &'c HostShape<'a>,
    pool: &'c Pool,
    /// Threads that share the work, the calling one among them.
    threads: usize,
    /// Segments that a thread takes at a time.
    grain: usize,
}

/// The segments that no thread has taken yet, and their output rows.
struct Untaken<'o, K: Key> {
    segments: Range<usize>,
    out: Option<RowsOut<'o, K>>,
}

/// Selects every segment of a checked call, on `threads` threads: the calling one and others of the pool. `key` is the type of the keys, whose bits
/// are held as `K`s.
pub(super) fn run<'a, K: Key<Ordered: Pooled>>(
    key: KeyType,
    call: Call<'a, '_, K, HostMemory>,
    shape: &HostShape<'a>,
    contract: Contract,
    (pool, threads): (&Pool, usize),
) {
    let contract = call.needed(contract);
    let (values, payload) = RowPayload::of(call.payload);
    let mean = (shape.total_keys / shape.num_segments.max(1) as u128).max(1) as u64;
    let context = Context {
        keys: call.keys,
        values,
        stride: call.element_stride,
        order: Order::of::<K>(key, call.direction),
        rules: Rules::new(contract),
        fill: call.fill,
        chosen: EligibleRanks::of(
            call.eligible,
            (key, call.direction),
            shape.num_segments,
            !call.kth.is_none(),
        ),
        index_map: call.index_map,
        // A single row is as long as its buffers; only neighbours need a pitch.
        pitches: if shape.num_segments == 1 {
            Pitches { keys: usize::MAX, payload: usize::MAX }
        } else {
            Pitches { keys: shape.keys_output.pitch as usize, payload: shape.output.pitch as usize }
        },
        shape,
        pool,
        threads,
        grain: if threads > 1 { (MIN_KEYS_PER_TASK / mean).max(1) as usize } else { usize::MAX },
    };
    let segments = 0..shape.num_segments;
    let out = RowsOut { keys: call.keys_out, payload, kth: call.kth, row: Row::FIRST };
    let parts = segments.len().div_ceil(context.grain);
    if threads.min(parts) <= 1 {
        return context.serial(segments, out);
    }
    let untaken = Mutex::new(Untaken { segments, out: Some(out) });
    pool.run_beside(threads.min(parts) - 1, || {
        while let Some((segments, out)) = context.take(&untaken) {
            context.serial(segments, out);
        }
    });
}

impl<K: Key<Ordered: Pooled>> Context<'_, '_, K> {
    /// The next segments for a thread, if there are any.
    fn take<'o>(&self, untaken: &Mutex<Untaken<'o, K>>) -> Option<(Range<usize>, RowsOut<'o, K>)> {
        let mut untaken = untaken.lock().unwrap_or_else(PoisonError::into_inner);
        let Range { start, end } = untaken.segments;
        let count = self.grain.min(end - start);
        if count == 0 {
            return None;
        }
        let (front, back) = untaken.out.take()?.split_at(count, self.pitches);
        *untaken = Untaken { segments: start + count..end, out: Some(back) };
        Some((start..start + count, front))
    }

    fn serial(&self, segments: Range<usize>, mut out: RowsOut<'_, K>) {
        if self.chosen.is_none()
            && self.stride == 1
            && let Some(method) = Method::of::<K>(self.shape)
        {
            return self.in_batches(method, segments, out);
        }
        let mut gathered = Vec::new();
        for (row, segment) in segments.enumerate() {
            out.row = Row::of(row, self.pitches);
            let found = self.shape.segment(segment);
            let items = match &self.chosen {
                None if self.stride == 1 && !self.rules.by_index => self.segment(found, &mut out),
                None => self.rearranged(found, &mut gathered, &mut out),
                Some(chosen) => self.chosen(chosen, segment, found, &mut out),
            };
            self.finish_row(segment, items, found.k, &mut out);
        }
    }

    /// Selects from short segments, [several at once](batch). It is not inlined, so that other calls do not reserve its stack.
    #[inline(never)]
    fn in_batches(&self, method: Method, segments: Range<usize>, out: RowsOut<'_, K>) {
        dispatch(InBatches { context: self, method, segments, out });
    }

    /// Fills the row of segment `segment` from its `items` items up to `k`, and maps its indices, if the call asks for these.
    #[inline(always)]
    fn finish_row(&self, segment: usize, items: usize, k: usize, out: &mut RowsOut<'_, K>) {
        if let Some(fill) = &self.fill {
            out.fill(items..k.max(items), fill);
        }
        if !self.index_map.is_none() {
            out.map_indices(items, |index| self.mapped(segment, index));
        }
    }

    /// What becomes of an index of segment `segment`.
    fn mapped(&self, segment: usize, index: i64) -> i64 {
        let IndexMap { offset, pages } = &self.index_map;
        let offset = offset.and_then(|offset| offset.source.get(segment)).unwrap_or(0);
        let index = index.wrapping_add(offset as i64);
        let Some(PageTable { entries, page_size }) = pages else { return index };
        let pages = entries.len() / self.shape.num_segments;
        let entry = |page| entries.get(segment * pages + page as usize).unwrap_or(0) as i64;
        abi::PageTable::translate(pages as u64, *page_size as u32, index, entry)
    }

    /// Selects from a segment of which not every key may be selected, and says how many items there are.
    fn chosen(
        &self,
        chosen: &EligibleRanks<'_, K::Ordered>,
        number: usize,
        HostSegment { start, len, k }: HostSegment,
        out: &mut RowsOut<'_, K>,
    ) -> usize {
        let workers = self.workers(len);
        let key = |index: usize| self.keys[start + index * self.stride];
        let mut selected = Selected { indices: Vec::new(), kth: None };
        self.on(workers, || {
            selected = chosen.select(number, (len, k), (self.order, self.rules, workers), key);
        });
        let Selected { indices, kth } = selected;
        if let Some(Kth { index, better, ties }) = kth {
            let KthOut { keys, better: better_out, ties: ties_out } = &mut out.kth;
            if let Some(keys) = keys {
                keys[out.row.number] = key(index as usize);
            }
            for (count, counts) in [(better, better_out), (ties, ties_out)] {
                if let Some(counts) = counts {
                    counts[out.row.number] = count;
                }
            }
        }
        for (offset, index) in indices.iter().map(|&index| index as usize).enumerate() {
            out.write(offset, index, || key(index), self.values, start + index * self.stride);
        }
        indices.len()
    }

    /// Selects from a segment whose keys lie side by side, in the order of the keys, and says how many items there are.
    ///
    /// [`rearranged`](Self::rearranged) could do it too, but takes 2 to 8 % longer for up to 64 keys, measured on an Intel Xeon.
    fn segment(&self, HostSegment { start, len, k }: HostSegment, out: &mut RowsOut<'_, K>) -> usize {
        if len > 0 && k > 0 {
            let keys = &self.keys[start..start + len];
            let Self { order, rules, values, .. } = *self;
            let (ranks, workers) = (Ranks::new(&self.keys[start..], order).prefix(len), self.workers(len));
            let mut sink = RowSink { out, keys, values, start, stride: 1, order };
            if !select_without_scratch(ranks, k, rules, &mut sink) {
                self.on(workers, || select_with_scratch(ranks, k, rules, workers, sink));
            }
        }
        len.min(k)
    }

    /// Like [`segment`](Self::segment), for any stride and for items in the order of their indices. `gathered` is scratch memory.
    fn rearranged(
        &self,
        HostSegment { start, len, k }: HostSegment,
        gathered: &mut Vec<K>,
        out: &mut RowsOut<'_, K>,
    ) -> usize {
        if len > 0 && k > 0 {
            let Self { order, rules, stride, values, .. } = *self;
            let (keys, workers) = (&self.keys[start..], self.workers(len));
            self.on(workers, || {
                let keys = if stride == 1 { keys } else { gather(keys, stride, len, workers, gathered) };
                let ranks = Ranks::new(keys, order).prefix(len);
                let mut sink = RowSink { out, keys: ranks.keys, values, start, stride, order };
                if rules.by_index {
                    let mut indices = select_indices(ranks, k, rules, workers);
                    indices.sort_unstable();
                    indices.iter().enumerate().for_each(|(offset, &index)| sink.item(offset, index as usize));
                } else {
                    select(ranks, k, rules, workers, sink);
                }
            });
        }
        len.min(k)
    }

    fn workers(&self, len: usize) -> Workers {
        Workers::of(len, self.shape.total_keys, self.threads)
    }

    /// Does work on one segment where all of `workers` can share it.
    fn on(&self, workers: Workers, work: impl FnOnce() + Send) {
        match workers {
            Workers::One => work(),
            Workers::Pool => self.pool.install(work),
        }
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
        let Context { order, rules, pitches, shape, .. } = *context;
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
            let batch = Batch { keys, segments: lanes, shortest, longest, order, ties: rules.ties };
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

/// Copies every `stride`-th key, `len` in all, and returns the copies.
fn gather<'g, K: Key>(
    keys: &[K],
    stride: usize,
    len: usize,
    workers: Workers,
    gathered: &'g mut Vec<K>,
) -> &'g [K] {
    let keys = &keys[..(len - 1) * stride + 1];
    gathered.clear();
    if workers == Workers::One {
        gathered.extend(keys.iter().step_by(stride));
    } else {
        gathered.resize(len, K::zeroed());
        parallel::for_each_chunk(gathered, STRIPE, |stripe, out| {
            let keys = keys[stripe * STRIPE * stride..].iter().step_by(stride);
            out.iter_mut().zip(keys).for_each(|(out, key)| *out = *key);
        });
    }
    gathered
}
