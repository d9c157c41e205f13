//! Runs, plans or tunes a selection on the engine for its device.
//!
//! [`execute`] is the main entry point. The `…Action` types at the end are the [`RequestAction`]s that it
//! applies to the library's typed request.

use super::request::{RawSelection, RequestAction};
use super::uneven::UnevenStrategy;
use crate::buffer::{BorrowableMemory, BorrowedOutput, Buffer};
use crate::counters::engine_with_counters;
use crate::engine::{Engine, is_capturing, with_context_restored};
use crate::error::{to_py_err, to_py_err_with_rows};
use crate::framework::Framework;
use crate::messages::RowLabels;
use crate::tuning::{Status, Tuner, TuningSettings};
use cluster_topk::args::Argument;
use cluster_topk::env::Cpu;
use cluster_topk::gpu::DeviceMemory;
use cluster_topk::memory::HostMemory;
use cluster_topk::tuning::Report;
use cluster_topk::{Env, Error, Gpu, Key, KeyType, Plan, Request};
use cluster_topk_abi::plan::Variant;
use pyo3::prelude::*;

/// What an engine should do with a selection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EngineOperation<'t> {
    Run,
    Plan,
    /// Load the kernels that the call needs on a GPU.
    LoadKernels,
    /// List the variants that the tuner would try.
    ListVariants,
    /// Report how the tuning table applies to the call.
    TuningStatus,
    /// Time the call's variants, and return a report. This also writes the call's results. During a graph
    /// capture it does nothing.
    Tune(&'t TuningSettings),
}

/// The result of an [`EngineOperation`]. Large payloads are boxed, so that the common case is cheap to move.
pub(super) enum OperationResult {
    None,
    Plan(Box<Plan>),
    /// For a call that is split into [groups](super::windows::WindowGroup): the plan of the group with the
    /// longest row, and the number of groups.
    GroupedPlan(Box<Plan>, usize),
    Variants(Vec<Variant>),
    Status(Box<Status>),
    Report(Box<Report>),
}

/// Performs `operation` on the call's engine, with the GIL released. On a GPU, `variant` overrides the choice
/// of the tuning table and the planner.
///
/// # Safety
///
/// The selection's buffers must belong to live arrays of `framework`, and have the dtypes that
/// [`RawSelection::apply`] requires. Each output must overlap no other buffer.
/// [`EngineOperation::LoadKernels`] accesses no buffer, so it is exempt from these conditions.
pub(super) unsafe fn execute(
    framework: &Framework<'_>,
    (selection, row_labels): (&RawSelection<'_>, RowLabels<'_>),
    operation: EngineOperation<'_>,
    variant: Option<Variant>,
) -> PyResult<OperationResult> {
    let py = framework.py();
    let contract = selection.contract;
    let result = match Engine::for_call(framework)? {
        Engine::Cpu(_) if operation == EngineOperation::LoadKernels => Ok(OperationResult::None),
        Engine::Cpu(cpu) => {
            let action =
                CpuAction(Env::new(cpu.clone()).require_contract(contract).map_err(to_py_err)?, operation);
            // SAFETY: the caller guarantees that the arrays are alive and that the outputs overlap nothing.
            // As with the framework's own functions, the user's other threads must not touch the arrays
            // during the call.
            py.detach(|| unsafe { selection.apply(action) })
        }
        Engine::Gpu(gpu) => {
            // Rows of different lengths may use a divided launch, which needs zeroed counters. See the module
            // `counters`.
            let may_use_divided_launch =
                selection.row_options.lengths.is_some() || selection.ragged.is_some();
            let gpu = if may_use_divided_launch && operation == EngineOperation::Run {
                engine_with_counters(&gpu, framework.device, framework.stream).map_err(to_py_err)?
            } else {
                Gpu::clone(&gpu)
            };
            // Force `variant`, if it is given.
            let gpu = variant.into_iter().fold(gpu, Gpu::with_variant);
            let env = Env::gpu(gpu).require_contract(contract).map_err(to_py_err)?;
            let perform = |operation: EngineOperation<'_>, buffer: Option<Buffer>| {
                py.detach(|| {
                    // SAFETY: the workspace is a new array, or a placeholder for an operation that accesses
                    // no memory. The framework frees its arrays in the order of its current stream, which is
                    // the engine's stream.
                    let workspace = buffer.map(|buffer| unsafe { DeviceMemory::borrow_output(buffer) });
                    // SAFETY: the caller guarantees that the arrays are alive and that the outputs overlap
                    // nothing. The framework uses and frees them in the order of the engine's stream. As with
                    // the framework's own kernels, the user must synchronise any other streams.
                    with_context_restored(|| unsafe {
                        selection.apply(GpuAction(&env, workspace, operation))
                    })
                })
            };
            // If this thread is tuning, tune the call instead of running it. The request gets no workspace,
            // so the tuner allocates what each variant needs.
            if operation == EngineOperation::Run
                && let Some(tuner) = Tuner::for_current_thread(py)
                && let OperationResult::Status(status) =
                    perform(EngineOperation::TuningStatus, None).map_err(to_py_err)?
                && let Some(settings) = tuner.settings_for(&status)?
                && let OperationResult::Report(report) =
                    perform(EngineOperation::Tune(&settings), None).map_err(to_py_err)?
            {
                return tuner.record_report(*status, *report).map(|()| OperationResult::None);
            }
            // SAFETY: computing the workspace size accesses no device memory.
            let bytes = unsafe { selection.apply(WorkspaceBytesAction(&env)) }
                .map_err(|error| to_py_err_with_rows(&error, row_labels))?;
            // Operations other than `Run` need the workspace's size, but never access its memory.
            let placeholder_workspace = Buffer { address: 0, len: bytes, dtype: KeyType::U8 };
            // If overlapping rows would need too much workspace, process them in groups. See the module
            // `windows`.
            let may_group =
                operation == EngineOperation::Run || operation == EngineOperation::Plan && variant.is_none();
            if may_group && selection.needs_groups(bytes) && !is_capturing(env.engine()) {
                // SAFETY: a group's buffers are parts of the selection's buffers, which the caller guarantees
                // to be alive and disjoint.
                let execute_group = |group_selection: &RawSelection<'_>| unsafe {
                    execute(framework, (group_selection, row_labels), operation, variant)
                };
                // SAFETY: the caller guarantees that the begins and ends are live arrays of the framework, so
                // they are on the engine's device.
                let groups = unsafe { selection.split_into_groups(py, env.engine()) }?;
                if operation == EngineOperation::Plan
                    && let Some(longest) = groups.iter().max_by_key(|group| group.max_length)
                    && let OperationResult::Plan(plan) = selection.with_group(longest, execute_group)?
                {
                    return Ok(OperationResult::GroupedPlan(plan, groups.len()));
                }
                // This call may be the warm-up for a graph capture. A captured call cannot synchronise to
                // read the row lengths, so it processes all rows at once. Load the kernels for that case too.
                perform(EngineOperation::LoadKernels, Some(placeholder_workspace)).map_err(to_py_err)?;
                return groups
                    .iter()
                    .try_fold(OperationResult::None, |_, group| selection.with_group(group, execute_group));
            }
            let allocation = (bytes > 0 && operation == EngineOperation::Run)
                .then(|| framework.allocate(&[bytes], KeyType::U8, None))
                .transpose()?;
            let workspace = allocation.as_ref().map_or(placeholder_workspace, |allocation| allocation.buffer);
            perform(operation, (bytes > 0).then_some(workspace))
        }
    };
    result.map_err(|error| to_py_err_with_rows(&error, row_labels))
}

