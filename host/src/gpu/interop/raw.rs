//! Creates an engine on a raw CUDA stream that another library has created.
#![allow(unsafe_code, reason = "the library cannot check a raw stream handle")]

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
        // This also makes the context current. A null stream then refers to this context's default stream.
        let context = Self::primary_context(ordinal)?;
        // SAFETY: the caller guarantees that `stream` is null or a live stream.
        if unsafe { driver::stream_context(stream) }? != context.cu_ctx() {
            return Err(Error::NotPrimaryContext);
        }
        if stream.is_null() {
            // Without this, cudarc could free buffers of the default stream in the wrong context.
            crate::gpu::driver::default_stream::guard_new_context(&context)?;
        }
        // SAFETY: the stream belongs to `context`, as checked above, and the caller guarantees that it
        // outlives the wrapper. The wrapper and the other library use the same stream, so their work is
        // ordered.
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
    fn calls_run_on_raw_streams() {
        // SAFETY: a null stream is always valid.
        let on_default_stream = match unsafe { Gpu::on_raw(0, core::ptr::null_mut()) } {
            Ok(gpu) => gpu,
            Err(error) => return println!("skipped: {error}"),
        };
        // SAFETY: 2 is `cudaStreamPerThread`, which is always a valid handle.
        let per_thread = unsafe { Gpu::on_raw(0, without_provenance_mut(2)) };
        assert_matches!(per_thread, Err(Error::PerThreadStream { buffer: None }));

        let owner = CudaContext::new(0).and_then(|context| context.new_stream()).unwrap();
        // SAFETY: `owner` outlives the engine.
        let on_created_stream = unsafe { Gpu::on_raw(0, owner.cu_stream().cast()) }.unwrap();
        for gpu in [on_default_stream, on_created_stream] {
            let stream = gpu.stream();
            let keys = stream.clone_htod(&[3, 1, 4, 1, 5]).unwrap();
            let best = stream.alloc_zeros::<i32>(2).unwrap();
            let keys_address = keys.device_ptr(stream).0;
            let best_address = best.device_ptr(stream).0;
            // SAFETY: `keys` has 5 initialised elements, and is freed in the order of the engine's stream.
            let input = unsafe { DeviceView::<i32>::from_raw(keys_address, 5) };
            // SAFETY: `best` has 2 elements, and is freed in the order of the engine's stream. Nothing else
            // uses it during the call.
            let output = unsafe { DeviceViewMut::from_raw(best_address, 2) };
            max_keys(Segments::single(input), 2, output).run(&Env::gpu(gpu.clone())).unwrap();
            assert_eq!(stream.clone_dtoh(&best).unwrap(), [5, 4]);
        }
    }
}
