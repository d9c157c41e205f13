//! A loaded kernel, and its launches.

use super::{driver_error, lock_ignoring_poison, with_relaxed_capture};
use crate::error::Error;
use arrayvec::ArrayVec;
use cluster_topk_abi::arch::MAX_PORTABLE_CLUSTER_WIDTH;
use cluster_topk_abi::plan::LaunchShape;
use core::ffi::{CStr, c_void};
use cudarc::driver::sys::{self, CUfunction_attribute, CUlaunchAttribute, CUlaunchAttributeValue, CUresult};
// The compiler shows the next line, comment included, if cudarc has taken its bindings from an nvcc before
// 11.8.
use cudarc::driver::{CudaContext, DriverError, result};
use std::sync::{Arc, Mutex};
use sys::CUlaunchConfig; // Not found? Build with CUDARC_CUDA_VERSION=11080.

/// Dynamic shared memory that every kernel may use without opting in, in bytes.
const MAX_SMEM_WITHOUT_OPT_IN: u32 = 48 << 10;

/// A loaded module; unloaded when dropped.
#[derive(Debug)]
pub(super) struct LoadedModule {
    raw: sys::CUmodule,
    context: Arc<CudaContext>,
    /// The driver loads the kernels of a cubin lazily, and does not promise that it has copied the image.
    _image: Vec<u8>,
}

// SAFETY: the handle of a module may be used from any thread; the driver locks.
unsafe impl Send for LoadedModule {}
// SAFETY: as above.
unsafe impl Sync for LoadedModule {}

impl LoadedModule {
    /// Has the driver compile `ptx`, in the context, which is current.
    pub(super) fn from_ptx(context: &Arc<CudaContext>, ptx: &CStr) -> Result<Self, DriverError> {
        // SAFETY: the image is a string that ends in a zero byte, as the driver wants PTX.
        let raw = unsafe { result::module::load_data(ptx.as_ptr().cast()) }?;
        Ok(Self { raw, context: context.clone(), _image: Vec::new() })
    }

    /// Loads a cubin into the context, which is current.
    ///
    /// # Safety
    ///
    /// It is a whole ELF file: the driver takes its length from its header.
    pub(super) unsafe fn from_cubin(context: &Arc<CudaContext>, cubin: Vec<u8>) -> Result<Self, DriverError> {
        // SAFETY: the caller's promise.
        let raw = unsafe { result::module::load_data(cubin.as_ptr().cast()) }?;
        Ok(Self { raw, context: context.clone(), _image: cubin })
    }
}

impl Drop for LoadedModule {
    fn drop(&mut self) {
        if self.context.bind_to_thread().is_ok() {
            // Unloading may wait for the device. During a capture, even on another thread, only the
            // relaxed mode allows that. In other modes the capture would be invalidated, and the
            // module would stay loaded. Errors cannot be returned from here.
            //
            // SAFETY: the handle is this object's own, and no function outlives it. `Modules` has waited for
            // its launches.
            let _ = with_relaxed_capture(|| unsafe { result::module::unload(self.raw) });
        }
    }
}

/// A loaded kernel. It keeps its module loaded.
#[derive(Debug)]
pub(super) struct LoadedKernel {
    raw: sys::CUfunction,
    module: Arc<LoadedModule>,
    attributes: Mutex<KernelAttributes>,
}

/// A loaded kernel, as an engine launches it.
#[derive(Debug)]
pub(in crate::gpu) struct Function {
    pub(super) kernel: Arc<LoadedKernel>,
    /// Whether it may start before the kernel in front of it has ended.
    pub(super) uses_dependent_launch: bool,
}

/// The attributes set so far.
#[derive(Debug)]
struct KernelAttributes {
    /// Dynamic shared memory, in bytes.
    max_dynamic_smem_bytes: u32,
    /// Clusters wider than the portable width.
    allows_non_portable_clusters: bool,
}

// SAFETY: the handle of a function may be used from any thread; the driver locks.
unsafe impl Send for LoadedKernel {}
// SAFETY: as above.
unsafe impl Sync for LoadedKernel {}

