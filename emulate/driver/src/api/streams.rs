//! The exported functions that create, query, synchronise and capture streams.

use super::{with_driver, write_output};
use crate::capture::MODE;
use crate::driver::Driver;
use crate::stream::{Callback, HostAddress, Op, Stream};
use core::ffi::{c_int, c_uint, c_void};
use cudarc::driver::sys::{
    CUcontext, CUevent, CUgraph, CUgraphNode, CUresult, CUstream, CUstreamCaptureMode,
    CUstreamCaptureStatus as Status,
};

/// The flag for a stream that does not synchronise with the default stream.
const NON_BLOCKING: c_uint = 1;

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuStreamCreate(stream: *mut CUstream, flags: c_uint) -> CUresult {
    with_driver(|driver| {
        let context = Driver::current_context()?;
        let new = driver.new_handle();
        driver.streams.insert(new, Stream::new(context, flags & NON_BLOCKING == 0));
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { write_output(stream, new as CUstream) };
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuStreamCreateWithPriority(
    stream: *mut CUstream,
    flags: c_uint,
    _priority: c_int,
) -> CUresult {
    // SAFETY: CUDA requires the same of `stream` for both functions.
    unsafe { cuStreamCreate(stream, flags) }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuStreamGetCtx(stream: CUstream, context: *mut CUcontext) -> CUresult {
    with_driver(|driver| {
        let stream = driver.stream(stream)?;
        let of = driver.streams.get(&stream).map_or(0, |stream| stream.context);
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { write_output(context, of as CUcontext) };
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuStreamGetFlags(stream: CUstream, flags: *mut c_uint) -> CUresult {
    with_driver(|driver| {
        let stream = driver.stream(stream)?;
        let is_blocking = driver.streams.get(&stream).is_none_or(|stream| stream.blocking);
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { write_output(flags, if is_blocking { 0 } else { NON_BLOCKING }) };
        Ok(())
    })
}

/// Only checks the handle. The stream remains, so that its pending work still runs.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuStreamDestroy_v2(stream: CUstream) -> CUresult {
    with_driver(|driver| driver.stream(stream).map(|_| ()))
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuStreamSynchronize(stream: CUstream) -> CUresult {
    with_driver(|driver| {
        let stream = driver.stream(stream)?;
        driver.check_not_capturing(stream)?;
        driver.finish(driver.stream_end(stream))
    })
}

/// If work is pending, reports that and then runs the work, so that a polling loop ends.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuStreamQuery(stream: CUstream) -> CUresult {
    with_driver(|driver| {
        driver.check_sticky_error()?;
        let stream = driver.stream(stream)?;
        driver.check_not_capturing(stream)?;
        if driver.is_stalled(stream) {
            return Err(CUresult::CUDA_ERROR_NOT_READY);
        }
        let end = driver.stream_end(stream);
        if driver.is_done(end) {
            return Ok(());
        }
        driver.finish(end)?;
        Err(CUresult::CUDA_ERROR_NOT_READY)
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuStreamWaitEvent(stream: CUstream, event: CUevent, _flags: c_uint) -> CUresult {
    with_driver(|driver| {
        let stream = driver.stream(stream)?;
        let event = driver.events.get(&(event as usize)).ok_or(CUresult::CUDA_ERROR_INVALID_HANDLE)?;
        driver.wait_event(stream, *event)
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuLaunchHostFunc(
    stream: CUstream,
    function: unsafe extern "C" fn(*mut c_void),
    argument: *mut c_void,
) -> CUresult {
    with_driver(|driver| {
        let stream = driver.stream(stream)?;
        driver.enqueue(stream, Op::Call(Callback(function, HostAddress(argument as usize))))
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuStreamBeginCapture_v2(stream: CUstream, mode: CUstreamCaptureMode) -> CUresult {
    with_driver(|driver| {
        let stream = driver.stream(stream)?;
        driver.begin_capture(stream, mode)
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuStreamEndCapture(stream: CUstream, graph: *mut CUgraph) -> CUresult {
    with_driver(|driver| {
        let stream = driver.stream(stream)?;
        let ended = driver.end_capture(stream);
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { write_output(graph, *ended.as_ref().unwrap_or(&0) as CUgraph) };
        ended.map(|_| ())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuStreamIsCapturing(stream: CUstream, status: *mut Status) -> CUresult {
    with_driver(|driver| {
        let stream = driver.stream(stream)?;
        let now = match driver.capture_validity(stream) {
            None => Status::CU_STREAM_CAPTURE_STATUS_NONE,
            Some(true) => Status::CU_STREAM_CAPTURE_STATUS_ACTIVE,
            Some(false) => Status::CU_STREAM_CAPTURE_STATUS_INVALIDATED,
        };
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { write_output(status, now) };
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuStreamGetCaptureInfo(
    stream: CUstream,
    status: *mut Status,
    id: *mut u64,
) -> CUresult {
    let _ = with_driver(|driver| {
        let stream = driver.stream(stream)?;
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe {
            write_output(
                id,
                driver.streams.get(&stream).and_then(|stream| stream.capture).unwrap_or(0) as u64,
            )
        };
        Ok(())
    });
    // SAFETY: as above.
    unsafe { cuStreamIsCapturing(stream, status) }
}

/// Does not support returning the capture's dependency nodes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuStreamGetCaptureInfo_v2(
    stream: CUstream,
    status: *mut Status,
    id: *mut u64,
    graph: *mut CUgraph,
    dependencies: *mut *const CUgraphNode,
    dependency_count: *mut usize,
) -> CUresult {
    if !dependencies.is_null() || !dependency_count.is_null() {
        return CUresult::CUDA_ERROR_NOT_SUPPORTED;
    }
    let mut capture = 0;
    // SAFETY: the CUDA API requires the caller to pass valid pointers.
    let result = unsafe { cuStreamGetCaptureInfo(stream, status, &raw mut capture) };
    if !id.is_null() {
        // SAFETY: as above.
        unsafe { write_output(id, capture) };
    }
    if !graph.is_null() {
        // SAFETY: as above.
        unsafe { write_output(graph, capture as CUgraph) };
    }
    result
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuThreadExchangeStreamCaptureMode(mode: *mut CUstreamCaptureMode) -> CUresult {
    // SAFETY: the CUDA API requires the caller to pass valid pointers.
    let before = MODE.replace(unsafe { mode.read() });
    // SAFETY: as above.
    unsafe { write_output(mode, before) };
    CUresult::CUDA_SUCCESS
}
