//! The kernels that are loaded into a context.

use super::embedded::{Cubin, EMPTY, Embedded, MISSING, MODULES, ptx};
use super::function::{Function, Kernel, Module};
use super::kernel_text::{ENTRY, alone, waiting};
use super::launchers::Launchers;
use super::machine::Machine;
use super::{failed, locked, relaxed};
use crate::error::{Error, Fallback};
use crate::plan::KernelCode;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::KernelName;
use cudarc::driver::sys::CUresult;
use cudarc::driver::{CudaContext, DriverError};
use std::collections::{HashMap, HashSet};
use std::ffi::CString;
use std::num::NonZero;
use std::panic::{RefUnwindSafe, resume_unwind};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::{fmt, mem, thread};

/// A change to the PTX of every kernel before it is loaded.
pub(in crate::gpu) struct Edit(pub(in crate::gpu) Box<dyn Fn(&str) -> String + Send + Sync + RefUnwindSafe>);

impl fmt::Debug for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Edit")
    }
}

/// A kernel that is loaded on first use.
#[derive(Debug, Default)]
struct Slot {
    /// Held during a load, so that no second thread loads the same kernel.
    loading: Mutex<()>,
    /// A failure of the compiler is kept, since another attempt takes as long. Other errors, such as a lack
    /// of memory, may pass.
    loaded: OnceLock<Result<Arc<Kernel>, Error>>,
}

/// The kernels loaded into one context. The library lets threads load different ones at once.
#[derive(Debug)]
pub(in crate::gpu) struct Modules {
    context: Arc<CudaContext>,
    machine: Machine,
    edit: Option<Edit>,
    /// By entry point.
    slots: Mutex<HashMap<String, Arc<Slot>>>,
    /// The loaded cubins by their modules, whose kernels share them.
    cubins: Mutex<HashMap<&'static str, Weak<Module>>>,
    /// The modules whose cubins the driver has refused.
    refused: Mutex<HashSet<&'static str>>,
    /// Every engine that has them adds its own.
    pub(in crate::gpu) launchers: Launchers,
}

impl Drop for Modules {
    fn drop(&mut self) {
        if !self.launchers.wait() {
            mem::forget(mem::take(&mut self.slots));
        }
    }
}

impl Modules {
    /// The modules of `context`, shared by all engines in it.
    pub(in crate::gpu) fn of(context: &Arc<CudaContext>, machine: Machine) -> Arc<Self> {
        /// By context.
        type All = HashMap<usize, Weak<Modules>>;
        static ALL: OnceLock<Mutex<All>> = OnceLock::new();
        let mut all = locked(ALL.get_or_init(Mutex::default));
        // Modules keep their context alive, so an entry without modules may name a context that no longer
        // exists.
        all.retain(|_, modules| modules.strong_count() > 0);
        let key = context.cu_ctx() as usize;
        if let Some(modules) = all.get(&key).and_then(Weak::upgrade) {
            return modules;
        }
        let modules = Self::new(context, machine, None);
        all.insert(key, Arc::downgrade(&modules));
        modules
    }

    /// Modules in the same context that no other engine has, and whose PTX passes through `edit`.
    pub(in crate::gpu) fn edited(&self, edit: Edit) -> Arc<Self> {
        Self::new(&self.context, self.machine, Some(edit))
    }

    fn new(context: &Arc<CudaContext>, machine: Machine, edit: Option<Edit>) -> Arc<Self> {
        Arc::new(Self {
            context: context.clone(),
            machine,
            edit,
            slots: Mutex::default(),
            cubins: Mutex::default(),
            refused: Mutex::default(),
            launchers: Launchers::new(context),
        })
    }

    fn slot(&self, entry: &str) -> Arc<Slot> {
        let mut slots = locked(&self.slots);
        // Only the first use allocates.
        slots.get(entry).cloned().unwrap_or_else(|| slots.entry(entry.into()).or_default().clone())
    }

    /// A kernel, if it is loaded already. Its launches are programmatic dependent ones if it `is_dependent`.
    pub(in crate::gpu) fn ready(&self, kernel: KernelName, is_dependent: bool) -> Option<Function> {
        let kernel = self.slot(kernel.entry).loaded.get()?.as_ref().ok()?.clone();
        Some(Function { kernel, is_dependent })
    }

    /// The same, loaded if need be.
    pub(in crate::gpu) fn function(&self, kernel: KernelName, is_dependent: bool) -> Result<Function, Error> {
        Ok(Function { kernel: self.load(kernel.module, kernel.entry)?, is_dependent })
    }

    /// The code that the kernels of `module` run as, unless the driver is yet to refuse its cubin.
    pub(in crate::gpu) fn code(&self, module: &str) -> KernelCode {
        self.cubin(module).map_or_else(KernelCode::Ptx, |cubin| KernelCode::Cubin { arch: cubin.arch })
    }

