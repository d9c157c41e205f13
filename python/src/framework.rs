//! Imports, allocates and copies the arrays of one call. All of them belong to the same framework (torch,
//! NumPy or CuPy) and are on the same device.
//!
//! Most of the work is done by the framework's *adapter*, a Python object whose methods `_frameworks/base.py`
//! documents.

use crate::argument::{Argument, Object};
use crate::array::{Array, Device, ImportedArray};
use crate::buffer::Buffer;
use crate::dtype;
use crate::exchange::ExchangeApi;
use crate::inputs::MaskedKeys;
use crate::storage::Storages;
use cluster_topk::KeyType;
use cluster_topk::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
use dlpark::ffi::{DLDevice, DLDeviceType};
use dlpark::python::from_dlpack;
use dlpark::{DlpackFlags, TensorRef};
use pyo3::call::PyCallArgs;
use pyo3::exceptions::{PyBufferError, PyTypeError, PyValueError};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyString, PyTuple};

/// The name in error messages of an array that was allocated during the call. An array with this name also
/// skips the check of its storage.
const NEW_ARRAY_NAME: &str = "a new array";

/// The framework, device and stream of one call.
pub(crate) struct Framework<'py> {
    importer: ArrayImporter<'py>,
    /// The call's first array argument. New arrays are allocated on its device.
    first_array: Bound<'py, PyAny>,
    pub(crate) device: Device,
    /// The handle of the framework's current stream on `device`, or 0 on the CPU.
    pub(crate) stream: usize,
}

/// Imports a framework's arrays through DLPack, without synchronising any stream.
struct ArrayImporter<'py> {
    adapter: Bound<'py, PyAny>,
    /// The framework's array class, such as `torch.Tensor`.
    array_class: Bound<'py, PyAny>,
    export_method: ExportMethod<'py>,
    /// Checks that an array still has its memory. Only torch needs this, because its storages can be freed.
    storages: Option<Bound<'py, Storages>>,
}

/// How a framework exports its arrays.
enum ExportMethod<'py> {
    /// Through the array class's DLPack C exchange API.
    ExchangeApi(ExchangeApi),
    /// Through a Python function that returns a DLPack capsule.
    Capsule(Bound<'py, PyAny>),
}

impl<'py> ArrayImporter<'py> {
    fn from_adapter(adapter: &Bound<'py, PyAny>) -> PyResult<Self> {
        let array_class = adapter.getattr(intern!(adapter.py(), "array"))?;
        let export = adapter.getattr(intern!(adapter.py(), "export"))?;
        let export_method = if export.is_none() {
            ExportMethod::ExchangeApi(ExchangeApi::for_class(&array_class)?)
        } else {
            ExportMethod::Capsule(export)
        };
        let storages = adapter.getattr(intern!(adapter.py(), "storages"))?.extract()?;
        Ok(Self { adapter: adapter.clone(), array_class, export_method, storages })
    }

