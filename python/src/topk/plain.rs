//! A `topk` without options, for callers that have no Python objects and may lack the GIL.

use super::options::Tables;
use super::results::Outputs;
use super::rows::Rows;
use super::run::{Goal, OnCpu, OnGpu, OnGrid, WorkspaceBytes};
use super::selection::Selection;
use super::uneven::Uneven;
use crate::buffer::{Addressed, Buffer};
use crate::engine::keeping_context;
use cluster_topk::env::Cpu;
use cluster_topk::gpu::DeviceMemory;
use cluster_topk::requirement::Contract;
use cluster_topk::{Direction, Env, Error, Gpu, NanOrder};

pub(crate) struct Plain<'r> {
    pub(crate) direction: Direction,
    pub(crate) contract: Contract,
    pub(crate) keys: Buffer,
    pub(crate) rows: Rows,
    /// What else it takes to read the rows, on the engine of the call.
    pub(crate) uneven: Option<&'r Uneven>,
    pub(crate) k: usize,
    pub(crate) values: Buffer,
    pub(crate) indices: Buffer,
}

impl Plain<'_> {
    /// # Safety
    ///
    /// The buffers lie in the host's memory, and are as [`Addressed`] requires.
    pub(crate) unsafe fn on_cpu(&self, cpu: Cpu) -> Result<(), Error> {
        let env = Env::new(cpu).require_contract(self.contract)?;
        self.with_selection(|selection| match self.uneven.and_then(Uneven::grid) {
            // SAFETY: the caller's promise.
            None => unsafe { selection.apply(OnCpu(env, Goal::Results)) }.map(drop),
            // SAFETY: as above.
            Some(grid) => unsafe { selection.apply(OnGrid(env, grid)) },
        })
    }

    /// Enqueues or captures the call. `allocate` gives a workspace of so many bytes, with its owner.
    ///
    /// # Safety
    ///
    /// The buffers and the workspace lie in the memory of the engine's device, are as [`Addressed`] requires,
    /// and are freed in the order of its stream.
    pub(crate) unsafe fn on_gpu<Owner, E: From<Error>>(
        &self,
        gpu: Gpu,
        allocate: impl FnOnce(usize) -> Result<(Owner, Buffer), E>,
    ) -> Result<(), E> {
        let env = Env::gpu(gpu).require_contract(self.contract)?;
        let runs = self.uneven.and_then(Uneven::runs);
        // SAFETY: the caller's promise.
        let bytes = self.with_selection(|all| unsafe { all.first_run(runs).apply(WorkspaceBytes(&env)) })?;
        let held = (bytes > 0).then(|| allocate(bytes)).transpose()?;
        let one = |each: &Selection<'_>| {
            // SAFETY: as above. Runs use it one after another, in the order of the stream.
            let workspace = held.as_ref().map(|&(_, buffer)| unsafe { DeviceMemory::written(buffer) });
            // SAFETY: as above.
            unsafe { each.apply(OnGpu(&env, workspace, Goal::Results)) }.map(drop)
        };
        keeping_context(|| self.with_selection(|all| all.for_each_run(runs, one)))?;
        Ok(())
    }

    fn with_selection<T>(&self, work: impl FnOnce(&Selection<'_>) -> T) -> T {
        let Self { direction, contract, keys, rows, k, values, indices, .. } = *self;
        work(&Selection {
            direction,
            contract,
            nans: NanOrder::Largest,
            keys,
            rows,
            ragged: None,
            k,
            tables: &Tables::default(),
            fill: None,
            outputs: &Outputs { values: Some(values), indices: Some(indices), ..Outputs::default() },
            pitch: None,
        })
    }
}
