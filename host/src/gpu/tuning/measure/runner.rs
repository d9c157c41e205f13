//! Launches a given variant of a call, either directly on the stream or in a CUDA graph that is timed.
#![allow(unsafe_code, reason = "launches kernels")]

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

/// The time that one launch of a graph should take. A graph repeats the call until it takes about this long,
/// so that the overhead of launching the graph is small in comparison.
const TARGET_GRAPH_TIME_NS: u64 = 200_000;
/// The limit on the number of calls that a graph gets in order to reach [`TARGET_GRAPH_TIME_NS`]. A graph can
/// still have more, because the number is then rounded up to a multiple of the number of key copies, so that
/// each copy is read equally often.
const MAX_TARGET_CALL_COUNT: u64 = 20;
/// The number of graph launches in one measurement, which reports their median time.
const TIMED_LAUNCHES: usize = 5;

/// Launches calls with a given variant instead of the planner's choice, and provides their workspace.
pub(super) struct VariantRunner<'t> {
    gpu: &'t Gpu,
    spec: &'t EnvSpec,
    /// The maximum workspace, in bytes, that a call may be planned with.
    workspace_limit: u64,
    /// The current workspace. It is replaced whenever a variant needs a larger one.
    workspace: Rc<TunerWorkspace>,
}

/// A workspace of the tuner. It is reference-counted, because a [`TimingGraph`] still needs its workspace
/// after the runner has moved on to a larger one.
struct TunerWorkspace {
    region: Region,
    _memory: TunerMemory,
}

/// A CUDA graph that repeats a call with one variant. It keeps the buffers that the graph uses alive.
pub(super) struct TimingGraph<'r> {
    graph: Graph,
    call_count: usize,
    stream: &'r CudaStream,
    _trial_call: &'r TrialCall,
    _workspace: Rc<TunerWorkspace>,
}

impl<'t> VariantRunner<'t> {
    pub(super) fn new(gpu: &'t Gpu, spec: &'t EnvSpec, workspace_limit: u64) -> Self {
        let empty =
            TunerWorkspace { region: Region { address: 0, len: 0 }, _memory: TunerMemory::new(&gpu.stream) };
        Self { gpu, spec, workspace_limit, workspace: Rc::new(empty) }
    }

    /// Enqueues `call` on the engine's stream, using `variant`.
    ///
    /// # Safety
    ///
    /// The buffers of `call` must stay live until the call has completed, and all other accesses to them must
    /// be ordered with the engine's stream.
    pub(super) unsafe fn run(&mut self, variant: Variant, call: DeviceCall) -> Result<(), Error> {
        let planned = self.prepare(variant, call)?;
        // SAFETY: the caller guarantees that the call's buffers are live and ordered with this stream. The
        // workspace is only freed in the order of this stream.
        unsafe { self.enqueue(&planned, self.gpu.stream.cu_stream()) }
    }

    /// Enqueues a call on the engine's stream with the kernels that `planned` already names, and with the
    /// runner's own workspace.
    ///
    /// # Safety
    ///
    /// The conditions of [`run`](Self::run) apply.
    pub(super) unsafe fn run_planned(&mut self, planned: PlannedCall) -> Result<(), Error> {
        let planned = self.load_and_attach_workspace(planned)?;
        // SAFETY: the caller guarantees that the call's buffers are live and ordered with this stream. The
        // workspace is only freed in the order of this stream.
        unsafe { self.enqueue(&planned, self.gpu.stream.cu_stream()) }
    }

    /// Resets the outputs of `trial_call`, so that they hold no earlier result, and then enqueues the call.
    pub(super) fn run_trial(&mut self, variant: Variant, trial_call: &TrialCall) -> Result<(), Error> {
        trial_call.reset_outputs()?;
        // SAFETY: a `TrialCall` guarantees that its buffers are live, and ordered with the engine's stream.
        unsafe { self.run(variant, *trial_call.call()) }
    }

