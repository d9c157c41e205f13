//! The GPU engine, its device buffers and its settings.
//!
//! Create a [`Gpu`], and pass it to [`Env::gpu`](crate::Env::gpu). See
//! [`manual::streams`](crate::manual::streams) for stream ordering and CUDA graphs, and
//! [`manual::interop`](crate::manual::interop) for using the buffers of other libraries.
//!
//! # Source layout
//!
//! | folder | contents |
//! | --- | --- |
//! | `driver` | calls into the CUDA driver: embedded kernels, buffers, and the stream ordering that keeps buffers alive |
//! | `lower` | validates a call, obtains the addresses of its buffers and computes its kernel parameters |
//! | `launch` | turns the [planner's](cluster_topk_abi::plan) choice into a list of steps to prepare, enqueue or describe |
//! | `tuning` | the autotuner, which verifies and times the launches for a call and stores the fastest in a table |
//! | `interop` | support for host memory, the streams of other libraries, and multiple GPUs |

mod caps;
mod driver;
mod interop;
mod launch;
pub(crate) mod lower;
mod planner_override;
pub mod tuning;

#[doc(hidden)]
pub use crate::table::BooleanRows;
pub use caps::ClusterCaps;
pub use cluster_topk_abi::policy::{ClusterSizing, PolicyError, Streaming};
pub use driver::counters::Counters;
pub use driver::memory::{DeviceMemory, DeviceView, DeviceViewMut};
pub(crate) use driver::stream_order::LaunchMode;
#[cfg(feature = "cust")]
pub use interop::cust;
pub(crate) use interop::staged::run as run_staged;
pub(crate) use launch::kernel_launch::{KernelLaunch, RawBuffer, WorkspaceAllocator};
pub(crate) use launch::planned::PlannedCall;
pub(crate) use launch::shard_candidates::ShardSamples;
pub(crate) use launch::whole_rows::{BisectedFilters, WholeRowKernels, WholeRowLaunch};
#[doc(hidden)]
pub use planner_override::PlannerOverride;

use crate::error::{ArgumentName, Error};
use crate::key::Key;
use crate::plan::KernelCode;
use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::plan::{Planner, Variant, portable_radix_kernel};
use cudarc::driver::sys::CUresult;
use cudarc::driver::{CudaContext, CudaStream, DriverError};
use driver::embedded;
use driver::modules::{KernelCache, PtxEdit};
use driver::work_tracker::WorkTracker;
use driver::{default_stream, probe};
use std::panic::RefUnwindSafe;
use std::sync::Arc;
use tuning::{ResolvedTable, Table};

/// The text with which [`Error::DeviceCodeMissing`] tells the user what to do.
pub(crate) const MISSING_CODE_REMEDY: &str = "its sources were changed, and the modules not renewed: \
    run `cargo xtask device build` in the workspace, and build again";

/// The GPU engine: a CUDA device and the stream on which calls are enqueued.
///
/// Calls are asynchronous. They return as soon as the work is enqueued, and the results are ready when the
/// stream has finished that work (see [`CudaStream::synchronize`]).
/// [`manual::streams`](crate::manual::streams) explains buffer lifetimes and CUDA graphs.
///
/// A call never allocates buffers or waits for the device. Kernels are loaded on first use, or in advance by
/// [`Request::prepare`](crate::Request::prepare). Some requests need a workspace, which you provide. See
/// [`Request::workspace_bytes`](crate::Request::workspace_bytes) for a list.
///
/// Cloning an engine is cheap, and all engines of one context share the loaded kernels.
#[derive(Clone, Debug)]
pub struct Gpu {
    stream: Arc<CudaStream>,
    /// Lets the counters and the kernel cache wait for this engine's work before they are released. It must
    /// be declared before those fields, so that it is dropped first.
    work_tracker: Arc<WorkTracker>,
    planner: Planner,
    /// The GPU's model name, which selects the entries of a tuning table.
    device_name: Arc<str>,
    tuning_table: Option<Arc<ResolvedTable>>,
    /// A variant that overrides the planner and the tuning table for every call that it supports.
    pinned_variant: Option<Variant>,
    /// Persistent counters from [`with_counters`](Self::with_counters), with which a divided launch needs no
    /// memset.
    counters: Option<Counters>,
    kernel_cache: Arc<KernelCache>,
    /// Whether kernels use [programmatic dependent launch](Self::with_dependent_launches).
    uses_dependent_launch: bool,
}

