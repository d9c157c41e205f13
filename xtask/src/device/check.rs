//! `device check`: prints what every kernel uses, and fails with its faults.

use super::build;
use super::cuda_tools::CudaTools;
use super::expected::{self, Expected};
use super::faults::{text_faults, usage_faults};
use super::manifest::Module;
use super::prebuilt;
use super::ptx::Ptx;
use super::ptxas::assemble;
use super::record::{self, Assembly, Record, Report};
use super::sites;
use super::target::TARGETS;
use crate::process;
use crate::workspace;
use anyhow::{Context, Result, bail};
use clap::Args;
use rayon::prelude::*;
use std::collections::BTreeSet;
use std::fs::{self, File};

#[derive(Args)]
pub(crate) struct Check {
    /// Write what is found to `device/expected-barriers.toml` and `device/assembled.csv`.
    #[arg(long)]
    bless: bool,
    /// Check every kernel for every architecture. Otherwise only the serving kernels and the plain ones for 32-bit keys are; the others for sm_90.
    #[arg(long)]
    all: bool,
    /// Also assemble what `device/assembled.csv` has, and fail if ptxas reports otherwise.
    #[arg(long)]
    reassemble: bool,
}

/// Prints a table; fails with all faults found.
pub(crate) fn check(&Check { bless, all, reassemble }: &Check) -> Result<()> {
    let manifest = build::compile_all(false, &[])?;
    let tools = CudaTools::fetch()?;
    let ptxas = tools.version()?;
    let recorded =
        if bless && reassemble { Record::new() } else { record::read(File::open(record::path())?)? };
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
        assemblies.extend(arches.map(|arch| (module, Assembly::of(&module.name, &text, arch, &ptxas))));
    }
    let known = |assembly| recorded.get(assembly).filter(|_| !reassemble);
    let lacking = assemblies.iter().filter(|(_, assembly)| known(assembly).is_none()).count();
    let reports: Vec<Report> = assemblies
        .par_iter()
        .with_max_len(1)
        .map(|(module, assembly)| {
            known(assembly).cloned().map_or_else(|| report(&tools, module, &assembly.arch), Ok)
        })
        .collect::<Result<_>>()?;
    for ((module, assembly @ Assembly { arch, .. }), report) in assemblies.iter().zip(&reports) {
        let is_whole = report.keys().eq(BTreeSet::from_iter(&module.entries));
        if !is_whole || !bless && recorded.get(assembly).is_some_and(|recorded| recorded != report) {
            faults.push(format!(
                "{} ({arch}): the record is wrong; `--reassemble --bless` renews it",
                module.name
            ));
        }
        for (name, &usage) in report {
            faults.extend(usage_faults(name, arch, usage));
            let of_ptx = found.get(&module.target).and_then(|k| k.get(name));
            let (block, cluster) = of_ptx.map(sites::barriers).unwrap_or_default();
            let copies = of_ptx.and_then(|sites| sites.get(sites::COPY)).copied().unwrap_or(0);
            if usage.bulk_copies != copies {
                faults.push(format!(
                    "{name} ({arch}): bulk copies start at {} sites of the machine code, {copies} of the PTX",
                    usage.bulk_copies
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
    println!(
        "ptxas {ptxas} has made {lacking} of {} reports; the others are from {}",
        reports.len(),
        record::path().display()
    );
    if bless {
        expected::write(&found)?;
        let record = assemblies.into_iter().map(|(_, assembly)| assembly).zip(reports).collect();
        record::write(&record, File::create(record::path())?)?;
    } else {
        faults.extend(expected::changes(&expected::read()?, &found));
    }
    if !faults.is_empty() {
        bail!("{} faults in device code:\n  {}", faults.len(), faults.join("\n  "));
    }
    Ok(())
}

/// Assembles a module.
fn report(tools: &CudaTools, module: &Module, arch: &str) -> Result<Report> {
    let directory = workspace::device_dir().join("cubin");
    fs::create_dir_all(&directory)?;
    let cubin = directory.join(format!("{}.{arch}.cubin", module.name));
    let mut report = assemble(tools, &module.path(), arch, &cubin)?;
    // To disassemble takes as long as to assemble.
    if fs::read_to_string(module.path())?.contains("cp.async.bulk.shared") {
        let mut kernel = "";
        for line in process::stdout(tools.nvdisasm().arg("--print-code").arg(&cubin))?.lines() {
            kernel = section(line).unwrap_or(kernel);
            if line.contains(" UBLKCP") {
                report.get_mut(kernel).context("a bulk copy outside the kernels")?.bulk_copies += 1;
            }
        }
    }
    Ok(report)
}

/// The kernel whose code a line starts.
pub(super) fn section(line: &str) -> Option<&str> {
    line.trim_start().strip_prefix(".section")?.trim_start().strip_prefix(".text.")?.split(',').next()
}
