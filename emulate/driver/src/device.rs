//! The GPU that programs see.

use crate::driver::setting;
use std::sync::OnceLock;

/// What a GPU allows.
#[derive(Clone, Copy, Debug)]
pub struct Device {
    /// Compute capability times ten.
    pub capability: u32,
    /// Its multiprocessors.
    pub multiprocessors: u32,
    /// The most blocks of a cluster.
    pub cluster_width: u32,
}

const fn gpu(capability: u32, multiprocessors: u32, cluster_width: u32) -> Device {
    Device { capability, multiprocessors, cluster_width }
}

/// The GPUs that `EMULATED_GPU` can name, by NVIDIA's data sheets. These do not say which products run
/// clusters of 16 blocks, or how wide those of a MIG slice are. So the table has each width that a driver may
/// answer with.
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
    /// The one that the environment describes.
    pub(crate) fn get() -> Self {
        static DEVICE: OnceLock<Device> = OnceLock::new();
        *DEVICE.get_or_init(|| {
            // Few multiprocessors by default, since a launch that takes the whole device is emulated thread
            // by thread.
            let usual = std::env::var("EMULATED_GPU").map_or(gpu(90, 8, 16), |name| {
                let found = GPUS.iter().find(|(known, _)| *known == name);
                found.unwrap_or_else(|| panic!("EMULATED_GPU is none of {:?}", GPUS.map(|(name, _)| name))).1
            });
            gpu(
                setting("EMULATED_CAPABILITY", usual.capability),
                setting("EMULATED_MULTIPROCESSORS", usual.multiprocessors),
                setting("EMULATED_CLUSTER_WIDTH", usual.cluster_width),
            )
        })
    }

    /// The shared memory of a multiprocessor in bytes, and its threads, by the CUDA programming guide.
    pub(crate) const fn multiprocessor(self) -> (u32, u32) {
        match self.capability {
            80 => (164 << 10, 2048),
            86 | 89 | 120.. => (100 << 10, 1536),
            _ => (228 << 10, 2048),
        }
    }

    /// The most shared memory of a block. The system keeps 1 KiB for each.
    pub(crate) const fn shared_bytes(self) -> u32 {
        self.multiprocessor().0 - 1024
    }
}
