//! The exported functions for the driver's version, device attributes, contexts and error names.

use super::{with_driver, write_output};
use crate::device::Device;
use crate::driver::{CONTEXT, Driver, setting, total_bytes};
use crate::stream::Stream;
use core::ffi::{CStr, c_char, c_int, c_uint, c_void};
use cudarc::driver::sys::{CUcontext, CUdevice, CUdevice_attribute as Attribute, CUresult};

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuDriverGetVersion(version: *mut c_int) -> CUresult {
    // SAFETY: the CUDA API requires the caller to pass valid pointers.
    unsafe { write_output(version, setting("EMULATED_DRIVER_VERSION", 13_000) as c_int) };
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuInit(_flags: c_uint) -> CUresult {
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuDeviceGetCount(count: *mut c_int) -> CUresult {
    // SAFETY: the CUDA API requires the caller to pass valid pointers.
    unsafe { write_output(count, setting("EMULATED_DEVICES", 1) as c_int) };
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuDeviceGet(device: *mut CUdevice, ordinal: c_int) -> CUresult {
    if !(0..setting("EMULATED_DEVICES", 1) as c_int).contains(&ordinal) {
        return CUresult::CUDA_ERROR_INVALID_DEVICE;
    }
    // SAFETY: the CUDA API requires the caller to pass valid pointers.
    unsafe { write_output(device, ordinal) };
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuDeviceGetName(name: *mut c_char, len: c_int, _device: CUdevice) -> CUresult {
    let text = std::env::var("EMULATED_NAME").unwrap_or_else(|_| "emulated GPU".into()) + "\0";
    if (len as usize) < text.len() {
        return CUresult::CUDA_ERROR_INVALID_VALUE;
    }
    // SAFETY: the program's buffer has `len` bytes.
    unsafe { core::ptr::copy_nonoverlapping(text.as_ptr(), name.cast(), text.len()) };
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuDeviceGetAttribute(
    value: *mut c_int,
    attribute: Attribute,
    _device: CUdevice,
) -> CUresult {
    let device = Device::get();
    let answer = match attribute {
        Attribute::CU_DEVICE_ATTRIBUTE_COMPUTE_CAPABILITY_MAJOR => device.capability / 10,
        Attribute::CU_DEVICE_ATTRIBUTE_COMPUTE_CAPABILITY_MINOR => device.capability % 10,
        Attribute::CU_DEVICE_ATTRIBUTE_MULTIPROCESSOR_COUNT => device.multiprocessors,
        Attribute::CU_DEVICE_ATTRIBUTE_MAX_SHARED_MEMORY_PER_BLOCK_OPTIN => device.shared_bytes(),
        Attribute::CU_DEVICE_ATTRIBUTE_MEMORY_POOLS_SUPPORTED => 1,
        other => {
            eprintln!("emulated driver: {other:?} is not known");
            return CUresult::CUDA_ERROR_NOT_SUPPORTED;
        }
    };
    // SAFETY: the CUDA API requires the caller to pass valid pointers.
    unsafe { write_output(value, answer as c_int) };
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuDeviceTotalMem_v2(bytes: *mut usize, _device: CUdevice) -> CUresult {
    // SAFETY: the CUDA API requires the caller to pass valid pointers.
    unsafe { write_output(bytes, total_bytes()) };
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemGetInfo_v2(free: *mut usize, total: *mut usize) -> CUresult {
    with_driver(|driver| {
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { write_output(free, total_bytes() - driver.used_bytes()) };
        // SAFETY: as above.
        unsafe { write_output(total, total_bytes()) };
        Ok(())
    })
}

/// Creates a context and its default stream, which share one handle, and returns that handle.
fn create(driver: &mut Driver, device: CUdevice) -> usize {
    let context = driver.new_handle();
    driver.devices.insert(context, device);
    driver.streams.insert(context, Stream::new(context, false));
    context
}

/// The primary context lives for as long as the process.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuDevicePrimaryCtxRetain(context: *mut CUcontext, device: CUdevice) -> CUresult {
    with_driver(|driver| {
        let primary = driver.primary.get(&device).copied().unwrap_or_else(|| create(driver, device));
        driver.primary.insert(device, primary);
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { write_output(context, primary as CUcontext) };
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuDevicePrimaryCtxSetFlags_v2(_device: CUdevice, _flags: c_uint) -> CUresult {
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuDevicePrimaryCtxRelease_v2(_device: CUdevice) -> CUresult {
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuCtxCreate_v3(
    context: *mut CUcontext,
    _affinity: *mut c_void,
    _count: c_int,
    _flags: c_uint,
    device: CUdevice,
) -> CUresult {
    with_driver(|driver| {
        let new = create(driver, device);
        CONTEXT.set(new);
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { write_output(context, new as CUcontext) };
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuCtxCreate_v4(
    context: *mut CUcontext,
    _params: *mut c_void,
    flags: c_uint,
    device: CUdevice,
) -> CUresult {
    // SAFETY: CUDA requires the same of `context` for both versions of the function.
    unsafe { cuCtxCreate_v3(context, core::ptr::null_mut(), 0, flags, device) }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuCtxDestroy_v2(context: CUcontext) -> CUresult {
    with_driver(|driver| {
        driver.finish_all(Some(context as usize))?;
        driver.streams.retain(|_, stream| stream.context != context as usize);
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuCtxSetCurrent(context: CUcontext) -> CUresult {
    with_driver(|driver| {
        if !context.is_null() && !driver.is_context(context as usize) {
            return Err(CUresult::CUDA_ERROR_INVALID_CONTEXT);
        }
        CONTEXT.set(context as usize);
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuCtxGetCurrent(context: *mut CUcontext) -> CUresult {
    // SAFETY: the CUDA API requires the caller to pass valid pointers.
    unsafe { write_output(context, CONTEXT.get() as CUcontext) };
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuCtxGetDevice(device: *mut CUdevice) -> CUresult {
    with_driver(|driver| {
        let of = driver.devices[&Driver::current_context()?];
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { write_output(device, of) };
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuCtxSynchronize() -> CUresult {
    with_driver(|driver| {
        let context = Driver::current_context()?;
        driver.check_sync_allowed()?;
        driver.finish_all(Some(context))
    })
}

/// Returns the name of a common error, or a generic text for any other.
fn name(error: CUresult) -> &'static CStr {
    match error {
        CUresult::CUDA_SUCCESS => c"CUDA_SUCCESS",
        CUresult::CUDA_ERROR_INVALID_VALUE => c"CUDA_ERROR_INVALID_VALUE",
        CUresult::CUDA_ERROR_OUT_OF_MEMORY => c"CUDA_ERROR_OUT_OF_MEMORY",
        CUresult::CUDA_ERROR_ILLEGAL_ADDRESS => c"CUDA_ERROR_ILLEGAL_ADDRESS",
        CUresult::CUDA_ERROR_STREAM_CAPTURE_UNSUPPORTED => c"CUDA_ERROR_STREAM_CAPTURE_UNSUPPORTED",
        CUresult::CUDA_ERROR_STREAM_CAPTURE_INVALIDATED => c"CUDA_ERROR_STREAM_CAPTURE_INVALIDATED",
        CUresult::CUDA_ERROR_STREAM_CAPTURE_ISOLATION => c"CUDA_ERROR_STREAM_CAPTURE_ISOLATION",
        CUresult::CUDA_ERROR_CAPTURED_EVENT => c"CUDA_ERROR_CAPTURED_EVENT",
        CUresult::CUDA_ERROR_INVALID_CLUSTER_SIZE => c"CUDA_ERROR_INVALID_CLUSTER_SIZE",
        _ => c"an error of the emulated driver",
    }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuGetErrorName(error: CUresult, text: *mut *const c_char) -> CUresult {
    // SAFETY: the CUDA API requires the caller to pass valid pointers.
    unsafe { write_output(text, name(error).as_ptr()) };
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuGetErrorString(error: CUresult, text: *mut *const c_char) -> CUresult {
    // SAFETY: the CUDA API requires the caller to pass valid pointers.
    unsafe { cuGetErrorName(error, text) }
}