    /// The cubin of `module` that is offered to the driver, or why none is.
    fn cubin(&self, module: &str) -> Result<&'static Cubin, Fallback> {
        if self.edit.is_some() {
            return Err(Fallback::Edited);
        }
        let cubin = self.machine.cubin(module)?;
        // Every engine loads the empty kernel first. A driver that refuses that one would refuse all.
        let refused = locked(&self.refused);
        if refused.contains(EMPTY.module) || refused.contains(module) {
            return Err(Fallback::Refused);
        }
        Ok(cubin)
    }

    /// Loads every kernel that can serve keys of `width`, with a thread for each processor.
    pub(in crate::gpu) fn load_all(&self, width: KeyWidth, has_clusters: bool) -> Result<(), Error> {
        let kernels = kernels_for(width, has_clusters)?;
        let kernels = Mutex::new(kernels.iter());
        let next = || locked(&kernels).next();
        let work = || -> Result<(), Error> {
            while let Some((module, entry)) = next() {
                self.load(module, entry)?;
            }
            Ok(())
        };
        thread::scope(|scope| {
            let mut others = Vec::new();
            for _ in 1..thread::available_parallelism().map_or(1, NonZero::get) {
                // If no thread can be started, the caller's does all the work.
                if let Ok(other) = thread::Builder::new().spawn_scoped(scope, work) {
                    others.push(other);
                }
            }
            work()?;
            others.into_iter().try_for_each(|other| other.join().unwrap_or_else(|panic| resume_unwind(panic)))
        })
    }

    fn load(&self, module: &str, entry: &str) -> Result<Arc<Kernel>, Error> {
        let slot = self.slot(entry);
        let _loading = locked(&slot.loading);
        if let Some(loaded) = slot.loaded.get() {
            return loaded.clone();
        }
        self.context.bind_to_thread().map_err(failed("cuCtxSetCurrent"))?;
        // Another stream may be being captured, even by another thread. In other modes loading would fail,
        // and invalidate that capture.
        let loaded = relaxed(|| self.load_cubin_or_ptx(module, entry))?;
        match loaded {
            Ok(_) | Err(Error::Jit { .. }) => slot.loaded.get_or_init(|| loaded.map(Arc::new)).clone(),
            Err(error) => Err(error),
        }
    }

    fn load_cubin_or_ptx(&self, module: &str, entry: &str) -> Result<Kernel, Error> {
        match self.cubin(module) {
            Ok(cubin) => match self.load_cubin(cubin, entry)? {
                Some(kernel) => Ok(kernel),
                None => self.compile(module, entry, Fallback::Refused),
            },
            Err(fallback) => self.compile(module, entry, fallback),
        }
    }

    /// A kernel of a cubin. None if the driver refuses that.
    fn load_cubin(&self, cubin: &'static Cubin, entry: &str) -> Result<Option<Kernel>, Error> {
        let name = c_string(entry.into())?;
        let mut cubins = locked(&self.cubins);
        let module = match cubins.get(cubin.module).and_then(Weak::upgrade) {
            Some(module) => Ok(module),
            // SAFETY: ptxas has made the file, and the build script has compared it with its hash.
            None => unsafe { Module::of_cubin(&self.context, cubin.bytes()?) }.map(Arc::new),
        };
        // A driver that loads lazily may look at the machine code only when it is asked for a kernel.
        match module.and_then(|module| Ok((Arc::downgrade(&module), Kernel::of(module, &name)?))) {
            Ok((module, kernel)) => {
                cubins.insert(cubin.module, module);
                log(cubin.module, entry, KernelCode::Cubin { arch: cubin.arch });
                Ok(Some(kernel))
            }
            Err(error) if is_refusal(error) => {
                locked(&self.refused).insert(cubin.module);
                Ok(None)
            }
            Err(error) => Err(failed("cuModuleLoadData")(error)),
        }
    }

    /// Has the driver compile a kernel, and no other of its module.
    fn compile(&self, module: &str, entry: &str, fallback: Fallback) -> Result<Kernel, Error> {
        self.machine.check_compiler(fallback)?;
        log(module, entry, KernelCode::Ptx(fallback));
        let mut text = alone(&ptx(module)?, entry).ok_or(MISSING)?;
        if let Some(Edit(edit)) = &self.edit {
            text = edit(&text);
        }
        if self.machine.capability.cluster_capable() {
            text = waiting(&text);
        }
        let module =
            Module::of_ptx(&self.context, &c_string(text)?).map_err(not_compiled("cuModuleLoadData"))?;
        Kernel::of(Arc::new(module), &c_string(entry.into())?).map_err(not_compiled("cuModuleGetFunction"))
    }
}

