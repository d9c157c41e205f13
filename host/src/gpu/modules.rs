//! The embedded device code, and the modules that are loaded from it.

use super::driver::{Function, Module};
use super::kernel_names::KernelName;
use crate::error::Error;
use cudarc::driver::CudaContext;
use ruzstd::decoding::StreamingDecoder;
use std::collections::HashMap;
use std::fmt;
use std::io::Read;
use std::panic::RefUnwindSafe;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

/// A PTX module in the library.
#[derive(Debug)]
pub(super) struct Embedded {
    /// Its agent family and key width.
    name: &'static str,
    /// The PTX, compressed by zstd.
    compressed: &'static [u8],
}

include!(concat!(env!("OUT_DIR"), "/modules.rs"));

/// Whether this build carries device code at all.
pub(super) fn any() -> bool {
    !MODULES.is_empty()
}

/// The PTX of module `name`.
fn ptx(name: &str) -> Result<String, Error> {
    const MISSING: Error = Error::DeviceCodeMissing { remedy: super::REMEDY };
    let module = MODULES.iter().find(|module| module.name == name).ok_or(MISSING)?;
    let mut decoder = StreamingDecoder::new(module.compressed).map_err(|_| MISSING)?;
    let mut ptx = String::new();
    // The build script compared the modules with their hash, so neither step fails.
    decoder.read_to_string(&mut ptx).map_err(|_| MISSING)?;
    Ok(ptx)
}

/// The same kernels for programmatic dependent launch, on sm_90 and newer. A kernel may then start while the one before it in the stream still runs,
/// and its first instruction waits for that one's end.
fn dependent(ptx: &str) -> String {
    const WAIT: &str = "\n{\n\tgriddepcontrol.wait;\n";
    let ptx = ptx.replacen(".target sm_80", ".target sm_90", 1).replacen(".version 7.4", ".version 7.8", 1);
    let mut parts = ptx.split(".entry ");
    let head = parts.next().unwrap_or_default().to_owned();
    parts.fold(head, |text, kernel| text + ".entry " + &kernel.replacen("\n{\n", WAIT, 1))
}

/// A change to the PTX of every module before it is loaded.
pub(super) struct Edit(pub(super) Box<dyn Fn(&str) -> String + Send + Sync + RefUnwindSafe>);

impl fmt::Debug for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Edit")
    }
}

/// The modules loaded into one context, each on first use. The flag beside a name says whether the kernels are the [`dependent`] ones.
#[derive(Debug)]
pub(super) struct Modules {
    context: Arc<CudaContext>,
    edit: Option<Edit>,
    loaded: Mutex<HashMap<(&'static str, bool), Arc<Module>>>,
    functions: Mutex<HashMap<(&'static str, bool), Arc<Function>>>,
}

impl Modules {
    /// The modules of `context`, shared by all engines in it.
    pub(super) fn of(context: &Arc<CudaContext>) -> Arc<Self> {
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
    pub(super) fn new(context: &Arc<CudaContext>, edit: Option<Edit>) -> Arc<Self> {
        Arc::new(Self {
            context: context.clone(),
            edit,
            loaded: Mutex::default(),
            functions: Mutex::default(),
        })
    }

    /// An entry point, if its module is loaded already.
    pub(super) fn ready(&self, kernel: KernelName, is_dependent: bool) -> Option<Arc<Function>> {
        let functions = self.functions.lock().unwrap_or_else(PoisonError::into_inner);
        functions.get(&(kernel.entry, is_dependent)).cloned()
    }

    /// An entry point, its module loaded if need be: for programmatic dependent launch if it is `is_dependent`.
    pub(super) fn function(&self, kernel: KernelName, is_dependent: bool) -> Result<Arc<Function>, Error> {
        if let Some(function) = self.ready(kernel, is_dependent) {
            return Ok(function);
        }
        let KernelName { module, entry } = kernel;
        // Locked during the load, so that no second thread compiles the same module.
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let module = match loaded.get(&(module, is_dependent)) {
            Some(module) => module.clone(),
            None => {
                let mut text = ptx(module)?;
                if let Some(Edit(edit)) = &self.edit {
                    text = edit(&text);
                }
                if is_dependent {
                    text = dependent(&text);
                }
                let new = Arc::new(Module::load(&self.context, text, is_dependent)?);
                loaded.insert((module, is_dependent), new.clone());
                new
            }
        };
        let mut functions = self.functions.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(function) = functions.get(&(entry, is_dependent)) {
            return Ok(function.clone());
        }
        let function = Arc::new(module.function(entry)?);
        functions.insert((entry, is_dependent), function.clone());
        Ok(function)
    }
}

#[cfg(test)]
mod tests {
    use super::{MODULES, dependent, ptx};
    use cluster_topk_device::KERNELS;

    /// There are no modules while those in git are older than the sources: the build says so.
    #[test]
    fn every_module_unpacks_to_its_kernels() {
        for module in MODULES {
            let text = ptx(module.name).expect("it is there");
            let kernels = || KERNELS.iter().filter(|kernel| kernel.module == module.name);
            assert!(kernels().count() > 0, "{}", module.name);
            for kernel in kernels() {
                let entry = format!(".entry {}(", kernel.entry);
                assert!(text.contains(&entry), "{} lacks {}", module.name, kernel.entry);
            }
            let dependent = dependent(&text);
            let waits = dependent.matches("{\n\tgriddepcontrol.wait;\n").count();
            assert_eq!(
                (waits, dependent.contains(".target sm_80")),
                (kernels().count(), false),
                "{}",
                module.name
            );
        }
    }
}