/// Works like [`execute`], for rows that are not evenly spaced. If the rows are split into
/// [runs](super::uneven::RowRuns), which take one engine call each, only [`EngineOperation::Run`] covers all
/// of them. The other operations look only at the first.
///
/// # Safety
///
/// The conditions of [`execute`] apply, and `uneven` must have been chosen for the selection's keys.
pub(super) unsafe fn execute_uneven(
    framework: &Framework<'_>,
    (selection, uneven): (&RawSelection<'_>, &UnevenStrategy),
    operation: EngineOperation<'_>,
    variant: Option<Variant>,
) -> PyResult<OperationResult> {
    // A call with uneven rows has no per-row arguments, so its errors never name a row.
    let row_labels = RowLabels::default();
    // SAFETY: a run's buffers are parts of the selection's buffers, which the caller guarantees to be alive
    // and disjoint.
    let execute_run =
        |run: &RawSelection<'_>| unsafe { execute(framework, (run, row_labels), operation, variant) };
    if operation != EngineOperation::Run {
        return execute_run(&selection.first_run(uneven.as_runs()));
    }
    if let Some(batch_dims) = uneven.as_multi_dim()
        && let Engine::Cpu(cpu) = Engine::for_call(framework)?
    {
        let env = Env::new(cpu.clone()).require_contract(selection.contract).map_err(to_py_err)?;
        // SAFETY: the caller guarantees that the arrays are alive and that the outputs overlap nothing. As
        // with the framework's own functions, the user's other threads must not touch the arrays during the
        // call.
        let run = || unsafe { selection.apply(CpuMultiDimAction(env, batch_dims)) };
        framework.py().detach(run).map_err(to_py_err)?;
    } else {
        selection.for_each_run(uneven.as_runs(), |run| execute_run(run).map(drop))?;
    }
    Ok(OperationResult::None)
}

/// Returns whether the framework's device is a GPU whose engine can plan `selection`. It finds out by asking
/// for the workspace size, which fails for an unsupported call.
pub(super) fn is_supported_on_gpu(framework: &Framework<'_>, selection: &RawSelection<'_>) -> PyResult<bool> {
    let Engine::Gpu(gpu) = Engine::for_call(framework)? else { return Ok(false) };
    let env = Env::gpu(Gpu::clone(&gpu)).require_contract(selection.contract).map_err(to_py_err)?;
    // SAFETY: computing the size of the workspace accesses no buffer.
    Ok(unsafe { selection.apply(WorkspaceBytesAction(&env)) }.is_ok())
}

/// Loads the kernels of a selection. Its buffers are not accessed, so they may be placeholders.
pub(super) fn load_kernels(gpu: &Gpu, selection: &RawSelection<'_>) -> Result<(), Error> {
    let env = Env::gpu(gpu.clone()).require_contract(selection.contract)?;
    // SAFETY: computing the workspace size accesses no device memory.
    let bytes = unsafe { selection.apply(WorkspaceBytesAction(&env)) }?;
    let placeholder = Buffer { address: 0, len: bytes, dtype: KeyType::U8 };
    // SAFETY: the workspace is used only to load kernels, which does not access it.
    let workspace = (bytes > 0).then(|| unsafe { DeviceMemory::borrow_output(placeholder) });
    // SAFETY: loading kernels accesses none of the selection's buffers.
    with_context_restored(|| unsafe {
        selection.apply(GpuAction(&env, workspace, EngineOperation::LoadKernels))
    })
    .map(drop)
}

/// Runs or plans a request on the CPU. The other operations do nothing there.
pub(super) struct CpuAction<'t>(pub(super) Env<Cpu>, pub(super) EngineOperation<'t>);

