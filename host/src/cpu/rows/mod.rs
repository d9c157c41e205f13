//! The outputs row by row, and the sharing of rows between threads.

mod batches;
mod indirect;

use super::batch::{LANES, Method};
use super::eligible::Eligibility;
use super::output::{Pitches, Row, RowPayload, RowSink, RowsOut};
use super::parallel::Pool;
use super::ranks::{Order, Ranks};
use super::scratch::Pooled;
use super::select::{Rules, select_with_scratch, select_without_scratch};
use super::{MIN_KEYS_PER_TASK, MIN_PREFETCHED_BYTES, Workers, gather};
use crate::call::{Call, Fill, IndexMap, PageTable};
use crate::key::{Key, KeyType};
use crate::memory::HostMemory;
use crate::requirement::Contract;
use crate::validate::{HostSegment, HostShape};
use cluster_topk_abi::params as abi;
use core::iter;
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
    eligibility: Eligibility<'a, K::Ordered>,
    /// Whether the keys are contiguous and all eligible in their usual order, and the call does not ask for the k-th key.
    is_plain: bool,
    /// How batches of segments are selected, if they are.
    method: Option<Method>,
    /// Whether the keys are strided and [gathered](gather).
    gathers: bool,
    /// How many segments a thread looks up at once, and gathers if it does.
    at_once: usize,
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

/// Segments that one thread selects from, and their output rows.
type Task<'o, K> = (Range<usize>, RowsOut<'o, K>);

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
    let eligibility = Eligibility::of(call.eligible, (key, call.direction), shape.num_segments);
    let (stride, bytes) = (call.element_stride, shape.total_keys * size_of::<K>() as u128);
    let prefetches = bytes >= MIN_PREFETCHED_BYTES && stride == 1 && !eligibility.needs_copies();
    let rules = Rules::new(contract);
    // If all keys are selected in any order, copying them row by row is faster than selecting in batches, unless they are very few.
    let copies_rows = !rules.ordered
        && eligibility.has_all_keys()
        && shape.has_one_k()
        && (16..=shape.max_k).contains(&shape.max_size);
    let method = Method::of::<K>(shape).filter(|_| !copies_rows);
    // Under a sparse mask it is faster to read only the keys that it allows.
    let gathers = stride > 1 && !eligibility.is_sparse();
    let grain = (MIN_KEYS_PER_TASK / mean).max(1) as usize;
    let at_once = if gathers { gathered_at_once::<K>(shape, method, threads) } else { batch_len(method) };
    let grain = if gathers { grain.next_multiple_of(at_once) } else { grain };
    let context = Context {
        keys: call.keys,
        values,
        stride,
        order: Order::of::<K>(key, call.direction),
        rules,
        fill: call.fill,
        eligibility,
        is_plain: stride == 1 && call.eligible.is_all(key) && call.kth.is_none(),
        method,
        gathers,
        at_once,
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
        grain: if threads > 1 { grain } else { usize::MAX },
    };
    let segments = 0..shape.num_segments;
    let out = RowsOut { keys: call.keys_out, payload, kth: call.kth, row: Row::FIRST };
    let parts = segments.len().div_ceil(context.grain);
    if threads.min(parts) <= 1 {
        return context.serial(iter::once((segments, out)));
    }
    let untaken = Mutex::new(Untaken { segments, out: Some(out) });
    pool.run_beside(threads.min(parts) - 1, || context.serial(iter::from_fn(|| context.take(&untaken))));
}

/// How many segments are selected at once.
pub(super) const fn batch_len(method: Option<Method>) -> usize {
    if method.is_some() { LANES } else { 1 }
}

/// How many strided segments a thread gathers at once: at least a batch, and otherwise so few that every thread gets some.
pub(super) fn gathered_at_once<K>(shape: &HostShape<'_>, method: Option<Method>, threads: usize) -> usize {
    gather::copied_together::<K>(shape).min(shape.num_segments.div_ceil(threads)).max(batch_len(method))
}

impl<K: Key<Ordered: Pooled>> Context<'_, '_, K> {
    /// The next segments for a thread, if there are any.
    ///
    /// This is guided self-scheduling (Polychronopoulos and Kuck, 1987). The first tasks are long, because a thread does not prefetch for its next
    /// task. The last ones are short, so that the threads finish together.
    fn take<'o>(&self, untaken: &Mutex<Untaken<'o, K>>) -> Option<Task<'o, K>> {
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

    /// Does `tasks` on this thread.
    fn serial<'o>(&self, tasks: impl Iterator<Item = Task<'o, K>>) {
        match self.method {
            Some(method) if self.is_plain => {
                tasks.for_each(|(segments, out)| self.in_batches(method, segments, out))
            }
            None if self.is_plain && !self.rules.by_index => {
                tasks.for_each(|(segments, out)| self.row_by_row(segments, out))
            }
            _ => K::Ordered::with_buffers(|buffers| {
                tasks.for_each(|(segments, out)| self.indirectly(segments, out, buffers))
            }),
        }
    }

    fn row_by_row(&self, segments: Range<usize>, mut out: RowsOut<'_, K>) {
        for (row, segment) in segments.clone().enumerate() {
            out.row = Row::of(row, self.pitches);
            let found = self.shape.segment(segment);
            let items = self.segment(found, segment + 1..segments.end, &mut out);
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

    /// Selects from a segment whose keys lie side by side, in the order of the keys, and says how many items there are.
    /// This thread selects from the segments `following` next.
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
            let mut sink = RowSink { out, keys, values, start, order };
            if !select_without_scratch(ranks, k, rules, &mut sink) {
                let ranks = ranks.followed_by(self.upcoming(len, following));
                self.on(workers, || select_with_scratch(ranks, k, rules, workers, sink));
            }
        }
        len.min(k)
    }

    /// The keys to prefetch while this thread selects from a segment of `len` keys: those of the first of the segments `following`.
    fn upcoming(&self, len: usize, mut following: Range<usize>) -> &[K] {
        let is_prefetched = self.prefetches && self.workers(len) == Workers::One;
        let Some(next) = following.next().filter(|_| is_prefetched) else { return &[] };
        let HostSegment { start, len, .. } = self.shape.segment(next);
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
