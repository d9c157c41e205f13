//! The GPU engine.
//!
//! | folder | contents |
//! | --- | --- |
//! | `driver` | calls into the driver: the embedded kernels, buffers, and the order between streams that keeps buffers alive |
//! | `lower` | checks of a call, and the parameters of its kernels: pure functions |
//! | `launch` | from the [planner's](cluster_topk_abi::plan) choice to a list of steps, which is prepared, enqueued or described |
//! | `tuning` | the tuner: it checks and times the launches of a call, and keeps the winners in a table |
//! | `interop` | host memory, other libraries' streams, and further GPUs |

mod caps;
mod driver;
mod forced;
mod interop;
mod launch;
pub(crate) mod lower;
pub mod tuning;

pub use caps::ClusterCaps;
pub use cluster_topk_abi::policy::{ClusterSizing, PolicyError, Streaming};
pub use driver::counters::Counters;
pub use driver::memory::{DeviceMemory, DeviceView, DeviceViewMut};
pub(crate) use driver::stream_order::Lifetimes;
#[doc(hidden)]
pub use forced::Forced;
#[cfg(feature = "cust")]
pub use interop::cust;
pub(crate) use interop::staged::run as run_staged;
pub(crate) use launch::beside::{Beside, Part, Scratch};
#[doc(hidden)]
pub use launch::pack_mask::BooleanRows;
pub(crate) use launch::planned::Planned;
pub(crate) use launch::search::{Bisects, Search, SearchKernels};
pub(crate) use launch::shard_candidates::Sampled;

use crate::error::{ArgumentName, Error};
use crate::key::Key;
use crate::plan::KernelCode;
use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::plan::{Planner, Variant};
use cudarc::driver::sys::CUresult;
use cudarc::driver::{CudaContext, CudaStream, DriverError};
use driver::embedded;
use driver::launchers::Launcher;
use driver::modules::{Edit, Modules};
use driver::{default_stream, probe};
use std::panic::RefUnwindSafe;
use std::sync::Arc;
use tuning::{Table, Tuned};

/// What to do where the device code is missing.
pub(crate) const REMEDY: &str = "its sources were changed, and the modules not renewed: \
    run `cargo xtask device build` in the workspace, and build again";

/// A GPU, and the stream that calls are enqueued on.
///
/// A call returns when its work is enqueued; results are there once the stream has done it
/// ([`CudaStream::synchronize`]). [`manual::streams`](crate::manual::streams) says in which order buffers are
/// used and freed, and how calls get into CUDA graphs.
///
/// A call allocates no buffers and does not wait for the device. Its kernels are loaded on first use, or by
/// [`Request::prepare`](crate::Request::prepare). Some requests need a workspace, which the caller provides:
/// [`Request::workspace_bytes`](crate::Request::workspace_bytes) lists them.
///
/// Cheap to clone; engines of one context share the loaded modules.
#[derive(Clone, Debug)]
pub struct Gpu {
    stream: Arc<CudaStream>,
    /// By this its counters and modules wait for the stream, before they are released.
    launcher: Arc<Launcher>,
    planner: Planner,
    /// The name of the GPU.
    model: Arc<str>,
    tuned: Option<Arc<Tuned>>,
    /// A variant that serves every call that it can.
    pinned: Option<Variant>,
    counters: Option<Counters>,
    modules: Arc<Modules>,
    /// Whether kernels are launched by programmatic dependent launch.
    dependent_launches: bool,
}

impl Gpu {
    /// Device `ordinal` on its default stream. Allocate buffers on [`stream`](Self::stream). CUDA cannot
    /// capture the default stream into a graph: for that use [`Gpu::on`] with `CudaContext::new_stream`.
    ///
    /// # Errors
    ///
    /// [`Error::DeviceCodeMissing`], [`Error::NoDriver`], [`Error::NoDevice`],
    /// [`Error::UnsupportedArchitecture`], [`Error::DriverTooOld`], [`Error::Jit`],
    /// [`Error::FaultyCompiler`], or [`Error::Driver`] if the driver does not initialise or the context
    /// cannot be made.
    pub fn new(ordinal: usize) -> Result<Self, Error> {
        let context = Self::primary_context(ordinal)?;
        default_stream::guard_new(&context)?;
        Self::on(context.default_stream())
    }

