//! Arguments that are no arrays. Plain numbers and flags are read here. `_arguments/scalars.py` converts or
//! refuses all others, as it does for the calls that do not get here first.

use cluster_topk::in_default_float_mode;
use pyo3::exceptions::{PyKeyError, PyTypeError, PyValueError};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyDict, PyFloat, PyInt, PyString};

pub(crate) type Object<'py> = Bound<'py, PyAny>;

/// A value that the caller has given for a parameter.
pub(crate) struct Argument<'py> {
    pub(crate) name: &'static str,
    pub(crate) value: Object<'py>,
}

impl<'py> Argument<'py> {
    pub(crate) const fn new(name: &'static str, value: Object<'py>) -> Self {
        Self { name, value }
    }

    /// An integer of up to 64 bits, with or without a sign.
    pub(crate) fn to_integer(&self) -> PyResult<i128> {
        let read = |value: &Object<'py>| {
            value.extract::<i64>().map(i128::from).or_else(|_| value.extract::<u64>().map(i128::from))
        };
        if self.may_be_scalar()?
            && let Ok(integer) = read(&self.value)
        {
            return Ok(integer);
        }
        read(&self.convert_in_python("bits")?)
    }

    /// An integer that counts something.
    pub(crate) fn to_usize(&self) -> PyResult<usize> {
        let name = self.name;
        let value = self.to_integer()?;
        usize::try_from(value)
            .map_err(|_| PyValueError::new_err(format!("{name} is {value}: it must not be negative")))
    }

    pub(crate) fn to_f64(&self) -> PyResult<f64> {
        // A NumPy float32 would convert itself in the thread's floating-point mode, so it takes the slow path.
        if self.is_python_number()
            && let Ok(number) = self.value.extract()
        {
            return Ok(number);
        }
        self.convert_in_python("number")?.extract()
    }

    /// The nearest `f32`.
    pub(crate) fn to_f32(&self) -> PyResult<f32> {
        let double = self.to_f64()?;
        Ok(in_default_float_mode(|| double as f32))
    }

    pub(crate) fn to_bool(&self) -> PyResult<bool> {
        self.value.extract().or_else(|_| self.convert_in_python("flag")?.extract())
    }

    /// Whether it is neither a bool nor an array. Both would pass for a number, even a masked array that hides
    /// its only element.
    fn may_be_scalar(&self) -> PyResult<bool> {
        let value = &self.value;
        Ok(self.is_python_number()
            || value.extract::<bool>().is_err() && !value.hasattr(intern!(value.py(), "__len__"))?)
    }

    /// Whether the value is an `int` or a `to_f64`, and not a `bool`.
    fn is_python_number(&self) -> bool {
        let value = &self.value;
        value.is_instance_of::<PyInt>() && !value.is_instance_of::<PyBool>()
            || value.is_instance_of::<PyFloat>()
    }

    #[cold]
    fn convert_in_python(&self, check: &str) -> PyResult<Object<'py>> {
        self.value
            .py()
            .import("cluster_topk._arguments.scalars")?
            .call_method1(check, (self.name, &self.value))
    }

    /// The one of `choices` whose `word` it is.
    pub(crate) fn parse_choice<T: Copy>(&self, choices: &[T], word: fn(T) -> &'static str) -> PyResult<T> {
        let text = self.value.cast::<PyString>().cloned().or_else(|_| self.value.str())?;
        let name = self.name;
        let given = text.to_str()?;
        choices.iter().copied().find(|&choice| word(choice) == given).ok_or_else(|| {
            let words: Vec<_> = choices.iter().copied().map(word).collect();
            PyValueError::new_err(format!("{name} is '{given}': it must be one of {}", words.join(", ")))
        })
    }

    pub(crate) fn wrong_type_error(&self, required: &str) -> PyErr {
        PyTypeError::new_err(format!("{} is of {}: it must be {required}", self.name, self.value.get_type()))
    }
}

/// The arguments of a function of `_functions`, by name.
pub(crate) struct NamedArguments<'py>(pub(crate) Bound<'py, PyDict>);

impl<'py> NamedArguments<'py> {
    pub(crate) fn get(&self, name: &'static str) -> PyResult<Argument<'py>> {
        let value = self.0.get_item(name)?.ok_or_else(|| PyKeyError::new_err(name))?;
        Ok(Argument { name, value })
    }

    /// Reads an argument, unless it is `None`.
    pub(crate) fn optional<T>(
        &self,
        name: &'static str,
        read: impl FnOnce(Argument<'py>) -> PyResult<T>,
    ) -> PyResult<Option<T>> {
        Some(self.get(name)?).filter(|argument| !argument.value.is_none()).map(read).transpose()
    }
}
