//! How many of a GPU's SMs a cooperative kernel may occupy, for all engines of the process.
//!
//! There is no lock, since torch's and XLA's threads read all this without the GIL, and a fork may come at
//! any time.

use crate::argument::{Argument, Object};
use crate::topk;
use cluster_topk::{Error, Gpu};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use std::env;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

const VARIABLE: &str = "CLUSTER_TOPK_COOPERATIVE_SHARE";

/// The bits of the share that the public function has set, or `NOT_SET`.
static SET: AtomicU64 = AtomicU64::new(NOT_SET);
const NOT_SET: u64 = f64::NAN.to_bits();

/// Read when it is first needed, so that it cannot fail an import.
static OF_VARIABLE: LazyLock<Result<Option<Limit>, BadVariable>> = LazyLock::new(|| {
    let Some(text) = env::var_os(VARIABLE).filter(|text| !text.is_empty()) else { return Ok(None) };
    let text = text.to_string_lossy();
    let share = text.trim().parse().ok().and_then(share_bits).map(Limit);
    share
        .map(Some)
        .ok_or_else(|| BadVariable(format!("{VARIABLE} is '{text}': it must be a number from 0 to 1")))
});

/// The bits of a share: a float from 0 to 1.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Limit(u64);

impl Limit {
    const WHOLE: Self = Self(1f64.to_bits());

    /// The function's, or else the variable's, or else the whole GPU.
    pub(crate) fn in_force() -> Result<Self, BadVariable> {
        match SET.load(Ordering::Relaxed) {
            NOT_SET => Ok(OF_VARIABLE.clone()?.unwrap_or(Self::WHOLE)),
            set => Ok(Self(set)),
        }
    }

    /// The engine under this limit. It must have none yet.
    pub(crate) fn applied_to(self, gpu: Gpu) -> Gpu {
        let most = f64::from_bits(self.0) * f64::from(gpu.multiprocessors());
        gpu.with_max_cooperative_multiprocessors(most as u32)
    }
}

/// The bits of a number that is a share.
fn share_bits(number: f64) -> Option<u64> {
    (0.0..=1.0).contains(&number).then_some(number.to_bits())
}

/// What is wrong with the variable.
#[derive(Clone)]
pub(crate) struct BadVariable(String);

impl From<BadVariable> for PyErr {
    fn from(BadVariable(text): BadVariable) -> Self {
        PyValueError::new_err(text)
    }
}

/// For the callers without the GIL, which pass the library's errors on.
impl From<BadVariable> for Error {
    fn from(BadVariable(reason): BadVariable) -> Self {
        Self::Unsupported { reason }
    }
}

/// Sets the share of all later calls, or with `None` leaves it to the variable. Returns what was
/// set before.
#[pyfunction]
pub(crate) fn set_cooperative_share(share: Object<'_>) -> PyResult<Option<f64>> {
    let py = share.py();
    let bits = if share.is_none() { NOT_SET } else { checked(&Argument::new("share", share))? };
    let before = SET.swap(bits, Ordering::Relaxed);
    if before != bits {
        // Under another limit the calls that are prepared may need other kernels.
        topk::prepare_again(py);
    }
    Ok((before != NOT_SET).then(|| f64::from_bits(before)))
}

fn checked(argument: &Argument<'_>) -> PyResult<u64> {
    let number = argument.float()?;
    share_bits(number)
        .ok_or_else(|| PyValueError::new_err(format!("share is {number}: it must be from 0 to 1")))
}
