//! The part of a plan that says whether a kernel is loaded as a cubin or as PTX.

use crate::error::Fallback;
use core::fmt;

/// Whether a kernel is loaded as precompiled machine code or as PTX.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum KernelCode {
    /// Precompiled machine code that is embedded in the library.
    Cubin {
        /// The architecture for which the cubin was compiled, such as `sm_90`.
        arch: &'static str,
    },
    /// PTX, which the driver JIT-compiles when the kernel is first used. The field says why no cubin is used.
    Ptx(Fallback),
}

impl fmt::Display for KernelCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cubin { arch } => write!(f, "the cubin for {arch}"),
            Self::Ptx(fallback) => write!(f, "PTX that the driver compiles, since {fallback}"),
        }
    }
}
