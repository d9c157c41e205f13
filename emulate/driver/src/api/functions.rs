//! The exported functions that load modules, look up and configure their kernels, and launch them.

use super::{with_driver, write_output};
use crate::device::Device;
use crate::driver::DriverResult;
use crate::image::Image;
use crate::launch::{Function, Launch, Shape};
use crate::stream::Op;
use core::ffi::{CStr, c_char, c_int, c_uint, c_void};
use cudarc::driver::sys::{
    CUfunction, CUfunction_attribute as Attribute, CUlaunchAttributeID as Id, CUlaunchConfig, CUmodule,
    CUresult, CUstream,
};

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuModuleLoadData(module: *mut CUmodule, image: *const c_void) -> CUresult {
    with_driver(|driver| {
        driver.check_sync_allowed()?;
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        let image = unsafe { Image::load(image) }?;
        let new = driver.new_handle();
        driver.modules.insert(new, image);
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { write_output(module, new as CUmodule) };
        Ok(())
    })
}

/// Waits for all enqueued work first, unless `EMULATED_RELEASES_WAIT` is 0.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuModuleUnload(module: CUmodule) -> CUresult {
    with_driver(|driver| {
        driver.before_release()?;
        driver.functions.retain(|_, function| function.module != module as usize);
        driver.modules.remove(&(module as usize)).map(|_| ()).ok_or(CUresult::CUDA_ERROR_INVALID_HANDLE)
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuModuleGetFunction(
    function: *mut CUfunction,
    module: CUmodule,
    name: *const c_char,
) -> CUresult {
    with_driver(|driver| {
        let image = driver.modules.get(&(module as usize)).ok_or(CUresult::CUDA_ERROR_INVALID_HANDLE)?;
        // SAFETY: the name ends in a zero byte.
        let name = unsafe { CStr::from_ptr(name) }.to_string_lossy();
        let found = match image {
            Image::Ptx(text) => Function::from_ptx(module as usize, text, &name),
            Image::Cubin(cubin) => Function::from_cubin(module as usize, cubin, &name),
        }?;
        let new = driver.new_handle();
        driver.functions.insert(new, found);
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { write_output(function, new as CUfunction) };
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuFuncSetAttribute(
    function: CUfunction,
    attribute: Attribute,
    value: c_int,
) -> CUresult {
    with_driver(|driver| {
        let found =
            driver.functions.get_mut(&(function as usize)).ok_or(CUresult::CUDA_ERROR_INVALID_HANDLE)?;
        match attribute {
            Attribute::CU_FUNC_ATTRIBUTE_MAX_DYNAMIC_SHARED_SIZE_BYTES => {
                let bytes = u32::try_from(value).ok().filter(|bytes| *bytes <= Device::get().shared_bytes());
                found.shared_bytes = bytes.ok_or(CUresult::CUDA_ERROR_INVALID_VALUE)?;
            }
            Attribute::CU_FUNC_ATTRIBUTE_NON_PORTABLE_CLUSTER_SIZE_ALLOWED => found.non_portable = value != 0,
            _ => return Err(CUresult::CUDA_ERROR_NOT_SUPPORTED),
        }
        Ok(())
    })
}

/// Returns the launch shape and the stream in `config`.
///
/// # Safety
///
/// `config` must be valid for reads, and its `attrs` must point to `numAttrs` attributes.
unsafe fn read(config: *const CUlaunchConfig) -> DriverResult<(Shape, CUstream)> {
    // SAFETY: the caller guarantees that `config` is valid for reads.
    let config = unsafe { &*config };
    if (config.gridDimY, config.gridDimZ, config.blockDimY, config.blockDimZ) != (1, 1, 1, 1) {
        return Err(CUresult::CUDA_ERROR_NOT_SUPPORTED);
    }
    let mut shape = Shape {
        blocks: config.gridDimX,
        threads: config.blockDimX,
        shared: config.sharedMemBytes,
        width: 1,
        dependent: false,
    };
    let attributes = if config.numAttrs == 0 {
        &[]
    } else {
        // SAFETY: the caller guarantees that `attrs` points to `numAttrs` attributes.
        unsafe { core::slice::from_raw_parts(config.attrs, config.numAttrs as usize) }
    };
    for attribute in attributes {
        match attribute.id {
            Id::CU_LAUNCH_ATTRIBUTE_CLUSTER_DIMENSION => {
                // SAFETY: the identifier says which value it is.
                shape.width = unsafe { attribute.value.clusterDim }.x;
            }
            Id::CU_LAUNCH_ATTRIBUTE_PROGRAMMATIC_STREAM_SERIALIZATION => {
                // SAFETY: as above.
                shape.dependent = unsafe { attribute.value.programmaticStreamSerializationAllowed } != 0;
            }
            _ => return Err(CUresult::CUDA_ERROR_NOT_SUPPORTED),
        }
    }
    if shape.width == 0 {
        Err(CUresult::CUDA_ERROR_INVALID_CLUSTER_SIZE)
    } else {
        Ok((shape, config.hStream))
    }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuOccupancyMaxActiveClusters(
    clusters: *mut c_int,
    function: CUfunction,
    config: *const CUlaunchConfig,
) -> CUresult {
    with_driver(|driver| {
        let found = driver.functions.get(&(function as usize)).ok_or(CUresult::CUDA_ERROR_INVALID_HANDLE)?;
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        let (shape, _) = unsafe { read(config) }?;
        // SAFETY: as above.
        unsafe { write_output(clusters, shape.resident_clusters(found)? as c_int) };
        Ok(())
    })
}

/// Enqueues a launch.
///
/// # Safety
///
/// The conditions of [`Launch::new`] apply to `params`.
unsafe fn launch(function: CUfunction, shape: Shape, stream: CUstream, params: *mut *mut c_void) -> CUresult {
    with_driver(|driver| {
        driver.check_sticky_error()?;
        let found = *driver.functions.get(&(function as usize)).ok_or(CUresult::CUDA_ERROR_INVALID_HANDLE)?;
        let stream = driver.stream(stream)?;
        // SAFETY: the caller guarantees the conditions of `Launch::new`.
        let launch = unsafe { Launch::new(found, shape, params) }?;
        driver.enqueue(stream, Op::Launch(launch))
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuLaunchKernelEx(
    config: *const CUlaunchConfig,
    function: CUfunction,
    params: *mut *mut c_void,
    _extra: *mut *mut c_void,
) -> CUresult {
    // SAFETY: the CUDA API requires the caller to pass valid pointers.
    match unsafe { read(config) } {
        // SAFETY: as above.
        Ok((shape, stream)) => unsafe { launch(function, shape, stream, params) },
        Err(error) => error,
    }
}

#[unsafe(no_mangle)]
#[allow(clippy::too_many_arguments, reason = "CUDA defines the signature")]
pub unsafe extern "C" fn cuLaunchKernel(
    function: CUfunction,
    blocks: c_uint,
    _blocks_y: c_uint,
    _blocks_z: c_uint,
    threads: c_uint,
    _threads_y: c_uint,
    _threads_z: c_uint,
    shared: c_uint,
    stream: CUstream,
    params: *mut *mut c_void,
    _extra: *mut *mut c_void,
) -> CUresult {
    let shape = Shape { blocks, threads, shared, width: 1, dependent: false };
    // SAFETY: the CUDA API requires the caller to pass valid pointers.
    unsafe { launch(function, shape, stream, params) }
}
