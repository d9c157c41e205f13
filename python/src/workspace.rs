//! The workspaces that are kept between calls with lengths on the device, so that a launch which divides the rows needs no fill.
//!
//! A stream has one for its eager calls. Each capture has another, which is zeroed within its graph: graphs may run side by side, and share a pool.

use crate::array::Device;
use crate::buffer::Buffer;
use crate::engine::keeping_context;
use crate::error::raised;
use crate::framework::Framework;
use cluster_topk::cudarc::driver::sys::{self, CUresult, CUstream, CUstreamCaptureStatus};
use cluster_topk::{Gpu, KeyType, ZEROED_WORKSPACE_EXTRA};
use pyo3::prelude::*;
use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

/// No divided launch needs more. Larger ones are not worth keeping.
const MOST_BYTES: usize = 32 << 20;

/// By device and stream, and by whether it is a capture's.
static KEPT: Mutex<BTreeMap<Place, Kept>> = Mutex::new(BTreeMap::new());
type Place = (Device, usize, bool);

/// A workspace whose last bytes are zero. Nobody else has it until it is [given back](Self::give_back).
pub(crate) struct Kept {
    _array: Py<PyAny>,
    pub(crate) buffer: Buffer,
    place: Place,
    capture: Option<u64>,
}

/// Only under the GIL, as the engines. No array is dropped under the lock, since that runs the framework's code.
fn kept(_: Python<'_>) -> MutexGuard<'static, BTreeMap<Place, Kept>> {
    KEPT.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Kept {
    /// One for a call that needs `bytes`. None if that is too many, or if the driver does not tell captures apart.
    pub(crate) fn take(framework: &Framework<'_>, gpu: &Gpu, bytes: usize) -> PyResult<Option<Self>> {
        let (py, stream) = (framework.py(), gpu.stream().cu_stream());
        let capture = keeping_context(|| Ok(gpu.stream().context().bind_to_thread().ok().and_then(|()| capture_of(stream))));
        let Some(capture) = capture.map_err(raised)?.filter(|_| bytes <= MOST_BYTES) else { return Ok(None) };
        let (place, len) = ((framework.device, framework.stream, capture.is_some()), bytes + ZEROED_WORKSPACE_EXTRA);
        // That of a capture which has ended goes back to its pool.
        let [own, _ended] = [place, (place.0, place.1, true)].map(|place| kept(py).remove(&place));
        if let Some(own) = own.filter(|own| own.capture == capture && own.buffer.len >= len) {
            return Ok(Some(own));
        }
        let new = framework.allocate(&[len], KeyType::U8, None)?;
        let zero = || {
            gpu.stream().context().bind_to_thread()?;
            // SAFETY: these are the last bytes of a new array, which the framework uses and frees in the order of this stream.
            unsafe { sys::cuMemsetD8Async(new.buffer.address as u64 + bytes as u64, 0, ZEROED_WORKSPACE_EXTRA, stream) }.result()
        };
        // If the driver fails, it does so again in the call, which reports it.
        let is_zeroed = keeping_context(|| Ok(zero().is_ok())).map_err(raised)?;
        Ok(is_zeroed.then(|| Self { _array: new.array.object.unbind(), buffer: new.buffer, place, capture }))
    }

    pub(crate) fn give_back(self, py: Python<'_>) {
        let _other = kept(py).insert(self.place, self);
    }
}

/// The number of the capture that a stream is in, if it is in one. None if the driver does not say.
#[allow(clippy::option_option, reason = "see above")]
fn capture_of(stream: CUstream) -> Option<Option<u64>> {
    type Ask = unsafe extern "C" fn(CUstream, *mut CUstreamCaptureStatus, *mut u64) -> CUresult;
    static ASK: LazyLock<Option<Ask>> = LazyLock::new(|| {
        // SAFETY: an engine has loaded the driver. Every driver has this first form of the function, which cudarc's newer bindings lack.
        unsafe { sys::culib().get(b"cuStreamGetCaptureInfo") }.ok().map(|ask| *ask)
    });
    let (mut status, mut id) = (CUstreamCaptureStatus::CU_STREAM_CAPTURE_STATUS_NONE, 0);
    // SAFETY: the framework has just named the stream, and the places are there to be written.
    unsafe { (*ASK)?(stream, &raw mut status, &raw mut id) }.result().ok()?;
    Some((status != CUstreamCaptureStatus::CU_STREAM_CAPTURE_STATUS_NONE).then_some(id))
}
