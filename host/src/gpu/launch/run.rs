//! Loads the kernels of a call on device buffers, and enqueues its steps.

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
    /// Plans a call and loads its kernels, so that it can be captured. This enqueues nothing.
    pub(crate) fn prepare<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<(), Error> {
        self.load_kernels(&self.plan_call(call, spec)?)
    }

    /// Loads the kernels of a call, and also the kernels that it falls back to if its workspace is one byte
    /// too small. An even smaller workspace may need further kernels.
    pub(crate) fn prepare_with_fallback<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<(), Error> {
        let planned = self.plan_call(call, spec)?;
        if let Some(smaller_workspace) = planned.steps().workspace_bytes().checked_sub(1) {
            self.load_kernels(&self.plan_kernels(planned.call, spec, smaller_workspace)?)?;
        }
        self.load_kernels(&planned)
    }

    /// Loads the kernels of a planned call, and sets the attributes that their launches need.
    pub(crate) fn load_kernels(&self, planned: &PlannedCall) -> Result<(), Error> {
        // Loading a kernel makes the context current, but all kernels may be loaded already.
        self.make_current()?;
        for (_, kernel, shape) in planned.steps().launches() {
            self.load_function(kernel)?.set_attributes_for(shape)?;
        }
        Ok(())
    }

    /// Enqueues a call. Stream ordering keeps its buffers alive until its work has finished.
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
    /// The engine and the call's buffers must stay alive until the last launch of the graph has completed.
    /// While the graph is running, nothing else may write the inputs, or access the outputs or the workspace.
    #[allow(unsafe_code, reason = "the library cannot check when a graph is launched")]
    pub(crate) unsafe fn capture<K: Key>(
        &self,
        call: Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<(), Error> {
        self.enqueue(call, spec, LaunchMode::Captured)
    }

    /// Rejects an eager call while the stream is being captured, and a captured call while it is not.
    pub(crate) fn check_capture_state(&self, mode: LaunchMode) -> Result<(), Error> {
        match (driver::is_capturing(&self.stream)?, mode) {
            (true, LaunchMode::Eager) => Err(Error::Capturing),
            (false, LaunchMode::Captured) => Err(Error::NotCapturing),
            _ => Ok(()),
        }
    }

    /// Makes the engine's context current on the calling thread.
    pub(crate) fn make_current(&self) -> Result<(), Error> {
        self.stream.context().bind_to_thread().map_err(driver_error("cuCtxSetCurrent"))
    }

    /// Plans, validates and enqueues a call. Only [`capture`](Self::capture) may pass
    /// [`LaunchMode::Captured`], because its caller has to keep the buffers alive.
    #[allow(unsafe_code, reason = "launches kernels")]
    fn enqueue<K: Key>(
        &self,
        mut call: Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
        mode: LaunchMode,
    ) -> Result<(), Error> {
        self.check_capture_state(mode)?;
        let mut planned = self.plan_call(&call, spec)?;
        if planned.shape.output_elements == 0 {
            return self.clear_item_counts(call, planned, mode);
        }
        // Validate and load everything before enqueuing the first step, so that an error writes nothing.
        let steps = planned.steps();
        let functions = self.load_functions(&steps)?;
        self.make_current()?;
        let workspace_bytes = steps.workspace_bytes();
        if workspace_bytes == 0 {
            // An unneeded workspace is ignored, even if it belongs to another stream or device.
            call.workspace = None;
        }
        let mut streams = StreamOrder::new(&self.stream, mode);
        acquire_buffers(&mut call, &mut planned.call, &mut streams)?;
        let lowered = LoweredCall::new(&planned, workspace_bytes)?;
        streams.wait_for_owners()?;

        // SAFETY:
        // * Bounds: `DeviceShape::from_call` checked the buffer lengths against the declared bounds, and the
        //   kernels clamp arguments in device memory to those bounds. `lower` checked the length of the
        //   workspace, and every step stays within that length.
        // * Alignment and aliasing: `lower` checked both.
        // * Lifetime: `streams` checked that the buffers are in this context. The kernels run after all work
        //   that was already enqueued on the streams that own the buffers. Dropping `streams` makes later
        //   work on those streams, including a free, wait for the kernels. For a graph, and for raw
        //   addresses, the caller of the `unsafe` function guarantees the lifetime instead.
        // * Launch: each shape is one that its kernel was compiled for, which the planner's tests check.
        // * Order: all steps run on one stream, so each launch sees the results of the previous ones.
        unsafe { steps.enqueue(&functions, &lowered, self.stream.cu_stream()) }
    }

    /// Loads the kernel of each launch in `steps`, and returns them in launch order. The result has the same
    /// capacity as `Steps`.
    pub(in crate::gpu) fn load_functions(&self, steps: &Steps) -> Result<ArrayVec<Function, 16>, Error> {
        steps.launches().map(|(_, kernel, _)| self.load_function(kernel)).collect()
    }

    /// Runs a call that selects no items. Its only work is to zero the item counts, if it has that output.
    #[allow(unsafe_code, reason = "fills device memory by its address")]
    fn clear_item_counts<K: Key>(
        &self,
        mut call: Call<'_, '_, K, DeviceMemory>,
        PlannedCall { call: mut device_call, shape, .. }: PlannedCall,
        mode: LaunchMode,
    ) -> Result<(), Error> {
        if device_call.indexer.item_counts.is_none() || shape.num_segments == 0 {
            return Ok(());
        }
        self.make_current()?;
        call.workspace = None;
        let mut streams = StreamOrder::new(&self.stream, mode);
        acquire_buffers(&mut call, &mut device_call, &mut streams)?;
        let workspace_bytes = 0;
        let counts = lower(&device_call, &shape, workspace_bytes)?.params.options.item_counts;
        streams.wait_for_owners()?;
        // SAFETY: `DeviceShape::from_call` checked that there is a 4-byte count for each segment, and `lower`
        // checked their alignment. `streams` orders the fill with the stream that owns the buffer. For a
        // graph, and for a raw address, the caller of the `unsafe` function guarantees the lifetime instead.
        unsafe { driver::memset_words(self.stream.cu_stream(), counts, 4 * shape.num_segments, 0) }
    }
}

