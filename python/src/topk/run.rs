//! A selection on the engine of its arrays.

use super::selection::{Action, Selection};
use super::uneven::Uneven;
use crate::buffer::{Addressed, Buffer, Written};
use crate::counters::counting;
use crate::engine::{Engine, is_capturing, keeping_context};
use crate::error::{raised, raised_for};
use crate::framework::Framework;
use crate::tuning::{Status, Terms, Tuner};
use crate::wording::RowNames;
use cluster_topk::args::Argument;
use cluster_topk::env::Cpu;
use cluster_topk::gpu::DeviceMemory;
use cluster_topk::memory::HostMemory;
use cluster_topk::tuning::Report;
use cluster_topk::{Env, Error, Gpu, Key, KeyType, Plan, Request};
use cluster_topk_abi::plan::Variant;
use pyo3::prelude::*;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal<'t> {
    Results,
    Plan,
    /// To load those that the call needs on a GPU.
    Kernels,
    /// The launches that the tuner would try.
    Variants,
    /// Where the call stands with the tuning table.
    Status,
    /// The results and a report; or neither, during a capture.
    RadixTuning(&'t Terms),
}

/// Boxed, since most calls have none to move.
pub(super) enum Answer {
    None,
    Plan(Box<Plan>),
    /// That of the group with the longest row, and the number of groups.
    PlanOfGroups(Box<Plan>, usize),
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
pub(super) unsafe fn run(
    framework: &Framework<'_>,
    (selection, rows): (&Selection<'_>, RowNames<'_>),
    goal: Goal<'_>,
    variant: Option<Variant>,
) -> PyResult<Answer> {
    let py = framework.py();
    let contract = selection.contract;
    let done = match Engine::of(framework)? {
        Engine::Cpu(_) if goal == Goal::Kernels => Ok(Answer::None),
        Engine::Cpu(cpu) => {
            let action = OnCpu(Env::new(cpu.clone()).require_contract(contract).map_err(raised)?, goal);
            // SAFETY: the caller's promise. As with the frameworks' own functions, the user's other threads
            // leave the arrays alone meanwhile.
            py.detach(|| unsafe { selection.apply(action) })
        }
        Engine::Gpu(gpu) => {
            let may_divide = selection.tables.lengths.is_some() || selection.ragged.is_some();
            let gpu = if may_divide && goal == Goal::Results {
                counting(&gpu, framework.device, framework.stream).map_err(raised)?
            } else {
                Gpu::clone(&gpu)
            };
            let gpu = variant.into_iter().fold(gpu, Gpu::with_variant);
            let env = Env::gpu(gpu).require_contract(contract).map_err(raised)?;
            let reach = |goal: Goal<'_>, buffer: Option<Buffer>| {
                py.detach(|| {
                    // SAFETY: a new array, or nothing is accessed. The framework uses and frees its arrays in
                    // the order of its current stream, which is the engine's.
                    let workspace = buffer.map(|buffer| unsafe { DeviceMemory::written(buffer) });
                    // SAFETY: the caller's promise, and the same order. That with other streams is the
                    // user's, as for the framework's kernels.
                    keeping_context(|| unsafe { selection.apply(OnGpu(&env, workspace, goal)) })
                })
            };
            // Without a workspace of the call's, the tuner allocates what each launch needs.
            if goal == Goal::Results
                && let Some(tuner) = Tuner::of_thread(py)
                && let Answer::Status(status) = reach(Goal::Status, None).map_err(raised)?
                && let Some(terms) = tuner.terms(&status)?
                && let Answer::Report(report) = reach(Goal::RadixTuning(&terms), None).map_err(raised)?
            {
                return tuner.keep(*status, *report).map(|()| Answer::None);
            }
            // SAFETY: the caller's promise; nothing is accessed.
            let bytes =
                unsafe { selection.apply(WorkspaceBytes(&env)) }.map_err(|error| raised_for(&error, rows))?;
            let unused = Buffer { address: 0, len: bytes, dtype: KeyType::U8 };
            let may_group = goal == Goal::Results || goal == Goal::Plan && variant.is_none();
            if may_group && selection.needs_groups(bytes) && !is_capturing(env.engine()) {
                // SAFETY: the caller's promise, and a group's buffers lie within those of the whole.
                let one = |each: &Selection<'_>| unsafe { run(framework, (each, rows), goal, variant) };
                // SAFETY: the caller's promise.
                let groups = unsafe { selection.groups(py, env.engine()) }?;
                if goal == Goal::Plan
                    && let Some(longest) = groups.iter().max_by_key(|group| group.longest)
                    && let Answer::Plan(plan) = selection.with_group(longest, one)?
                {
                    return Ok(Answer::PlanOfGroups(plan, groups.len()));
                }
                // This call may be the warm-up of a capture, which cannot wait, and so takes all rows at once.
                reach(Goal::Kernels, Some(unused)).map_err(raised)?;
                return groups.iter().try_fold(Answer::None, |_, group| selection.with_group(group, one));
            }
            let held = (bytes > 0 && goal == Goal::Results)
                .then(|| framework.allocate(&[bytes], KeyType::U8, None))
                .transpose()?;
            reach(goal, (bytes > 0).then(|| held.as_ref().map_or(unused, |held| held.buffer)))
        }
    };
    done.map_err(|error| raised_for(&error, rows))
}

