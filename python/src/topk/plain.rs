//! A `topk` without options, for callers that have no Python objects and may lack the GIL.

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

pub(crate) struct PlainTopk<'r> {
    pub(crate) direction: Direction,
    pub(crate) contract: Contract,
    pub(crate) keys: Buffer,
    pub(crate) rows: RowLayout,
    /// What else it takes to read the rows, on the engine of the call.
    pub(crate) uneven: Option<&'r UnevenStrategy>,
    pub(crate) k: usize,
    pub(crate) values: Buffer,
    pub(crate) indices: Buffer,
}

impl PlainTopk<'_> {
    /// # Safety
    ///
    /// The buffers lie in the host's memory, and are as [`BorrowableMemory`] requires.
    pub(crate) unsafe fn run_on_cpu(&self, cpu: Cpu) -> Result<(), Error> {
        let env = Env::new(cpu).require_contract(self.contract)?;
        self.with_selection(|selection| match self.uneven.and_then(UnevenStrategy::as_multi_dim) {
            // SAFETY: the caller's promise.
            None => unsafe { selection.apply(CpuAction(env, EngineOperation::Run)) }.map(drop),
            // SAFETY: as above.
            Some(grid) => unsafe { selection.apply(CpuMultiDimAction(env, grid)) },
        })
    }

    /// Enqueues or captures the call. `allocate` gives a workspace of so many bytes, with its owner.
    ///
    /// # Safety
    ///
    /// The buffers and the workspace lie in the memory of the engine's device, are as [`BorrowableMemory`] requires,
    /// and are freed in the order of its stream.
    pub(crate) unsafe fn run_on_gpu<Owner, E: From<Error>>(
        &self,
        gpu: Gpu,
        allocate: impl FnOnce(usize) -> Result<(Owner, Buffer), E>,
    ) -> Result<(), E> {
        let env = Env::gpu(gpu).require_contract(self.contract)?;
        let runs = self.uneven.and_then(UnevenStrategy::as_runs);
        // SAFETY: the caller's promise.
        let bytes =
            self.with_selection(|all| unsafe { all.first_run(runs).apply(WorkspaceBytesAction(&env)) })?;
        let held = (bytes > 0).then(|| allocate(bytes)).transpose()?;
        let one = |each: &RawSelection<'_>| {
            // SAFETY: as above. Runs use it one after another, in the order of the stream.
            let workspace = held.as_ref().map(|&(_, buffer)| unsafe { DeviceMemory::borrow_output(buffer) });
            // SAFETY: as above.
            unsafe { each.apply(GpuAction(&env, workspace, EngineOperation::Run)) }.map(drop)
        };
        with_context_restored(|| self.with_selection(|all| all.for_each_run(runs, one)))?;
        Ok(())
    }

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
