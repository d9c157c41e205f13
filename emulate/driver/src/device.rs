//! The limits of the emulated GPU, which environment variables choose.

use crate::driver::setting;
use std::sync::OnceLock;

/// The limits of a GPU model.
#[derive(Clone, Copy, Debug)]
pub struct Device {
    /// The compute capability times ten, such as 90 for an H200.
    pub capability: u32,
    /// The number of SMs.
    pub multiprocessors: u32,
    /// The maximum number of blocks in a cluster.
    pub cluster_width: u32,
}

const fn gpu(capability: u32, multiprocessors: u32, cluster_width: u32) -> Device {
    Device { capability, multiprocessors, cluster_width }
}

/// The GPUs that `EMULATED_GPU` can name, with the limits from NVIDIA's data sheets.
///
/// The data sheets do not say which products support clusters of 16 blocks, or how large a cluster can be on
/// a MIG slice. The cluster widths here are therefore chosen to cover each value that a driver may report.
pub const GPUS: [(&str, Device); 11] = [
    ("A100", gpu(80, 108, 1)),
    ("RTX-3090", gpu(86, 82, 1)),
    ("L4", gpu(89, 58, 1)),
    ("RTX-4090", gpu(89, 128, 1)),
    ("H100-PCIe", gpu(90, 114, 16)),
    ("H200", gpu(90, 132, 16)),
    ("H20", gpu(90, 78, 8)),
    ("H100-MIG-1g", gpu(90, 16, 4)),
    ("B200", gpu(100, 148, 16)),
    ("RTX-5090", gpu(120, 170, 8)),
    ("GB10", gpu(121, 48, 8)),
];

impl Device {
    /// Returns the GPU that the environment variables describe. They are read only once.
    pub(crate) fn get() -> Self {
        static DEVICE: OnceLock<Device> = OnceLock::new();
        *DEVICE.get_or_init(|| {
            // The default has few SMs, because a launch that fills the device is emulated thread by thread.
            let default = std::env::var("EMULATED_GPU").map_or(gpu(90, 8, 16), |name| {
                let found = GPUS.iter().find(|(known, _)| *known == name);
                found.unwrap_or_else(|| panic!("EMULATED_GPU is none of {:?}", GPUS.map(|(name, _)| name))).1
            });
            gpu(
                setting("EMULATED_CAPABILITY", default.capability),
                setting("EMULATED_MULTIPROCESSORS", default.multiprocessors),
                setting("EMULATED_CLUSTER_WIDTH", default.cluster_width),
            )
        })
    }

    /// Returns an SM's shared memory in bytes and its maximum number of threads, from the CUDA programming
    /// guide.
    pub(crate) const fn sm_limits(self) -> (u32, u32) {
        match self.capability {
            80 => (164 << 10, 2048),
            86 | 89 | 120.. => (100 << 10, 1536),
            _ => (228 << 10, 2048),
        }
    }

    /// Returns the maximum shared memory per block, in bytes. CUDA reserves 1 KiB for each block.
    pub(crate) const fn shared_bytes(self) -> u32 {
        self.sm_limits().0 - 1024
    }
}
