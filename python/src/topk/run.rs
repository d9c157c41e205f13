//! A selection on the engine of its arrays.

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

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EngineOperation<'t> {
    Run,
    Plan,
    /// To load those that the call needs on a GPU.
    LoadKernels,
    /// The launches that the tuner would try.
    ListVariants,
    /// Where the call stands with the tuning table.
    TuningStatus,
    /// The results and a report; or neither, during a capture.
    Tune(&'t TuningSettings),
}

/// Boxed, since most calls have none to move.
pub(super) enum OperationResult {
    None,
    Plan(Box<Plan>),
    /// That of the group with the longest row, and the number of groups.
    GroupedPlan(Box<Plan>, usize),
    Variants(Vec<Variant>),
    Status(Box<Status>),
    Report(Box<Report>),
}

/// Does the work without the GIL. On a GPU a `variant` replaces the launch of the table or the planner.
///
/// # Safety
///
/// The buffers are those of live arrays of `framework`, and the outputs overlap no other buffer. For the
/// kernels alone they may be any.
pub(super) unsafe fn execute(
    framework: &Framework<'_>,
    (selection, rows): (&RawSelection<'_>, RowLabels<'_>),
    goal: EngineOperation<'_>,
    variant: Option<Variant>,
) -> PyResult<OperationResult> {
    let py = framework.py();
    let contract = selection.contract;
    let done = match Engine::for_call(framework)? {
        Engine::Cpu(_) if goal == EngineOperation::LoadKernels => Ok(OperationResult::None),
        Engine::Cpu(cpu) => {
            let action =
                CpuAction(Env::new(cpu.clone()).require_contract(contract).map_err(to_py_err)?, goal);
            // SAFETY: the caller's promise. As with the frameworks' own functions, the user's other threads
            // leave the arrays alone meanwhile.
            py.detach(|| unsafe { selection.apply(action) })
        }
        Engine::Gpu(gpu) => {
            let may_divide = selection.row_options.lengths.is_some() || selection.ragged.is_some();
            let gpu = if may_divide && goal == EngineOperation::Run {
                engine_with_counters(&gpu, framework.device, framework.stream).map_err(to_py_err)?
            } else {
                Gpu::clone(&gpu)
            };
            let gpu = variant.into_iter().fold(gpu, Gpu::with_variant);
            let env = Env::gpu(gpu).require_contract(contract).map_err(to_py_err)?;
            let reach = |goal: EngineOperation<'_>, buffer: Option<Buffer>| {
                py.detach(|| {
                    // SAFETY: a new array, or nothing is accessed. The framework uses and frees its arrays in
                    // the order of its current stream, which is the engine's.
                    let workspace = buffer.map(|buffer| unsafe { DeviceMemory::borrow_output(buffer) });
                    // SAFETY: the caller's promise, and the same order. That with other streams is the
                    // user's, as for the framework's kernels.
                    with_context_restored(|| unsafe { selection.apply(GpuAction(&env, workspace, goal)) })
                })
            };
            // Without a workspace of the call's, the tuner allocates what each launch needs.
            if goal == EngineOperation::Run
                && let Some(tuner) = Tuner::for_current_thread(py)
                && let OperationResult::Status(status) =
                    reach(EngineOperation::TuningStatus, None).map_err(to_py_err)?
                && let Some(terms) = tuner.settings_for(&status)?
                && let OperationResult::Report(report) =
                    reach(EngineOperation::Tune(&terms), None).map_err(to_py_err)?
            {
                return tuner.record_report(*status, *report).map(|()| OperationResult::None);
            }
            // SAFETY: the caller's promise; nothing is accessed.
            let bytes = unsafe { selection.apply(WorkspaceBytesAction(&env)) }
                .map_err(|error| to_py_err_with_rows(&error, rows))?;
            let unused = Buffer { address: 0, len: bytes, dtype: KeyType::U8 };
            let may_group =
                goal == EngineOperation::Run || goal == EngineOperation::Plan && variant.is_none();
            if may_group && selection.needs_groups(bytes) && !is_capturing(env.engine()) {
                // SAFETY: the caller's promise, and a group's buffers lie within those of the whole.
                let one =
                    |each: &RawSelection<'_>| unsafe { execute(framework, (each, rows), goal, variant) };
                // SAFETY: the caller's promise.
                let groups = unsafe { selection.split_into_groups(py, env.engine()) }?;
                if goal == EngineOperation::Plan
                    && let Some(longest) = groups.iter().max_by_key(|group| group.max_length)
                    && let OperationResult::Plan(plan) = selection.with_group(longest, one)?
                {
                    return Ok(OperationResult::GroupedPlan(plan, groups.len()));
                }
                // This call may be the warm-up of a capture, which cannot wait, and so takes all rows at once.
                reach(EngineOperation::LoadKernels, Some(unused)).map_err(to_py_err)?;
                return groups
                    .iter()
                    .try_fold(OperationResult::None, |_, group| selection.with_group(group, one));
            }
            let held = (bytes > 0 && goal == EngineOperation::Run)
                .then(|| framework.allocate(&[bytes], KeyType::U8, None))
                .transpose()?;
            reach(goal, (bytes > 0).then(|| held.as_ref().map_or(unused, |held| held.buffer)))
        }
    };
    done.map_err(|error| to_py_err_with_rows(&error, rows))
}

