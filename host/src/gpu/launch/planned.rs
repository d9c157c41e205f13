//! Chooses the kernels of a call. [`Gpu::plan_kernels`] is the entry point, and picks one of four ways to run
//! the call:
//!
//! * The [column kernel](super::columns), for a few items from each of many strided or short segments.
//! * A single launch that sorts a few [short columns](super::short_columns).
//! * A selection kernel that reads and writes the caller's buffers itself. The planner chooses it from a
//!   [`Problem`], which describes the call.
//! * A [compaction](crate::gpu::lower::compact), if the call has options that the chosen kernel does not
//!   apply. It contains one or two *inner calls*, which are selections without options: one finds the items,
//!   and the other sorts them by index if the call asks for that. Each inner call is planned separately.

use super::choices::{self, LaunchDecision, VariantOverrides};
use super::columns::plan_columns;
use super::short_columns::ShortColumnsLaunch;
use crate::call::{Call, EnvSpec};
use crate::error::Error;
use crate::gpu::driver::{self, Function};
use crate::gpu::lower::compact::{CompactionLayout, KeyCopy, writes_keys_separately};
use crate::gpu::lower::{DeviceCall, DeviceSegmentLayout, DeviceShape, IndexerOptions, KthRegions};
use crate::gpu::{Counters, DeviceMemory, Gpu};
use crate::key::Key;
use crate::memory::HostMemory;
use crate::table::BooleanRows;
use crate::validate::HostShape;
use cluster_topk_abi::key_order::KeyKind;
use cluster_topk_abi::plan::{
    AuxiliaryLaunches, CallFlags, Choice, ColumnPlan, KernelName, LoadMethod, PlanError, Planner, Problem,
    ProblemSize, Variant,
};
use cluster_topk_abi::selector::{BackendOverride, UnsupportedRequest};

/// A validated call, and the kernels that were chosen for it.
pub(crate) struct PlannedCall {
    pub(in crate::gpu) call: DeviceCall,
    pub(in crate::gpu) shape: DeviceShape,
    /// The planner's description of the whole call, including its options.
    pub(in crate::gpu) problem: Problem,
    /// The answer of the planner or the tuning table for `problem`.
    pub(in crate::gpu) decision: LaunchDecision,
    /// The selection that finds the items. With compaction it is an [inner call](self), and otherwise the
    /// whole call. It does not run if `columns` or `short_columns` is set.
    pub(super) selection: PlannedSelection,
    /// The layout of the workspace, if the call uses compaction.
    pub(super) compaction: Option<CompactionLayout>,
    /// The inner call that sorts the selected positions, if the call uses compaction and sorts by index.
    pub(super) index_sort: Option<PlannedSelection>,
    /// The launches that replace all others if the call uses the column kernel.
    pub(in crate::gpu) columns: Option<ColumnPlan>,
    /// The launch that replaces all others if the call has only a few short columns.
    pub(super) short_columns: Option<ShortColumnsLaunch>,
    /// The device address of the engine's [`Counters`], if it has any.
    pub(super) counters_address: Option<u64>,
}

impl PlannedCall {
    /// Returns whether the call's segments are transposed into rows before the selection.
    pub(in crate::gpu) fn transposes(&self) -> bool {
        self.compaction.is_some_and(|layout| layout.transposes())
    }
}

/// The plan of one selection: either a whole call, or an inner call of a compaction.
pub(super) struct PlannedSelection {
    pub(super) shape: DeviceShape,
    /// The description of the selection that the planner was given.
    pub(super) problem: Problem,
    pub(super) choice: Choice,
}

impl PlannedSelection {
    /// Plans an inner call of a compaction. It ignores the tuning table, whose entries are for whole calls.
    fn new(
        planner: &Planner,
        call: &DeviceCall,
        pinned_variant: Option<Variant>,
        backend: BackendOverride,
        workspace_bytes: u64,
    ) -> Result<Self, Error> {
        let shape = DeviceShape::from_call(call)?;
        let problem = problem_for_call(call, &shape, None);
        let overrides = VariantOverrides { pinned_variant, table: None };
        let decision = choices::choose_cached(planner, overrides, &problem, backend, workspace_bytes)
            .map_err(from_plan_error)?;
        Ok(Self { shape, problem, choice: decision.choice })
    }
}