    fn import(
        &self,
        name: &'static str,
        object: &Bound<'py, PyAny>,
        allowed: &[KeyType],
    ) -> PyResult<Array<'py>> {
        let array = self.import_without_storage_check(name, object, allowed)?;
        if let Some(storages) = &self.storages
            && name != NEW_ARRAY_NAME
        {
            storages.get().check_storage(&array)?;
        }
        Ok(array)
    }

    fn import_without_storage_check(
        &self,
        name: &'static str,
        object: &Bound<'py, PyAny>,
        allowed: &[KeyType],
    ) -> PyResult<Array<'py>> {
        // Avoid `isinstance`, which trusts the `__class__` attribute. A mock object can fake that attribute.
        let (class, required) = (object.get_type(), &self.array_class);
        if !class.is(required) {
            if !class.is_subclass(required)? {
                return Err(PyTypeError::new_err(format!("{name} is of {class}: it must be of {required}")));
            }
            // An instance of a subclass may be a mere wrapper around the array that has the memory.
            let inner = self.adapter.call_method1(intern!(object.py(), "unwrapped"), (name, object))?;
            if !inner.is(object) {
                return self.import_without_storage_check(name, &inner, allowed);
            }
        }
        // Replace the framework's error, which does not name the argument and may hold a long C++ backtrace.
        let explain_error = |error: PyErr| match self.adapter.call_method1("refusal", (name, object, error)) {
            Ok(exception) => PyErr::from_value(exception),
            Err(error) => error,
        };
        match &self.export_method {
            ExportMethod::ExchangeApi(exchange) => {
                // SAFETY: the check above has shown that `object` is an instance of `array_class`, which is
                // the class that `exchange` was created for.
                let tensor = unsafe { exchange.describe(object) }.map_err(explain_error)?;
                // SAFETY: the shape and strides stay valid until Python code runs, and `ImportedArray::new`
                // copies them before that.
                ImportedArray::new(name, object, unsafe { TensorRef::from_raw(&tensor) }, allowed)
            }
            ExportMethod::Capsule(export) => {
                // `export` may reject an array only because it is read-only. The adapter's `export_read_only`
                // handles that case, and returns `None` for any other.
                let (capsule, is_read_only) = match export.call1((object,)) {
                    Ok(capsule) => (capsule, false),
                    Err(error) => match self.adapter.call_method1("export_read_only", (object,)) {
                        Ok(capsule) if !capsule.is_none() => (capsule, true),
                        _ => return Err(explain_error(error)),
                    },
                };
                let export = from_dlpack(capsule.as_borrowed(), None, None)?;
                let mut array = ImportedArray::new(name, object, export.validate(), allowed)?;
                array.is_read_only = is_read_only || export.flags().contains(DlpackFlags::READ_ONLY);
                array.dlpack_export = Some(export);
                Ok(array)
            }
        }
    }
}

/// A contiguous array and its memory.
pub(crate) struct ContiguousArray<'py> {
    pub(crate) array: Array<'py>,
    pub(crate) buffer: Buffer,
}

impl<'py> Framework<'py> {
    /// Imports `first`, the call's first array, and returns it together with its framework. `adapter` must be
    /// the adapter for `first`, and the dtype must be one of `allowed`.
    pub(crate) fn from_first_array(
        adapter: &Bound<'py, PyAny>,
        name: &'static str,
        first: &Bound<'py, PyAny>,
        allowed: &[KeyType],
    ) -> PyResult<(Self, Array<'py>)> {
        let py = adapter.py();
        let importer = ArrayImporter::from_adapter(adapter)?;
        let array = importer.import(name, first, allowed)?;
        let stream = match (array.device, &importer.export_method) {
            (Device::Cpu, _) => 0,
            (Device::Gpu(ordinal), ExportMethod::ExchangeApi(exchange)) => {
                // The cast is lossless, because the ordinal came from a DLPack `device_id`.
                exchange.current_stream(
                    py,
                    DLDevice { device_type: DLDeviceType::CUDA, device_id: ordinal as i32 },
                )?
            }
            (_, ExportMethod::Capsule(_)) => {
                adapter.call_method1(intern!(py, "stream"), (first,))?.extract()?
            }
        };
        Ok((Self { importer, first_array: first.clone(), device: array.device, stream }, array))
    }

