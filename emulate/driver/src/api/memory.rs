//! The exported functions that allocate, free, copy and fill device memory and pinned host memory.

use super::{with_driver, write_output};
use crate::driver::{Driver, DriverResult};
use crate::stream::{HostAddress, Op};
use core::ffi::{c_uchar, c_uint, c_void};
use cudarc::driver::sys::{CUdeviceptr, CUpointer_attribute, CUresult, CUstream};
use std::alloc::{Layout, alloc, dealloc};

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemAlloc_v2(address: *mut CUdeviceptr, len: usize) -> CUresult {
    with_driver(|driver| {
        driver.check_sync_allowed()?;
        let new = driver.allocate(len)?;
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { write_output(address, new) };
        Ok(())
    })
}

/// Allocates immediately, instead of in stream order.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemAllocAsync(
    address: *mut CUdeviceptr,
    len: usize,
    stream: CUstream,
) -> CUresult {
    with_driver(|driver| {
        driver.check_sticky_error()?;
        let stream = driver.stream(stream)?;
        if driver.capture_validity(stream).is_some() {
            return Err(CUresult::CUDA_ERROR_NOT_SUPPORTED);
        }
        let new = match driver.allocate(len) {
            // Pending work may include frees, so finish it and try again.
            Err(CUresult::CUDA_ERROR_OUT_OF_MEMORY) => {
                driver.finish_all(None)?;
                driver.allocate(len)?
            }
            other => other?,
        };
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { write_output(address, new) };
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemFree_v2(address: CUdeviceptr) -> CUresult {
    with_driver(|driver| {
        driver.before_release()?;
        driver.free(address)
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemFreeAsync(address: CUdeviceptr, stream: CUstream) -> CUresult {
    with_driver(|driver| {
        let stream = driver.stream(stream)?;
        driver.enqueue(stream, Op::Free(address))
    })
}

/// Supports only the attributes for the context and the device that an address belongs to.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuPointerGetAttribute(
    value: *mut c_void,
    attribute: CUpointer_attribute,
    address: CUdeviceptr,
) -> CUresult {
    with_driver(|driver| {
        let found = driver.buffer_at(address).map_err(|_| CUresult::CUDA_ERROR_INVALID_VALUE)?;
        match attribute {
            // SAFETY: the CUDA API requires the caller to pass valid pointers.
            CUpointer_attribute::CU_POINTER_ATTRIBUTE_CONTEXT => unsafe {
                write_output(value.cast(), found.1.context)
            },
            // SAFETY: as above.
            CUpointer_attribute::CU_POINTER_ATTRIBUTE_DEVICE_ORDINAL => unsafe {
                write_output(value.cast(), driver.devices[&found.1.context])
            },
            _ => return Err(CUresult::CUDA_ERROR_NOT_SUPPORTED),
        }
        Ok(())
    })
}

fn layout(len: usize) -> Option<Layout> {
    Layout::from_size_align(len, 4096).ok().filter(|_| len > 0)
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemHostAlloc(address: *mut *mut c_void, len: usize, _flags: c_uint) -> CUresult {
    with_driver(|driver| {
        let layout = layout(len).ok_or(CUresult::CUDA_ERROR_INVALID_VALUE)?;
        // SAFETY: the layout is not empty.
        let new = unsafe { alloc(layout) };
        if new.is_null() {
            return Err(CUresult::CUDA_ERROR_OUT_OF_MEMORY);
        }
        driver.pinned.insert(new as usize, len);
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { write_output(address, new.cast()) };
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemFreeHost(address: *mut c_void) -> CUresult {
    with_driver(|driver| {
        driver.finish_all(None)?;
        let len = driver.pinned.remove(&(address as usize));
        let layout = len.and_then(layout).ok_or(CUresult::CUDA_ERROR_INVALID_VALUE)?;
        // SAFETY: it was allocated with this layout, and nobody uses it any more.
        unsafe { dealloc(address.cast(), layout) };
        Ok(())
    })
}

/// Enqueues a copy to the device. Pinned memory is read when the copy runs, and pageable memory immediately.
///
/// # Safety
///
/// `from` must be valid for reads of `len` bytes. If it is pinned, it must stay valid and unchanged until the
/// copy has run.
unsafe fn copy_from_host(
    driver: &mut Driver,
    stream: usize,
    to: CUdeviceptr,
    from: *const c_void,
    len: usize,
) -> DriverResult {
    if driver.is_pinned(from as usize) {
        return driver.enqueue(stream, Op::WritePinned { to, from: HostAddress(from as usize), len });
    }
    // SAFETY: the caller guarantees that `from` is valid for reads of `len` bytes.
    let bytes = unsafe { core::slice::from_raw_parts(from.cast::<u8>(), len) }.into();
    driver.enqueue(stream, Op::Write { to, bytes })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemcpyHtoDAsync_v2(
    to: CUdeviceptr,
    from: *const c_void,
    len: usize,
    stream: CUstream,
) -> CUresult {
    with_driver(|driver| {
        let stream = driver.stream(stream)?;
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { copy_from_host(driver, stream, to, from, len) }
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemcpyDtoHAsync_v2(
    to: *mut c_void,
    from: CUdeviceptr,
    len: usize,
    stream: CUstream,
) -> CUresult {
    with_driver(|driver| {
        let stream = driver.stream(stream)?;
        let pinned = driver.is_pinned(to as usize);
        if !pinned {
            driver.check_not_capturing(stream)?;
        }
        driver.enqueue(stream, Op::Read { from, to: HostAddress(to as usize), len })?;
        // A copy to pageable memory is complete when the call returns.
        if pinned { Ok(()) } else { driver.finish(driver.stream_end(stream)) }
    })
}

/// Synchronous copies use the default stream.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemcpyHtoD_v2(to: CUdeviceptr, from: *const c_void, len: usize) -> CUresult {
    with_driver(|driver| {
        driver.check_sync_allowed()?;
        let stream = Driver::current_context()?;
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { copy_from_host(driver, stream, to, from, len) }?;
        driver.finish(driver.stream_end(stream))
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemcpyDtoH_v2(to: *mut c_void, from: CUdeviceptr, len: usize) -> CUresult {
    with_driver(|driver| {
        driver.check_sync_allowed()?;
        let stream = Driver::current_context()?;
        driver.enqueue(stream, Op::Read { from, to: HostAddress(to as usize), len })?;
        driver.finish(driver.stream_end(stream))
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemcpyDtoDAsync_v2(
    to: CUdeviceptr,
    from: CUdeviceptr,
    len: usize,
    stream: CUstream,
) -> CUresult {
    with_driver(|driver| {
        let stream = driver.stream(stream)?;
        driver.enqueue(stream, Op::Copy { from, to, len })
    })
}

fn fill(to: CUdeviceptr, pattern: &[u8], count: usize, stream: CUstream) -> CUresult {
    with_driver(|driver| {
        let stream = driver.stream(stream)?;
        crate::work::record_fill(pattern.len() * count);
        driver.enqueue(stream, Op::Fill { to, pattern: pattern.into(), count })
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemsetD8Async(
    to: CUdeviceptr,
    value: c_uchar,
    count: usize,
    stream: CUstream,
) -> CUresult {
    fill(to, &[value], count, stream)
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemsetD32Async(
    to: CUdeviceptr,
    value: c_uint,
    count: usize,
    stream: CUstream,
) -> CUresult {
    if !to.is_multiple_of(4) {
        return CUresult::CUDA_ERROR_INVALID_VALUE;
    }
    fill(to, &value.to_le_bytes(), count, stream)
}

/// A hook for tests, which CUDA does not have. Makes the buffer at `address` change while kernels read it: it
/// switches between its current contents and the contents of the `count` buffers listed in `others`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn emulatedChange(address: u64, others: *const u64, count: usize) -> CUresult {
    // SAFETY: the calling test passes an array of `count` addresses.
    let others = unsafe { core::slice::from_raw_parts(others, count) };
    with_driver(|driver| {
        driver.finish_all(None)?;
        let bytes = |&other: &u64| Ok(driver.memory.bytes(driver.buffer_at(other)?.1.buffer).to_vec());
        let others = others.iter().map(bytes).collect::<Result<_, _>>()?;
        driver.memory.change(driver.buffer_at(address)?.1.buffer, others);
        Ok(())
    })
}
