//! The top level of a selection on the CPU. It chooses a [path](SelectionPath) for the call, divides the
//! segments into tasks, and runs the tasks on the threads. Each segment has one output row.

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

/// A call with fewer bytes of keys uses no [`Prefetcher`](crate::cpu::runtime::prefetch::Prefetcher), because
/// its keys are probably in a cache already.
const MIN_PREFETCHED_BYTES: u128 = 8 << 20;

/// A range of segments that one thread processes, together with their outputs.
struct SelectionTask<'o, K: Key> {
    segments: Range<usize>,
    /// If `axis` is set, this holds only the outputs with one element per segment.
    out: OutputBuffers<'o, K>,
    /// The strided outputs of a selection along an axis. They are boxed to keep the task small, because tasks
    /// are moved several times even in calls that have no such outputs.
    axis: Option<Box<AxisOutputs<'o>>>,
}

/// Selects from every segment of a validated call, on the calling thread and on `pool`. `thread_count` is the
/// number of threads to plan for, including the calling thread.
///
/// `key_type` is the real type of the keys, which may have been reinterpreted as `K`.
pub(super) fn run<'a, K: Key<Ordered: RankWithIndirectScratch>>(
    key_type: KeyType,
    call: Call<'a, '_, K, HostMemory>,
    shape: &HostShape<'a>,
    contract: Contract,
    pool: &Pool,
    thread_count: usize,
) -> Result<(), Error> {
    let rules = SelectionRules::new(call.effective_contract(contract));
    let eligibility = HostEligibility::for_call(&call, key_type, shape.num_segments);
    let path = SelectionPath::choose(&call, shape, &eligibility, rules, thread_count);
    let staging_pitches = AxisOutputs::staging_pitches(shape);
    let pitches = match staging_pitches {
        Some(pitches) => pitches,
        // A single row needs no pitch, and may use the whole of each buffer.
        None if shape.num_segments == 1 && !call.fills_to_pitch => {
            OutputPitches { keys: usize::MAX, payload: usize::MAX }
        }
        None => OutputPitches {
            keys: shape.key_output_rows.pitch as usize,
            payload: shape.output_rows.pitch as usize,
        },
    };
    let finisher = RowFinisher::for_call(&call, pitches);
    let has_padding = call.effective_fill().is_some();
    let (values, payload) = RowPayload::from_payload_out(call.payload);
    let mean_len = (shape.total_keys / shape.num_segments.max(1) as u128).max(1) as u64;
    let stride = call.element_stride;
    let total_bytes = shape.total_keys * size_of::<K>() as u128;
    let uses_prefetcher = total_bytes >= MIN_PREFETCHED_BYTES && stride == 1 && !eligibility.changes_keys();
    // The number of segments in the smallest task that is worth giving to a thread.
    let grain = (MIN_KEYS_PER_TASK / mean_len).max(1) as usize;
    let grain = if stride > 1 { grain.next_multiple_of(path.task_alignment()) } else { grain };
    let staging = staging_pitches.map(|pitches| (pitches, grain));
    scratch_estimate::check_available::<K>(shape, path, &eligibility, staging, thread_count)?;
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
    let axis = staging_pitches.map(|staging| {
        // The rows were sized for the upper bound of `k`, and the actual `k` may be smaller.
        let has_full_rows = shape.has_uniform_k() && shape.segment(0).k >= staging.payload;
        let writes_all_slots =
            call.fills_to_pitch || (has_full_rows && (has_padding || !eligibility.may_exclude_keys()));
        Box::new(AxisOutputs::take_from(&mut out, shape, writes_all_slots))
    });
    let context = SelectionContext {
        keys: call.keys,
        values: StridedValues { bytes: values, start: 0, stride },
        order: RankOrder::new::<K>(
            if call.eligibility.by_magnitude { key_type.of_magnitudes() } else { key_type },
            call.direction,
            call.eligibility.nan_order,
        ),
        rules,
        finisher: finisher.as_ref(),
        eligibility: &eligibility,
        path,
        pitches,
        uses_prefetcher,
        // Tasks of many segments are useful only for prefetching. To keep the load balanced, a task must be a
        // small part of the remaining work, even if it gets the longest segments. If `k` varies, all tasks
        // have the minimum size.
        task_size_divisor: if uses_prefetcher && shape.has_uniform_k() {
            (shape.max_segment_size.div_ceil(mean_len).max(1) as usize).saturating_mul(4 * thread_count)
        } else {
            usize::MAX
        },
        shape,
        pool,
        thread_count,
        // Along an axis, even a single thread uses short tasks, so that its staging rows stay in the cache.
        grain_size: if thread_count > 1 || axis.is_some() { grain } else { usize::MAX },
    };
    let whole_call = SelectionTask { segments: (0..shape.num_segments).into(), out, axis };
    let max_tasks = shape.num_segments.div_ceil(context.grain_size);
    if max_tasks <= 1 {
        context.run_tasks(iter::once(whole_call));
        return Ok(());
    }
    let remaining = Mutex::new(Some(whole_call));
    let work = || context.run_tasks(iter::from_fn(|| context.take_next_task(&remaining)));
    if thread_count > 1 && (pool.supports_nesting() || !should_split_segments(shape, thread_count)) {
        pool.run_on_caller_and_pool(thread_count.min(max_tasks) - 1, &work)
    } else {
        work()
    }
    Ok(())
}

