//! How many of a GPU's multiprocessors a cooperative launch may take, for all engines of the process.
//!
//! Such a launch waits until all its blocks fit on the GPU, while a kernel of NCCL keeps its multiprocessors
//! until the other ranks have done their part. If each rank receives, selects and then sends, none gets to
//! send.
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
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

const VARIABLE: &str = "CLUSTER_TOPK_COOPERATIVE_SHARE";

/// The bits of the share that the public function has set, or `NOT_SET`.
static SET: AtomicU64 = AtomicU64::new(NOT_SET);
const NOT_SET: u64 = f64::NAN.to_bits();

/// Read when it is first needed, so that it cannot fail an import.
static OF_VARIABLE: LazyLock<Result<Option<Limit>, BadVariable>> = LazyLock::new(|| {
    let Some(text) = env::var_os(VARIABLE).filter(|text| !text.is_empty()) else { return Ok(None) };
    let text = text.to_string_lossy();
    let share = text.trim().parse().ok().and_then(share_bits).map(Limit::Share);
    share
        .map(Some)
        .ok_or_else(|| BadVariable(format!("{VARIABLE} is '{text}': it must be a number from 0 to 1")))
});

static TORCH_HAS_RANKS: AtomicBool = AtomicBool::new(false);
static JAX_HAS_DEVICES: AtomicBool = AtomicBool::new(false);

/// A kernel of NCCL has a block for each channel (`ncclLaunchKernel`), and at most so many channels
/// (`MAXCHANNELS` in `src/include/device.h` of NCCL 2.26.3).
const MULTIPROCESSORS_OF_NCCL: u32 = 64;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Limit {
    /// The bits of a float from 0 to 1.
    Share(u64),
    /// The rule for a job of several ranks whose program has set no share: room for one kernel of NCCL on
    /// any GPU, and for more on a large one.
    BesideNccl,
}

impl Limit {
    const WHOLE: Self = Self::Share(1f64.to_bits());

    /// The function's, or else the variable's, or else the rule's.
    pub(crate) fn in_force() -> Result<Self, BadVariable> {
        let set = SET.load(Ordering::Relaxed);
        if set != NOT_SET {
            return Ok(Self::Share(set));
        }
        let has_ranks = TORCH_HAS_RANKS.load(Ordering::Relaxed) || JAX_HAS_DEVICES.load(Ordering::Relaxed);
        Ok(OF_VARIABLE.clone()?.unwrap_or(if has_ranks { Self::BesideNccl } else { Self::WHOLE }))
    }

    /// The engine under this limit. It must have none yet.
    pub(crate) fn applied_to(self, gpu: Gpu) -> Gpu {
        let all = gpu.multiprocessors();
        match self {
            Self::Share(bits) => {
                gpu.with_max_cooperative_multiprocessors((f64::from_bits(bits) * f64::from(all)) as u32)
            }
            Self::BesideNccl => gpu.with_max_cooperative_multiprocessors(
                (all / 4).min(all.saturating_sub(MULTIPROCESSORS_OF_NCCL)),
            ),
        }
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

/// Sets the share of all later calls, or with `None` leaves it to the variable and the rule. Returns what was
/// set before.
#[pyfunction]
pub(crate) fn set_cooperative_share(share: Object<'_>) -> PyResult<Option<f64>> {
    let py = share.py();
    let bits = if share.is_none() { NOT_SET } else { checked(&Argument::new("share", share))? };
    let before = with_kernels_reloaded(py, || SET.swap(bits, Ordering::Relaxed));
    Ok((before != NOT_SET).then(|| f64::from_bits(before)))
}

fn checked(argument: &Argument<'_>) -> PyResult<u64> {
    let number = argument.float()?;
    share_bits(number)
        .ok_or_else(|| PyValueError::new_err(format!("share is {number}: it must be from 0 to 1")))
}

/// Says whether torch's default group has more than one rank.
#[pyfunction]
pub(crate) fn note_ranks_of_torch(py: Python<'_>, are_several: bool) {
    with_kernels_reloaded(py, || TORCH_HAS_RANKS.store(are_several, Ordering::Relaxed));
}

/// Says whether JAX has more than one device.
#[pyfunction]
pub(crate) fn note_devices_of_jax(py: Python<'_>, are_several: bool) {
    with_kernels_reloaded(py, || JAX_HAS_DEVICES.store(are_several, Ordering::Relaxed));
}

/// Makes a change. Under another limit the calls that are prepared may need other kernels.
fn with_kernels_reloaded<T>(py: Python<'_>, change: impl FnOnce() -> T) -> T {
    // Without preparations no GPU may have been used yet, and the variable is still to be read.
    let limit = || topk::has_preparations(py).then(|| Limit::in_force().ok());
    let before = limit();
    let result = change();
    if limit() != before {
        topk::prepare_again(py);
    }
    result
}
