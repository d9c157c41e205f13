//! Launches: what the driver checks when it is asked, and the launch itself.

use crate::device::Device;
use crate::driver::{Driver, Refused, hang, setting};
use crate::{faults, image, mutation, work};
use cluster_topk_emulate::{self as emulate, Mode, Options, Schedule, launch};
use cluster_topk_emulated_ptx::{Kernel, Module, profile};
use core::ffi::c_void;
use cudarc::driver::sys::CUresult;
use std::sync::Arc;

/// The shared memory that a block may have without opting in, in bytes.
const SHARED_BYTES_ALLOWED: u32 = 48 << 10;
/// Clusters that need no opting in.
const PORTABLE_WIDTH: u32 = 8;
const FREE_MULTIPROCESSORS: &str = "EMULATED_FREE_MULTIPROCESSORS";

/// What a function does.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Body {
    /// What its PTX says.
    Kernel(&'static Kernel),
    /// A test's own kernel, which keeps a stream busy and touches no memory.
    Slow,
    /// A kernel of a cubin. It answers as the empty kernel would, and cannot be launched.
    MachineCode,
}

/// A function of a loaded module.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Function {
    pub(crate) module: usize,
    pub(crate) body: Body,
    /// Dynamic shared memory that a launch may have, in bytes.
    pub(crate) shared_bytes: u32,
    pub(crate) non_portable: bool,
}

impl Function {
    /// The function `name` of a module's text.
    pub(crate) fn find(module: usize, text: &str, name: &str) -> Refused<Self> {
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
            // Launches that wait on a stream may outlive the module, which is then reported.
            Body::Kernel(Box::leak(Box::new(kernel.clone())))
        };
        Ok(Self { module, body, shared_bytes: SHARED_BYTES_ALLOWED, non_portable: false })
    }

    /// The function `name` of a cubin.
    pub(crate) fn of_cubin(module: usize, cubin: &[u8], name: &str) -> Refused<Self> {
        if !image::has_kernel(cubin, name) {
            return Err(CUresult::CUDA_ERROR_NOT_FOUND);
        }
        Ok(Self { module, body: Body::MachineCode, shared_bytes: SHARED_BYTES_ALLOWED, non_portable: false })
    }
}

/// The shape that a launch asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub(crate) blocks: u32,
    pub(crate) threads: u32,
    /// In bytes.
    pub(crate) shared: u32,
    /// Blocks of a cluster.
    pub(crate) width: u32,
    /// Programmatic dependent launch.
    pub(crate) dependent: bool,
}

impl Shape {
    /// Blocks of this shape that the device runs at once, if the registers of a multiprocessor allow
    /// `min_blocks`.
    fn resident(&self, min_blocks: u32) -> u32 {
        let (shared, threads) = Device::get().multiprocessor();
        let by_shared = shared / (self.shared + 1024);
        let by_threads = threads / self.threads.next_multiple_of(32).max(1);
        Device::get().multiprocessors * by_shared.min(by_threads).min(min_blocks)
    }

    /// Clusters of this shape that the device runs at once.
    pub(crate) fn resident_clusters(&self, function: &Function) -> Refused<u32> {
        let min_blocks = match function.body {
            Body::Kernel(kernel) => kernel.min_blocks,
            Body::MachineCode => 1,
            Body::Slow => return Err(CUresult::CUDA_ERROR_NOT_SUPPORTED),
        };
        self.check(function)?;
        self.check_width(function)?;
        Ok(self.resident(min_blocks) / self.width)
    }

    /// Whether the device launches clusters of this width.
    fn check_width(&self, function: &Function) -> Refused {
        let most = if function.non_portable { 16 } else { PORTABLE_WIDTH };
        let has_clusters = Device::get().capability >= 90;
        if self.width > most.min(Device::get().cluster_width) || self.width > 1 && !has_clusters {
            return Err(CUresult::CUDA_ERROR_INVALID_CLUSTER_SIZE);
        }
        Ok(())
    }

