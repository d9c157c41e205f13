//! Modules, functions, launches and other driver calls for which cudarc has no suitable safe function.
#![allow(unsafe_code, reason = "calls the driver's C interface")]

#[cfg(test)]
pub(super) mod built;
pub(super) mod counters;
pub(super) mod default_stream;
pub(super) mod embedded;
pub(super) mod graph;
mod kernel_text;
pub(super) mod launchers;
pub(super) mod memory;
pub(super) mod modules;
mod numbering;
pub(super) mod probe;
pub(super) mod stream_order;

use crate::error::Error;
use arrayvec::ArrayVec;
use cluster_topk_abi::arch::MAX_PORTABLE_CLUSTER_WIDTH;
use cluster_topk_abi::plan::LaunchShape;
use core::ffi::c_void;
#[cfg(feature = "cust")]
use cudarc::driver::CudaEvent;
use cudarc::driver::sys::{self, CUfunction_attribute, CUlaunchAttribute, CUlaunchAttributeValue, CUresult};
// The compiler shows the next line, comment included, if cudarc has taken its bindings from an nvcc before
// 11.8.
use cudarc::driver::{CudaContext, CudaStream, DriverError, result};
use libloading::Library;
use std::ffi::CString;
use std::sync::{Arc, Mutex, PoisonError};
use sys::CUlaunchConfig; // Not found? Build with CUDARC_CUDA_VERSION=11080.

/// Dynamic shared memory that every kernel may use without opting in, in bytes.
const WITHOUT_OPT_IN: u32 = 48 << 10;

/// Whether the driver library is there. cudarc's own calls panic where it is not.
pub(in crate::gpu) fn present() -> bool {
    let mut names = ["libcuda.so.1", "libcuda.so", "nvcuda.dll"].into_iter();
    // SAFETY: opens the driver's library, which runs no more than its initialisers.
    names.any(|name| unsafe { Library::new(name) }.is_ok())
}

/// The newest CUDA that the driver supports: 11080 for 11.8.
pub(in crate::gpu) fn version() -> Result<u32, Error> {
    let mut version = 0;
    // SAFETY: the place is there to be written.
    unsafe { sys::cuDriverGetVersion(&raw mut version) }.result().map_err(failed("cuDriverGetVersion"))?;
    Ok(version.unsigned_abs())
}

/// The error of a module that is not loaded.
fn not_loaded(call: &'static str) -> impl Fn(DriverError) -> Error {
    move |error| match error.0 {
        CUresult::CUDA_ERROR_JIT_COMPILER_NOT_FOUND
        | CUresult::CUDA_ERROR_JIT_COMPILATION_DISABLED
        | CUresult::CUDA_ERROR_UNSUPPORTED_PTX_VERSION
        | CUresult::CUDA_ERROR_INVALID_PTX
        | CUresult::CUDA_ERROR_NO_BINARY_FOR_GPU => Error::Jit { code: format!("{:?}", error.0) },
        _ => failed(call)(error),
    }
}

/// Turns a driver's answer into the library's error.
pub(in crate::gpu) fn failed(call: &'static str) -> impl Fn(DriverError) -> Error {
    move |error| {
        let text = |answer: Result<&core::ffi::CStr, DriverError>| match answer {
            Ok(text) => text.to_string_lossy().into_owned(),
            Err(_) => format!("{:?}", error.0),
        };
        let code = text(error.error_name());
        let message = text(error.error_string());
        Error::Driver { call, code, message, source: error }
    }
}

/// A loaded module; unloaded when dropped.
#[derive(Debug)]
struct Module {
    raw: sys::CUmodule,
    context: Arc<CudaContext>,
}

impl Drop for Module {
    fn drop(&mut self) {
        if self.context.bind_to_thread().is_ok() {
            // Unloading may wait for the device. During a capture, even on another thread, only the
            // relaxed mode allows that. In other modes the capture would be invalidated, and the
            // module would stay loaded. Errors cannot be returned from here.
            //
            // SAFETY: the handle is this object's own, and no function outlives it. `Modules` has waited for
            // its launches.
            let _ = relaxed(|| unsafe { result::module::unload(self.raw) });
        }
    }
}

