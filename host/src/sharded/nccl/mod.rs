//! The communicator for GPUs that are connected by NCCL.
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

/// The timeout for shutting down a communicator that has no time limit of its own. `drop` waits this long for
/// the stream, and `drop` and `abort` wait this long for NCCL to free the communicator. It is generous,
/// because a communicator whose stream is still busy afterwards is aborted, which ruins any call that is
/// still running.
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
        // SAFETY: `id` is valid for writes, and has the same 128 bytes as an `ncclUniqueId`.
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
/// // For every token. The call is only enqueued.
/// sharded.run(max_indices(shard, 50, &mut best).workspace(&mut workspace), &env)?;
/// sharded.communicator().wait()?; // unlike a stream synchronisation, this returns if another rank fails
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
    /// The NCCL handle, or null once the communicator has been aborted. It is boxed, as are the two flags
    /// below, so that this type does not directly contain an atomic (interior mutability).
    communicator: Box<AtomicPtr<c_void>>,
    nccl: &'static NcclFunctions,
    place: Place,
    gpu: Gpu,
    time_limit: Option<Duration>,
    /// Whether [`Communicator::leave`] was called.
    has_left: Box<AtomicBool>,
    /// Whether a call on this communicator may have been captured into a CUDA graph.
    is_captured: Box<AtomicBool>,
    /// Makes the type `!Sync`. NCCL allows any thread to use a communicator, but only one thread at a time.
    not_sync: PhantomData<*mut ()>,
}

