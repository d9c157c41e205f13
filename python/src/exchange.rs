//! DLPack's C exchange API: a table of C functions through which a framework describes its arrays and reports
//! its current stream, without creating a capsule for each array. [`Framework`](crate::framework::Framework)
//! uses it for torch.
//!
//! We do not use the wrapper in the `dlpark` crate, because it queries the stream for every array, which is
//! measurably slower.

use dlpark::ffi::{DLDevice, DLPACK_MAJOR_VERSION, DLPackExchangeAPI, DLPackExchangeAPIHeader, DLTensor};
use pyo3::exceptions::PyBufferError;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::PyCapsule;
use std::ptr;

/// The table of exchange functions of one array class.
pub(crate) struct ExchangeApi(&'static DLPackExchangeAPI);

impl ExchangeApi {
    /// Finds the exchange functions of `class`. A class may offer tables for several DLPack versions, of
    /// which this takes the one with the major version that we were compiled for.
    pub(crate) fn for_class(class: &Bound<'_, PyAny>) -> PyResult<Self> {
        let capsule = class.getattr(intern!(class.py(), "__dlpack_c_exchange_api__"))?;
        let mut next =
            capsule.cast::<PyCapsule>()?.pointer_checked(Some(c"dlpack_exchange_api"))?.as_ptr().cast();
        // SAFETY: DLPack specifies that a capsule with this name points to a linked list of tables. Each
        // table starts with a header, and lives as long as the process.
        while let Some(header) = unsafe { <*const DLPackExchangeAPIHeader>::as_ref(next) } {
            if header.version.major == DLPACK_MAJOR_VERSION {
                // SAFETY: a table with this major version has the layout of `DLPackExchangeAPI`.
                return Ok(Self(unsafe { &*next.cast() }));
            }
            next = header.prev_api;
        }
        Err(PyBufferError::new_err(format!("{class} has an unknown version of DLPack's exchange API")))
    }

    /// Returns the DLPack description of `array`, without synchronising any stream. The description's shape
    /// and strides are valid only until Python code runs.
    ///
    /// # Safety
    ///
    /// `array` must be an instance of the class that was passed to [`for_class`](Self::for_class).
    pub(crate) unsafe fn describe(&self, array: &Bound<'_, PyAny>) -> PyResult<DLTensor> {
        let describe = self.0.dltensor_from_py_object_no_sync.ok_or_else(missing_function_error)?;
        let mut tensor = DLTensor::default();
        // SAFETY: the caller guarantees that `array` is an instance of this table's class, and the GIL is
        // held.
        let status = unsafe { describe(array.as_ptr().cast(), &mut tensor) };
        if status == 0 { Ok(tensor) } else { Err(PyErr::fetch(array.py())) }
    }

    /// Returns the handle of the framework's current stream on `device`.
    pub(crate) fn current_stream(&self, py: Python<'_>, device: DLDevice) -> PyResult<usize> {
        let current = self.0.current_work_stream.ok_or_else(missing_function_error)?;
        let mut stream = ptr::null_mut();
        // SAFETY: the GIL is held, and `stream` is a valid output location.
        let status = unsafe { current(device.device_type, device.device_id, &mut stream) };
        if status == 0 { Ok(stream.expose_provenance()) } else { Err(PyErr::fetch(py)) }
    }
}

fn missing_function_error() -> PyErr {
    PyBufferError::new_err("the framework lacks a function of DLPack's exchange API")
}
