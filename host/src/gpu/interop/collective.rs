//! The device operations that a [sharded](crate::sharded) call needs in addition to its two selections:
//! validating its buffers, raw access to its workspace, memsets, and copies.
#![allow(unsafe_code, reason = "operates on raw device addresses")]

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
    /// Validates all buffers of a call, and checks that it has a workspace of at least `workspace_bytes`
    /// bytes. This launches no kernels.
    pub(crate) fn check_buffers<K: Key>(
        &self,
        call: &mut Call<'_, '_, K, DeviceMemory>,
        workspace_bytes: u64,
        mode: LaunchMode,
    ) -> Result<(), Error> {
        self.check_capture_state(mode)?;
        self.make_current()?;
        if workspace_bytes == 0 {
            call.workspace = None;
        }
        // `WEAKEST` is a placeholder. The contract does not matter here, because no kernel is chosen.
        let mut device_call = DeviceCall::from_call(call, Contract::WEAKEST);
        let shape = DeviceShape::from_call(&device_call)?;
        let mut streams = StreamOrder::new(&self.stream, mode);
        acquire_buffers(call, &mut device_call, &mut streams)?;
        lower(&device_call, &shape, workspace_bytes)?;
        streams.wait_for_owners()
    }

    /// Calls `work` with the device addresses of `workspace` and `table`, an optional read-only array of list
    /// lengths or shard offsets that the sharded call has uploaded. Whatever `work` enqueues is ordered with
    /// the streams that own these two buffers, as for the buffers of an ordinary call.
    ///
    /// Call [`check_buffers`](Self::check_buffers) first.
    pub(crate) fn with_workspace(
        &self,
        workspace: &mut DeviceViewMut<'_, u8>,
        table: Option<&CudaSlice<u32>>,
        mode: LaunchMode,
        work: impl FnOnce(u64, Option<u64>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut streams = StreamOrder::new(&self.stream, mode);
        let workspace_address = workspace.source.acquire(&mut streams, BufferName::Workspace)?;
        let table_address = match table {
            Some(table) => Some(table.acquire_for_read(&mut streams, BufferName::Workspace)?),
            None => None,
        };
        streams.wait_for_owners()?;
        work(workspace_address, table_address)
    }

    /// Enqueues a call on the stream, or adds it to the graph that is being captured, depending on `mode`.
    ///
    /// # Safety
    ///
    /// If `mode` is [`LaunchMode::Captured`], the conditions of [`Self::capture`] apply.
    pub(crate) unsafe fn enqueue_selection<K: Key>(
        &self,
        call: Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
        mode: LaunchMode,
    ) -> Result<(), Error> {
        match mode {
            LaunchMode::Eager => self.run(call, spec),
            // SAFETY: in this mode, the caller guarantees the conditions of `capture`.
            LaunchMode::Captured => unsafe { self.capture(call, spec) },
        }
    }

    /// Enqueues a memset that zeroes the `bytes` bytes at `address`. `bytes` must be a multiple of 4.
    ///
    /// # Safety
    ///
    /// `address` must be a multiple of 4. The range must be live memory of this device, which nothing else
    /// uses until the memset has completed.
    pub(crate) unsafe fn fill_zero(&self, address: u64, bytes: u64) -> Result<(), Error> {
        // SAFETY: the engine keeps its stream alive, and the caller guarantees the conditions on the range.
        unsafe { driver::memset_words(self.stream.cu_stream(), address, bytes, 0) }
    }

    /// Enqueues a copy of `bytes` bytes within the device.
    ///
    /// # Safety
    ///
    /// Both ranges must be live memory of this device, and must not overlap. Until the copy has completed,
    /// nothing else may write the source or access the destination.
    pub(crate) unsafe fn copy_on_device(
        &self,
        source: u64,
        destination: u64,
        bytes: usize,
    ) -> Result<(), Error> {
        // SAFETY: the caller guarantees that both ranges are live and disjoint, and that no other access
        // conflicts.
        unsafe { result::memcpy_dtod_async(destination, source, bytes, self.stream.cu_stream()) }
            .map_err(driver_error("cuMemcpyDtoDAsync"))
    }

    /// Copies `words.len()` words from `address` to the host, after the earlier work on the stream. Returns
    /// when the copy has completed.
    ///
    /// # Safety
    ///
    /// The words at `address` must be live memory of this device, which nothing else writes during the copy.
    pub(crate) unsafe fn read_words(&self, address: u64, words: &mut [u32]) -> Result<(), Error> {
        // SAFETY: the caller guarantees that the source is valid. This function waits for the copy, so the
        // copy does not outlive the borrow of `words`.
        let copied = unsafe { result::memcpy_dtoh_async(words, address, self.stream.cu_stream()) };
        // Wait even after an error, because the copy may have started anyway.
        let waited = driver::synchronize(&self.stream);
        copied.map_err(driver_error("cuMemcpyDtoHAsync"))?;
        waited
    }

    /// Copies `words` to `address` on the device, after the earlier work on the stream. Returns when the copy
    /// has completed.
    ///
    /// # Safety
    ///
    /// The `words.len()` words at `address` must be live memory of this device, which nothing else uses
    /// during the copy.
    pub(crate) unsafe fn write_words(&self, words: &[u32], address: u64) -> Result<(), Error> {
        // SAFETY: the caller guarantees that the destination is valid. This function waits for the copy, so
        // the copy does not outlive the borrow of `words`.
        let copied = unsafe { result::memcpy_htod_async(address, words, self.stream.cu_stream()) };
        let waited = driver::synchronize(&self.stream);
        copied.map_err(driver_error("cuMemcpyHtoDAsync"))?;
        waited
    }

    /// Returns whether the stream has finished all its work, without waiting.
    #[cfg(feature = "nccl")]
    pub(crate) fn is_idle(&self) -> Result<bool, Error> {
        driver::is_idle(&self.stream)
    }

    /// Copies `data` to a new device buffer, which will be freed in the order of the engine's stream.
    pub(crate) fn upload<T: DeviceRepr>(&self, data: &[T]) -> Result<CudaSlice<T>, Error> {
        // SAFETY: the copy below initialises every element before anything can read it.
        let mut copy = unsafe { self.stream.alloc(data.len()) }.map_err(driver_error("cuMemAllocAsync"))?;
        self.stream.memcpy_htod(data, &mut copy).map_err(driver_error("cuMemcpyHtoDAsync"))?;
        Ok(copy)
    }
}