impl Gpu {
    /// Validates a call, and chooses its kernels for a workspace of `workspace_bytes`. This loads no kernels
    /// and does not call the driver.
    pub(in crate::gpu) fn plan_kernels(
        &self,
        call: DeviceCall,
        spec: &EnvSpec,
        workspace_bytes: u64,
    ) -> Result<PlannedCall, Error> {
        let shape = DeviceShape::from_call(&call)?;
        let layout = CompactionLayout::for_call(&call, &shape);
        if let Some(columns) = self.choose_columns(&call, &shape, layout.as_ref(), spec, workspace_bytes) {
            return self.plan_column_call(call, shape, layout, spec, columns);
        }
        if call.eligible.booleans.is_some() {
            return Err(BooleanRows::unsupported());
        }
        // Transposing interleaved rows is optional, so it is planned only if the workspace is large enough.
        if let Some(layout) = CompactionLayout::for_interleaved_rows(&call, &shape)
            && layout.inner_workspace_offset <= workspace_bytes
        {
            let with_transpose = self.plan_with_layout(call, shape, Some(layout), spec, workspace_bytes)?;
            if with_transpose.steps().workspace_bytes() <= workspace_bytes {
                return Ok(with_transpose);
            }
        }
        self.plan_with_layout(call, shape, layout, spec, workspace_bytes)
    }

    /// Returns whether the caller has restricted the planner to neither one family nor one backend. This does
    /// not check for a pinned variant, which overrides the planner's choice for every call that it supports.
    fn is_unconstrained(&self, spec: &EnvSpec) -> bool {
        self.planner.forced_family.is_none() && spec.backend == BackendOverride::Automatic
    }

    /// Returns the launches of the column kernel if the call should use it. `layout` is the compaction that
    /// the call would need otherwise.
    fn choose_columns(
        &self,
        call: &DeviceCall,
        shape: &DeviceShape,
        layout: Option<&CompactionLayout>,
        spec: &EnvSpec,
        workspace_bytes: u64,
    ) -> Option<ColumnPlan> {
        if self.pinned_variant.is_some() || !self.is_unconstrained(spec) {
            return None;
        }
        let plan = plan_columns(call, shape, self.sm_count())?;
        // Each thread of the column kernel keeps a list of its best items, and the lists are merged. If they
        // are long, it is faster to sort a few short columns completely.
        let short_columns =
            layout.and_then(|layout| ShortColumnsLaunch::for_call(call, shape, layout, self.sm_count()));
        let prefers_sorting = !plan.columns.has_short_lists() && short_columns.is_some();
        // If the workspace is too small for the column kernel, rows fall back to the other kernels, which can
        // read them in place. Segments along an axis cannot fall back, because their transposition needs an
        // even larger workspace. Nor can a call with a mask of booleans, which no other kernel reads. Both
        // keep this plan, so that their error reports the size that the column kernel needs.
        let can_do_without_workspace = shape.axis.inner_size == 1 && call.eligible.booleans.is_none();
        let lacks_workspace = plan.workspace_bytes() > workspace_bytes && can_do_without_workspace;
        (!prefers_sorting && !lacks_workspace).then_some(plan)
    }

    /// Completes the plan of a call that uses the column kernel. The tuning table does not apply to it.
    fn plan_column_call(
        &self,
        call: DeviceCall,
        shape: DeviceShape,
        layout: Option<CompactionLayout>,
        spec: &EnvSpec,
        columns: ColumnPlan,
    ) -> Result<PlannedCall, Error> {
        let problem = problem_for_call(&call, &shape, layout.as_ref());
        // Ask the planner anyway, because the list that `Gpu::all_variants` returns starts with its choice.
        // That choice does not run, so it need not fit the workspace.
        let unlimited_workspace = u64::MAX;
        let overrides = VariantOverrides { pinned_variant: None, table: None };
        let decision =
            choices::choose_cached(&self.planner, overrides, &problem, spec.backend, unlimited_workspace)
                .map_err(from_plan_error)?;
        Ok(PlannedCall { columns: Some(columns), ..self.direct_call(call, shape, problem, decision) })
    }

    /// Returns the plan of a *direct* call, which has no compaction and consists of the launches in
    /// `decision`.
    fn direct_call(
        &self,
        call: DeviceCall,
        shape: DeviceShape,
        problem: Problem,
        decision: LaunchDecision,
    ) -> PlannedCall {
        PlannedCall {
            call,
            shape,
            problem,
            decision,
            selection: PlannedSelection { shape, problem, choice: decision.choice },
            compaction: None,
            index_sort: None,
            columns: None,
            short_columns: None,
            counters_address: self.counters.as_ref().map(Counters::address),
        }
    }

