//! What the check has assembled: which form of a module, for which architecture, by which ptxas.

use super::cuda_tools::Assembler;
use super::form::Form;
use super::manifest::Module;
use super::record::{self, Assembly};
use super::target::Target;
use anyhow::Result;
use std::sync::Arc;

/// How much is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extent {
    Usual,
    All,
}

#[derive(Debug)]
pub(super) struct Job<'a> {
    pub(super) module: &'a Module,
    pub(super) assembler: Assembler,
    pub(super) assembly: Assembly,
    /// The PTX, in the form that `assembly` names.
    pub(super) text: Arc<str>,
}

/// A user's driver compiles the PTX, so the assemblers are those of drivers in use.
const ASSEMBLERS: [Assembler; 3] = [Assembler::V13_0, Assembler::V12_8, Assembler::NEWEST];

impl<'a> Job<'a> {
    /// Those for `module`, whose text is `stored`.
    pub(super) fn all_of(
        module: &'a Module,
        target: &Target,
        stored: &str,
        extent: Extent,
    ) -> Result<Vec<Self>> {
        let mut jobs = Vec::new();
        for form in Form::ALL {
            let cases = cases(module, target, form, extent);
            if cases.is_empty() {
                continue;
            }
            let text: Arc<str> = form.text(module, stored)?.into();
            let hash = record::hash(text.as_bytes());
            for (assembler, arch) in cases {
                let assembly = Assembly {
                    module: module.name.clone(),
                    form,
                    arch: arch.into(),
                    ptxas: assembler.version.into(),
                    hash: hash.clone(),
                };
                jobs.push(Self { module, assembler, assembly, text: text.clone() });
            }
        }
        Ok(jobs)
    }

    /// Whether the limits on spills apply. They were found with one assembler, for the kernels as they are
    /// stored.
    pub(super) fn has_limits(&self) -> bool {
        self.assembler == Assembler::NEWEST && self.assembly.form == Form::Plain
    }

    /// The lower, the sooner it is done: a long run shows first what is wrong where the kernels are run most.
    pub(super) fn rank(&self) -> impl Ord + use<> {
        let assembler = ASSEMBLERS.iter().position(|&assembler| assembler == self.assembler);
        (assembler, self.assembly.arch != "sm_90")
    }
}

/// The assemblers and architectures for one form of a module.
fn cases(module: &Module, target: &Target, form: Form, extent: Extent) -> Vec<(Assembler, &'static str)> {
    let is_all = extent == Extent::All;
    let is_for_servers = target.serving || target.prefill;
    if form.is_dependent() && !is_for_servers && !is_all {
        return Vec::new();
    }
    let is_common = is_for_servers || module.name.contains("32") && !target.options;
    let has_limits_everywhere = form == Form::Plain && (is_common || is_all);
    let mut cases = Vec::new();
    for &arch in target.assembled_for.iter().filter(|arch| form.exists(module, arch)) {
        cases.push((Assembler::V13_0, arch));
        if arch == "sm_90" {
            cases.push((Assembler::V12_8, arch));
        }
        if arch == "sm_90" || has_limits_everywhere {
            cases.push((Assembler::NEWEST, arch));
        }
    }
    cases
}

#[cfg(test)]
mod tests {
    use super::{Extent, Form, Module, cases};
    use crate::device::target::TARGETS;

    fn listed(name: &str, target: &str, form: Form) -> String {
        let module = Module { target: target.into(), name: name.into(), entries: Vec::new() };
        let target = TARGETS.iter().find(|one| one.name == target).unwrap();
        let cases = cases(&module, target, form, Extent::Usual);
        let cases = cases.iter().map(|(assembler, arch)| format!("{}/{arch}", &assembler.version[..4]));
        cases.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_form_is_assembled_where_it_can_run() {
        let from_sm_90 = "13.0/sm_90 12.8/sm_90 13.5/sm_90 13.0/sm_100 13.0/sm_120";
        assert_eq!(listed("warp_8", "sm_80", Form::Plain), format!("13.0/sm_80 {from_sm_90}"));
        assert_eq!(listed("serving_16", "sm_80-serving", Form::Dependent), from_sm_90);
        assert_eq!(listed("prefill_16", "sm_80-prefill", Form::Dependent), from_sm_90);
        assert_eq!(listed("radix_resident_32", "sm_90", Form::Portable), from_sm_90);
        assert_eq!(listed("radix_ring_32", "sm_90", Form::Portable), "");
        assert!(listed("radix_ring_32", "sm_90", Form::Plain).ends_with("13.5/sm_120"));
    }
}
