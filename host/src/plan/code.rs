//! In which form the driver gets a kernel.

use crate::error::Fallback;
use core::fmt;

/// The code of a kernel that runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum KernelCode {
    /// Machine code that the library carries.
    Cubin {
        /// The architecture that it was made for, such as `sm_90`.
        arch: &'static str,
    },
    /// PTX, which the driver compiles at the kernel's first use.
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
