//! Launches of a variant that the tuner names: on the stream, or in a graph that is timed.
#![allow(unsafe_code, reason = "a launch is unsafe")]

use super::scratch::TunerMemory;
use super::trial_call::TrialCall;
use crate::call::EnvSpec;
use crate::error::Error;
use crate::gpu::Gpu;
use crate::gpu::driver::graph::Graph;
use crate::gpu::launch::params::LoweredCall;
use crate::gpu::launch::planned::PlannedCall;
use crate::gpu::lower::{DeviceCall, Region};
use cluster_topk_abi::plan::Variant;
use cudarc::driver::CudaStream;
use cudarc::driver::sys::CUstream;
use std::rc::Rc;

/// A graph holds so many calls that they take about this many nanoseconds, beside which its own launch is
/// short.
const TARGET_GRAPH_TIME_NS: u64 = 200_000;
const MAX_CALLS_PER_GRAPH: u64 = 20;
/// A time is the median of so many launches of the graph.
const TIMED_LAUNCHES: usize = 5;

pub(super) struct VariantRunner<'t> {
    gpu: &'t Gpu,
    spec: &'t EnvSpec,
    /// The bytes of workspace that a call is planned with.
    workspace_limit: u64,
    /// The largest so far.
    workspace: Rc<TunerWorkspace>,
}

/// Graphs keep the one that they were recorded with.
struct TunerWorkspace {
    region: Region,
    _memory: TunerMemory,
}

/// Calls of one variant in a graph.
pub(super) struct TimingGraph<'r> {
    graph: Graph,
    call_count: usize,
    stream: &'r CudaStream,
    _trial_call: &'r TrialCall,
    _workspace: Rc<TunerWorkspace>,
}

impl<'t> VariantRunner<'t> {
    pub(super) fn new(gpu: &'t Gpu, spec: &'t EnvSpec, workspace_limit: u64) -> Self {
        let none =
            TunerWorkspace { region: Region { address: 0, len: 0 }, _memory: TunerMemory::new(&gpu.stream) };
        Self { gpu, spec, workspace_limit, workspace: Rc::new(none) }
    }

    /// Enqueues a call.
    ///
    /// # Safety
    ///
    /// Its buffers are live, and ordered with the engine's stream.
    pub(super) unsafe fn run(&mut self, variant: Variant, call: DeviceCall) -> Result<(), Error> {
        let planned = self.prepare(variant, call)?;
        // SAFETY: the caller's promise. The workspace is freed in the order of this stream.
        unsafe { self.enqueue(&planned, self.gpu.stream.cu_stream()) }
    }

    /// Enqueues the call of a rehearsal, on outputs that hold no earlier result.
    pub(super) fn run_trial(&mut self, variant: Variant, rehearsal: &TrialCall) -> Result<(), Error> {
        rehearsal.reset_outputs()?;
        // SAFETY: a rehearsal's buffers are live, and ordered with the stream.
        unsafe { self.run(variant, *rehearsal.call()) }
    }

    /// A graph in which the copies of the keys take turns. A call is expected to take about `nanoseconds`.
    pub(super) fn capture_graph<'r>(
        &mut self,
        variant: Variant,
        rehearsal: &'r TrialCall,
        nanoseconds: u64,
    ) -> Result<TimingGraph<'r>, Error>
    where
        't: 'r,
    {
        let mut planned = self.prepare(variant, *rehearsal.call())?;
        let calls = (TARGET_GRAPH_TIME_NS / nanoseconds.max(1)).clamp(1, MAX_CALLS_PER_GRAPH) as usize;
        let call_count = calls.next_multiple_of(rehearsal.key_addresses().len());
        let graph = Graph::capture(|stream| {
            for &keys in rehearsal.key_addresses().iter().cycle().take(call_count) {
                planned.call.keys.address = keys;
                // SAFETY: the stream only captures. The graph is launched on the engine's stream by a
                // `TimingGraph`, which keeps the rehearsal and the workspace.
                unsafe { self.enqueue(&planned, stream) }?;
            }
            Ok(())
        })?;
        let _workspace = self.workspace.clone();
        Ok(TimingGraph { graph, call_count, stream: &self.gpu.stream, _trial_call: rehearsal, _workspace })
    }

    /// A wrong launch may have left them in any state.
    pub(super) fn clear_counters(&self) -> Result<(), Error> {
        let Some(counters) = &self.gpu.counters else { return Ok(()) };
        // SAFETY: whoever gave them to the engine has promised that they are used in the order of its stream.
        unsafe { counters.clear(self.gpu.stream.cu_stream()) }
    }

    /// The call as a variant serves it, with its kernels loaded and a workspace.
    fn prepare(&mut self, variant: Variant, call: DeviceCall) -> Result<PlannedCall, Error> {
        let pinned = Gpu { pinned_variant: Some(variant), ..self.gpu.without_overrides() };
        let mut planned = pinned.plan_kernels(call, self.spec, self.workspace_limit)?;
        self.gpu.load_kernels(&planned)?;
        let bytes = planned.steps().workspace_bytes() as usize;
        if self.workspace.region.len < bytes {
            let mut memory = TunerMemory::new(&self.gpu.stream);
            let region = Region { address: memory.alloc_zeros(bytes)?, len: bytes };
            self.workspace = Rc::new(TunerWorkspace { region, _memory: memory });
        }
        planned.call.workspace = Some(self.workspace.region);
        Ok(planned)
    }

    /// # Safety
    ///
    /// The buffers of the call are live, and ordered with the stream that does the work.
    unsafe fn enqueue(&self, planned: &PlannedCall, stream: CUstream) -> Result<(), Error> {
        let steps = planned.steps();
        let functions = self.gpu.load_functions(&steps)?;
        let lowered = LoweredCall::new(planned, steps.workspace_bytes())?;
        // SAFETY: the caller's promise, and all three are of one call.
        unsafe { steps.enqueue(&functions, &lowered, stream) }
    }
}

impl TimingGraph<'_> {
    /// The time of one call.
    pub(super) fn time_per_call_us(&self) -> Result<f64, Error> {
        let mut times = [0.0; 1 + TIMED_LAUNCHES];
        for time in &mut times {
            // SAFETY: this keeps the buffers of the graph, which are ordered with the stream, and it borrows
            // from the engine, which keeps the kernels loaded.
            *time = unsafe { self.graph.time_launch_us(self.stream) }?;
        }
        // The first launch uploads the graph, and fetches the code.
        let [_, mut warm @ ..] = times;
        warm.sort_by(f64::total_cmp);
        Ok(warm[TIMED_LAUNCHES / 2] / self.call_count as f64)
    }
}
