//! Using the GPU engine with the streams and buffers of other libraries.
//!
//! | your stream and buffers come from | what to use |
//! | --- | --- |
//! | cudarc | [`Gpu::on`]. Pass the buffers directly, as shown below |
//! | candle | the `cluster-topk-candle` crate, which takes and returns tensors. [`Gpu::on`] rejects the stream of `Device::new_cuda`, because it is the per-thread default stream |
//! | cust | [`Gpu::on_cust`](crate::Gpu), with the `cust` feature |
//! | PyTorch (including the tch crate), ONNX Runtime, cubecl, C++ | [`Gpu::on_raw`] and raw device pointers, as shown below |
//!
//! # cudarc
//!
//! Allocate the buffers on the stream that the engine uses, so that no cross-stream synchronisation is
//! needed. [`manual::streams`](super::streams) explains how buffers from other streams are handled.
//!
//! ```no_run
//! use cluster_topk::{Gpu, cudarc::driver::CudaContext, prelude::*};
//!
//! let stream = CudaContext::new(0)?.new_stream()?;
//! let env = Env::gpu(Gpu::on(stream.clone())?);
//! let distances = stream.clone_htod(&vec![0.5f32; 1000 * 4096])?;
//! let mut nearest = stream.alloc_zeros::<u32>(1000 * 10)?;
//! min_indices(Segments::rows(&distances, 1000, 4096), 10, &mut nearest).run(&env)?;
//! let nearest = stream.clone_dtoh(&nearest)?; // waits for the call
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Raw addresses
//!
//! Create the engine on the stream that the other library uses. CUDA runs the work of one stream in order, so
//! you need no further synchronisation. The example shows a wrapper that a C++ or Python binding could keep
//! for each stream:
//!
//! ```no_run
//! use cluster_topk::gpu::{DeviceView, DeviceViewMut};
//! use cluster_topk::{Error, Gpu, prelude::*};
//! use std::ffi::c_void;
//!
//! /// The best logits of each row, on the stream of another library.
//! pub struct Sampler {
//!     env: Env<Gpu>,
//!     k: usize,
//! }
//!
//! impl Sampler {
//!     /// # Safety
//!     ///
//!     /// `stream` is null, or a `cudaStream_t` of device 0 that outlives the sampler.
//!     pub unsafe fn new(stream: *mut c_void, k: usize) -> Result<Self, Error> {
//!         // SAFETY: the caller's promise.
//!         let gpu = unsafe { Gpu::on_raw(0, stream) }?;
//!         Ok(Self { env: Env::gpu(gpu), k })
//!     }
//!
//!     /// # Safety
//!     ///
//!     /// `logits` points to `rows` × `length` floats and `places` to `rows` × `k` indices, on device 0.
//!     /// Until the stream has done this call, both stay allocated, and no other stream uses them.
//!     pub unsafe fn best(
//!         &self,
//!         logits: *const f32,
//!         rows: usize,
//!         length: usize,
//!         places: *mut u32,
//!     ) -> Result<(), Error> {
//!         // SAFETY: the caller's promise.
//!         let logits = unsafe { DeviceView::<f32>::from_raw(logits as u64, rows * length) };
//!         // SAFETY: as above.
//!         let places = unsafe { DeviceViewMut::<u32>::from_raw(places as u64, rows * self.k) };
//!         max_indices(Segments::rows(logits, rows, length), self.k, places).run(&self.env) // enqueued, not waited for
//!     }
//! }
//! ```
//!
//! You must meet the following conditions. The library can only check the context of the stream and the
//! alignment of the addresses.
//!
//! | topic | condition |
//! | --- | --- |
//! | context | The stream and the memory belong to the device's primary context. The CUDA runtime, PyTorch, ONNX Runtime, cudarc and cubecl all use the primary context. A stream from any other context is rejected with [`Error::NotPrimaryContext`](crate::Error::NotPrimaryContext). |
//! | lifetime | The memory stays allocated until the stream has finished the work. A stream-ordered allocator on the same stream, such as PyTorch's, may free the memory right after the call. |
//! | ordering | If another stream writes the inputs or reads the outputs, you synchronise the two streams with events (`cudaStreamWaitEvent`), before and after the call. Work on the same stream is already ordered. |
//! | contents | The inputs are initialised, and every address is a multiple of the element size. |
//!
//! [`Gpu::on`]: crate::Gpu::on
//! [`Gpu::on_raw`]: crate::Gpu::on_raw
