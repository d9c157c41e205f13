//! Parses scalar, boolean and string arguments.
//!
//! Ordinary Python values are read here. Anything else goes to `_arguments/scalars.py`, which converts or
//! rejects it. The call paths that check their arguments in Python use the same code, so all paths behave
//! alike.

use cluster_topk::in_default_float_mode;
use pyo3::exceptions::{PyKeyError, PyTypeError, PyValueError};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyDict, PyFloat, PyInt, PyString};

pub(crate) type Object<'py> = Bound<'py, PyAny>;

/// An argument's value, with its name for error messages.
pub(crate) struct Argument<'py> {
    pub(crate) name: &'static str,
    pub(crate) value: Object<'py>,
}

impl<'py> Argument<'py> {
    pub(crate) const fn new(name: &'static str, value: Object<'py>) -> Self {
        Self { name, value }
    }

    /// Reads an integer that fits in an `i64` or a `u64`.
    pub(crate) fn to_integer(&self) -> PyResult<i128> {
        let read = |value: &Object<'py>| {
            value.extract::<i64>().map(i128::from).or_else(|_| value.extract::<u64>().map(i128::from))
        };
        if self.may_be_scalar()?
            && let Ok(integer) = read(&self.value)
        {
            return Ok(integer);
        }
        // The Python function `bits` converts the value to a signed or unsigned 64-bit integer, or raises the
        // error.
        read(&self.convert_in_python("bits")?)
    }

    /// Reads a non-negative integer.
    pub(crate) fn to_usize(&self) -> PyResult<usize> {
        let name = self.name;
        let value = self.to_integer()?;
        usize::try_from(value)
            .map_err(|_| PyValueError::new_err(format!("{name} is {value}: it must not be negative")))
    }

    pub(crate) fn to_f64(&self) -> PyResult<f64> {
        // Read only Python's own numbers here. A NumPy float32 would convert itself in the thread's
        // floating-point mode, so it goes to `scalars.py` like any other type.
        if self.is_python_number()
            && let Ok(number) = self.value.extract()
        {
            return Ok(number);
        }
        self.convert_in_python("number")?.extract()
    }

    /// Reads a number, and rounds it to the nearest `f32` regardless of the thread's floating-point mode.
    pub(crate) fn to_f32(&self) -> PyResult<f32> {
        let double = self.to_f64()?;
        Ok(in_default_float_mode(|| double as f32))
    }

    pub(crate) fn to_bool(&self) -> PyResult<bool> {
        self.value.extract().or_else(|_| self.convert_in_python("flag")?.extract())
    }

    /// Returns false for booleans and arrays. They must not be read directly, because Python would convert
    /// both to a number, even a masked array whose only element is masked out.
    fn may_be_scalar(&self) -> PyResult<bool> {
        let value = &self.value;
        Ok(self.is_python_number()
            || value.extract::<bool>().is_err() && !value.hasattr(intern!(value.py(), "__len__"))?)
    }

    /// Returns whether the value is an `int` or a `float`, and not a `bool`.
    fn is_python_number(&self) -> bool {
        let value = &self.value;
        value.is_instance_of::<PyInt>() && !value.is_instance_of::<PyBool>()
            || value.is_instance_of::<PyFloat>()
    }

    /// Converts the value with the function of the given name in `_arguments/scalars.py`.
    #[cold]
    fn convert_in_python(&self, function: &str) -> PyResult<Object<'py>> {
        self.value
            .py()
            .import("cluster_topk._arguments.scalars")?
            .call_method1(function, (self.name, &self.value))
    }

    /// Reads a string, and returns the element of `choices` for which `name_of` returns that string. A value
    /// that is not a string is converted with `str`.
    pub(crate) fn parse_choice<T: Copy>(&self, choices: &[T], name_of: fn(T) -> &'static str) -> PyResult<T> {
        let text = self.value.cast::<PyString>().cloned().or_else(|_| self.value.str())?;
        let name = self.name;
        let given = text.to_str()?;
        choices.iter().copied().find(|&choice| name_of(choice) == given).ok_or_else(|| {
            let names: Vec<_> = choices.iter().copied().map(name_of).collect();
            PyValueError::new_err(format!("{name} is '{given}': it must be one of {}", names.join(", ")))
        })
    }

    /// Returns a `TypeError` that names the argument's type, and ends with "it must be `required`".
    pub(crate) fn wrong_type_error(&self, required: &str) -> PyErr {
        PyTypeError::new_err(format!("{} is of {}: it must be {required}", self.name, self.value.get_type()))
    }
}

/// The arguments of a public function of the Python package (see `_functions`), by name.
pub(crate) struct NamedArguments<'py>(pub(crate) Bound<'py, PyDict>);

impl<'py> NamedArguments<'py> {
    pub(crate) fn get(&self, name: &'static str) -> PyResult<Argument<'py>> {
        let value = self.0.get_item(name)?.ok_or_else(|| PyKeyError::new_err(name))?;
        Ok(Argument { name, value })
    }

    /// Parses the argument `name`, or returns `None` if it is Python's `None`.
    pub(crate) fn optional<T>(
        &self,
        name: &'static str,
        parse: impl FnOnce(Argument<'py>) -> PyResult<T>,
    ) -> PyResult<Option<T>> {
        Some(self.get(name)?).filter(|argument| !argument.value.is_none()).map(parse).transpose()
    }
}