// SAFETY: an NCCL communicator is not tied to the thread that created it. The type stays `!Sync`, so only one
// thread can use it at a time.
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
        let (Ok(rank_count), true) = (c_int::try_from(ranks), rank < ranks) else {
            return Err(ShardError::NoSuchRank { rank, ranks }.into());
        };
        let nccl = NcclFunctions::get()?;
        gpu.make_current()?;
        let mut handle = core::ptr::null_mut();
        let mut config = NcclConfig::NON_BLOCKING;
        let code = if time_limit.is_some() {
            let init = nccl
                .comm_init_rank_config
                .ok_or(ShardError::NcclTooOld { function: "ncclCommInitRankConfig" })?;
            // SAFETY: `handle` is valid for writes. NCCL copies `config`, so it need not outlive the call.
            unsafe { init(&raw mut handle, rank_count, id, rank as c_int, &raw mut config) }
        } else {
            // SAFETY: `handle` is valid for writes.
            unsafe { (nccl.comm_init_rank)(&raw mut handle, rank_count, id, rank as c_int) }
        };
        nccl.check_result("ncclCommInitRank", code)?;
        let connected = Self {
            communicator: Box::new(AtomicPtr::new(handle)),
            nccl,
            place,
            gpu: gpu.clone(),
            time_limit,
            has_left: Box::default(),
            is_captured: Box::default(),
            not_sync: PhantomData,
        };
        // A non-blocking communicator may still be connecting.
        connected.wait_for_nccl("ncclCommInitRank")?;
        Ok(connected)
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

    /// Returns the NCCL handle, or an error if the communicator has been aborted.
    fn handle(&self) -> Result<*mut c_void, Error> {
        Some(self.communicator.load(Relaxed))
            .filter(|handle| !handle.is_null())
            .ok_or(ShardError::OutOfStep.into())
    }

    /// Waits until the communicator is no longer busy with the previous NCCL function, but not for any work
    /// on the stream. `call` is that function's name, for errors.
    fn wait_for_nccl(&self, call: &'static str) -> Result<(), Error> {
        self.poll_until_done(call, self.time_limit, || Ok(true))
    }

    /// Waits until the communicator is no longer busy with the previous NCCL function, and `is_done` returns
    /// true. `call` is that function's name, for errors. If an error occurs or `limit` expires, this aborts
    /// the communicator.
    fn poll_until_done(
        &self,
        call: &'static str,
        limit: Option<Duration>,
        is_done: impl Fn() -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let (handle, started) = (self.handle()?, Instant::now());
        let has_ended = || {
            // Call `is_done` before reading NCCL's state. If a failure is what ended the work, the state then
            // shows it.
            let is_done = is_done()?;
            let mut state = 0;
            // SAFETY: the communicator is alive, and `state` is valid for writes.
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
            // Most waits are shorter than the shortest sleep, so only yield at first. Later, sleep for a
            // sixteenth of the time waited so far, which limits how much the polling adds to the wait.
            match started.elapsed() {
                waited if waited < Duration::from_millis(1) => thread::yield_now(),
                waited => thread::sleep((waited / 16).min(Duration::from_millis(10))),
            }
        }
        Ok(())
    }

    /// Frees the communicator with `free`, which is `ncclCommAbort` or `ncclCommDestroy`.
    ///
    /// That function runs on another thread, because it blocks until every graph that contains a call on the
    /// communicator has been destroyed, and may also wait for other ranks. If no thread can be started, the
    /// communicator is leaked.
    fn release(&self, free: unsafe extern "C" fn(*mut c_void) -> c_int) {
        // The `AtomicPtr` only serves to move the raw pointer to the other thread.
        let Ok(handle) = self.handle().map(AtomicPtr::new) else { return };
        self.communicator.store(core::ptr::null_mut(), Relaxed);
        let gpu = self.gpu.clone();
        // If a graph may contain a call, do not wait at all: `free` blocks until the graph is destroyed, and
        // the caller may not destroy it until this function has returned.
        let limit = if self.is_captured.load(Relaxed) { Some(Duration::ZERO) } else { self.time_limit };
        detached::spawn_and_wait(limit.unwrap_or(DEFAULT_SHUTDOWN_TIMEOUT), move || {
            // NCCL restores the thread's current device when it finishes. On a new thread that has none, this
            // would create a context on device 0, so make the engine's device current first.
            let _ = gpu.make_current();
            // SAFETY: the handle was live, and `self` has given it up, so nothing else uses it. An error
            // cannot be returned from here.
            unsafe { free(handle.into_inner()) };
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
        // A copy to or from pageable host memory may block on the stream without a time limit. So before each
        // copy, wait for the stream with the limit.
        self.wait()?;
        let copy = self.gpu.upload(words)?;
        let address = copy.device_ptr(self.gpu.stream()).0;
        // SAFETY: `copy` has `words.len()` words, nothing else uses it, and it is freed in the order of the
        // stream.
        unsafe { self.all_reduce_sum_on_device(&self.gpu, address, words.len()) }?;
        self.wait()?;
        // SAFETY: `copy` has `words.len()` words and is still alive, and the all-reduce has completed.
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
    unsafe fn all_reduce_sum_on_device(
        &self,
        gpu: &Gpu,
        address: u64,
        word_count: usize,
    ) -> Result<(), Error> {
        self.check_engine(gpu)?;
        gpu.make_current()?;
        let buffer = core::ptr::without_provenance_mut::<c_void>(address as usize);
        let (handle, stream) = (self.handle()?, gpu.stream().cu_stream().cast());
        // SAFETY: the communicator is alive, and the caller guarantees that the words are live and not
        // otherwise used. NCCL allows the input and the output to be the same buffer.
        let code = unsafe {
            (self.nccl.all_reduce)(buffer, buffer, word_count, NCCL_UINT32, NCCL_SUM, handle, stream)
        };
        self.nccl.check_result("ncclAllReduce", code).inspect_err(|_| self.abort())?;
        // A non-blocking communicator may not have enqueued the all-reduce on the stream yet.
        self.wait_for_nccl("ncclAllReduce")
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
    /// Returns the errors of [`run`](Self::run) and of [`Request::capture`].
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
        let Self { communicator, layout, state, .. } = self;
        communicator.borrow().is_captured.store(true, Relaxed);
        // SAFETY: the caller guarantees the conditions of `Request::capture`, and keeps `self` alive, which
        // owns the state and the communicator or a reference to it.
        state.run_if_in_step(communicator, || unsafe {
            enqueue(communicator, gpu, call, layout, state, &specs, LaunchMode::Captured)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The test passes with or without NCCL installed, as long as nothing panics.
    #[test]
    fn creating_an_id_succeeds_or_returns_a_shard_error() {
        match NcclId::new() {
            Ok(id) => assert_ne!(id, NcclId([0; 128])),
            Err(Error::Shard(error)) => println!("{error}"),
            Err(other) => panic!("{other}"),
        }
    }
}