/// Decides how to use a pool that cannot nest parallel loops. Returns true if all threads should work
/// together on one segment after another, instead of each taking its own segments.
///
/// That is better if there are so few segments that most threads would otherwise be idle. It also requires a
/// small `k`, because little more than the pass over the keys runs in parallel. The thresholds are estimates.
fn should_split_segments(shape: &HostShape<'_>, threads: usize) -> bool {
    const MIN_KEYS_PER_ITEM: u64 = 256;
    SegmentWorkers::for_segment(shape.max_segment_size as usize, shape.total_keys, threads)
        == SegmentWorkers::Pool
        && 2 * shape.num_segments <= threads
        && shape.max_k <= shape.max_segment_size / MIN_KEYS_PER_ITEM
}

/// Calls `select` with each task's segments and outputs. For outputs along an axis, `select` receives staging
/// rows.
#[inline]
fn for_each_task<'o, K: Key>(
    tasks: impl Iterator<Item = SelectionTask<'o, K>>,
    mut select: impl FnMut(Range<usize>, OutputBuffers<'_, K>),
) {
    let mut staging_memory = Default::default();
    for SelectionTask { segments, out, axis } in tasks {
        match axis {
            Some(mut axis) => axis.write_via_staging(out, &mut staging_memory, |out| select(segments, out)),
            None => select(segments, out),
        }
    }
}

impl<K: Key<Ordered: RankWithIndirectScratch>> SelectionContext<'_, '_, K> {
    /// Splits the next task off the `remaining` segments, or returns `None` if there are none.
    ///
    /// This is guided self-scheduling (Polychronopoulos and Kuck, 1987). The first tasks are long, because a
    /// thread prefetches only within a task. The last tasks are short, so that all threads finish at about
    /// the same time.
    fn take_next_task<'o>(
        &self,
        remaining: &Mutex<Option<SelectionTask<'o, K>>>,
    ) -> Option<SelectionTask<'o, K>> {
        let mut remaining = remaining.lock().unwrap_or_else(PoisonError::into_inner);
        let SelectionTask { segments: Range { start, end }, out, mut axis } = remaining.take()?;
        let grains = ((end - start) / self.task_size_divisor / self.grain_size).max(1);
        let count = (grains * self.grain_size).min(end - start);
        let (front, back) = out.split_at(count, self.pitches);
        let task = SelectionTask {
            segments: Range { start, end: start + count },
            out: front,
            axis: axis.as_mut().map(|axis| Box::new(axis.split_off(count))),
        };
        *remaining = (start + count < end).then_some(SelectionTask {
            segments: Range { start: start + count, end },
            out: back,
            axis,
        });
        Some(task)
    }

    /// Runs `tasks` one after another on the current thread.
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
