//! Sparsification in host memory. A selection lists the items to keep, which are then scattered into cleared
//! rows. Calls that keep many keys use [`thresholds`](super::thresholds) instead, and calls along an inner
//! axis write their output as [`axis`](super::axis) describes.

use super::axis::ColumnItems;
use super::{InputRows, SparseOutput, SparsifyParams, SparsifyShape, Sparsifying, selection_spec};
use crate::call::{Call, SegmentLayout};
use crate::cpu::{Cpu, try_collect_vec, try_filled_vec};
use crate::env::Engine;
use crate::error::Error;
use crate::job::impl_host_job;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::plan::Plan;
use crate::requirement::Contract;
use crate::segments::Segments;
use bytemuck::{cast_slice, cast_slice_mut};

/// The selected items, in rows of `max_items`.
struct SparsifyItems<K> {
    /// Empty if the job writes flags, or selects along an inner axis.
    keys: Vec<K>,
    indices: Vec<u32>,
}

/// The index in the unused slots of a row that has fewer than `max_items` items.
const ABSENT_INDEX: u32 = u32::MAX;

impl_host_job! {
    ['o, K: Key] Sparsifying<'_, 'o, K, HostMemory>: 'o;

    /// Returns the [plan](crate::Job::plan) for selecting the keys to keep.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `run`.
    fn plan;

    /// Selects the keys on the engine of `env`, and writes the output rows on the CPU.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotRows`], or an error of [`Request::run`](crate::Request::run). No output is written
    /// in that case.
    fn run;
}

impl<'i, K: Key> Sparsifying<'i, '_, K, HostMemory> {
    /// Returns the keys and their `[outer, length, inner]`, if the call allows an axis and its keys are an
    /// axis of a contiguous array. `inner` may be 1.
    fn axis_input(&self) -> Option<(&'i [K], [usize; 3])> {
        let (true, InputRows::OutOfPlace(segments)) = (self.allows_axis, self.keys) else { return None };
        let (keys, SegmentLayout::Axis { outer, length, inner, element_stride: 1, .. }, _) = segments.lower()
        else {
            return None;
        };
        Some((keys, [outer, length, inner].map(|size| size as usize)))
    }

    fn validate_on_host(&self) -> Result<SparsifyShape, Error> {
        let Some((keys, [outer, length, inner])) = self.axis_input() else { return self.validate() };
        // Validate the array as `outer * inner` contiguous rows, which have the same size and size limits.
        let rows = Segments::rows(keys, outer.saturating_mul(inner), length).erase_static_bound();
        let shape = self.validate_with_dimensions(InputRows::OutOfPlace(rows).dimensions()?)?;
        if shape.pitch == length { Ok(SparsifyShape { inner, ..shape }) } else { Err(Error::NotRows) }
    }

    fn plan_on(&self, engine: &impl Engine<HostMemory>, contract: Contract) -> Result<Plan, Error> {
        let (shape, spec) = (self.validate_on_host()?, selection_spec(contract));
        if shape.uses_thresholds() {
            return self.plan_with_thresholds(engine, &spec, shape);
        }
        let (plan, _) = self.with_item_buffers(shape, |call| engine.plan(&call, &spec))?;
        Ok(plan)
    }

    fn run_on(self, engine: &impl Engine<HostMemory>, contract: Contract) -> Result<(), Error> {
        let (shape, spec) = (self.validate_on_host()?, selection_spec(contract));
        if shape.uses_thresholds() {
            return self.run_with_thresholds(engine, &spec, shape);
        }
        let ((), SparsifyItems { keys, indices }) =
            self.with_item_buffers(shape, |call| engine.run(call, &spec))?;
        let cpu = engine.cpu_engine();
        match (self.axis_input(), self.out) {
            (None, SparseOutput::Keys(out)) => scatter(&cpu, shape, &indices, |slot| keys[slot], out),
            (None, SparseOutput::Flags(out)) => scatter(&cpu, shape, &indices, |_| 1, out),
            (Some((input, _)), SparseOutput::Keys(out)) => {
                let keys = Some(cast_slice::<K, K::Ordered>(input));
                ColumnItems { shape, indices: &indices, keys }.write(&cpu, cast_slice_mut(out))
            }
            (Some(_), SparseOutput::Flags(out)) => {
                ColumnItems { shape, indices: &indices, keys: None }.write(&cpu, out)
            }
        }
    }

    /// Allocates buffers for the items, and calls `use_call` with the selection that writes them. Returns the
    /// result of `use_call`, and the buffers.
    fn with_item_buffers<T>(
        &self,
        shape: SparsifyShape,
        use_call: impl FnOnce(Call<'_, '_, K, HostMemory>) -> Result<T, Error>,
    ) -> Result<(T, SparsifyItems<K>), Error> {
        let SparsifyShape { rows, inner, max_items, .. } = shape;
        // Along an axis, the kept keys are copied straight from the input.
        let params = SparsifyParams { writes_keys: self.params.writes_keys && inner == 1, ..self.params };
        let mut keys = try_filled_vec(K::zeroed(), if params.writes_keys { rows * max_items } else { 0 })?;
        let mut indices = try_filled_vec(ABSENT_INDEX, rows * max_items)?;
        let call = params.with_item_outputs(self.selection_call(shape), max_items, &mut keys, &mut indices);
        let result = use_call(call)?;
        Ok((result, SparsifyItems { keys, indices }))
    }

    /// Returns the selection of the keys to keep, with no outputs attached.
    pub(super) fn selection_call<'o>(
        &self,
        SparsifyShape { rows, length, pitch, .. }: SparsifyShape,
    ) -> Call<'_, 'o, K, HostMemory> {
        let rows = match (self.keys, &self.out) {
            (InputRows::OutOfPlace(rows), _) => rows.shorten_lifetime(),
            (InputRows::InPlace(_), SparseOutput::Keys(out)) => {
                Segments::rows(&**out, rows, length).pitch(pitch).erase_static_bound()
            }
            (InputRows::InPlace(_), SparseOutput::Flags(_)) => {
                unreachable!("flags are never written in place")
            }
        };
        self.params.selection_call(
            rows,
            self.k.shorten_lifetime(),
            self.mask.map(|mask| mask.shorten_lifetime()),
        )
    }
}

/// Zeroes each row of `out`, and then writes `value(slot)` to the column `indices[slot]` for each of the
/// row's items.
fn scatter<T: Key>(
    cpu: &Cpu,
    shape: SparsifyShape,
    indices: &[u32],
    value: impl Fn(usize) -> T + Send + Sync,
    out: &mut [T],
) -> Result<(), Error> {
    let SparsifyShape { rows, length, max_items, pitch, output_len, .. } = shape;
    let mut out_rows = try_collect_vec(out[..output_len].chunks_mut(pitch.max(1)).take(rows))?;
    let rows_per_task = rows.div_ceil(cpu.task_count());
    cpu.for_each_part(&mut out_rows, (rows * length) as u64, rows_per_task, |first_row, out_rows| {
        for (row, out) in (first_row..).zip(out_rows) {
            out[..length].fill(T::zeroed());
            let slots =
                (row * max_items..(row + 1) * max_items).take_while(|&slot| indices[slot] != ABSENT_INDEX);
            slots.for_each(|slot| out[indices[slot] as usize] = value(slot));
        }
    });
    Ok(())
}