    /// Captures a graph that repeats `trial_call` with `variant`, cycling through the copies of the keys.
    /// `estimated_call_ns` is the expected time of one call, and determines the number of repetitions.
    pub(super) fn capture_graph<'r>(
        &mut self,
        variant: Variant,
        trial_call: &'r TrialCall,
        estimated_call_ns: u64,
    ) -> Result<TimingGraph<'r>, Error>
    where
        't: 'r,
    {
        let mut planned = self.prepare(variant, *trial_call.call())?;
        let target_count =
            (TARGET_GRAPH_TIME_NS / estimated_call_ns.max(1)).clamp(1, MAX_TARGET_CALL_COUNT) as usize;
        let call_count = target_count.next_multiple_of(trial_call.key_addresses().len());
        let graph = Graph::capture(|stream| {
            for &key_address in trial_call.key_addresses().iter().cycle().take(call_count) {
                planned.call.keys.address = key_address;
                // SAFETY: this stream only captures the work. The graph is only launched by the
                // `TimingGraph`, on the engine's stream, and that value keeps the trial call and the
                // workspace alive.
                unsafe { self.enqueue(&planned, stream) }?;
            }
            Ok(())
        })?;
        let _workspace = self.workspace.clone();
        Ok(TimingGraph { graph, call_count, stream: &self.gpu.stream, _trial_call: trial_call, _workspace })
    }

    /// Zeroes the engine's [`Counters`](crate::gpu::Counters), if it has any. A faulty launch may have left
    /// them in any state.
    pub(super) fn clear_counters(&self) -> Result<(), Error> {
        let Some(counters) = &self.gpu.counters else { return Ok(()) };
        // SAFETY: the stream is live, and the caller of `Gpu::with_counters` guarantees that no other call
        // uses the counters at the same time as this engine.
        unsafe { counters.clear(self.gpu.stream.cu_stream()) }
    }

    /// Plans `call` with `variant`, loads its kernels, and attaches a workspace that is large enough.
    fn prepare(&mut self, variant: Variant, call: DeviceCall) -> Result<PlannedCall, Error> {
        let pinned_engine = Gpu { pinned_variant: Some(variant), ..self.gpu.without_overrides() };
        self.load_and_attach_workspace(pinned_engine.plan_kernels(call, self.spec, self.workspace_limit)?)
    }

    /// Loads the kernels of a planned call, and attaches a workspace that is large enough.
    fn load_and_attach_workspace(&mut self, mut planned: PlannedCall) -> Result<PlannedCall, Error> {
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

    /// Enqueues the steps of a call that [`load_and_attach_workspace`](Self::load_and_attach_workspace) has
    /// returned.
    ///
    /// # Safety
    ///
    /// `stream` must be a live stream of the engine's context, and that context must be current.
    ///
    /// The call's buffers, including its workspace, must stay live until the work has completed, and all
    /// other accesses to them must be ordered with the stream that runs the work. If `stream` is being
    /// captured, that is the stream on which the graph is launched.
    unsafe fn enqueue(&self, planned: &PlannedCall, stream: CUstream) -> Result<(), Error> {
        let steps = planned.steps();
        let functions = self.gpu.load_functions(&steps)?;
        let lowered = LoweredCall::new(planned, steps.workspace_bytes())?;
        // SAFETY: `steps`, `functions` and `lowered` all come from `planned`. The caller guarantees the
        // conditions on the stream and the buffers.
        unsafe { steps.enqueue(&functions, &lowered, stream) }
    }
}

impl TimingGraph<'_> {
    /// Launches the graph several times, and returns the median time of one call, in microseconds.
    pub(super) fn time_per_call_us(&self) -> Result<f64, Error> {
        let mut times = [0.0; 1 + TIMED_LAUNCHES];
        for time in &mut times {
            // SAFETY: `self` keeps the graph's buffers alive, and they are ordered with this stream. It also
            // borrows the stream from the engine, so the engine is alive and keeps the kernels loaded.
            *time = unsafe { self.graph.time_launch_us(self.stream) }?;
        }
        // Discard the first launch, which also uploads the graph and fetches the kernels' code.
        let [_, mut warm_times @ ..] = times;
        warm_times.sort_by(f64::total_cmp);
        Ok(warm_times[TIMED_LAUNCHES / 2] / self.call_count as f64)
    }
}
