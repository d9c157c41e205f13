//! Environment variables that are read in every call.

use pyo3::prelude::*;
use std::env;

/// Whether a variable is set to anything but nothing or 0. For a missing name `os.environ.get` raises and
/// catches two exceptions, which would show in the time of a call. What is assigned to `os.environ` arrives
/// here, too.
#[pyfunction]
pub(crate) fn is_switched_on(name: &str) -> bool {
    env::var_os(name).is_some_and(|value| !value.is_empty() && value != "0")
}
