//! Sparse rows in host memory.

use super::{InputRows, SparseOutput, SparsifyShape, Sparsifying, selection_spec};
use crate::call::Call;
use crate::cpu::{Cpu, try_collect_vec, try_filled_vec};
use crate::env::{Engine, Env};
use crate::error::Error;
use crate::job::impl_job;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::plan::Plan;
use crate::segments::Segments;

impl_job!(['o, K: Key, E: Engine<HostMemory>, R, A, D, B] Sparsifying<'_, 'o, K, HostMemory>: 'o, HostMemory, Env<E, R, A, D, B>);

/// The keys and the indices of the items.
type SparsifyItems<K> = (Vec<K>, Vec<u32>);

/// Stands behind the indices of a row that has fewer items than the bound of `k`.
const ABSENT_INDEX: u32 = u32::MAX;

impl<K: Key> Sparsifying<'_, '_, K, HostMemory> {
    /// Returns the [plan](crate::Job::plan) for selecting the keys to keep.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `run`.
    pub fn plan<E: Engine<HostMemory>, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<Plan, Error> {
        let shape = self.validate()?;
        if shape.uses_thresholds() {
            return self.plan_with_thresholds(&env.engine, &selection_spec(env.contract), shape);
        }
        Ok(self.with_item_buffers(shape, |call| env.engine.plan(&call, &selection_spec(env.contract)))?.0)
    }

    /// Selects the keys on the engine of `env`, and writes the output rows on the CPU.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotRows`], or an error of [`Request::run`](crate::Request::run). No output is written
    /// in that case.
    pub fn run<E: Engine<HostMemory>, R, A, D, B>(self, env: &Env<E, R, A, D, B>) -> Result<(), Error> {
        let shape = self.validate()?;
        if shape.uses_thresholds() {
            return self.run_with_thresholds(&env.engine, &selection_spec(env.contract), shape);
        }
        let ((), (keys, indices)) =
            self.with_item_buffers(shape, |call| env.engine.run(call, &selection_spec(env.contract)))?;
        match self.out {
            SparseOutput::Keys(out) => scatter(&env.engine.cpu_engine(), shape, &indices, |at| keys[at], out),
            SparseOutput::Flags(out) => scatter(&env.engine.cpu_engine(), shape, &indices, |_| 1, out),
        }
    }

    /// Calls `then` with the selection of the items, and returns them, too.
    fn with_item_buffers<T>(
        &self,
        shape: SparsifyShape,
        then: impl FnOnce(Call<'_, '_, K, HostMemory>) -> Result<T, Error>,
    ) -> Result<(T, SparsifyItems<K>), Error> {
        let SparsifyShape { rows, max_items, .. } = shape;
        let mut keys =
            try_filled_vec(K::zeroed(), if self.params.writes_keys { rows * max_items } else { 0 })?;
        let mut indices = try_filled_vec(ABSENT_INDEX, rows * max_items)?;
        let done = then(self.params.with_item_outputs(
            self.selection_call(shape),
            max_items,
            &mut keys,
            &mut indices,
        ))?;
        Ok((done, (keys, indices)))
    }

    /// The selection, without outputs.
    pub(super) fn selection_call<'o>(
        &self,
        SparsifyShape { rows, length, pitch, .. }: SparsifyShape,
    ) -> Call<'_, 'o, K, HostMemory> {
        let rows = match (self.keys, &self.out) {
            (InputRows::OutOfPlace(rows), _) => rows.shorten_lifetime(),
            (InputRows::InPlace(_), SparseOutput::Keys(out)) => {
                Segments::rows(&**out, rows, length).pitch(pitch).erase_static_bound()
            }
            (InputRows::InPlace(_), SparseOutput::Flags(_)) => unreachable!("flags are no keys"),
        };
        self.params.selection_call(
            rows,
            self.k.shorten_lifetime(),
            self.mask.map(|mask| mask.shorten_lifetime()),
        )
    }
}

/// Clears the rows of `out`, and writes what `item` gives for each place of the `indices`.
fn scatter<T: Key>(
    cpu: &Cpu,
    shape: SparsifyShape,
    indices: &[u32],
    item: impl Fn(usize) -> T + Send + Sync,
    out: &mut [T],
) -> Result<(), Error> {
    let SparsifyShape { rows, length, max_items, pitch, output_len } = shape;
    let mut outs = try_collect_vec(out[..output_len].chunks_mut(pitch.max(1)).take(rows))?;
    cpu.for_each_part(&mut outs, (rows * length) as u64, rows.div_ceil(4 * cpu.threads()), |first, outs| {
        for (row, out) in (first..).zip(outs) {
            out[..length].fill(T::zeroed());
            let places =
                (row * max_items..(row + 1) * max_items).take_while(|&at| indices[at] != ABSENT_INDEX);
            places.for_each(|at| out[indices[at] as usize] = item(at));
        }
    });
    Ok(())
}