/// A loaded kernel, with a module of its own.
#[derive(Debug)]
pub(in crate::gpu) struct Function {
    raw: sys::CUfunction,
    module: Module,
    is_dependent: bool,
    allowed: Mutex<Allowed>,
}

/// The attributes set so far.
#[derive(Debug)]
struct Allowed {
    /// Dynamic shared memory, in bytes.
    dynamic_shared: u32,
    /// Clusters wider than the portable width.
    non_portable: bool,
}

// SAFETY: the handles of a function and of its module may be used from any thread; the driver locks.
unsafe impl Send for Function {}
// SAFETY: as above.
unsafe impl Sync for Function {}

impl Function {
    /// Compiles and loads the kernel `entry`. `is_dependent` says that it begins with `griddepcontrol.wait`.
    pub(in crate::gpu) fn load(
        context: &Arc<CudaContext>,
        ptx: String,
        entry: &str,
        is_dependent: bool,
    ) -> Result<Self, Error> {
        context.bind_to_thread().map_err(failed("cuCtxSetCurrent"))?;
        let text = |text| CString::new(text).map_err(|_| Error::DeviceCodeMissing { remedy: super::REMEDY });
        let image = text(ptx)?;
        let name = text(entry.to_owned())?;
        // SAFETY: the image is a string that ends in a zero byte, as the driver wants PTX.
        let raw = unsafe { result::module::load_data(image.as_ptr().cast()) }
            .map_err(not_loaded("cuModuleLoadData"))?;
        let module = Module { raw, context: context.clone() };
        // SAFETY: the module is loaded, and stays so for as long as the function holds it.
        let raw =
            unsafe { result::module::get_function(raw, name) }.map_err(not_loaded("cuModuleGetFunction"))?;
        let allowed = Mutex::new(Allowed { dynamic_shared: WITHOUT_OPT_IN, non_portable: false });
        Ok(Self { raw, module, is_dependent, allowed })
    }

    /// Sets the attributes that the shape needs. Limits are only ever raised, since another thread may be
    /// launching.
    pub(in crate::gpu) fn allow(&self, shape: LaunchShape) -> Result<(), Error> {
        let mut allowed = self.allowed.lock().unwrap_or_else(PoisonError::into_inner);
        if shape.shared_bytes > allowed.dynamic_shared {
            let attribute = CUfunction_attribute::CU_FUNC_ATTRIBUTE_MAX_DYNAMIC_SHARED_SIZE_BYTES;
            // SAFETY: the function's module is loaded.
            unsafe {
                result::function::set_function_attribute(self.raw, attribute, shape.shared_bytes as i32)
            }
            .map_err(failed("cuFuncSetAttribute"))?;
            allowed.dynamic_shared = shape.shared_bytes;
        }
        if shape.cluster_width > MAX_PORTABLE_CLUSTER_WIDTH && !allowed.non_portable {
            let attribute = CUfunction_attribute::CU_FUNC_ATTRIBUTE_NON_PORTABLE_CLUSTER_SIZE_ALLOWED;
            // SAFETY: as above.
            unsafe { result::function::set_function_attribute(self.raw, attribute, 1) }
                .map_err(failed("cuFuncSetAttribute"))?;
            allowed.non_portable = true;
        }
        Ok(())
    }

    /// How many clusters of this shape the device runs at once; 0 for a width that it does not launch. The
    /// number of blocks does not matter.
    pub(in crate::gpu) fn max_active_clusters(&self, shape: LaunchShape) -> Result<u32, Error> {
        let shape = LaunchShape { blocks: shape.cluster_width, ..shape };
        self.module.context.bind_to_thread().map_err(failed("cuCtxSetCurrent"))?;
        self.allow(shape)?;
        let mut cluster = [cluster_attribute(shape)];
        let config = launch_config(shape, core::ptr::null_mut(), &mut cluster);
        let mut clusters = 0;
        // SAFETY: the function is loaded, and configuration and answer outlive the call.
        let answer =
            unsafe { sys::cuOccupancyMaxActiveClusters(&raw mut clusters, self.raw, &raw const config) };
        Ok(match answer {
            CUresult::CUDA_ERROR_INVALID_CLUSTER_SIZE => 0,
            answer => {
                answer.result().map_err(failed("cuOccupancyMaxActiveClusters"))?;
                u32::try_from(clusters).unwrap_or(0)
            }
        })
    }