    /// The primary context of device `ordinal`, current on this thread.
    fn primary_context(ordinal: usize) -> Result<Arc<CudaContext>, Error> {
        if !embedded::any() {
            return Err(Error::DeviceCodeMissing { remedy: REMEDY });
        }
        if !driver::present() {
            return Err(Error::NoDriver);
        }
        probe::check_driver(None)?;
        let count = number_of_devices(CudaContext::device_count()).map_err(driver::failed("cuInit"))?;
        if ordinal >= count {
            return Err(Error::NoDevice { ordinal, count });
        }
        CudaContext::new(ordinal).map_err(driver::failed("cuDevicePrimaryCtxRetain"))
    }

    /// The device and context of `stream`, on that stream. The first engine on the default stream of a
    /// `CudaContext` object [may wait for it](crate::manual::streams#the-default-stream).
    ///
    /// # Errors
    ///
    /// [`Error::DeviceCodeMissing`], [`Error::UnsupportedArchitecture`], [`Error::DriverTooOld`],
    /// [`Error::Jit`], [`Error::FaultyCompiler`], [`Error::PerThreadStream`], or [`Error::Driver`].
    pub fn on(stream: Arc<CudaStream>) -> Result<Self, Error> {
        if !embedded::any() {
            return Err(Error::DeviceCodeMissing { remedy: REMEDY });
        }
        if driver::is_per_thread(&stream) {
            return Err(Error::PerThreadStream { buffer: None });
        }
        let context = stream.context();
        let machine = probe::machine(context)?;
        let capability = machine.capability;
        let modules = Modules::of(context, machine);
        let limits = probe::limits(context, capability, &modules)?;
        let model: Arc<str> = context.name().map_err(driver::failed("cuDeviceGetName"))?.into();
        default_stream::guard(&stream)?;
        let launcher = Arc::new(Launcher::on(&stream));
        modules.launchers.add(&launcher);
        Ok(Self {
            stream,
            launcher,
            planner: Planner { capability, limits, ..Planner::H200 },
            model,
            tuned: None,
            pinned: None,
            counters: None,
            modules,
            dependent_launches: false,
        })
    }

    /// The same engine, which takes the launches that a [table](tuning) names. It replaces an earlier table;
    /// later changes of `table` have no effect.
    ///
    /// Call it before [`workspace_bytes`](crate::Request::workspace_bytes) and
    /// [`prepare`](crate::Request::prepare), since other launches need other kernels and workspaces.
    #[must_use]
    pub fn with_tuning(self, table: &Table) -> Self {
        Self { tuned: Tuned::of(table, &self.model), ..self }
    }

    /// The same engine, its cluster backend restricted; caps that it had are replaced.
    ///
    /// # Errors
    ///
    /// [`Error::BadClusterCaps`] if a field is outside its range.
    pub fn with_cluster_caps(mut self, caps: ClusterCaps) -> Result<Self, Error> {
        self.planner.policy = caps.policy()?;
        Ok(self)
    }

    /// The same engine, planned as if the device had at most `multiprocessors`, so that a kernel beside it
    /// can keep the others.
    ///
    /// No launch then needs more multiprocessors at once. A launch whose blocks do not wait for each other
    /// may still have more blocks, which the GPU runs wherever there is room.
    /// See [`manual::streams`](crate::manual::streams#beside-other-kernels).
    ///
    /// # Errors
    ///
    /// [`Error::OutOfBounds`] for 0.
    pub fn with_max_multiprocessors(mut self, multiprocessors: u32) -> Result<Self, Error> {
        if multiprocessors == 0 {
            let argument = ArgumentName::Multiprocessors;
            return Err(Error::OutOfBounds { argument, segment: None, lo: 1, hi: u32::MAX.into(), value: 0 });
        }
        self.planner.limits.multiprocessors = self.planner.limits.multiprocessors.min(multiprocessors);
        self.planner.limits.max_cluster_width = self.planner.limits.max_cluster_width.min(multiprocessors);
        Ok(self)
    }

    /// The same engine, whose [cooperative kernels](crate::manual::streams#beside-other-kernels) occupy at most so
    /// many SMs, which leaves the others to concurrent work. If you set several limits, the least counts, and a
    /// [plan](crate::Request::plan) shows it. With 0 or 1, no blocks cooperate outside a cluster.
    ///
    /// Results are the same. The limit is not needed to prevent a deadlock.
    ///
    /// ```no_run
    /// // Half of an H200.
    /// let gpu = cluster_topk::Gpu::new(0)?.with_max_cooperative_multiprocessors(66);
    /// # let _ = gpu;
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    #[must_use]
    pub fn with_max_cooperative_multiprocessors(mut self, multiprocessors: u32) -> Self {
        let limits = &mut self.planner.limits;
        if multiprocessors < limits.max_cooperative_blocks.unwrap_or(limits.multiprocessors) {
            limits.max_cooperative_blocks = Some(multiprocessors);
        }
        self
    }

