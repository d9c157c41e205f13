//! The GPU engine, and the engine that uses a GPU where there is one. `no_gpu.rs` has the latter for a build
//! without the feature `gpu`.

use super::Env;
use super::engine::{Engine, Sealed};
use crate::call::{Call, EnvSpec, RouteCall};
use crate::cpu::{self, Cpu};
use crate::error::Error;
use crate::gpu::{DeviceMemory, Gpu, LaunchMode, PlannedCall, run_staged};
use crate::key::Key;
use crate::memory::HostMemory;
use crate::plan::{EnginePlan, Plan};
use crate::validate::HostShape;
use cluster_topk_abi::params::RouterShape;
use cudarc::driver::sys::CUresult;
use std::sync::Arc;

impl Env<Gpu> {
    /// Creates an environment that runs on `gpu`, with the default contract. Requires the `gpu` feature.
    #[must_use]
    pub const fn gpu(gpu: Gpu) -> Self {
        Self::new(gpu)
    }
}

impl Sealed for Gpu {}
impl Engine<DeviceMemory> for Gpu {
    const USES_GPU: bool = true;

    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    fn run<K: Key>(&self, call: Call<'_, '_, K, DeviceMemory>, spec: &EnvSpec) -> Result<(), Error> {
        Self::run(self, call, spec)
    }

    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    fn plan<K: Key>(&self, call: &Call<'_, '_, K, DeviceMemory>, spec: &EnvSpec) -> Result<Plan, Error> {
        Self::plan(self, call, spec, "the input is in the GPU's memory")
    }

    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    fn prepare<K: Key>(&self, call: &Call<'_, '_, K, DeviceMemory>, spec: &EnvSpec) -> Result<(), Error> {
        Self::prepare(self, call, spec)
    }

    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    fn workspace_bytes<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<u64, Error> {
        Self::workspace_bytes(self, call, spec)
    }

    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    #[allow(unsafe_code, reason = "`enqueue_routing` is unsafe because of captures")]
    fn route(&self, call: RouteCall<'_, '_, DeviceMemory>) -> Result<(), Error> {
        // SAFETY: nothing is captured.
        unsafe { self.enqueue_routing(call, LaunchMode::Eager) }
    }

    fn plan_routing(&self, shape: RouterShape, tokens: u32) -> EnginePlan {
        EnginePlan::Gpu(self.describe_routing(shape, tokens))
    }
}

/// An engine that runs each request on a GPU if possible, and otherwise falls back to the CPU.
///
/// The buffers are always in host memory. On a GPU, each call copies the inputs to the device and waits for
/// the results to be copied back. If you make many calls on the same data, keep it on the device and use
/// [`Gpu`] instead.
///
/// The engine falls back to the CPU if there is no GPU that supports the request, if the driver cannot
/// compile the kernels, or if the buffers do not fit in device memory. A plan cannot predict the last case,
/// because the free memory may change at any time. Without the `gpu` feature, this engine always uses the
/// CPU.
#[derive(Clone, Debug)]
pub struct BestAvailable {
    cpu: Cpu,
    gpu: Result<Gpu, Arc<str>>,
}

impl BestAvailable {
    /// Uses GPU 0 if it is available. The check happens once, when you call this function.
    #[must_use]
    pub fn detect() -> Self {
        Self::with(Gpu::new(0))
    }

    /// Uses the given GPU, or the CPU if `gpu` is an error. Plans then show that error as the reason.
    #[must_use]
    pub fn with(gpu: Result<Gpu, Error>) -> Self {
        Self { cpu: Cpu::new(), gpu: gpu.map_err(|why_not| why_not.to_string().into()) }
    }

    /// The GPU and what serves the request on it, with the kernels loaded, or why it is not the best
    /// available for this request.
    fn try_plan_on_gpu<K: Key>(
        &self,
        call: &Call<'_, '_, K, HostMemory>,
        shape: &HostShape<'_>,
        spec: &EnvSpec,
    ) -> Result<(&Gpu, PlannedCall), String> {
        let gpu = self.gpu.as_ref().map_err(ToString::to_string)?;
        let planned = gpu.plan_host_call(call, shape, spec).map_err(|why_not| why_not.to_string())?;
        match gpu.load_kernels(&planned) {
            Err(why_not) if why_not.is_jit_error() => Err(why_not.to_string()),
            // Any other error comes again, to a caller who returns it.
            _ => Ok((gpu, planned)),
        }
    }
}

impl Error {
    /// Whether the driver would have had to compile a kernel, and cannot or must not.
    pub(crate) const fn is_jit_error(&self) -> bool {
        matches!(self, Self::Jit { .. } | Self::FaultyCompiler { .. })
    }

    /// Whether the device had no memory left.
    pub(crate) fn is_out_of_memory(&self) -> bool {
        matches!(self, Self::Driver { source, .. } if source.0 == CUresult::CUDA_ERROR_OUT_OF_MEMORY)
    }
}

impl Default for BestAvailable {
    fn default() -> Self {
        Self::detect()
    }
}

impl Sealed for BestAvailable {}
impl Engine<HostMemory> for BestAvailable {
    const USES_GPU: bool = true;

    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    fn run<K: Key>(&self, mut call: Call<'_, '_, K, HostMemory>, spec: &EnvSpec) -> Result<(), Error> {
        let shape = HostShape::resolve(&call)?;
        if let Ok((gpu, _)) = self.try_plan_on_gpu(&call, &shape, spec) {
            let done = run_staged(gpu, call.reborrow(), &shape, spec);
            if !matches!(&done, Err(error) if error.is_out_of_memory()) {
                return done;
            }
            // The outputs are as they were: results are copied to them at the end.
        }
        cpu::run_checked(&self.cpu, call, &shape, spec)
    }

    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    fn plan<K: Key>(&self, call: &Call<'_, '_, K, HostMemory>, spec: &EnvSpec) -> Result<Plan, Error> {
        let shape = HostShape::resolve(call)?;
        match self.try_plan_on_gpu(call, &shape, spec) {
            Ok((gpu, planned)) => {
                let reason = "best available: this GPU serves the request; buffers are copied there and back";
                Ok(gpu.describe(&planned, spec, reason))
            }
            Err(why_not) => cpu::plan(&self.cpu, call, spec, &format!("best available: {why_not}")),
        }
    }

    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    fn prepare<K: Key>(&self, call: &Call<'_, '_, K, HostMemory>, spec: &EnvSpec) -> Result<(), Error> {
        let shape = HostShape::resolve(call)?;
        match self.try_plan_on_gpu(call, &shape, spec) {
            Ok((gpu, planned)) => gpu.load_kernels(&planned),
            Err(_) => Ok(()),
        }
    }

    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    fn workspace_bytes<K: Key>(
        &self,
        call: &Call<'_, '_, K, HostMemory>,
        _spec: &EnvSpec,
    ) -> Result<u64, Error> {
        // The workspace is allocated with the copies of the buffers.
        HostShape::resolve(call).map(|_| 0)
    }

    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    #[inline]
    fn route(&self, call: RouteCall<'_, '_, HostMemory>) -> Result<(), Error> {
        cpu::route(&self.cpu, call)
    }
}
