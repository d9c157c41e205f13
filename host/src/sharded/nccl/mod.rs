//! Ranks that NCCL connects.
#![allow(unsafe_code, reason = "calls NCCL's C interface")]

mod detached;
mod library;

use super::device::DeviceCommunicator;
use super::device_steps::enqueue;
use super::memory::ShardSpecs;
use super::{Communicator, Place, Sharded};
use crate::args::Argument;
use crate::env::{BackendChoice, Env, Strictness, TargetArchitectures};
use crate::error::{Error, ShardError};
use crate::gpu::{DeviceMemory, Gpu, LaunchMode};
use crate::key::Key;
use crate::request::Request;
use crate::requirement::Requirements;
use core::borrow::Borrow;
use core::ffi::{c_int, c_void};
use core::marker::PhantomData;
use core::sync::atomic::{AtomicBool, AtomicPtr, Ordering::Relaxed};
use cudarc::driver::DevicePtr;
use library::{NCCL_IN_PROGRESS, NCCL_SUM, NCCL_UINT32, NcclConfig, NcclFunctions};
use std::thread;
use std::time::{Duration, Instant};

/// How long a communicator without a time limit waits for its stream when it is dropped. Generous, since an
/// abort spoils the calls under way.
const DEFAULT_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(600);

/// An NCCL unique id, which identifies a group of ranks.
///
/// One rank creates the id and sends it to the other ranks. It is plain data, so you can send it as bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, bytemuck::Pod, bytemuck::Zeroable)]
#[repr(C)]
pub struct NcclId([u8; 128]);

impl NcclId {
    /// Creates a new unique id.
    ///
    /// # Errors
    ///
    /// Returns [`ShardError::NoNccl`], [`ShardError::NcclTooOld`] or [`ShardError::Nccl`].
    pub fn new() -> Result<Self, Error> {
        let nccl = NcclFunctions::get()?;
        let mut id = Self([0; 128]);
        // SAFETY: `ncclUniqueId` is a structure of 128 bytes.
        let code = unsafe { (nccl.get_unique_id)(&raw mut id) };
        nccl.check_result("ncclGetUniqueId", code)?;
        Ok(id)
    }
}

/// An NCCL communicator for one rank. Requires the `nccl` feature.
///
/// There is one rank per GPU. The ranks may be in one process or in several.
///
/// ```no_run
/// use cluster_topk::sharded::{Nccl, NcclId, Place, Sharded};
/// use cluster_topk::{Gpu, prelude::*};
///
/// # let receive_from_rank_0 = || NcclId::new();
/// let place = Place { rank: 1, ranks: 2 };
/// let id = if place.rank == 0 { NcclId::new()? } else { receive_from_rank_0()? };
/// let gpu = Gpu::new(place.rank)?;
/// let communicator = Nccl::with_time_limit(&gpu, place, id, std::time::Duration::from_secs(60))?;
///
/// let (env, stream) = (Env::gpu(gpu.clone()), gpu.stream());
/// let logits = stream.clone_htod(&vec![0.5f32; 16 * 64_000])?; // this rank's half of the vocabulary
/// let mut best = stream.alloc_zeros::<u32>(16 * 50)?;
/// let shard = Segments::rows(&logits, 16, 64_000);
///
/// // Once.
/// let request = max_indices(shard, 50, &mut best);
/// let sharded = Sharded::agree(communicator, &request, &env)?;
/// let bytes = sharded.workspace_bytes(&request, &env)?;
/// let mut workspace = stream.alloc_zeros::<u8>(bytes)?;
/// // For every token; enqueued, not waited for.
/// sharded.run(max_indices(shard, 50, &mut best).workspace(&mut workspace), &env)?;
/// sharded.communicator().wait()?; // unlike a wait for the stream, it ends if another rank has failed
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// All work is enqueued on the stream of the engine for which the communicator was created. If another rank
/// fails, that stream hangs until the communicator is aborted. [`wait`](Self::wait) aborts it when NCCL
/// reports the failure or when the time limit expires. Dropping the communicator waits in the same way, for
/// up to ten minutes if it has no time limit.
///
/// A communicator that was captured into CUDA graphs is only freed after those graphs have been destroyed. At
/// exit, the process waits up to five seconds for this.
#[derive(Debug)]
pub struct Nccl {
    /// Null once it is aborted. What changes lies in boxes, so that this type has no interior mutability of
    /// its own.
    communicator: Box<AtomicPtr<c_void>>,
    nccl: &'static NcclFunctions,
    place: Place,
    gpu: Gpu,
    time_limit: Option<Duration>,
    /// Whether [`Communicator::leave`] was called.
    has_left: Box<AtomicBool>,
    /// Whether a graph may hold a call.
    is_captured: Box<AtomicBool>,
    /// NCCL lets a communicator be used by any thread, but by one at a time.
    not_sync: PhantomData<*mut ()>,
}

