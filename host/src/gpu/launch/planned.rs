//! A call and the kernels that select for it.

use super::choices::{self, LaunchDecision, VariantOverrides};
use super::short_columns::ShortColumnsLaunch;
use crate::call::{Call, EnvSpec};
use crate::error::Error;
use crate::gpu::driver::{self, Function};
use crate::gpu::lower::compact::{CompactionLayout, KeyCopy, writes_keys_separately};
use crate::gpu::lower::{DeviceCall, DeviceShape, IndexerOptions, KthRegions, SegmentsForm};
use crate::gpu::{Counters, DeviceMemory, Gpu};
use crate::key::Key;
use crate::memory::HostMemory;
use crate::validate::HostShape;
use cluster_topk_abi::key_order::KeyKind;
use cluster_topk_abi::plan::{
    AuxiliaryLaunches, CallFlags, Choice, KernelName, LoadMethod, PlanError, Planner, Problem, ProblemSize,
    Variant,
};
use cluster_topk_abi::selector::{BackendOverride, UnsupportedRequest};

/// A call and its kernels.
pub(crate) struct PlannedCall {
    pub(in crate::gpu) call: DeviceCall,
    pub(in crate::gpu) shape: DeviceShape,
    /// What the whole call asks for, and what serves it.
    pub(in crate::gpu) problem: Problem,
    pub(in crate::gpu) decision: LaunchDecision,
    /// The selection of the items.
    pub(super) selection: PlannedSelection,
    /// The workspace, if the items go through it.
    pub(super) compaction: Option<CompactionLayout>,
    /// The selection that then sorts them by index.
    pub(super) index_sort: Option<PlannedSelection>,
    /// The launch that replaces all others, if the call has a few short segments along an axis.
    pub(super) short_columns: Option<ShortColumnsLaunch>,
    /// The address of the engine's counters, if it has any.
    pub(super) counters_address: Option<u64>,
}

impl PlannedCall {
    /// Whether its segments lie side by side, and are copied to rows.
    pub(in crate::gpu) fn transposes(&self) -> bool {
        self.compaction.is_some_and(|layout| layout.transposes())
    }
}

/// An ordinary call: the whole one, or a part of one whose items go through the workspace.
pub(super) struct PlannedSelection {
    pub(super) shape: DeviceShape,
    /// What the planner was asked.
    pub(super) problem: Problem,
    pub(super) choice: Choice,
}

impl PlannedSelection {
    /// A selection within a compaction. No tuning table is asked, since its entries are for whole calls.
    fn new(
        planner: &Planner,
        call: &DeviceCall,
        pinned_variant: Option<Variant>,
        backend: BackendOverride,
        workspace: u64,
    ) -> Result<Self, Error> {
        let shape = DeviceShape::from_call(call)?;
        let problem = problem_for_call(call, &shape, None);
        let preference = VariantOverrides { pinned_variant, table: None };
        let chosen = choices::choose_cached(planner, preference, &problem, backend, workspace)
            .map_err(from_plan_error)?;
        Ok(Self { shape, problem, choice: chosen.choice })
    }
}

impl Gpu {
    /// Checks a call that has `workspace` bytes of workspace, and chooses its kernels. Loads nothing and does
    /// not call the driver.
    pub(in crate::gpu) fn plan_kernels(
        &self,
        numbers: DeviceCall,
        spec: &EnvSpec,
        workspace: u64,
    ) -> Result<PlannedCall, Error> {
        let shape = DeviceShape::from_call(&numbers)?;
        if let Some(layout) = CompactionLayout::for_interleaved_rows(&numbers, &shape)
            && layout.inner_workspace_offset <= workspace
        {
            let copying = self.plan_with_layout(numbers, shape, Some(layout), spec, workspace)?;
            if copying.steps().workspace_bytes() <= workspace {
                return Ok(copying);
            }
        }
        self.plan_with_layout(numbers, shape, CompactionLayout::for_call(&numbers, &shape), spec, workspace)
    }

