//! Assembly jobs. A job assembles one module for one architecture with one version of ptxas.

use super::cuda_tools::{Assembler, CudaTools};
use super::form;
use super::manifest::Module;
use super::ptxas::{self, Usage};
use super::record::{self, Assembly};
use super::target::TARGETS;
use crate::workspace;
use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

/// Which combinations of assembler and architecture are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extent {
    /// Only the shipped cubins: those that are checked in, and those that a release adds to the wheels.
    Shipped,
    /// Also the code that drivers would compile from the PTX.
    All,
}

/// One module to assemble, for one architecture and with one version of ptxas.
#[derive(Debug)]
pub(super) struct Job<'a> {
    pub(super) module: &'a Module,
    pub(super) assembler: Assembler,
    pub(super) assembly: Assembly,
    /// The PTX that is assembled.
    text: String,
}

/// The ptxas versions in current drivers, which compile the PTX if no cubin fits.
const DRIVER_ASSEMBLERS: [Assembler; 4] =
    [Assembler::V12_8, Assembler::V12_9, Assembler::V13_0, Assembler::V13_5];

impl<'a> Job<'a> {
    /// Creates a job from `stored`, the PTX of `module` as the build wrote it.
    pub(super) fn new(module: &'a Module, stored: &str, assembler: Assembler, arch: &str) -> Result<Self> {
        let text = form::text(module, stored, arch)?;
        let assembly = Assembly {
            module: module.name.clone(),
            arch: arch.into(),
            ptxas: assembler.version.into(),
            hash: record::hash(text.as_bytes()),
        };
        Ok(Self { module, assembler, assembly, text })
    }

    /// Returns all jobs for `module`, covering each architecture that can run it.
    pub(super) fn all_for(module: &'a Module, stored: &str, extent: Extent) -> Result<Vec<Self>> {
        let cases = cases(module, extent)?.into_iter();
        cases.map(|(assembler, arch)| Self::new(module, stored, assembler, arch)).collect()
    }

    /// Returns whether the job's cubin is shipped. `device/assembled.csv` must have a report for every such
    /// job.
    pub(super) fn ships(&self) -> bool {
        self.assembler == Assembler::shipped_for(&self.assembly.arch)
    }

    /// Returns a key that sorts the most widely used cubins first, so that a long run reports their faults
    /// early.
    pub(super) fn priority(&self) -> impl Ord + use<> {
        (!self.ships(), self.assembly.arch != "sm_90", self.assembly.arch != "sm_80")
    }

    /// Assembles the module, and returns the cubin's path and each kernel's resource usage. Both are cached
    /// under `target/device`, so that the build and the check need not repeat the work, and faults can be
    /// inspected there.
    pub(super) fn assemble(&self, tools: &CudaTools) -> Result<(PathBuf, BTreeMap<String, Usage>)> {
        let Assembly { module, arch, ptxas, hash } = &self.assembly;
        let directory = workspace::device_dir().join("cubin").join(ptxas).join(arch);
        let [source, cubin, report] =
            ["ptx", "cubin", "json"].map(|kind| directory.join(format!("{module}.{kind}")));
        let kept = fs::read(&report).ok().and_then(|json| serde_json::from_slice::<(String, _)>(&json).ok());
        if let Some((_, usages)) = kept.filter(|(of_text, _)| of_text == hash && cubin.exists()) {
            return Ok((cubin, usages));
        }
        fs::create_dir_all(&directory)?;
        // If this run is stopped, the old report must not speak for the new cubin.
        fs::write(&report, "")?;
        fs::write(&source, &self.text)?;
        let usages = ptxas::assemble(tools, &source, arch, &cubin)?;
        fs::remove_file(source)?;
        fs::write(report, serde_json::to_vec(&(hash, &usages))?)?;
        Ok((cubin, usages))
    }
}

/// The assemblers and architectures for a module.
fn cases(module: &Module, extent: Extent) -> Result<Vec<(Assembler, &'static str)>> {
    let target = TARGETS.iter().find(|target| target.name == module.target);
    let target = target.with_context(|| format!("the manifest names a target {}", module.target))?;
    let archs = target.assembled_for.iter();
    let mut cases = Vec::from_iter(archs.clone().map(|&arch| (Assembler::shipped_for(arch), arch)));
    if extent == Extent::All {
        for assembler in DRIVER_ASSEMBLERS {
            let others = archs.clone().filter(|arch| Assembler::shipped_for(arch) != assembler);
            cases.extend(others.map(|&arch| (assembler, arch)));
        }
    }
    Ok(cases)
}

#[cfg(test)]
mod tests {
    use super::{Extent, Module, cases};

    fn listed(target: &str, extent: Extent) -> String {
        let module = Module { target: target.into(), name: "m".into(), entries: Vec::new() };
        let cases = cases(&module, extent).unwrap();
        Vec::from_iter(cases.iter().map(|(assembler, arch)| format!("{}/{arch}", &assembler.version[..4])))
            .join(" ")
    }

    #[test]
    fn each_module_is_assembled_where_it_can_run() {
        let from_sm_90 = "12.9/sm_90 13.5/sm_100 13.5/sm_120";
        assert_eq!(listed("sm_80", Extent::Shipped), format!("12.9/sm_80 {from_sm_90}"));
        assert_eq!(listed("sm_90", Extent::Shipped), from_sm_90);
        let of_drivers = "12.8/sm_90 12.8/sm_100 12.8/sm_120 12.9/sm_100 12.9/sm_120 \
                          13.0/sm_90 13.0/sm_100 13.0/sm_120 13.5/sm_90";
        assert_eq!(listed("sm_90", Extent::All), format!("{from_sm_90} {of_drivers}"));
    }
}
