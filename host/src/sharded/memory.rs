//! [`ShardMemory`], which has the steps of a sharded call that differ between host and device memory, and the
//! settings and state that are passed to those steps.

use super::Communicator;
use super::candidates::{CandidateLayout, local_contract, merge_contract};
use crate::call::{Call, EnvSpec};
use crate::env::{BackendOverride, Engine};
use crate::error::{Error, ShardError};
use crate::key::Key;
use crate::memory::Memory;
use core::sync::atomic::{AtomicBool, Ordering};

/// The contract and backend of each of the two selections of a sharded call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShardSpecs {
    /// The settings of the selection from this rank's shard.
    pub(super) local: EnvSpec,
    /// The settings of the selection from the candidates of all ranks.
    pub(super) merge: EnvSpec,
}

impl ShardSpecs {
    pub(super) fn new(requested: &EnvSpec, layout: &CandidateLayout) -> Self {
        let contract = local_contract(requested.contract, layout.samples().is_some());
        Self {
            local: EnvSpec { contract, ..*requested },
            // A forced backend was chosen for the shard's length, and may not support the merge's row length.
            merge: EnvSpec {
                contract: merge_contract(requested.contract),
                backend: BackendOverride::Automatic,
            },
        }
    }
}

/// The state that [`Sharded::agree`](super::Sharded::agree) creates, and that all later calls share.
#[derive(Debug, Default)]
pub(crate) struct ShardState {
    /// Whether the state was prepared for buffers in device memory. Calls on such buffers need `device_table`
    /// and the loaded kernels.
    #[cfg(feature = "gpu")]
    pub(super) is_on_device: bool,
    /// A device copy of [`CandidateLayout::list_lengths`] if the ranks exchange samples, and otherwise of
    /// [`CandidateLayout::shard_offset_words`]. It is `None` if that method returns `None`, or in host
    /// memory.
    #[cfg(feature = "gpu")]
    pub(super) device_table: Option<cudarc::driver::CudaSlice<u32>>,
    /// Whether a call has begun its first all-reduce, and has not succeeded yet. It stays set if that call
    /// fails.
    is_exchanging: AtomicBool,
}

impl ShardState {
    /// Creates the state for calls on buffers in device memory.
    #[cfg(feature = "gpu")]
    pub(super) fn for_device(device_table: Option<cudarc::driver::CudaSlice<u32>>) -> Self {
        Self { is_on_device: true, device_table, is_exchanging: AtomicBool::new(false) }
    }

    /// Records that the current call is about to exchange data. Call this before each all-reduce. If the call
    /// fails after this point, [`run_if_in_step`](Self::run_if_in_step) rejects all later calls.
    pub(super) fn begin_exchange(&self) {
        self.is_exchanging.store(true, Ordering::Relaxed);
    }

    /// Runs `call`, unless this rank is *out of step* with the others. A rank is out of step once one of its
    /// calls has failed after [`begin_exchange`](Self::begin_exchange), because its next all-reduce could be
    /// paired with the wrong all-reduce of another rank. Such a failure also makes the rank
    /// [leave](Communicator::leave) its communicator.
    pub(super) fn run_if_in_step(
        &self,
        communicator: &impl Communicator,
        call: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        if self.is_exchanging.load(Ordering::Relaxed) {
            return Err(ShardError::OutOfStep.into());
        }
        let result = call();
        if result.is_ok() {
            self.is_exchanging.store(false, Ordering::Relaxed);
        } else if self.is_exchanging.load(Ordering::Relaxed) {
            communicator.leave();
        }
        result
    }
}

#[cfg(feature = "gpu")]
impl Drop for ShardState {
    fn drop(&mut self) {
        // cudarc may free the table in whichever context is current, so make the table's own context current.
        // An error cannot be returned from here, so it is recorded in the context.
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
    /// Returns the size of the workspace that [`run`](Self::run) needs.
    #[doc(hidden)]
    #[allow(private_interfaces, reason = "only this crate uses this hidden method")]
    fn workspace_bytes<K: Key>(
        engine: &E,
        call: &Call<'_, '_, K, Self>,
        layout: &CandidateLayout,
        specs: &ShardSpecs,
    ) -> Result<usize, Error>;

    /// Does the work that is needed only once, such as loading kernels, and returns the state for later
    /// calls.
    #[doc(hidden)]
    #[allow(private_interfaces, reason = "only this crate uses this hidden method")]
    fn prepare<K: Key>(
        engine: &E,
        call: &Call<'_, '_, K, Self>,
        layout: &CandidateLayout,
        specs: &ShardSpecs,
    ) -> Result<ShardState, Error>;

    /// Selects from this rank's shard, exchanges the candidates, and merges them into the call's outputs.
    #[doc(hidden)]
    #[allow(private_interfaces, reason = "only this crate uses this hidden method")]
    fn run<K: Key>(
        communicator: &C,
        engine: &E,
        call: Call<'_, '_, K, Self>,
        layout: &CandidateLayout,
        state: &ShardState,
        specs: &ShardSpecs,
    ) -> Result<(), Error>;
}
