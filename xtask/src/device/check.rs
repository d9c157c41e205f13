//! `cargo xtask device check`: prints each kernel's resource usage, and fails if it finds faults in the
//! device code.

use super::cubins::{CubinFolder, IN_WHEELS};
use super::cuda_tools::Assembler;
use super::expected::{self, Expected};
use super::faults::{convergence_fault, text_faults, usage_fault};
use super::job::{Extent, Job};
use super::kernel_text::PORTABLE_SUFFIX;
use super::manifest::Manifest;
use super::ptx::Ptx;
use super::record::{self, Record, Report};
use super::{build, form, prebuilt, reports, sites};
use anyhow::{Result, bail, ensure};
use clap::Args;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

#[derive(Args, Default)]
pub(crate) struct Check {
    /// Write the results to `device/expected-barriers.toml` and `device/assembled.csv`. An interrupted run
    /// can be resumed.
    #[arg(long)]
    bless: bool,
    /// Also look for abandoned barriers in the output of ptxas 12.8, 12.9, 13.0 and 13.5, which drivers use
    /// if no cubin fits.
    #[arg(long)]
    all: bool,
    /// Also reassemble the modules that are in `device/assembled.csv`, and fail if a result differs.
    #[arg(long)]
    reassemble: bool,
    /// Skip the compilation if `host/prebuilt` was built from these sources, and all of its modules are in
    /// `device/assembled.csv`. A module is recorded there only by a check that has compiled it. This does not
    /// check again that the sources compile to the same bytes.
    #[arg(long, conflicts_with_all = ["bless", "reassemble"])]
    trust_record: bool,
    /// Assemble and check only the modules whose name contains one of these strings. The other modules keep
    /// their rows in the record.
    #[arg(long, value_name = "PART", value_delimiter = ',')]
    only: Vec<String>,
    /// Skip the modules whose name contains one of these strings. They keep their rows in the record.
    #[arg(long, value_name = "PART", value_delimiter = ',')]
    except: Vec<String>,
}

impl Check {
    const fn extent(&self) -> Extent {
        if self.all { Extent::All } else { Extent::Shipped }
    }

    fn covers(&self, module: &str) -> bool {
        let has_one_of = |parts: &[String]| parts.iter().any(|part| module.contains(part));
        (self.only.is_empty() || has_one_of(&self.only)) && !has_one_of(&self.except)
    }
}

/// Builds and checks the cubins that ship only in a release's wheels, with a subfolder of `out` per
/// architecture.
pub(crate) fn cubins_for_wheels(out: &Path) -> Result<()> {
    let (manifest, record) = check(&Check { trust_record: true, ..Check::default() })?;
    for arch in IN_WHEELS {
        let folder = CubinFolder { path: out.join(arch), arch };
        folder.renew(&manifest)?;
        let faults = folder.faults(&manifest, &record, |_| true)?;
        ensure!(faults.is_empty(), "{}", faults.join("\n"));
    }
    Ok(())
}

/// Runs the check and prints a table of the kernels. Returns the modules and their reports, or an error that
/// lists all faults.
pub(super) fn check(arguments: &Check) -> Result<(Manifest, Record)> {
    let recorded = if arguments.trust_record { recorded_modules()? } else { None };
    let mut faults = Vec::new();
    let manifest = match recorded {
        // These are the modules of `host/prebuilt`, so there is nothing to compare those with.
        Some(manifest) => manifest,
        None => {
            let compiled = build::compile_all(false, &[])?;
            faults.extend(prebuilt::fault(&compiled)?);
            compiled
        }
    };
    faults.extend(text_faults("the example", &build::example()?));
    let mut found = Expected::new();
    let mut jobs = Vec::new();
    for module in &manifest.modules {
        let text = fs::read_to_string(module.path())?;
        faults.extend(text_faults(&module.name, &text));
        let ptx = Ptx::parse(&text)?;
        for entry in &module.entries {
            // With the functions that it calls, if any were not inlined.
            let alone = ptx.module(&[(entry, String::new())])?;
            found.entry(module.target.clone()).or_default().insert(entry.clone(), sites::count(&alone));
        }
        if arguments.covers(&module.name) {
            jobs.extend(Job::all_for(module, &text, arguments.extent())?);
        }
    }
    if jobs.is_empty() {
        bail!("`--only` and `--except` leave no module");
    }
    if arguments.bless {
        expected::write(&found)?;
    } else {
        faults.extend(expected::changes(&expected::read()?, &found));
    }
    let record = completed_record(arguments, &jobs, &mut faults)?;
    for folder in CubinFolder::in_git() {
        faults.extend(folder.faults(&manifest, &record, |module| arguments.covers(module))?);
    }
    println!(
        "{:<28} {:>7} {:>5} {:>6} {:>6} {:>6} {:>6} {:>6} {:>9}",
        "kernel", "arch", "regs", "shared", "stack", "spills", "block", "clus", "abandoned"
    );
    for job in &jobs {
        faults.extend(judge(job, &record[&job.assembly], &found));
    }
    if !faults.is_empty() {
        bail!("{} faults in device code:\n  {}", faults.len(), faults.join("\n  "));
    }
    Ok((manifest, record))
}

