//! The best available engine of a build without the feature `gpu`: the CPU.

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
    // Another crate in the build may enable the feature `gpu`. The compile-time checks must be the same with
    // and without it.
    const USES_GPU: bool = true;

    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    fn run<K: Key>(&self, call: Call<'_, '_, K, HostMemory>, spec: &EnvSpec) -> Result<(), Error> {
        cpu::run(&self.cpu, call, spec)
    }

    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    fn plan<K: Key>(&self, call: &Call<'_, '_, K, HostMemory>, spec: &EnvSpec) -> Result<Plan, Error> {
        cpu::plan(&self.cpu, call, spec, "best available: this build has no feature `gpu`")
    }

    #[allow(private_interfaces, reason = "a sealed trait's link to the request")]
    #[inline]
    fn route(&self, call: RouteCall<'_, '_, HostMemory>) -> Result<(), Error> {
        cpu::route(&self.cpu, call)
    }
}
