//! The outputs row by row, and the sharing of rows between threads.

mod batches;
mod context;
mod indirect;
mod path;
mod scratch;
mod scratch_estimate;

use crate::call::Call;
use crate::cpu::io::axis::AxisOutputs;
use crate::cpu::io::eligible::HostEligibility;
use crate::cpu::io::finish::RowFinisher;
use crate::cpu::io::output::{
    AuxiliaryOutputs, OutputBuffers, OutputPitches, RowPayload, RowPosition, StridedValues,
};
use crate::cpu::ranks::RankOrder;
use crate::cpu::rules::SelectionRules;
use crate::cpu::runtime::parallel::Pool;
use crate::cpu::runtime::workers::{MIN_KEYS_PER_TASK, SegmentWorkers};
use crate::error::Error;
use crate::key::{Key, KeyType};
use crate::memory::HostMemory;
use crate::payload::IndexOut;
use crate::requirement::Contract;
use crate::validate::HostShape;
use context::SelectionContext;
use core::iter;
use core::range::Range;
pub(super) use path::SelectionPath;
use scratch::RankWithIndirectScratch;
pub(super) use scratch_estimate::ScratchEstimate;
use std::sync::{Mutex, PoisonError};

/// Calls with fewer bytes of keys use no [`Prefetcher`](crate::cpu::runtime::prefetch::Prefetcher). Their
/// keys are probably in a cache.
const MIN_PREFETCHED_BYTES: u128 = 8 << 20;

/// A range of segments, and their outputs.
struct SelectionTask<'o, K: Key> {
    segments: Range<usize>,
    /// Along an axis, it has only the outputs with an element for each segment.
    out: OutputBuffers<'o, K>,
    /// It is boxed because tasks are moved several times, also those of other calls.
    axis: Option<Box<AxisOutputs<'o>>>,
}

/// Selects every segment of a checked call, on `threads` threads: the calling one and others of the pool.
/// `key` is the type of the keys, whose bits are held as `K`s.
pub(super) fn run<'a, K: Key<Ordered: RankWithIndirectScratch>>(
    key: KeyType,
    call: Call<'a, '_, K, HostMemory>,
    shape: &HostShape<'a>,
    contract: Contract,
    (pool, thread_count): (&Pool, usize),
) -> Result<(), Error> {
    let rules = SelectionRules::new(call.effective_contract(contract));
    let eligibility = HostEligibility::for_call(&call, key, shape.num_segments);
    let path = SelectionPath::choose(&call, shape, &eligibility, rules, thread_count);
    let axis_rows = AxisOutputs::staging_pitches(shape);
    let pitches = match axis_rows {
        Some(rows) => rows,
        // A single row is as long as its buffers; only neighbours need a pitch.
        None if shape.num_segments == 1 && !call.fills_to_pitch => {
            OutputPitches { keys: usize::MAX, payload: usize::MAX }
        }
        None => OutputPitches {
            keys: shape.key_output_rows.pitch as usize,
            payload: shape.output_rows.pitch as usize,
        },
    };
    let (finish, is_filled) = (RowFinisher::for_call(&call, pitches), call.effective_fill().is_some());
    let (values, payload) = RowPayload::from_payload_out(call.payload);
    let mean = (shape.total_keys / shape.num_segments.max(1) as u128).max(1) as u64;
    let (stride, bytes) = (call.element_stride, shape.total_keys * size_of::<K>() as u128);
    let uses_prefetcher = bytes >= MIN_PREFETCHED_BYTES && stride == 1 && !eligibility.changes_keys();
    let grain = (MIN_KEYS_PER_TASK / mean).max(1) as usize;
    let grain = if stride > 1 { grain.next_multiple_of(path.task_alignment()) } else { grain };
    scratch_estimate::check_available::<K>(
        shape,
        (path, &eligibility),
        axis_rows.map(|rows| (rows, grain)),
        thread_count,
    )?;
    let auxiliary = AuxiliaryOutputs {
        raw_indices: call.raw_indices.map_or(&mut [], IndexOut::into_bytes),
        item_counts: call.item_counts.unwrap_or_default(),
    };
    let mut out = OutputBuffers {
        keys: call.keys_out,
        payload,
        auxiliary,
        kth: call.kth_out,
        current_row: RowPosition::FIRST,
    };
    let axis = axis_rows.map(|rows| {
        // A deferred `k` may be below its bound.
        let has_full_rows = shape.has_uniform_k() && shape.segment(0).k >= rows.payload;
        let writes_all =
            call.fills_to_pitch || (has_full_rows && (is_filled || !eligibility.may_exclude_keys()));
        Box::new(AxisOutputs::take_from(&mut out, shape, writes_all))
    });
    let context = SelectionContext {
        keys: call.keys,
        values: StridedValues { bytes: values, start: 0, stride },
        order: RankOrder::new::<K>(
            if call.eligibility.by_magnitude { key.of_magnitudes() } else { key },
            call.direction,
            call.eligibility.nan_order,
        ),
        rules,
        finisher: finish.as_ref(),
        eligibility: &eligibility,
        path,
        pitches,
        uses_prefetcher,
        // Long tasks only help prefetching. They must not hold much of the work, even with the longest
        // segments or the largest `k`.
        task_size_divisor: if uses_prefetcher && shape.has_uniform_k() {
            (shape.max_segment_size.div_ceil(mean).max(1) as usize).saturating_mul(4 * thread_count)
        } else {
            usize::MAX
        },
        shape,
        pool,
        thread_count,
        // Along an axis, short tasks keep their rows in the cache.
        grain_size: if thread_count > 1 || axis.is_some() { grain } else { usize::MAX },
    };
    let all = SelectionTask { segments: (0..shape.num_segments).into(), out, axis };
    let tasks = shape.num_segments.div_ceil(context.grain_size);
    if tasks <= 1 {
        context.run_tasks(iter::once(all));
        return Ok(());
    }
    let untaken = Mutex::new(Some(all));
    let work = || context.run_tasks(iter::from_fn(|| context.take_next_task(&untaken)));
    if thread_count > 1 && (pool.supports_nesting() || !should_split_segments(shape, thread_count)) {
        pool.run_on_caller_and_pool(thread_count.min(tasks) - 1, &work)
    } else {
        work()
    }
    Ok(())
}

