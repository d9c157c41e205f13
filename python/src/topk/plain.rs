//! `topk` without options, for the `aten` kernel, which has no Python objects and may not hold the GIL.

use super::options::RowOptions;
use super::request::RawSelection;
use super::results::Outputs;
use super::rows::RowLayout;
use super::run::{CpuAction, CpuMultiDimAction, EngineOperation, GpuAction, WorkspaceBytesAction};
use super::uneven::UnevenStrategy;
use crate::buffer::{BorrowableMemory, Buffer};
use crate::engine::with_context_restored;
use cluster_topk::env::Cpu;
use cluster_topk::gpu::DeviceMemory;
use cluster_topk::requirement::Contract;
use cluster_topk::{Direction, Env, Error, Gpu, NanOrder};

/// A call of `topk` without options, on raw buffers.
pub(crate) struct PlainTopk<'r> {
    pub(crate) direction: Direction,
    pub(crate) contract: Contract,
    pub(crate) keys: Buffer,
    pub(crate) rows: RowLayout,
    /// How the rows are read if they are not evenly spaced. It must have been chosen for the call's engine.
    pub(crate) uneven: Option<&'r UnevenStrategy>,
    pub(crate) k: usize,
    pub(crate) values: Buffer,
    pub(crate) indices: Buffer,
}

impl PlainTopk<'_> {
    /// Runs the call on the CPU.
    ///
    /// # Safety
    ///
    /// The buffers must be in host memory. `keys` must meet the conditions of
    /// [`BorrowableMemory::borrow_input`], and `values` and `indices` those of
    /// [`BorrowableMemory::borrow_output`]. `values` must have the dtype of `keys`.
    pub(crate) unsafe fn run_on_cpu(&self, cpu: Cpu) -> Result<(), Error> {
        let env = Env::new(cpu).require_contract(self.contract)?;
        self.with_selection(|selection| match self.uneven.and_then(UnevenStrategy::as_multi_dim) {
            // SAFETY: the caller guarantees that the keys are readable, and the outputs writable, in host
            // memory.
            None => unsafe { selection.apply(CpuAction(env, EngineOperation::Run)) }.map(drop),
            // SAFETY: the caller guarantees that the keys are readable, and the outputs writable, in host
            // memory.
            Some(batch_dims) => unsafe { selection.apply(CpuMultiDimAction(env, batch_dims)) },
        })
    }

    /// Enqueues the call on the engine's stream, or adds it to the graph that is being captured. If the call
    /// needs a workspace, `allocate(bytes)` must return a pair: an owner, which keeps the workspace alive
    /// until the kernels have been enqueued, and a buffer of `bytes` bytes.
    ///
    /// # Safety
    ///
    /// The buffers and the workspace must be on the engine's device, and be freed only in the order of its
    /// stream. `keys` must meet the conditions of [`BorrowableMemory::borrow_input`]. `values`, `indices` and
    /// the workspace must meet those of [`BorrowableMemory::borrow_output`]. `values` must have the dtype of
    /// `keys`.
    ///
    /// If the stream is being captured, the engine and all that memory must outlive the graph's launches.
    pub(crate) unsafe fn run_on_gpu<Owner, E: From<Error>>(
        &self,
        gpu: Gpu,
        allocate: impl FnOnce(usize) -> Result<(Owner, Buffer), E>,
    ) -> Result<(), E> {
        let env = Env::gpu(gpu).require_contract(self.contract)?;
        // Uneven rows may need one engine call for each run of evenly spaced rows.
        let runs = self.uneven.and_then(UnevenStrategy::as_runs);
        let bytes = self.with_selection(|selection| {
            // SAFETY: computing the workspace size accesses no device memory.
            unsafe { selection.first_run(runs).apply(WorkspaceBytesAction(&env)) }
        })?;
        let allocation = (bytes > 0).then(|| allocate(bytes)).transpose()?;
        let launch = |selection: &RawSelection<'_>| {
            // SAFETY: the caller guarantees that the workspace is writable on this device. The runs share it,
            // but execute one after another on the stream.
            let workspace =
                allocation.as_ref().map(|&(_, buffer)| unsafe { DeviceMemory::borrow_output(buffer) });
            // SAFETY: the caller guarantees that the keys are readable, and the outputs writable, on this
            // device. Each run uses a part of those buffers.
            unsafe { selection.apply(GpuAction(&env, workspace, EngineOperation::Run)) }.map(drop)
        };
        with_context_restored(|| self.with_selection(|selection| selection.for_each_run(runs, launch)))?;
        Ok(())
    }

    /// Calls `work` with this call as a [`RawSelection`]. The selection borrows temporaries, so it cannot be
    /// returned.
    fn with_selection<T>(&self, work: impl FnOnce(&RawSelection<'_>) -> T) -> T {
        let Self { direction, contract, keys, rows, k, values, indices, .. } = *self;
        work(&RawSelection {
            direction,
            contract,
            nans: NanOrder::Largest,
            keys,
            rows,
            ragged: None,
            k,
            row_options: &RowOptions::default(),
            fill: None,
            outputs: &Outputs { values: Some(values), indices: Some(indices), ..Outputs::default() },
            output_pitch: None,
        })
    }
}
