//! Which code a GPU and its driver get: a cubin, or the PTX as a fallback.

use super::embedded::Cubin;
use crate::error::{Error, Fallback};
use cluster_topk_abi::arch::ComputeCapability;

/// The cubins for sm_80 and sm_90 are made by ptxas 12.9, and so load on every driver for CUDA 12.0 or newer.
const MIN_DRIVER_FOR_CUBINS: u32 = 12_000;
/// Those for sm_100 and sm_120 are made by ptxas 13.5, and so need CUDA 13.0, which is driver 580.
const MIN_DRIVER_FOR_BLACKWELL_CUBINS: u32 = 13_000;
/// Before CUDA 12.5 the compiler for sm_90 loses a result of `redux.sync` that becomes the high half of a
/// word of 64 bits. Many kernels have such a result.
const MIN_DRIVER_FOR_SM_90_JIT: u32 = 12_050;

/// A GPU and its driver.
#[derive(Clone, Copy, Debug)]
pub(in crate::gpu) struct DevicePlatform {
    pub(in crate::gpu) capability: ComputeCapability,
    /// The newest CUDA that the driver supports: 11080 for 11.8.
    driver_version: u32,
    /// Whether the user has told the driver to ignore machine code.
    is_ptx_forced: bool,
}

impl DevicePlatform {
    pub(super) fn new(capability: ComputeCapability, driver_version: u32) -> Self {
        let is_set = |variable| std::env::var_os(variable).is_some_and(|value| value == "1");
        // The second is CUDA's older name of the first.
        Self {
            capability,
            driver_version,
            is_ptx_forced: is_set("CUDA_FORCE_PTX_JIT") || is_set("CUDA_FORCE_JIT"),
        }
    }

    /// The cubin of `module` that is offered to the driver, or why none is.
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

    /// Whether the driver is new enough for the cubins of this GPU.
    const fn can_load_cubins(self) -> bool {
        let required =
            if self.capability.major >= 10 { MIN_DRIVER_FOR_BLACKWELL_CUBINS } else { MIN_DRIVER_FOR_CUBINS };
        self.driver_version >= required
    }

    /// A cubin also runs on later GPUs of its generation. NVIDIA does not promise that for Tegra, such as
    /// 8.7, so the GPUs are listed.
    const fn cubin_arch(self) -> Option<&'static str> {
        match (self.capability.major, self.capability.minor) {
            (8, 0 | 6 | 9) => Some("sm_80"),
            (9, 0) => Some("sm_90"),
            (10, 0 | 3) => Some("sm_100"),
            (12, 0 | 1) => Some("sm_120"),
            _ => None,
        }
    }

    /// Refuses a driver that would make wrong code of the PTX.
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
    fn the_cubins_of_blackwell_need_a_newer_driver_than_the_others() {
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
