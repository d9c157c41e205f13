//! The kernels that are loaded into a context.

use super::embedded::{Cubin, DEVICE_CODE_MISSING, EMPTY_KERNEL, EmbeddedModule, MODULES, module_ptx};
use super::function::{Function, LoadedKernel, LoadedModule};
use super::kernel_text::{ENTRY_DIRECTIVE, extract_kernel, with_grid_dependency_wait};
use super::platform::DevicePlatform;
use super::work_tracker::ResourceUsers;
use super::{driver_error, lock_ignoring_poison, with_relaxed_capture};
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
pub(in crate::gpu) struct PtxEdit(
    pub(in crate::gpu) Box<dyn Fn(&str) -> String + Send + Sync + RefUnwindSafe>,
);

impl fmt::Debug for PtxEdit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Edit")
    }
}

/// A kernel that is loaded on first use.
#[derive(Debug, Default)]
struct LazyKernel {
    /// Held during a load, so that no second thread loads the same kernel.
    load_lock: Mutex<()>,
    /// A failure of the compiler is kept, since another attempt takes as long. Other errors, such as a lack
    /// of memory, may pass.
    loaded: OnceLock<Result<Arc<LoadedKernel>, Error>>,
}

/// The kernels loaded into one context. The library lets threads load different ones at once.
#[derive(Debug)]
pub(in crate::gpu) struct KernelCache {
    context: Arc<CudaContext>,
    platform: DevicePlatform,
    ptx_edit: Option<PtxEdit>,
    /// By entry point.
    kernels: Mutex<HashMap<String, Arc<LazyKernel>>>,
    /// The loaded cubins by their modules, whose kernels share them.
    cubins: Mutex<HashMap<&'static str, Weak<LoadedModule>>>,
    /// The modules whose cubins the driver has refused.
    rejected_cubins: Mutex<HashSet<&'static str>>,
    /// Every engine that has them adds its own.
    pub(in crate::gpu) users: ResourceUsers,
}

impl Drop for KernelCache {
    fn drop(&mut self) {
        if !self.users.wait_for_all() {
            mem::forget(mem::take(&mut self.kernels));
        }
    }
}

impl KernelCache {
    /// The modules of `context`, shared by all engines in it.
    pub(in crate::gpu) fn for_context(context: &Arc<CudaContext>, machine: DevicePlatform) -> Arc<Self> {
        /// By context.
        type CachesByContext = HashMap<usize, Weak<KernelCache>>;
        static CACHES: OnceLock<Mutex<CachesByContext>> = OnceLock::new();
        let mut all = lock_ignoring_poison(CACHES.get_or_init(Mutex::default));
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
    pub(in crate::gpu) fn with_ptx_edit(&self, edit: PtxEdit) -> Arc<Self> {
        Self::new(&self.context, self.platform, Some(edit))
    }

    fn new(context: &Arc<CudaContext>, platform: DevicePlatform, ptx_edit: Option<PtxEdit>) -> Arc<Self> {
        Arc::new(Self {
            context: context.clone(),
            platform,
            ptx_edit,
            kernels: Mutex::default(),
            cubins: Mutex::default(),
            rejected_cubins: Mutex::default(),
            users: ResourceUsers::new(context),
        })
    }

    fn lazy_kernel(&self, entry: &str) -> Arc<LazyKernel> {
        let mut slots = lock_ignoring_poison(&self.kernels);
        // Only the first use allocates.
        slots.get(entry).cloned().unwrap_or_else(|| slots.entry(entry.into()).or_default().clone())
    }

    /// A kernel, if it is loaded already. Its launches are programmatic dependent ones if it `is_dependent`.
    pub(in crate::gpu) fn get_loaded(
        &self,
        kernel: KernelName,
        uses_dependent_launch: bool,
    ) -> Option<Function> {
        let kernel = self.lazy_kernel(kernel.entry).loaded.get()?.as_ref().ok()?.clone();
        Some(Function { kernel, uses_dependent_launch })
    }

    /// The same, loaded if need be.
    pub(in crate::gpu) fn get_or_load(
        &self,
        kernel: KernelName,
        uses_dependent_launch: bool,
    ) -> Result<Function, Error> {
        Ok(Function { kernel: self.load(kernel.module, kernel.entry)?, uses_dependent_launch })
    }

    /// The code that the kernels of `module` run as, unless the driver is yet to refuse its cubin.
    pub(in crate::gpu) fn kernel_code(&self, module: &str) -> KernelCode {
        self.usable_cubin(module).map_or_else(KernelCode::Ptx, |cubin| KernelCode::Cubin { arch: cubin.arch })
    }

    /// The cubin of `module` that is offered to the driver, or why none is.
    fn usable_cubin(&self, module: &str) -> Result<&'static Cubin, Fallback> {
        if self.ptx_edit.is_some() {
            return Err(Fallback::Edited);
        }
        let cubin = self.platform.find_cubin(module)?;
        // Every engine loads the empty kernel first. A driver that refuses that one would refuse all.
        let refused = lock_ignoring_poison(&self.rejected_cubins);
        if refused.contains(EMPTY_KERNEL.module) || refused.contains(module) {
            return Err(Fallback::Refused);
        }
        Ok(cubin)
    }

