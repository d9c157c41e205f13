//! Events.

use super::{answer, give};
use crate::driver::Driver;
use crate::stream::{Event, Point};
use crate::times;
use core::ffi::c_uint;
use cudarc::driver::sys::{CUevent, CUresult, CUstream};

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuEventCreate(event: *mut CUevent, _flags: c_uint) -> CUresult {
    answer(|driver| {
        Driver::current_context()?;
        let new = driver.handle();
        driver.events.insert(new, Event::NotRecorded);
        // SAFETY: the driver's own rule.
        unsafe { give(event, new as CUevent) };
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuEventDestroy_v2(event: CUevent) -> CUresult {
    answer(|driver| {
        driver.recorded.remove(&(event as usize));
        driver.events.remove(&(event as usize)).map(|_| ()).ok_or(CUresult::CUDA_ERROR_INVALID_HANDLE)
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuEventRecord(event: CUevent, stream: CUstream) -> CUresult {
    answer(|driver| {
        driver.check()?;
        let stream = driver.stream(stream)?;
        let capture = driver.streams.get(&stream).and_then(|stream| stream.capture);
        let now = capture.map_or_else(|| Event::At(driver.end(stream)), Event::Captured);
        driver.recorded.insert(event as usize, driver.clock);
        let event = driver.events.get_mut(&(event as usize)).ok_or(CUresult::CUDA_ERROR_INVALID_HANDLE)?;
        *event = now;
        Ok(())
    })
}

/// Where an event is; nothing if it was never recorded.
fn point(driver: &Driver, event: CUevent) -> Result<Option<Point>, CUresult> {
    driver.check()?;
    match driver.events.get(&(event as usize)) {
        None => Err(CUresult::CUDA_ERROR_INVALID_HANDLE),
        Some(Event::NotRecorded) => Ok(None),
        Some(Event::At(point)) => Ok(Some(*point)),
        Some(Event::Captured(_)) => Err(CUresult::CUDA_ERROR_CAPTURED_EVENT),
    }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuEventSynchronize(event: CUevent) -> CUresult {
    answer(|driver| point(driver, event)?.map_or(Ok(()), |point| driver.finish(point)))
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuEventElapsedTime(
    milliseconds: *mut f32,
    start: CUevent,
    end: CUevent,
) -> CUresult {
    answer(|driver| {
        times::of_graph(&[], 0).ok_or(CUresult::CUDA_ERROR_NOT_SUPPORTED)?;
        let at = |event: CUevent| {
            driver.recorded.get(&(event as usize)).ok_or(CUresult::CUDA_ERROR_INVALID_HANDLE)
        };
        let elapsed = (at(end)? - at(start)?) / 1e3;
        // SAFETY: the driver's own rule.
        unsafe { give(milliseconds, elapsed as f32) };
        Ok(())
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuEventElapsedTime_v2(
    milliseconds: *mut f32,
    start: CUevent,
    end: CUevent,
) -> CUresult {
    // SAFETY: the caller's promise.
    unsafe { cuEventElapsedTime(milliseconds, start, end) }
}

/// Who asks again and again finds the event past at last.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn cuEventQuery(event: CUevent) -> CUresult {
    answer(|driver| {
        driver.may_wait()?;
        match point(driver, event)? {
            Some(point) if !driver.is_done(point) => {
                driver.finish(point)?;
                Err(CUresult::CUDA_ERROR_NOT_READY)
            }
            _ => Ok(()),
        }
    })
}
