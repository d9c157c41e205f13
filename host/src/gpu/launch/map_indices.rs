//! The launch that adds offsets to the selected indices, and translates them through a page table. Other
//! kernels with one thread per item use its launch shape too.

use crate::gpu::lower::DeviceShape;
use cluster_topk_abi::params::{KernelParams, MapIndicesParams};
use cluster_topk_abi::plan::{KernelName, LaunchShape};

/// The kernel that maps the indices. It reads no keys, so it handles all key types.
pub(super) const KERNEL: KernelName = KernelName { module: "map_indices_32", entry: "map_indices_32" };

const THREADS: u32 = 256;

/// The shape of a launch with one thread per item.
pub(super) struct PerItemLaunch {
    pub(super) shape: LaunchShape,
    /// The log2 of the number of threads per segment.
    pub(super) threads_log2: u32,
}

/// Returns a launch for segments of up to `items` items. Each item gets a thread, up to 2^20 threads per
/// segment, and the number of threads per segment is rounded up to a power of two.
pub(super) fn per_item_launch(num_segments: u64, items: u64) -> PerItemLaunch {
    // More than 2^20 threads per segment would not be faster, so each thread then takes several items.
    let threads_log2 = items.clamp(1, 1 << 20).next_power_of_two().ilog2();
    // There are at most two threads per slot of the output. No device has enough memory for an output whose
    // number of blocks would exceed 32 bits.
    let blocks = (num_segments << threads_log2).div_ceil(THREADS.into());
    PerItemLaunch { shape: LaunchShape::new(blocks as u32, THREADS, 0), threads_log2 }
}

fn launch_for_call(shape: &DeviceShape) -> PerItemLaunch {
    per_item_launch(shape.num_segments, shape.max_k.min(shape.max_segment_size))
}

pub(super) fn launch_shape(shape: &DeviceShape) -> LaunchShape {
    launch_for_call(shape).shape
}

pub(super) fn params(shape: &DeviceShape, call: KernelParams) -> MapIndicesParams {
    MapIndicesParams { call, threads_log2: launch_for_call(shape).threads_log2, reserved: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_item_has_a_thread() {
        assert_eq!(crate::gpu::driver::kernel_catalog::kernel_info(KERNEL).max_threads, THREADS);
        for (num_segments, items, log2, blocks) in [
            (1, 0, 0, 1),
            (1, 1, 0, 1),
            (65_536, 8, 3, 2048),
            (3, 2048, 11, 24),
            (3, 2049, 12, 48),
            (1, 1 << 30, 20, 4096),
        ] {
            let PerItemLaunch { shape, threads_log2 } = per_item_launch(num_segments, items);
            assert_eq!((threads_log2, shape.blocks), (log2, blocks), "{num_segments} x {items}");
        }
    }
}