impl Steps {
    /// Enqueues all steps on `stream`.
    ///
    /// # Safety
    ///
    /// * `self`, `functions` and `lowered` must come from the same planned call.
    /// * `lowered` must have been created for [`workspace_bytes`](Self::workspace_bytes), so that the length
    ///   of the workspace has been checked.
    /// * `stream` must be a live stream of the engine's context, and that context must be current.
    /// * The call's buffers, including its workspace, must stay alive until the steps have run, and all other
    ///   accesses to them must be ordered with `stream`.
    #[allow(unsafe_code, reason = "launches kernels")]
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
                    // SAFETY: the range is within the workspace, which the caller keeps alive. The address is
                    // aligned for words, because every part of a workspace starts at a multiple of 16 bytes.
                    unsafe {
                        driver::memset_words(
                            stream,
                            address,
                            workspace_range.end - workspace_range.start,
                            word,
                        )
                    }?;
                }
                StepAction::Launch { kind, shape, .. } => {
                    // Neither lookup can fail: every launch has a function and parameters.
                    let Some(function) = functions.next() else { continue };
                    let Some(params) = lowered.params(kind, address) else { continue };
                    // SAFETY: the caller guarantees that the stream and the buffers are live, and that the
                    // function, the parameters and the shape were planned for the same launch.
                    unsafe { params.launch(function, stream, shape) }?;
                }
            }
        }
        Ok(())
    }
}

impl AnyKernelParams {
    /// Launches `function` with the parameter struct that this enum holds.
    ///
    /// # Safety
    ///
    /// The conditions of [`Function::launch`] apply, with that struct as `P`.
    #[allow(unsafe_code, reason = "launches a kernel")]
    unsafe fn launch(&self, function: &Function, stream: CUstream, shape: LaunchShape) -> Result<(), Error> {
        match self {
            // SAFETY: the caller guarantees the conditions of `Function::launch`.
            Self::Select(params) => unsafe { function.launch(stream, shape, params) },
            // SAFETY: as above.
            Self::Serving(params) => unsafe { function.launch(stream, shape, params) },
            // SAFETY: as above.
            Self::Prefill(params) => unsafe { function.launch(stream, shape, params) },
            // SAFETY: as above.
            Self::Columns(params) => unsafe { function.launch(stream, shape, params) },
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