    /// Loads every kernel that can serve keys of `width`, with a thread for each processor.
    pub(in crate::gpu) fn load_all(&self, width: KeyWidth, has_clusters: bool) -> Result<(), Error> {
        let kernels = kernels_for_key_width(width, has_clusters)?;
        let kernels = Mutex::new(kernels.iter());
        let next = || lock_ignoring_poison(&kernels).next();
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

    fn load(&self, module: &str, entry: &str) -> Result<Arc<LoadedKernel>, Error> {
        let slot = self.lazy_kernel(entry);
        let _loading = lock_ignoring_poison(&slot.load_lock);
        if let Some(loaded) = slot.loaded.get() {
            return loaded.clone();
        }
        self.context.bind_to_thread().map_err(driver_error("cuCtxSetCurrent"))?;
        // Another stream may be being captured, even by another thread. In other modes loading would fail,
        // and invalidate that capture.
        let loaded = with_relaxed_capture(|| self.load_cubin_or_ptx(module, entry))?;
        match loaded {
            Ok(_) | Err(Error::Jit { .. }) => slot.loaded.get_or_init(|| loaded.map(Arc::new)).clone(),
            Err(error) => Err(error),
        }
    }

    fn load_cubin_or_ptx(&self, module: &str, entry: &str) -> Result<LoadedKernel, Error> {
        match self.usable_cubin(module) {
            Ok(cubin) => match self.load_cubin(cubin, entry)? {
                Some(kernel) => Ok(kernel),
                None => self.jit_compile(module, entry, Fallback::Refused),
            },
            Err(fallback) => self.jit_compile(module, entry, fallback),
        }
    }

    /// A kernel of a cubin. None if the driver refuses that.
    fn load_cubin(&self, cubin: &'static Cubin, entry: &str) -> Result<Option<LoadedKernel>, Error> {
        let name = c_string(entry.into())?;
        let mut cubins = lock_ignoring_poison(&self.cubins);
        let module = match cubins.get(cubin.module).and_then(Weak::upgrade) {
            Some(module) => Ok(module),
            // SAFETY: ptxas has made the file, and the build script has compared it with its hash.
            None => unsafe { LoadedModule::from_cubin(&self.context, cubin.decompress()?) }.map(Arc::new),
        };
        // A driver that loads lazily may look at the machine code only when it is asked for a kernel.
        match module
            .and_then(|module| Ok((Arc::downgrade(&module), LoadedKernel::from_module(module, &name)?)))
        {
            Ok((module, kernel)) => {
                cubins.insert(cubin.module, module);
                log_load(cubin.module, entry, KernelCode::Cubin { arch: cubin.arch });
                Ok(Some(kernel))
            }
            Err(error) if is_cubin_rejection(error) => {
                lock_ignoring_poison(&self.rejected_cubins).insert(cubin.module);
                Ok(None)
            }
            Err(error) => Err(driver_error("cuModuleLoadData")(error)),
        }
    }

    /// Has the driver compile a kernel, and no other of its module.
    fn jit_compile(&self, module: &str, entry: &str, fallback: Fallback) -> Result<LoadedKernel, Error> {
        self.platform.check_jit_compiler(fallback)?;
        log_load(module, entry, KernelCode::Ptx(fallback));
        let mut text = extract_kernel(&module_ptx(module)?, entry).ok_or(DEVICE_CODE_MISSING)?;
        if let Some(PtxEdit(edit)) = &self.ptx_edit {
            text = edit(&text);
        }
        if self.platform.capability.cluster_capable() {
            text = with_grid_dependency_wait(&text);
        }
        let module =
            LoadedModule::from_ptx(&self.context, &c_string(text)?).map_err(jit_error("cuModuleLoadData"))?;
        LoadedKernel::from_module(Arc::new(module), &c_string(entry.into())?)
            .map_err(jit_error("cuModuleGetFunction"))
    }
}

fn c_string(text: String) -> Result<CString, Error> {
    CString::new(text).map_err(|_| DEVICE_CODE_MISSING)
}

fn log_load(module: &str, entry: &str, code: KernelCode) {
    if module != EMPTY_KERNEL.module && std::env::var_os("CLUSTER_TOPK_LOG_KERNELS").is_some() {
        eprintln!("cluster-topk: loading {entry} of {module}: {code}");
    }
}

/// Whether the driver does not take a cubin, but might take the PTX. No list of such errors is sure to be
/// whole, so all count but those that say nothing about the cubin: a lack of memory, and a lost context.
fn is_cubin_rejection(error: DriverError) -> bool {
    error.0 != CUresult::CUDA_ERROR_OUT_OF_MEMORY && !LOST_CONTEXT_ERRORS.contains(&error.0)
}

/// The errors that every call gives once its context is gone, or a kernel in it has failed.
const LOST_CONTEXT_ERRORS: &[CUresult] = &[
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
fn jit_error(call: &'static str) -> impl Fn(DriverError) -> Error {
    move |error| match error.0 {
        CUresult::CUDA_ERROR_JIT_COMPILER_NOT_FOUND
        | CUresult::CUDA_ERROR_JIT_COMPILATION_DISABLED
        | CUresult::CUDA_ERROR_UNSUPPORTED_PTX_VERSION
        | CUresult::CUDA_ERROR_INVALID_PTX
        | CUresult::CUDA_ERROR_NO_BINARY_FOR_GPU => Error::Jit { code: format!("{:?}", error.0) },
        _ => driver_error(call)(error),
    }
}

/// The modules and entry points of the kernels that can serve keys of `width` on a device.
fn kernels_for_key_width(width: KeyWidth, has_clusters: bool) -> Result<Vec<(&'static str, String)>, Error> {
    let suffix = format!("_{}", width.bits());
    let mut kernels = Vec::new();
    for &EmbeddedModule { name, .. } in MODULES {
        let serves_every_width = matches!(name, "map_indices_32" | "pack_mask_32" | "route_32");
        if !name.ends_with(&suffix) && !serves_every_width {
            continue;
        }
        let text = module_ptx(name)?;
        if has_clusters || text.contains(".target sm_80") {
            let entries = text.split(ENTRY_DIRECTIVE).skip(1).filter_map(|kernel| kernel.split('(').next());
            kernels.extend(entries.map(|entry| (name, entry.to_owned())));
        }
    }
    Ok(kernels)
}

#[cfg(test)]
mod tests {
    use super::{CUresult, DriverError, is_cubin_rejection};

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
            assert_eq!(is_cubin_rejection(DriverError(error)), leads_to_ptx, "{error:?}");
        }
    }
}
