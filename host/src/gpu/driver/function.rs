//! Wraps the driver's handles of loaded modules and kernels, and launches kernels.

use super::{driver_error, lock_ignoring_poison, with_relaxed_capture};
use crate::error::Error;
use arrayvec::ArrayVec;
use cluster_topk_abi::arch::MAX_PORTABLE_CLUSTER_WIDTH;
use cluster_topk_abi::plan::LaunchShape;
use core::ffi::{CStr, c_void};
use cudarc::driver::sys::{self, CUfunction_attribute, CUlaunchAttribute, CUlaunchAttributeValue, CUresult};
// `CUlaunchConfig` is missing if cudarc generated its bindings for a CUDA version before 11.8. The compiler's
// error then quotes the line that imports it, so the comment on that line tells the user what to do.
use cudarc::driver::{CudaContext, DriverError, result};
use std::sync::{Arc, Mutex};
use sys::CUlaunchConfig; // Not found? Build with CUDARC_CUDA_VERSION=11080.

/// The dynamic shared memory that every kernel may use without opting in, in bytes.
const MAX_SMEM_WITHOUT_OPT_IN: u32 = 48 << 10;

/// A module that is loaded into a context. Dropping it unloads the module.
#[derive(Debug)]
pub(super) struct LoadedModule {
    raw: sys::CUmodule,
    context: Arc<CudaContext>,
    /// Keeps the cubin alive. The driver loads kernels lazily, and does not guarantee that it copies the
    /// cubin.
    _image: Vec<u8>,
}

// SAFETY: the driver is thread-safe, so a module handle may be used from any thread.
unsafe impl Send for LoadedModule {}
// SAFETY: the driver is thread-safe, so a module handle may be used from several threads at once.
unsafe impl Sync for LoadedModule {}

impl LoadedModule {
    /// JIT-compiles `ptx`, and loads it into `context`, which must be current.
    pub(super) fn from_ptx(context: &Arc<CudaContext>, ptx: &CStr) -> Result<Self, DriverError> {
        // SAFETY: `ptx` is NUL-terminated, as the driver requires.
        let raw = unsafe { result::module::load_data(ptx.as_ptr().cast()) }?;
        Ok(Self { raw, context: context.clone(), _image: Vec::new() })
    }

    /// Loads a cubin into `context`, which must be current.
    ///
    /// # Safety
    ///
    /// `cubin` must be a complete ELF file, because the driver takes its length from the ELF headers.
    pub(super) unsafe fn from_cubin(context: &Arc<CudaContext>, cubin: Vec<u8>) -> Result<Self, DriverError> {
        // SAFETY: the caller guarantees that the file is complete.
        let raw = unsafe { result::module::load_data(cubin.as_ptr().cast()) }?;
        Ok(Self { raw, context: context.clone(), _image: cubin })
    }
}

impl Drop for LoadedModule {
    fn drop(&mut self) {
        if self.context.bind_to_thread().is_ok() {
            // Unloading may wait for the device. During a capture, even on another thread, only the relaxed
            // capture mode allows that. In other modes the capture would be invalidated, and the module would
            // stay loaded. Errors cannot be returned from here.
            //
            // SAFETY: this object owns the handle, and outlives all of its kernels. `KernelCache` has waited
            // for their launches to finish.
            let _ = with_relaxed_capture(|| unsafe { result::module::unload(self.raw) });
        }
    }
}

/// A loaded kernel, which all engines of a context share. It keeps its module loaded.
#[derive(Debug)]
pub(super) struct LoadedKernel {
    raw: sys::CUfunction,
    module: Arc<LoadedModule>,
    attributes: Mutex<KernelAttributes>,
}

/// A [`LoadedKernel`], together with one engine's setting for launching it.
#[derive(Debug)]
pub(in crate::gpu) struct Function {
    pub(super) kernel: Arc<LoadedKernel>,
    /// Whether to use programmatic dependent launch, which may start the kernel before the previous kernel on
    /// the stream has finished.
    pub(super) uses_dependent_launch: bool,
}

/// The attributes that have been set on a kernel. They are remembered to avoid a driver call per launch.
#[derive(Debug)]
struct KernelAttributes {
    max_dynamic_smem_bytes: u32,
    /// Whether clusters may have more than [`MAX_PORTABLE_CLUSTER_WIDTH`] blocks.
    allows_non_portable_clusters: bool,
}

// SAFETY: the driver is thread-safe, so a function handle may be used from any thread.
unsafe impl Send for LoadedKernel {}
// SAFETY: the driver is thread-safe, so a function handle may be used from several threads at once.
unsafe impl Sync for LoadedKernel {}

impl LoadedKernel {
    /// Looks up the kernel `entry` in `module`, whose context must be current.
    pub(super) fn from_module(module: Arc<LoadedModule>, entry: &CStr) -> Result<Self, DriverError> {
        // SAFETY: the module is loaded, and stays loaded for as long as the kernel holds it.
        let raw = unsafe { result::module::get_function(module.raw, entry.to_owned()) }?;
        let attributes = Mutex::new(KernelAttributes {
            max_dynamic_smem_bytes: MAX_SMEM_WITHOUT_OPT_IN,
            allows_non_portable_clusters: false,
        });
        Ok(Self { raw, module, attributes })
    }
}

