//! Queries the capabilities of the driver and the device when an engine is created.

use super::embedded::EMPTY_KERNEL;
use super::modules::KernelCache;
use super::platform::DevicePlatform;
use crate::error::Error;
use crate::gpu::driver::{self, Function, driver_error};
use cluster_topk_abi::arch::{ComputeCapability, MAX_CLUSTER_WIDTH};
use cluster_topk_abi::plan::{
    ActiveClusters, CLUSTER_WIDTHS, DeviceLimits, LaunchShape, SMEM_RESERVED_PER_BLOCK,
};
use cudarc::driver::CudaContext;
use cudarc::driver::sys::CUdevice_attribute;

/// Returns an error if the driver is too old. It must have every function that we call, because cudarc panics
/// otherwise. If `capability` is given, the driver must also support the PTX version for that GPU.
pub(in crate::gpu) fn check_driver_version(capability: Option<ComputeCapability>) -> Result<(), Error> {
    // `cuLaunchKernelEx` needs CUDA 11.8. The cluster kernels use PTX 8.0, which needs CUDA 12.0.
    let required =
        if capability.is_some_and(|capability| capability.cluster_capable()) { 12_000 } else { 11_080 };
    let found = driver::version()?;
    (found >= required).ok_or(Error::DriverTooOld { found, required })
}

/// Queries the GPU's compute capability and the driver's version, and checks that both are supported.
pub(in crate::gpu) fn query_platform(context: &CudaContext) -> Result<DevicePlatform, Error> {
    let (major, minor) = context.compute_capability().map_err(driver_error("cuDeviceGetAttribute"))?;
    let capability = ComputeCapability::new(major as u8, minor as u8);
    if !capability.at_least(ComputeCapability::new(8, 0)) {
        let reason = "the kernels need sm_80 or newer".into();
        return Err(Error::UnsupportedArchitecture { capability: capability.to_string(), reason });
    }
    check_driver_version(Some(capability))?;
    Ok(DevicePlatform::new(capability, driver::version()?))
}

/// Queries the device's limits for the planner. This loads the empty kernel, so it also fails if the driver
/// cannot load kernels at all.
pub(in crate::gpu) fn query_limits(
    context: &CudaContext,
    capability: ComputeCapability,
    kernel_cache: &KernelCache,
) -> Result<DeviceLimits, Error> {
    let attribute = |attribute| {
        let value = context.attribute(attribute).map_err(driver_error("cuDeviceGetAttribute"))?;
        Ok::<u32, Error>(value.unsigned_abs())
    };
    let sm_count = attribute(CUdevice_attribute::CU_DEVICE_ATTRIBUTE_MULTIPROCESSOR_COUNT)?;
    let shared_bytes = attribute(CUdevice_attribute::CU_DEVICE_ATTRIBUTE_MAX_SHARED_MEMORY_PER_BLOCK_OPTIN)?;
    let uses_dependent_launch = false;
    let empty_kernel = kernel_cache.get_or_load(EMPTY_KERNEL, uses_dependent_launch)?;

    let max_active_clusters = query_max_active_clusters(&empty_kernel, capability, shared_bytes)?;
    // A cluster width counts as supported only if it works in the worst case, where each block fills an SM.
    let is_launchable = |&width: &u32| max_active_clusters[width.ilog2() as usize].one_block_per_sm > 0;
    Ok(DeviceLimits {
        smem_per_block_optin_bytes: shared_bytes,
        max_cluster_width: CLUSTER_WIDTHS.into_iter().filter(is_launchable).max().unwrap_or(1),
        max_active_clusters,
        sm_count,
        max_grid_kernel_blocks: None,
    })
}

/// Queries [`DeviceLimits::max_active_clusters`], whose element `i` is for clusters of `2^i` blocks.
/// `shared_bytes` is the maximum shared memory per block.
///
/// The numbers cannot be derived from the architecture, because they differ between GPU models, and between
/// MIG slices of one GPU.
fn query_max_active_clusters(
    empty_kernel: &Function,
    capability: ComputeCapability,
    shared_bytes: u32,
) -> Result<[ActiveClusters; 5], Error> {
    let mut clusters = [ActiveClusters::default(); 5];
    if !capability.cluster_capable() {
        return Ok(clusters);
    }
    let max_width = capability.limits().map_or(MAX_CLUSTER_WIDTH, |limits| limits.max_cluster_width);
    // The driver reserves some shared memory for each block. An SM has `shared_bytes` plus one such reserve,
    // so two blocks share what is left after a second reserve.
    let half_bytes = shared_bytes.saturating_sub(SMEM_RESERVED_PER_BLOCK) / 2;
    for width in CLUSTER_WIDTHS.into_iter().filter(|&width| width <= max_width) {
        let one_block_per_sm =
            LaunchShape { blocks: width, threads: 1024, shared_bytes, cluster_width: width };
        let two_blocks_per_sm = LaunchShape { threads: 512, shared_bytes: half_bytes, ..one_block_per_sm };
        clusters[width.ilog2() as usize] = ActiveClusters {
            one_block_per_sm: empty_kernel.max_active_clusters(one_block_per_sm)?,
            two_blocks_per_sm: empty_kernel.max_active_clusters(two_blocks_per_sm)?,
        };
    }
    Ok(clusters)
}
