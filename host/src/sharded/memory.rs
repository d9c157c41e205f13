//! What a communicator does for the engines of one kind of memory.

use super::Communicator;
use super::candidates::{Candidates, merging_contract, own_contract};
use crate::call::{Call, Spec};
use crate::env::{BackendOverride, Engine};
use crate::error::{Error, ShardError};
use crate::key::Key;
use crate::memory::Memory;
use core::sync::atomic::{AtomicBool, Ordering};

/// The contracts of the two selections.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Specs {
    pub(super) own: Spec,
    pub(super) merging: Spec,
}

impl Specs {
    pub(super) fn of(asked: &Spec, candidates: &Candidates) -> Self {
        let own = own_contract(asked.contract, candidates.samples().is_some());
        Self {
            own: Spec { contract: own, ..*asked },
            // A forced backend is meant for the shards' lengths.
            merging: Spec { contract: merging_contract(asked.contract), backend: BackendOverride::Automatic },
        }
    }
}

/// What is made once and used by every call.
#[derive(Debug, Default)]
pub(crate) struct Prepared {
    /// Whether it is for buffers in device memory, which need the table and loaded kernels.
    #[cfg(feature = "gpu")]
    pub(super) is_on_device: bool,
    /// [`Candidates::offsets`] in device memory, or with samples [`Candidates::lists`].
    #[cfg(feature = "gpu")]
    pub(super) table: Option<cudarc::driver::CudaSlice<u32>>,
    /// Set from the first exchange of a call until the call has succeeded.
    is_exchanging: AtomicBool,
}

impl Prepared {
    /// For buffers in device memory.
    #[cfg(feature = "gpu")]
    pub(super) fn on_device(table: Option<cudarc::driver::CudaSlice<u32>>) -> Self {
        Self { is_on_device: true, table, is_exchanging: AtomicBool::new(false) }
    }

    /// Called before each all-reduce: from here on the call cannot be repeated.
    pub(super) fn begin_exchange(&self) {
        self.is_exchanging.store(true, Ordering::Relaxed);
    }

    /// Makes a call, unless an earlier one has ended between its first exchange and its success.
    pub(super) fn in_step(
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
impl Drop for Prepared {
    fn drop(&mut self) {
        // cudarc may free the table in whichever context is current. An error has nowhere to go.
        if let Some(table) = &self.table {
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
        candidates: &Candidates,
        specs: &Specs,
    ) -> Result<usize, Error>;

    #[doc(hidden)]
    #[allow(private_interfaces, reason = "a sealed link between modules")]
    fn prepare<K: Key>(
        engine: &E,
        call: &Call<'_, '_, K, Self>,
        candidates: &Candidates,
        specs: &Specs,
    ) -> Result<Prepared, Error>;

    #[doc(hidden)]
    #[allow(private_interfaces, reason = "a sealed link between modules")]
    fn run<K: Key>(
        communicator: &C,
        engine: &E,
        call: Call<'_, '_, K, Self>,
        candidates: &Candidates,
        prepared: &Prepared,
        specs: &Specs,
    ) -> Result<(), Error>;
}
