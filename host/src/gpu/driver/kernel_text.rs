//! The text that the driver gets for a kernel: cut from its module, and changed for the GPU.
//!
//! `cargo xtask device` includes this file, too, and so makes the cubins of the same text.

use cluster_topk_abi::arch::MAX_PORTABLE_CLUSTER_WIDTH;

/// What a kernel's PTX begins with.
pub(super) const ENTRY_DIRECTIVE: &str = ".visible .entry ";
/// What the name of a kernel ends in whose clusters have 8 blocks, whatever the launch says.
pub(super) const PORTABLE_SUFFIX: &str = "_portable";

/// A module of the kernel `entry` alone, so that the driver compiles no other. Kernels call no functions, and
/// share only the module's head.
pub(super) fn extract_kernel(module: &str, entry: &str) -> Option<String> {
    let stored = entry.trim_end_matches(PORTABLE_SUFFIX);
    let signature = format!("{stored}(");
    let mut parts = module.split(ENTRY_DIRECTIVE);
    let head = parts.next()?;
    let kernel = parts.find(|kernel| kernel.starts_with(&signature))?;
    let text = [head, ENTRY_DIRECTIVE, kernel].concat();
    if stored == entry {
        return Some(text);
    }
    let with_fixed_width = format!("\n.reqnctapercluster {MAX_PORTABLE_CLUSTER_WIDTH}, 1, 1\n{{\n");
    Some(text.replace(stored, entry).replacen("\n{\n", &with_fixed_width, 1))
}

/// The kernels of `ptx` as they run on sm_90 and newer: the first instruction of each waits for the end of
/// the kernel before it in the stream. So a programmatic dependent launch may start it early, and in any
/// other launch the wait costs nothing. It does not release the next kernel early: that made some shapes
/// slower.
pub(super) fn with_grid_dependency_wait(ptx: &str) -> String {
    const WAIT: &str = "\n{\n\tgriddepcontrol.wait;\n";
    let ptx = ptx.replacen(".target sm_80", ".target sm_90", 1).replacen(".version 7.4", ".version 7.8", 1);
    Vec::from_iter(ptx.split(ENTRY_DIRECTIVE).map(|kernel| kernel.replacen("\n{\n", WAIT, 1)))
        .join(ENTRY_DIRECTIVE)
}
