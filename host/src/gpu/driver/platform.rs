//! Decides whether a GPU and its driver can use the embedded cubins, or must fall back to compiling PTX.

use super::embedded::Cubin;
use crate::error::{Error, Fallback};
use cluster_topk_abi::arch::ComputeCapability;

/// CUDA 12.0, in the driver's encoding. The cubins for sm_80 and sm_90 are compiled by ptxas 12.9, so they
/// load on any driver for CUDA 12.0 or newer.
const MIN_DRIVER_FOR_CUBINS: u32 = 12_000;
/// The cubins for sm_100 and sm_120 are compiled by ptxas 13.5, so they need CUDA 13.0, which is driver 580.
const MIN_DRIVER_FOR_BLACKWELL_CUBINS: u32 = 13_000;
/// Before CUDA 12.5, the JIT compiler for sm_90 has a bug: it loses the result of a `redux.sync` if that
/// result becomes the high half of a 64-bit value. Many of our kernels contain this pattern.
const MIN_DRIVER_FOR_SM_90_JIT: u32 = 12_050;

/// The properties of a GPU and its driver that decide which device code they can run.
#[derive(Clone, Copy, Debug)]
pub(in crate::gpu) struct DevicePlatform {
    pub(in crate::gpu) capability: ComputeCapability,
    /// The newest CUDA version that the driver supports, such as 11080 for CUDA 11.8.
    driver_version: u32,
    /// Whether an environment variable tells the driver to ignore machine code and compile PTX.
    is_ptx_forced: bool,
}

impl DevicePlatform {
    pub(super) fn new(capability: ComputeCapability, driver_version: u32) -> Self {
        let is_set = |variable| std::env::var_os(variable).is_some_and(|value| value == "1");
        // `CUDA_FORCE_JIT` is the older name of `CUDA_FORCE_PTX_JIT`.
        Self {
            capability,
            driver_version,
            is_ptx_forced: is_set("CUDA_FORCE_PTX_JIT") || is_set("CUDA_FORCE_JIT"),
        }
    }

    /// Returns the cubin of `module` for this platform, or the reason why PTX must be used instead.
    pub(super) fn find_cubin(self, module: &str) -> Result<&'static Cubin, Fallback> {
        if self.is_ptx_forced {
            return Err(Fallback::Forced);
        }
        let cubin = self.cubin_arch().and_then(|arch| Cubin::find(arch, module)).ok_or(Fallback::NoCubin)?;
        if !self.can_load_cubins() {
            return Err(Fallback::OldDriver);
        }
        Ok(cubin)
    }

    /// Returns whether the driver is new enough for this GPU's cubins.
    const fn can_load_cubins(self) -> bool {
        let required =
            if self.capability.major >= 10 { MIN_DRIVER_FOR_BLACKWELL_CUBINS } else { MIN_DRIVER_FOR_CUBINS };
        self.driver_version >= required
    }

    /// Returns the architecture whose cubins run on this GPU, or `None` if the GPU has to use PTX.
    ///
    /// A cubin normally also runs on later GPUs of the same major version. NVIDIA does not guarantee that for
    /// Tegra GPUs, such as 8.7, so the supported versions are listed explicitly.
    const fn cubin_arch(self) -> Option<&'static str> {
        match (self.capability.major, self.capability.minor) {
            (8, 0 | 6 | 9) => Some("sm_80"),
            (9, 0) => Some("sm_90"),
            (10, 0 | 3) => Some("sm_100"),
            (12, 0 | 1) => Some("sm_120"),
            _ => None,
        }
    }

    /// Returns an error if the driver's JIT compiler would miscompile our PTX. `fallback` is the reason why
    /// no cubin is used, which the error reports.
    pub(super) fn check_jit_compiler(self, fallback: Fallback) -> Result<(), Error> {
        if self.capability.major == 9 && self.driver_version < MIN_DRIVER_FOR_SM_90_JIT {
            return Err(Error::FaultyCompiler { found: self.driver_version, fallback });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{ComputeCapability, DevicePlatform};

    #[test]
    fn blackwell_cubins_need_a_newer_driver() {
        let loads =
            |major, driver| DevicePlatform::new(ComputeCapability::new(major, 0), driver).can_load_cubins();
        for major in [8, 9] {
            assert!(!loads(major, 11_080) && loads(major, 12_000));
        }
        for major in [10, 12] {
            assert!(!loads(major, 12_090) && loads(major, 13_000));
        }
    }
}
