//! The trait [`Engine`], and its implementation for the CPU engine.

use crate::call::{Call, EnvSpec, RouteCall};
use crate::cpu::{self, Cpu};
use crate::error::Error;
use crate::key::Key;
use crate::memory::{HostMemory, Memory};
use crate::plan::{CpuPlan, CpuStrategy, EnginePlan, Plan};
use cluster_topk_abi::params::RouterShape;

pub(super) use sealed::Sealed;
mod sealed {
    pub trait Sealed {}
}

/// An engine that runs requests whose buffers are in memory of kind `M`. This trait is sealed.
#[diagnostic::on_unimplemented(
    message = "the engine `{Self}` does not work on buffers in `{M}`",
    label = "engine and buffers do not match",
    note = "the CPU engine and `best_available` take slices, vectors and arrays; the GPU engine takes cudarc's slices and views"
)]
pub trait Engine<M: Memory>: Sealed {
    /// Whether requests are checked against the target GPU architectures. It is `false` only for [`Cpu`].
    const USES_GPU: bool;

    /// Validates and runs a selection.
    #[doc(hidden)]
    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn run<K: Key>(&self, call: Call<'_, '_, K, M>, spec: &EnvSpec) -> Result<(), Error>;

    /// Validates a selection, and describes how it would run.
    #[doc(hidden)]
    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn plan<K: Key>(&self, call: &Call<'_, '_, K, M>, spec: &EnvSpec) -> Result<Plan, Error>;

    /// Validates a selection, and loads the kernels that it needs. By default there is nothing to load.
    #[doc(hidden)]
    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn prepare<K: Key>(&self, call: &Call<'_, '_, K, M>, spec: &EnvSpec) -> Result<(), Error> {
        self.plan(call, spec).map(drop)
    }

    /// Validates a selection, and returns the workspace size with which it runs fastest. The default is 0.
    #[doc(hidden)]
    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn workspace_bytes<K: Key>(&self, call: &Call<'_, '_, K, M>, spec: &EnvSpec) -> Result<u64, Error> {
        self.plan(call, spec).map(|_| 0)
    }

    /// Routes tokens to experts.
    #[doc(hidden)]
    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn route(&self, call: RouteCall<'_, '_, M>) -> Result<(), Error>;

    /// Describes how [`route`](Self::route) would run. The default describes the CPU router.
    #[doc(hidden)]
    fn plan_routing(&self, shape: RouterShape, _tokens: u32) -> EnginePlan {
        let threads = self.cpu_engine().threads();
        let strategy = CpuStrategy::Direct;
        let scratch_bytes_per_worker = cpu::routing_scratch_bytes(shape);
        EnginePlan::Cpu(CpuPlan { threads, splits_segments: false, strategy, scratch_bytes_per_worker })
    }

    /// Returns the CPU engine whose threads run the steps that a job performs on the host.
    #[doc(hidden)]
    fn cpu_engine(&self) -> Cpu {
        Cpu::new()
    }
}

impl Sealed for Cpu {}
impl Engine<HostMemory> for Cpu {
    const USES_GPU: bool = false;

    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn run<K: Key>(&self, call: Call<'_, '_, K, HostMemory>, spec: &EnvSpec) -> Result<(), Error> {
        cpu::run(self, call, spec)
    }

    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn plan<K: Key>(&self, call: &Call<'_, '_, K, HostMemory>, spec: &EnvSpec) -> Result<Plan, Error> {
        cpu::plan(self, call, spec, "the input is in the CPU's memory")
    }

    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    #[inline]
    fn route(&self, call: RouteCall<'_, '_, HostMemory>) -> Result<(), Error> {
        cpu::route(self, call)
    }

    fn cpu_engine(&self) -> Cpu {
        self.clone()
    }
}
