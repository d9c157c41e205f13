//! The reasons for falling back from a precompiled cubin to JIT compilation.

use core::fmt;

/// The reason why the driver JIT-compiles a kernel from PTX, instead of loading a precompiled cubin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Fallback {
    /// This build of the library has no cubin for the GPU.
    NoCubin,
    /// The driver is too old for the cubins, which need CUDA 12.0, or CUDA 13.0 for compute capability 10.0
    /// and newer.
    OldDriver,
    /// The driver rejected the cubin.
    Refused,
    /// The environment variable `CUDA_FORCE_PTX_JIT`, or its older name `CUDA_FORCE_JIT`, is set to 1.
    Forced,
    /// One of this library's benchmarks has instrumented the PTX.
    Edited,
}

impl Fallback {
    /// Returns the advice for a user whose driver would miscompile the kernels.
    pub(super) const fn remedy(self) -> &'static str {
        match self {
            Self::Forced => "unset that variable, or install driver 555 or newer",
            _ => "install driver 555 or newer",
        }
    }
}

impl fmt::Display for Fallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoCubin => "this build has no cubin for the GPU",
            Self::OldDriver => "the cubins need a driver for CUDA 12.0 or newer, and from sm_100 on for 13.0",
            Self::Refused => "the driver has refused the cubin",
            Self::Forced => "`CUDA_FORCE_PTX_JIT` or `CUDA_FORCE_JIT` is 1",
            Self::Edited => "the PTX is edited",
        })
    }
}