    pub(crate) fn py(&self) -> Python<'py> {
        self.first_array.py()
    }

    fn call_adapter(
        &self,
        method: &Bound<'py, PyString>,
        arguments: impl PyCallArgs<'py>,
    ) -> PyResult<Object<'py>> {
        self.importer.adapter.call_method1(method, arguments)
    }

    /// Imports another array of the call. It must be on the call's device, and its dtype must be one of
    /// `allowed`.
    pub(crate) fn import(
        &self,
        name: &'static str,
        object: Bound<'py, PyAny>,
        allowed: &[KeyType],
    ) -> PyResult<Array<'py>> {
        let array = self.importer.import(name, &object, allowed)?;
        if array.device != self.device {
            let (given, required) = (array.device, self.device);
            return Err(PyValueError::new_err(format!("{name} is on {given}: it must be on {required}")));
        }
        Ok(array)
    }

    /// Imports an array that will receive a result. It must be writable, and have the given `shape`.
    pub(crate) fn import_output(
        &self,
        name: &'static str,
        object: Bound<'py, PyAny>,
        shape: &[usize],
        allowed: &[KeyType],
    ) -> PyResult<Array<'py>> {
        let array = self.import(name, object, allowed)?;
        array.check_shape(shape)?;
        let is_broadcast =
            shape.iter().zip(&array.strides).any(|(&length, &stride)| length > 1 && stride == 0);
        if array.is_read_only || is_broadcast && !shape.contains(&0) {
            return Err(PyValueError::new_err(format!("{name} is read-only or broadcast")));
        }
        Ok(array)
    }

    /// Converts one of the framework's dtype objects to a [`KeyType`], which must be one of `allowed`.
    pub(crate) fn parse_dtype(&self, argument: Argument<'py>, allowed: &[KeyType]) -> PyResult<KeyType> {
        let name = self.call_adapter(intern!(self.py(), "dtype_name"), (&argument.value,));
        let value = name.map_err(|_| argument.wrong_type_error("a dtype of the framework of the arrays"))?;
        Argument { value, ..argument }.parse_choice(allowed, dtype::name)
    }

    /// Returns a contiguous copy of `array`, converted to the dtype `to`.
    pub(crate) fn convert_dtype(&self, array: &Array<'py>, to: KeyType) -> PyResult<Array<'py>> {
        let copy = self.call_adapter(intern!(self.py(), "converted"), (&array.object, dtype::name(to)))?;
        self.import(array.name, copy, &[to])
    }

    /// Converts uint32 ids to int64. The padding id `u32::MAX` becomes −1.
    pub(crate) fn to_signed_ids(&self, ids: &Array<'py>) -> PyResult<Array<'py>> {
        self.import(
            ids.name,
            self.call_adapter(intern!(self.py(), "signed_ids"), (&ids.object,))?,
            &[KeyType::I64],
        )
    }

    /// Shortens each row so that its indices, plus the `index_offsets` in `options`, stay below `slots`, the
    /// number of keys that its page table covers. The work is done by `rows_in_pages` in
    /// `_arguments/rows.py`.
    ///
    /// Returns `(Some(begins), ends)` for ragged rows, and `(None, lengths)` for other rows.
    pub(crate) fn clamp_to_page_table(
        &self,
        options: &Bound<'py, PyDict>,
        batch_shape: &[usize],
        slots: usize,
    ) -> PyResult<(Option<Object<'py>>, Object<'py>)> {
        self.call_adapter(
            intern!(self.py(), "rows_in_pages"),
            (&self.first_array, options, batch_shape, slots),
        )?
        .extract()
    }

    /// Returns a new array with the position of each row's first key in a strided view. `dimensions` has the
    /// `(count, pitch)` of each batch dimension, innermost first. The positions have the same unit as those
    /// pitches.
    pub(crate) fn row_starts(&self, dimensions: &[(usize, usize)], dtype: KeyType) -> PyResult<Array<'py>> {
        let starts = self.call_adapter(
            intern!(self.py(), "row_starts"),
            (&self.first_array, dimensions, dtype::name(dtype)),
        )?;
        self.import(NEW_ARRAY_NAME, starts, &[dtype])
    }

    /// Converts a Python list or tuple to an array on the call's device.
    pub(crate) fn array_from_list(&self, list: &Argument<'py>, dtype: KeyType) -> PyResult<Object<'py>> {
        self.call_adapter(
            intern!(self.py(), "listed"),
            (&self.first_array, list.name, &list.value, dtype::name(dtype)),
        )
    }

    /// Strengthens the `requested` contract if the framework needs a repeated call to return the same items
    /// in the same order, as torch's activation checkpointing does. Unsorted output then gets the order
    /// `order_if_unsorted`, and a sort becomes stable.
    ///
    /// The CPU engine is reproducible under every contract, so on the CPU this returns `requested`.
    pub(crate) fn reproducible_contract(
        &self,
        requested: Contract,
        order_if_unsorted: OutputOrdering,
    ) -> PyResult<Contract> {
        let mut reproducible = requested;
        if requested.determinism == Determinism::NotGuaranteed && requested.tie_break == TieBreak::Unspecified
        {
            reproducible.determinism = Determinism::RunToRun;
        }
        reproducible.ordering = match requested.ordering {
            OutputOrdering::Unsorted => order_if_unsorted,
            OutputOrdering::Sorted => OutputOrdering::StableSorted,
            fixed => fixed,
        };
        if reproducible == requested || self.device == Device::Cpu {
            return Ok(requested);
        }
        let must_be_reproducible =
            self.call_adapter(intern!(self.py(), "must_repeat"), (&self.first_array,))?.is_truthy()?;
        Ok(if must_be_reproducible { reproducible } else { requested })
    }

    /// Converts a mask to packed 32-bit words, with `mask_words` in `_arguments/masks.py`. Booleans are
    /// packed. A mask that is already packed is checked for its width, and returned unchanged.
    ///
    /// If the rows of the packed mask overlap in one flat array of words, the result is an `Overlapping`
    /// tuple from `_arguments/shifted.py` instead of an array.
    pub(crate) fn mask_words(
        &self,
        mask: &Object<'py>,
        MaskedKeys { shape, dim, options }: MaskedKeys<'_, 'py>,
        has_row_map: bool,
    ) -> PyResult<Object<'py>> {
        self.call_adapter(
            intern!(self.py(), "mask_words"),
            (&self.first_array, mask, shape, dim, has_row_map, options),
        )
    }

    /// Returns a uint8 view of `mask` if it is a boolean array on a GPU, and otherwise `None`. A boolean
    /// array is first checked to fit keys of this `shape`, with rows along `dim`.
    pub(crate) fn mask_bytes(
        &self,
        mask: &Object<'py>,
        shape: &[usize],
        dim: usize,
    ) -> PyResult<Option<Object<'py>>> {
        let bytes = self.call_adapter(intern!(self.py(), "mask_bytes"), (mask, shape, dim))?;
        Ok((!bytes.is_none()).then_some(bytes))
    }

    /// Returns the array for a boolean result: `provided` if the caller has passed one, and otherwise a new
    /// array.
    pub(crate) fn boolean_output(
        &self,
        provided: Option<Argument<'py>>,
        shape: &[usize],
    ) -> PyResult<Argument<'py>> {
        match provided {
            Some(out) if out.value.is_instance(&self.importer.array_class)? => Ok(out),
            Some(out) => Err(out.wrong_type_error(&format!("of {}", self.importer.array_class))),
            None => {
                let arguments =
                    (&self.first_array, PyTuple::new(self.py(), shape)?, "bool", self.py().None());
                Ok(Argument::new("out", self.call_adapter(intern!(self.py(), "allocate"), arguments)?))
            }
        }
    }

    /// Returns a uint8 view of a boolean array.
    pub(crate) fn view_bools_as_bytes(&self, flags: &Argument<'py>) -> PyResult<Object<'py>> {
        self.call_adapter(intern!(self.py(), "bytes_of_flags"), (&self.first_array, flags.name, &flags.value))
    }

    /// Allocates a contiguous array with the framework's allocator, and fills it with `fill` if that is
    /// given.
    pub(crate) fn allocate(
        &self,
        shape: &[usize],
        dtype: KeyType,
        fill: Option<&Bound<'py, PyAny>>,
    ) -> PyResult<ContiguousArray<'py>> {
        let py = self.py();
        let lengths = PyTuple::new(py, shape)?;
        let object = match (fill, self.device, &self.importer.export_method) {
            // A framework with the exchange API may have a faster way to allocate, which needs explicit
            // strides and a device.
            (None, device, ExportMethod::ExchangeApi(_)) => {
                let stride = |dim: usize| {
                    shape[dim + 1..]
                        .iter()
                        .fold(1usize, |product, &length| product.saturating_mul(length.max(1)))
                };
                let strides = PyTuple::new(py, (0..shape.len()).map(stride))?;
                let gpu = if let Device::Gpu(ordinal) = device { Some(ordinal) } else { None };
                self.call_adapter(
                    intern!(py, "empty"),
                    (&self.first_array, gpu, lengths, strides, dtype::name(dtype)),
                )
            }
            _ => self.call_adapter(
                intern!(py, "allocate"),
                (&self.first_array, lengths, dtype::name(dtype), fill),
            ),
        };
        self.import_new_array(object?, shape, dtype)
    }

    /// Allocates a result with the shape of `array` and the dtype of the given name. In torch, the result
    /// also has the memory format of `array`.
    pub(crate) fn allocate_like(&self, array: &Array<'py>, dtype: &str) -> PyResult<Object<'py>> {
        self.call_adapter(intern!(self.py(), "allocate_like"), (&array.object, dtype))
    }

    pub(crate) fn contiguous_copy(&self, array: &Array<'py>) -> PyResult<ContiguousArray<'py>> {
        let copy =
            self.call_adapter(intern!(self.py(), "converted"), (&array.object, dtype::name(array.dtype)))?;
        self.import_new_array(copy, &array.shape, array.dtype)
    }

    /// Returns a copy of `array` whose rows are padded with `value` to `length` elements.
    pub(crate) fn pad_rows(&self, array: &Object<'py>, length: usize, value: i32) -> PyResult<Object<'py>> {
        self.call_adapter(intern!(self.py(), "padded"), (array, length, value))
    }

    /// Returns `array` itself if it is contiguous, and otherwise a contiguous copy.
    pub(crate) fn make_contiguous(&self, array: Array<'py>) -> PyResult<ContiguousArray<'py>> {
        match array.contiguous_buffer {
            Some(buffer) => Ok(ContiguousArray { array, buffer }),
            None => self.contiguous_copy(&array),
        }
    }

    /// Returns a view of `array` with dimension `dim` moved to the end.
    pub(crate) fn move_dim_last(&self, array: &Array<'py>, dim: usize) -> PyResult<Array<'py>> {
        let view = self.call_adapter(intern!(self.py(), "moved_last"), (&array.object, dim))?;
        self.import(array.name, view, &[array.dtype])
    }

    /// Returns a view of the first row along the last dimension. `array` must not be empty.
    pub(crate) fn first_row(&self, array: &Array<'py>) -> PyResult<Array<'py>> {
        let view = self.call_adapter(intern!(self.py(), "first_row"), (&array.object,))?;
        let row = self.import(array.name, view, &[array.dtype])?;
        // A tensor subclass or a torch function or dispatch mode can change what indexing returns.
        row.check_shape(&array.shape[array.shape.len() - 1..])?;
        Ok(row)
    }

    /// Returns a strided view of `array`, which must be newly allocated and one-dimensional. The view keeps
    /// `array` alive. `strides` are in elements.
    pub(crate) fn as_strided(
        &self,
        array: &Array<'py>,
        shape: &[usize],
        strides: &[usize],
    ) -> PyResult<Array<'py>> {
        let py = self.py();
        let arguments = (&array.object, PyTuple::new(py, shape)?, PyTuple::new(py, strides)?);
        self.import(array.name, self.call_adapter(intern!(py, "strided"), arguments)?, &[array.dtype])
    }

    /// Copies the elements of `from` into `to`, which must have the same shape.
    pub(crate) fn assign(&self, to: &Array<'py>, from: &Array<'py>) -> PyResult<()> {
        self.call_adapter(intern!(self.py(), "assign"), (&to.object, &from.object)).map(drop)
    }

    /// Imports an array that the framework has just allocated. Its shape, dtype and layout are still checked,
    /// because a tensor subclass or a torch function or dispatch mode can change what an allocation returns.
    fn import_new_array(
        &self,
        object: Bound<'py, PyAny>,
        shape: &[usize],
        dtype: KeyType,
    ) -> PyResult<ContiguousArray<'py>> {
        let array = self.import_output(NEW_ARRAY_NAME, object, shape, &[dtype])?;
        let buffer =
            array.contiguous_buffer.ok_or_else(|| PyBufferError::new_err("a new array is not contiguous"))?;
        Ok(ContiguousArray { array, buffer })
    }
}
