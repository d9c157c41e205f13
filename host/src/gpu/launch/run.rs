//! Preparing and enqueuing a call on device buffers.

use super::params::{AnyKernelParams, LoweredCall};
use super::planned::PlannedCall;
use super::steps::{Step, StepAction, Steps};
use crate::call::{Call, EnvSpec};
use crate::error::Error;
use crate::gpu::driver::stream_order::{LaunchMode, StreamOrder};
use crate::gpu::driver::{self, Function, driver_error};
use crate::gpu::lower::acquire::acquire_buffers;
use crate::gpu::lower::lower;
use crate::gpu::{DeviceMemory, Gpu};
use crate::key::Key;
use arrayvec::ArrayVec;
use cluster_topk_abi::plan::LaunchShape;
use cudarc::driver::sys::CUstream;

impl Gpu {
    pub(crate) fn prepare<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<(), Error> {
        self.load_kernels(&self.plan_call(call, spec)?)
    }

    /// The same, and those that it takes if its workspace is a little smaller.
    pub(crate) fn prepare_with_fallback<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<(), Error> {
        let planned = self.plan_call(call, spec)?;
        if let Some(less) = planned.steps().workspace_bytes().checked_sub(1) {
            self.load_kernels(&self.plan_kernels(planned.call, spec, less)?)?;
        }
        self.load_kernels(&planned)
    }

    /// Loads the kernels of a call and allows them their shared memory.
    pub(crate) fn load_kernels(&self, planned: &PlannedCall) -> Result<(), Error> {
        // If all kernels are loaded already, nothing else does this.
        self.make_current()?;
        for (_, kernel, shape) in planned.steps().launches() {
            self.load_function(kernel)?.set_attributes_for(shape)?;
        }
        Ok(())
    }

