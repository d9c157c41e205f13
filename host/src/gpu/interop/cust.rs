//! Support for the streams and buffers of the [cust] crate. Requires the `cust` feature.
//!
//! ```no_run
//! use cluster_topk::{Gpu, prelude::*};
//! use cust::{memory::DeviceBuffer, stream::{Stream, StreamFlags}};
//!
//! let _context = cust::quick_init()?;
//! let stream: &'static Stream = Box::leak(Box::new(Stream::new(StreamFlags::DEFAULT, None)?));
//! let scores = DeviceBuffer::from_slice(&[0.5f32; 64 * 4096])?;
//! let mut best = DeviceBuffer::from_slice(&[0f32; 64 * 8])?;
//!
//! let gpu = Gpu::on_cust(stream)?;
//! let env = Env::gpu(gpu.clone()).require((NotGuaranteed, Unspecified, Unsorted));
//! gpu.cust_scope(|scope| {
//!     let scores = scope.read(&scores);
//!     let mut best = scope.write(&mut best);
//!     max_keys(Segments::rows(&scores, 64, 4096), 8, &mut best).run(&env) // enqueued, not waited for
//! })?; // waited for
//! let best = best.as_host_vec()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Sharing the context
//!
//! cust's `Context` and cudarc's `CudaContext` both refer to the device's primary context, so each library
//! can use the streams and buffers of the other. The driver counts references to that context, and the engine
//! holds its own reference. A stream from a [`cust::context::legacy`] context is rejected with
//! [`Error::NotPrimaryContext`].
//!
//! After a call, the engine's context is current on the calling thread. If the thread uses several GPUs,
//! switch back with cust's `CurrentContext::set_current`.
//!
//! # Keeping buffers alive
//!
//! A call returns before its work has finished. A `DeviceBuffer` does not track the streams that use it, and
//! does not wait for them when it is freed, so borrowing it for the duration of the call is not enough. You
//! have two options:
//!
//! * [`Gpu::cust_scope`] is safe. It borrows the buffers until the end of a scope, and waits for the work to
//!   finish before the scope ends.
//! * [`DeviceView::from_cust`] and [`DeviceViewMut::from_cust`] are unsafe, like cust's own kernel launches.
//!   They never wait, and you must keep the buffers valid until the call has completed on the stream.
//!
//! For key types that cust cannot copy, such as [`half::f16`], use a buffer of integers and [`View::cast`].
#![allow(unsafe_code, reason = "passes raw handles between two bindings of the CUDA driver")]

use crate::error::{BufferName, Error};
use crate::gpu::Gpu;
use crate::gpu::driver::memory::{
    BufferSource, BufferSourceMut, DeviceMemory, DeviceView, DeviceViewMut, ReadableBuffer, WritableBuffer,
};
use crate::gpu::driver::stream_order::{LaunchMode, StreamOrder};
use crate::gpu::driver::{self, driver_error};
use crate::memory::{Input, Output};
use ::cust::memory::{DeviceBuffer, DeviceCopy, DeviceSlice};
use ::cust::stream::Stream;
use bytemuck::Pod;
use core::marker::PhantomData;
use core::mem::DropGuard;
use cudarc::driver::{CudaContext, CudaEvent, CudaStream, result, sys};
use std::sync::Arc;

