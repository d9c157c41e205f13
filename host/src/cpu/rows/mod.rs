//! The outputs row by row, and the sharing of rows between threads.

mod batches;
mod context;
mod indirect;
mod memory;
mod path;
mod scratch;

use crate::call::Call;
use crate::cpu::io::axis::AxisOut;
use crate::cpu::io::eligible::Eligibility;
use crate::cpu::io::finish::Finish;
use crate::cpu::io::output::{Beside, Pitches, Row, RowPayload, RowsOut, StridedValues};
use crate::cpu::ranks::Order;
use crate::cpu::rules::Rules;
use crate::cpu::runtime::parallel::Pool;
use crate::cpu::runtime::workers::{MIN_KEYS_PER_TASK, Workers};
use crate::error::Error;
use crate::key::{Key, KeyType};
use crate::memory::HostMemory;
use crate::payload::IndexOut;
use crate::requirement::Contract;
use crate::validate::HostShape;
use context::Context;
use core::iter;
use core::range::Range;
pub(super) use memory::Needs;
pub(super) use path::Path;
use scratch::PooledIndirect;
use std::sync::{Mutex, PoisonError};

/// Calls with fewer bytes of keys use no [`Prefetcher`](crate::cpu::runtime::prefetch::Prefetcher). Their
/// keys are probably in a cache.
const MIN_PREFETCHED_BYTES: u128 = 8 << 20;

/// A range of segments, and their outputs.
struct Task<'o, K: Key> {
    segments: Range<usize>,
    /// Along an axis, it has only the outputs with an element for each segment.
    out: RowsOut<'o, K>,
    /// It is boxed because tasks are moved several times, also those of other calls.
    axis: Option<Box<AxisOut<'o>>>,
}

/// Selects every segment of a checked call, on `threads` threads: the calling one and others of the pool.
/// `key` is the type of the keys, whose bits are held as `K`s.
pub(super) fn run<'a, K: Key<Ordered: PooledIndirect>>(
    key: KeyType,
    call: Call<'a, '_, K, HostMemory>,
    shape: &HostShape<'a>,
    contract: Contract,
    (pool, threads): (&Pool, usize),
) -> Result<(), Error> {
    let rules = Rules::new(call.needed(contract));
    let eligibility = Eligibility::of(&call, key, shape.num_segments);
    let path = Path::of(&call, shape, &eligibility, rules, threads);
    let axis_rows = AxisOut::rows(shape);
    let pitches = match axis_rows {
        Some(rows) => rows,
        // A single row is as long as its buffers; only neighbours need a pitch.
        None if shape.num_segments == 1 && !call.fills_to_pitch => {
            Pitches { keys: usize::MAX, payload: usize::MAX }
        }
        None => Pitches { keys: shape.keys_output.pitch as usize, payload: shape.output.pitch as usize },
    };
    let (finish, is_filled) = (Finish::of(&call, pitches), call.fill().is_some());
    let (values, payload) = RowPayload::of(call.payload);
    let mean = (shape.total_keys / shape.num_segments.max(1) as u128).max(1) as u64;
    let (stride, bytes) = (call.element_stride, shape.total_keys * size_of::<K>() as u128);
    let prefetches = bytes >= MIN_PREFETCHED_BYTES && stride == 1 && !eligibility.changes_keys();
    let grain = (MIN_KEYS_PER_TASK / mean).max(1) as usize;
    let grain = if stride > 1 { grain.next_multiple_of(path.alignment()) } else { grain };
    memory::check::<K>(shape, (path, &eligibility), axis_rows.map(|rows| (rows, grain)), threads)?;
    let beside = Beside {
        raw_indices: call.raw_indices.map_or(&mut [], IndexOut::into_bytes),
        item_counts: call.item_counts.unwrap_or_default(),
    };
    let mut out = RowsOut { keys: call.keys_out, payload, beside, kth: call.kth, row: Row::FIRST };
    let axis = axis_rows.map(|rows| {
        // A deferred `k` may be below its bound.
        let has_full_rows = shape.has_one_k() && shape.segment(0).k >= rows.payload;
        let writes_all =
            call.fills_to_pitch || (has_full_rows && (is_filled || !eligibility.leaves_keys_out()));
        Box::new(AxisOut::take(&mut out, shape, writes_all))
    });
    let context = Context {
        keys: call.keys,
        values: StridedValues { bytes: values, start: 0, stride },
        order: Order::of::<K>(
            if call.eligible.by_magnitude { key.of_magnitudes() } else { key },
            call.direction,
            call.eligible.nans,
        ),
        rules,
        finish: finish.as_ref(),
        eligibility: &eligibility,
        path,
        pitches,
        prefetches,
        // Long tasks only help prefetching. They must not hold much of the work, even with the longest
        // segments or the largest `k`.
        shares: if prefetches && shape.has_one_k() {
            (shape.max_size.div_ceil(mean).max(1) as usize).saturating_mul(4 * threads)
        } else {
            usize::MAX
        },
        shape,
        pool,
        threads,
        // Along an axis, short tasks keep their rows in the cache.
        grain: if threads > 1 || axis.is_some() { grain } else { usize::MAX },
    };
    let all = Task { segments: (0..shape.num_segments).into(), out, axis };
    let tasks = shape.num_segments.div_ceil(context.grain);
    if tasks <= 1 {
        context.serial(iter::once(all));
        return Ok(());
    }
    let untaken = Mutex::new(Some(all));
    let work = || context.serial(iter::from_fn(|| context.take(&untaken)));
    if threads > 1 && (pool.nests() || !is_best_shared_within(shape, threads)) {
        pool.run_beside(threads.min(tasks) - 1, &work)
    } else {
        work()
    }
    Ok(())
}