    /// Enqueues a launch. If it `is_cooperative`, all its blocks run at once and may wait for each other; the
    /// driver refuses one that does not fit the device.
    ///
    /// # Safety
    ///
    /// The stream is live, and `P` is what the kernel takes by value. The parameters describe live device
    /// memory of the stream's context, in the way that the kernel documents, and the shape is one that
    /// the kernel was compiled for.
    pub(in crate::gpu) unsafe fn launch<P: Copy>(
        &self,
        stream: sys::CUstream,
        (shape, is_cooperative): (LaunchShape, bool),
        params: &P,
    ) -> Result<(), Error> {
        let mut attributes = ArrayVec::<_, 2>::new();
        if shape.cluster_width > 1 {
            attributes.push(cluster_attribute(shape));
        }
        if is_cooperative {
            attributes.push(CUlaunchAttribute {
                id: sys::CUlaunchAttributeID::CU_LAUNCH_ATTRIBUTE_COOPERATIVE,
                pad: [0; 4],
                value: CUlaunchAttributeValue { cooperative: 1 },
            });
        } else if self.is_dependent {
            // Such a kernel waits for the one before it, and only then touches memory.
            attributes.push(dependent_attribute());
        }
        self.allow(shape)?;
        let config = launch_config(shape, stream, &mut attributes);
        let mut arguments = [core::ptr::from_ref(params).cast_mut().cast::<c_void>()];
        // SAFETY: configuration and arguments outlive the call, which copies them; the rest is the caller's
        // promise.
        unsafe {
            sys::cuLaunchKernelEx(&raw const config, self.raw, arguments.as_mut_ptr(), core::ptr::null_mut())
        }
        .result()
        .map_err(failed("cuLaunchKernelEx"))
    }
}

fn cluster_attribute(shape: LaunchShape) -> CUlaunchAttribute {
    let dimension = sys::CUlaunchAttributeValue_union__bindgen_ty_1 { x: shape.cluster_width, y: 1, z: 1 };
    CUlaunchAttribute {
        id: sys::CUlaunchAttributeID::CU_LAUNCH_ATTRIBUTE_CLUSTER_DIMENSION,
        pad: [0; 4],
        value: CUlaunchAttributeValue { clusterDim: dimension },
    }
}

/// Programmatic dependent launch: the kernel may start while the one before it in the stream still runs.
fn dependent_attribute() -> CUlaunchAttribute {
    CUlaunchAttribute {
        id: sys::CUlaunchAttributeID::CU_LAUNCH_ATTRIBUTE_PROGRAMMATIC_STREAM_SERIALIZATION,
        pad: [0; 4],
        value: CUlaunchAttributeValue { programmaticStreamSerializationAllowed: 1 },
    }
}

/// The configuration points at the attributes.
fn launch_config(
    shape: LaunchShape,
    stream: sys::CUstream,
    attributes: &mut [CUlaunchAttribute],
) -> CUlaunchConfig {
    CUlaunchConfig {
        gridDimX: shape.blocks,
        gridDimY: 1,
        gridDimZ: 1,
        blockDimX: shape.threads,
        blockDimY: 1,
        blockDimZ: 1,
        sharedMemBytes: shape.shared_bytes,
        hStream: stream,
        attrs: attributes.as_mut_ptr(),
        numAttrs: attributes.len() as u32,
    }
}

/// Enqueues the setting of all words of 32 bits in `bytes` bytes, a multiple of 4, at a device address.
///
/// # Safety
///
/// The stream is live. They are live device memory of its context, which nobody else uses until the stream
/// has done it; the address is a multiple of 4.
pub(in crate::gpu) unsafe fn set_words(
    stream: sys::CUstream,
    address: u64,
    bytes: u64,
    word: u32,
) -> Result<(), Error> {
    if bytes == 0 {
        return Ok(());
    }
    // SAFETY: the caller's promise.
    unsafe { sys::cuMemsetD32Async(address, word, (bytes / 4) as usize, stream) }
        .result()
        .map_err(failed("cuMemsetD32Async"))
}

