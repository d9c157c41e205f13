//! What an engine is, and the CPU engine as one.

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
    /// Whether the engine may use a GPU, in which case the target architectures are checked.
    const USES_GPU: bool;

    #[doc(hidden)]
    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    fn run<K: Key>(&self, call: Call<'_, '_, K, M>, spec: &EnvSpec) -> Result<(), Error>;

    #[doc(hidden)]
    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    fn plan<K: Key>(&self, call: &Call<'_, '_, K, M>, spec: &EnvSpec) -> Result<Plan, Error>;

    #[doc(hidden)]
    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    fn prepare<K: Key>(&self, call: &Call<'_, '_, K, M>, spec: &EnvSpec) -> Result<(), Error> {
        self.plan(call, spec).map(drop)
    }

    #[doc(hidden)]
    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    fn workspace_bytes<K: Key>(&self, call: &Call<'_, '_, K, M>, spec: &EnvSpec) -> Result<u64, Error> {
        self.plan(call, spec).map(|_| 0)
    }

    #[doc(hidden)]
    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    fn route(&self, call: RouteCall<'_, '_, M>) -> Result<(), Error>;

    #[doc(hidden)]
    fn plan_routing(&self, shape: RouterShape, _tokens: u32) -> EnginePlan {
        let (threads, strategy) = (self.cpu_engine().threads(), CpuStrategy::Direct);
        let scratch_bytes_per_worker = cpu::routing_scratch_bytes(shape);
        EnginePlan::Cpu(CpuPlan { threads, splits_segments: false, strategy, scratch_bytes_per_worker })
    }

    /// The threads for steps on the host.
    #[doc(hidden)]
    fn cpu_engine(&self) -> Cpu {
        Cpu::new()
    }
}

impl Sealed for Cpu {}
impl Engine<HostMemory> for Cpu {
    const USES_GPU: bool = false;

    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    fn run<K: Key>(&self, call: Call<'_, '_, K, HostMemory>, spec: &EnvSpec) -> Result<(), Error> {
        cpu::run(self, call, spec)
    }

    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    fn plan<K: Key>(&self, call: &Call<'_, '_, K, HostMemory>, spec: &EnvSpec) -> Result<Plan, Error> {
        cpu::plan(self, call, spec, "the input is in the CPU's memory")
    }

    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    #[inline]
    fn route(&self, call: RouteCall<'_, '_, HostMemory>) -> Result<(), Error> {
        cpu::route(self, call)
    }

    fn cpu_engine(&self) -> Cpu {
        self.clone()
    }
}
