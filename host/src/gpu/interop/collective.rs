//! What a [sharded](crate::sharded) call needs of a GPU beside its two selections: a workspace that it
//! divides itself, and copies.
#![allow(unsafe_code, reason = "addresses that the caller vouches for")]

use crate::call::{Call, EnvSpec};
use crate::error::{BufferName, Error};
use crate::gpu::driver::memory::{DeviceViewMut, ReadableBuffer};
use crate::gpu::driver::stream_order::{LaunchMode, StreamOrder};
use crate::gpu::driver::{self, driver_error};
use crate::gpu::lower::acquire::acquire_buffers;
use crate::gpu::lower::{DeviceCall, DeviceShape, lower};
use crate::gpu::{DeviceMemory, Gpu};
use crate::key::Key;
use crate::requirement::Contract;
use cudarc::driver::{CudaSlice, DeviceRepr, result};

impl Gpu {
    /// Refuses a call for any fault of its buffers, among them a workspace of `workspace_bytes` bytes.
    /// Launches nothing.
    pub(crate) fn check_buffers<K: Key>(
        &self,
        call: &mut Call<'_, '_, K, DeviceMemory>,
        workspace_bytes: u64,
        lifetimes: LaunchMode,
    ) -> Result<(), Error> {
        self.check_capture_state(lifetimes)?;
        self.make_current()?;
        if workspace_bytes == 0 {
            call.workspace = None;
        }
        let mut numbers = DeviceCall::from_call(call, Contract::WEAKEST);
        let shape = DeviceShape::from_call(&numbers)?;
        let mut streams = StreamOrder::new(&self.stream, lifetimes);
        acquire_buffers(call, &mut numbers, &mut streams)?;
        lower(&numbers, &shape, workspace_bytes)?;
        streams.wait_for_owners()
    }

    /// Has `work` enqueue copies and calls that use the workspace and a table, whose addresses it gets. They
    /// are ordered with the streams that own the two buffers, as a call's buffers are.
    /// [`check_buffers`](Self::check_buffers) comes first.
    pub(crate) fn with_workspace(
        &self,
        workspace: &mut DeviceViewMut<'_, u8>,
        table: Option<&CudaSlice<u32>>,
        lifetimes: LaunchMode,
        work: impl FnOnce(u64, Option<u64>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut streams = StreamOrder::new(&self.stream, lifetimes);
        let address = workspace.source.acquire(&mut streams, BufferName::Workspace)?;
        let table = match table {
            Some(table) => Some(table.acquire_for_read(&mut streams, BufferName::Workspace)?),
            None => None,
        };
        streams.wait_for_owners()?;
        work(address, table)
    }

    /// Enqueues a call, at once or in the graph that the stream is being captured into.
    ///
    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so.
    pub(crate) unsafe fn enqueue_selection<K: Key>(
        &self,
        call: Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
        lifetimes: LaunchMode,
    ) -> Result<(), Error> {
        match lifetimes {
            LaunchMode::Eager => self.run(call, spec),
            // SAFETY: the caller's promise.
            LaunchMode::Captured => unsafe { self.capture(call, spec) },
        }
    }

    /// Enqueues the setting of `bytes` bytes, a multiple of 4, to zero.
    ///
    /// # Safety
    ///
    /// They are memory of this device, which nobody else uses until the stream has done it; the address is a
    /// multiple of 4.
    pub(crate) unsafe fn fill_zero(&self, address: u64, bytes: u64) -> Result<(), Error> {
        // SAFETY: the caller's promise.
        unsafe { driver::memset_words(self.stream.cu_stream(), address, bytes, 0) }
    }

    /// Enqueues a copy of `bytes` bytes within the device.
    ///
    /// # Safety
    ///
    /// Both places are memory of this device, which nobody else writes, or uses, until the stream has done
    /// it.
    pub(crate) unsafe fn copy_on_device(&self, from: u64, to: u64, bytes: usize) -> Result<(), Error> {
        // SAFETY: the caller's promise.
        unsafe { result::memcpy_dtod_async(to, from, bytes, self.stream.cu_stream()) }
            .map_err(driver_error("cuMemcpyDtoDAsync"))
    }

    /// Words from the device, once the stream has done the work before.
    ///
    /// # Safety
    ///
    /// There are as many words of this device's memory at the address, which nobody writes meanwhile.
    pub(crate) unsafe fn read_words(&self, address: u64, words: &mut [u32]) -> Result<(), Error> {
        // SAFETY: the caller's promise, and the words live until the stream has been waited for.
        let copied = unsafe { result::memcpy_dtoh_async(words, address, self.stream.cu_stream()) };
        // Also after an error: a copy may be under way.
        let done = driver::synchronize(&self.stream);
        copied.map_err(driver_error("cuMemcpyDtoHAsync"))?;
        done
    }

    /// Words to the device, in the order of the stream; returns when they are there.
    ///
    /// # Safety
    ///
    /// There are as many words of this device's memory at the address, which nobody uses meanwhile.
    pub(crate) unsafe fn write_words(&self, words: &[u32], address: u64) -> Result<(), Error> {
        // SAFETY: the caller's promise, and the words live until the stream has been waited for.
        let copied = unsafe { result::memcpy_htod_async(address, words, self.stream.cu_stream()) };
        let done = driver::synchronize(&self.stream);
        copied.map_err(driver_error("cuMemcpyHtoDAsync"))?;
        done
    }

    /// Whether the stream has done all its work.
    #[cfg(feature = "nccl")]
    pub(crate) fn is_idle(&self) -> Result<bool, Error> {
        driver::is_idle(&self.stream)
    }

    /// A copy of the data in device memory, which is freed in the order of the stream.
    pub(crate) fn upload<T: DeviceRepr>(&self, data: &[T]) -> Result<CudaSlice<T>, Error> {
        // SAFETY: all elements are written next, before anything reads them.
        let mut copy = unsafe { self.stream.alloc(data.len()) }.map_err(driver_error("cuMemAllocAsync"))?;
        self.stream.memcpy_htod(data, &mut copy).map_err(driver_error("cuMemcpyHtoDAsync"))?;
        Ok(copy)
    }
}
