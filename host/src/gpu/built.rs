//! The kernels that the embedded modules hold, for tests that compare launches with them.

use super::kernel_names::KernelName;
use super::modules::{ENTRY, MODULES, ptx};
use std::sync::LazyLock;

/// What the PTX says about a kernel.
#[derive(Debug)]
pub(super) struct Kernel {
    pub(super) entry: String,
    pub(super) module: &'static str,
    pub(super) max_threads: u32,
    pub(super) min_blocks: u32,
    pub(super) cluster_width: Option<u32>,
    pub(super) needs_cluster: bool,
}

pub(super) static KERNELS: LazyLock<Vec<Kernel>> = LazyLock::new(|| {
    assert!(!MODULES.is_empty(), "this build has no device code: run `cargo xtask device build`");
    let mut kernels = Vec::new();
    for module in MODULES {
        let text = ptx(module.name).unwrap();
        kernels.extend(text.split(ENTRY).skip(1).map(|kernel| {
            let head = kernel.split_once('{').unwrap().0;
            let directive = |name| head.split_once(name)?.1.split([',', '\n']).next()?.trim().parse().ok();
            Kernel {
                entry: head.split_once('(').unwrap().0.into(),
                module: module.name,
                max_threads: directive(".maxntid").unwrap(),
                min_blocks: directive(".minnctapersm").unwrap(),
                cluster_width: directive(".reqnctapercluster"),
                needs_cluster: text.contains(".target sm_90"),
            }
        }));
    }
    kernels
});

impl KernelName {
    /// The kernel of that name, which is built for its module.
    #[track_caller]
    pub(super) fn built(self) -> &'static Kernel {
        let kernel = KERNELS.iter().find(|kernel| kernel.entry == self.entry);
        let kernel = kernel.unwrap_or_else(|| panic!("no kernel has the name {}", self.entry));
        assert_eq!(kernel.module, self.module, "{}", self.entry);
        kernel
    }
}
