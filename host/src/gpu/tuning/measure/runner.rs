//! Launches of a variant that the tuner names: on the stream, or in a graph that is timed.
#![allow(unsafe_code, reason = "a launch is unsafe")]

use super::rehearsal::Rehearsal;
use super::scratch::Scratch;
use crate::call::Spec;
use crate::error::Error;
use crate::gpu::Gpu;
use crate::gpu::driver::graph::Graph;
use crate::gpu::launch::params::LoweredCall;
use crate::gpu::launch::planned::Planned;
use crate::gpu::lower::{DeviceCall, Region};
use cluster_topk_abi::plan::Variant;
use cudarc::driver::CudaStream;
use cudarc::driver::sys::CUstream;
use std::rc::Rc;

/// A graph holds so many calls that they take about this many nanoseconds, beside which its own launch is
/// short.
const GRAPH_TIME: u64 = 200_000;
const MOST_CALLS: u64 = 20;
/// A time is the median of so many launches of the graph.
const LAUNCHES: usize = 5;

pub(super) struct Runner<'t> {
    gpu: &'t Gpu,
    spec: &'t Spec,
    /// The bytes of workspace that a call is planned with.
    workspace_limit: u64,
    /// The largest so far.
    workspace: Rc<Workspace>,
}

/// Graphs keep the one that they were recorded with.
struct Workspace {
    region: Region,
    _memory: Scratch,
}

/// Calls of one variant in a graph.
pub(super) struct Replay<'r> {
    graph: Graph,
    calls: usize,
    stream: &'r CudaStream,
    _rehearsal: &'r Rehearsal,
    _workspace: Rc<Workspace>,
}

impl<'t> Runner<'t> {
    pub(super) fn new(gpu: &'t Gpu, spec: &'t Spec, workspace_limit: u64) -> Self {
        let none = Workspace { region: Region { address: 0, len: 0 }, _memory: Scratch::new(&gpu.stream) };
        Self { gpu, spec, workspace_limit, workspace: Rc::new(none) }
    }

    /// Enqueues a call.
    ///
    /// # Safety
    ///
    /// Its buffers are live, and ordered with the engine's stream.
    pub(super) unsafe fn run(&mut self, variant: Variant, call: DeviceCall) -> Result<(), Error> {
        let planned = self.prepared(variant, call)?;
        // SAFETY: the caller's promise. The workspace is freed in the order of this stream.
        unsafe { self.enqueue(&planned, self.gpu.stream.cu_stream()) }
    }

    /// Enqueues the call of a rehearsal, on outputs that hold no earlier result.
    pub(super) fn rehearse(&mut self, variant: Variant, rehearsal: &Rehearsal) -> Result<(), Error> {
        rehearsal.erase_outputs()?;
        // SAFETY: a rehearsal's buffers are live, and ordered with the stream.
        unsafe { self.run(variant, *rehearsal.call()) }
    }

    /// A graph in which the copies of the keys take turns. A call is expected to take about `nanoseconds`.
    pub(super) fn record<'r>(
        &mut self,
        variant: Variant,
        rehearsal: &'r Rehearsal,
        nanoseconds: u64,
    ) -> Result<Replay<'r>, Error>
    where
        't: 'r,
    {
        let mut planned = self.prepared(variant, *rehearsal.call())?;
        let calls = (GRAPH_TIME / nanoseconds.max(1)).clamp(1, MOST_CALLS) as usize;
        let calls = calls.next_multiple_of(rehearsal.keys().len());
        let graph = Graph::of(|stream| {
            for &keys in rehearsal.keys().iter().cycle().take(calls) {
                planned.numbers.keys.address = keys;
                // SAFETY: the stream only captures. The graph is launched on the engine's stream by a
                // `Replay`, which keeps the rehearsal and the workspace.
                unsafe { self.enqueue(&planned, stream) }?;
            }
            Ok(())
        })?;
        let _workspace = self.workspace.clone();
        Ok(Replay { graph, calls, stream: &self.gpu.stream, _rehearsal: rehearsal, _workspace })
    }

    /// A wrong launch may have left them in any state.
    pub(super) fn clear_counters(&self) -> Result<(), Error> {
        let Some(counters) = &self.gpu.counters else { return Ok(()) };
        // SAFETY: whoever gave them to the engine has promised that they are used in the order of its stream.
        unsafe { counters.clear(self.gpu.stream.cu_stream()) }
    }

    /// The call as a variant serves it, with its kernels loaded and a workspace.
    fn prepared(&mut self, variant: Variant, call: DeviceCall) -> Result<Planned, Error> {
        let pinned = Gpu { pinned: Some(variant), ..self.gpu.left_to_planner() };
        let mut planned = pinned.plan_kernels(call, self.spec, self.workspace_limit)?;
        self.gpu.load(&planned)?;
        let bytes = planned.steps().workspace_bytes() as usize;
        if self.workspace.region.len < bytes {
            let mut memory = Scratch::new(&self.gpu.stream);
            let region = Region { address: memory.zeros(bytes)?, len: bytes };
            self.workspace = Rc::new(Workspace { region, _memory: memory });
        }
        planned.numbers.workspace = Some(self.workspace.region);
        Ok(planned)
    }

    /// # Safety
    ///
    /// The buffers of the call are live, and ordered with the stream that does the work.
    unsafe fn enqueue(&self, planned: &Planned, stream: CUstream) -> Result<(), Error> {
        let steps = planned.steps();
        let functions = self.gpu.functions(&steps)?;
        let lowered = LoweredCall::of(planned, steps.workspace_bytes())?;
        // SAFETY: the caller's promise, and all three are of one call.
        unsafe { steps.enqueue(&functions, &lowered, stream) }
    }
}

impl Replay<'_> {
    /// The time of one call.
    pub(super) fn microseconds(&self) -> Result<f64, Error> {
        let mut times = [0.0; 1 + LAUNCHES];
        for time in &mut times {
            // SAFETY: this keeps the buffers of the graph, which are ordered with the stream, and it borrows
            // from the engine, which keeps the kernels loaded.
            *time = unsafe { self.graph.time(self.stream) }?;
        }
        // The first launch uploads the graph, and fetches the code.
        let [_, mut warm @ ..] = times;
        warm.sort_by(f64::total_cmp);
        Ok(warm[LAUNCHES / 2] / self.calls as f64)
    }
}
