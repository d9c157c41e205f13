//! Kernel launches: validates a launch when it is enqueued, and later runs it on the emulator.

use crate::device::Device;
use crate::driver::{Driver, DriverResult, hang, setting};
use crate::{faults, image, mutation, work};
use cluster_topk_emulate::{self as emulate, Mode, Options, Schedule, launch};
use cluster_topk_emulated_ptx::{Kernel, Module, profile};
use core::ffi::c_void;
use cudarc::driver::sys::CUresult;
use std::sync::Arc;

/// The shared memory that a block may have without opting in, in bytes.
const SHARED_BYTES_ALLOWED: u32 = 48 << 10;
/// The maximum number of blocks per cluster without opting in.
const PORTABLE_WIDTH: u32 = 8;
const FREE_MULTIPROCESSORS: &str = "EMULATED_FREE_MULTIPROCESSORS";

/// The code that a [`Function`] runs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Body {
    /// A kernel that was parsed from PTX.
    Kernel(&'static Kernel),
    /// The kernel named `slow`, which tests use to keep a stream busy. It accesses no memory.
    Slow,
    /// A kernel in a cubin. Queries treat it like the library's empty kernel, and it cannot be launched.
    MachineCode,
}

/// A function of a loaded module.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Function {
    pub(crate) module: usize,
    pub(crate) body: Body,
    /// The maximum dynamic shared memory per block, in bytes.
    pub(crate) shared_bytes: u32,
    /// Whether the program has opted in to clusters of more than [`PORTABLE_WIDTH`] blocks.
    pub(crate) non_portable: bool,
}

impl Function {
    /// Parses the PTX `text` of `module`, and returns its kernel `name`.
    pub(crate) fn from_ptx(module: usize, text: &str, name: &str) -> DriverResult<Self> {
        if !text.contains(&format!(".entry {name}(")) {
            return Err(CUresult::CUDA_ERROR_NOT_FOUND);
        }
        let body = if name == "slow" {
            Body::Slow
        } else {
            let module = Module::parse(text).map_err(|error| {
                eprintln!("emulated driver: {error}");
                CUresult::CUDA_ERROR_INVALID_PTX
            })?;
            let kernel = module.kernel(name).ok_or(CUresult::CUDA_ERROR_NOT_FOUND)?;
            // The kernel is leaked because a pending launch may outlive its module. `Driver::run` reports
            // that.
            Body::Kernel(Box::leak(Box::new(kernel.clone())))
        };
        Ok(Self { module, body, shared_bytes: SHARED_BYTES_ALLOWED, non_portable: false })
    }

    /// Returns the kernel `name` of a cubin.
    pub(crate) fn from_cubin(module: usize, cubin: &[u8], name: &str) -> DriverResult<Self> {
        if !image::has_kernel(cubin, name) {
            return Err(CUresult::CUDA_ERROR_NOT_FOUND);
        }
        Ok(Self { module, body: Body::MachineCode, shared_bytes: SHARED_BYTES_ALLOWED, non_portable: false })
    }
}

/// The dimensions and attributes of a launch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub(crate) blocks: u32,
    pub(crate) threads: u32,
    /// The dynamic shared memory per block, in bytes.
    pub(crate) shared: u32,
    /// The number of blocks per cluster.
    pub(crate) width: u32,
    /// Whether this is a programmatic dependent launch.
    pub(crate) dependent: bool,
}

impl Shape {
    /// Returns how many blocks of this shape the device can run at once, given that an SM has registers for
    /// `min_blocks` of them.
    fn resident(&self, min_blocks: u32) -> u32 {
        let (shared, threads) = Device::get().sm_limits();
        let by_shared = shared / (self.shared + 1024);
        let by_threads = threads / self.threads.next_multiple_of(32).max(1);
        Device::get().multiprocessors * by_shared.min(by_threads).min(min_blocks)
    }

    /// Returns how many clusters of this shape the device can run at once.
    pub(crate) fn resident_clusters(&self, function: &Function) -> DriverResult<u32> {
        let min_blocks = match function.body {
            Body::Kernel(kernel) => kernel.min_blocks,
            Body::MachineCode => 1,
            Body::Slow => return Err(CUresult::CUDA_ERROR_NOT_SUPPORTED),
        };
        self.check(function)?;
        self.check_width(function)?;
        Ok(self.resident(min_blocks) / self.width)
    }

    /// Checks that the device can launch `function` in clusters of this width.
    fn check_width(&self, function: &Function) -> DriverResult {
        let max_width = if function.non_portable { 16 } else { PORTABLE_WIDTH };
        let has_clusters = Device::get().capability >= 90;
        if self.width > max_width.min(Device::get().cluster_width) || self.width > 1 && !has_clusters {
            return Err(CUresult::CUDA_ERROR_INVALID_CLUSTER_SIZE);
        }
        Ok(())
    }

    /// Checks that this shape is valid for `function` on the emulated device.
    pub(crate) fn check(&self, function: &Function) -> DriverResult {
        let Body::Kernel(kernel) = function.body else { return Ok(()) };
        let fits = (1..=kernel.max_threads).contains(&self.threads)
            && self.blocks > 0
            && self.shared <= function.shared_bytes;
        if !fits {
            return Err(CUresult::CUDA_ERROR_INVALID_VALUE);
        }
        self.check_width(function)?;
        let clusters = Device::get().capability >= 90;
        let fixed = kernel.cluster_width.is_none_or(|width| width == self.width);
        if !fixed || !self.blocks.is_multiple_of(self.width) {
            return Err(CUresult::CUDA_ERROR_INVALID_CLUSTER_SIZE);
        }
        if self.dependent && (!clusters || !kernel.waits_first()) {
            eprintln!("emulated driver: {} may not start before its predecessor ends", kernel.name());
            return Err(CUresult::CUDA_ERROR_INVALID_VALUE);
        }
        Ok(())
    }
}