impl<'a> RequestAction<'a, HostMemory> for CpuAction<'_> {
    type Output = Result<OperationResult, Error>;
    fn perform<K: Key, S: Argument<'a, HostMemory>, O>(
        self,
        request: Request<'a, 'a, K, HostMemory, S, O>,
    ) -> Self::Output {
        match self.1 {
            EngineOperation::Plan => request.plan(&self.0).map(|plan| OperationResult::Plan(plan.into())),
            EngineOperation::Run => request.run(&self.0).map(|()| OperationResult::None),
            EngineOperation::LoadKernels
            | EngineOperation::ListVariants
            | EngineOperation::TuningStatus
            | EngineOperation::Tune(_) => Ok(OperationResult::None),
        }
    }
}

/// Runs a request on the CPU, for rows whose batch dimensions are given as in [`UnevenStrategy::MultiDim`].
pub(super) struct CpuMultiDimAction<'a>(pub(super) Env<Cpu>, pub(super) &'a [[usize; 2]]);

impl<'a> RequestAction<'a, HostMemory> for CpuMultiDimAction<'a> {
    type Output = Result<(), Error>;
    fn perform<K: Key, S: Argument<'a, HostMemory>, O>(
        self,
        request: Request<'a, 'a, K, HostMemory, S, O>,
    ) -> Self::Output {
        request.run_on_row_grid(&self.0, self.1)
    }
}

/// Returns the size of the workspace that a request needs on a GPU.
pub(super) struct WorkspaceBytesAction<'e>(pub(super) &'e Env<Gpu>);

impl<'a> RequestAction<'a, DeviceMemory> for WorkspaceBytesAction<'_> {
    type Output = Result<usize, Error>;
    fn perform<K: Key, S: Argument<'a, DeviceMemory>, O>(
        self,
        request: Request<'a, 'a, K, DeviceMemory, S, O>,
    ) -> Self::Output {
        request.workspace_bytes(self.0)
    }
}

/// Performs an operation on a GPU. The second field is the workspace.
///
/// If the stream is being captured, [`EngineOperation::Run`] records the call in the graph. Whoever creates
/// the action must then ensure that the engine and all buffers outlive the graph's launches.
pub(super) struct GpuAction<'a>(
    pub(super) &'a Env<Gpu>,
    pub(super) Option<BorrowedOutput<'a, u8, DeviceMemory>>,
    pub(super) EngineOperation<'a>,
);

impl<'a> RequestAction<'a, DeviceMemory> for GpuAction<'a> {
    type Output = Result<OperationResult, Error>;
    fn perform<K: Key, S: Argument<'a, DeviceMemory>, O>(
        self,
        mut request: Request<'a, 'a, K, DeviceMemory, S, O>,
    ) -> Self::Output {
        let Self(env, workspace, operation) = self;
        if let Some(workspace) = workspace {
            request = request.workspace(workspace);
        }
        match operation {
            EngineOperation::Plan => request.plan(env).map(|plan| OperationResult::Plan(plan.into())),
            EngineOperation::LoadKernels => request.prepare(env).map(|()| OperationResult::None),
            EngineOperation::ListVariants => request.variants(env).map(OperationResult::Variants),
            EngineOperation::TuningStatus => {
                request.tuning_status(env).map(|status| OperationResult::Status(Box::new(status.into())))
            }
            EngineOperation::Tune(_) if is_capturing(env.engine()) => Ok(OperationResult::None),
            EngineOperation::Tune(TuningSettings { time_limit, variant_names }) => request
                .tune_among(env, *time_limit, variant_names.as_deref())
                .map(|report| OperationResult::Report(report.into())),
            EngineOperation::Run if is_capturing(env.engine()) => {
                // SAFETY: the engine and the arrays must outlive the graph. The engine is never dropped, and
                // the framework and the user keep a graph's arrays alive, as for the framework's own kernels.
                unsafe { request.capture(env) }.map(|()| OperationResult::None)
            }
            EngineOperation::Run => request.run(env).map(|()| OperationResult::None),
        }
    }
}
