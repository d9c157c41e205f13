//! A `topk` without options, for callers that have no Python objects and may lack the GIL.

use super::options::Tables;
use super::results::Outputs;
use super::rows::Rows;
use super::run::{Goal, OnCpu, OnGpu, WorkspaceBytes};
use super::selection::{Action, Selection};
use crate::buffer::{Addressed, Buffer};
use crate::engine::keeping_context;
use cluster_topk::env::Cpu;
use cluster_topk::gpu::DeviceMemory;
use cluster_topk::requirement::Contract;
use cluster_topk::{Direction, Env, Error, Gpu, NanOrder};

pub(crate) struct Plain {
    pub(crate) direction: Direction,
    pub(crate) contract: Contract,
    pub(crate) keys: Buffer,
    pub(crate) rows: Rows,
    pub(crate) k: usize,
    pub(crate) values: Buffer,
    pub(crate) indices: Buffer,
}

impl Plain {
    /// # Safety
    ///
    /// The buffers lie in the host's memory, and are as [`Addressed`] requires.
    pub(crate) unsafe fn on_cpu(&self, cpu: Cpu) -> Result<(), Error> {
        let action = OnCpu(Env::new(cpu).require_contract(self.contract)?, Goal::Results);
        // SAFETY: the caller's promise.
        unsafe { self.apply(action) }.map(drop)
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
        // SAFETY: the caller's promise.
        let bytes = unsafe { self.apply(WorkspaceBytes(&env)) }?;
        let held = (bytes > 0).then(|| allocate(bytes)).transpose()?;
        // SAFETY: as above.
        let workspace = held.as_ref().map(|&(_, buffer)| unsafe { DeviceMemory::written(buffer) });
        // SAFETY: as above.
        keeping_context(|| unsafe { self.apply(OnGpu(&env, workspace, Goal::Results)) })?;
        Ok(())
    }

    /// # Safety
    ///
    /// As for [`Selection::apply`].
    unsafe fn apply<'a, M: Addressed, A: Action<'a, M>>(&self, action: A) -> A::Output {
        let Self { direction, contract, keys, rows, k, values, indices } = *self;
        let selection = Selection {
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
        };
        // SAFETY: the caller's promise.
        unsafe { selection.apply(action) }
    }
}