    pub(crate) fn check(&self, function: &Function) -> Refused {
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

/// A launch that was accepted.
#[derive(Clone, Debug)]
pub(crate) struct Launch {
    function: Function,
    shape: Shape,
    /// The bytes of the kernel's parameter.
    parameter: Arc<[u8]>,
}

impl Launch {
    /// `KERNEL/WIDTH`.
    pub(crate) fn name(&self) -> String {
        let Body::Kernel(kernel) = self.function.body else { return "slow/1".into() };
        format!("{}/{}", kernel.name(), self.shape.width)
    }

    pub(crate) const fn blocks(&self) -> u32 {
        self.shape.blocks
    }

    pub(crate) fn has_parameter_of(&self, other: &Self) -> bool {
        self.parameter == other.parameter
    }

    /// Checks a launch and copies its parameter.
    ///
    /// # Safety
    ///
    /// `params` leads to a pointer to the kernel's one parameter.
    pub(crate) unsafe fn new(function: Function, shape: Shape, params: *mut *mut c_void) -> Refused<Self> {
        if matches!(function.body, Body::MachineCode) {
            eprintln!("emulated driver: it cannot run machine code; leave EMULATED_LOADS_CUBINS unset");
            return Err(CUresult::CUDA_ERROR_NOT_SUPPORTED);
        }
        // A kernel that was compiled for a width has it, whatever the launch says.
        let fixed = if let Body::Kernel(kernel) = function.body { kernel.cluster_width } else { None };
        let shape = Shape { width: fixed.unwrap_or(shape.width), ..shape };
        shape.check(&function)?;
        if shape.width > setting(FREE_MULTIPROCESSORS, u32::MAX) {
            hang(&format!("a cluster needs {} multiprocessors, and another kernel holds some", shape.width));
        }
        let mut parameter = [].into();
        if let Body::Kernel(kernel) = function.body {
            // SAFETY: the caller's promise.
            let from = unsafe { params.read() };
            // SAFETY: as above; the parameter is that long.
            parameter =
                unsafe { core::slice::from_raw_parts(from.cast::<u8>(), kernel.parameter_bytes) }.into();
        }
        Ok(Self { function, shape, parameter })
    }
}

impl Driver {
    /// Runs a launch to its end.
    pub(crate) fn run(&mut self, of: &Launch) -> Refused {
        if !self.modules.contains_key(&of.function.module) {
            eprintln!(
                "emulated driver: a kernel runs whose module has been unloaded: {:?}",
                of.function.body
            );
            return Err(CUresult::CUDA_ERROR_ILLEGAL_ADDRESS);
        }
        let Body::Kernel(kernel) = of.function.body else { return Ok(()) };
        if let Some(outcome) = faults::in_place_of(of) {
            return outcome;
        }
        self.launches += 1;
        let Shape { blocks, threads, shared, width, .. } = of.shape;
        let shape = emulate::Launch { blocks, threads, cluster_width: width, shared_bytes: shared };
        // Races are found under any schedule. The slow ones find what else depends on the order, on small
        // launches.
        let is_thorough = self.launches.is_multiple_of(3) && blocks * threads <= 4096;
        let fast = Schedule { mode: Mode::WarpByWarp, seed: self.launches };
        let usual = Options::new(if is_thorough { Schedule::nth(self.launches / 3) } else { fast });
        // Loads change nothing, and a larger device has more threads that load their keys at once.
        let patience = usual.patience * u64::from(Device::get().multiprocessors);
        let resident_blocks = setting(FREE_MULTIPROCESSORS, Device::get().multiprocessors);
        let options = Options { resident_blocks, patience, ..usual };
        let parameter = of.parameter.clone();
        let body = move || kernel.run(&parameter);
        let buffers: Vec<u64> = self.buffers.keys().copied().collect();
        let before = mutation::is_wanted(kernel.name()).then(|| self.contents());
        let mut run = || launch(&mut self.memory, shape, options, body.clone());
        let result = if work::is_counted() {
            let (result, profile) = profile(kernel, &buffers, &mut run);
            work::launched(kernel.name(), blocks, &profile);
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