fn c_string(text: String) -> Result<CString, Error> {
    CString::new(text).map_err(|_| MISSING)
}

fn log(module: &str, entry: &str, code: KernelCode) {
    if module != EMPTY.module && std::env::var_os("CLUSTER_TOPK_LOG_KERNELS").is_some() {
        eprintln!("cluster-topk: loading {entry} of {module}: {code}");
    }
}

/// Whether the driver does not take a cubin, but might take the PTX. No list of such errors is sure to be
/// whole, so all count but those that say nothing about the cubin: a lack of memory, and a lost context.
fn is_refusal(error: DriverError) -> bool {
    error.0 != CUresult::CUDA_ERROR_OUT_OF_MEMORY && !OF_LOST_CONTEXT.contains(&error.0)
}

/// The errors that every call gives once its context is gone, or a kernel in it has failed.
const OF_LOST_CONTEXT: &[CUresult] = &[
    CUresult::CUDA_ERROR_NOT_INITIALIZED,
    CUresult::CUDA_ERROR_DEINITIALIZED,
    CUresult::CUDA_ERROR_INVALID_CONTEXT,
    CUresult::CUDA_ERROR_CONTEXT_IS_DESTROYED,
    CUresult::CUDA_ERROR_ECC_UNCORRECTABLE,
    CUresult::CUDA_ERROR_NVLINK_UNCORRECTABLE,
    CUresult::CUDA_ERROR_ILLEGAL_ADDRESS,
    CUresult::CUDA_ERROR_LAUNCH_TIMEOUT,
    CUresult::CUDA_ERROR_ASSERT,
    CUresult::CUDA_ERROR_HARDWARE_STACK_ERROR,
    CUresult::CUDA_ERROR_ILLEGAL_INSTRUCTION,
    CUresult::CUDA_ERROR_MISALIGNED_ADDRESS,
    CUresult::CUDA_ERROR_INVALID_ADDRESS_SPACE,
    CUresult::CUDA_ERROR_INVALID_PC,
    CUresult::CUDA_ERROR_LAUNCH_FAILED,
    CUresult::CUDA_ERROR_EXTERNAL_DEVICE,
];

/// The error of PTX that is not loaded.
fn not_compiled(call: &'static str) -> impl Fn(DriverError) -> Error {
    move |error| match error.0 {
        CUresult::CUDA_ERROR_JIT_COMPILER_NOT_FOUND
        | CUresult::CUDA_ERROR_JIT_COMPILATION_DISABLED
        | CUresult::CUDA_ERROR_UNSUPPORTED_PTX_VERSION
        | CUresult::CUDA_ERROR_INVALID_PTX
        | CUresult::CUDA_ERROR_NO_BINARY_FOR_GPU => Error::Jit { code: format!("{:?}", error.0) },
        _ => failed(call)(error),
    }
}

/// The modules and entry points of the kernels that can serve keys of `width` on a device.
fn kernels_for(width: KeyWidth, has_clusters: bool) -> Result<Vec<(&'static str, String)>, Error> {
    let suffix = format!("_{}", width.bits());
    let mut kernels = Vec::new();
    for &Embedded { name, .. } in MODULES {
        let serves_every_width = matches!(name, "map_indices_32" | "pack_mask_32" | "route_32");
        if !name.ends_with(&suffix) && !serves_every_width {
            continue;
        }
        let text = ptx(name)?;
        if has_clusters || text.contains(".target sm_80") {
            let entries = text.split(ENTRY).skip(1).filter_map(|kernel| kernel.split('(').next());
            kernels.extend(entries.map(|entry| (name, entry.to_owned())));
        }
    }
    Ok(kernels)
}

#[cfg(test)]
mod tests {
    use super::{CUresult, DriverError, is_refusal};

    #[test]
    fn every_error_of_a_cubin_leads_to_ptx_but_a_lack_of_memory_and_a_lost_context() {
        for (error, leads_to_ptx) in [
            (CUresult::CUDA_ERROR_NO_BINARY_FOR_GPU, true),
            (CUresult::CUDA_ERROR_INVALID_VALUE, true),
            (CUresult::CUDA_ERROR_SHARED_OBJECT_INIT_FAILED, true),
            (CUresult::CUDA_ERROR_NOT_FOUND, true),
            (CUresult::CUDA_ERROR_UNKNOWN, true),
            (CUresult::CUDA_ERROR_OUT_OF_MEMORY, false),
            (CUresult::CUDA_ERROR_CONTEXT_IS_DESTROYED, false),
            (CUresult::CUDA_ERROR_ILLEGAL_ADDRESS, false),
        ] {
            assert_eq!(is_refusal(DriverError(error)), leads_to_ptx, "{error:?}");
        }
    }
}