/// The modules of `host/prebuilt`, if they are current and the record has the text of each.
fn recorded_modules() -> Result<Option<Manifest>> {
    let Some(manifest) = build::unpack_prebuilt()? else { return Ok(None) };
    let hashes: BTreeSet<String> = record::read()?.into_keys().map(|assembly| assembly.hash).collect();
    for module in &manifest.modules {
        let text = fs::read_to_string(module.path())?;
        let job = Job::new(module, &text, Assembler::shipped_for("sm_90"), "sm_90")?;
        if !hashes.contains(&job.assembly.hash) {
            println!("the record lacks {}", module.name);
            return Ok(None);
        }
    }
    println!("nothing is compiled: the record has all modules of host/prebuilt");
    Ok(Some(manifest))
}

/// A record with a report for each job. Adds a fault for each that the file has otherwise, or should have.
fn completed_record(arguments: &Check, jobs: &[Job<'_>], faults: &mut Vec<String>) -> Result<Record> {
    let recorded = match record::read() {
        Err(_) if arguments.bless && arguments.reassemble => Record::new(),
        read => read?,
    };
    let mut record = recorded.clone();
    if arguments.reassemble {
        record.retain(|assembly, _| !arguments.covers(&assembly.module));
    }
    let save = |record: &Record| if arguments.bless { record::save(record) } else { Ok(()) };
    let made = reports::complete(&mut record, jobs, save)?;
    println!(
        "ptxas has made {made} of {} reports; the others are from {}",
        jobs.len(),
        record::path().display()
    );
    // Only now, since the reports on older texts may have spared a disassembly.
    let wanted: BTreeSet<_> = jobs.iter().map(|job| &job.assembly).collect();
    record.retain(|assembly, _| wanted.contains(assembly) || !arguments.covers(&assembly.module));
    save(&record)?;
    for job @ Job { module, assembly, .. } in jobs {
        let report = &record[assembly];
        let entries: BTreeSet<_> = form::entries(module).collect();
        let differs = !arguments.bless && recorded.get(assembly).is_some_and(|recorded| recorded != report);
        if differs || !report.kernels.keys().eq(&entries) {
            faults.push(format!("{assembly}: the record is wrong; `--reassemble --bless` renews it"));
        }
        // Only its diff shows a change of the spills.
        if job.ships() && !arguments.bless && !recorded.contains_key(assembly) {
            faults.push(format!("{assembly}: the record lacks it; `--bless` adds it"));
        }
    }
    Ok(record)
}

/// The faults of a job's kernels. Prints the rows of those that ship.
fn judge(job: &Job<'_>, report: &Report, found: &Expected) -> Vec<String> {
    let arch = &job.assembly.arch;
    let mut faults = Vec::new();
    for (name, (usage, verdict)) in &report.kernels {
        faults.extend(convergence_fault(name, &job.assembly, verdict));
        if !job.ships() {
            continue;
        }
        faults.extend(usage_fault(name, arch, *usage));
        let of_ptx = found
            .get(&job.module.target)
            .and_then(|kernels| kernels.get(name.trim_end_matches(PORTABLE_SUFFIX)));
        let (block, cluster) = of_ptx.map(sites::barriers).unwrap_or_default();
        let copies = of_ptx.and_then(|sites| sites.get(sites::COPY)).copied().unwrap_or(0);
        if usage.bulk_copies != copies {
            faults.push(format!(
                "{name} ({arch}): bulk copies start at {} sites of the machine code, {copies} of the PTX",
                usage.bulk_copies
            ));
        }
        println!(
            "{name:<28} {arch:>7} {:>5} {:>6} {:>6} {:>6} {block:>6} {cluster:>6} {:>9}",
            usage.registers,
            usage.shared,
            usage.stack,
            usage.spill_stores + usage.spill_loads,
            verdict.abandoned,
        );
    }
    faults
}
