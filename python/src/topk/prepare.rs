//! Loads kernels before the calls that need them, and again whenever the tuning table or a launch limit
//! changes.
//!
//! A kernel cannot be loaded during a graph capture, so the server integrations call `prepare_select` in
//! advance. Each such call is kept here as a [`KernelPreparation`].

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

/// Every preparation so far, with the ordinal of its GPU.
static PREPARATIONS: Mutex<Vec<(usize, Arc<KernelPreparation>)>> = Mutex::new(Vec::new());

/// Locks [`PREPARATIONS`]. The unused parameter proves that the caller holds the GIL, so that no thread holds
/// the lock when another thread forks.
fn lock_preparations(_: Python<'_>) -> MutexGuard<'static, Vec<(usize, Arc<KernelPreparation>)>> {
    PREPARATIONS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A selection whose kernels are loaded for several shapes. Its buffers are placeholders that are never
/// accessed, so it keeps no array alive.
pub(super) struct KernelPreparation {
    direction: Direction,
    contract: Contract,
    nans: NanOrder,
    keys: Buffer,
    k: usize,
    row_options: RowOptions,
    /// See [`RawSelection::fill`].
    fill: Option<[[u8; 8]; 2]>,
    outputs: Outputs<Option<Buffer>>,
    output_pitch: Option<usize>,
    /// The `[row_count, row_length]` of each call to prepare for.
    shapes: Vec<[usize; 2]>,
}

impl KernelPreparation {
    pub(super) fn new(call: &RawSelection<'_>, shapes: Vec<[usize; 2]>) -> Self {
        let max_row_length = shapes.iter().map(|&[_, length]| length).max().unwrap_or(0);
        Self {
            direction: call.direction,
            contract: call.contract,
            nans: call.nans,
            keys: call.keys.unbounded(),
            k: call.k,
            row_options: call.row_options.unbounded(max_row_length),
            fill: call.fill,
            outputs: call.outputs.unbounded(),
            output_pitch: call.output_pitch,
            shapes,
        }
    }

    /// Loads the kernels, and registers the preparation for [`repeat_preparations`]. `gpu` is an engine on
    /// the device `ordinal`.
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
            output_pitch: self.output_pitch,
        };
        let load = |&shape: &[usize; 2]| {
            // The serving kernel's fast path needs aligned rows, so the planner chooses other kernels for
            // unaligned rows. Load the kernels for both cases. A multiple of 16 keys is a multiple of 16
            // bytes for every dtype, and one more key breaks that alignment.
            let aligned_pitch = shape[1].next_multiple_of(16);
            run::load_kernels(gpu, &selection(shape, aligned_pitch))?;
            run::load_kernels(gpu, &selection(shape, aligned_pitch + 1))
        };
        py.detach(|| self.shapes.iter().try_for_each(load)).map_err(to_py_err)
    }
}

/// Repeats all preparations for the current tuning table and launch limits. This cannot be left to the next
/// call, which may be captured into a graph, where no kernel can be loaded.
pub(crate) fn repeat_preparations(py: Python<'_>) {
    let preparations = lock_preparations(py).clone();
    for (ordinal, preparation) in preparations {
        // Ignore errors, because the new setting applies regardless. If a kernel could not be loaded, the
        // call that needs it will report an error.
        let _ = default_stream_gpu(py, ordinal).and_then(|gpu| preparation.load_kernels(py, &gpu));
    }
}
