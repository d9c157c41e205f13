//! Device memory, pinned host memory, copies and fills.

use super::{answer, give};
use crate::driver::{Driver, Refused};
use crate::stream::{HostAddress, Op};
use core::ffi::{c_uchar, c_uint, c_void};
use cudarc::driver::sys::{CUdeviceptr, CUpointer_attribute, CUresult, CUstream};
use std::alloc::{Layout, alloc, dealloc};

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemAlloc_v2(address: *mut CUdeviceptr, len: usize) -> CUresult {
    answer(|driver| {
        driver.may_wait()?;
        let new = driver.allocate(len)?;
        // SAFETY: the driver's own rule.
        unsafe { give(address, new) };
        Ok(())
    })
}

/// The address is there at once; what uses it on other streams must follow.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemAllocAsync(
    address: *mut CUdeviceptr,
    len: usize,
    stream: CUstream,
) -> CUresult {
    answer(|driver| {
        driver.check()?;
        let stream = driver.stream(stream)?;
        if driver.capture_of(stream).is_some() {
            return Err(CUresult::CUDA_ERROR_NOT_SUPPORTED);
        }
        let new = match driver.allocate(len) {
            // What is being freed is waited for.
            Err(CUresult::CUDA_ERROR_OUT_OF_MEMORY) => {
                driver.finish_all(None)?;
                driver.allocate(len)?
            }
            other => other?,
        };
        // SAFETY: the driver's own rule.
        unsafe { give(address, new) };
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemFree_v2(address: CUdeviceptr) -> CUresult {
    answer(|driver| {
        driver.before_release()?;
        driver.free(address)
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemFreeAsync(address: CUdeviceptr, stream: CUstream) -> CUresult {
    answer(|driver| {
        let stream = driver.stream(stream)?;
        driver.enqueue(stream, Op::Free(address))
    })
}

/// Which context and device an address belongs to.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuPointerGetAttribute(
    value: *mut c_void,
    attribute: CUpointer_attribute,
    address: CUdeviceptr,
) -> CUresult {
    answer(|driver| {
        let found = driver.buffer_at(address).map_err(|_| CUresult::CUDA_ERROR_INVALID_VALUE)?;
        match attribute {
            // SAFETY: the driver's own rule.
            CUpointer_attribute::CU_POINTER_ATTRIBUTE_CONTEXT => unsafe {
                give(value.cast(), found.1.context)
            },
            // SAFETY: as above.
            CUpointer_attribute::CU_POINTER_ATTRIBUTE_DEVICE_ORDINAL => unsafe {
                give(value.cast(), driver.devices[&found.1.context])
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
    answer(|driver| {
        let layout = layout(len).ok_or(CUresult::CUDA_ERROR_INVALID_VALUE)?;
        // SAFETY: the layout is not empty.
        let new = unsafe { alloc(layout) };
        if new.is_null() {
            return Err(CUresult::CUDA_ERROR_OUT_OF_MEMORY);
        }
        driver.pinned.insert(new as usize, len);
        // SAFETY: the driver's own rule.
        unsafe { give(address, new.cast()) };
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemFreeHost(address: *mut c_void) -> CUresult {
    answer(|driver| {
        driver.finish_all(None)?;
        let len = driver.pinned.remove(&(address as usize));
        let layout = len.and_then(layout).ok_or(CUresult::CUDA_ERROR_INVALID_VALUE)?;
        // SAFETY: it was allocated with this layout, and nobody uses it any more.
        unsafe { dealloc(address.cast(), layout) };
        Ok(())
    })
}

/// Enqueues a copy to the device. Pinned memory is read when the copy's turn comes, other memory now.
///
/// # Safety
///
/// The host's memory has `len` bytes.
unsafe fn copy_from_host(
    driver: &mut Driver,
    stream: usize,
    to: CUdeviceptr,
    from: *const c_void,
    len: usize,
) -> Refused {
    if driver.is_pinned(from as usize) {
        return driver.enqueue(stream, Op::WritePinned { to, from: HostAddress(from as usize), len });
    }
    // SAFETY: the caller's promise.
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
    answer(|driver| {
        let stream = driver.stream(stream)?;
        // SAFETY: the driver's own rule.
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
    answer(|driver| {
        let stream = driver.stream(stream)?;
        let pinned = driver.is_pinned(to as usize);
        if !pinned {
            driver.not_captured(stream)?;
        }
        driver.enqueue(stream, Op::Read { from, to: HostAddress(to as usize), len })?;
        // Ordinary memory has its bytes when the call returns.
        if pinned { Ok(()) } else { driver.finish(driver.end(stream)) }
    })
}

/// The synchronous calls go by the default stream.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemcpyHtoD_v2(to: CUdeviceptr, from: *const c_void, len: usize) -> CUresult {
    answer(|driver| {
        driver.may_wait()?;
        let stream = Driver::current_context()?;
        // SAFETY: the driver's own rule.
        unsafe { copy_from_host(driver, stream, to, from, len) }?;
        driver.finish(driver.end(stream))
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemcpyDtoH_v2(to: *mut c_void, from: CUdeviceptr, len: usize) -> CUresult {
    answer(|driver| {
        driver.may_wait()?;
        let stream = Driver::current_context()?;
        driver.enqueue(stream, Op::Read { from, to: HostAddress(to as usize), len })?;
        driver.finish(driver.end(stream))
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuMemcpyDtoDAsync_v2(
    to: CUdeviceptr,
    from: CUdeviceptr,
    len: usize,
    stream: CUstream,
) -> CUresult {
    answer(|driver| {
        let stream = driver.stream(stream)?;
        driver.enqueue(stream, Op::Copy { from, to, len })
    })
}

fn fill(to: CUdeviceptr, pattern: &[u8], count: usize, stream: CUstream) -> CUresult {
    answer(|driver| {
        let stream = driver.stream(stream)?;
        crate::work::filled(pattern.len() * count);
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

/// No function of CUDA. From now on the buffer at `address` changes while kernels read it: between what it
/// holds, and what `count` other buffers hold.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn emulatedChange(address: u64, others: *const u64, count: usize) -> CUresult {
    // SAFETY: the program passes so many addresses.
    let others = unsafe { core::slice::from_raw_parts(others, count) };
    answer(|driver| {
        driver.finish_all(None)?;
        let bytes = |&other: &u64| Ok(driver.memory.bytes(driver.buffer_at(other)?.1.buffer).to_vec());
        let others = others.iter().map(bytes).collect::<Result<_, _>>()?;
        driver.memory.change(driver.buffer_at(address)?.1.buffer, others);
        Ok(())
    })
}