// SAFETY: see `not_sync`.
unsafe impl Send for Nccl {}

impl Nccl {
    /// Connects this rank to the other ranks.
    ///
    /// Every rank must call this with the same `id`. It blocks until all ranks have connected, without a time
    /// limit.
    ///
    /// # Errors
    ///
    /// Returns [`ShardError::NoSuchRank`], [`ShardError::NoNccl`], [`ShardError::NcclTooOld`], or
    /// [`ShardError::Nccl`], for example if two ranks use the same GPU.
    pub fn new(gpu: &Gpu, place: Place, id: NcclId) -> Result<Self, Error> {
        Self::connect(gpu, place, id, None)
    }

    /// Connects this rank like [`new`](Self::new), but with a timeout. Requires NCCL 2.14 or newer.
    ///
    /// `limit` applies to every wait for other ranks, both while connecting and in later calls. With a time
    /// limit, NCCL uses an extra thread for each collective. If the environment variable
    /// `NCCL_COMM_BLOCKING=1` is set, NCCL ignores the limit while the ranks connect.
    ///
    /// # Errors
    ///
    /// Returns [`ShardError::TimedOut`], or an error of [`new`](Self::new).
    pub fn with_time_limit(gpu: &Gpu, place: Place, id: NcclId, limit: Duration) -> Result<Self, Error> {
        Self::connect(gpu, place, id, Some(limit))
    }

    fn connect(gpu: &Gpu, place: Place, id: NcclId, time_limit: Option<Duration>) -> Result<Self, Error> {
        let Place { rank, ranks } = place;
        let (Ok(count), true) = (c_int::try_from(ranks), rank < ranks) else {
            return Err(ShardError::NoSuchRank { rank, ranks }.into());
        };
        let nccl = NcclFunctions::get()?;
        gpu.make_current()?;
        let (mut communicator, mut config) = (core::ptr::null_mut(), NcclConfig::NON_BLOCKING);
        let code = if time_limit.is_some() {
            let init = nccl
                .comm_init_rank_config
                .ok_or(ShardError::NcclTooOld { function: "ncclCommInitRankConfig" })?;
            // SAFETY: the place is there to be written, and NCCL copies the configuration.
            unsafe { init(&raw mut communicator, count, id, rank as c_int, &raw mut config) }
        } else {
            // SAFETY: the place is there to be written.
            unsafe { (nccl.comm_init_rank)(&raw mut communicator, count, id, rank as c_int) }
        };
        nccl.check_result("ncclCommInitRank", code)?;
        let (has_left, is_captured) = Default::default();
        let (communicator, gpu) = (Box::new(AtomicPtr::new(communicator)), gpu.clone());
        let new =
            Self { communicator, nccl, place, gpu, time_limit, has_left, is_captured, not_sync: PhantomData };
        new.poll_until_done("ncclCommInitRank", time_limit, || Ok(true))?;
        Ok(new)
    }

