//! Loads kernels on first use, from a cubin if possible and from PTX otherwise, and caches them per context.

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

/// A function that changes the PTX of every kernel before it is compiled.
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
    /// Held while the kernel is loading, so that no other thread loads it too.
    load_lock: Mutex<()>,
    /// The kernel, or an [`Error::Jit`]. That error is cached, because another attempt would be just as slow.
    /// Other errors, such as a lack of memory, may be temporary and are not cached.
    loaded: OnceLock<Result<Arc<LoadedKernel>, Error>>,
}

/// The kernels that are loaded into one context. Several threads may load different kernels at the same time.
#[derive(Debug)]
pub(in crate::gpu) struct KernelCache {
    context: Arc<CudaContext>,
    platform: DevicePlatform,
    ptx_edit: Option<PtxEdit>,
    /// The kernels, by the name of their entry point.
    kernels: Mutex<HashMap<String, Arc<LazyKernel>>>,
    /// The loaded cubins, by module name. All kernels of a module share its cubin.
    cubins: Mutex<HashMap<&'static str, Weak<LoadedModule>>>,
    /// The names of the modules whose cubins the driver has rejected.
    rejected_cubins: Mutex<HashSet<&'static str>>,
    /// The engines that use this cache. Their work must finish before the kernels are unloaded.
    pub(in crate::gpu) users: ResourceUsers,
}

impl Drop for KernelCache {
    fn drop(&mut self) {
        if !self.users.wait_for_all() {
            // A launch may still be running, so leak the kernels instead of unloading them.
            mem::forget(mem::take(&mut self.kernels));
        }
    }
}

impl KernelCache {
    /// Returns the cache that all engines in `context` share, and creates it if there is none.
    pub(in crate::gpu) fn for_context(context: &Arc<CudaContext>, platform: DevicePlatform) -> Arc<Self> {
        /// The key is the context's `CUcontext` handle, as an integer.
        type CachesByContext = HashMap<usize, Weak<KernelCache>>;
        static CACHES: OnceLock<Mutex<CachesByContext>> = OnceLock::new();
        let mut caches = lock_ignoring_poison(CACHES.get_or_init(Mutex::default));
        // A cache keeps its context alive. Once the cache is dropped, the context may be destroyed and its
        // handle reused, so such entries are removed.
        caches.retain(|_, cache| cache.strong_count() > 0);
        let key = context.cu_ctx() as usize;
        if let Some(cache) = caches.get(&key).and_then(Weak::upgrade) {
            return cache;
        }
        let cache = Self::new(context, platform, None);
        caches.insert(key, Arc::downgrade(&cache));
        cache
    }

    /// Returns a new, unshared cache for the same context, which passes the PTX of each kernel through
    /// `edit`.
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

    /// Returns the cache's record for the kernel `entry`, and adds an empty record if there is none.
    fn lazy_kernel(&self, entry: &str) -> Arc<LazyKernel> {
        let mut kernels = lock_ignoring_poison(&self.kernels);
        // `HashMap::entry` needs an owned `String`, so try `get` first to avoid allocating on every call.
        kernels.get(entry).cloned().unwrap_or_else(|| kernels.entry(entry.into()).or_default().clone())
    }

    /// Returns a kernel if it is loaded already.
    pub(in crate::gpu) fn get_loaded(
        &self,
        kernel: KernelName,
        uses_dependent_launch: bool,
    ) -> Option<Function> {
        let kernel = self.lazy_kernel(kernel.entry).loaded.get()?.as_ref().ok()?.clone();
        Some(Function { kernel, uses_dependent_launch })
    }

    /// Returns a kernel, and loads it first if necessary.
    pub(in crate::gpu) fn get_or_load(
        &self,
        kernel: KernelName,
        uses_dependent_launch: bool,
    ) -> Result<Function, Error> {
        Ok(Function { kernel: self.load(kernel.module, kernel.entry)?, uses_dependent_launch })
    }

    /// Returns whether the kernels of `module` run from a cubin or from PTX. Until the kernels are loaded,
    /// this is a prediction, because the driver may still reject the cubin.
    pub(in crate::gpu) fn kernel_code(&self, module: &str) -> KernelCode {
        self.usable_cubin(module).map_or_else(KernelCode::Ptx, |cubin| KernelCode::Cubin { arch: cubin.arch })
    }