/// The same for rows that have no common pitch. In any goal but the results one call stands for all.
///
/// # Safety
///
/// As for [`run`].
pub(super) unsafe fn run_uneven(
    framework: &Framework<'_>,
    (selection, uneven): (&Selection<'_>, &Uneven),
    goal: Goal<'_>,
    variant: Option<Variant>,
) -> PyResult<Answer> {
    // Such a call has no argument with a number for each row.
    let rows = RowNames::default();
    // SAFETY: the caller's promise.
    let one = |each: &Selection<'_>| unsafe { run(framework, (each, rows), goal, variant) };
    if goal != Goal::Results {
        return one(&selection.first_run(uneven.runs()));
    }
    if let Some(grid) = uneven.grid()
        && let Engine::Cpu(cpu) = Engine::of(framework)?
    {
        let env = Env::new(cpu.clone()).require_contract(selection.contract).map_err(raised)?;
        // SAFETY: as in `run`.
        framework.py().detach(|| unsafe { selection.apply(OnGrid(env, grid)) }).map_err(raised)?;
    } else {
        selection.for_each_run(uneven.runs(), |each| one(each).map(drop))?;
    }
    Ok(Answer::None)
}

/// Loads the kernels of a selection, whose buffers may be any.
pub(super) fn load_kernels(gpu: &Gpu, selection: &Selection<'_>) -> Result<(), Error> {
    let env = Env::gpu(gpu.clone()).require_contract(selection.contract)?;
    // SAFETY: nothing is accessed.
    let bytes = unsafe { selection.apply(WorkspaceBytes(&env)) }?;
    let unused = Buffer { address: 0, len: bytes, dtype: KeyType::U8 };
    // SAFETY: as above.
    let workspace = (bytes > 0).then(|| unsafe { DeviceMemory::written(unused) });
    // SAFETY: as above.
    keeping_context(|| unsafe { selection.apply(OnGpu(&env, workspace, Goal::Kernels)) }).map(drop)
}

pub(super) struct OnCpu<'t>(pub(super) Env<Cpu>, pub(super) Goal<'t>);

impl<'a> Action<'a, HostMemory> for OnCpu<'_> {
    type Output = Result<Answer, Error>;
    fn on<K: Key, S: Argument<'a, HostMemory>, O>(
        self,
        request: Request<'a, 'a, K, HostMemory, S, O>,
    ) -> Self::Output {
        match self.1 {
            Goal::Plan => request.plan(&self.0).map(|plan| Answer::Plan(plan.into())),
            Goal::Results => request.run(&self.0).map(|()| Answer::None),
            Goal::Kernels | Goal::Variants | Goal::Status | Goal::RadixTuning(_) => Ok(Answer::None),
        }
    }
}

/// Gives the results for the rows of an [`Uneven::Grid`].
pub(super) struct OnGrid<'a>(pub(super) Env<Cpu>, pub(super) &'a [[usize; 2]]);

impl<'a> Action<'a, HostMemory> for OnGrid<'a> {
    type Output = Result<(), Error>;
    fn on<K: Key, S: Argument<'a, HostMemory>, O>(
        self,
        request: Request<'a, 'a, K, HostMemory, S, O>,
    ) -> Self::Output {
        request.run_on_grid(&self.0, self.1)
    }
}

pub(super) struct WorkspaceBytes<'e>(pub(super) &'e Env<Gpu>);

impl<'a> Action<'a, DeviceMemory> for WorkspaceBytes<'_> {
    type Output = Result<usize, Error>;
    fn on<K: Key, S: Argument<'a, DeviceMemory>, O>(
        self,
        request: Request<'a, 'a, K, DeviceMemory, S, O>,
    ) -> Self::Output {
        request.workspace_bytes(self.0)
    }
}

pub(super) struct OnGpu<'a>(
    pub(super) &'a Env<Gpu>,
    pub(super) Option<Written<'a, u8, DeviceMemory>>,
    pub(super) Goal<'a>,
);

impl<'a> Action<'a, DeviceMemory> for OnGpu<'a> {
    type Output = Result<Answer, Error>;
    fn on<K: Key, S: Argument<'a, DeviceMemory>, O>(
        self,
        mut request: Request<'a, 'a, K, DeviceMemory, S, O>,
    ) -> Self::Output {
        let Self(env, workspace, goal) = self;
        if let Some(workspace) = workspace {
            request = request.workspace(workspace);
        }
        match goal {
            Goal::Plan => request.plan(env).map(|plan| Answer::Plan(plan.into())),
            Goal::Kernels => request.prepare(env).map(|()| Answer::None),
            Goal::Variants => request.variants(env).map(Answer::Variants),
            Goal::Status => request.tuning_status(env).map(|status| Answer::Status(Box::new(status.into()))),
            Goal::RadixTuning(_) if is_capturing(env.engine()) => Ok(Answer::None),
            Goal::RadixTuning(Terms { limit, rivals }) => {
                request.tune_among(env, *limit, rivals.as_deref()).map(|report| Answer::Report(report.into()))
            }
            Goal::Results if is_capturing(env.engine()) => {
                // SAFETY: the engine is never dropped. The framework and the user keep the arrays of a graph,
                // as for the framework's kernels.
                unsafe { request.capture(env) }.map(|()| Answer::None)
            }
            Goal::Results => request.run(env).map(|()| Answer::None),
        }
    }
}
