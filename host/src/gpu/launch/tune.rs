//! Checking and timing the variants of a call.

use super::choices::Chosen;
use super::params::LoweredCall;
use super::planned::Planned;
use super::rehearsal::{Rehearsal, Written, allocated};
use crate::call::{Call, Spec};
use crate::error::Error;
use crate::gpu::driver::embedded::MODULES_HASH;
use crate::gpu::driver::graph::Graph;
use crate::gpu::driver::stream_order::{Lifetimes, StreamOrder};
use crate::gpu::driver::{self, failed};
use crate::gpu::lower::acquire::acquire;
use crate::gpu::lower::{DeviceCall, Region};
use crate::gpu::tuning::{Class, Outcome, Report, Scope, Trial};
use crate::gpu::{DeviceMemory, Gpu};
use crate::key::Key;
use crate::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
use cluster_topk_abi::plan::{Choice, Variant};
use cluster_topk_abi::selector::BackendOverride;
use cudarc::driver::CudaSlice;
use cudarc::driver::sys::CUstream;
use std::time::{Duration, Instant};

/// A graph holds so many calls that they take about this many nanoseconds, beside which its own launch is
/// short.
const GRAPH_TIME: u64 = 200_000;
const MOST_CALLS: u64 = 20;
/// A time is the median of so many launches of the graph.
const LAUNCHES: usize = 5;

/// One call, for as long as it is tuned.
struct Tuner<'t> {
    gpu: &'t Gpu,
    spec: &'t Spec,
    /// The caller's workspace in bytes, or more than any.
    limit: u64,
    rehearsal: Rehearsal,
    /// The last is the largest. Graphs use the earlier ones.
    workspaces: Vec<(CudaSlice<u8>, u64)>,
    calls: u64,
}

impl Gpu {
    /// The variants of a call, the planner's choice first, and then by their estimates.
    fn ranked(&self, numbers: DeviceCall, spec: &Spec, workspace: u64) -> Result<Vec<Choice>, Error> {
        let Planned { chosen: Chosen { choice: chosen, .. }, demand, .. } =
            Self { tuned: None, pinned: None, ..self.clone() }.plan_kernels(numbers, spec, workspace)?;
        let is_rival = |one: &Choice| one.variant != chosen.variant && one.whole_workspace() <= workspace;
        let mut all = Vec::from_iter(self.planner.variants(&demand, spec.backend).filter(is_rival));
        all.sort_by_key(|one| one.time);
        all.insert(0, chosen);
        Ok(all)
    }

    pub(crate) fn variants<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &Spec,
    ) -> Result<Vec<Variant>, Error> {
        Ok(self
            .ranked(DeviceCall::of(call, spec.contract), spec, u64::MAX)?
            .iter()
            .map(|one| one.variant)
            .collect())
    }

    /// Whether the engine's table has an entry for the class of a call, from this GPU and device code.
    pub(crate) fn is_tuned<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &Spec,
    ) -> Result<bool, Error> {
        let Planned { demand, .. } = self.plan_call(call, spec)?;
        Ok(self
            .tuned
            .as_ref()
            .is_some_and(|table| matches!(table.find(&demand, &self.planner, spec.backend), Some(Ok(_)))))
    }

    pub(crate) fn tune<K: Key>(
        &self,
        mut call: Call<'_, '_, K, DeviceMemory>,
        spec: &Spec,
        time: Duration,
    ) -> Result<Report, Error> {
        self.check_capture(Lifetimes::Ordered)?;
        let mut planned = self.plan_call(&call, spec)?;
        if planned.shape.output_elements == 0 {
            return self.run(call, spec).map(|()| Report { scope: None, trials: Vec::new() });
        }
        self.make_current()?;
        let limit = planned.numbers.workspace.take().map_or(u64::MAX, |given| given.len as u64);
        call.workspace = None;
        let mut streams = StreamOrder::new(&self.stream, Lifetimes::Ordered);
        acquire(&mut call, &mut planned.numbers, &mut streams)?;
        LoweredCall::of(&planned, 0)?;
        streams.begin()?;
        self.tune_lowered(&planned, spec, limit, time)
    }

    /// The buffers of `planned` have their addresses, and are ordered with the stream.
    fn tune_lowered(
        &self,
        planned: &Planned,
        spec: &Spec,
        limit: u64,
        time: Duration,
    ) -> Result<Report, Error> {
        let (started, ranked) = (Instant::now(), self.ranked(planned.numbers, spec, limit)?);
        let rehearsal = Rehearsal::of(planned.numbers, &planned.shape, &self.stream)?;
        let calls = (GRAPH_TIME / ranked[0].time.max(1)).clamp(1, MOST_CALLS);
        let mut tuner = Tuner { gpu: self, spec, limit, rehearsal, workspaces: Vec::new(), calls };
        let trial = |one: &Choice| Trial {
            name: one.variant.to_string(),
            estimate: one.time as f64 / 1e3,
            outcome: Outcome::NotReached,
        };
        let mut trials = Vec::from_iter(ranked.iter().map(trial));

        let right = tuner.written(ranked[0].variant)?;
        // The second round will take as long as the timing in the first.
        let (mut timed, mut second_round) = (Vec::new(), Duration::ZERO);
        for (nth, &Choice { variant, .. }) in ranked.iter().enumerate() {
            if nth > 0 && started.elapsed() + second_round >= time {
                break;
            }
            match if nth == 0 { Ok(true) } else { tuner.written(variant).map(|written| written == right) } {
                Ok(true) => {
                    let (graph, begin) = (tuner.graph(variant)?, Instant::now());
                    timed.push((nth, tuner.time(&graph)?, graph));
                    second_round += begin.elapsed();
                }
                Ok(false) => {
                    trials[nth].outcome = Outcome::Wrong;
                    tuner.clear_counters()?;
                }
                Err(error) if matches!(error, Error::Jit { .. }) || error.is_out_of_memory() => {
                    trials[nth].outcome = Outcome::Failed(error.to_string());
                }
                Err(error) => return Err(error),
            }
        }
        for (nth, first, graph) in &timed {
            trials[*nth].outcome = Outcome::Timed([*first, tuner.time(graph)?]);
        }

        let scope = Scope {
            gpu: self.model.to_string(),
            multiprocessors: self.planner.limits.multiprocessors.into(),
            modules: MODULES_HASH.into(),
            class: Class::of(&planned.demand),
        };
        let report = Report { scope: (spec.backend == BackendOverride::Automatic).then_some(scope), trials };
        let winner = report.trials.iter().position(|trial| Some(trial) == report.winner()).unwrap_or(0);
        let last = tuner.planned(ranked[winner].variant, planned.numbers)?;
        tuner.launch(&last, self.stream.cu_stream())?;
        driver::wait_for(&self.stream)?;
        self.stream.context().check_err().map_err(failed("cuEventRecord"))?;
        Ok(report)
    }
}