impl Gpu {
    /// Creates an engine on the default stream of device `ordinal`.
    ///
    /// Allocate your buffers on [`stream`](Self::stream). CUDA cannot capture the default stream, so for CUDA
    /// graphs use [`Gpu::on`] with a stream from `CudaContext::new_stream`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::DeviceCodeMissing`], [`Error::NoDriver`], [`Error::NoDevice`],
    /// [`Error::UnsupportedArchitecture`], [`Error::DriverTooOld`], [`Error::Jit`] or
    /// [`Error::FaultyCompiler`]. Returns [`Error::Driver`] if the driver cannot be initialised or the
    /// context cannot be created.
    pub fn new(ordinal: usize) -> Result<Self, Error> {
        let context = Self::primary_context(ordinal)?;
        default_stream::guard_new_context(&context)?;
        Self::on(context.default_stream())
    }

    /// Returns the primary context of device `ordinal`, and makes it current on this thread.
    fn primary_context(ordinal: usize) -> Result<Arc<CudaContext>, Error> {
        if !embedded::has_device_code() {
            return Err(Error::DeviceCodeMissing { remedy: MISSING_CODE_REMEDY });
        }
        if !driver::is_installed() {
            return Err(Error::NoDriver);
        }
        probe::check_driver_version(None)?;
        let count =
            interpret_device_count(CudaContext::device_count()).map_err(driver::driver_error("cuInit"))?;
        if ordinal >= count {
            return Err(Error::NoDevice { ordinal, count });
        }
        CudaContext::new(ordinal).map_err(driver::driver_error("cuDevicePrimaryCtxRetain"))
    }

    /// Creates an engine that runs on `stream`, using the stream's device and context.
    ///
    /// Creating the first engine on the default stream of a `CudaContext` object
    /// [may wait for that stream](crate::manual::streams#the-default-stream).
    ///
    /// # Errors
    ///
    /// Returns [`Error::DeviceCodeMissing`], [`Error::UnsupportedArchitecture`], [`Error::DriverTooOld`],
    /// [`Error::Jit`], [`Error::FaultyCompiler`], [`Error::PerThreadStream`] or [`Error::Driver`].
    pub fn on(stream: Arc<CudaStream>) -> Result<Self, Error> {
        if !embedded::has_device_code() {
            return Err(Error::DeviceCodeMissing { remedy: MISSING_CODE_REMEDY });
        }
        if driver::is_per_thread(&stream) {
            return Err(Error::PerThreadStream { buffer: None });
        }
        let context = stream.context();
        let platform = probe::query_platform(context)?;
        let capability = platform.capability;
        let kernel_cache = KernelCache::for_context(context, platform);
        let limits = probe::query_limits(context, capability, &kernel_cache)?;
        let device_name: Arc<str> = context.name().map_err(driver::driver_error("cuDeviceGetName"))?.into();
        default_stream::guard_stream(&stream)?;
        let work_tracker = Arc::new(WorkTracker::new(&stream));
        kernel_cache.users.add(&work_tracker);
        Ok(Self {
            stream,
            work_tracker,
            // `Planner::H200` only supplies the default settings. The rest describes this device.
            planner: Planner { capability, limits, ..Planner::H200 },
            device_name,
            tuning_table: None,
            pinned_variant: None,
            counters: None,
            kernel_cache,
            uses_dependent_launch: false,
        })
    }

    /// Makes the engine use the launches in a [tuning table](tuning).
    ///
    /// The table replaces any earlier one. It is copied, so later changes to `table` do not affect the
    /// engine.
    ///
    /// Call this method before [`workspace_bytes`](crate::Request::workspace_bytes) and
    /// [`prepare`](crate::Request::prepare), because tuned launches may need different kernels and workspace
    /// sizes.
    #[must_use]
    pub fn with_tuning(self, table: &Table) -> Self {
        Self { tuning_table: ResolvedTable::for_device(table, &self.device_name), ..self }
    }

