//! The arrays of one call. They are of one framework and on one device; `_frameworks/base.py` has the methods
//! that are called here.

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

/// What errors call an array that the framework has made for the call.
const NEW_ARRAY_NAME: &str = "a new array";

pub(crate) struct Framework<'py> {
    importer: ArrayImporter<'py>,
    /// The first array of the call. New ones are made on its device.
    first_array: Bound<'py, PyAny>,
    pub(crate) device: Device,
    /// The handle of the framework's current stream on that device.
    pub(crate) stream: usize,
}

/// How arrays get here, in either case without a synchronisation.
struct ArrayImporter<'py> {
    adapter: Bound<'py, PyAny>,
    /// The class of the framework's arrays.
    array_class: Bound<'py, PyAny>,
    export_method: ExportMethod<'py>,
    /// Only torch has arrays whose memory a program can take away.
    storages: Option<Bound<'py, Storages>>,
}

enum ExportMethod<'py> {
    /// That of the class.
    ExchangeApi(ExchangeApi),
    /// A function that returns a capsule.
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
        // Not `isinstance`, which believes a mock's `__class__`.
        let (given, required) = (object.get_type(), &self.array_class);
        if !given.is(required) {
            if !given.is_subclass(required)? {
                return Err(PyTypeError::new_err(format!("{name} is of {given}: it must be of {required}")));
            }
            let inner = self.adapter.call_method1(intern!(object.py(), "unwrapped"), (name, object))?;
            if !inner.is(object) {
                return self.import_without_storage_check(name, &inner, allowed);
            }
        }
        // The framework's own error names no argument, and may come with kilobytes of C++ frames.
        let explained = |error: PyErr| match self.adapter.call_method1("refusal", (name, object, error)) {
            Ok(refusal) => PyErr::from_value(refusal),
            Err(error) => error,
        };
        match &self.export_method {
            ExportMethod::ExchangeApi(exchange) => {
                // SAFETY: it is an instance of the class.
                let tensor = unsafe { exchange.describe(object) }.map_err(explained)?;
                // SAFETY: shape and strides are copied before Python code runs.
                ImportedArray::new(name, object, unsafe { TensorRef::from_raw(&tensor) }, allowed)
            }
            ExportMethod::Capsule(export) => {
                let (capsule, is_read_only) = match export.call1((object,)) {
                    Ok(capsule) => (capsule, false),
                    Err(error) => match self.adapter.call_method1("export_read_only", (object,)) {
                        Ok(capsule) if !capsule.is_none() => (capsule, true),
                        _ => return Err(explained(error)),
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

/// An array with the memory that the engine uses for it.
pub(crate) struct ContiguousArray<'py> {
    pub(crate) array: Array<'py>,
    pub(crate) buffer: Buffer,
}

impl<'py> Framework<'py> {
    /// The framework of a call, and its first array, which `adapter` was chosen for.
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
                // The ordinal came from DLPack, so it fits.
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

    /// A further array of the call, whose elements have one of the `allowed` types.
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

    /// An array that the caller has given for a result.
    pub(crate) fn import_output(
        &self,
        name: &'static str,
        object: Bound<'py, PyAny>,
        shape: &[usize],
        allowed: &[KeyType],
    ) -> PyResult<Array<'py>> {
        let array = self.import(name, object, allowed)?;
        array.check_shape(shape)?;
        let repeats = shape.iter().zip(&array.strides).any(|(&length, &stride)| length > 1 && stride == 0);
        if array.is_read_only || repeats && !shape.contains(&0) {
            return Err(PyValueError::new_err(format!("{name} is read-only or broadcast")));
        }
        Ok(array)
    }

    /// The one of `allowed` that a dtype of the framework stands for.
    pub(crate) fn parse_dtype(&self, given: Argument<'py>, allowed: &[KeyType]) -> PyResult<KeyType> {
        let name = self.call_adapter(intern!(self.py(), "dtype_name"), (&given.value,));
        let value = name.map_err(|_| given.wrong_type_error("a dtype of the framework of the arrays"))?;
        Argument { value, ..given }.parse_choice(allowed, dtype::name)
    }

    /// A copy with elements of another type.
    pub(crate) fn convert_dtype(&self, array: &Array<'py>, to: KeyType) -> PyResult<Array<'py>> {
        let copy = self.call_adapter(intern!(self.py(), "converted"), (&array.object, dtype::name(to)))?;
        self.import(array.name, copy, &[to])
    }

    /// Ids of uint32 as int64, with −1 for their empty places.
    pub(crate) fn to_signed_ids(&self, ids: &Array<'py>) -> PyResult<Array<'py>> {
        self.import(
            ids.name,
            self.call_adapter(intern!(self.py(), "signed_ids"), (&ids.object,))?,
            &[KeyType::I64],
        )
    }

    /// What `clamp_to_page_table` of `_arguments/rows.py` returns.
    pub(crate) fn clamp_to_page_table(
        &self,
        options: &Bound<'py, PyDict>,
        rows: &[usize],
        slots: usize,
    ) -> PyResult<(Option<Object<'py>>, Object<'py>)> {
        self.call_adapter(intern!(self.py(), "rows_in_pages"), (&self.first_array, options, rows, slots))?
            .extract()
    }

    /// What `row_starts` of `_arguments/rows.py` returns.
    pub(crate) fn row_starts(&self, dimensions: &[(usize, usize)], dtype: KeyType) -> PyResult<Array<'py>> {
        let starts = self.call_adapter(
            intern!(self.py(), "row_starts"),
            (&self.first_array, dimensions, dtype::name(dtype)),
        )?;
        self.import(NEW_ARRAY_NAME, starts, &[dtype])
    }

    /// An array of the numbers in a list.
    pub(crate) fn array_from_list(&self, list: &Argument<'py>, dtype: KeyType) -> PyResult<Object<'py>> {
        self.call_adapter(
            intern!(self.py(), "listed"),
            (&self.first_array, list.name, &list.value, dtype::name(dtype)),
        )
    }

    /// The contract that was `asked` for, or a stronger one if the framework needs a second call to give the
    /// same items in the same order. The CPU engine gives that under any contract. `for_unsorted` takes the
    /// place of an order that is left open.
    pub(crate) fn reproducible_contract(
        &self,
        asked: Contract,
        for_unsorted: OutputOrdering,
    ) -> PyResult<Contract> {
        let mut repeating = asked;
        if asked.determinism == Determinism::NotGuaranteed && asked.tie_break == TieBreak::Unspecified {
            repeating.determinism = Determinism::RunToRun;
        }
        repeating.ordering = match asked.ordering {
            OutputOrdering::Unsorted => for_unsorted,
            OutputOrdering::Sorted => OutputOrdering::StableSorted,
            fixed => fixed,
        };
        if repeating == asked || self.device == Device::Cpu {
            return Ok(asked);
        }
        let must_repeat =
            self.call_adapter(intern!(self.py(), "must_repeat"), (&self.first_array,))?.is_truthy()?;
        Ok(if must_repeat { repeating } else { asked })
    }

    /// A mask that is not known to be right: the words for booleans, or the mask itself if it has the words
    /// that its rows need.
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

    /// The array that is `given` for a result of booleans, or a new one.
    pub(crate) fn boolean_output(
        &self,
        given: Option<Argument<'py>>,
        shape: &[usize],
    ) -> PyResult<Argument<'py>> {
        match given {
            Some(out) if out.value.is_instance(&self.importer.array_class)? => Ok(out),
            Some(out) => Err(out.wrong_type_error(&format!("of {}", self.importer.array_class))),
            None => {
                let arguments =
                    (&self.first_array, PyTuple::new(self.py(), shape)?, "bool", self.py().None());
                Ok(Argument::new("out", self.call_adapter(intern!(self.py(), "allocate"), arguments)?))
            }
        }
    }

    /// A view of booleans as uint8.
    pub(crate) fn view_bools_as_bytes(&self, flags: &Argument<'py>) -> PyResult<Object<'py>> {
        self.call_adapter(intern!(self.py(), "bytes_of_flags"), (&self.first_array, flags.name, &flags.value))
    }

    /// A new array from the framework's allocator, full of `value` if there is one.
    pub(crate) fn allocate(
        &self,
        shape: &[usize],
        dtype: KeyType,
        value: Option<&Bound<'py, PyAny>>,
    ) -> PyResult<ContiguousArray<'py>> {
        let py = self.py();
        let lengths = PyTuple::new(py, shape)?;
        let new = match (value, self.device, &self.importer.export_method) {
            (None, device, ExportMethod::ExchangeApi(_)) => {
                let stride = |dim: usize| {
                    shape[dim + 1..].iter().fold(1usize, |all, &one| all.saturating_mul(one.max(1)))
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
                (&self.first_array, lengths, dtype::name(dtype), value),
            ),
        };
        self.import_new_array(new?, shape, dtype)
    }

    /// Allocates a result with the shape of `array` and the dtype of the given name. In torch, the result also
    /// has the memory format of `array`.
    pub(crate) fn allocate_like(&self, array: &Array<'py>, dtype: &str) -> PyResult<Object<'py>> {
        self.call_adapter(intern!(self.py(), "allocate_like"), (&array.object, dtype))
    }

    /// A contiguous copy.
    pub(crate) fn contiguous_copy(&self, array: &Array<'py>) -> PyResult<ContiguousArray<'py>> {
        let copy =
            self.call_adapter(intern!(self.py(), "converted"), (&array.object, dtype::name(array.dtype)))?;
        self.import_new_array(copy, &array.shape, array.dtype)
    }

    /// A copy whose rows have this `length`, and end in `value`.
    pub(crate) fn pad_rows(&self, array: &Object<'py>, length: usize, value: i32) -> PyResult<Object<'py>> {
        self.call_adapter(intern!(self.py(), "padded"), (array, length, value))
    }

    /// The array if it is contiguous, else a copy.
    pub(crate) fn make_contiguous(&self, array: Array<'py>) -> PyResult<ContiguousArray<'py>> {
        match array.contiguous_buffer {
            Some(buffer) => Ok(ContiguousArray { array, buffer }),
            None => self.contiguous_copy(&array),
        }
    }

    /// A view in which dimension `dim` is the last.
    pub(crate) fn move_dim_last(&self, array: &Array<'py>, dim: usize) -> PyResult<Array<'py>> {
        let view = self.call_adapter(intern!(self.py(), "moved_last"), (&array.object, dim))?;
        self.import(array.name, view, &[array.dtype])
    }

    /// A view of the first row along the last dimension. The array is not empty.
    pub(crate) fn first_row(&self, array: &Array<'py>) -> PyResult<Array<'py>> {
        let view = self.call_adapter(intern!(self.py(), "first_row"), (&array.object,))?;
        let row = self.import(array.name, view, &[array.dtype])?;
        // A subclass or a mode of torch can change what indexing does.
        row.check_shape(&array.shape[array.shape.len() - 1..])?;
        Ok(row)
    }

    /// A view of a new array of one dimension, which keeps that alive. The `strides` count elements.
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

    pub(crate) fn assign(&self, to: &Array<'py>, from: &Array<'py>) -> PyResult<()> {
        self.call_adapter(intern!(self.py(), "assign"), (&to.object, &from.object)).map(drop)
    }

    /// Checks an array that the framework has made, since a subclass or a mode of torch can change what it
    /// does.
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