    /// Chooses the kernels of a validated call. `layout` is the compaction to use if the chosen kernel does
    /// not apply the call's options itself.
    fn plan_with_layout(
        &self,
        call: DeviceCall,
        shape: DeviceShape,
        layout: Option<CompactionLayout>,
        spec: &EnvSpec,
        workspace_bytes: u64,
    ) -> Result<PlannedCall, Error> {
        let problem = problem_for_call(&call, &shape, layout.as_ref());
        let overrides =
            VariantOverrides { pinned_variant: self.pinned_variant, table: self.tuning_table.as_deref() };
        let short_columns = layout
            .filter(|_| self.is_unconstrained(spec))
            .and_then(|layout| ShortColumnsLaunch::for_call(&call, &shape, &layout, self.sm_count()));
        // The launch for short columns needs no workspace. If it is certain to run, the planner need not
        // search for a variant that fits the workspace.
        let is_choice_unused =
            short_columns.is_some() && overrides.pinned_variant.is_none() && overrides.table.is_none();
        let workspace_bytes = if is_choice_unused { u64::MAX } else { workspace_bytes };
        let decision =
            choices::choose_cached(&self.planner, overrides, &problem, spec.backend, workspace_bytes)
                .map_err(from_plan_error)?;
        let mut planned = self.direct_call(call, shape, problem, decision);
        // With a `layout`, `problem` lists the compaction as its auxiliary launches. The planner's choice has
        // its own copy of the problem, from which they are removed if the chosen kernel applies the options
        // itself. So if they are unchanged, the call needs the compaction.
        if let Some(layout) = layout
            && decision.choice.problem.auxiliary_launches == problem.auxiliary_launches
        {
            // The launch for short columns replaces the compaction, unless a pinned or tuned variant has to
            // run within that compaction.
            planned.short_columns = short_columns.filter(|_| !decision.overrides_inner_selection);
            if planned.short_columns.is_none() {
                self.plan_compaction(&mut planned, layout, spec.backend, workspace_bytes)?;
            }
        }
        Ok(planned)
    }

    /// Makes `planned` use compaction with `layout`, and plans each of its inner calls separately.
    fn plan_compaction(
        &self,
        planned: &mut PlannedCall,
        layout: CompactionLayout,
        backend: BackendOverride,
        workspace_bytes: u64,
    ) -> Result<(), Error> {
        let PlannedCall { call, shape, decision, .. } = planned;
        let inner_workspace_bytes = workspace_bytes.saturating_sub(layout.inner_workspace_offset);
        // The inner call has no options, so its variant needs no auxiliary launches.
        let pinned_variant = if decision.overrides_inner_selection {
            Some(Variant { uses_auxiliary_launches: false, ..decision.choice.variant })
        } else {
            None
        };
        let plan_inner_call = |inner_call: &DeviceCall, pinned_variant, backend| {
            PlannedSelection::new(&self.planner, inner_call, pinned_variant, backend, inner_workspace_bytes)
        };
        // Planning needs no addresses, so the inner calls get no workspace region.
        planned.selection =
            plan_inner_call(&layout.selection_call(call, shape, None), pinned_variant, backend)?;
        if let Some(sort_call) = layout.index_sort_call(call, shape, None) {
            planned.index_sort = Some(plan_inner_call(&sort_call, None, BackendOverride::Automatic)?);
        }
        planned.compaction = Some(layout);
        Ok(())
    }

    /// Plans a call on device buffers, for the workspace that the call has.
    pub(in crate::gpu) fn plan_call<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<PlannedCall, Error> {
        let device_call = DeviceCall::from_call(call, spec.contract);
        self.plan_kernels(
            device_call,
            spec,
            device_call.workspace.map_or(0, |workspace| workspace.len as u64),
        )
    }

    /// Plans a call on host buffers as it will run after they are copied to the GPU, with an unlimited
    /// workspace. `shape` must have been resolved from `call`.
    pub(crate) fn plan_host_call<K: Key>(
        &self,
        call: &Call<'_, '_, K, HostMemory>,
        shape: &HostShape<'_>,
        spec: &EnvSpec,
    ) -> Result<PlannedCall, Error> {
        let segments = DeviceSegmentLayout::from_layout(&shape.tighten_bounds(call.layout));
        self.plan_kernels(
            DeviceCall { segments, ..DeviceCall::from_call(call, spec.contract) },
            spec,
            u64::MAX,
        )
    }

    /// Returns the size of the workspace that the call's fastest kernels need.
    pub(crate) fn workspace_bytes<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<u64, Error> {
        self.workspace_bytes_with_limit(call, spec, u64::MAX)
    }