    /// Sets limits on the launches of the cluster backend, replacing any earlier limits.
    ///
    /// # Errors
    ///
    /// Returns [`Error::BadClusterCaps`] if a field is outside its valid range.
    pub fn with_cluster_caps(mut self, caps: ClusterCaps) -> Result<Self, Error> {
        self.planner.policy = caps.to_policy()?;
        Ok(self)
    }

    /// Makes the engine plan as if the device had at most `multiprocessors` SMs.
    ///
    /// Use this to leave the other SMs to a concurrent kernel. No launch will then require more than this
    /// many SMs at once. A launch whose blocks do not wait for each other may still have more blocks, which
    /// the GPU schedules on any free SM. See
    /// [`manual::streams`](crate::manual::streams#beside-other-kernels).
    ///
    /// # Errors
    ///
    /// Returns [`Error::OutOfBounds`] if `multiprocessors` is 0.
    pub fn with_max_multiprocessors(mut self, multiprocessors: u32) -> Result<Self, Error> {
        if multiprocessors == 0 {
            let argument = ArgumentName::Multiprocessors;
            return Err(Error::OutOfBounds { argument, segment: None, lo: 1, hi: u32::MAX.into(), value: 0 });
        }
        self.planner.limits.sm_count = self.planner.limits.sm_count.min(multiprocessors);
        Ok(self.with_max_cluster_width(multiprocessors))
    }

    /// Limits the number of SMs that [cooperative kernels](crate::manual::streams#beside-other-kernels)
    /// occupy.
    ///
    /// This leaves the other SMs to concurrent work. It does not change any result, and you do not need it to
    /// prevent deadlocks.
    ///
    /// ```no_run
    /// // Half of an H200.
    /// let gpu = cluster_topk::Gpu::new(0)?.with_max_cooperative_multiprocessors(66);
    /// # let _ = gpu;
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// If you set several limits, the smallest one applies, and a request's [plan](crate::Request::plan)
    /// shows it. With a limit of 0 or 1, thread blocks only cooperate within a cluster.
    #[must_use]
    pub fn with_max_cooperative_multiprocessors(mut self, multiprocessors: u32) -> Self {
        let limits = &mut self.planner.limits;
        if multiprocessors < limits.max_grid_kernel_blocks.unwrap_or(limits.sm_count) {
            limits.max_grid_kernel_blocks = Some(multiprocessors);
        }
        self
    }

    /// Makes the engine plan as if the device could run no cluster of more than `width` blocks. Unlike
    /// [`ClusterCaps`], this leaves all kernels eligible. It is for the Python package, and may change.
    #[doc(hidden)]
    #[must_use]
    pub fn with_max_cluster_width(mut self, width: u32) -> Self {
        self.planner.limits.max_cluster_width = self.planner.limits.max_cluster_width.min(width.max(1));
        self
    }

    /// Disables cooperative kernels, so that no thread block waits for a block outside its own cluster.
    ///
    /// This is the same as a [limit](Self::with_max_cooperative_multiprocessors) of 0. It does not change any
    /// result, but calls on a few long segments become slower. The slowdown is largest before sm_90, where
    /// one block may have to read a whole segment.
    #[must_use]
    pub fn without_cooperative_launches(self) -> Self {
        self.with_max_cooperative_multiprocessors(0)
    }

    /// Enables programmatic dependent launch (PDL), which shortens the gaps between consecutive short calls.
    ///
    /// The GPU then sets up each kernel while the previous kernel on the stream is still running. Our kernels
    /// do not access memory until the previous kernel has completed, so stream order is preserved. The
    /// setting has no effect before sm_90.
    #[must_use]
    pub fn with_dependent_launches(self) -> Self {
        let uses_dependent_launch = self.planner.capability.at_least(ComputeCapability::new(9, 0));
        Self { uses_dependent_launch, ..self }
    }

