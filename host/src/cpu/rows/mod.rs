//! The outputs row by row, and the sharing of rows between threads.

mod batches;

use super::batch::Method;
use super::eligible::{EligibleRanks, Kth, Selected};
use super::filter::STRIPE;
use super::indices::select_indices;
use super::output::{Pitches, Row, RowPayload, RowSink, RowsOut};
use super::parallel::Pool;
use super::ranks::{Order, Ranks};
use super::scratch::Pooled;
use super::select::{Rules, select, select_with_scratch, select_without_scratch};
use super::{MIN_KEYS_PER_TASK, MIN_PREFETCHED_BYTES, Workers, parallel};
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
    /// A thread takes a multiple of this many segments at a time.
    grain: usize,
    /// The remaining segments, divided by this, are the most that a thread takes if it takes more than `grain`.
    shares: usize,
    /// Whether a [`Prefetcher`](super::prefetch::Prefetcher) loads the next segments.
    prefetches: bool,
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
    let prefetches = shape.total_keys * size_of::<K>() as u128 >= MIN_PREFETCHED_BYTES;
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
        prefetches,
        // Long tasks only help prefetching. They must not hold much of the work, even with the longest segments or the largest `k`.
        shares: if prefetches && shape.has_one_k() {
            (shape.max_size.div_ceil(mean).max(1) as usize).saturating_mul(4 * threads)
        } else {
            usize::MAX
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
    ///
    /// This is guided self-scheduling (Polychronopoulos and Kuck, 1987). The first tasks are long, because a thread does not prefetch for its next
    /// task. The last ones are short, so that the threads finish together.
    fn take<'o>(&self, untaken: &Mutex<Untaken<'o, K>>) -> Option<(Range<usize>, RowsOut<'o, K>)> {
        let mut untaken = untaken.lock().unwrap_or_else(PoisonError::into_inner);
        let Range { start, end } = untaken.segments;
        let grains = ((end - start) / self.shares / self.grain).max(1);
        let count = (grains * self.grain).min(end - start);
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
        for (row, segment) in segments.clone().enumerate() {
            out.row = Row::of(row, self.pitches);
            let found = self.shape.segment(segment);
            let items = match &self.chosen {
                None if self.stride == 1 && !self.rules.by_index => {
                    self.segment(found, segment + 1..segments.end, &mut out)
                }
                None => self.rearranged(found, &mut gathered, &mut out),
                Some(chosen) => self.chosen(chosen, segment, found, &mut out),
            };
            self.finish_row(segment, items, found.k, &mut out);
        }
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
    /// This thread selects from the segments `following` next.
    ///
    /// [`rearranged`](Self::rearranged) could do it too, but takes 2 to 8 % longer for up to 64 keys, measured on an Intel Xeon.
    fn segment(
        &self,
        HostSegment { start, len, k }: HostSegment,
        following: Range<usize>,
        out: &mut RowsOut<'_, K>,
    ) -> usize {
        if len > 0 && k > 0 {
            let keys = &self.keys[start..start + len];
            let Self { order, rules, values, .. } = *self;
            let (ranks, workers) = (Ranks::new(&self.keys[start..], order).prefix(len), self.workers(len));
            let mut sink = RowSink { out, keys, values, start, stride: 1, order };
            if !select_without_scratch(ranks, k, rules, &mut sink) {
                let is_prefetched = self.prefetches && workers == Workers::One;
                let ranks = if is_prefetched { ranks.followed_by(self.first_keys(following)) } else { ranks };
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

    /// The keys of the first of `segments`, if there is one. The element stride must be 1.
    fn first_keys(&self, mut segments: Range<usize>) -> &[K] {
        let Some(HostSegment { start, len, .. }) = segments.next().map(|first| self.shape.segment(first))
        else {
            return &[];
        };
        // An empty segment may start beyond the buffer.
        &self.keys.get(start..).unwrap_or_default()[..len]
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