impl Gpu {
    /// Creates an engine that runs on a cust stream.
    ///
    /// The stream must live forever, so it has to be a static or be [leaked](Box::leak).
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotPrimaryContext`], or an error of [`Gpu::on`].
    pub fn on_cust(stream: &'static Stream) -> Result<Self, Error> {
        // SAFETY: a `'static` stream outlives the engine and everything that uses it.
        unsafe { Self::on_cust_unchecked(stream) }
    }

    /// Creates an engine that runs on a cust stream with any lifetime.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Gpu::on_cust`].
    ///
    /// # Safety
    ///
    /// The stream and its context must outlive the engine, all clones of the engine, and everything that
    /// holds the engine's [stream](Gpu::stream), such as cudarc buffers and graphs.
    pub unsafe fn on_cust_unchecked(stream: &Stream) -> Result<Self, Error> {
        if !driver::is_installed() {
            return Err(Error::NoDriver);
        }
        let raw_stream = stream.as_inner().cast();
        let previous_context = result::ctx::get_current().map_err(driver_error("cuCtxGetCurrent"))?;
        // SAFETY: the stream is borrowed, so it is live.
        let gpu =
            unsafe { driver::stream_context(raw_stream) }.and_then(device_ordinal).and_then(|ordinal| {
                // SAFETY: the caller guarantees that the stream outlives the engine and everything that uses
                // it.
                unsafe { Self::on_raw(ordinal, raw_stream.cast()) }
            });
        if gpu.is_err() {
            // SAFETY: the handle is null, or the context that was current when this function was called.
            let restored =
                unsafe { result::ctx::set_current(previous_context.unwrap_or(core::ptr::null_mut())) };
            restored.map_err(driver_error("cuCtxSetCurrent"))?;
        }
        gpu
    }

    /// Runs `work` in a scope that can borrow cust buffers, and waits for the calls on those buffers to
    /// finish.
    ///
    /// The buffers cannot be freed before this method returns. It also waits if `work` fails or panics. It
    /// does not wait for other work that was enqueued after those calls.
    ///
    /// # Errors
    ///
    /// Returns the error of `work`, or [`Error::Driver`] if the enqueued GPU work fails.
    pub fn cust_scope<'env, R>(
        &self,
        work: impl for<'scope> FnOnce(&'scope Scope<'scope, 'env>) -> Result<R, Error>,
    ) -> Result<R, Error> {
        let context = self.stream.context();
        // Wait for the legacy default stream, on which cust copies data. If the engine's stream is
        // non-blocking, it would not do so by itself.
        self.stream.join(&context.default_stream()).map_err(driver_error("cuStreamWaitEvent"))?;
        let completion_event = context.new_event(None).map_err(driver_error("cuEventCreate"))?;
        let scope =
            Scope { stream: self.stream.clone(), completion_event, scope: PhantomData, env: PhantomData };
        // The guard waits only if `work` panics, and is disarmed by `forget` otherwise. It can ignore an
        // error, which means that the GPU work has failed and is no longer running.
        let wait_on_panic =
            DropGuard::new(&scope.completion_event, |event| drop(driver::wait_for_event(event)));
        let result = work(&scope);
        core::mem::forget(wait_on_panic);
        let waited = driver::wait_for_event(&scope.completion_event);
        let value = result?;
        waited.map(|()| value)
    }
}

/// Makes `context` current, and returns the ordinal of its device. `context` must be the context of a live
/// stream.
fn device_ordinal(context: sys::CUcontext) -> Result<usize, Error> {
    // SAFETY: the only caller has just got this context from the driver, as the context of a live stream.
    unsafe { result::ctx::set_current(context) }.map_err(driver_error("cuCtxSetCurrent"))?;
    let mut device = 0;
    // SAFETY: a context is current, and `device` is valid for writes.
    unsafe { sys::cuCtxGetDevice(&raw mut device) }.result().map_err(driver_error("cuCtxGetDevice"))?;
    let count = CudaContext::device_count().map_err(driver_error("cuDeviceGetCount"))?;
    let is_context_device = |ordinal: &i32| result::device::get(*ordinal).is_ok_and(|other| other == device);
    let ordinal = (0..count).find(is_context_device).ok_or(Error::NotPrimaryContext)?;
    Ok(ordinal.unsigned_abs() as usize)
}

/// A scope that borrows cust buffers until the GPU work on them has finished. See [`Gpu::cust_scope`].
///
/// Use the borrowed buffers with [`Request::run`](crate::Request::run) on the engine's stream. Using them on
/// another stream returns [`Error::WrongStream`]. Capturing them into a CUDA graph returns
/// [`Error::Unsupported`], because the scope cannot wait for launches of the graph.
///
/// The compiler ensures that a borrowed view cannot outlive its scope:
///
/// ```compile_fail,E0521
/// # fn escapes(gpu: &cluster_topk::Gpu, keys: &cust::memory::DeviceBuffer<f32>) {
/// let mut escaped = None;
/// let _ = gpu.cust_scope(|scope| {
///     escaped = Some(scope.read(keys));
///     Ok(())
/// });
/// # }
/// ```
///
/// It also ensures that the buffers outlive the scope:
///
/// ```compile_fail,E0597
/// # fn too_short(gpu: &cluster_topk::Gpu, keys: cust::memory::DeviceBuffer<f32>) {
/// let _ = gpu.cust_scope(|scope| {
///     let inside = keys;
///     scope.read(&inside);
///     Ok(())
/// });
/// # }
/// ```
#[derive(Debug)]
pub struct Scope<'scope, 'env: 'scope> {
    stream: Arc<CudaStream>,
    /// An event that is recorded after each call on the scope's buffers. The scope waits for this event
    /// instead of the stream, because waiting for a stream fails once a capture has begun on it.
    completion_event: CudaEvent,
    /// This field and `env` make both lifetimes invariant, as in [`std::thread::Scope`].
    scope: PhantomData<&'scope mut &'scope ()>,
    env: PhantomData<&'env mut &'env ()>,
}

