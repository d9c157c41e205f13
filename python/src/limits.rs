//! The process-wide limits on how much of a GPU a launch may need at once. One is the fraction of the SMs
//! that a *grid kernel* may use, whose blocks wait for each other and so must all run at the same time. The
//! other is the number of blocks in a cluster.
//!
//! There is no mutex, because torch's and XLA's threads read the limits without the GIL, and a fork may come
//! at any time.

use crate::argument::{Argument, Object};
use crate::topk;
use cluster_topk::{Error, Gpu};
use cluster_topk_abi::arch::MAX_PORTABLE_CLUSTER_WIDTH;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use std::env;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

static SM_FRACTION: LimitSetting = LimitSetting::new(
    "CLUSTER_TOPK_COOPERATIVE_SHARE",
    "a number from 0 to 1",
    |text| text.parse().ok().and_then(encode_fraction),
    1f64.to_bits(),
);

static CLUSTER_WIDTH: LimitSetting = LimitSetting::new(
    "CLUSTER_TOPK_MAX_CLUSTER_WIDTH",
    "an integer from 1 to 8",
    |text| text.parse().ok().and_then(encode_width),
    MAX_PORTABLE_CLUSTER_WIDTH as u64,
);

fn encode_fraction(fraction: f64) -> Option<u64> {
    (0.0..=1.0).contains(&fraction).then_some(fraction.to_bits())
}

fn encode_width(width: i128) -> Option<u64> {
    (1..=MAX_PORTABLE_CLUSTER_WIDTH.into()).contains(&width).then_some(width as u64)
}

/// The limits that apply to one call.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct LaunchLimits {
    /// The bits of an `f64`. Unlike the `f64` itself, they can be hashed.
    sm_fraction: u64,
    cluster_width: u32,
}

impl LaunchLimits {
    pub(crate) fn current() -> Result<Self, InvalidEnvVar> {
        Ok(Self { sm_fraction: SM_FRACTION.current()?, cluster_width: CLUSTER_WIDTH.current()? as u32 })
    }

    /// Returns `gpu` restricted to these limits. An engine's limits can only be tightened, so `gpu` must not
    /// be the result of an earlier `apply`.
    pub(crate) fn apply(self, gpu: Gpu) -> Gpu {
        let max_sms = f64::from_bits(self.sm_fraction) * f64::from(gpu.sm_count());
        gpu.with_max_cooperative_multiprocessors(max_sms as u32).with_max_cluster_width(self.cluster_width)
    }
}

/// One limit, encoded in 64 bits. The value from its Python setter function takes precedence over its
/// environment variable, which takes precedence over the default.
struct LimitSetting {
    env_var: &'static str,
    /// What the error message says that the variable must be.
    requirement: &'static str,
    parse: fn(&str) -> Option<u64>,
    default: u64,
    /// The value from the Python setter function, or [`NOT_SET`](Self::NOT_SET).
    from_setter: AtomicU64,
    /// The value of the environment variable, or `default` if the variable is unset or empty. It is read on
    /// first use, so that a bad value cannot fail an import.
    from_env_var: OnceLock<Result<u64, InvalidEnvVar>>,
}

impl LimitSetting {
    /// No valid value has this encoding.
    const NOT_SET: u64 = u64::MAX;

    const fn new(
        env_var: &'static str,
        requirement: &'static str,
        parse: fn(&str) -> Option<u64>,
        default: u64,
    ) -> Self {
        let from_setter = AtomicU64::new(Self::NOT_SET);
        Self { env_var, requirement, parse, default, from_setter, from_env_var: OnceLock::new() }
    }

    fn current(&self) -> Result<u64, InvalidEnvVar> {
        match self.from_setter.load(Ordering::Relaxed) {
            Self::NOT_SET => self.from_env_var.get_or_init(|| self.read_env_var()).clone(),
            value => Ok(value),
        }
    }

    fn read_env_var(&self) -> Result<u64, InvalidEnvVar> {
        let Self { env_var, requirement, parse, default, .. } = *self;
        let Some(text) = env::var_os(env_var).filter(|text| !text.is_empty()) else { return Ok(default) };
        let text = text.to_string_lossy();
        parse(text.trim())
            .ok_or_else(|| InvalidEnvVar(format!("{env_var} is '{text}': it must be {requirement}")))
    }

    /// Stores the value from the Python setter function, and returns the previous one. In both, `None` means
    /// that the environment variable or the default applies.
    fn replace(&self, py: Python<'_>, value: Option<u64>) -> Option<u64> {
        let previous = self.from_setter.swap(value.unwrap_or(Self::NOT_SET), Ordering::Relaxed);
        let previous = (previous != Self::NOT_SET).then_some(previous);
        if previous != value {
            // The calls whose kernels were loaded in advance may need other kernels under the new limit.
            topk::repeat_preparations(py);
        }
        previous
    }
}

/// The message for an environment variable with an invalid value.
#[derive(Clone)]
pub(crate) struct InvalidEnvVar(String);

impl From<InvalidEnvVar> for PyErr {
    fn from(InvalidEnvVar(text): InvalidEnvVar) -> Self {
        PyValueError::new_err(text)
    }
}

/// The torch and XLA kernels run without the GIL, so they report the library's errors instead of Python's.
impl From<InvalidEnvVar> for Error {
    fn from(InvalidEnvVar(reason): InvalidEnvVar) -> Self {
        Self::Unsupported { reason }
    }
}

/// Implements `cluster_topk.set_cooperative_share`, which sets the fraction of the SMs for grid kernels.
/// Returns the previous setting.
#[pyfunction]
pub(crate) fn set_cooperative_share(py: Python<'_>, share: Option<Object<'_>>) -> PyResult<Option<f64>> {
    let encode = |share| {
        let share = Argument::new("share", share).to_f64()?;
        encode_fraction(share)
            .ok_or_else(|| PyValueError::new_err(format!("share is {share}: it must be from 0 to 1")))
    };
    Ok(SM_FRACTION.replace(py, share.map(encode).transpose()?).map(f64::from_bits))
}

/// Implements `cluster_topk.set_max_cluster_width`. Returns the previous setting.
#[pyfunction]
pub(crate) fn set_max_cluster_width(py: Python<'_>, width: Option<Object<'_>>) -> PyResult<Option<u64>> {
    let encode = |width| {
        let width = Argument::new("width", width).to_integer()?;
        encode_width(width)
            .ok_or_else(|| PyValueError::new_err(format!("width is {width}: it must be from 1 to 8")))
    };
    Ok(CLUSTER_WIDTH.replace(py, width.map(encode).transpose()?))
}