    /// The same engine, in which no block waits for one outside its cluster. It is
    /// the [limit](Self::with_max_cooperative_multiprocessors) 0. Results are the same; few long segments
    /// take longer, most of all before sm_90, where one block may have to read a whole segment.
    #[must_use]
    pub fn without_cooperative_launches(self) -> Self {
        self.with_max_cooperative_multiprocessors(0)
    }

    /// The same engine with *programmatic dependent launch*: the GPU sets a kernel up while the one before it
    /// in the stream still runs. The kernel accesses no memory until that one has completed, so the order
    /// of all work is the same. For short calls that follow one another.
    ///
    /// No effect before sm_90.
    #[must_use]
    pub fn with_dependent_launches(self) -> Self {
        let dependent_launches = self.planner.capability.at_least(ComputeCapability::new(9, 0));
        Self { dependent_launches, ..self }
    }

    /// The same device, treated as one of a lower compute capability. For tests of what older GPUs run.
    #[doc(hidden)]
    #[must_use]
    pub fn treated_as(mut self, major: u8, minor: u8) -> Self {
        self.planner.capability = ComputeCapability::new(major, minor).min(self.planner.capability);
        self
    }

    /// The same engine with modules of its own, whose PTX passes through `edit` before it is loaded. For the
    /// benchmark's stage clock.
    ///
    /// # Safety
    ///
    /// The edited kernels do what the library's do. Any other memory that they access is live while they run.
    #[doc(hidden)]
    #[must_use]
    #[allow(unsafe_code, reason = "the caller supplies device code")]
    pub unsafe fn with_edited_ptx(
        self,
        edit: impl Fn(&str) -> String + Send + Sync + RefUnwindSafe + 'static,
    ) -> Self {
        let modules = self.modules.edited(Edit(Box::new(edit)));
        modules.launchers.add(&self.launcher);
        Self { modules, ..self }
    }

    /// Loads all kernels for keys of the size of `K`. For a server that warms up before it knows its calls;
    /// [`Request::prepare`](crate::Request::prepare) loads only those of one call.
    ///
    /// [`SortedByIndex`](crate::requirement::SortedByIndex) may also use the kernels for `u32`.
    ///
    /// # Errors
    ///
    /// [`Error::Capturing`], [`Error::Jit`], [`Error::FaultyCompiler`] or [`Error::Driver`].
    pub fn prepare_all<K: Key>(&self) -> Result<(), Error> {
        self.check_capture(Lifetimes::Ordered)?;
        let has_clusters = self.planner.capability.at_least(ComputeCapability::new(9, 0));
        self.modules.load_all(K::TYPE.width(), has_clusters)
    }

    /// Whether the kernels run as the library's machine code, or the driver compiles them. A
    /// [plan](crate::plan::GpuPlan::code) says the same of one kernel.
    #[must_use]
    pub fn kernel_code(&self) -> KernelCode {
        self.modules.code(embedded::EMPTY.module)
    }

    /// The stream that calls are enqueued on.
    #[must_use]
    pub const fn stream(&self) -> &Arc<CudaStream> {
        &self.stream
    }

    /// The device's compute capability.
    #[must_use]
    pub const fn compute_capability(&self) -> ComputeCapability {
        self.planner.capability
    }
}

/// The number of devices, by the driver's answer. It fails to initialise if there are none; any other error
/// is returned.
fn number_of_devices(answer: Result<i32, DriverError>) -> Result<usize, DriverError> {
    match answer {
        Err(DriverError(CUresult::CUDA_ERROR_NO_DEVICE)) => Ok(0),
        answer => answer.map(|count| usize::try_from(count).unwrap_or(0)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A driver that fails to initialise is not a machine without devices.
    #[test]
    fn other_errors_of_the_driver_are_returned() {
        assert_eq!(number_of_devices(Ok(2)), Ok(2));
        assert_eq!(number_of_devices(Err(DriverError(CUresult::CUDA_ERROR_NO_DEVICE))), Ok(0));
        for error in [CUresult::CUDA_ERROR_SYSTEM_DRIVER_MISMATCH, CUresult::CUDA_ERROR_UNKNOWN] {
            assert_eq!(number_of_devices(Err(DriverError(error))), Err(DriverError(error)));
        }
    }
}