/// Whether threads that cannot do both should share one segment after another, and not take a segment each.
/// That would leave most of them idle. But they share little more than the reading of the keys, so the items
/// must be few. The bounds are estimates.
fn is_best_shared_within(shape: &HostShape<'_>, threads: usize) -> bool {
    const FEWEST_KEYS_FOR_AN_ITEM: u64 = 256;
    Workers::of(shape.max_size as usize, shape.total_keys, threads) == Workers::Pool
        && 2 * shape.num_segments <= threads
        && shape.max_k <= shape.max_size / FEWEST_KEYS_FOR_AN_ITEM
}

/// Calls `select` with the segments of each task, and with ordinary rows for their outputs.
#[inline]
fn for_each_task<'o, K: Key>(
    tasks: impl Iterator<Item = Task<'o, K>>,
    mut select: impl FnMut(Range<usize>, RowsOut<'_, K>),
) {
    let mut rows = Default::default();
    for Task { segments, out, axis } in tasks {
        match axis {
            Some(mut axis) => axis.write(out, &mut rows, |out| select(segments, out)),
            None => select(segments, out),
        }
    }
}

impl<K: Key<Ordered: PooledIndirect>> Context<'_, '_, K> {
    /// The next segments for a thread, if there are any.
    ///
    /// This is guided self-scheduling (Polychronopoulos and Kuck, 1987). The first tasks are long, because a
    /// thread does not prefetch for its next task. The last ones are short, so that the threads finish
    /// together.
    fn take<'o>(&self, untaken: &Mutex<Option<Task<'o, K>>>) -> Option<Task<'o, K>> {
        let mut untaken = untaken.lock().unwrap_or_else(PoisonError::into_inner);
        let Task { segments: Range { start, end }, out, mut axis } = untaken.take()?;
        let grains = ((end - start) / self.shares / self.grain).max(1);
        let count = (grains * self.grain).min(end - start);
        let (front, back) = out.split_at(count, self.pitches);
        let taken = Task {
            segments: Range { start, end: start + count },
            out: front,
            axis: axis.as_mut().map(|axis| Box::new(axis.split_off(count))),
        };
        *untaken = (start + count < end).then_some(Task {
            segments: Range { start: start + count, end },
            out: back,
            axis,
        });
        Some(taken)
    }

    /// Does `tasks` on this thread.
    fn serial<'o>(&self, tasks: impl Iterator<Item = Task<'o, K>>) {
        match self.path {
            Path::Batches(method) => K::Ordered::with_indirect_scratch(|scratch| {
                for_each_task(tasks, |segments, out| {
                    self.in_batches(method, segments, out, &mut scratch.batch)
                });
            }),
            Path::RowByRow => for_each_task(tasks, |segments, out| self.row_by_row(segments, out)),
            Path::Indirect(path) => K::Ordered::with_indirect_scratch(|scratch| {
                for_each_task(tasks, |segments, out| self.indirectly(path, segments, out, scratch));
            }),
        }
    }
}
