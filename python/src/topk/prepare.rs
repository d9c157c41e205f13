//! Kernels that are loaded ahead of their calls, and again when a table or a limit calls for others.

use super::options::Tables;
use super::results::Outputs;
use super::rows::Rows;
use super::run;
use super::selection::Selection;
use crate::buffer::Buffer;
use crate::engine::default_gpu;
use crate::error::raised;
use cluster_topk::requirement::Contract;
use cluster_topk::{Direction, Gpu, NanOrder};
use pyo3::prelude::*;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// All that were made, with the number of their GPU.
static MADE: Mutex<Vec<(usize, Arc<Preparation>)>> = Mutex::new(Vec::new());

/// Only under the GIL, as the engines are.
fn made(_: Python<'_>) -> MutexGuard<'static, Vec<(usize, Arc<Preparation>)>> {
    MADE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A call with rows of many shapes. Its buffers are never accessed, so it keeps no array alive.
pub(super) struct Preparation {
    direction: Direction,
    contract: Contract,
    nans: NanOrder,
    keys: Buffer,
    k: usize,
    tables: Tables,
    fill: Option<[[u8; 8]; 2]>,
    outputs: Outputs<Option<Buffer>>,
    pitch: Option<usize>,
    /// So many rows of such a length.
    shapes: Vec<[usize; 2]>,
}

impl Preparation {
    pub(super) fn of(call: &Selection<'_>, shapes: Vec<[usize; 2]>) -> Self {
        let longest = shapes.iter().map(|&[_, length]| length).max().unwrap_or(0);
        Self {
            direction: call.direction,
            contract: call.contract,
            nans: call.nans,
            keys: call.keys.endless(),
            k: call.k,
            tables: call.tables.endless(longest),
            fill: call.fill,
            outputs: call.outputs.endless(),
            pitch: call.pitch,
            shapes,
        }
    }

    /// Loads the kernels, and remembers to do so for later tables. `gpu` is an engine of device `ordinal`.
    pub(super) fn make(self, py: Python<'_>, gpu: &Gpu, ordinal: usize) -> PyResult<()> {
        self.load(py, gpu)?;
        made(py).push((ordinal, self.into()));
        Ok(())
    }

    fn load(&self, py: Python<'_>, gpu: &Gpu) -> PyResult<()> {
        let selection = |[count, length]: [usize; 2], pitch| Selection {
            direction: self.direction,
            contract: self.contract,
            nans: self.nans,
            keys: self.keys,
            rows: Rows::Pitched { count, length, pitch, stride: 1 },
            ragged: None,
            k: self.k,
            tables: &self.tables,
            fill: self.fill,
            outputs: &self.outputs,
            pitch: self.pitch,
        };
        let load = |&shape: &[usize; 2]| {
            // The planner chooses otherwise for rows that are not aligned, since the fast path does not take
            // them.
            let aligned = shape[1].next_multiple_of(16);
            run::load_kernels(gpu, &selection(shape, aligned))?;
            run::load_kernels(gpu, &selection(shape, aligned + 1))
        };
        py.detach(|| self.shapes.iter().try_for_each(load)).map_err(raised)
    }
}

/// Repeats all preparations for the table and the limit that the engines now follow. The next call may be
/// captured into a graph, and could then load nothing.
pub(crate) fn prepare_again(py: Python<'_>) {
    let all = made(py).clone();
    for (ordinal, preparation) in all {
        // The table is followed in any case. What fails here fails again in the call that needs it.
        let _ = default_gpu(py, ordinal).and_then(|gpu| preparation.load(py, &gpu));
    }
}
