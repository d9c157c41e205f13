//! A device buffer that is surrounded by guard bytes, to detect out-of-bounds accesses.

use cluster_topk::cudarc::driver::{CudaSlice, CudaStream, CudaView, DevicePtr};
use cluster_topk::gpu::DeviceViewMut;
use std::sync::Arc;

/// Bytes of the guard behind a guarded buffer.
const TAIL: usize = 64;

/// A range of bytes within a device allocation. The rest of the allocation is the guard.
#[derive(Debug)]
pub(super) struct Buffer {
    device: CudaSlice<u8>,
    /// What was copied to the whole allocation.
    image: Vec<u8>,
    start: usize,
    len: usize,
}

/// Describes the guard around a buffer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Guard<'g> {
    /// The number of elements before the buffer, which determines its alignment. If it is 0, an input has no
    /// guard after it either, so that a memory checker detects a read past the end.
    pub(super) lead: usize,
    /// The size of an element in bytes.
    pub(super) width: usize,
    /// The byte pattern that is repeated throughout the guard.
    pub(super) fill: &'g [u8],
}

impl Buffer {
    /// Copies an input to the device.
    pub(super) fn input(stream: &Arc<CudaStream>, bytes: &[u8], guard: Guard<'_>) -> Self {
        let tail = if guard.lead == 0 { usize::from(bytes.is_empty()) } else { TAIL };
        Self::new(stream, bytes, guard, tail)
    }

    /// Copies the initial contents of an output to the device. An output always has a guard after it.
    pub(super) fn output(stream: &Arc<CudaStream>, bytes: &[u8], guard: Guard<'_>) -> Self {
        Self::new(stream, bytes, guard, TAIL)
    }

    fn new(stream: &Arc<CudaStream>, bytes: &[u8], guard: Guard<'_>, tail: usize) -> Self {
        let start = guard.lead * guard.width;
        let around = |n| guard.fill.iter().copied().cycle().take(n);
        let image: Vec<u8> = around(start).chain(bytes.iter().copied()).chain(around(tail)).collect();
        let device = stream.clone_htod(&image).expect("the GPU has room for a test");
        Self { device, image, start, len: bytes.len() }
    }

    /// Returns a typed view of the buffer.
    pub(super) fn view<T: bytemuck::Pod>(&self) -> CudaView<'_, T> {
        let view = self.device.slice(self.start..self.start + self.len);
        // SAFETY: any bytes are a `Pod`; allocations are aligned to 256 bytes and `start` is a multiple of
        // the width.
        unsafe { view.transmute(self.len / size_of::<T>()) }.expect("the bytes are there")
    }

    /// Returns the whole allocation, including the guard.
    pub(super) const fn allocation(&self) -> &CudaSlice<u8> {
        &self.device
    }

    /// Returns the device address of the buffer's first byte.
    pub(super) fn address(&self, stream: &CudaStream) -> u64 {
        self.device.device_ptr(stream).0 + self.start as u64
    }

    /// Returns a typed view that a call can write to.
    ///
    /// # Safety
    ///
    /// Nothing else may use the buffer until the stream of that call has been synchronised.
    pub(super) unsafe fn view_mut<T: bytemuck::Pod>(&self, stream: &CudaStream) -> DeviceViewMut<'_, T> {
        // SAFETY: the bytes are there, any bytes are a `Pod`, and the caller vouches for the rest.
        unsafe { DeviceViewMut::from_raw(self.address(stream), self.len / size_of::<T>()) }
    }

    /// Copies the buffer's current contents to the host.
    ///
    /// # Panics
    ///
    /// Panics if the guard was overwritten.
    pub(super) fn download(&self, stream: &Arc<CudaStream>, name: &str) -> Vec<u8> {
        let mut now = stream.clone_dtoh(&self.device).expect("the GPU failed");
        stream.synchronize().expect("the GPU failed");
        let end = self.start + self.len;
        for at in (0..self.start).chain(end..now.len()) {
            let offset = at as isize - self.start as isize;
            assert!(
                now[at] == self.image[at],
                "byte {offset} of the {} bytes of the {name} was written",
                self.len
            );
        }
        now.truncate(end);
        now.split_off(self.start)
    }

    /// Asserts that an input still has its original contents.
    ///
    /// # Panics
    ///
    /// Panics if the input or its guard has changed.
    pub(super) fn unchanged(&self, stream: &Arc<CudaStream>, name: &str) {
        let now = self.download(stream, name);
        assert!(now == self.image[self.start..self.start + self.len], "the {name} were written");
    }
}
