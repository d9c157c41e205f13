//! Kernels that are loaded ahead of their calls, and again when a table or a limit calls for others.

use super::options::RowOptions;
use super::request::RawSelection;
use super::results::Outputs;
use super::rows::RowLayout;
use super::run;
use crate::buffer::Buffer;
use crate::engine::default_stream_gpu;
use crate::error::to_py_err;
use cluster_topk::requirement::Contract;
use cluster_topk::{Direction, Gpu, NanOrder};
use pyo3::prelude::*;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// All that were made, with the number of their GPU.
static PREPARATIONS: Mutex<Vec<(usize, Arc<KernelPreparation>)>> = Mutex::new(Vec::new());

/// Only under the GIL, as the engines are.
fn lock_preparations(_: Python<'_>) -> MutexGuard<'static, Vec<(usize, Arc<KernelPreparation>)>> {
    PREPARATIONS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A call with rows of many shapes. Its buffers are never accessed, so it keeps no array alive.
pub(super) struct KernelPreparation {
    direction: Direction,
    contract: Contract,
    nans: NanOrder,
    keys: Buffer,
    k: usize,
    row_options: RowOptions,
    fill: Option<[[u8; 8]; 2]>,
    outputs: Outputs<Option<Buffer>>,
    pitch: Option<usize>,
    /// So many rows of such a length.
    shapes: Vec<[usize; 2]>,
}

impl KernelPreparation {
    pub(super) fn new(call: &RawSelection<'_>, shapes: Vec<[usize; 2]>) -> Self {
        let longest = shapes.iter().map(|&[_, length]| length).max().unwrap_or(0);
        Self {
            direction: call.direction,
            contract: call.contract,
            nans: call.nans,
            keys: call.keys.unbounded(),
            k: call.k,
            row_options: call.row_options.unbounded(longest),
            fill: call.fill,
            outputs: call.outputs.unbounded(),
            pitch: call.output_pitch,
            shapes,
        }
    }

    /// Loads the kernels, and remembers to do so for later tables. `gpu` is an engine of device `ordinal`.
    pub(super) fn load_and_register(self, py: Python<'_>, gpu: &Gpu, ordinal: usize) -> PyResult<()> {
        self.load_kernels(py, gpu)?;
        lock_preparations(py).push((ordinal, self.into()));
        Ok(())
    }

    fn load_kernels(&self, py: Python<'_>, gpu: &Gpu) -> PyResult<()> {
        let selection = |[count, length]: [usize; 2], pitch| RawSelection {
            direction: self.direction,
            contract: self.contract,
            nans: self.nans,
            keys: self.keys,
            rows: RowLayout::Pitched { count, length, pitch, stride: 1 },
            ragged: None,
            k: self.k,
            row_options: &self.row_options,
            fill: self.fill,
            outputs: &self.outputs,
            output_pitch: self.pitch,
        };
        let load = |&shape: &[usize; 2]| {
            // The planner chooses otherwise for rows that are not aligned, since the fast path does not take
            // them.
            let aligned = shape[1].next_multiple_of(16);
            run::load_kernels(gpu, &selection(shape, aligned))?;
            run::load_kernels(gpu, &selection(shape, aligned + 1))
        };
        py.detach(|| self.shapes.iter().try_for_each(load)).map_err(to_py_err)
    }
}

/// Repeats all preparations for the table and the limit that the engines now follow. The next call may be
/// captured into a graph, and could then load nothing.
pub(crate) fn repeat_preparations(py: Python<'_>) {
    let all = lock_preparations(py).clone();
    for (ordinal, preparation) in all {
        // The table is followed in any case. What fails here fails again in the call that needs it.
        let _ = default_stream_gpu(py, ordinal).and_then(|gpu| preparation.load_kernels(py, &gpu));
    }
}
