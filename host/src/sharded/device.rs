//! Sharded calls on buffers in device memory.
#![allow(unsafe_code, reason = "addresses that callers vouch for")]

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
    /// Enqueues the sum on the engine's stream, as [`Communicator::all_reduce_sum`] for words in device
    /// memory.
    ///
    /// # Safety
    ///
    /// There are as many words of the engine's device at the address, which nobody else uses until the stream
    /// has done it.
    #[doc(hidden)]
    unsafe fn all_reduce_sum_on_device(&self, gpu: &Gpu, address: u64, words: usize) -> Result<(), Error>;

    /// Refuses an engine for which no sum can be enqueued.
    #[doc(hidden)]
    fn check_engine(&self, _gpu: &Gpu) -> Result<(), Error> {
        Ok(())
    }
}

impl<C: DeviceCommunicator + ?Sized> DeviceCommunicator for &C {
    unsafe fn all_reduce_sum_on_device(&self, gpu: &Gpu, address: u64, words: usize) -> Result<(), Error> {
        // SAFETY: the caller's promise.
        unsafe { (**self).all_reduce_sum_on_device(gpu, address, words) }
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
    unsafe fn all_reduce_sum_on_device(&self, gpu: &Gpu, address: u64, words: usize) -> Result<(), Error> {
        let mut sums = try_filled_vec(0, words)?;
        // SAFETY: the caller's promise.
        unsafe { gpu.read_words(address, &mut sums) }?;
        self.0.all_reduce_sum(&mut sums)?;
        // SAFETY: as above.
        unsafe { gpu.write_words(&sums, address) }
    }
}

impl<C: DeviceCommunicator> ShardMemory<C, Gpu> for DeviceMemory {
    #[allow(private_interfaces, reason = "a sealed link between modules")]
    fn workspace_bytes<K: Key>(
        gpu: &Gpu,
        call: &Call<'_, '_, K, Self>,
        candidates: &CandidateLayout,
        specs: &ShardSpecs,
    ) -> Result<usize, Error> {
        Ok(ShardWorkspaceLayout::new(
            candidates,
            selection_scratch_bytes(gpu, call, candidates, specs, u64::MAX)?,
        )
        .total_bytes())
    }

    /// Loads the kernels, so that calls can be captured, and puts the table on the device.
    #[allow(private_interfaces, reason = "a sealed link between modules")]
    fn prepare<K: Key>(
        gpu: &Gpu,
        call: &Call<'_, '_, K, Self>,
        candidates: &CandidateLayout,
        specs: &ShardSpecs,
    ) -> Result<ShardState, Error> {
        let scratch = selection_scratch_bytes(gpu, call, candidates, specs, u64::MAX)?;
        // Calls may come with less workspace than they ask for.
        load_kernels(gpu, call, candidates, specs, scratch, Gpu::prepare_with_fallback)?;
        let table = if candidates.samples().is_some() {
            Some(candidates.list_lengths())
        } else {
            candidates.shard_offset_words()?
        };
        Ok(ShardState::for_device(table.map(|words| gpu.upload(&words)).transpose()?))
    }

    #[allow(private_interfaces, reason = "a sealed link between modules")]
    fn run<K: Key>(
        communicator: &C,
        gpu: &Gpu,
        call: Call<'_, '_, K, Self>,
        candidates: &CandidateLayout,
        prepared: &ShardState,
        specs: &ShardSpecs,
    ) -> Result<(), Error> {
        // SAFETY: nothing is captured.
        unsafe { enqueue(communicator, gpu, call, candidates, prepared, specs, LaunchMode::Eager) }
    }
}