impl Function {
    /// Sets the kernel attributes that a launch with `shape` needs. The kernel's shared memory limit is never
    /// lowered, because another thread may be about to launch the kernel with a larger shape.
    pub(in crate::gpu) fn set_attributes_for(&self, shape: LaunchShape) -> Result<(), Error> {
        let mut current = lock_ignoring_poison(&self.kernel.attributes);
        if shape.shared_bytes > current.max_dynamic_smem_bytes {
            let attribute = CUfunction_attribute::CU_FUNC_ATTRIBUTE_MAX_DYNAMIC_SHARED_SIZE_BYTES;
            // SAFETY: the function's module is loaded.
            unsafe {
                result::function::set_function_attribute(
                    self.kernel.raw,
                    attribute,
                    shape.shared_bytes as i32,
                )
            }
            .map_err(driver_error("cuFuncSetAttribute"))?;
            current.max_dynamic_smem_bytes = shape.shared_bytes;
        }
        if shape.cluster_width > MAX_PORTABLE_CLUSTER_WIDTH && !current.allows_non_portable_clusters {
            let attribute = CUfunction_attribute::CU_FUNC_ATTRIBUTE_NON_PORTABLE_CLUSTER_SIZE_ALLOWED;
            // SAFETY: the function's module is loaded.
            unsafe { result::function::set_function_attribute(self.kernel.raw, attribute, 1) }
                .map_err(driver_error("cuFuncSetAttribute"))?;
            current.allows_non_portable_clusters = true;
        }
        Ok(())
    }

    /// Returns the number of clusters of this shape that the device can run at once, or 0 if it does not
    /// support the cluster width. `shape.blocks` is ignored.
    pub(in crate::gpu) fn max_active_clusters(&self, shape: LaunchShape) -> Result<u32, Error> {
        let shape = LaunchShape { blocks: shape.cluster_width, ..shape };
        self.kernel.module.context.bind_to_thread().map_err(driver_error("cuCtxSetCurrent"))?;
        self.set_attributes_for(shape)?;
        let mut cluster = [cluster_attribute(shape)];
        let config = launch_config(shape, core::ptr::null_mut(), &mut cluster);
        let mut clusters = 0;
        // SAFETY: the function is loaded, and `config`, its attributes and `clusters` outlive the call.
        let status = unsafe {
            sys::cuOccupancyMaxActiveClusters(&raw mut clusters, self.kernel.raw, &raw const config)
        };
        Ok(match status {
            CUresult::CUDA_ERROR_INVALID_CLUSTER_SIZE => 0,
            status => {
                status.result().map_err(driver_error("cuOccupancyMaxActiveClusters"))?;
                u32::try_from(clusters).unwrap_or(0)
            }
        })
    }

    /// Enqueues a launch of the kernel on `stream`.
    ///
    /// # Safety
    ///
    /// * `stream` must be a live stream of the kernel's context. If it is null, that context must be current.
    /// * `P` must be the type of the kernel's only parameter, or a `repr(C)` struct that begins with it.
    /// * `params` must describe device memory of that context, as the kernel's documentation requires. The
    ///   memory must stay live until the kernel has completed, and no other access may conflict with the
    ///   kernel's.
    /// * `shape` must be a shape that the kernel was compiled for.
    pub(in crate::gpu) unsafe fn launch<P: Copy>(
        &self,
        stream: sys::CUstream,
        shape: LaunchShape,
        params: &P,
    ) -> Result<(), Error> {
        let mut attributes = ArrayVec::<_, 2>::new();
        // A portable kernel has its cluster width compiled in. Its shape has a width of 1, so it gets no
        // attribute.
        if shape.cluster_width > 1 {
            attributes.push(cluster_attribute(shape));
        }
        if self.uses_dependent_launch {
            // This is safe because, on sm_90 and newer, each of our kernels waits for the previous kernel
            // before it accesses memory. See `kernel_text::with_grid_dependency_wait`.
            attributes.push(dependent_launch_attribute());
        }
        self.set_attributes_for(shape)?;
        let config = launch_config(shape, stream, &mut attributes);
        let mut arguments = [core::ptr::from_ref(params).cast_mut().cast::<c_void>()];
        // SAFETY: `config`, its attributes and `arguments` outlive the call, which copies them. The caller
        // guarantees that the stream, the parameters and the shape are valid.
        unsafe {
            sys::cuLaunchKernelEx(
                &raw const config,
                self.kernel.raw,
                arguments.as_mut_ptr(),
                core::ptr::null_mut(),
            )
        }
        .result()
        .map_err(driver_error("cuLaunchKernelEx"))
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

/// Returns the attribute that enables programmatic dependent launch.
fn dependent_launch_attribute() -> CUlaunchAttribute {
    CUlaunchAttribute {
        id: sys::CUlaunchAttributeID::CU_LAUNCH_ATTRIBUTE_PROGRAMMATIC_STREAM_SERIALIZATION,
        pad: [0; 4],
        value: CUlaunchAttributeValue { programmaticStreamSerializationAllowed: 1 },
    }
}

/// Returns the configuration of a launch. It holds a raw pointer to `attributes`, which must outlive its use.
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