impl<'scope, 'env> Scope<'scope, 'env> {
    /// Borrows a buffer as an input.
    pub fn read<T: DeviceCopy>(&'scope self, buffer: &'env DeviceBuffer<T>) -> View<'scope, T> {
        View { borrowed: self.borrow(buffer), marker: PhantomData }
    }

    /// Borrows a buffer as an output. Later calls in the scope may also read it.
    pub fn write<T: DeviceCopy>(&'scope self, buffer: &'env mut DeviceBuffer<T>) -> ViewMut<'scope, T> {
        ViewMut { borrowed: self.borrow(buffer), marker: PhantomData }
    }

    fn borrow<T: DeviceCopy>(&'scope self, buffer: &DeviceBuffer<T>) -> BorrowedBuffer<'scope> {
        let address = buffer.as_device_ptr().as_raw();
        let len = buffer.len();
        let is_in_context = len == 0 || is_in_context(address, self.stream.context());
        BorrowedBuffer {
            stream: &self.stream,
            completion_event: &self.completion_event,
            address,
            len,
            is_in_context,
        }
    }
}

/// Returns whether the memory at `address` was allocated in `context`. Memory from a pool belongs to no
/// context, and only has to be on the context's device.
fn is_in_context(address: u64, context: &CudaContext) -> bool {
    use sys::CUpointer_attribute::{CU_POINTER_ATTRIBUTE_CONTEXT, CU_POINTER_ATTRIBUTE_DEVICE_ORDINAL};
    let mut owner: sys::CUcontext = core::ptr::null_mut();
    let attribute = (&raw mut owner).cast();
    // SAFETY: `attribute` points to a `CUcontext`, which is the type of this attribute.
    let queried =
        unsafe { sys::cuPointerGetAttribute(attribute, CU_POINTER_ATTRIBUTE_CONTEXT, address) }.result();
    if queried.is_ok() && !owner.is_null() {
        return owner == context.cu_ctx();
    }
    let mut ordinal = -1i32;
    let attribute = (&raw mut ordinal).cast();
    // SAFETY: `attribute` points to an `i32`, which is the type of this attribute.
    let queried =
        unsafe { sys::cuPointerGetAttribute(attribute, CU_POINTER_ATTRIBUTE_DEVICE_ORDINAL, address) };
    queried.result().is_ok() && usize::try_from(ordinal) == Ok(context.ordinal())
}

/// A cust buffer that a [`Scope`] has borrowed, without its element type.
#[derive(Clone, Copy, Debug)]
struct BorrowedBuffer<'scope> {
    /// The engine's stream.
    stream: &'scope CudaStream,
    /// The event that the scope waits for before it ends.
    completion_event: &'scope CudaEvent,
    address: u64,
    /// The number of elements.
    len: usize,
    /// Whether the buffer belongs to the context of `stream`.
    is_in_context: bool,
}

impl BorrowedBuffer<'_> {
    /// Returns the buffer's address, and makes the call record the scope's completion event. The call must
    /// run on the scope's own stream and must not be captured into a graph, because the scope could not wait
    /// for it otherwise.
    fn acquire<'s>(&'s self, streams: &mut StreamOrder<'s>, buffer: BufferName) -> Result<u64, Error> {
        if !self.is_in_context {
            return Err(Error::WrongDevice { buffer });
        }
        if **streams.engine_stream() != *self.stream {
            return Err(Error::WrongStream { buffer });
        }
        if streams.mode() == LaunchMode::Captured {
            let reason =
                "a scope does not wait for the launches of a graph: capture calls on `DeviceView::from_cust`";
            return Err(Error::Unsupported { reason: reason.into() });
        }
        streams.add_completion_event(self.completion_event);
        Ok(self.address)
    }
}

/// A cust buffer that a [`Scope`] has borrowed as an input.
#[derive(Clone, Copy, Debug)]
pub struct View<'scope, T> {
    borrowed: BorrowedBuffer<'scope>,
    marker: PhantomData<&'scope [T]>,
}