    /// The same, with the `layout` that the call has if its selecting kernel does not serve its options.
    fn plan_with_layout(
        &self,
        numbers: DeviceCall,
        shape: DeviceShape,
        layout: Option<CompactionLayout>,
        spec: &EnvSpec,
        workspace: u64,
    ) -> Result<PlannedCall, Error> {
        let problem = problem_for_call(&numbers, &shape, layout.as_ref());
        let preference =
            VariantOverrides { pinned_variant: self.pinned_variant, table: self.tuning_table.as_deref() };
        // Whoever names a family, a backend or the shape of clusters gets it.
        let is_left_open =
            self.planner.forced_family.is_none() && self.planner.serving_exclusion(spec.backend).is_none();
        let short_columns = layout
            .filter(|_| is_left_open)
            .and_then(|layout| ShortColumnsLaunch::for_call(&numbers, &shape, &layout, self.sm_count()));
        // That launch needs no workspace, so the planner need not search for another one that fits.
        let is_replaced =
            short_columns.is_some() && preference.pinned_variant.is_none() && preference.table.is_none();
        let workspace = if is_replaced { u64::MAX } else { workspace };
        let decision = choices::choose_cached(&self.planner, preference, &problem, spec.backend, workspace)
            .map_err(from_plan_error)?;
        let mut planned = PlannedCall {
            call: numbers,
            shape,
            problem,
            decision,
            selection: PlannedSelection { shape, problem, choice: decision.choice },
            compaction: None,
            index_sort: None,
            short_columns: None,
            counters_address: self.counters.as_ref().map(Counters::address),
        };
        // A kernel that serves the options itself needs no compaction.
        if let Some(layout) = layout
            && decision.choice.problem.auxiliary_launches == problem.auxiliary_launches
        {
            planned.short_columns = short_columns.filter(|_| !decision.overrides_inner_selection);
            if planned.short_columns.is_none() {
                self.plan_compaction(&mut planned, layout, spec.backend, workspace)?;
            }
        }
        Ok(planned)
    }

    /// Has the items go through the workspace. The selections there are calls of their own.
    fn plan_compaction(
        &self,
        planned: &mut PlannedCall,
        layout: CompactionLayout,
        backend: BackendOverride,
        workspace: u64,
    ) -> Result<(), Error> {
        let PlannedCall { call: numbers, shape, decision, .. } = planned;
        let workspace = workspace.saturating_sub(layout.inner_workspace_offset);
        let pinned = if decision.overrides_inner_selection {
            Some(Variant { uses_auxiliary_launches: false, ..decision.choice.variant })
        } else {
            None
        };
        let planner = self.planner;
        let selecting = layout.selection_call(numbers, shape, None);
        planned.selection = PlannedSelection::new(&planner, &selecting, pinned, backend, workspace)?;
        if let Some(sorting) = layout.index_sort_call(numbers, shape, None) {
            planned.index_sort =
                Some(PlannedSelection::new(&planner, &sorting, None, BackendOverride::Automatic, workspace)?);
        }
        planned.compaction = Some(layout);
        Ok(())
    }

    /// The kernels of a call with the workspace that it has.
    pub(in crate::gpu) fn plan_call<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<PlannedCall, Error> {
        let numbers = DeviceCall::from_call(call, spec.contract);
        self.plan_kernels(numbers, spec, numbers.workspace.map_or(0, |workspace| workspace.len as u64))
    }

    /// The kernels of a call on host buffers, once these are copied; `shape` was resolved from it.
    pub(crate) fn plan_host_call<K: Key>(
        &self,
        call: &Call<'_, '_, K, HostMemory>,
        shape: &HostShape<'_>,
        spec: &EnvSpec,
    ) -> Result<PlannedCall, Error> {
        let segments = SegmentsForm::from_form(&shape.tighten_bounds(call.layout));
        self.plan_kernels(
            DeviceCall { segments, ..DeviceCall::from_call(call, spec.contract) },
            spec,
            u64::MAX,
        )
    }

    /// Bytes of device memory that the call needs beside its outputs.
    pub(crate) fn workspace_bytes<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<u64, Error> {
        self.workspace_bytes_with_limit(call, spec, u64::MAX)
    }

    /// The same if there are only `room` bytes, which may mean slower kernels. More than that if none fit.
    pub(crate) fn workspace_bytes_with_limit<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
        room: u64,
    ) -> Result<u64, Error> {
        let planned = self.plan_kernels(DeviceCall::from_call(call, spec.contract), spec, room)?;
        Ok(planned.steps().workspace_bytes())
    }

    /// A kernel, loaded on first use. A capture does not allow to load one.
    pub(super) fn load_function(&self, kernel: KernelName) -> Result<Function, Error> {
        match self.kernel_cache.get_loaded(kernel, self.uses_dependent_launch) {
            Some(function) => Ok(function),
            None if driver::is_capturing(&self.stream)? => Err(Error::NotPrepared),
            None => self.kernel_cache.get_or_load(kernel, self.uses_dependent_launch),
        }
    }
}

fn problem_for_call(call: &DeviceCall, shape: &DeviceShape, layout: Option<&CompactionLayout>) -> Problem {
    let size = ProblemSize {
        num_segments: shape.num_segments,
        max_segment_size: shape.max_segment_size,
        max_k: shape.max_k,
    };
    let mut demand = Problem::new(call.key_type.width(), size, call_flags(call, shape, layout));
    demand.load_method = LoadMethod::for_stride(call.element_stride as u64);
    demand.mean_length = mean_length(call, shape);
    match (&mut demand.auxiliary_launches, layout) {
        (AuxiliaryLaunches::Compaction { workspace_bytes, collects_keys, .. }, Some(layout)) => {
            debug_assert_eq!(*collects_keys, layout.key_copy == KeyCopy::Collected, "{call:?}");
            *workspace_bytes = layout.inner_workspace_offset;
        }
        (around, _) => {
            debug_assert!(
                layout.is_none() && !matches!(around, AuxiliaryLaunches::Compaction { .. }),
                "{call:?}"
            );
        }
    }
    demand
}

