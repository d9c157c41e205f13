//! What a communicator does for the engines of one kind of memory.

use super::Communicator;
use super::candidates::{CandidateLayout, local_contract, merge_contract};
use crate::call::{Call, EnvSpec};
use crate::env::{BackendOverride, Engine};
use crate::error::{Error, ShardError};
use crate::key::Key;
use crate::memory::Memory;
use core::sync::atomic::{AtomicBool, Ordering};

/// The contracts of the two selections.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShardSpecs {
    pub(super) local: EnvSpec,
    pub(super) merge: EnvSpec,
}

impl ShardSpecs {
    pub(super) fn new(asked: &EnvSpec, candidates: &CandidateLayout) -> Self {
        let own = local_contract(asked.contract, candidates.samples().is_some());
        Self {
            local: EnvSpec { contract: own, ..*asked },
            // A forced backend is meant for the shards' lengths.
            merge: EnvSpec { contract: merge_contract(asked.contract), backend: BackendOverride::Automatic },
        }
    }
}

/// What is made once and used by every call.
#[derive(Debug, Default)]
pub(crate) struct ShardState {
    /// Whether it is for buffers in device memory, which need the table and loaded kernels.
    #[cfg(feature = "gpu")]
    pub(super) is_on_device: bool,
    /// [`CandidateLayout::offsets`] in device memory, or with samples [`CandidateLayout::lists`].
    #[cfg(feature = "gpu")]
    pub(super) device_table: Option<cudarc::driver::CudaSlice<u32>>,
    /// Set from the first exchange of a call until the call has succeeded.
    is_exchanging: AtomicBool,
}

impl ShardState {
    /// For buffers in device memory.
    #[cfg(feature = "gpu")]
    pub(super) fn for_device(device_table: Option<cudarc::driver::CudaSlice<u32>>) -> Self {
        Self { is_on_device: true, device_table, is_exchanging: AtomicBool::new(false) }
    }

    /// Called before each all-reduce: from here on the call cannot be repeated.
    pub(super) fn begin_exchange(&self) {
        self.is_exchanging.store(true, Ordering::Relaxed);
    }

    /// Makes a call, unless an earlier one has ended between its first exchange and its success.
    pub(super) fn run_if_in_step(
        &self,
        communicator: &impl Communicator,
        call: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        if self.is_exchanging.load(Ordering::Relaxed) {
            return Err(ShardError::OutOfStep.into());
        }
        let done = call();
        if done.is_ok() {
            self.is_exchanging.store(false, Ordering::Relaxed);
        } else if self.is_exchanging.load(Ordering::Relaxed) {
            communicator.leave();
        }
        done
    }
}

#[cfg(feature = "gpu")]
impl Drop for ShardState {
    fn drop(&mut self) {
        // cudarc may free the table in whichever context is current. An error has nowhere to go.
        if let Some(table) = &self.device_table {
            table.context().record_err(table.context().bind_to_thread());
        }
    }
}

/// A kind of memory on which sharded calls can run with the communicator `C` and the engine `E`.
///
/// Host memory works with every [`Communicator`], and device memory with the communicators that support it.
/// The trait is implemented on the memory type, so that the request determines which implementation is used.
pub trait ShardMemory<C: Communicator, E: Engine<Self>>: Memory {
    #[doc(hidden)]
    #[allow(private_interfaces, reason = "a sealed link between modules")]
    fn workspace_bytes<K: Key>(
        engine: &E,
        call: &Call<'_, '_, K, Self>,
        candidates: &CandidateLayout,
        specs: &ShardSpecs,
    ) -> Result<usize, Error>;

    #[doc(hidden)]
    #[allow(private_interfaces, reason = "a sealed link between modules")]
    fn prepare<K: Key>(
        engine: &E,
        call: &Call<'_, '_, K, Self>,
        candidates: &CandidateLayout,
        specs: &ShardSpecs,
    ) -> Result<ShardState, Error>;

    #[doc(hidden)]
    #[allow(private_interfaces, reason = "a sealed link between modules")]
    fn run<K: Key>(
        communicator: &C,
        engine: &E,
        call: Call<'_, '_, K, Self>,
        candidates: &CandidateLayout,
        prepared: &ShardState,
        specs: &ShardSpecs,
    ) -> Result<(), Error>;
}
