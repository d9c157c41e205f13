//! Prepares the PTX of a single kernel for compilation: extracts it from its module, and adapts it to the
//! GPU.
//!
//! `cargo xtask device` includes this file too, so that the cubins are compiled from the same PTX as the
//! driver's JIT compiler would get.

use cluster_topk_abi::arch::MAX_PORTABLE_CLUSTER_WIDTH;

/// The text with which the PTX of each kernel begins.
pub(super) const ENTRY_DIRECTIVE: &str = ".visible .entry ";
/// The name suffix of a *portable* kernel, whose cluster width of 8 blocks is compiled in. Such kernels are
/// not stored in the PTX modules. [`extract_kernel`] derives them from the kernel without the suffix.
pub(super) const PORTABLE_SUFFIX: &str = "_portable";

/// Returns a PTX module that contains only the kernel `entry`, so that the driver compiles no other kernels.
/// `module` is the PTX text of a whole module. Returns `None` if it does not contain the kernel. If `entry`
/// ends in [`PORTABLE_SUFFIX`], the result is the kernel without that suffix, renamed and given a fixed
/// cluster width.
///
/// Our kernels call no functions, so a kernel needs nothing else from its module except the header.
pub(super) fn extract_kernel(module: &str, entry: &str) -> Option<String> {
    let base_name = entry.trim_end_matches(PORTABLE_SUFFIX);
    let signature = format!("{base_name}(");
    let mut parts = module.split(ENTRY_DIRECTIVE);
    let header = parts.next()?;
    let kernel = parts.find(|kernel| kernel.starts_with(&signature))?;
    let text = [header, ENTRY_DIRECTIVE, kernel].concat();
    if base_name == entry {
        return Some(text);
    }
    // Rename the kernel, and insert the cluster width before the brace that opens its body.
    let with_fixed_width = format!("\n.reqnctapercluster {MAX_PORTABLE_CLUSTER_WIDTH}, 1, 1\n{{\n");
    Some(text.replace(base_name, entry).replacen("\n{\n", &with_fixed_width, 1))
}

/// Adapts `ptx` to sm_90 and newer, by making each kernel first wait until the previous kernel on the stream
/// has completed.
///
/// The wait makes it safe for a programmatic dependent launch to start the kernel early, and costs nothing in
/// other launches. The kernels do not signal the next kernel to start early (`launch_dependents`), because
/// that was slower for some shapes.
pub(super) fn with_grid_dependency_wait(ptx: &str) -> String {
    const WAIT: &str = "\n{\n\tgriddepcontrol.wait;\n";
    // `griddepcontrol` needs sm_90 and PTX 7.8. The wait becomes the first instruction of each kernel's body.
    let ptx = ptx.replacen(".target sm_80", ".target sm_90", 1).replacen(".version 7.4", ".version 7.8", 1);
    Vec::from_iter(ptx.split(ENTRY_DIRECTIVE).map(|kernel| kernel.replacen("\n{\n", WAIT, 1)))
        .join(ENTRY_DIRECTIVE)
}
