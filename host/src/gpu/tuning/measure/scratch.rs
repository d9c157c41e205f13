//! Allocates and reads device memory for the tuner. Everything here is ordered on a single stream.
#![allow(unsafe_code, reason = "copies take raw device addresses")]

use super::verify::MemoryReader;
use crate::error::Error;
use crate::gpu::driver::{self, driver_error};
use cudarc::driver::{CudaSlice, CudaStream, DevicePtr, result};
use std::sync::Arc;

/// A set of device buffers, which are freed in stream order when this value is dropped. The `alloc_…` methods
/// return the address of the new buffer, which is a multiple of 256.
pub(super) struct TunerMemory {
    stream: Arc<CudaStream>,
    buffers: Vec<CudaSlice<u8>>,
}

impl TunerMemory {
    pub(super) fn new(stream: &Arc<CudaStream>) -> Self {
        Self { stream: stream.clone(), buffers: Vec::new() }
    }

    pub(super) const fn stream(&self) -> &Arc<CudaStream> {
        &self.stream
    }

    /// Allocates a zeroed buffer of at least `bytes` bytes. Its size is a multiple of 4.
    pub(super) fn alloc_zeros(&mut self, bytes: usize) -> Result<u64, Error> {
        self.alloc_repeating(&[], bytes)
    }

    /// Allocates a buffer like [`alloc_zeros`](Self::alloc_zeros), and fills its first `bytes` bytes with
    /// repetitions of `pattern`. If the pattern is empty, the buffer stays zeroed.
    pub(super) fn alloc_repeating(&mut self, pattern: &[u8], bytes: usize) -> Result<u64, Error> {
        let padded_bytes = bytes.clamp(1, isize::MAX as usize).next_multiple_of(4);
        let mut buffer =
            self.stream.alloc_zeros::<u8>(padded_bytes).map_err(driver_error("cuMemAllocAsync"))?;
        let mut filled = pattern.len().min(bytes);
        if filled > 0 {
            let copied = self.stream.memcpy_htod(&pattern[..filled], &mut buffer.slice_mut(..filled));
            copied.map_err(driver_error("cuMemcpyHtoDAsync"))?;
        }
        let address = buffer.device_ptr(&self.stream).0;
        self.buffers.push(buffer);
        // Each iteration doubles the filled part.
        while 0 < filled && filled < bytes {
            let copy_bytes = filled.min(bytes - filled);
            // SAFETY: both ranges are within the new buffer, which was allocated on this stream. They do not
            // overlap, because `copy_bytes <= filled`.
            unsafe { self.copy(address, address + filled as u64, copy_bytes) }?;
            filled += copy_bytes;
        }
        Ok(address)
    }

    /// Allocates a buffer, and enqueues a copy of the `bytes` bytes at `source` into it.
    ///
    /// # Safety
    ///
    /// The range at `source` must be live device memory, and all other accesses to it must be ordered with
    /// the stream.
    pub(super) unsafe fn alloc_copy(&mut self, source: u64, bytes: usize) -> Result<u64, Error> {
        let destination = self.alloc_zeros(bytes)?;
        // SAFETY: the caller guarantees that the source is live and ordered with the stream. The destination
        // is a new buffer of at least `bytes` bytes on the same stream.
        unsafe { self.copy(source, destination, bytes) }?;
        Ok(destination)
    }

    /// Enqueues a copy of `bytes` bytes within the device.
    ///
    /// # Safety
    ///
    /// Both ranges must be live device memory and must not overlap. All other accesses to them must be
    /// ordered with the stream.
    unsafe fn copy(&self, source: u64, destination: u64, bytes: usize) -> Result<(), Error> {
        // SAFETY: the caller guarantees that both ranges are live, disjoint, and ordered with the stream.
        unsafe { result::memcpy_dtod_async(destination, source, bytes, self.stream.cu_stream()) }
            .map_err(driver_error("cuMemcpyDtoDAsync"))
    }
}

/// Reads device memory in the order of a stream, so that each read sees the results of the earlier work.
pub(super) struct DeviceReader<'s>(&'s CudaStream);

impl<'s> DeviceReader<'s> {
    /// Creates a reader that copies on `stream`.
    ///
    /// # Safety
    ///
    /// Every range that is later passed to [`read`](MemoryReader::read) must be live device memory, and all
    /// other accesses to it must be ordered with `stream`.
    pub(super) const unsafe fn new(stream: &'s CudaStream) -> Self {
        Self(stream)
    }
}

impl MemoryReader for DeviceReader<'_> {
    fn read(&self, address: u64, bytes: &mut [u8]) -> Result<(), Error> {
        // SAFETY: the caller of `new` guarantees that the range is live and ordered with the stream. The next
        // line waits for the copy, so the copy does not outlive the borrow of `bytes`.
        let copied = unsafe { result::memcpy_dtoh_async(bytes, address, self.0.cu_stream()) };
        driver::synchronize(self.0)?;
        copied.map_err(driver_error("cuMemcpyDtoHAsync"))
    }
}
