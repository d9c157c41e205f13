//! The engine on a stream that another library or another language made.
#![allow(unsafe_code, reason = "the caller vouches for a handle that nothing can check")]

use crate::error::Error;
use crate::gpu::{Gpu, driver};
use core::ffi::c_void;
use cudarc::driver::sys::CUstream;

impl Gpu {
    /// Creates an engine on device `ordinal` that runs on a raw `CUstream` or `cudaStream_t` from another
    /// library.
    ///
    /// A null pointer means the device's default stream, which is also PyTorch's default. The engine never
    /// destroys the stream. Create the engine once and reuse it, because it holds the loaded kernels. See
    /// [`manual::interop`](crate::manual::interop) for an example.
    ///
    /// Like `cudaSetDevice`, this function makes the device's primary context current on the calling thread.
    /// So does every call that runs on the engine.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotPrimaryContext`] if the stream belongs to a different device, or to a context
    /// other than the primary one. Returns [`Error::PerThreadStream`] for `cudaStreamPerThread`. It can also
    /// return the errors of [`Gpu::new`].
    ///
    /// # Safety
    ///
    /// `stream` must be null or a valid stream handle. The stream must outlive the engine, all clones of the
    /// engine, and everything that holds the engine's [stream](Gpu::stream), such as cudarc buffers and
    /// graphs.
    pub unsafe fn on_raw(ordinal: usize, stream: *mut c_void) -> Result<Self, Error> {
        let stream: CUstream = stream.cast();
        // Also what the driver takes the default stream of.
        let context = Self::primary_context(ordinal)?;
        // SAFETY: null or a live stream, by the caller's promise.
        if unsafe { driver::stream_context(stream) }? != context.cu_ctx() {
            return Err(Error::NotPrimaryContext);
        }
        if stream.is_null() {
            crate::gpu::driver::default_stream::guard_new_context(&context)?;
        }
        // SAFETY: the stream lies in this context, and lives for as long as the caller promises. Work that is
        // given to it here and elsewhere is in the order of the calls: it is one stream.
        Self::on(unsafe { context.wrap_borrowed_stream(stream) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gpu::{DeviceView, DeviceViewMut};
    use crate::prelude::*;
    use core::ptr::without_provenance_mut;
    use cudarc::driver::{CudaContext, DevicePtr};
    use std::assert_matches;

    #[test]
    fn calls_run_on_streams_made_elsewhere() {
        // SAFETY: null is always a stream.
        let default = match unsafe { Gpu::on_raw(0, core::ptr::null_mut()) } {
            Ok(gpu) => gpu,
            Err(why_not) => return println!("skipped: {why_not}"),
        };
        // SAFETY: a handle that stands for a stream of each thread.
        let per_thread = unsafe { Gpu::on_raw(0, without_provenance_mut(2)) };
        assert_matches!(per_thread, Err(Error::PerThreadStream { buffer: None }));

        let owner = CudaContext::new(0).and_then(|context| context.new_stream()).unwrap();
        // SAFETY: `owner` outlives the engine.
        let own = unsafe { Gpu::on_raw(0, owner.cu_stream().cast()) }.unwrap();
        for gpu in [default, own] {
            let stream = gpu.stream();
            let keys = stream.clone_htod(&[3, 1, 4, 1, 5]).unwrap();
            let best = stream.alloc_zeros::<i32>(2).unwrap();
            let (from, to) = (keys.device_ptr(stream).0, best.device_ptr(stream).0);
            // SAFETY: the buffer has as many elements, and is freed in the order of the engine's stream.
            let from = unsafe { DeviceView::<i32>::from_raw(from, 5) };
            // SAFETY: as above, and nothing else uses it.
            let to = unsafe { DeviceViewMut::from_raw(to, 2) };
            max_keys(Segments::single(from), 2, to).run(&Env::gpu(gpu.clone())).unwrap();
            assert_eq!(stream.clone_dtoh(&best).unwrap(), [5, 4]);
        }
    }
}