    /// Waits until the engine's stream has finished all its work, and aborts the communicator on failure.
    ///
    /// # Errors
    ///
    /// * [`ShardError::Nccl`] if NCCL reports a failure, for example on another rank.
    /// * [`ShardError::TimedOut`] if the time limit expires.
    /// * [`ShardError::OutOfStep`] if the communicator has already been aborted.
    /// * [`Error::Driver`] if the driver reports a failure.
    /// * [`Error::Capturing`] if the stream is being captured. This error does not abort the communicator.
    pub fn wait(&self) -> Result<(), Error> {
        self.wait_with_limit(self.time_limit)
    }

    fn wait_with_limit(&self, limit: Option<Duration>) -> Result<(), Error> {
        self.gpu.check_capture_state(LaunchMode::Eager)?;
        self.poll_until_done("ncclAllReduce", limit, || self.gpu.is_idle())
    }

    /// Aborts all collectives that are in progress, which unblocks the stream.
    ///
    /// The outputs of the aborted calls are unspecified. Later calls return [`ShardError::OutOfStep`], and
    /// you must not launch any graph that contains a call on this communicator again.
    pub fn abort(&self) {
        self.release(self.nccl.comm_abort);
    }

    fn handle(&self) -> Result<*mut c_void, Error> {
        Some(self.communicator.load(Relaxed))
            .filter(|handle| !handle.is_null())
            .ok_or(ShardError::OutOfStep.into())
    }

    /// Waits until NCCL is done with `call` and `is_done` holds. Aborts the communicator if that fails.
    fn poll_until_done(
        &self,
        call: &'static str,
        limit: Option<Duration>,
        is_done: impl Fn() -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let (handle, started) = (self.handle()?, Instant::now());
        let has_ended = || {
            // First, so that a failure which ends the work is seen.
            let (is_done, mut state) = (is_done()?, 0);
            // SAFETY: the communicator is alive, and the place is there to be written.
            self.nccl.check_result("ncclCommGetAsyncError", unsafe {
                (self.nccl.comm_get_async_error)(handle, &raw mut state)
            })?;
            self.nccl.check_result(call, state)?;
            match limit {
                _ if is_done && state != NCCL_IN_PROGRESS => Ok(true),
                Some(limit) if started.elapsed() >= limit => Err(Error::from(ShardError::TimedOut { limit })),
                _ => Ok(false),
            }
        };
        while !has_ended().inspect_err(|_| self.abort())? {
            // Most waits are shorter than a sleep.
            match started.elapsed() {
                waited if waited < Duration::from_millis(1) => thread::yield_now(),
                waited => thread::sleep((waited / 16).min(Duration::from_millis(10))),
            }
        }
        Ok(())
    }

    /// Frees the communicator by `end`, on another thread: NCCL waits there until every graph that holds a
    /// call is destroyed, and may wait for other ranks. If no thread can be started, the communicator
    /// stays.
    fn release(&self, end: unsafe extern "C" fn(*mut c_void) -> c_int) {
        let Ok(handle) = self.handle().map(AtomicPtr::new) else { return };
        self.communicator.store(core::ptr::null_mut(), Relaxed);
        let gpu = self.gpu.clone();
        let limit = if self.is_captured.load(Relaxed) { Some(Duration::ZERO) } else { self.time_limit };
        detached::spawn_and_wait(limit.unwrap_or(DEFAULT_SHUTDOWN_TIMEOUT), move || {
            // NCCL ends by restoring the thread's device. Without one it would make a context on device 0.
            let _ = gpu.make_current();
            // SAFETY: nobody else has the communicator any more. Errors have nowhere to go.
            unsafe { end(handle.into_inner()) };
        });
    }
}

impl Communicator for Nccl {
    fn place(&self) -> Place {
        self.place
    }

    /// Copies the words to the GPU, reduces them there, and copies them back.
    fn all_reduce_sum(&self, words: &mut [u32]) -> Result<(), Error> {
        if words.is_empty() {
            return Ok(());
        }
        // Copies from and to ordinary memory may wait for the stream, without a limit.
        self.wait()?;
        let copy = self.gpu.upload(words)?;
        let address = copy.device_ptr(self.gpu.stream()).0;
        // SAFETY: the copy is as long, and is freed in the order of the stream.
        unsafe { self.all_reduce_sum_on_device(&self.gpu, address, words.len()) }?;
        self.wait()?;
        // SAFETY: as above.
        unsafe { self.gpu.read_words(address, words) }
    }

