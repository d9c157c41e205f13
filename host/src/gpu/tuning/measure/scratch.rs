//! Device memory of the tuner, which is used on one stream and freed in its order.
#![allow(unsafe_code, reason = "copies take addresses")]

use super::verify::MemoryReader;
use crate::error::Error;
use crate::gpu::driver::{self, driver_error};
use cudarc::driver::{CudaSlice, CudaStream, DevicePtr, result};
use std::sync::Arc;

/// Buffers that live as long as this does. Its methods return their addresses, which are multiples of 256.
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

    /// A buffer of at least so many bytes, in whole words.
    pub(super) fn alloc_zeros(&mut self, bytes: usize) -> Result<u64, Error> {
        self.alloc_repeating(&[], bytes)
    }

    /// The same, filled with repetitions of a pattern. An empty one stands for zeros.
    pub(super) fn alloc_repeating(&mut self, pattern: &[u8], bytes: usize) -> Result<u64, Error> {
        let whole_words = bytes.clamp(1, isize::MAX as usize).next_multiple_of(4);
        let mut buffer =
            self.stream.alloc_zeros::<u8>(whole_words).map_err(driver_error("cuMemAllocAsync"))?;
        let mut filled = pattern.len().min(bytes);
        if filled > 0 {
            let copied = self.stream.memcpy_htod(&pattern[..filled], &mut buffer.slice_mut(..filled));
            copied.map_err(driver_error("cuMemcpyHtoDAsync"))?;
        }
        let address = buffer.device_ptr(&self.stream).0;
        self.buffers.push(buffer);
        while 0 < filled && filled < bytes {
            let more = filled.min(bytes - filled);
            // SAFETY: both ranges lie within the new buffer, and the second begins where the first ends or
            // later.
            unsafe { self.copy(address, address + filled as u64, more) }?;
            filled += more;
        }
        Ok(address)
    }

    /// # Safety
    ///
    /// The bytes at `from` are live device memory that is ordered with the stream.
    pub(super) unsafe fn alloc_copy(&mut self, from: u64, bytes: usize) -> Result<u64, Error> {
        let to = self.alloc_zeros(bytes)?;
        // SAFETY: the caller's promise, and the new buffer is that long.
        unsafe { self.copy(from, to, bytes) }?;
        Ok(to)
    }

    /// # Safety
    ///
    /// Both ranges are live device memory that is ordered with the stream, and they do not overlap.
    unsafe fn copy(&self, from: u64, to: u64, bytes: usize) -> Result<(), Error> {
        // SAFETY: the caller's promise.
        unsafe { result::memcpy_dtod_async(to, from, bytes, self.stream.cu_stream()) }
            .map_err(driver_error("cuMemcpyDtoDAsync"))
    }
}

/// Device memory, as it is once a stream has done its work.
pub(super) struct DeviceReader<'s>(&'s CudaStream);

impl<'s> DeviceReader<'s> {
    /// # Safety
    ///
    /// It is asked only for live device memory that is ordered with the stream.
    pub(super) const unsafe fn new(stream: &'s CudaStream) -> Self {
        Self(stream)
    }
}

impl MemoryReader for DeviceReader<'_> {
    fn acquire_for_read(&self, address: u64, bytes: &mut [u8]) -> Result<(), Error> {
        // SAFETY: the promise of `new`. The copy is waited for before `bytes` is given back.
        let copied = unsafe { result::memcpy_dtoh_async(bytes, address, self.0.cu_stream()) };
        driver::synchronize(self.0)?;
        copied.map_err(driver_error("cuMemcpyDtoHAsync"))
    }
}
