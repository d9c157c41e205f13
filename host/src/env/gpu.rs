//! Implements [`Engine`] for the GPU engine, and defines [`BestAvailable`], which uses a GPU if it can.
//! Builds without the `gpu` feature use `no_gpu.rs` instead of this file.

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

    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn run<K: Key>(&self, call: Call<'_, '_, K, DeviceMemory>, spec: &EnvSpec) -> Result<(), Error> {
        // Here and below, `Self::` calls the inherent method of `Gpu` with the same name.
        Self::run(self, call, spec)
    }

    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn plan<K: Key>(&self, call: &Call<'_, '_, K, DeviceMemory>, spec: &EnvSpec) -> Result<Plan, Error> {
        Self::plan(self, call, spec, "the input is in the GPU's memory")
    }

    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn prepare<K: Key>(&self, call: &Call<'_, '_, K, DeviceMemory>, spec: &EnvSpec) -> Result<(), Error> {
        Self::prepare(self, call, spec)
    }

    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn workspace_bytes<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<u64, Error> {
        Self::workspace_bytes(self, call, spec)
    }

    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    #[allow(unsafe_code, reason = "`enqueue_routing` is unsafe because it also supports graph capture")]
    fn route(&self, call: RouteCall<'_, '_, DeviceMemory>) -> Result<(), Error> {
        // SAFETY: `enqueue_routing` has preconditions only for a graph capture, and this launch is eager.
        unsafe { self.enqueue_routing(call, LaunchMode::Eager) }
    }

    fn plan_routing(&self, shape: RouterShape, tokens: u32) -> EnginePlan {
        EnginePlan::Gpu(self.describe_routing(shape, tokens))
    }
}

/// An engine that runs each selection on a GPU if possible, and otherwise falls back to the CPU. Expert
/// routing always runs on the CPU.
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
    /// The GPU engine, or the reason why there is none.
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
        Self { cpu: Cpu::new(), gpu: gpu.map_err(|error| error.to_string().into()) }
    }

    /// Plans the call on the GPU and loads its kernels. If the call has to run on the CPU instead, returns
    /// the reason as text for the plan.
    fn try_plan_on_gpu<K: Key>(
        &self,
        call: &Call<'_, '_, K, HostMemory>,
        shape: &HostShape<'_>,
        spec: &EnvSpec,
    ) -> Result<(&Gpu, PlannedCall), String> {
        let gpu = self.gpu.as_ref().map_err(ToString::to_string)?;
        let planned = gpu.plan_host_call(call, shape, spec).map_err(|error| error.to_string())?;
        match gpu.load_kernels(&planned) {
            Err(error) if error.is_jit_error() => Err(error.to_string()),
            // Choose the GPU if the kernels have loaded, and also if loading has failed for a reason other
            // than the JIT compiler. `run` and `prepare` load the kernels again, and handle that error then.
            _ => Ok((gpu, planned)),
        }
    }
}

impl Error {
    /// Returns whether a kernel had to be JIT-compiled, and the driver's compiler is unavailable or faulty.
    pub(crate) const fn is_jit_error(&self) -> bool {
        matches!(self, Self::Jit { .. } | Self::FaultyCompiler { .. })
    }

    /// Returns whether the device has run out of memory.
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

    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn run<K: Key>(&self, mut call: Call<'_, '_, K, HostMemory>, spec: &EnvSpec) -> Result<(), Error> {
        let shape = HostShape::resolve(&call)?;
        if let Ok((gpu, _)) = self.try_plan_on_gpu(&call, &shape, spec) {
            let result = run_staged(gpu, call.reborrow(), &shape, spec);
            if !matches!(&result, Err(error) if error.is_out_of_memory()) {
                return result;
            }
            // The device is out of memory, so use the CPU. The outputs are still unchanged, because results
            // are only copied back at the end.
        }
        cpu::run_checked(&self.cpu, call, &shape, spec)
    }

    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn plan<K: Key>(&self, call: &Call<'_, '_, K, HostMemory>, spec: &EnvSpec) -> Result<Plan, Error> {
        let shape = HostShape::resolve(call)?;
        match self.try_plan_on_gpu(call, &shape, spec) {
            Ok((gpu, planned)) => {
                let reason = "best available: this GPU serves the request; buffers are copied there and back";
                Ok(gpu.describe(&planned, spec, reason))
            }
            Err(reason) => cpu::plan(&self.cpu, call, spec, &format!("best available: {reason}")),
        }
    }

    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn prepare<K: Key>(&self, call: &Call<'_, '_, K, HostMemory>, spec: &EnvSpec) -> Result<(), Error> {
        let shape = HostShape::resolve(call)?;
        match self.try_plan_on_gpu(call, &shape, spec) {
            Ok((gpu, planned)) => gpu.load_kernels(&planned),
            Err(_) => Ok(()),
        }
    }

    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn workspace_bytes<K: Key>(
        &self,
        call: &Call<'_, '_, K, HostMemory>,
        _spec: &EnvSpec,
    ) -> Result<u64, Error> {
        // This engine allocates its own workspace, along with the device copies of the buffers.
        HostShape::resolve(call).map(|_| 0)
    }

    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    #[inline]
    fn route(&self, call: RouteCall<'_, '_, HostMemory>) -> Result<(), Error> {
        cpu::route(&self.cpu, call)
    }
}
