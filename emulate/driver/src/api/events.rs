//! The exported functions that create, record, query and wait for events.

use super::{with_driver, write_output};
use crate::driver::Driver;
use crate::stream::{Event, Point};
use crate::times;
use core::ffi::c_uint;
use cudarc::driver::sys::{CUevent, CUresult, CUstream};

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuEventCreate(event: *mut CUevent, _flags: c_uint) -> CUresult {
    with_driver(|driver| {
        Driver::current_context()?;
        let new = driver.new_handle();
        driver.events.insert(new, Event::NotRecorded);
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { write_output(event, new as CUevent) };
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuEventDestroy_v2(event: CUevent) -> CUresult {
    with_driver(|driver| {
        driver.event_times.remove(&(event as usize));
        driver.events.remove(&(event as usize)).map(|_| ()).ok_or(CUresult::CUDA_ERROR_INVALID_HANDLE)
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuEventRecord(event: CUevent, stream: CUstream) -> CUresult {
    with_driver(|driver| {
        driver.check_sticky_error()?;
        let stream = driver.stream(stream)?;
        let capture = driver.streams.get(&stream).and_then(|stream| stream.capture);
        let now = capture.map_or_else(|| Event::At(driver.stream_end(stream)), Event::Captured);
        driver.event_times.insert(event as usize, driver.clock);
        let event = driver.events.get_mut(&(event as usize)).ok_or(CUresult::CUDA_ERROR_INVALID_HANDLE)?;
        *event = now;
        Ok(())
    })
}

/// Returns the point in a stream at which `event` was recorded, or `None` if it was never recorded.
fn point(driver: &Driver, event: CUevent) -> Result<Option<Point>, CUresult> {
    driver.check_sticky_error()?;
    match driver.events.get(&(event as usize)) {
        None => Err(CUresult::CUDA_ERROR_INVALID_HANDLE),
        Some(Event::NotRecorded) => Ok(None),
        Some(Event::At(point)) => Ok(Some(*point)),
        Some(Event::Captured(_)) => Err(CUresult::CUDA_ERROR_CAPTURED_EVENT),
    }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuEventSynchronize(event: CUevent) -> CUresult {
    with_driver(|driver| point(driver, event)?.map_or(Ok(()), |point| driver.finish(point)))
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuEventElapsedTime(
    milliseconds: *mut f32,
    start: CUevent,
    end: CUevent,
) -> CUresult {
    with_driver(|driver| {
        times::graph_duration(&[], 0).ok_or(CUresult::CUDA_ERROR_NOT_SUPPORTED)?;
        let at = |event: CUevent| {
            driver.event_times.get(&(event as usize)).ok_or(CUresult::CUDA_ERROR_INVALID_HANDLE)
        };
        let elapsed = (at(end)? - at(start)?) / 1e3;
        // SAFETY: the CUDA API requires the caller to pass valid pointers.
        unsafe { write_output(milliseconds, elapsed as f32) };
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuEventElapsedTime_v2(
    milliseconds: *mut f32,
    start: CUevent,
    end: CUevent,
) -> CUresult {
    // SAFETY: CUDA requires the same of `milliseconds` for both versions of the function.
    unsafe { cuEventElapsedTime(milliseconds, start, end) }
}

/// If the event is pending, reports that and then runs the pending work, so that a polling loop ends.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuEventQuery(event: CUevent) -> CUresult {
    with_driver(|driver| {
        driver.check_sync_allowed()?;
        match point(driver, event)? {
            Some(point) if !driver.is_done(point) => {
                driver.finish(point)?;
                Err(CUresult::CUDA_ERROR_NOT_READY)
            }
            _ => Ok(()),
        }
    })
}
