//! `device check`: assembles every kernel, prints what it uses, and fails with its faults.

use super::build;
use super::cuda_tools::CudaTools;
use super::expected::{self, Expected};
use super::faults::{text_faults, usage_faults};
use super::manifest::Module;
use super::prebuilt;
use super::ptx::Ptx;
use super::ptxas::assemble;
use super::sites;
use super::target::TARGETS;
use crate::process;
use crate::workspace;
use anyhow::{Context, Result, bail};
use rayon::prelude::*;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

/// Where machine code goes: apart from the modules, it is for the check alone.
fn cubin_path(module: &Module, arch: &str) -> Result<PathBuf> {
    let directory = workspace::device_dir().join("cubin");
    fs::create_dir_all(&directory)?;
    Ok(directory.join(format!("{}.{arch}.cubin", module.name)))
}

/// Assembles everything and prints a table; fails with all faults found.
pub(crate) fn check(bless: bool, all: bool) -> Result<()> {
    let manifest = build::compile_all(false, &[])?;
    let tools = CudaTools::fetch()?;
    let mut faults: Vec<String> = prebuilt::fault(&manifest)?.into_iter().collect();
    faults.extend(text_faults("the example", &build::example()?));
    let mut found = Expected::new();
    println!(
        "{:<28} {:>7} {:>5} {:>6} {:>6} {:>6} {:>6} {:>6}",
        "kernel", "arch", "regs", "shared", "stack", "spills", "block", "clus"
    );
    let mut assemblies = Vec::new();
    for module in &manifest.modules {
        let target = TARGETS.iter().find(|target| target.name == module.target);
        let target = target.with_context(|| format!("the manifest names a target {}", module.target))?;
        let text = fs::read_to_string(module.path())?;
        faults.extend(text_faults(&module.name, &text));
        let ptx = Ptx::parse(&text)?;
        for entry in &module.entries {
            // With the functions that it calls, if any were not inlined.
            let alone = ptx.module(&[(entry, String::new())])?;
            found.entry(target.name.to_owned()).or_default().insert(entry.clone(), sites::count(&alone));
        }
        let arches = target.assembled_for.iter().filter(|&&arch| {
            all || arch == "sm_90" || target.serving || module.name.contains("32") && !target.options
        });
        assemblies.extend(arches.map(|arch| (module, *arch, text.contains("cp.async.bulk.shared"))));
    }
    let assembled: Vec<_> = assemblies
        .par_iter()
        .map(|&(module, arch, has_copies)| {
            let cubin = cubin_path(module, arch)?;
            let kernels = assemble(&tools, &module.path(), arch, &cubin)?;
            // To disassemble takes as long as to assemble.
            Ok((kernels, if has_copies { copy_sites(&tools, &cubin)? } else { BTreeMap::new() }))
        })
        .collect::<Result<_>>()?;
    for ((module, arch, _), (kernels, copy_sites)) in assemblies.into_iter().zip(assembled) {
        for (name, usage) in kernels {
            faults.extend(usage_faults(&name, arch, usage));
            let of_ptx = found.get(&module.target).and_then(|k| k.get(&name));
            let (block, cluster) = of_ptx.map(sites::barriers).unwrap_or_default();
            let assembled = copy_sites.get(&name).copied().unwrap_or_default();
            let copies = of_ptx.and_then(|sites| sites.get(sites::COPY)).copied().unwrap_or(0);
            if assembled != copies {
                faults.push(format!(
                    "{name} ({arch}): bulk copies start at {assembled} sites of the machine code, {copies} of the PTX"
                ));
            }
            println!(
                "{name:<28} {arch:>7} {:>5} {:>6} {:>6} {:>6} {block:>6} {cluster:>6}",
                usage.registers,
                usage.shared,
                usage.stack,
                usage.spill_stores + usage.spill_loads,
            );
        }
    }
    if bless {
        expected::write(&found)?;
    } else {
        faults.extend(expected::changes(&expected::read()?, &found));
    }
    if !faults.is_empty() {
        bail!("{} faults in device code:\n  {}", faults.len(), faults.join("\n  "));
    }
    Ok(())
}

/// How many instructions of each kernel start a bulk copy to shared memory.
fn copy_sites(tools: &CudaTools, cubin: &std::path::Path) -> Result<BTreeMap<String, u32>> {
    let listing = process::stdout(tools.nvdisasm().args(["--print-code"]).arg(cubin))?;
    let mut counts = BTreeMap::new();
    let mut current = String::new();
    for line in listing.lines() {
        if let Some(name) = section(line) {
            current = name.to_owned();
        } else if line.contains(" UBLKCP") {
            *counts.entry(current.clone()).or_default() += 1;
        }
    }
    Ok(counts)
}

/// The kernel whose code a line starts.
pub(super) fn section(line: &str) -> Option<&str> {
    line.trim_start().strip_prefix(".section")?.trim_start().strip_prefix(".text.")?.split(',').next()
}