/// Whether threads that cannot do both should share one segment after another, and not take a segment each.
/// That would leave most of them idle. But they share little more than the reading of the keys, so the items
/// must be few. The bounds are estimates.
fn should_split_segments(shape: &HostShape<'_>, threads: usize) -> bool {
    const MIN_KEYS_PER_ITEM: u64 = 256;
    SegmentWorkers::for_segment(shape.max_segment_size as usize, shape.total_keys, threads)
        == SegmentWorkers::Pool
        && 2 * shape.num_segments <= threads
        && shape.max_k <= shape.max_segment_size / MIN_KEYS_PER_ITEM
}

/// Calls `select` with the segments of each task, and with ordinary rows for their outputs.
#[inline]
fn for_each_task<'o, K: Key>(
    tasks: impl Iterator<Item = SelectionTask<'o, K>>,
    mut select: impl FnMut(Range<usize>, OutputBuffers<'_, K>),
) {
    let mut rows = Default::default();
    for SelectionTask { segments, out, axis } in tasks {
        match axis {
            Some(mut axis) => axis.write_via_staging(out, &mut rows, |out| select(segments, out)),
            None => select(segments, out),
        }
    }
}

impl<K: Key<Ordered: RankWithIndirectScratch>> SelectionContext<'_, '_, K> {
    /// The next segments for a thread, if there are any.
    ///
    /// This is guided self-scheduling (Polychronopoulos and Kuck, 1987). The first tasks are long, because a
    /// thread does not prefetch for its next task. The last ones are short, so that the threads finish
    /// together.
    fn take_next_task<'o>(
        &self,
        untaken: &Mutex<Option<SelectionTask<'o, K>>>,
    ) -> Option<SelectionTask<'o, K>> {
        let mut untaken = untaken.lock().unwrap_or_else(PoisonError::into_inner);
        let SelectionTask { segments: Range { start, end }, out, mut axis } = untaken.take()?;
        let grains = ((end - start) / self.task_size_divisor / self.grain_size).max(1);
        let count = (grains * self.grain_size).min(end - start);
        let (front, back) = out.split_at(count, self.pitches);
        let taken = SelectionTask {
            segments: Range { start, end: start + count },
            out: front,
            axis: axis.as_mut().map(|axis| Box::new(axis.split_off(count))),
        };
        *untaken = (start + count < end).then_some(SelectionTask {
            segments: Range { start: start + count, end },
            out: back,
            axis,
        });
        Some(taken)
    }

    /// Does `tasks` on this thread.
    fn run_tasks<'o>(&self, tasks: impl Iterator<Item = SelectionTask<'o, K>>) {
        match self.path {
            SelectionPath::Batches(method) => K::Ordered::with_indirect_scratch(|scratch| {
                for_each_task(tasks, |segments, out| {
                    self.select_in_batches(method, segments, out, &mut scratch.batch_copy)
                });
            }),
            SelectionPath::RowByRow => {
                for_each_task(tasks, |segments, out| self.select_row_by_row(segments, out))
            }
            SelectionPath::Indirect(path) => K::Ordered::with_indirect_scratch(|scratch| {
                for_each_task(tasks, |segments, out| self.select_indirect(path, segments, out, scratch));
            }),
        }
    }
}
