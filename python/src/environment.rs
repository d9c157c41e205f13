//! Reads on/off environment variables, fast enough to do so in every call.

use pyo3::prelude::*;
use std::env;

/// Returns whether an environment variable is set to anything other than "" or "0". It sees assignments to
/// `os.environ`.
///
/// This is faster than `os.environ.get`, which raises and catches two exceptions for a missing variable.
#[pyfunction]
pub(crate) fn is_switched_on(name: &str) -> bool {
    env::var_os(name).is_some_and(|value| !value.is_empty() && value != "0")
}