impl Tuner<'_> {
    /// The call as a variant serves it, with its kernels loaded and a workspace.
    fn planned(&mut self, variant: Variant, numbers: DeviceCall) -> Result<Planned, Error> {
        let mut planned =
            self.gpu.clone().with_variant(variant).plan_kernels(numbers, self.spec, self.limit)?;
        self.gpu.load(&planned)?;
        let bytes = planned.steps().workspace_bytes() as usize;
        if self.workspaces.last().is_none_or(|(largest, _)| largest.len() < bytes) {
            self.workspaces.push(allocated(&self.gpu.stream, bytes)?);
        }
        planned.numbers.workspace =
            self.workspaces.last().map(|&(_, address)| Region { address, len: bytes });
        Ok(planned)
    }

    #[allow(unsafe_code, reason = "a launch is unsafe")]
    fn launch(&self, planned: &Planned, stream: CUstream) -> Result<(), Error> {
        let steps = planned.steps();
        let (functions, lowered) =
            (self.gpu.functions(&steps)?, LoweredCall::of(planned, steps.workspace_bytes())?);
        // SAFETY: the caller's buffers are ordered with the engine's stream until the tuner returns, and the
        // tuner's own are freed in the order of that stream. Another stream only captures, for a
        // graph that is launched there.
        unsafe { steps.enqueue(&functions, &lowered, stream) }
    }

    /// What a variant writes under the strictest contract that takes the same kernels. All right ones then
    /// select the same items. And how many slots it leaves unwritten under the caller's contract, which
    /// may take other steps.
    fn written(&mut self, variant: Variant) -> Result<(Written, usize), Error> {
        let own = self.rehearsal.numbers;
        let Contract { tie_break, ordering, .. } = own.contract;
        let contract = Contract {
            determinism: Determinism::GpuToGpu,
            tie_break: if tie_break == TieBreak::Unspecified {
                TieBreak::PreferSmallerIndex
            } else {
                tie_break
            },
            ordering: if ordering == OutputOrdering::Sorted {
                OutputOrdering::StableSorted
            } else {
                ordering
            },
        };
        let mut under = |numbers| {
            let (planned, stream) = (self.planned(variant, numbers)?, &self.gpu.stream);
            self.rehearsal.written(&planned.shape, stream, || self.launch(&planned, stream.cu_stream()))
        };
        let strict = under(DeviceCall { contract, ..own })?;
        let unwritten = if contract == own.contract { strict.unwritten } else { under(own)?.unwritten };
        Ok((strict, unwritten))
    }

    /// A wrong launch may have left them in any state.
    #[allow(unsafe_code, reason = "a fill takes an address")]
    fn clear_counters(&self) -> Result<(), Error> {
        // SAFETY: whoever gave them to the engine has promised that they are used in the order of its stream.
        self.gpu
            .counters
            .iter()
            .try_for_each(|counters| unsafe { counters.clear(self.gpu.stream.cu_stream()) })
    }

    fn graph(&mut self, variant: Variant) -> Result<Graph, Error> {
        let planned = self.planned(variant, self.rehearsal.numbers)?;
        Graph::of(|stream| (0..self.calls).try_for_each(|_| self.launch(&planned, stream)))
    }

    /// The microseconds of a call.
    #[allow(unsafe_code, reason = "a launch is unsafe")]
    fn time(&self, graph: &Graph) -> Result<f64, Error> {
        let mut times = [0.0; 1 + LAUNCHES];
        for time in &mut times {
            // SAFETY: as in `launch`; the engine keeps the kernels loaded.
            *time = unsafe { graph.time(&self.gpu.stream) }?;
        }
        // The first launch fills the caches.
        times[1..].sort_by(f64::total_cmp);
        Ok(times[1 + LAUNCHES / 2] / self.calls as f64)
    }
}
