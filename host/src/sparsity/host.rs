//! Sparse rows in host memory.

use super::{Out, Rows, Shape, Sparsifying, spec};
use crate::call::Call;
use crate::cpu::{Cpu, collected, filled};
use crate::env::{Engine, Env};
use crate::error::Error;
use crate::job::job;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::plan::Plan;
use crate::segments::Segments;

job!(['o, K: Key, E: Engine<HostMemory>, R, A, D, B] Sparsifying<'_, 'o, K, HostMemory>: 'o, HostMemory, Env<E, R, A, D, B>);

/// The keys and the indices of the items.
type Items<K> = (Vec<K>, Vec<u32>);

/// Stands behind the indices of a row that has fewer items than the bound of `k`.
const NO_INDEX: u32 = u32::MAX;

impl<K: Key> Sparsifying<'_, '_, K, HostMemory> {
    /// Returns the [plan](crate::Job::plan) for selecting the keys to keep.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `run`.
    pub fn plan<E: Engine<HostMemory>, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<Plan, Error> {
        let shape = self.checked()?;
        if shape.has_thresholds() {
            return self.plan_thresholds(&env.engine, &spec(env.contract), shape);
        }
        Ok(self.with_items(shape, |call| env.engine.plan(&call, &spec(env.contract)))?.0)
    }

    /// Selects the keys on the engine of `env`, and writes the output rows on the CPU.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotRows`], or an error of [`Request::run`](crate::Request::run). No output is written
    /// in that case.
    pub fn run<E: Engine<HostMemory>, R, A, D, B>(self, env: &Env<E, R, A, D, B>) -> Result<(), Error> {
        let shape = self.checked()?;
        if shape.has_thresholds() {
            return self.run_by_thresholds(&env.engine, &spec(env.contract), shape);
        }
        let ((), (keys, indices)) =
            self.with_items(shape, |call| env.engine.run(call, &spec(env.contract)))?;
        match self.out {
            Out::Keys(out) => scatter(&env.engine.cpu(), shape, &indices, |at| keys[at], out),
            Out::Flags(out) => scatter(&env.engine.cpu(), shape, &indices, |_| 1, out),
        }
    }

    /// Calls `then` with the selection of the items, and returns them, too.
    fn with_items<T>(
        &self,
        shape: Shape,
        then: impl FnOnce(Call<'_, '_, K, HostMemory>) -> Result<T, Error>,
    ) -> Result<(T, Items<K>), Error> {
        let Shape { rows, items, .. } = shape;
        let mut keys = filled(K::zeroed(), if self.goal.has_keys { rows * items } else { 0 })?;
        let mut indices = filled(NO_INDEX, rows * items)?;
        let done = then(self.goal.listing(self.selection(shape), items, &mut keys, &mut indices))?;
        Ok((done, (keys, indices)))
    }

    /// The selection, without outputs.
    pub(super) fn selection<'o>(
        &self,
        Shape { rows, length, pitch, .. }: Shape,
    ) -> Call<'_, 'o, K, HostMemory> {
        let rows = match (self.keys, &self.out) {
            (Rows::Apart(rows), _) => rows.shortened(),
            (Rows::InPlace(_), Out::Keys(out)) => {
                Segments::rows(&**out, rows, length).pitch(pitch).unbounded()
            }
            (Rows::InPlace(_), Out::Flags(_)) => unreachable!("flags are no keys"),
        };
        self.goal.selection(rows, self.k.shortened(), self.mask.map(|mask| mask.shortened()))
    }
}

/// Clears the rows of `out`, and writes what `item` gives for each place of the `indices`.
fn scatter<T: Key>(
    cpu: &Cpu,
    shape: Shape,
    indices: &[u32],
    item: impl Fn(usize) -> T + Send + Sync,
    out: &mut [T],
) -> Result<(), Error> {
    let Shape { rows, length, items, pitch, written } = shape;
    let mut outs = collected(out[..written].chunks_mut(pitch.max(1)).take(rows))?;
    cpu.share(&mut outs, (rows * length) as u64, rows.div_ceil(4 * cpu.threads()), |first, outs| {
        for (row, out) in (first..).zip(outs) {
            out[..length].fill(T::zeroed());
            let places = (row * items..(row + 1) * items).take_while(|&at| indices[at] != NO_INDEX);
            places.for_each(|at| out[indices[at] as usize] = item(at));
        }
    });
    Ok(())
}