    /// Returns the size of the workspace that the call needs if at most `max_bytes` are available, which may
    /// force it to use slower kernels. The result exceeds `max_bytes` if no kernels fit.
    pub(crate) fn workspace_bytes_with_limit<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
        max_bytes: u64,
    ) -> Result<u64, Error> {
        let planned = self.plan_kernels(DeviceCall::from_call(call, spec.contract), spec, max_bytes)?;
        Ok(planned.steps().workspace_bytes())
    }

    /// Returns a kernel, and loads it on first use. During a graph capture, the kernel must be loaded
    /// already.
    pub(super) fn load_function(&self, kernel: KernelName) -> Result<Function, Error> {
        match self.kernel_cache.get_loaded(kernel, self.uses_dependent_launch) {
            Some(function) => Ok(function),
            None if driver::is_capturing(&self.stream)? => Err(Error::NotPrepared),
            None => self.kernel_cache.get_or_load(kernel, self.uses_dependent_launch),
        }
    }
}

/// Describes a call to the planner. `layout` is the compaction that can apply the call's options.
fn problem_for_call(call: &DeviceCall, shape: &DeviceShape, layout: Option<&CompactionLayout>) -> Problem {
    let size = ProblemSize {
        num_segments: shape.num_segments,
        max_segment_size: shape.max_segment_size,
        max_k: shape.max_k,
    };
    let mut problem = Problem::new(call.key_type.width(), size, call_flags(call, shape, layout));
    problem.load_method = LoadMethod::for_stride(call.element_stride as u64);
    problem.mean_length = mean_length(call, shape);
    // `Problem::new` has derived the auxiliary launches from the flags, but only the layout knows how much
    // workspace a compaction needs. The assertions check that the flags and the layout agree.
    match (&mut problem.auxiliary_launches, layout) {
        (AuxiliaryLaunches::Compaction { workspace_bytes, collects_keys, .. }, Some(layout)) => {
            debug_assert_eq!(*collects_keys, layout.key_copy == KeyCopy::Collected, "{call:?}");
            *workspace_bytes = layout.inner_workspace_offset;
        }
        (auxiliary_launches, _) => {
            debug_assert!(
                layout.is_none() && !matches!(auxiliary_launches, AuxiliaryLaunches::Compaction { .. }),
                "{call:?}"
            );
        }
    }
    problem
}

/// Returns the properties of a call, other than its size, that decide which kernels support it.
fn call_flags(call: &DeviceCall, shape: &DeviceShape, layout: Option<&CompactionLayout>) -> CallFlags {
    let DeviceCall { contract, eligible, indexer, kth, .. } = call;
    let flag = |flag, is_set| if is_set { flag } else { CallFlags::empty() };
    let basic_flags = flag(CallFlags::SORTED, contract.is_sorted())
        | flag(CallFlags::SIZES_ON_DEVICE, !call.are_sizes_known())
        | flag(CallFlags::LENGTHS_ON_DEVICE, call.has_device_lengths())
        | flag(CallFlags::FLOAT_KEYS, call.key_type.kind() == KeyKind::Float)
        | flag(CallFlags::SUPPORTS_FAST_PATH, call.obstacle_to_fast_path(shape).is_none())
        | flag(CallFlags::SUPPORTS_PREFILL, call.obstacle_to_prefill(shape).is_none())
        | flag(CallFlags::MAPS_INDICES, call.maps_indices())
        | flag(CallFlags::INDEXER_ARGUMENTS, *indexer != IndexerOptions::NONE);
    // A call without a compaction layout either has none of the remaining options, or writes no items.
    let Some(layout) = layout else { return basic_flags };
    // No selection kernel can report the number of ties, read along an axis, or write keys and payload with
    // different pitches.
    let always_compacts =
        kth.tie_counts.is_some() || shape.axis.inner_size > 1 || writes_keys_separately(call, shape);
    basic_flags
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

/// Estimates the mean length of ragged segments, or returns `None` for other layouts. The host cannot read
/// the offsets, so it assumes that the segments, which are stored consecutively, fill the key buffer.
fn mean_length(call: &DeviceCall, shape: &DeviceShape) -> Option<u64> {
    let DeviceSegmentLayout::Ragged { .. } = call.segments else { return None };
    let keys = (call.keys.len / call.element_stride) as u64;
    Some(keys / shape.num_segments.max(1))
}

fn from_plan_error(reason: PlanError) -> Error {
    match reason {
        PlanError::TooManySegments { given, limit, cluster_width } => {
            Error::TooManySegments { given: given.into(), limit, cluster_width }
        }
        // Unlike the remaining errors, this one would not occur on a newer GPU.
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
    fn plan_errors_map_to_typed_errors() {
        let too_many = PlanError::TooManySegments { given: 9, limit: 8, cluster_width: 4 };
        assert_eq!(
            from_plan_error(too_many),
            Error::TooManySegments { given: 9, limit: 8, cluster_width: 4 }
        );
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