/// A validated launch, with a copy of its parameter.
#[derive(Clone, Debug)]
pub(crate) struct Launch {
    function: Function,
    shape: Shape,
    /// The bytes of the kernel's parameter.
    parameter: Arc<[u8]>,
}

impl Launch {
    /// Returns `KERNEL/WIDTH`, by which `EMULATED_FAULTS` and `EMULATED_TIMES` refer to the launch.
    pub(crate) fn name(&self) -> String {
        let Body::Kernel(kernel) = self.function.body else { return "slow/1".into() };
        format!("{}/{}", kernel.name(), self.shape.width)
    }

    pub(crate) const fn blocks(&self) -> u32 {
        self.shape.blocks
    }

    pub(crate) fn has_same_parameter(&self, other: &Self) -> bool {
        self.parameter == other.parameter
    }

    /// Checks a launch and copies its parameter.
    ///
    /// # Safety
    ///
    /// If `function` was parsed from PTX, `params` must point to a pointer to the kernel's only parameter,
    /// which must be valid for reads of the size that the PTX declares.
    pub(crate) unsafe fn new(
        function: Function,
        shape: Shape,
        params: *mut *mut c_void,
    ) -> DriverResult<Self> {
        if matches!(function.body, Body::MachineCode) {
            eprintln!("emulated driver: it cannot run machine code; leave EMULATED_LOADS_CUBINS unset");
            return Err(CUresult::CUDA_ERROR_NOT_SUPPORTED);
        }
        // A cluster width that was compiled into the kernel overrides that of the launch.
        let fixed = if let Body::Kernel(kernel) = function.body { kernel.cluster_width } else { None };
        let shape = Shape { width: fixed.unwrap_or(shape.width), ..shape };
        shape.check(&function)?;
        if shape.width > setting(FREE_MULTIPROCESSORS, u32::MAX) {
            hang(&format!("a cluster needs {} multiprocessors, and another kernel holds some", shape.width));
        }
        let mut parameter = [].into();
        if let Body::Kernel(kernel) = function.body {
            // SAFETY: the caller guarantees that `params` points to a pointer.
            let from = unsafe { params.read() };
            // SAFETY: the caller guarantees that this pointer is valid for reads of the parameter's size.
            parameter =
                unsafe { core::slice::from_raw_parts(from.cast::<u8>(), kernel.parameter_bytes) }.into();
        }
        Ok(Self { function, shape, parameter })
    }
}

impl Driver {
    /// Runs a launch to completion. A fault in the kernel is printed, and returned as an illegal address.
    pub(crate) fn run(&mut self, enqueued: &Launch) -> DriverResult {
        if !self.modules.contains_key(&enqueued.function.module) {
            eprintln!(
                "emulated driver: a kernel runs whose module has been unloaded: {:?}",
                enqueued.function.body
            );
            return Err(CUresult::CUDA_ERROR_ILLEGAL_ADDRESS);
        }
        let Body::Kernel(kernel) = enqueued.function.body else { return Ok(()) };
        if let Some(outcome) = faults::injected_result(enqueued) {
            return outcome;
        }
        self.launches += 1;
        let Shape { blocks, threads, shared, width, .. } = enqueued.shape;
        let shape = emulate::Launch { blocks, threads, cluster_width: width, shared_bytes: shared };
        // Any schedule finds races. The slower schedules also find other dependences on the order of threads,
        // so every third launch uses one if it is small.
        let is_thorough = self.launches.is_multiple_of(3) && blocks * threads <= 4096;
        let fast = Schedule { mode: Mode::WarpByWarp, seed: self.launches };
        let defaults = Options::new(if is_thorough { Schedule::nth(self.launches / 3) } else { fast });
        // Loads do not count as progress, and on a larger device more threads load their keys at once.
        let patience = defaults.patience * u64::from(Device::get().multiprocessors);
        let resident_blocks = setting(FREE_MULTIPROCESSORS, Device::get().multiprocessors);
        let options = Options { resident_blocks, patience, ..defaults };
        let parameter = enqueued.parameter.clone();
        let body = move || kernel.run(&parameter);
        let buffers: Vec<u64> = self.buffers.keys().copied().collect();
        let before = mutation::is_enabled_for(kernel.name()).then(|| self.contents());
        let mut run = || launch(&mut self.memory, shape, options, body.clone());
        let result = if work::is_enabled() {
            let (result, profile) = profile(kernel, &buffers, &mut run);
            work::record_launch(kernel.name(), blocks, &profile);
            result
        } else {
            run()
        };
        match result {
            Ok(report) => {
                if let Some(before) = before {
                    // Without a barrier a loop may never end.
                    let max_operations = 10 * report.operations + 100_000;
                    self.mutate(kernel.name(), &report, &before, |driver, mutation| {
                        let options =
                            Options { mutation: Some(mutation), max_operations, schedule: fast, ..options };
                        launch(&mut driver.memory, shape, options, body.clone()).is_err()
                    });
                }
                Ok(())
            }
            Err(fault) => {
                eprintln!(
                    "emulated driver: {}, line {} of the PTX: {fault}",
                    kernel.name(),
                    cluster_topk_emulate::line()
                );
                Err(CUresult::CUDA_ERROR_ILLEGAL_ADDRESS)
            }
        }
    }
}