    /// Returns 8 MiB. This assumes that exchanging samples, which takes two kernels and an all-reduce, costs
    /// about 40 µs on GPUs that are connected by NVLink. The figure is an estimate.
    fn bandwidth_delay(&self) -> usize {
        8 << 20
    }

    /// Rejects further calls. All-reduces that are already enqueued still run, because other ranks need them.
    fn leave(&self) {
        self.has_left.store(true, Relaxed);
    }
}

impl DeviceCommunicator for Nccl {
    unsafe fn all_reduce_sum_on_device(&self, gpu: &Gpu, address: u64, words: usize) -> Result<(), Error> {
        self.check_engine(gpu)?;
        gpu.make_current()?;
        let at = core::ptr::without_provenance_mut::<c_void>(address as usize);
        let (handle, stream) = (self.handle()?, gpu.stream().cu_stream().cast());
        // SAFETY: the communicator is alive, and by the caller's promise the words are. In place is allowed.
        let code = unsafe { (self.nccl.all_reduce)(at, at, words, NCCL_UINT32, NCCL_SUM, handle, stream) };
        self.nccl.check_result("ncclAllReduce", code).inspect_err(|_| self.abort())?;
        // Until NCCL is done with the call, the sum is not on the stream.
        self.poll_until_done("ncclAllReduce", self.time_limit, || Ok(true))
    }

    fn check_engine(&self, gpu: &Gpu) -> Result<(), Error> {
        if gpu.stream() != self.gpu.stream() {
            return Err(ShardError::OtherStream.into());
        }
        if self.has_left.load(Relaxed) { Err(ShardError::OutOfStep.into()) } else { self.handle().map(drop) }
    }
}

impl Drop for Nccl {
    fn drop(&mut self) {
        match self.wait_with_limit(Some(self.time_limit.unwrap_or(DEFAULT_SHUTDOWN_TIMEOUT))) {
            Ok(()) => self.release(self.nccl.comm_destroy),
            Err(_) => self.abort(),
        }
    }
}

impl<C: Borrow<Nccl> + DeviceCommunicator> Sharded<C> {
    /// Records the call into the CUDA graph that is being captured, like [`Request::capture`].
    ///
    /// All ranks must capture the call, and launch their graphs the same number of times. You do not need to
    /// prepare the call, because [`agree`](Self::agree) has already loaded the kernels.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`spawn_and_wait`](Self::spawn_and_wait) and of [`Request::capture`].
    ///
    /// # Safety
    ///
    /// The conditions of [`Request::capture`] apply. In addition, this object and its communicator must stay
    /// alive until the last launch has completed, and the graph must not be launched after the communicator
    /// has been aborted.
    pub unsafe fn capture<'i, K, S, O, R, A, D, B>(
        &self,
        request: Request<'i, '_, K, DeviceMemory, S, O>,
        env: &Env<Gpu, R, A, D, B>,
    ) -> Result<(), Error>
    where
        K: Key,
        S: Argument<'i, DeviceMemory>,
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        let spec = Request::<K, DeviceMemory, S, O>::spec(env);
        let call = request.call;
        self.check_call(&call, &spec)?;
        let (gpu, specs) = (env.engine(), ShardSpecs::new(&spec, &self.layout));
        let Self { communicator, layout, prepared, .. } = self;
        communicator.borrow().is_captured.store(true, Relaxed);
        // SAFETY: the caller's promise.
        prepared.run_if_in_step(communicator, || unsafe {
            enqueue(communicator, gpu, call, layout, prepared, &specs, LaunchMode::Captured)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether there is NCCL here or not, nothing panics.
    #[test]
    fn nccl_that_is_missing_is_an_error() {
        match NcclId::new() {
            Ok(id) => assert_ne!(id, NcclId([0; 128])),
            Err(Error::Shard(error)) => println!("{error}"),
            Err(other) => panic!("{other}"),
        }
    }
}
