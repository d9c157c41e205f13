//! The driver, its device, and contexts.

use super::{answer, give};
use crate::device::Device;
use crate::driver::{CONTEXT, Driver, setting, total_bytes};
use crate::stream::Stream;
use core::ffi::{CStr, c_char, c_int, c_uint, c_void};
use cudarc::driver::sys::{CUcontext, CUdevice, CUdevice_attribute as Attribute, CUresult};

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuDriverGetVersion(version: *mut c_int) -> CUresult {
    // SAFETY: the driver's own rule.
    unsafe { give(version, setting("EMULATED_DRIVER_VERSION", 13_000) as c_int) };
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuInit(_flags: c_uint) -> CUresult {
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuDeviceGetCount(count: *mut c_int) -> CUresult {
    // SAFETY: the driver's own rule.
    unsafe { give(count, setting("EMULATED_DEVICES", 1) as c_int) };
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuDeviceGet(device: *mut CUdevice, ordinal: c_int) -> CUresult {
    if !(0..setting("EMULATED_DEVICES", 1) as c_int).contains(&ordinal) {
        return CUresult::CUDA_ERROR_INVALID_DEVICE;
    }
    // SAFETY: the driver's own rule.
    unsafe { give(device, ordinal) };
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
    // SAFETY: the driver's own rule.
    unsafe { give(value, answer as c_int) };
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuDeviceTotalMem_v2(bytes: *mut usize, _device: CUdevice) -> CUresult {
    // SAFETY: the driver's own rule.
    unsafe { give(bytes, total_bytes()) };
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemGetInfo_v2(free: *mut usize, total: *mut usize) -> CUresult {
    answer(|driver| {
        // SAFETY: the driver's own rule.
        unsafe { give(free, total_bytes() - driver.used_bytes()) };
        // SAFETY: as above.
        unsafe { give(total, total_bytes()) };
        Ok(())
    })
}

/// A context with its default stream, whose key is the context's handle.
fn create(driver: &mut Driver, device: CUdevice) -> usize {
    let context = driver.handle();
    driver.devices.insert(context, device);
    driver.streams.insert(context, Stream::new(context, false));
    context
}

/// The primary context lives for as long as the process.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuDevicePrimaryCtxRetain(context: *mut CUcontext, device: CUdevice) -> CUresult {
    answer(|driver| {
        let primary = driver.primary.get(&device).copied().unwrap_or_else(|| create(driver, device));
        driver.primary.insert(device, primary);
        // SAFETY: the driver's own rule.
        unsafe { give(context, primary as CUcontext) };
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
    answer(|driver| {
        let new = create(driver, device);
        CONTEXT.set(new);
        // SAFETY: the driver's own rule.
        unsafe { give(context, new as CUcontext) };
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
    // SAFETY: the caller's promise.
    unsafe { cuCtxCreate_v3(context, core::ptr::null_mut(), 0, flags, device) }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuCtxDestroy_v2(context: CUcontext) -> CUresult {
    answer(|driver| {
        driver.finish_all(Some(context as usize))?;
        driver.streams.retain(|_, stream| stream.context != context as usize);
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuCtxSetCurrent(context: CUcontext) -> CUresult {
    answer(|driver| {
        if !context.is_null() && !driver.is_context(context as usize) {
            return Err(CUresult::CUDA_ERROR_INVALID_CONTEXT);
        }
        CONTEXT.set(context as usize);
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuCtxGetCurrent(context: *mut CUcontext) -> CUresult {
    // SAFETY: the driver's own rule.
    unsafe { give(context, CONTEXT.get() as CUcontext) };
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuCtxGetDevice(device: *mut CUdevice) -> CUresult {
    answer(|driver| {
        let of = driver.devices[&Driver::current_context()?];
        // SAFETY: the driver's own rule.
        unsafe { give(device, of) };
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuCtxSynchronize() -> CUresult {
    answer(|driver| {
        let context = Driver::current_context()?;
        driver.may_wait()?;
        driver.finish_all(Some(context))
    })
}

/// The names of errors, for messages; their numbers where there is none.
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
    // SAFETY: the driver's own rule.
    unsafe { give(text, name(error).as_ptr()) };
    CUresult::CUDA_SUCCESS
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuGetErrorString(error: CUresult, text: *mut *const c_char) -> CUresult {
    // SAFETY: the driver's own rule.
    unsafe { cuGetErrorName(error, text) }
}
