//! What driver and device can do, asked when an engine is made.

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

/// Refuses a driver that lacks a function, for which cudarc would panic, or that cannot read the PTX for a
/// device of that capability.
pub(in crate::gpu) fn check_driver_version(capability: Option<ComputeCapability>) -> Result<(), Error> {
    // `cuLaunchKernelEx` came with CUDA 11.8, and PTX 8.0 with CUDA 12.0.
    let required =
        if capability.is_some_and(|capability| capability.cluster_capable()) { 12_000 } else { 11_080 };
    let found = driver::version()?;
    (found >= required).ok_or(Error::DriverTooOld { found, required })
}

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

/// What the device allows. Loads the empty kernel, which fails where the driver can load no kernel.
pub(in crate::gpu) fn query_limits(
    context: &CudaContext,
    capability: ComputeCapability,
    modules: &KernelCache,
) -> Result<DeviceLimits, Error> {
    let attribute = |attribute| {
        let value = context.attribute(attribute).map_err(driver_error("cuDeviceGetAttribute"))?;
        Ok::<u32, Error>(value.unsigned_abs())
    };
    let sm_count = attribute(CUdevice_attribute::CU_DEVICE_ATTRIBUTE_MULTIPROCESSOR_COUNT)?;
    let shared_bytes = attribute(CUdevice_attribute::CU_DEVICE_ATTRIBUTE_MAX_SHARED_MEMORY_PER_BLOCK_OPTIN)?;
    let empty = modules.get_or_load(EMPTY_KERNEL, false)?;

    let max_active_clusters = query_max_active_clusters(&empty, capability, shared_bytes)?;
    // Blocks that fill a multiprocessor are the worst case.
    let is_launched = |&width: &u32| max_active_clusters[width.ilog2() as usize].one_block_per_sm > 0;
    Ok(DeviceLimits {
        smem_per_block_optin_bytes: shared_bytes,
        max_cluster_width: CLUSTER_WIDTHS.into_iter().filter(is_launched).max().unwrap_or(1),
        max_active_clusters,
        sm_count,
        max_grid_kernel_blocks: None,
    })
}

/// The driver's answers for [`DeviceLimits::max_active_clusters`], if a block may have `shared_bytes`. GPUs of one
/// architecture differ in the clusters that they run, and so do their MIG slices.
fn query_max_active_clusters(
    empty: &Function,
    capability: ComputeCapability,
    shared_bytes: u32,
) -> Result<[ActiveClusters; 5], Error> {
    let mut clusters = [ActiveClusters::default(); 5];
    if !capability.cluster_capable() {
        return Ok(clusters);
    }
    let widest = capability.limits().map_or(MAX_CLUSTER_WIDTH, |limits| limits.max_cluster_width);
    let half_bytes = shared_bytes.saturating_sub(SMEM_RESERVED_PER_BLOCK) / 2;
    for width in CLUSTER_WIDTHS.into_iter().filter(|&width| width <= widest) {
        let alone = LaunchShape { blocks: width, threads: 1024, shared_bytes, cluster_width: width };
        let sharing = LaunchShape { threads: 512, shared_bytes: half_bytes, ..alone };
        clusters[width.ilog2() as usize] = ActiveClusters {
            one_block_per_sm: empty.max_active_clusters(alone)?,
            two_blocks_per_sm: empty.max_active_clusters(sharing)?,
        };
    }
    Ok(clusters)
}
