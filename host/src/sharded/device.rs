//! Sharded calls on buffers in device memory, and the communicators that support them.
#![allow(unsafe_code, reason = "all-reduces take raw device addresses")]

use super::candidates::CandidateLayout;
use super::device_steps::{enqueue, load_kernels, selection_scratch_bytes};
use super::memory::{ShardMemory, ShardSpecs, ShardState};
use super::workspace::ShardWorkspaceLayout;
use super::{Communicator, Place};
use crate::call::Call;
use crate::cpu::try_filled_vec;
use crate::error::Error;
use crate::gpu::{DeviceMemory, Gpu, LaunchMode};
use crate::key::Key;

/// A communicator that can all-reduce buffers in device memory: `Nccl` or [`ThroughHost`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not connect engines whose buffers are in device memory",
    label = "communicator and buffers do not match",
    note = "for buffers in device memory use `Nccl`, or `ThroughHost` around this communicator"
)]
pub trait DeviceCommunicator: Communicator {
    /// Enqueues an all-reduce like [`Communicator::all_reduce_sum`] on the engine's stream, for the
    /// `word_count` 32-bit words at `address` in device memory.
    ///
    /// # Safety
    ///
    /// The words must be live memory of the engine's device, which nothing else uses until the all-reduce has
    /// completed.
    #[doc(hidden)]
    unsafe fn all_reduce_sum_on_device(
        &self,
        gpu: &Gpu,
        address: u64,
        word_count: usize,
    ) -> Result<(), Error>;

    /// Returns an error if this communicator cannot enqueue an all-reduce for the given engine.
    #[doc(hidden)]
    fn check_engine(&self, _gpu: &Gpu) -> Result<(), Error> {
        Ok(())
    }
}

impl<C: DeviceCommunicator + ?Sized> DeviceCommunicator for &C {
    unsafe fn all_reduce_sum_on_device(
        &self,
        gpu: &Gpu,
        address: u64,
        word_count: usize,
    ) -> Result<(), Error> {
        // SAFETY: this method has the same conditions as the one that it forwards to.
        unsafe { (**self).all_reduce_sum_on_device(gpu, address, word_count) }
    }
    fn check_engine(&self, gpu: &Gpu) -> Result<(), Error> {
        (**self).check_engine(gpu)
    }
}

/// Connects GPUs through a communicator for host memory.
///
/// The candidates are copied to the host, reduced there, and copied back. Use this if NCCL is not available,
/// or to run several ranks on one GPU, which NCCL does not allow. Calls synchronise with the GPU, and cannot
/// be captured into CUDA graphs.
///
/// ```no_run
/// use cluster_topk::sharded::{Sharded, Threads, ThroughHost};
/// use cluster_topk::{Gpu, prelude::*};
///
/// let search = |rank: Threads, device: usize| {
///     let env = Env::gpu(Gpu::new(device)?);
///     let stream = env.engine().stream();
///     let shard = stream.clone_htod(&vec![0.5f32; 100_000])?;
///     let mut best = stream.alloc_zeros::<u32>(10)?;
///     let request = max_indices(&shard, 10, &mut best);
///     let sharded = Sharded::agree(ThroughHost(rank), &request, &env)?;
///     let mut workspace = stream.alloc_zeros::<u8>(sharded.workspace_bytes(&request, &env)?)?;
///     sharded.run(request.workspace(&mut workspace), &env)?;
///     Ok::<_, Box<dyn std::error::Error>>(stream.clone_dtoh(&best)?)
/// };
/// std::thread::scope(|scope| {
///     for (device, rank) in Threads::group(2).into_iter().enumerate() {
///         scope.spawn(move || search(rank, device).expect("there are two GPUs"));
///     }
/// });
/// ```
#[derive(Clone, Copy, Debug)]
pub struct ThroughHost<C>(pub C);

impl<C: Communicator> Communicator for ThroughHost<C> {
    fn place(&self) -> Place {
        self.0.place()
    }
    fn all_reduce_sum(&self, words: &mut [u32]) -> Result<(), Error> {
        self.0.all_reduce_sum(words)
    }
    fn bandwidth_delay(&self) -> usize {
        self.0.bandwidth_delay()
    }
    fn leave(&self) {
        self.0.leave();
    }
}

impl<C: Communicator> DeviceCommunicator for ThroughHost<C> {
    unsafe fn all_reduce_sum_on_device(
        &self,
        gpu: &Gpu,
        address: u64,
        word_count: usize,
    ) -> Result<(), Error> {
        let mut sums = try_filled_vec(0, word_count)?;
        // SAFETY: the caller guarantees that the words are live, and that nothing else uses them.
        unsafe { gpu.read_words(address, &mut sums) }?;
        self.0.all_reduce_sum(&mut sums)?;
        // SAFETY: the caller guarantees that the words are live, and that nothing else uses them.
        unsafe { gpu.write_words(&sums, address) }
    }
}

impl<C: DeviceCommunicator> ShardMemory<C, Gpu> for DeviceMemory {
    #[allow(private_interfaces, reason = "only this crate uses this hidden method")]
    fn workspace_bytes<K: Key>(
        gpu: &Gpu,
        call: &Call<'_, '_, K, Self>,
        layout: &CandidateLayout,
        specs: &ShardSpecs,
    ) -> Result<usize, Error> {
        let unlimited_workspace = u64::MAX;
        let scratch_bytes = selection_scratch_bytes(gpu, call, layout, specs, unlimited_workspace)?;
        Ok(ShardWorkspaceLayout::new(layout, scratch_bytes).total_bytes())
    }

    /// Loads the kernels, so that calls can be captured, and uploads the state's `device_table`.
    #[allow(private_interfaces, reason = "only this crate uses this hidden method")]
    fn prepare<K: Key>(
        gpu: &Gpu,
        call: &Call<'_, '_, K, Self>,
        layout: &CandidateLayout,
        specs: &ShardSpecs,
    ) -> Result<ShardState, Error> {
        let unlimited_workspace = u64::MAX;
        let scratch_bytes = selection_scratch_bytes(gpu, call, layout, specs, unlimited_workspace)?;
        // Also load the kernels that need less workspace, because a later call may pass a smaller workspace
        // than `workspace_bytes` asks for.
        load_kernels(gpu, call, layout, specs, scratch_bytes, Gpu::prepare_with_fallback)?;
        let table = if layout.samples().is_some() {
            Some(layout.list_lengths())
        } else {
            layout.shard_offset_words()?
        };
        Ok(ShardState::for_device(table.map(|words| gpu.upload(&words)).transpose()?))
    }

    #[allow(private_interfaces, reason = "only this crate uses this hidden method")]
    fn run<K: Key>(
        communicator: &C,
        gpu: &Gpu,
        call: Call<'_, '_, K, Self>,
        layout: &CandidateLayout,
        state: &ShardState,
        specs: &ShardSpecs,
    ) -> Result<(), Error> {
        // SAFETY: `enqueue` has conditions only for captured calls, and this call is eager.
        unsafe { enqueue(communicator, gpu, call, layout, state, specs, LaunchMode::Eager) }
    }
}
