//! Lists the kernels in the embedded PTX, so that tests can check launches against them.

use super::embedded::{MODULES, module_ptx};
use super::kernel_text::ENTRY_DIRECTIVE;
use cluster_topk_abi::plan::KernelName;
use std::sync::LazyLock;

/// The properties of a kernel, as parsed from its PTX.
#[derive(Debug)]
pub(in crate::gpu) struct KernelInfo {
    pub(in crate::gpu) entry: String,
    pub(in crate::gpu) module: &'static str,
    /// The maximum number of threads per block, from the `.maxntid` directive.
    pub(in crate::gpu) max_threads: u32,
    /// Whether the kernel's module targets sm_90, the first architecture with clusters.
    pub(in crate::gpu) needs_cluster: bool,
}

/// Every kernel in the embedded PTX modules. The kernels whose names end in `_portable` are not listed. They
/// are copies with a fixed cluster width, which [`extract_kernel`](super::kernel_text::extract_kernel)
/// derives on demand.
pub(in crate::gpu) static KERNELS: LazyLock<Vec<KernelInfo>> = LazyLock::new(|| {
    assert!(!MODULES.is_empty(), "this build has no device code: run `cargo xtask device build`");
    let mut kernels = Vec::new();
    for module in MODULES {
        let text = module_ptx(module.name).unwrap();
        kernels.extend(text.split(ENTRY_DIRECTIVE).skip(1).map(|kernel| {
            let declaration = kernel.split_once('{').unwrap().0;
            let directive =
                |name| declaration.split_once(name)?.1.split([',', '\n']).next()?.trim().parse().ok();
            KernelInfo {
                entry: declaration.split_once('(').unwrap().0.into(),
                module: module.name,
                max_threads: directive(".maxntid").unwrap(),
                needs_cluster: text.contains(".target sm_90"),
            }
        }));
    }
    kernels
});

/// Returns the properties of the kernel `name`. Panics if its module does not contain that kernel.
#[track_caller]
pub(in crate::gpu) fn kernel_info(name: KernelName) -> &'static KernelInfo {
    let kernel = KERNELS.iter().find(|kernel| kernel.entry == name.entry && kernel.module == name.module);
    kernel.unwrap_or_else(|| panic!("{name:?} is not built"))
}
