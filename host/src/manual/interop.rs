//! Other libraries: how the GPU engine works on their streams and buffers.
//!
//! | the stream and the buffers come from | write |
//! | --- | --- |
//! | cudarc | [`Gpu::on`], and pass the buffers: below |
//! | candle | the package `cluster-topk-candle`, which takes tensors and returns tensors; [`Gpu::on`] refuses the stream of `Device::new_cuda`, which is the per-thread default stream |
//! | cust | [`Gpu::on_cust`](crate::Gpu), with the feature `cust` |
//! | PyTorch (also by the crate tch), ONNX Runtime, cubecl, C++ | [`Gpu::on_raw`] and raw addresses: below |
//!
//! # cudarc
//!
//! Allocate the buffers on the engine's stream, and nothing has to wait for another stream.
//! [`manual::streams`](super::streams) says what happens to buffers of other streams.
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
//! An engine on the stream that the other library works on needs no synchronisation: the driver runs
//! everything on one stream in the order of the calls. This is a type that a binding to C++ or Python could
//! keep for each stream:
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
//! The caller must ensure the following. The library checks only the stream's context and the alignment of
//! addresses.
//!
//! | | |
//! | --- | --- |
//! | context | The stream and the memory belong to the primary context of the device. The CUDA runtime uses that context, and so do PyTorch, ONNX Runtime, cudarc and cubecl. Streams of other contexts are refused: [`Error::NotPrimaryContext`](crate::Error::NotPrimaryContext). |
//! | lifetime | The memory stays allocated until the stream has done the work. A library that frees in the order of the same stream, as PyTorch's allocator does, may free it right after the call. |
//! | order | Work on the same stream is in order. If another stream writes the inputs or reads the outputs, the caller orders the two by events (`cudaStreamWaitEvent`), before and after the call. |
//! | contents | Inputs are initialised, and every address is a multiple of the element's size. The latter is checked. |
//!
//! [`Gpu::on`]: crate::Gpu::on
//! [`Gpu::on_raw`]: crate::Gpu::on_raw
