//! The forms in which the library hands a module's kernels to the driver. ptxas makes other machine code of
//! each.

use super::kernel_text::{ENTRY, PORTABLE, alone, dependent};
use super::manifest::Module;
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Form {
    /// As it is stored.
    Plain,
    /// For dependent launches.
    Dependent,
    /// With the width of its clusters compiled in.
    Portable,
    PortableDependent,
}

impl Form {
    pub(super) const ALL: [Self; 4] = [Self::Plain, Self::Dependent, Self::Portable, Self::PortableDependent];

    pub(super) fn is_dependent(self) -> bool {
        matches!(self, Self::Dependent | Self::PortableDependent)
    }

    fn is_portable(self) -> bool {
        matches!(self, Self::Portable | Self::PortableDependent)
    }

    /// Whether the library can load `module` in this form on `arch`.
    pub(super) fn exists(self, module: &Module, arch: &str) -> bool {
        // The planner asks for no other portable kernel: see `radix_launch`.
        let has_portable = module.name.starts_with("radix_resident_");
        (has_portable || !self.is_portable()) && (arch != "sm_80" || !self.is_dependent())
    }

    /// The name of a kernel in this form.
    pub(super) fn entry(self, stored: &str) -> String {
        if self.is_portable() { format!("{stored}{PORTABLE}") } else { stored.to_owned() }
    }

    /// All kernels of `module`, whose text is `stored`, in this form.
    pub(super) fn text(self, module: &Module, stored: &str) -> Result<String> {
        if self == Self::Plain {
            return Ok(stored.to_owned());
        }
        let mut text = String::new();
        for entry in &module.entries {
            let kernel = alone(stored, &self.entry(entry)).with_context(|| format!("no kernel {entry}"))?;
            let kernel = if self.is_dependent() { dependent(&kernel) } else { kernel };
            // Each comes with the module's head, which must stand only once.
            let start = if text.is_empty() { 0 } else { kernel.find(ENTRY).context("no entry point")? };
            text += &kernel[start..];
        }
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use super::{Form, Module};

    #[test]
    fn every_kernel_of_a_module_takes_the_form() {
        let stored = ".version 7.4\n.target sm_80\n.visible .entry k1()\n{\n}\n.visible .entry k2()\n{\n}\n";
        let module =
            Module { target: "sm_80".into(), name: "m".into(), entries: vec!["k1".into(), "k2".into()] };
        let count = |form: Form, part| form.text(&module, stored).unwrap().matches(part).count();
        assert_eq!(count(Form::Dependent, "griddepcontrol.wait"), 2);
        assert_eq!(count(Form::Dependent, ".target sm_90"), 1);
        assert_eq!(count(Form::Portable, "_portable()\n.reqnctapercluster"), 2);
        assert_eq!(count(Form::Portable, "griddepcontrol.wait"), 0);
    }
}
