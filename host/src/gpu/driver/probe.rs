//! What driver and device can do, asked when an engine is made.

use super::modules::Modules;
use crate::error::Error;
use crate::gpu::driver::{self, LaunchShape, failed};
use cluster_topk_abi::arch::{ComputeCapability, MAX_CLUSTER_WIDTH};
use cluster_topk_abi::plan::{CLUSTER_WIDTHS, CostModel, DeviceLimits, SMEM_RESERVED_PER_BLOCK};
use cudarc::driver::CudaContext;
use cudarc::driver::sys::CUdevice_attribute;

/// Refuses a driver that lacks a function, for which cudarc would panic, or that cannot read the PTX for a
/// device of that capability.
pub(in crate::gpu) fn check_driver(capability: Option<ComputeCapability>) -> Result<(), Error> {
    // `cuLaunchKernelEx` came with CUDA 11.8, and PTX 8.0 with CUDA 12.0.
    let required =
        if capability.is_some_and(|capability| capability.cluster_capable()) { 12_000 } else { 11_080 };
    let found = driver::version()?;
    if found < required { Err(Error::DriverTooOld { found, required }) } else { Ok(()) }
}

pub(in crate::gpu) fn capability(context: &CudaContext) -> Result<ComputeCapability, Error> {
    let (major, minor) = context.compute_capability().map_err(failed("cuDeviceGetAttribute"))?;
    let capability = ComputeCapability::new(major as u8, minor as u8);
    if !capability.at_least(ComputeCapability::new(8, 0)) {
        let reason = "the kernels need sm_80 or newer".into();
        return Err(Error::UnsupportedArchitecture { capability: capability.to_string(), reason });
    }
    check_driver(Some(capability))?;
    Ok(capability)
}

/// An empty kernel, in the newest PTX that a device of that capability is given.
pub(in crate::gpu) fn empty_kernel(capability: ComputeCapability) -> String {
    let (version, target) = if capability.cluster_capable() { ("8.0", "sm_90") } else { ("7.4", "sm_80") };
    format!(
        ".version {version}\n.target {target}\n.address_size 64\n\n.visible .entry empty(.param .align 8 .b8 unused[8])\n\
         .maxntid 1024, 1, 1\n{{\n\tret;\n}}\n"
    )
}

/// What the device allows. Loads the empty kernel, which fails where the driver cannot compile.
pub(in crate::gpu) fn limits(
    context: &CudaContext,
    capability: ComputeCapability,
    modules: &Modules,
) -> Result<DeviceLimits, Error> {
    let attribute = |attribute| {
        let value = context.attribute(attribute).map_err(failed("cuDeviceGetAttribute"))?;
        Ok::<u32, Error>(value.unsigned_abs())
    };
    let multiprocessors = attribute(CUdevice_attribute::CU_DEVICE_ATTRIBUTE_MULTIPROCESSOR_COUNT)?;
    let shared_bytes = attribute(CUdevice_attribute::CU_DEVICE_ATTRIBUTE_MAX_SHARED_MEMORY_PER_BLOCK_OPTIN)?;
    // An engine may be made while a stream is being captured.
    let empty = driver::relaxed(|| modules.own("empty", || empty_kernel(capability)))??;

    // GPUs of one architecture differ in the clusters that they run, and so do their MIG slices. Blocks that
    // fill a multiprocessor are the worst case.
    let unknown = if capability.cluster_capable() { MAX_CLUSTER_WIDTH } else { 1 };
    let widest = capability.limits().map_or(unknown, |limits| limits.max_cluster_width);
    let (mut clusters, mut width) = ([[0; 2]; 5], 1);
    for cluster_width in
        CLUSTER_WIDTHS.into_iter().filter(|&width| width <= widest && capability.cluster_capable())
    {
        let at_once = |threads, shared_bytes| {
            empty.max_active_clusters(LaunchShape {
                blocks: cluster_width,
                threads,
                shared_bytes,
                cluster_width,
            })
        };
        let (alone, sharing) = (
            at_once(1024, shared_bytes)?,
            at_once(512, shared_bytes.saturating_sub(SMEM_RESERVED_PER_BLOCK) / 2)?,
        );
        clusters[cluster_width.ilog2() as usize] = [alone, sharing];
        width = width.max(if alone > 0 { cluster_width } else { 1 });
    }
    Ok(DeviceLimits {
        smem_per_block_optin_bytes: shared_bytes,
        max_cluster_width: width,
        clusters,
        multiprocessors,
        cooperative: attribute(CUdevice_attribute::CU_DEVICE_ATTRIBUTE_COOPERATIVE_LAUNCH)? != 0,
        costs: CostModel::H200,
    })
}
