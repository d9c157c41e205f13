//! The embedded device code, and the kernels that are loaded from it.

use super::{Function, numbering};
use crate::error::Error;
use cluster_topk_abi::arch::MAX_PORTABLE_CLUSTER_WIDTH;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::KernelName;
use cudarc::driver::CudaContext;
use ruzstd::decoding::StreamingDecoder;
use std::collections::HashMap;
use std::io::Read;
use std::num::NonZero;
use std::panic::{RefUnwindSafe, resume_unwind};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::{fmt, iter, thread};

/// A PTX module in the library.
#[derive(Debug)]
pub(in crate::gpu) struct Embedded {
    /// Its agent family and key width.
    pub(in crate::gpu) name: &'static str,
    /// The PTX with [relative numbers](numbering), compressed by zstd.
    compressed: &'static [u8],
}

include!(concat!(env!("OUT_DIR"), "/modules.rs"));

/// Whether this build carries device code at all.
pub(in crate::gpu) fn any() -> bool {
    !MODULES.is_empty()
}

const MISSING: Error = Error::DeviceCodeMissing { remedy: crate::gpu::REMEDY };

/// The PTX of module `name`.
pub(in crate::gpu) fn ptx(name: &str) -> Result<String, Error> {
    let module = MODULES.iter().find(|module| module.name == name).ok_or(MISSING)?;
    let mut decoder = StreamingDecoder::new(module.compressed).map_err(|_| MISSING)?;
    let mut ptx = String::new();
    // The build script compared the modules with their hash, so neither step fails.
    decoder.read_to_string(&mut ptx).map_err(|_| MISSING)?;
    Ok(numbering::absolute(&ptx))
}

/// What a kernel's PTX begins with.
pub(super) const ENTRY: &str = ".visible .entry ";
/// What the name of a kernel ends in whose clusters have 8 blocks, whatever the launch says.
const PORTABLE: &str = "_portable";

/// A module of the kernel `entry` alone, so that the driver compiles no other. Kernels call no functions, and share only the module's head.
fn alone(module: &str, entry: &str) -> Option<String> {
    let (mut parts, stored) = (module.split(ENTRY), entry.trim_end_matches(PORTABLE));
    let head = parts.next()?;
    let kernel =
        parts.find(|kernel| kernel.strip_prefix(stored).is_some_and(|rest| rest.starts_with('(')))?;
    let (text, fixed) = (
        [head, ENTRY, kernel].concat(),
        format!("\n.reqnctapercluster {MAX_PORTABLE_CLUSTER_WIDTH}, 1, 1\n{{\n"),
    );
    Some(if stored == entry { text } else { text.replace(stored, entry).replacen("\n{\n", &fixed, 1) })
}

/// The same kernel for programmatic dependent launch, on sm_90 and newer. It may then start while the one before it in the stream still runs,
/// and its first instruction waits for that one's end. It does not release the next kernel early: that made some shapes slower.
fn dependent(ptx: &str) -> String {
    const WAIT: &str = "\n{\n\tgriddepcontrol.wait;\n";
    let ptx = ptx.replacen(".target sm_80", ".target sm_90", 1).replacen(".version 7.4", ".version 7.8", 1);
    ptx.replacen("\n{\n", WAIT, 1)
}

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
    /// A failure of the compiler is kept, since another attempt takes as long. Other errors, such as a lack of memory, may pass.
    loaded: OnceLock<Result<Arc<Function>, Error>>,
}

/// The kernels loaded into one context. The library lets threads load different ones at once.
#[derive(Debug)]
pub(in crate::gpu) struct Modules {
    context: Arc<CudaContext>,
    edit: Option<Edit>,
    /// By entry point: the plain kernels, and the [`dependent`] ones.
    slots: Mutex<[HashMap<String, Arc<Slot>>; 2]>,
}

impl Modules {
    /// The modules of `context`, shared by all engines in it.
    pub(in crate::gpu) fn of(context: &Arc<CudaContext>) -> Arc<Self> {
        /// By context.
        type All = HashMap<usize, Weak<Modules>>;
        static ALL: OnceLock<Mutex<All>> = OnceLock::new();
        let mut all = ALL.get_or_init(Mutex::default).lock().unwrap_or_else(PoisonError::into_inner);
        // Modules keep their context alive, so an entry without modules may name a context that no longer exists.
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
        Arc::new(Self { context: context.clone(), edit, slots: Mutex::default() })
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
        let bits = |module: &Embedded| module.name.rsplit('_').next()?.parse::<u32>().ok();
        let mut kernels = Vec::new();
        let serves_all = |module: &Embedded| matches!(module.name, "map_indices_32" | "route_32");
        for module in MODULES.iter().filter(|module| bits(module) == Some(width.bits()) || serves_all(module))
        {
            let text = ptx(module.name)?;
            if has_clusters || text.contains(".target sm_80") {
                let entries = text.split(ENTRY).skip(1).filter_map(|kernel| kernel.split('(').next());
                kernels.extend(entries.map(|entry| (module.name, entry.to_owned())));
            }
        }
        let kernels = Mutex::new(kernels.iter());
        let next = || kernels.lock().unwrap_or_else(PoisonError::into_inner).next();
        let work = || {
            iter::from_fn(next).try_for_each(|(module, entry)| {
                self.load(entry, is_dependent, || self.text(module, entry, is_dependent)).map(drop)
            })
        };
        thread::scope(|scope| {
            // If no thread can be started, the caller's does all the work.
            let others = 1..thread::available_parallelism().map_or(1, NonZero::get);
            let others: Vec<_> =
                others.flat_map(|_| thread::Builder::new().spawn_scoped(scope, work)).collect();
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

#[cfg(test)]
mod tests {
    use super::{MODULES, alone, dependent, ptx};
    use crate::gpu::driver::built::KERNELS;
    use crate::gpu::driver::probe::empty_kernel;
    use cluster_topk_abi::arch::ComputeCapability;

    #[test]
    fn every_kernel_is_cut_from_its_module() {
        for module in MODULES {
            let text = ptx(module.name).expect("it is there");
            let kernels = || KERNELS.iter().filter(|kernel| kernel.module == module.name);
            assert!(kernels().count() > 0 && !text.contains(".func"), "{}", module.name);
            for kernel in kernels() {
                let own = alone(&text, &kernel.entry).expect(&kernel.entry);
                assert!(own.contains(&format!(".entry {}(", kernel.entry)), "{}", kernel.entry);
                assert_eq!(own.matches(".entry").count(), 1, "{}", kernel.entry);
                // A driver that compiles the empty kernel reads this version, too.
                let empty = empty_kernel(ComputeCapability::new(8 + u8::from(kernel.needs_cluster), 0));
                assert!(empty.lines().take(2).all(|line| own.contains(line)), "{}", kernel.entry);
                let dependent = dependent(&own);
                let waits = dependent.matches("{\n\tgriddepcontrol.wait;\n").count();
                assert_eq!((waits, dependent.contains(".target sm_80")), (1, false), "{}", kernel.entry);
            }
        }
    }
}
