//! Defines [`BestAvailable`] for builds without the `gpu` feature, in which it always uses the CPU.

use super::engine::{Engine, Sealed};
use crate::call::{Call, EnvSpec, RouteCall};
use crate::cpu::{self, Cpu};
use crate::error::Error;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::plan::Plan;

/// An engine that always uses the CPU, because this build does not have the `gpu` feature.
///
/// With that feature, it uses a GPU for the requests that the GPU supports. The buffers are in host memory in
/// both cases.
#[derive(Clone, Debug, Default)]
pub struct BestAvailable {
    cpu: Cpu,
}

impl BestAvailable {
    /// Creates the engine, which uses the CPU in this build.
    #[must_use]
    pub const fn detect() -> Self {
        Self { cpu: Cpu::new() }
    }
}

impl Sealed for BestAvailable {}
impl Engine<HostMemory> for BestAvailable {
    // This is `true` although no GPU is used, so that the compile-time checks do not depend on the feature
    // `gpu`. Otherwise, another crate that enables the feature could stop a program from compiling.
    const USES_GPU: bool = true;

    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn run<K: Key>(&self, call: Call<'_, '_, K, HostMemory>, spec: &EnvSpec) -> Result<(), Error> {
        cpu::run(&self.cpu, call, spec)
    }

    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn plan<K: Key>(&self, call: &Call<'_, '_, K, HostMemory>, spec: &EnvSpec) -> Result<Plan, Error> {
        cpu::plan(&self.cpu, call, spec, "best available: this build has no feature `gpu`")
    }

    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    #[inline]
    fn route(&self, call: RouteCall<'_, '_, HostMemory>) -> Result<(), Error> {
        cpu::route(&self.cpu, call)
    }
}