/// The context that a stream lies in; for the default stream, the one that is current.
///
/// # Safety
///
/// The handle is null or that of a live stream.
pub(in crate::gpu) unsafe fn context_of(stream: sys::CUstream) -> Result<sys::CUcontext, Error> {
    let mut context = core::ptr::null_mut();
    // SAFETY: the caller's promise, and the place is there to be written.
    unsafe { sys::cuStreamGetCtx(stream, &raw mut context) }.result().map_err(failed("cuStreamGetCtx"))?;
    Ok(context)
}

/// The driver's handle of the calling thread's default stream, `CU_STREAM_PER_THREAD`.
const PER_THREAD: usize = 2;

/// Whether the handle stands for another stream on each thread.
pub(in crate::gpu) fn is_per_thread(stream: &CudaStream) -> bool {
    stream.cu_stream() as usize == PER_THREAD
}

/// Whether the stream takes turns with the legacy default stream.
#[cfg(feature = "cust")]
pub(in crate::gpu) fn is_blocking(stream: &CudaStream) -> Result<bool, Error> {
    let mut flags = 0;
    // SAFETY: the handle is the stream's own, and the place is there to be written.
    unsafe { sys::cuStreamGetFlags(stream.cu_stream(), &raw mut flags) }
        .result()
        .map_err(failed("cuStreamGetFlags"))?;
    Ok(flags & sys::CUstream_flags::CU_STREAM_NON_BLOCKING as u32 == 0)
}

/// Waits until the stream has done all its work. Not by cudarc's method, which may report an older error
/// instead of waiting.
pub(in crate::gpu) fn wait_for(stream: &CudaStream) -> Result<(), Error> {
    // SAFETY: the stream holds its context alive.
    unsafe { result::ctx::set_current(stream.context().cu_ctx()) }.map_err(failed("cuCtxSetCurrent"))?;
    // SAFETY: the handle is the stream's own.
    unsafe { result::stream::synchronize(stream.cu_stream()) }.map_err(failed("cuStreamSynchronize"))
}

/// Whether the stream has done all its work.
#[cfg(feature = "nccl")]
pub(in crate::gpu) fn is_idle(stream: &CudaStream) -> Result<bool, Error> {
    // SAFETY: the stream holds its context alive.
    unsafe { result::ctx::set_current(stream.context().cu_ctx()) }.map_err(failed("cuCtxSetCurrent"))?;
    // SAFETY: the handle is the stream's own.
    match unsafe { sys::cuStreamQuery(stream.cu_stream()) } {
        CUresult::CUDA_ERROR_NOT_READY => Ok(false),
        answer => answer.result().map(|()| true).map_err(failed("cuStreamQuery")),
    }
}

/// Calls `f` while captures do not forbid this thread to wait for the device.
pub(in crate::gpu) fn relaxed<T>(f: impl FnOnce() -> T) -> Result<T, Error> {
    let mut mode = sys::CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_RELAXED;
    let mut exchange = || {
        // SAFETY: the place is there to be read and written.
        unsafe { sys::cuThreadExchangeStreamCaptureMode(&raw mut mode) }
            .result()
            .map_err(failed("cuThreadExchangeStreamCaptureMode"))
    };
    exchange()?;
    let done = f();
    // The thread gets back the mode that it had.
    exchange()?;
    Ok(done)
}

/// Waits until the work recorded in an event is done, even if a stream has been captured since.
#[cfg(feature = "cust")]
pub(in crate::gpu) fn wait_for_event(event: &CudaEvent) -> Result<(), Error> {
    // SAFETY: the event holds its context alive.
    unsafe { result::ctx::set_current(event.context().cu_ctx()) }.map_err(failed("cuCtxSetCurrent"))?;
    // SAFETY: the handle is the event's own.
    relaxed(|| unsafe { result::event::synchronize(event.cu_event()) })?.map_err(failed("cuEventSynchronize"))
}

/// Whether the stream is being captured into a graph.
pub(in crate::gpu) fn is_capturing(stream: &CudaStream) -> Result<bool, Error> {
    let status = stream.capture_status().map_err(failed("cuStreamIsCapturing"))?;
    Ok(status != sys::CUstreamCaptureStatus::CU_STREAM_CAPTURE_STATUS_NONE)
}
