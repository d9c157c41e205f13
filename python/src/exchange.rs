//! DLPack's C exchange API. dlpark's wrapper asks for the stream with every array, which shows in the
//! benchmark.

use dlpark::ffi::{DLDevice, DLPACK_MAJOR_VERSION, DLPackExchangeAPI, DLPackExchangeAPIHeader, DLTensor};
use pyo3::exceptions::PyBufferError;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::PyCapsule;
use std::ptr;

pub(crate) struct ExchangeApi(&'static DLPackExchangeAPI);

impl ExchangeApi {
    /// The functions of a class of arrays.
    pub(crate) fn for_class(class: &Bound<'_, PyAny>) -> PyResult<Self> {
        let capsule = class.getattr(intern!(class.py(), "__dlpack_c_exchange_api__"))?;
        let mut next =
            capsule.cast::<PyCapsule>()?.pointer_checked(Some(c"dlpack_exchange_api"))?.as_ptr().cast();
        // SAFETY: by DLPack, a capsule of this name begins a list of tables, which live as long as the
        // process and begin with a header.
        while let Some(header) = unsafe { <*const DLPackExchangeAPIHeader>::as_ref(next) } {
            if header.version.major == DLPACK_MAJOR_VERSION {
                // SAFETY: the table of this version has this layout.
                return Ok(Self(unsafe { &*next.cast() }));
            }
            next = header.prev_api;
        }
        Err(PyBufferError::new_err(format!("{class} has an unknown version of DLPack's exchange API")))
    }

    /// Describes an array without a synchronisation. Shape and strides are valid until Python code runs.
    ///
    /// # Safety
    ///
    /// `array` is an instance of the class.
    pub(crate) unsafe fn describe(&self, array: &Bound<'_, PyAny>) -> PyResult<DLTensor> {
        let describe = self.0.dltensor_from_py_object_no_sync.ok_or_else(missing_function_error)?;
        let mut tensor = DLTensor::default();
        // SAFETY: the caller's promise, and this thread has the GIL.
        let status = unsafe { describe(array.as_ptr().cast(), &mut tensor) };
        if status == 0 { Ok(tensor) } else { Err(PyErr::fetch(array.py())) }
    }

    /// The handle of the current stream of a device.
    pub(crate) fn current_stream(&self, py: Python<'_>, device: DLDevice) -> PyResult<usize> {
        let current = self.0.current_work_stream.ok_or_else(missing_function_error)?;
        let mut stream = ptr::null_mut();
        // SAFETY: this thread has the GIL, and the function writes one pointer.
        let status = unsafe { current(device.device_type, device.device_id, &mut stream) };
        if status == 0 { Ok(stream.expose_provenance()) } else { Err(PyErr::fetch(py)) }
    }
}

fn missing_function_error() -> PyErr {
    PyBufferError::new_err("the framework lacks a function of DLPack's exchange API")
}