    /// Makes the engine plan as if the device had at most this compute capability. Tests use it to run the
    /// kernels of older GPUs.
    #[doc(hidden)]
    #[must_use]
    pub fn with_max_compute_capability(mut self, major: u8, minor: u8) -> Self {
        self.planner.capability = ComputeCapability::new(major, minor).min(self.planner.capability);
        self
    }

    /// Gives the engine its own kernel cache, which passes the PTX of each kernel through `edit` before
    /// compiling it. The benchmarks use this to time the stages of a kernel.
    ///
    /// # Safety
    ///
    /// The edited kernels must behave like the original ones. Any additional memory that they access must be
    /// live while they run.
    #[doc(hidden)]
    #[must_use]
    #[allow(unsafe_code, reason = "the caller supplies device code")]
    pub unsafe fn with_edited_ptx(
        self,
        edit: impl Fn(&str) -> String + Send + Sync + RefUnwindSafe + 'static,
    ) -> Self {
        let kernel_cache = self.kernel_cache.with_ptx_edit(PtxEdit(Box::new(edit)));
        kernel_cache.users.add(&self.work_tracker);
        Self { kernel_cache, ..self }
    }

    /// Loads all kernels for keys of the same size as `K`.
    ///
    /// Use this to warm up a server that does not know its calls in advance. To load only the kernels of one
    /// call, use [`Request::prepare`](crate::Request::prepare). If you use
    /// [`SortedByIndex`](crate::requirement::SortedByIndex), also load the kernels for `u32`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Capturing`], [`Error::Jit`], [`Error::FaultyCompiler`] or [`Error::Driver`].
    pub fn prepare_all<K: Key>(&self) -> Result<(), Error> {
        self.check_capture_state(LaunchMode::Eager)?;
        let has_clusters = self.planner.capability.at_least(ComputeCapability::new(9, 0));
        let width = K::TYPE.width();
        self.kernel_cache.load_all(width, has_clusters)?;
        if has_clusters && self.planner.policy.sizing == ClusterSizing::Portable {
            // No module lists this kernel, because its PTX is derived from another kernel's.
            self.kernel_cache.get_or_load(portable_radix_kernel(width), self.uses_dependent_launch)?;
        }
        Ok(())
    }

    /// Returns whether the kernels are loaded from precompiled cubins or JIT-compiled by the driver.
    ///
    /// A [plan](crate::plan::GpuPlan::code) gives the same information for a single kernel.
    #[must_use]
    pub fn kernel_code(&self) -> KernelCode {
        self.kernel_cache.kernel_code(embedded::EMPTY_KERNEL.module)
    }

    /// Returns the stream on which calls are enqueued.
    #[must_use]
    pub const fn stream(&self) -> &Arc<CudaStream> {
        &self.stream
    }

    /// Returns the device's compute capability.
    #[must_use]
    pub const fn compute_capability(&self) -> ComputeCapability {
        self.planner.capability
    }
}

/// Converts the result of the driver's device count query. Without any device, the driver fails to initialise
/// with `CUDA_ERROR_NO_DEVICE`, which becomes a count of 0. All other errors are returned.
fn interpret_device_count(result: Result<i32, DriverError>) -> Result<usize, DriverError> {
    match result {
        Err(DriverError(CUresult::CUDA_ERROR_NO_DEVICE)) => Ok(0),
        result => result.map(|count| usize::try_from(count).unwrap_or(0)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A broken driver must not be reported as a machine without devices.
    #[test]
    fn only_the_no_device_error_means_zero_devices() {
        assert_eq!(interpret_device_count(Ok(2)), Ok(2));
        assert_eq!(interpret_device_count(Err(DriverError(CUresult::CUDA_ERROR_NO_DEVICE))), Ok(0));
        for error in [CUresult::CUDA_ERROR_SYSTEM_DRIVER_MISMATCH, CUresult::CUDA_ERROR_UNKNOWN] {
            assert_eq!(interpret_device_count(Err(DriverError(error))), Err(DriverError(error)));
        }
    }
}