fn call_flags(call: &DeviceCall, shape: &DeviceShape, layout: Option<&CompactionLayout>) -> CallFlags {
    let DeviceCall { contract, eligible, indexer, kth, .. } = call;
    let flag = |flag, is_set| if is_set { flag } else { CallFlags::empty() };
    let plain = flag(CallFlags::SORTED, contract.is_sorted())
        | flag(CallFlags::SIZES_ON_DEVICE, !call.are_sizes_known())
        | flag(CallFlags::LENGTHS_ON_DEVICE, call.has_device_lengths())
        | flag(CallFlags::FLOAT_KEYS, call.key_type.kind() == KeyKind::Float)
        | flag(CallFlags::SUPPORTS_FAST_PATH, call.obstacle_to_fast_path(shape).is_none())
        | flag(CallFlags::SUPPORTS_PREFILL, call.obstacle_to_prefill(shape).is_none())
        | flag(CallFlags::MAPS_INDICES, call.maps_indices())
        | flag(CallFlags::INDEXER_ARGUMENTS, *indexer != IndexerOptions::NONE);
    // Without a layout the call has none of the other options, or no item.
    let Some(layout) = layout else { return plain };
    // Ties are counted among all keys, and a selecting kernel copies no keys and writes rows of one pitch.
    let always_compacts =
        kth.tie_counts.is_some() || shape.axis.inner_size > 1 || writes_keys_separately(call, shape);
    plain
        | flag(CallFlags::BY_INDEX, contract.is_by_index())
        | flag(CallFlags::MASK, eligible.mask.is_some())
        | flag(CallFlags::SKIPS_NEG_INFINITY, eligible.skipped_key != 0)
        | flag(CallFlags::FORCED_KEYS, eligible.always_first != 0 || eligible.always_last != 0)
        | flag(CallFlags::BY_MAGNITUDE, eligible.by_magnitude)
        | flag(CallFlags::KTH_OUTPUTS, *kth != KthRegions::NONE)
        | flag(CallFlags::DERIVES_LENGTHS, indexer.derives_lengths())
        | flag(CallFlags::INDEXER_OUTPUTS, indexer.has_extra_outputs())
        | flag(CallFlags::ALWAYS_COMPACTS, always_compacts)
        | flag(CallFlags::TRANSPOSES, layout.transposes())
}

/// Ragged segments lie one behind the other, so the host knows their mean length without their offsets.
fn mean_length(call: &DeviceCall, shape: &DeviceShape) -> Option<u64> {
    let SegmentsForm::Ragged { .. } = call.segments else { return None };
    let keys = (call.keys.len / call.element_stride) as u64;
    Some(keys / shape.num_segments.max(1))
}

/// The planner's refusal as the library's error.
fn from_plan_error(reason: PlanError) -> Error {
    match reason {
        PlanError::TooManySegments { given, limit, cluster_width } => {
            Error::TooManySegments { given: given.into(), limit, cluster_width }
        }
        // Another device would help.
        PlanError::Unsupported(UnsupportedRequest::ForcedClusterNeedsClusters { cc }) => {
            Error::UnsupportedArchitecture { capability: cc.to_string(), reason: reason.to_string() }
        }
        _ => Error::Unsupported { reason: reason.to_string() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_topk_abi::arch::ComputeCapability;
    use cluster_topk_abi::key_order::KeyWidth;
    use std::assert_matches;

    #[test]
    fn refusals_are_typed() {
        let many = PlanError::TooManySegments { given: 9, limit: 8, cluster_width: 4 };
        assert_eq!(from_plan_error(many), Error::TooManySegments { given: 9, limit: 8, cluster_width: 4 });
        assert_matches!(from_plan_error(PlanError::NothingLaunchable), Error::Unsupported { .. });
        let ampere = Planner { capability: ComputeCapability::new(8, 0), ..Planner::H200 };
        let error = |size, backend| {
            from_plan_error(
                ampere.choose(&Problem::for_plain_rows(KeyWidth::W32, 1, size, 1), backend, 0).unwrap_err(),
            )
        };
        match error(9, BackendOverride::ForceCluster) {
            Error::UnsupportedArchitecture { capability, reason } => {
                assert_eq!(capability, "8.0");
                assert!(reason.contains("forced"), "{reason}");
            }
            other => panic!("{other:?}"),
        }
        for (size, backend) in
            [(16_385, BackendOverride::ForceBaseline), (1 << 31, BackendOverride::Automatic)]
        {
            match error(size, backend) {
                Error::Unsupported { reason } => assert!(reason.contains(&size.to_string()), "{reason}"),
                other => panic!("{other:?}"),
            }
        }
    }
}
