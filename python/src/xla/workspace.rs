//! The size of a call's workspace. XLA needs the size when it compiles a program, which may later run on any
//! GPU.

use super::abi::DATA_TYPES;
use super::handlers::LAX_TOP_K_CONTRACT;
use crate::dtype;
use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::key_order::{KeyKind, KeyType};
use cluster_topk_abi::params::ColumnParams;
use cluster_topk_abi::plan::{CallFlags, Columns, DeviceLimits, Planner, Problem, ProblemSize};
use cluster_topk_abi::selector::BackendOverride;
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;

/// The number of SMs that the workspace is sized for. On a larger GPU, a call uses only this many.
pub(crate) const MAX_SM_COUNT: u32 = 256;

/// Returns a workspace size in bytes that is sufficient for the call on every GPU.
///
/// The planner's choice depends on small differences between GPUs, so this takes the maximum over all
/// variants that support the call. It is enough to plan for [`MAX_SM_COUNT`] SMs, because no variant needs
/// more workspace with fewer SMs, or under a [launch limit](crate::limits) on the SMs of grid kernels.
#[pyfunction]
pub(crate) fn xla_workspace_bytes(dtype: &str, rows: u64, length: u64, k: u64) -> PyResult<u64> {
    let key_type = parse_key_type(dtype)?;
    let mut flags = CallFlags::empty();
    flags.set(CallFlags::SORTED, LAX_TOP_K_CONTRACT.is_sorted());
    flags.set(CallFlags::FLOAT_KEYS | CallFlags::SUPPORTS_FAST_PATH, key_type.kind() == KeyKind::Float);
    let problem = Problem::new(
        key_type.width(),
        ProblemSize { num_segments: rows, max_segment_size: length, max_k: k },
        flags,
    );
    let max_workspace_bytes = |planner: Planner| {
        planner
            .supported_variants(&problem, BackendOverride::Automatic)
            .map(|choice| choice.total_workspace_bytes())
            .max()
    };
    Ok(planners_for_largest_gpus().filter_map(max_workspace_bytes).max().unwrap_or(0))
}

/// Returns a workspace size in bytes that is sufficient on every GPU, or on the CPU, to select `k` items along
/// the middle axis of an array of this `shape`.
///
/// Returns `None` if the column kernel, which reads such an axis in place, does not support the call, or if
/// some GPU would not use it. The caller then has XLA transpose the operand, because XLA can fuse that copy
/// with other operations.
#[pyfunction]
#[pyo3(signature = (dtype, shape, k, *, is_on_gpu))]
pub(crate) fn xla_column_workspace_bytes(
    dtype: &str,
    shape: [u64; 3],
    k: u32,
    is_on_gpu: bool,
) -> PyResult<Option<u64>> {
    let (key_width, [outer, length, inner]) = (parse_key_type(dtype)?.width(), shape);
    let is_supported = outer > 0
        && inner > 1
        && (1..=length.min(ColumnParams::MAX_K.into())).contains(&k.into())
        && outer.saturating_mul(inner).max(length) <= i32::MAX as u64
        && inner * u64::from(key_width.bytes()) <= Columns::MAX_STRIDE_BYTES;
    if !is_supported || !is_on_gpu {
        // The CPU engine needs no workspace.
        return Ok(is_supported.then_some(0));
    }
    let (count, adjacent) = ((outer * inner) as u32, inner as u32);
    let columns = Columns { key_width, count, adjacent, len: length as u32, items: k };
    let has_mask = false;
    if !columns.is_faster(has_mask, MAX_SM_COUNT) {
        return Ok(None);
    }
    // Take the maximum over every number of SMs that a call may use.
    let workspace_sizes =
        (1..=MAX_SM_COUNT).map(|sm_count| columns.plan(sm_count).map(|plan| plan.workspace_bytes()));
    Ok(workspace_sizes.collect::<Option<Vec<_>>>().and_then(|sizes| sizes.into_iter().max()))
}

fn parse_key_type(dtype: &str) -> PyResult<KeyType> {
    let key_type =
        DATA_TYPES.iter().map(|&(.., key_type)| key_type).find(|&key_type| dtype::name(key_type) == dtype);
    key_type
        .ok_or_else(|| PyTypeError::new_err(format!("the custom call takes no keys of the dtype {dtype}")))
}

/// Returns a planner for each architecture that the library knows, each for a GPU with [`MAX_SM_COUNT`] SMs.
fn planners_for_largest_gpus() -> impl Iterator<Item = Planner> {
    // Try every possible version number. `limits` returns `None` for those that the library does not know.
    let capabilities =
        (0..=u8::MAX).flat_map(|major| (0..=9).map(move |minor| ComputeCapability::new(major, minor)));
    capabilities.filter_map(|capability| {
        let arch_limits = capability.limits()?;
        let limits = DeviceLimits {
            smem_per_block_optin_bytes: arch_limits.smem_per_block_optin_bytes,
            max_cluster_width: arch_limits.max_cluster_width,
            sm_count: MAX_SM_COUNT,
            ..DeviceLimits::H200
        };
        Some(Planner { capability, limits, ..Planner::H200 })
    })
}
