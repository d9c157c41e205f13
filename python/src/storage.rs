//! Whether the storage of a tensor holds its elements. DLPack does not tell, and a program may have freed or
//! shrunk it, as FSDP does.

use crate::argument::Object;
use crate::array::{ImportedArray, element_span};
use crate::aten::stable_abi::TorchApi;
use crate::aten::tensor::{StorageExtent, Tensor};
use pyo3::exceptions::PyBufferError;
use pyo3::intern;
use pyo3::prelude::*;
use std::path::PathBuf;

/// Finds the storages of tensors. Every call asks, so no Python code runs for that.
#[pyclass(frozen, module = "cluster_topk._native")]
pub(crate) struct Storages {
    /// None before torch 2.10.
    torch: Option<&'static TorchApi>,
    /// Those whose methods are torch's own.
    plain_classes: [Py<PyAny>; 2],
    /// Returns how many function modes are on.
    function_modes: Py<PyAny>,
    /// Makes a context in which no subclass and no function mode sees a method's call.
    unobserved: Py<PyAny>,
}

#[pymethods]
impl Storages {
    /// `extension` is the file of torch's native module.
    #[new]
    fn new(
        extension: PathBuf,
        plain_classes: [Py<PyAny>; 2],
        function_modes: Py<PyAny>,
        unobserved: Py<PyAny>,
    ) -> Self {
        Self { torch: TorchApi::get_or_load(&extension).ok(), plain_classes, function_modes, unobserved }
    }
}

impl Storages {
    /// Refuses a tensor that lacks memory.
    pub(crate) fn check_storage(&self, array: &ImportedArray<'_>) -> PyResult<()> {
        let ImportedArray { name, object, address, shape, strides, dtype, .. } = array;
        if shape.contains(&0) {
            return Ok(());
        }
        let storage = self.storage_of(object)?;
        if element_span(shape, strides).is_some_and(|(span, _)| storage.contains_span(*address, span, *dtype))
        {
            return Ok(());
        }
        let text = format!("{name} has elements, but no memory: its storage has been freed, or is too small");
        Err(PyBufferError::new_err(text))
    }

    fn storage_of(&self, tensor: &Object<'_>) -> PyResult<StorageExtent> {
        if let Some(storage) =
            self.torch.and_then(|torch| Tensor::from_pyobject(torch, tensor)?.storage().ok())
        {
            return Ok(storage);
        }
        let py = tensor.py();
        let is_plain = self.plain_classes.iter().any(|class| tensor.get_type().is(class));
        if is_plain && !self.function_modes.bind(py).call0()?.is_truthy()? {
            return storage_via_methods(tensor);
        }
        // A subclass may refuse the methods, or record them. A mode, such as `torch.device`, runs Python code
        // for each.
        let context = self.unobserved.bind(py).call0()?;
        context.call_method0(intern!(py, "__enter__"))?;
        let storage = storage_via_methods(tensor);
        context.call_method1(intern!(py, "__exit__"), (py.None(), py.None(), py.None()))?;
        storage
    }
}

/// These methods are written in C++.
fn storage_via_methods(tensor: &Object<'_>) -> PyResult<StorageExtent> {
    let py = tensor.py();
    let storage = tensor.call_method0(intern!(py, "untyped_storage"))?;
    Ok(StorageExtent {
        bytes: storage.call_method0(intern!(py, "nbytes"))?.extract()?,
        offset: tensor.call_method0(intern!(py, "storage_offset"))?.extract()?,
    })
}
