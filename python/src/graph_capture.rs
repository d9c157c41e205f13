//! The CUDA graph that a stream is being captured into, and what must live as long as it does.

use crate::engine::with_context_restored;
use crate::error::catch_panic;
use cluster_topk::cudarc::driver::DriverError;
use cluster_topk::cudarc::driver::sys::{
    self, CUgraph, CUgraphNode, CUresult, CUstream, CUstreamCaptureStatus as Status,
};
use crossbeam_queue::SegQueue;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use std::ffi::{c_int, c_void};
use std::ptr;
use std::sync::LazyLock;

/// A capture under way.
#[derive(Clone, Copy)]
pub(crate) struct GraphCapture {
    /// No other capture of the process has it.
    pub(crate) id: u64,
    graph: CUgraph,
}

impl GraphCapture {
    /// That of a stream, if it is in one.
    ///
    /// # Safety
    ///
    /// The driver is loaded, and the stream is alive.
    pub(crate) unsafe fn for_stream(stream: CUstream) -> Result<Option<Self>, DriverError> {
        type GetCaptureInfoFn = unsafe extern "C" fn(
            CUstream,
            *mut Status,
            *mut u64,
            *mut CUgraph,
            *mut *const CUgraphNode,
            *mut usize,
        ) -> CUresult;
        static GET_CAPTURE_INFO: LazyLock<Option<GetCaptureInfoFn>> = LazyLock::new(|| {
            // SAFETY: the caller's promise.
            let driver = unsafe { sys::culib() };
            // SAFETY: `GetCaptureInfoFn` is this form of the function, which every supported driver has and cudarc's
            // newer bindings lack.
            unsafe { driver.get(b"cuStreamGetCaptureInfo_v2") }.ok().map(|ask| *ask)
        });
        let ask = GET_CAPTURE_INFO.ok_or(DriverError(CUresult::CUDA_ERROR_NOT_FOUND))?;
        let (mut status, mut id, mut graph) = (Status::CU_STREAM_CAPTURE_STATUS_NONE, 0, ptr::null_mut());
        // SAFETY: the caller's promise. The places are there to be written, and the last two are optional.
        unsafe {
            ask(stream, &raw mut status, &raw mut id, &raw mut graph, ptr::null_mut(), ptr::null_mut())
        }
        .result()?;
        match status {
            Status::CU_STREAM_CAPTURE_STATUS_NONE => Ok(None),
            Status::CU_STREAM_CAPTURE_STATUS_ACTIVE => Ok(Some(Self { id, graph })),
            Status::CU_STREAM_CAPTURE_STATUS_INVALIDATED => {
                Err(DriverError(CUresult::CUDA_ERROR_STREAM_CAPTURE_INVALIDATED))
            }
        }
    }

    /// Calls `release` once the graph, its copies and its instances are destroyed, and their launches are
    /// complete. That happens on a thread of the driver, where it must neither call CUDA nor wait. After an
    /// error it is never called.
    ///
    /// # Safety
    ///
    /// The capture is still under way.
    pub(crate) unsafe fn on_graph_destroyed<F: FnOnce() + Send + 'static>(
        self,
        release: F,
    ) -> Result<(), DriverError> {
        unsafe extern "C" fn run_callback<F: FnOnce()>(release: *mut c_void) {
            // SAFETY: it is the box from below, and the driver calls this once.
            let release = unsafe { Box::from_raw(release.cast::<F>()) };
            release();
        }
        let no_wait = sys::CUuserObject_flags::CU_USER_OBJECT_NO_DESTRUCTOR_SYNC as u32;
        let moves = sys::CUuserObjectRetain_flags::CU_GRAPH_USER_OBJECT_MOVE as u32;
        let (release, mut object) = (Box::into_raw(Box::new(release)).cast(), ptr::null_mut());
        // SAFETY: the place is there to be written, and `run_callback` takes that pointer.
        unsafe { sys::cuUserObjectCreate(&raw mut object, release, Some(run_callback::<F>), 1, no_wait) }
            .result()?;
        // SAFETY: the caller's promise. The graph gets the only reference.
        unsafe { sys::cuGraphRetainUserObject(self.graph, object, 1, moves) }.result()
    }
}

/// Keeps `owner` alive for as long as the graph that this stream of a framework is being captured into.
#[pyfunction]
pub(crate) fn keep_with_graph(py: Python<'_>, stream: usize, owner: Py<PyAny>) -> PyResult<()> {
    drop_released_owners(py);
    let keep = || {
        // SAFETY: `with_context_restored` has found the driver, and the framework has just named the stream.
        let Some(capture) = unsafe { GraphCapture::for_stream(ptr::with_exposed_provenance_mut(stream)) }?
        else {
            return Ok(());
        };
        // SAFETY: this thread is within a call of that capture.
        unsafe { capture.on_graph_destroyed(move || defer_drop(owner)) }
    };
    catch_panic(|| {
        let kept: Result<(), DriverError> =
            with_context_restored(|| Ok(keep())).map_err(crate::error::to_py_err)?;
        kept.map_err(|error| PyRuntimeError::new_err(format!("the graph cannot own its memory: {error}")))
    })
}

/// The owners of graphs that are gone.
static RELEASED_OWNERS: SegQueue<Py<PyAny>> = SegQueue::new();

/// Leaves the `owner` to Python's main thread. The driver may call back on a thread that is within one of our
/// calls, and has let go of the GIL in a way that PyO3 does not know of: it would drop the object at once.
fn defer_drop(owner: Py<PyAny>) {
    extern "C" fn pending_call(_: *mut c_void) -> c_int {
        Python::try_attach(drop_released_owners);
        0
    }
    RELEASED_OWNERS.push(owner);
    // SAFETY: it may be called at any time, on any thread.
    if unsafe { pyo3::ffi::Py_IsInitialized() } != 0 {
        // SAFETY: it needs no GIL. If its queue is full, an earlier call or the next capture serves.
        unsafe { pyo3::ffi::Py_AddPendingCall(Some(pending_call), ptr::null_mut()) };
    }
}

fn drop_released_owners(py: Python<'_>) {
    std::iter::from_fn(|| RELEASED_OWNERS.pop()).for_each(|owner| owner.drop_ref(py));
}