/// A cust buffer that a [`Scope`] has borrowed as an output.
#[derive(Debug)]
pub struct ViewMut<'scope, T> {
    borrowed: BorrowedBuffer<'scope>,
    marker: PhantomData<&'scope mut [T]>,
}

/// Asserts that `T` and `U` have the same size and alignment. In a `const` block, this fails at compile time.
const fn assert_same_layout<T, U>() {
    assert!(size_of::<T>() == size_of::<U>() && align_of::<T>() == align_of::<U>(), "the layouts differ");
}

impl<'scope, T: Pod> View<'scope, T> {
    /// Reinterprets the elements as a type of the same size and alignment, such as `u16` as [`half::f16`].
    #[must_use]
    pub fn cast<U: Pod>(self) -> View<'scope, U> {
        const { assert_same_layout::<T, U>() }
        View { borrowed: self.borrowed, marker: PhantomData }
    }
}

impl<'scope, T: Pod> ViewMut<'scope, T> {
    /// Reinterprets the elements as a type of the same size and alignment. See [`View::cast`].
    #[must_use]
    pub fn cast<U: Pod>(self) -> ViewMut<'scope, U> {
        const { assert_same_layout::<T, U>() }
        ViewMut { borrowed: self.borrowed, marker: PhantomData }
    }
}

macro_rules! impl_readable {
    ($($view:ident),*) => {$(
        impl<T> ReadableBuffer for $view<'_, T> {
            fn acquire_for_read<'s>(&'s self, streams: &mut StreamOrder<'s>, name: BufferName) -> Result<u64, Error> {
                self.borrowed.acquire(streams, name)
            }
        }
        impl<'a, T: Copy + 'a> Input<'a> for &'a $view<'_, T> {
            type Elem = T;
            type Memory = DeviceMemory;
            fn into_view(self) -> DeviceView<'a, T> {
                DeviceView { source: BufferSource::Managed(self), len: self.borrowed.len, marker: PhantomData }
            }
        }
    )*};
}
impl_readable!(View, ViewMut);

impl<T> WritableBuffer for ViewMut<'_, T> {
    fn acquire_for_write<'s>(
        &'s mut self,
        streams: &mut StreamOrder<'s>,
        name: BufferName,
    ) -> Result<u64, Error> {
        self.borrowed.acquire(streams, name)
    }
}
impl<'a, T: Copy + 'a> Output<'a> for &'a mut ViewMut<'_, T> {
    type Elem = T;
    type Memory = DeviceMemory;
    fn into_view_mut(self) -> DeviceViewMut<'a, T> {
        let len = self.borrowed.len;
        DeviceViewMut { source: BufferSourceMut::Managed(self), len, marker: PhantomData }
    }
}

impl<'a, T: DeviceCopy> DeviceView<'a, T> {
    /// Creates a view of a cust buffer or slice.
    ///
    /// # Safety
    ///
    /// The conditions of [`from_raw`](DeviceView::from_raw) apply. The slice must be in the memory of the
    /// engine's device, and must not be freed or written until every call that uses the view has completed on
    /// the engine's stream. The borrow alone does not guarantee this.
    #[must_use]
    pub unsafe fn from_cust(slice: &'a DeviceSlice<T>) -> Self {
        // SAFETY: cust guarantees that a slice's elements are initialised and aligned. The caller guarantees
        // that they are on the engine's device, and are not freed or written while a call uses them.
        unsafe { Self::from_raw(slice.as_device_ptr().as_raw(), slice.len()) }
    }
}

impl<'a, T: DeviceCopy> DeviceViewMut<'a, T> {
    /// Creates a mutable view of a cust buffer or slice.
    ///
    /// # Safety
    ///
    /// The conditions of [`from_raw`](DeviceViewMut::from_raw) apply. The slice must be in the memory of the
    /// engine's device, and nothing else may free, read or write it until the call has completed on the
    /// engine's stream. The borrow alone does not guarantee this.
    #[must_use]
    pub unsafe fn from_cust(slice: &'a mut DeviceSlice<T>) -> Self {
        // SAFETY: cust guarantees that a slice's elements are aligned. The caller guarantees that they are on
        // the engine's device, and that nothing else frees or accesses them while a call uses them.
        unsafe { Self::from_raw(slice.as_device_ptr().as_raw(), slice.len()) }
    }
}
