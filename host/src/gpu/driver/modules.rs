//! The kernels that are loaded into a context.

use super::Function;
use super::embedded::{Embedded, MISSING, MODULES, ptx};
use super::kernel_text::{ENTRY, alone, dependent};
use super::launchers::Launchers;
use crate::error::Error;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::KernelName;
use cudarc::driver::CudaContext;
use std::collections::HashMap;
use std::num::NonZero;
use std::panic::{RefUnwindSafe, resume_unwind};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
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
    /// Held during a load, so that no second thread compiles the same kernel.
    loading: Mutex<()>,
    /// A failure of the compiler is kept, since another attempt takes as long. Other errors, such as a lack
    /// of memory, may pass.
    loaded: OnceLock<Result<Arc<Function>, Error>>,
}

/// The kernels loaded into one context. The library lets threads load different ones at once.
#[derive(Debug)]
pub(in crate::gpu) struct Modules {
    context: Arc<CudaContext>,
    edit: Option<Edit>,
    /// By entry point: the plain kernels, and the [`dependent`] ones.
    slots: Mutex<[HashMap<String, Arc<Slot>>; 2]>,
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
    pub(in crate::gpu) fn of(context: &Arc<CudaContext>) -> Arc<Self> {
        /// By context.
        type All = HashMap<usize, Weak<Modules>>;
        static ALL: OnceLock<Mutex<All>> = OnceLock::new();
        let mut all = ALL.get_or_init(Mutex::default).lock().unwrap_or_else(PoisonError::into_inner);
        // Modules keep their context alive, so an entry without modules may name a context that no longer
        // exists.
        all.retain(|_, modules| modules.strong_count() > 0);
        let key = context.cu_ctx() as usize;
        if let Some(modules) = all.get(&key).and_then(Weak::upgrade) {
            return modules;
        }
        let modules = Self::new(context, None);
        all.insert(key, Arc::downgrade(&modules));
        modules
    }

    /// Modules that no other engine has.
    pub(in crate::gpu) fn new(context: &Arc<CudaContext>, edit: Option<Edit>) -> Arc<Self> {
        Arc::new(Self {
            context: context.clone(),
            edit,
            slots: Mutex::default(),
            launchers: Launchers::new(context),
        })
    }

    fn slot(&self, entry: &str, is_dependent: bool) -> Arc<Slot> {
        let slots = &mut self.slots.lock().unwrap_or_else(PoisonError::into_inner)[usize::from(is_dependent)];
        // Only the first use allocates.
        slots.get(entry).cloned().unwrap_or_else(|| slots.entry(entry.into()).or_default().clone())
    }

    /// A kernel, if it is loaded already.
    pub(in crate::gpu) fn ready(&self, kernel: KernelName, is_dependent: bool) -> Option<Arc<Function>> {
        self.slot(kernel.entry, is_dependent).loaded.get()?.as_ref().ok().cloned()
    }

    /// A kernel, loaded if need be: for programmatic dependent launch if it `is_dependent`.
    pub(in crate::gpu) fn function(
        &self,
        kernel: KernelName,
        is_dependent: bool,
    ) -> Result<Arc<Function>, Error> {
        self.load(kernel.entry, is_dependent, || self.text(kernel.module, kernel.entry, is_dependent))
    }

    /// What the driver gets to compile for a kernel of `module`.
    fn text(&self, module: &str, entry: &str, is_dependent: bool) -> Result<String, Error> {
        if std::env::var_os("CLUSTER_TOPK_LOG_KERNELS").is_some() {
            eprintln!("cluster-topk: compiling {entry} of {module}");
        }
        let mut text = alone(&ptx(module)?, entry).ok_or(MISSING)?;
        if let Some(Edit(edit)) = &self.edit {
            text = edit(&text);
        }
        Ok(if is_dependent { dependent(&text) } else { text })
    }

    /// Loads every kernel that can serve keys of `width`, with a thread for each processor.
    pub(in crate::gpu) fn load_all(
        &self,
        width: KeyWidth,
        has_clusters: bool,
        is_dependent: bool,
    ) -> Result<(), Error> {
        let kernels = kernels_for(width, has_clusters)?;
        let kernels = Mutex::new(kernels.iter());
        let next = || kernels.lock().unwrap_or_else(PoisonError::into_inner).next();
        let work = || -> Result<(), Error> {
            while let Some((module, entry)) = next() {
                self.load(entry, is_dependent, || self.text(module, entry, is_dependent))?;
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

    /// A kernel that is not embedded.
    pub(in crate::gpu) fn own(
        &self,
        entry: &'static str,
        ptx: impl FnOnce() -> String,
    ) -> Result<Arc<Function>, Error> {
        self.load(entry, false, || Ok(ptx()))
    }

    fn load(
        &self,
        entry: &str,
        is_dependent: bool,
        ptx: impl FnOnce() -> Result<String, Error>,
    ) -> Result<Arc<Function>, Error> {
        let slot = self.slot(entry, is_dependent);
        let _loading = slot.loading.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(loaded) = slot.loaded.get() {
            return loaded.clone();
        }
        match Function::load(&self.context, ptx()?, entry, is_dependent) {
            loaded @ (Ok(_) | Err(Error::Jit { .. })) => {
                slot.loaded.get_or_init(|| loaded.map(Arc::new)).clone()
            }
            Err(error) => Err(error),
        }
    }
}

/// The modules and entry points of the kernels that can serve keys of `width` on a device.
fn kernels_for(width: KeyWidth, has_clusters: bool) -> Result<Vec<(&'static str, String)>, Error> {
    let suffix = format!("_{}", width.bits());
    let mut kernels = Vec::new();
    for &Embedded { name, .. } in MODULES {
        let serves_every_width = matches!(name, "map_indices_32" | "route_32");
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