/// The same for rows that have no common pitch. In any goal but the results one call stands for all.
///
/// # Safety
///
/// As for [`run`].
pub(super) unsafe fn execute_uneven(
    framework: &Framework<'_>,
    (selection, uneven): (&RawSelection<'_>, &UnevenStrategy),
    goal: EngineOperation<'_>,
    variant: Option<Variant>,
) -> PyResult<OperationResult> {
    // Such a call has no argument with a number for each row.
    let rows = RowLabels::default();
    // SAFETY: the caller's promise.
    let one = |each: &RawSelection<'_>| unsafe { execute(framework, (each, rows), goal, variant) };
    if goal != EngineOperation::Run {
        return one(&selection.first_run(uneven.as_runs()));
    }
    if let Some(grid) = uneven.as_multi_dim()
        && let Engine::Cpu(cpu) = Engine::for_call(framework)?
    {
        let env = Env::new(cpu.clone()).require_contract(selection.contract).map_err(to_py_err)?;
        // SAFETY: as in `run`.
        framework
            .py()
            .detach(|| unsafe { selection.apply(CpuMultiDimAction(env, grid)) })
            .map_err(to_py_err)?;
    } else {
        selection.for_each_run(uneven.as_runs(), |each| one(each).map(drop))?;
    }
    Ok(OperationResult::None)
}

/// Loads the kernels of a selection, whose buffers may be any.
pub(super) fn load_kernels(gpu: &Gpu, selection: &RawSelection<'_>) -> Result<(), Error> {
    let env = Env::gpu(gpu.clone()).require_contract(selection.contract)?;
    // SAFETY: nothing is accessed.
    let bytes = unsafe { selection.apply(WorkspaceBytesAction(&env)) }?;
    let unused = Buffer { address: 0, len: bytes, dtype: KeyType::U8 };
    // SAFETY: as above.
    let workspace = (bytes > 0).then(|| unsafe { DeviceMemory::borrow_output(unused) });
    // SAFETY: as above.
    with_context_restored(|| unsafe {
        selection.apply(GpuAction(&env, workspace, EngineOperation::LoadKernels))
    })
    .map(drop)
}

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

/// Gives the results for the rows of an [`UnevenStrategy::Grid`].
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
        let Self(env, workspace, goal) = self;
        if let Some(workspace) = workspace {
            request = request.workspace(workspace);
        }
        match goal {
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
                // SAFETY: the engine is never dropped. The framework and the user keep the arrays of a graph,
                // as for the framework's kernels.
                unsafe { request.capture(env) }.map(|()| OperationResult::None)
            }
            EngineOperation::Run => request.run(env).map(|()| OperationResult::None),
        }
    }
}
