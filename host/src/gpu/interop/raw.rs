//! The engine on a stream that another library or another language made.
#![allow(unsafe_code, reason = "the caller vouches for a handle that nothing can check")]

use crate::error::Error;
use crate::gpu::{Gpu, driver};
use core::ffi::c_void;
use cudarc::driver::sys::CUstream;

impl Gpu {
    /// Device `ordinal`, on a stream that was made elsewhere: a `CUstream` of the driver, which is also a
    /// `cudaStream_t` of the runtime.
    ///
    /// Null is the device's default stream, which PyTorch uses unless told otherwise. The engine never
    /// destroys the stream. Make the engine once and keep it: it holds the loaded kernels.
    /// [`manual::interop`](crate::manual::interop) has an example.
    ///
    /// The device's primary context is current on the calling thread afterwards, as after `cudaSetDevice`,
    /// and after each call.
    ///
    /// # Errors
    ///
    /// [`Error::NotPrimaryContext`] if the stream belongs to another device, or to another context than the
    /// device's primary one; [`Error::PerThreadStream`] for `cudaStreamPerThread`; and those of
    /// [`Gpu::new`].
    ///
    /// # Safety
    ///
    /// `stream` is null or the handle of a stream that is not destroyed before the engine, its clones, and
    /// everything that holds its [stream](Gpu::stream) are dropped: cudarc's buffers and graphs do.
    pub unsafe fn on_raw(ordinal: usize, stream: *mut c_void) -> Result<Self, Error> {
        let stream: CUstream = stream.cast();
        // Also what the driver takes the default stream of.
        let context = Self::primary_context(ordinal)?;
        // SAFETY: null or a live stream, by the caller's promise.
        if unsafe { driver::context_of(stream) }? != context.cu_ctx() {
            return Err(Error::NotPrimaryContext);
        }
        if stream.is_null() {
            crate::gpu::driver::default_stream::guard_new(&context)?;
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
