//! Produces the PTX of a module that ptxas gets for one architecture. If the library falls back to PTX, it
//! gives the driver the same text for each kernel.

use super::kernel_text::{ENTRY_DIRECTIVE, PORTABLE_SUFFIX, extract_kernel, with_grid_dependency_wait};
use super::manifest::Module;
use anyhow::{Context, Result};

/// Returns the kernels of `module` that also have a *portable* form, with the cluster width compiled in.
fn with_portable_form(module: &Module) -> &[String] {
    // The planner asks for no other portable kernel: see `radix_launch`.
    if module.name.starts_with("radix_resident_") { &module.entries } else { &[] }
}

/// Returns the names of the kernels in a module's [`text`], including the portable forms.
pub(super) fn entries(module: &Module) -> impl Iterator<Item = String> {
    let portable = with_portable_form(module).iter().map(|entry| format!("{entry}{PORTABLE_SUFFIX}"));
    module.entries.iter().cloned().chain(portable)
}

/// Returns the PTX to assemble for `arch`: the module's `stored` text plus the portable forms of its kernels.
/// From sm_90 on, each kernel starts with `griddepcontrol.wait`.
pub(super) fn text(module: &Module, stored: &str, arch: &str) -> Result<String> {
    let mut text = stored.to_owned();
    for entry in with_portable_form(module) {
        let kernel = extract_kernel(stored, &format!("{entry}{PORTABLE_SUFFIX}"))
            .with_context(|| format!("no {entry}"))?;
        // It comes with the module's head, which must stand only once.
        text += &kernel[kernel.find(ENTRY_DIRECTIVE).context("no entry point")?..];
    }
    Ok(if arch == "sm_80" { text } else { with_grid_dependency_wait(&text) })
}

#[cfg(test)]
mod tests {
    use super::{Module, text};

    #[test]
    fn every_kernel_waits_from_sm_90_on_and_some_have_a_portable_form() {
        let stored = ".version 7.4\n.target sm_80\n.visible .entry k1()\n{\n}\n.visible .entry k2()\n{\n}\n";
        let count = |name: &str, arch, part| {
            let module =
                Module { target: "sm_80".into(), name: name.into(), entries: vec!["k1".into(), "k2".into()] };
            text(&module, stored, arch).unwrap().matches(part).count()
        };
        assert_eq!(
            ["sm_80", "sm_90", "sm_120"].map(|arch| count("m", arch, "griddepcontrol.wait")),
            [0, 2, 2]
        );
        assert_eq!(count("m", "sm_90", ".target sm_90"), 1);
        assert_eq!(count("m", "sm_90", "_portable"), 0);
        assert_eq!(count("radix_resident_8", "sm_90", "_portable()\n.reqnctapercluster"), 2);
        assert_eq!(count("radix_resident_8", "sm_90", "griddepcontrol.wait"), 4);
    }
}
