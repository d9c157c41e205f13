//! Finds the CUDA graph that a stream is being captured into, and keeps resources alive as long as that
//! graph.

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

/// A graph capture that is in progress.
#[derive(Clone, Copy)]
pub(crate) struct GraphCapture {
    /// The driver's id for the capture, which is unique within the process.
    pub(crate) id: u64,
    graph: CUgraph,
}

impl GraphCapture {
    /// Returns the capture that `stream` belongs to, or `None` if the stream is not being captured.
    ///
    /// # Safety
    ///
    /// The CUDA driver must be loaded, and `stream` must be alive.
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
            // SAFETY: the caller of `for_stream` guarantees that the driver is loaded.
            let driver = unsafe { sys::culib() };
            // Every supported driver has this version of the function, but cudarc's newer bindings lack it.
            // SAFETY: `GetCaptureInfoFn` is the signature of this symbol.
            unsafe { driver.get(b"cuStreamGetCaptureInfo_v2") }.ok().map(|function| *function)
        });
        let get_capture_info = GET_CAPTURE_INFO.ok_or(DriverError(CUresult::CUDA_ERROR_NOT_FOUND))?;
        let (mut status, mut id, mut graph) = (Status::CU_STREAM_CAPTURE_STATUS_NONE, 0, ptr::null_mut());
        // SAFETY: the caller guarantees that the stream is alive. `status`, `id` and `graph` are valid output
        // locations, and the last two outputs may be null.
        unsafe {
            get_capture_info(
                stream,
                &raw mut status,
                &raw mut id,
                &raw mut graph,
                ptr::null_mut(),
                ptr::null_mut(),
            )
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

    /// Arranges for `release` to be called once the graph, its clones and its instances have been destroyed,
    /// and all of their launches have completed. If this function returns an error, `release` is never
    /// called.
    ///
    /// The driver chooses the thread that runs `release`, so `release` must neither call CUDA nor block.
    ///
    /// # Safety
    ///
    /// The capture must still be in progress.
    pub(crate) unsafe fn on_graph_destroyed<F: FnOnce() + Send + 'static>(
        self,
        release: F,
    ) -> Result<(), DriverError> {
        /// # Safety
        ///
        /// `release` must come from `Box::<F>::into_raw`, and must not be used again.
        unsafe extern "C" fn run_callback<F: FnOnce()>(release: *mut c_void) {
            // SAFETY: the driver calls this function once, with the pointer that `Box::into_raw` returns
            // below.
            let release = unsafe { Box::from_raw(release.cast::<F>()) };
            release();
        }
        // CUDA ties the callback to a reference-counted *user object*, and runs it when the count reaches 0.
        // The object is created with one reference, which is then moved to the graph.
        let create_flags = sys::CUuserObject_flags::CU_USER_OBJECT_NO_DESTRUCTOR_SYNC as u32;
        let retain_flags = sys::CUuserObjectRetain_flags::CU_GRAPH_USER_OBJECT_MOVE as u32;
        let (release, mut object) = (Box::into_raw(Box::new(release)).cast(), ptr::null_mut());
        // SAFETY: `object` is a valid output location, and `release` is the `Box<F>` that `run_callback::<F>`
        // expects.
        unsafe {
            sys::cuUserObjectCreate(&raw mut object, release, Some(run_callback::<F>), 1, create_flags)
        }
        .result()?;
        // SAFETY: the caller guarantees that the capture is in progress, so the graph is alive. The graph
        // takes over the only reference to `object`.
        unsafe { sys::cuGraphRetainUserObject(self.graph, object, 1, retain_flags) }.result()
    }
}

/// Keeps `owner` alive as long as the graph that `stream`, a framework's current stream, is being captured
/// into. Does nothing if the stream is not being captured.
#[pyfunction]
pub(crate) fn keep_with_graph(py: Python<'_>, stream: usize, owner: Py<PyAny>) -> PyResult<()> {
    drop_released_owners(py);
    let attach_owner = || {
        // SAFETY: `with_context_restored` has loaded the driver, and the framework's current stream is alive.
        let Some(capture) = unsafe { GraphCapture::for_stream(ptr::with_exposed_provenance_mut(stream)) }?
        else {
            return Ok(());
        };
        // SAFETY: the capture is still in progress, because this thread is making a call on the captured
        // stream.
        unsafe { capture.on_graph_destroyed(move || defer_drop(owner)) }
    };
    catch_panic(|| {
        let attached: Result<(), DriverError> =
            with_context_restored(|| Ok(attach_owner())).map_err(crate::error::to_py_err)?;
        attached.map_err(|error| PyRuntimeError::new_err(format!("the graph cannot own its memory: {error}")))
    })
}

/// The objects whose graphs have been destroyed, and that are waiting to be dropped under the GIL.
static RELEASED_OWNERS: SegQueue<Py<PyAny>> = SegQueue::new();

/// Queues `owner` to be dropped by Python's main thread.
///
/// The driver calls this function when a graph is destroyed, and `owner` must not be dropped here. The
/// calling thread may be inside one of our calls, but have released the GIL without PyO3's knowledge. PyO3
/// would then free the object immediately, without the GIL.
fn defer_drop(owner: Py<PyAny>) {
    extern "C" fn pending_call(_: *mut c_void) -> c_int {
        Python::try_attach(drop_released_owners);
        0
    }
    RELEASED_OWNERS.push(owner);
    // SAFETY: `Py_IsInitialized` may be called at any time, on any thread.
    if unsafe { pyo3::ffi::Py_IsInitialized() } != 0 {
        // If Python's queue of pending calls is full, an earlier pending call or the next `keep_with_graph`
        // drops the object.
        // SAFETY: the interpreter is initialised, and `Py_AddPendingCall` does not need the GIL.
        unsafe { pyo3::ffi::Py_AddPendingCall(Some(pending_call), ptr::null_mut()) };
    }
}

fn drop_released_owners(py: Python<'_>) {
    std::iter::from_fn(|| RELEASED_OWNERS.pop()).for_each(|owner| owner.drop_ref(py));
}