    /// Enqueues a call whose buffers live until its work is done.
    pub(crate) fn run<K: Key>(
        &self,
        call: Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<(), Error> {
        self.enqueue(call, spec, LaunchMode::Eager)
    }

    /// Adds a call to the graph that the stream is being captured into.
    ///
    /// # Safety
    ///
    /// The engine and the buffers outlive the last launch of the graph; nothing writes the inputs or uses the
    /// outputs meanwhile.
    #[allow(unsafe_code, reason = "nothing can check what becomes of a graph")]
    pub(crate) unsafe fn capture<K: Key>(
        &self,
        call: Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<(), Error> {
        self.enqueue(call, spec, LaunchMode::Captured)
    }

    /// Refuses a call to run while the stream is being captured, and one to capture while it is not.
    pub(crate) fn check_capture_state(&self, lifetimes: LaunchMode) -> Result<(), Error> {
        match (driver::is_capturing(&self.stream)?, lifetimes) {
            (true, LaunchMode::Eager) => Err(Error::Capturing),
            (false, LaunchMode::Captured) => Err(Error::NotCapturing),
            _ => Ok(()),
        }
    }

    /// Makes the engine's context that of the calling thread.
    pub(crate) fn make_current(&self) -> Result<(), Error> {
        self.stream.context().bind_to_thread().map_err(driver_error("cuCtxSetCurrent"))
    }

    #[allow(unsafe_code, reason = "a launch is unsafe; see the argument there")]
    fn enqueue<K: Key>(
        &self,
        mut call: Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
        lifetimes: LaunchMode,
    ) -> Result<(), Error> {
        self.check_capture_state(lifetimes)?;
        let mut planned = self.plan_call(&call, spec)?;
        if planned.shape.output_elements == 0 {
            return self.clear_item_counts(call, planned, lifetimes);
        }
        // Whatever can fail comes before the first step.
        let steps = planned.steps();
        let functions = self.load_functions(&steps)?;
        self.make_current()?;
        let workspace_bytes = steps.workspace_bytes();
        if workspace_bytes == 0 {
            // What the call does not need is ignored, whichever stream or device it belongs to.
            call.workspace = None;
        }
        let mut streams = StreamOrder::new(&self.stream, lifetimes);
        acquire_buffers(&mut call, &mut planned.call, &mut streams)?;
        let lowered = LoweredCall::new(&planned, workspace_bytes)?;
        streams.wait_for_owners()?;

        // SAFETY:
        // * Bounds: `DeviceShape::new` checked the buffers' lengths against the declared bounds, and the
        //   kernel cuts what it reads from device memory to these. Where the output is the workspace, `lower`
        //   checked its length, and `CompactionLayout` and the steps keep to it.
        // * Alignment and aliasing: `lower` checked both.
        // * Lifetime: `streams` found the buffers in this context. The kernel runs after the work that their
        //   owners had been given before the call; dropping `streams` puts everything after it that they are
        //   given later, freeing included. In a graph, and for raw addresses, the caller promises that.
        // * Launch: the shape is the one that the kernel was compiled for, which the planner's tests check.
        // * Order: each launch uses what the one before, on the same stream, has written.
        unsafe { steps.enqueue(&functions, &lowered, self.stream.cu_stream()) }
    }

    /// The kernels of the launches, in their order.
    pub(in crate::gpu) fn load_functions(&self, steps: &Steps) -> Result<ArrayVec<Function, 16>, Error> {
        steps.launches().map(|(_, kernel, _)| self.load_function(kernel)).collect()
    }

    /// All that a call does whose rows get no item.
    #[allow(unsafe_code, reason = "a fill takes an address")]
    fn clear_item_counts<K: Key>(
        &self,
        mut call: Call<'_, '_, K, DeviceMemory>,
        PlannedCall { call: mut numbers, shape, .. }: PlannedCall,
        lifetimes: LaunchMode,
    ) -> Result<(), Error> {
        if numbers.indexer.item_counts.is_none() || shape.num_segments == 0 {
            return Ok(());
        }
        self.make_current()?;
        call.workspace = None;
        let mut streams = StreamOrder::new(&self.stream, lifetimes);
        acquire_buffers(&mut call, &mut numbers, &mut streams)?;
        let counts = lower(&numbers, &shape, 0)?.params.options.item_counts;
        streams.wait_for_owners()?;
        // SAFETY: as for a launch: `DeviceShape::new` checked the length, `lower` the alignment, and `streams`
        // orders the fill.
        unsafe { driver::memset_words(self.stream.cu_stream(), counts, 4 * shape.num_segments, 0) }
    }
}

impl Steps {
    /// # Safety
    ///
    /// All three are of one call, whose buffers are live and ordered with `stream`.
    #[allow(unsafe_code, reason = "a launch is unsafe")]
    pub(in crate::gpu) unsafe fn enqueue(
        &self,
        functions: &[Function],
        lowered: &LoweredCall<'_>,
        stream: CUstream,
    ) -> Result<(), Error> {
        let mut functions = functions.iter();
        for Step { action, workspace_range } in &self.0 {
            let address = lowered.workspace_address() + workspace_range.start;
            match *action {
                StepAction::Fill(word) => {
                    // SAFETY: the caller's promise; the parts of a workspace begin at multiples of 16.
                    unsafe {
                        driver::memset_words(
                            stream,
                            address,
                            workspace_range.end - workspace_range.start,
                            word,
                        )
                    }?;
                }
                StepAction::Launch { job, shape, .. } => {
                    // The steps of a call have a function for each launch, and parameters for each job.
                    let Some(function) = functions.next() else { continue };
                    let Some(params) = lowered.params(job, address) else { continue };
                    // SAFETY: the caller's promise; each job has the parameters and the shape of its kernel.
                    unsafe { params.launch(function, stream, shape) }?;
                }
            }
        }
        Ok(())
    }
}

impl AnyKernelParams {
    /// # Safety
    ///
    /// That of [`Function::launch`], with the parameters that this holds.
    #[allow(unsafe_code, reason = "a launch is unsafe")]
    unsafe fn launch(&self, function: &Function, stream: CUstream, shape: LaunchShape) -> Result<(), Error> {
        match self {
            // SAFETY: the caller's promise.
            Self::Select(params) => unsafe { function.launch(stream, shape, params) },
            // SAFETY: as above.
            Self::Serving(params) => unsafe { function.launch(stream, shape, params) },
            // SAFETY: as above.
            Self::Prefill(params) => unsafe { function.launch(stream, shape, params) },
            // SAFETY: as above.
            Self::Sort(params) => unsafe { function.launch(stream, shape, params) },
            // SAFETY: as above.
            Self::Collect(params) => unsafe { function.launch(stream, shape, params) },
            // SAFETY: as above.
            Self::Transpose(params) => unsafe { function.launch(stream, shape, params) },
            // SAFETY: as above.
            Self::Kth(params) => unsafe { function.launch(stream, shape, params) },
            // SAFETY: as above.
            Self::WriteItems(params) => unsafe { function.launch(stream, shape, params) },
            // SAFETY: as above.
            Self::MapIndices(params) => unsafe { function.launch(stream, shape, params) },
        }
    }
}