impl LoadedKernel {
    /// The kernel `entry` of a module whose context is current.
    pub(super) fn from_module(module: Arc<LoadedModule>, entry: &CStr) -> Result<Self, DriverError> {
        // SAFETY: the module is loaded, and stays so for as long as the kernel holds it.
        let raw = unsafe { result::module::get_function(module.raw, entry.to_owned()) }?;
        let allowed = Mutex::new(KernelAttributes {
            max_dynamic_smem_bytes: MAX_SMEM_WITHOUT_OPT_IN,
            allows_non_portable_clusters: false,
        });
        Ok(Self { raw, module, attributes: allowed })
    }
}

impl Function {
    /// Sets the attributes that the shape needs. Limits are only ever raised, since another thread may be
    /// launching.
    pub(in crate::gpu) fn set_attributes_for(&self, shape: LaunchShape) -> Result<(), Error> {
        let mut allowed = lock_ignoring_poison(&self.kernel.attributes);
        if shape.shared_bytes > allowed.max_dynamic_smem_bytes {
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
            allowed.max_dynamic_smem_bytes = shape.shared_bytes;
        }
        if shape.cluster_width > MAX_PORTABLE_CLUSTER_WIDTH && !allowed.allows_non_portable_clusters {
            let attribute = CUfunction_attribute::CU_FUNC_ATTRIBUTE_NON_PORTABLE_CLUSTER_SIZE_ALLOWED;
            // SAFETY: as above.
            unsafe { result::function::set_function_attribute(self.kernel.raw, attribute, 1) }
                .map_err(driver_error("cuFuncSetAttribute"))?;
            allowed.allows_non_portable_clusters = true;
        }
        Ok(())
    }

    /// How many clusters of this shape the device runs at once; 0 for a width that it does not launch. The
    /// number of blocks does not matter.
    pub(in crate::gpu) fn max_active_clusters(&self, shape: LaunchShape) -> Result<u32, Error> {
        let shape = LaunchShape { blocks: shape.cluster_width, ..shape };
        self.kernel.module.context.bind_to_thread().map_err(driver_error("cuCtxSetCurrent"))?;
        self.set_attributes_for(shape)?;
        let mut cluster = [cluster_attribute(shape)];
        let config = launch_config(shape, core::ptr::null_mut(), &mut cluster);
        let mut clusters = 0;
        // SAFETY: the function is loaded, and configuration and answer outlive the call.
        let answer = unsafe {
            sys::cuOccupancyMaxActiveClusters(&raw mut clusters, self.kernel.raw, &raw const config)
        };
        Ok(match answer {
            CUresult::CUDA_ERROR_INVALID_CLUSTER_SIZE => 0,
            answer => {
                answer.result().map_err(driver_error("cuOccupancyMaxActiveClusters"))?;
                u32::try_from(clusters).unwrap_or(0)
            }
        })
    }

    /// Enqueues a launch.
    ///
    /// # Safety
    ///
    /// The stream is live, and `P` is what the kernel takes by value. The parameters describe live device
    /// memory of the stream's context, in the way that the kernel documents, and the shape is one that
    /// the kernel was compiled for.
    pub(in crate::gpu) unsafe fn launch<P: Copy>(
        &self,
        stream: sys::CUstream,
        shape: LaunchShape,
        params: &P,
    ) -> Result<(), Error> {
        let mut attributes = ArrayVec::<_, 2>::new();
        if shape.cluster_width > 1 {
            attributes.push(cluster_attribute(shape));
        }
        if self.uses_dependent_launch {
            // From sm_90 on every kernel waits for the one before it, and only then touches memory.
            attributes.push(dependent_launch_attribute());
        }
        self.set_attributes_for(shape)?;
        let config = launch_config(shape, stream, &mut attributes);
        let mut arguments = [core::ptr::from_ref(params).cast_mut().cast::<c_void>()];
        // SAFETY: configuration and arguments outlive the call, which copies them; the rest is the caller's
        // promise.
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

/// Programmatic dependent launch: the kernel may start while the one before it in the stream still runs.
fn dependent_launch_attribute() -> CUlaunchAttribute {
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
