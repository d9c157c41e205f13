//! The size of a call's workspace. XLA must know it when it compiles a program, which may be for any GPU.

use super::abi::DATA_TYPES;
use super::handlers::LAX_TOP_K_CONTRACT;
use crate::dtype;
use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::key_order::KeyKind;
use cluster_topk_abi::plan::{CallFlags, DeviceLimits, Planner, Problem, ProblemSize};
use cluster_topk_abi::selector::BackendOverride;
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;

/// The workspace is sized for so many, and so a call uses no more of a larger GPU.
pub(super) const MAX_SM_COUNT: u32 = 256;

/// Returns the bytes of workspace that suffice for a call on every GPU.
///
/// Which launch the planner prefers turns on small differences between GPUs, so this counts all that it could
/// take. None of them needs more on a GPU with fewer multiprocessors, or under a limit on cooperative
/// launches.
#[pyfunction]
pub(crate) fn xla_workspace_bytes(dtype: &str, rows: u64, length: u64, k: u64) -> PyResult<u64> {
    let Some(&(.., key_type)) = DATA_TYPES.iter().find(|&&(.., each)| dtype::name(each) == dtype) else {
        return Err(PyTypeError::new_err(format!("the custom call takes no keys of the dtype {dtype}")));
    };
    let mut flags = CallFlags::empty();
    flags.set(CallFlags::SORTED, LAX_TOP_K_CONTRACT.is_sorted());
    flags.set(CallFlags::FLOAT_KEYS | CallFlags::SUPPORTS_FAST_PATH, key_type.kind() == KeyKind::Float);
    let demand = Problem::new(
        key_type.width(),
        ProblemSize { num_segments: rows, max_segment_size: length, max_k: k },
        flags,
    );
    let most_on = |planner: Planner| {
        planner
            .supported_variants(&demand, BackendOverride::Automatic)
            .map(|choice| choice.total_workspace_bytes())
            .max()
    };
    Ok(planners_for_largest_gpus().filter_map(most_on).max().unwrap_or(0))
}

/// One of each architecture that the library knows.
fn planners_for_largest_gpus() -> impl Iterator<Item = Planner> {
    let capabilities =
        (0..=u8::MAX).flat_map(|major| (0..=9).map(move |minor| ComputeCapability::new(major, minor)));
    capabilities.filter_map(|capability| {
        let of_architecture = capability.limits()?;
        let limits = DeviceLimits {
            smem_per_block_optin_bytes: of_architecture.smem_per_block_optin_bytes,
            max_cluster_width: of_architecture.max_cluster_width,
            sm_count: MAX_SM_COUNT,
            ..DeviceLimits::H200
        };
        Some(Planner { capability, limits, ..Planner::H200 })
    })
}
