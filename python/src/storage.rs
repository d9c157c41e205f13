//! Checks that a torch tensor's storage still holds its elements. A program may have freed or shrunk the
//! storage, as FSDP does, and DLPack does not reveal that.

use crate::argument::Object;
use crate::array::{ImportedArray, element_span};
use crate::aten::stable_abi::TorchApi;
use crate::aten::tensor::{StorageExtent, Tensor};
use pyo3::exceptions::PyBufferError;
use pyo3::intern;
use pyo3::prelude::*;
use std::path::PathBuf;

/// Looks up the storages of torch tensors. This happens in every call on tensors, so the lookup avoids
/// running Python code.
#[pyclass(frozen, module = "cluster_topk._native")]
pub(crate) struct Storages {
    /// torch's C interface. `None` if it could not be loaded, as with versions before torch 2.10.
    torch: Option<&'static TorchApi>,
    /// `Tensor` and `Parameter`, the classes that are known not to override any method.
    plain_classes: [Py<PyAny>; 2],
    /// A function that returns the number of active torch function modes.
    function_modes: Py<PyAny>,
    /// A function that returns a context manager, within which subclasses and function modes do not intercept
    /// method calls.
    unobserved: Py<PyAny>,
}

#[pymethods]
impl Storages {
    /// `extension` is the path of torch's native module.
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
    /// Raises `BufferError` if the tensor's storage does not hold all of its elements.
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

    /// Reads the extent of the tensor's storage through torch's C interface if possible, and otherwise
    /// through the tensor's methods.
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
        // Bypass subclasses and modes. A subclass may reject or record the method calls, and a mode such as
        // `torch.device` would run Python code for each of them.
        let context = self.unobserved.bind(py).call0()?;
        context.call_method0(intern!(py, "__enter__"))?;
        let storage = storage_via_methods(tensor);
        context.call_method1(intern!(py, "__exit__"), (py.None(), py.None(), py.None()))?;
        storage
    }
}

/// Reads the storage's extent through the tensor's Python methods, which are implemented in C++.
fn storage_via_methods(tensor: &Object<'_>) -> PyResult<StorageExtent> {
    let py = tensor.py();
    let storage = tensor.call_method0(intern!(py, "untyped_storage"))?;
    Ok(StorageExtent {
        bytes: storage.call_method0(intern!(py, "nbytes"))?.extract()?,
        offset: tensor.call_method0(intern!(py, "storage_offset"))?.extract()?,
    })
}