    /// Returns the cubin to try for `module`, or the reason why PTX must be used instead.
    fn usable_cubin(&self, module: &str) -> Result<&'static Cubin, Fallback> {
        if self.ptx_edit.is_some() {
            return Err(Fallback::Edited);
        }
        let cubin = self.platform.find_cubin(module)?;
        // Every engine loads the empty kernel first. If the driver rejects that cubin, it would reject them
        // all.
        let rejected = lock_ignoring_poison(&self.rejected_cubins);
        if rejected.contains(EMPTY_KERNEL.module) || rejected.contains(module) {
            return Err(Fallback::Refused);
        }
        Ok(cubin)
    }

    /// Loads the kernels that [`kernels_for_key_width`] lists, in parallel on all CPUs.
    pub(in crate::gpu) fn load_all(&self, width: KeyWidth, has_clusters: bool) -> Result<(), Error> {
        let kernels = kernels_for_key_width(width, has_clusters)?;
        let kernels = Mutex::new(kernels.iter());
        let next_kernel = || lock_ignoring_poison(&kernels).next();
        let load_remaining = || -> Result<(), Error> {
            while let Some((module, entry)) = next_kernel() {
                self.load(module, entry)?;
            }
            Ok(())
        };
        thread::scope(|scope| {
            let mut workers = Vec::new();
            for _ in 1..thread::available_parallelism().map_or(1, NonZero::get) {
                // If a thread cannot be started, the remaining threads do its work.
                if let Ok(worker) = thread::Builder::new().spawn_scoped(scope, load_remaining) {
                    workers.push(worker);
                }
            }
            load_remaining()?;
            workers
                .into_iter()
                .try_for_each(|worker| worker.join().unwrap_or_else(|panic| resume_unwind(panic)))
        })
    }

    /// Returns the kernel `entry` of `module`, and loads it unless an earlier call has done so.
    fn load(&self, module: &str, entry: &str) -> Result<Arc<LoadedKernel>, Error> {
        let lazy_kernel = self.lazy_kernel(entry);
        let _loading = lock_ignoring_poison(&lazy_kernel.load_lock);
        if let Some(loaded) = lazy_kernel.loaded.get() {
            return loaded.clone();
        }
        self.context.bind_to_thread().map_err(driver_error("cuCtxSetCurrent"))?;
        // Another stream may be in a graph capture, even on another thread. Outside the relaxed capture mode,
        // the load would then fail and invalidate that capture.
        let loaded = with_relaxed_capture(|| self.load_cubin_or_ptx(module, entry))?;
        match loaded {
            Ok(_) | Err(Error::Jit { .. }) => lazy_kernel.loaded.get_or_init(|| loaded.map(Arc::new)).clone(),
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

    /// Loads the kernel `entry` from a cubin. Returns `None` if the driver rejects the cubin.
    fn load_cubin(&self, cubin: &'static Cubin, entry: &str) -> Result<Option<LoadedKernel>, Error> {
        let name = c_string(entry.into())?;
        let mut cubins = lock_ignoring_poison(&self.cubins);
        let module = match cubins.get(cubin.module).and_then(Weak::upgrade) {
            Some(module) => Ok(module),
            // SAFETY: the cubin is a complete file from ptxas, whose hash the build script has verified.
            None => unsafe { LoadedModule::from_cubin(&self.context, cubin.decompress()?) }.map(Arc::new),
        };
        // With lazy loading, the driver may reject the machine code only when the kernel is looked up.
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

    /// JIT-compiles only the kernel `entry` of a module. `fallback` is the reason why no cubin is used.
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

/// Reports the loading of a kernel on stderr, if the variable `CLUSTER_TOPK_LOG_KERNELS` is set.
fn log_load(module: &str, entry: &str, code: KernelCode) {
    if module != EMPTY_KERNEL.module && std::env::var_os("CLUSTER_TOPK_LOG_KERNELS").is_some() {
        eprintln!("cluster-topk: loading {entry} of {module}: {code}");
    }
}

/// Returns whether `error` means that the driver rejects a cubin, so that the PTX is worth trying.
///
/// No list of such errors is known to be complete. Every error therefore counts, except for those that have
/// nothing to do with the cubin: a lack of memory, and a lost context.
fn is_cubin_rejection(error: DriverError) -> bool {
    error.0 != CUresult::CUDA_ERROR_OUT_OF_MEMORY && !LOST_CONTEXT_ERRORS.contains(&error.0)
}

/// The errors that every driver call returns once its context is gone, or a kernel in that context has
/// failed.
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

/// Returns a function that converts an error from loading PTX. Errors of the JIT compiler become
/// [`Error::Jit`], and all others become [`Error::Driver`].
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

/// Returns the module and entry point of every kernel that supports keys of `width`. Modules that need sm_90
/// are included only if `has_clusters`. The `_portable` kernels are never included, because the PTX modules
/// do not store them.
fn kernels_for_key_width(width: KeyWidth, has_clusters: bool) -> Result<Vec<(&'static str, String)>, Error> {
    let suffix = format!("_{}", width.bits());
    let mut kernels = Vec::new();
    for &EmbeddedModule { name, .. } in MODULES {
        // These modules are named like modules for 32-bit keys, but calls with other keys use them too.
        let supports_every_width = matches!(name, "map_indices_32" | "pack_mask_32" | "route_32");
        if !name.ends_with(&suffix) && !supports_every_width {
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
    fn cubin_errors_fall_back_to_ptx_except_out_of_memory_and_lost_context() {
        for (error, falls_back_to_ptx) in [
            (CUresult::CUDA_ERROR_NO_BINARY_FOR_GPU, true),
            (CUresult::CUDA_ERROR_INVALID_VALUE, true),
            (CUresult::CUDA_ERROR_SHARED_OBJECT_INIT_FAILED, true),
            (CUresult::CUDA_ERROR_NOT_FOUND, true),
            (CUresult::CUDA_ERROR_UNKNOWN, true),
            (CUresult::CUDA_ERROR_OUT_OF_MEMORY, false),
            (CUresult::CUDA_ERROR_CONTEXT_IS_DESTROYED, false),
            (CUresult::CUDA_ERROR_ILLEGAL_ADDRESS, false),
        ] {
            assert_eq!(is_cubin_rejection(DriverError(error)), falls_back_to_ptx, "{error:?}");
        }
    }
}
